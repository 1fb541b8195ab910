//! What queues are told is known to all nodes; a purge and a cancelled job are over on all of them.

use disque::types::{EndReason, Millis, PolicyRow};

use crate::net::{Net, NodeNumber};

/// The values that a node tells others of, as text.
fn known(net: &Net, place: NodeNumber) -> Vec<String> {
    let rows = net.nodes[place].engine.nodes_conf().policies;
    let shown = |row: PolicyRow| {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let value = row.value.as_deref().map_or("deleted".to_owned(), text);
        format!("{} {} {value}", text(&row.queue), text(&row.field))
    };
    rows.into_iter().filter(|row| row.stamp.is_some()).map(shown).collect()
}

/// Nothing passes between this node and the others.
fn isolate(net: &mut Net, place: NodeNumber) {
    for other in (0..net.nodes.len()).filter(|other| *other != place) {
        net.cut_link(place, other);
        net.cut_link(other, place);
    }
}

#[test]
fn a_change_reaches_all_nodes_at_once_and_is_stored_there() {
    let mut net = Net::cluster(3);
    assert_eq!(net.call(1, "QCONF SET mail.* pause out"), "+OK");
    net.run(Millis(5));
    for place in 0..3 {
        assert_eq!(known(&net, place), ["mail.* pause OUT"]);
        assert_eq!(net.call(place, "PAUSE mail.x state"), "+out");
    }
    net.run(Millis(1000));
    assert!((0..3).all(|place| net.nodes[place].disk.policies.len() == 1), "it is stored");
    net.kill(2);
    let again = net.restart(2);
    assert_eq!(net.call(again, "PAUSE mail.x state"), "+out");
}

#[test]
fn the_later_value_wins_after_a_partition() {
    let mut net = Net::cluster(3);
    net.call(0, "QCONF SET q retry 1s");
    net.run(Millis(10));
    isolate(&mut net, 0);
    net.call(0, "QCONF SET q retry 2s");
    net.call(0, "QCONF SET only.here retry 4s");
    net.run(Millis(1000));
    net.call(1, "QCONF SET q retry 3s");
    net.run(Millis(1000));
    assert_eq!(known(&net, 0), ["only.here retry 4s", "q retry 2s"]);
    assert_eq!(known(&net, 2), ["q retry 3s"]);
    net.heal();
    let same = |net: &mut Net| (0..3).all(|place| known(net, place) == ["only.here retry 4s", "q retry 3s"]);
    assert!(net.run_until(Millis(30_000), same).is_some(), "{:?} {:?}", known(&net, 0), known(&net, 1));
}

#[test]
fn a_node_that_was_away_does_not_bring_back_what_was_deleted() {
    let mut net = Net::cluster(3);
    net.call(0, "QCONF SET q pause in");
    net.run(Millis(2000));
    net.kill(2);
    assert_eq!(net.call(1, "QCONF DEL q"), ":1");
    let back = net.restart(2);
    assert_eq!(net.call(back, "PAUSE q state"), "+in", "it was not told yet");
    net.run(Millis(30_000));
    for place in [0, 1, back] {
        assert_eq!(known(&net, place), ["q pause deleted"]);
        assert_eq!(net.call(place, "PAUSE q state"), "+none");
    }
}

#[test]
fn a_node_that_joins_learns_all_that_was_set() {
    let mut net = Net::of(2);
    for number in 0..1000 {
        net.call(0, &format!("QCONF SET q{number} retry 5s"));
    }
    net.call(1, "QCONF SET other retry 5s");
    net.meet(0, 1);
    let same = |net: &mut Net| known(net, 0).len() == 1001 && known(net, 0) == known(net, 1);
    assert!(net.run_until(Millis(30_000), same).is_some());
}

/// A node without the map is told of pauses as by RC1, also by QCONF, and tells others so.
#[test]
fn pauses_spread_to_and_from_rc1_nodes() {
    let mut net = Net::cluster(3);
    net.turn_rc1(2, true);
    net.call(0, "QCONF SET q pause in");
    net.run(Millis(10));
    assert_eq!(net.call(1, "PAUSE q state"), "+in");
    assert_eq!(net.call(2, "PAUSE q state"), "+in");
    assert_eq!(known(&net, 2), Vec::<String>::new());
    net.call(2, "PAUSE q out BCAST");
    net.run(Millis(10));
    assert_eq!((net.call(0, "PAUSE q state"), net.call(1, "PAUSE q state")), ("+out".into(), "+out".into()));
}

/// How many jobs that are not over each node knows.
fn jobs(net: &Net) -> Vec<u64> {
    net.nodes.iter().map(|node| node.engine.job_counts()[..3].iter().sum()).collect()
}

#[test]
fn a_purge_reaches_copies_at_once_and_those_of_a_node_that_was_away_when_it_is_back() {
    let mut net = Net::cluster(3);
    for number in 0..20 {
        net.add_job(number % 3, &format!("ADDJOB q {number} 0 REPLICATE 3 RETRY 5"));
    }
    let other = net.add_job(0, "ADDJOB other stays 0 REPLICATE 3 RETRY 5");
    net.run(Millis(100));
    assert_eq!(jobs(&net), [21, 21, 21]);
    isolate(&mut net, 2);
    assert_eq!(net.call(0, "QPURGE q"), "+OK");
    net.run(Millis(100));
    let later = net.add_job(1, "ADDJOB q later 0 REPLICATE 1");
    assert_eq!(jobs(&net), [1, 2, 21]);
    net.heal();
    net.run(Millis(60_000));
    assert_eq!((net.holders(&other), net.holders(&later)), (3, 1));
    assert_eq!(net.jobs(), 4);
    let ended: u64 = net.nodes.iter().map(|node| node.engine.ended().by(EndReason::Purged)).sum();
    assert!(ended >= 20, "each is counted: {ended}");
}

#[test]
fn a_worker_learns_at_its_node_that_its_job_was_cancelled_at_another() {
    let mut net = Net::cluster(3);
    let id = net.add_job(0, "ADDJOB q b 0 REPLICATE 1");
    assert_eq!(net.take(0, "q").as_ref(), Some(&id));
    assert_eq!(net.call(2, &format!("CANCEL {id}")), ":0", "node 2 does not know the job");
    net.run(Millis(10));
    let answer = net.call(0, &format!("WORKING {id}"));
    assert!(answer.starts_with("-CANCELLED "), "{answer}");
    assert_eq!(net.jobs(), 0);
}

#[test]
fn a_move_takes_the_jobs_of_all_nodes_and_doubles_none_when_it_is_repeated() {
    let mut net = Net::cluster(3);
    for number in 0..60 {
        net.add_job(number % 3, &format!("ADDJOB a {number} 0 REPLICATE 2 RETRY 600"));
    }
    assert_eq!(net.call(0, "MOVE a b"), "+OK");
    net.run(Millis(40));
    net.call(0, "MOVE a STOP");
    assert_eq!(net.call(1, "MOVE a b"), "+OK");
    net.run(Millis(60_000));
    assert_eq!(net.call(2, "QLEN a GLOBAL").split(' ').nth(1), Some(":0"));
    let mut bodies: Vec<String> = Vec::new();
    // Nodes also pass jobs to those who ask in vain.
    for place in (0..3).cycle().take(60) {
        while let Some(answer) =
            Some(net.call(place, "GETJOB NOHANG FROM b")).filter(|answer| answer != "*-1")
        {
            bodies.push(answer.rsplit(' ').next().unwrap_or_default().to_owned());
        }
        net.run(Millis(100));
    }
    bodies.sort_unstable_by_key(|body| body.parse::<u32>().ok());
    assert_eq!(bodies, (0..60).map(|number| number.to_string()).collect::<Vec<_>>());
}

#[test]
fn an_exemption_ends_with_its_pause_on_all_nodes() {
    let mut net = Net::cluster(3);
    let commands = [
        "PAUSE * out bcast",
        "PAUSE emails none bcast",
        "PAUSE local none",
        "PAUSE * none bcast",
        "PAUSE * out bcast",
    ];
    for (command, place) in commands.into_iter().zip([0, 1, 2, 0, 1]) {
        net.call(place, command);
        net.run(Millis(100));
    }
    for place in 0..3 {
        assert_eq!(
            ["emails", "local"].map(|name| net.call(place, &format!("PAUSE {name} state"))),
            ["+out"; 2]
        );
    }
}

#[test]
fn a_topic_that_has_jobs_from_before_its_binding_can_be_paused_at_any_holder() {
    let mut net = Net::cluster(3);
    net.add_job(0, "ADDJOB orders early 0");
    net.call_ok(0, "QBIND orders invoices");
    assert!(net.try_fetch(0, "FROM orders").is_some());
    for place in 0..3 {
        assert_eq!(net.call(place, "PAUSE orders out bcast"), "+out");
    }
}

#[test]
fn a_change_of_a_prefixs_pause_keeps_a_nodes_own_pause_of_an_exempted_queue() {
    for state in ["none", "out", "all"] {
        let mut net = Net::cluster(3);
        let change = format!("PAUSE * {state} bcast");
        let states = |net: &mut Net, place, command: &str| {
            net.call(place, command);
            net.run(Millis(100));
            [0, 1, 2].map(|place| net.call(place, "PAUSE emails state"))
        };
        states(&mut net, 0, "PAUSE * out bcast");
        states(&mut net, 0, "PAUSE emails none bcast");
        states(&mut net, 1, "PAUSE emails all");
        assert_eq!(states(&mut net, 0, &change), ["+none", "+all", "+none"], "{state}");
        assert_eq!(states(&mut net, 1, "PAUSE emails none bcast"), ["+none"; 3], "{state}");
    }
}

#[test]
fn a_node_keeps_its_own_pause_if_it_hears_only_of_the_last_change_of_the_prefix() {
    let mut net = Net::cluster(3);
    for (place, command) in
        [(0, "PAUSE * out bcast"), (0, "PAUSE emails none bcast"), (1, "PAUSE emails all")]
    {
        net.call(place, command);
        net.run(Millis(100));
    }
    net.freeze(1);
    for state in ["all", "none", "in"] {
        net.call(0, &format!("PAUSE * {state} bcast"));
        net.run(Millis(100));
    }
    net.thaw(1);
    net.run(Millis(30_000));
    assert_eq!(["other", "emails"].map(|name| net.call(1, &format!("PAUSE {name} state"))), ["+in", "+all"]);
    net.stop(1);
    let place = net.restart(1);
    net.run(Millis(5000));
    assert_eq!(net.call(place, "PAUSE emails state"), "+all");
}
