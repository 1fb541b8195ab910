//! The limits of the policy map: tombstones do not fill it, and are not dropped before every node has them.

use disque::types::{Millis, PolicyRow};

use crate::net::{Net, NodeNumber};

/// A name of 40 KB, so that a hundred rows fill the map.
fn long(number: usize) -> String {
    format!("{number}.{}", "n".repeat(40_000))
}

fn tombstones(net: &Net, place: NodeNumber) -> usize {
    net.nodes[place].engine.nodes_conf().policies.iter().filter(|row| row.value.is_none()).count()
}

/// Sets and deletes a value for new names until one is refused. Returns how many were not.
fn churn(net: &mut Net, names: std::ops::Range<usize>) -> usize {
    let set_and_delete = |number: &usize| {
        let is_set = net.call(0, &format!("QCONF SET {} retry 5", long(*number))) == "+OK";
        assert_eq!(net.call(0, &format!("QCONF DEL {}", long(*number))), format!(":{}", u8::from(is_set)));
        net.run(Millis(2));
        is_set
    };
    names.take_while(set_and_delete).count()
}

#[test]
fn setting_and_deleting_new_names_never_fills_the_map() {
    for nodes in [1, 3] {
        let mut net = Net::cluster(nodes);
        assert_eq!(churn(&mut net, 0..120), 120);
        net.run(Millis(20_000));
        assert!((0..nodes).all(|place| tombstones(&net, place) <= 26), "1 MiB of them stays");
        assert!((0..nodes).all(|place| net.call(place, "QCONF LIST") == "*0"));
    }
}

#[test]
fn a_deleted_value_does_not_come_back_from_a_node_that_was_away() {
    let mut net = Net::cluster(3);
    net.call(0, "QCONF SET old pause all");
    net.run(Millis(2000));
    net.kill(2);
    assert_eq!(net.call(0, "QCONF DEL old"), ":1");
    assert_eq!(churn(&mut net, 0..120), 105, "4 MiB of tombstones wait for the node");
    for (command, reply) in
        [("PAUSE q all BCAST", "+all"), ("PAUSE q none BCAST", "+none"), ("QPURGE q", "+OK")]
    {
        assert_eq!(net.call(0, command), reply);
    }
    let back = net.restart(2);
    assert_eq!(net.call(back, "PAUSE old state"), "+all");
    let places = [0, 1, back];
    let is_collected = |net: &mut Net| places.iter().all(|place| tombstones(net, *place) <= 26);
    net.run(Millis(3000));
    let has_shrunk = (0..30).any(|_| {
        net.run(Millis(1000));
        is_collected(&mut net)
    });
    assert!(has_shrunk, "{:?}", places.map(|place| tombstones(&net, place)));
    // What the node has on its disk at this moment is all that it knows after a crash.
    net.kill(back);
    let back = net.restart(back);
    net.run(Millis(15_000));
    assert!([0, 1, back].iter().all(|place| net.call(*place, "PAUSE old state") == "+none"));
    assert_eq!(churn(&mut net, 200..201), 1);
}

#[test]
fn beside_an_rc1_node_tombstones_stay() {
    let mut net = Net::cluster(2);
    net.turn_rc1(1, true);
    assert_eq!(churn(&mut net, 0..30), 30);
    net.run(Millis(3000));
    assert_eq!(tombstones(&net, 0), 30);
}

#[test]
fn a_pattern_counts_against_the_largest_topic_that_it_matches() {
    let mut net = Net::cluster(1);
    let mut bind =
        |topic: &str, number| net.call(0, &format!("QBIND {topic} {}", &long(number)[..16_000])) == "+OK";
    assert_eq!((0..100).take_while(|number| bind("news.a", *number)).count(), 65);
    assert_eq!([bind("news.*", 100), bind("news.a", 0), bind("news.b*", 100)], [false, true, true]);
}

#[test]
fn a_node_that_was_away_gets_a_large_map_before_it_adds_a_job() {
    let mut net = Net::cluster(2);
    net.kill(1);
    net.call(0, "QCONF SET z pause all");
    net.kill(0);
    let disk = &mut net.nodes[0].disk;
    let pause = disk.policies[0].clone();
    disk.policies.extend(
        (0..5000).map(|number| PolicyRow { queue: format!("q.{number}").as_bytes().into(), ..pause.clone() }),
    );
    let first = net.restart(0);
    let back = net.restart(1);
    assert!(net.call(back, "ADDJOB z x 0 REPLICATE 1").starts_with("-PAUSED"));
    let rows = |place: NodeNumber| net.nodes[place].engine.nodes_conf().policies;
    assert!(rows(back) == rows(first));
}
