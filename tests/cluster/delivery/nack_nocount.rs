//! NACK NOCOUNT: no holder takes the delivery for a failure.

use disque::types::Millis;

use crate::budget::is_full;
use crate::net::{Net, NodeNumber};

/// Waits for the job at a node, and returns the token of the delivery.
pub(crate) fn fetch(net: &mut Net, place: NodeNumber) -> String {
    let client = net.send(place, "GETJOB WITHTOKEN FROM q");
    let answer = net.await_answer(place, client, Millis(120_000)).expect("the job is delivered");
    net.run(Millis(50));
    answer.rsplit(':').next().expect("a token").to_owned()
}

fn dead_letters(net: &mut Net, places: &[NodeNumber]) -> usize {
    net.run(Millis(500));
    places.iter().filter(|place| net.call(**place, "QLEN q.dead") != ":0").count()
}

#[test]
fn only_real_failures_use_up_deliveries_whichever_node_is_told() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q x 1000 REPLICATE 3 RETRY 60 MAXDELIVERIES 2 BACKOFF 1s");
    for dead in [0, 1] {
        for round in 0..9 {
            let token = fetch(&mut net, round / 3);
            let options = [format!("TOKEN {token}"), "DELAY 2s".to_owned()];
            assert_eq!(net.call(round % 3, &format!("NACK {job} NOCOUNT {}", options[round % 2])), ":1");
            assert_eq!(dead_letters(&mut net, &[0, 1, 2]), 0);
        }
        fetch(&mut net, 1);
        assert_eq!(net.call(1, &format!("NACK {job}")), ":1");
        assert_eq!(dead_letters(&mut net, &[0, 1, 2]), dead);
    }
}

#[test]
fn a_node_without_a_replica_forwards_the_option_and_the_token_ends() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q x 1000 REPLICATE 1 RETRY 60 MAXDELIVERIES 1");
    let nack = format!("NACK {job} TOKEN {} NOCOUNT", fetch(&mut net, 0));
    let client = net.send(1, &nack);
    assert_eq!(net.await_answer(1, client, Millis(1000)).as_deref(), Some(":1"));
    assert_eq!(fetch(&mut net, 0), "2");
    assert!(net.call(0, &nack).starts_with("-STALE"));
    assert_eq!(net.show(0, &job, "nacks").as_deref(), Some("0"));
}

#[test]
fn a_snooze_and_its_deliveries_outlast_a_restart_of_all_nodes() {
    let mut net = Net::cluster(3);
    net.enable_aof(&[0, 1, 2]);
    let job = net.add_job(0, "ADDJOB q x 1000 REPLICATE 3 RETRY 5 MAXDELIVERIES 1");
    fetch(&mut net, 0);
    assert_eq!(net.call(0, &format!("NACK {job} DELAY 60 NOCOUNT")), ":1");
    net.run(Millis(2000));
    (0..3).for_each(|place| net.kill(place));
    let places = [0, 1, 2].map(|place| net.restart_from_file(place));
    net.run(Millis(50_000));
    assert_eq!(places.map(|place| net.call(place, "QLEN q")), [":0"; 3]);
    fetch(&mut net, places[1]);
    assert_eq!(dead_letters(&mut net, &places), 0);
    assert_eq!(net.call(places[1], &format!("NACK {job}")), ":1");
    assert_eq!(dead_letters(&mut net, &places), 1);
}

#[test]
fn a_job_that_cannot_be_delivered_again_is_dead_lettered() {
    for (options, delay) in [("TTL 60", 60), ("RETRY 0 MAXDELIVERIES 1", 0)] {
        let mut net = Net::cluster(3);
        let job = net.add_job(0, &format!("ADDJOB q x 1000 REPLICATE 1 {options}"));
        fetch(&mut net, 0);
        assert_eq!(net.call(0, &format!("NACK {job} DELAY {delay} NOCOUNT")), ":1");
        assert_eq!(dead_letters(&mut net, &[0]), 1, "{options}");
    }
}

#[test]
fn tokens_keep_growing_when_the_counters_of_rc1_are_full() {
    let mut net = Net::of(1);
    let job = net.add_job(0, "ADDJOB q x 1000 RETRY 60");
    net.nodes[0].is_audited = is_full();
    for _ in 0..66_000 {
        assert!(net.take(0, "q").is_some());
        net.call(0, &format!("NACK {job} NOCOUNT"));
    }
    net.nodes[0].is_audited = true;
    assert_eq!(fetch(&mut net, 0), "66001");
    let other = net.add_node(2, net.nodes[0].settings.clone());
    net.meet(other, 0);
    net.run(Millis(5000));
    assert_eq!(net.call(other, &format!("NACK {job} TOKEN 66001 NOCOUNT")), ":1");
    assert_eq!(fetch(&mut net, other), "66002");
    assert!(net.call(0, &format!("NACK {job} TOKEN 66001")).starts_with("-STALE"));
    assert_eq!(net.call(0, &format!("ACKJOB {job} TOKEN 66002")), ":1");
}

#[test]
fn a_node_that_reaches_no_other_does_not_call_a_token_stale_for_certain() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q x 1000 REPLICATE 1 RETRY 600");
    let nack = format!("NACK {job} TOKEN {}", fetch(&mut net, 0));
    (0..2).for_each(|other| net.cut(2, other));
    net.run(Millis(30_000));
    assert!(net.call(2, &nack).contains("did not answer"));
    assert_eq!(net.call(0, &nack), ":1");
}
