//! MOVE while nodes fail or cannot talk to each other: a job goes on once, whoever moves it, and however often.

use std::ops::Range;

use disque::types::Millis;

use crate::net::{Net, NodeNumber};

/// The IDs of the jobs that wait in these queues at these nodes.
fn waiting(net: &mut Net, places: Range<NodeNumber>, queues: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    for (place, queue) in places.flat_map(|place| queues.iter().map(move |queue| (place, queue))) {
        let answer = net.call(place, &format!("QPEEK {queue} 100"));
        found.extend(answer.split(' ').filter(|word| word.contains("D-")).map(str::to_owned));
    }
    found
}

#[test]
fn a_move_that_ends_with_its_node_neither_loses_nor_doubles_the_job() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 3 RETRY 5");
    // The others get their copies of the new job, and the old one does not hear of it.
    net.lose = Some(Box::new(|_, to, _| to == 0));
    assert_eq!(net.call(0, "MOVE q other"), "+OK");
    net.run(Millis(200));
    net.kill(0);
    net.lose = None;
    net.run(Millis(120_000));
    let left = waiting(&mut net, 1..3, &["q", "other"]);
    assert_eq!(left.len(), 1, "{left:?}");
    // That it is over is remembered until the lost node has heard of it.
    assert_eq!(net.states(&job), ["acked"; 2]);
}

#[test]
fn conflicting_moves_in_a_partition_leave_one_job() {
    let mut net = Net::cluster(4);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 4 RETRY 5");
    for (a, b) in [(0, 2), (0, 3), (1, 2), (1, 3)] {
        net.cut_link(a, b);
        net.cut_link(b, a);
    }
    assert_eq!(net.call(0, "MOVE q here"), "+OK");
    let queued = |net: &mut Net| (2..4).find(|place| net.call(*place, "QLEN q") == ":1");
    let took = net.run_until(Millis(60_000), |net| queued(net).is_some());
    assert!(took.is_some(), "the other half queues the job");
    let place = queued(&mut net).expect("it is queued");
    assert_eq!(net.call(place, "MOVE q there"), "+OK");
    net.run(Millis(20_000));
    assert_eq!(waiting(&mut net, 0..4, &["q", "here", "there"]).len(), 2, "one in each half");
    net.heal();
    net.run(Millis(60_000));
    let left = waiting(&mut net, 0..4, &["q", "here", "there"]);
    assert_eq!(left.len(), 1, "{left:?}");
    assert_eq!(net.holders(&job), 0, "{:?}", net.states(&job));
}

#[test]
fn a_move_with_a_filter_asks_only_nodes_that_know_filters() {
    let mut net = Net::cluster(3);
    net.turn_rc1(1, true);
    assert_eq!(net.call(0, "MOVE q other WHERE n=1"), "+OK");
    net.run(Millis(100));
    assert_eq!(net.delivered["NEEDMATCHES"], 1);
}

#[test]
fn a_move_gets_the_jobs_of_a_paused_queue_from_other_nodes() {
    let mut net = Net::cluster(3);
    net.call(0, "ADDJOBS q 1000 BODIES a b c");
    net.call(0, "PAUSE q out bcast");
    net.call(1, "MOVE q other");
    net.run(Millis(5000));
    assert_eq!(waiting(&mut net, 0..3, &["other"]).len(), 3);
}

const JOBS: usize = 20;

fn cluster_with_jobs() -> Net {
    let mut net = Net::cluster(3);
    (0..JOBS).for_each(|_| drop(net.add_job(0, "ADDJOB src x 3000 REPLICATE 3 RETRY 5")));
    net
}

/// Makes nodes 1 and 2 refuse replicas for `dst`, or accept them again.
const REFUSALS: [fn(&mut Net, bool); 3] = [
    |net, on| drop(net.call(0, if on { "PAUSE dst in bcast" } else { "PAUSE dst none bcast" })),
    |net, on| (1..3).for_each(|at| drop(net.call(at, if on { "PAUSE dst in" } else { "PAUSE dst none" }))),
    |net, on| (1..3).for_each(|at| net.set_short_of_memory(at, on)),
];

/// How many jobs node 2 offers after the loss of both other nodes.
fn survivors(net: &mut Net, queues: &[&str]) -> usize {
    net.kill(0);
    net.kill(1);
    net.run(Millis(400_000));
    waiting(net, 2..3, queues).len()
}

#[test]
fn the_source_keeps_its_replicas_while_nodes_refuse_the_moved_job() {
    for refuse in REFUSALS {
        let mut net = cluster_with_jobs();
        refuse(&mut net, true);
        net.call(0, "MOVE src dst");
        net.run(Millis(70_000));
        assert_eq!(survivors(&mut net, &["src", "dst"]), JOBS);
    }
}

#[test]
fn a_refused_move_finishes_once_the_nodes_accept_it() {
    for refuse in REFUSALS {
        let mut net = cluster_with_jobs();
        refuse(&mut net, true);
        net.call(0, "MOVE src dst");
        net.run(Millis(70_000));
        refuse(&mut net, false);
        net.run(Millis(35_000));
        let state = net.call(0, "MOVE src STATE");
        assert!(state.contains("ended") && state.ends_with(" 20"), "{state}");
        assert_eq!(net.jobs(), 3 * JOBS);
        assert_eq!(survivors(&mut net, &["dst"]), JOBS);
    }
}

#[test]
fn a_holder_that_was_away_keeps_the_source_until_it_accepts_the_replacement() {
    for (dead_letters, accepts) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut net = cluster_with_jobs();
        net.call(0, "QCONF SET src dead-queue dst");
        net.set_disk_failing(2, true);
        net.freeze(2);
        net.run(Millis(40_000));
        if dead_letters {
            while let Some(job) = net.take(0, "src") {
                net.call(0, &format!("NACK {job} DEAD"));
            }
        } else {
            net.call(0, "MOVE src dst");
        }
        net.run(Millis(10_000));
        net.thaw(2);
        net.run(Millis(100_000));
        assert_eq!(waiting(&mut net, 0..3, &["src", "dst"]).len(), JOBS, "each job is offered once");
        if accepts {
            net.set_disk_failing(2, false);
            net.run(Millis(40_000));
            assert_eq!(net.jobs(), 3 * JOBS);
        }
        assert_eq!(survivors(&mut net, &[if accepts { "dst" } else { "src" }]), JOBS);
    }
}

#[test]
fn a_job_that_is_moved_beside_a_frozen_holder_and_expires_gets_one_dead_letter() {
    for is_topic in [false, true] {
        let mut net = Net::cluster(3);
        net.call(0, "QCONF SET src dead-expired yes");
        net.call(0, "QCONF SET dst dead-expired yes");
        net.call(0, "QCONF SET bound dead-expired yes");
        if is_topic {
            net.call(0, "QBIND dst bound");
        }
        for _ in 0..JOBS {
            net.add_job(0, "ADDJOB src x 1000 TTL 8");
        }
        net.run(Millis(1000));
        net.freeze(2);
        net.run(Millis(1000));
        assert_eq!(net.call(0, "MOVE src dst"), "+OK");
        net.run(Millis(22_000));
        net.thaw(2);
        net.run(Millis(60_000));
        // In a topic, the moved job fans out at once, and expires in the bound queue.
        let letters = ["src.dead", if is_topic { "bound.dead" } else { "dst.dead" }]
            .map(|queue| waiting(&mut net, 0..3, &[queue]).len());
        assert_eq!(letters, [0, JOBS], "topic: {is_topic}");
        assert_eq!(net.jobs(), 3 * JOBS);
    }
}

#[test]
fn stop_is_refused_by_a_node_that_has_not_begun_the_operation() {
    let mut net = Net::cluster(3);
    net.call_ok(0, "QCONF SET q keep 1h keep-body yes");
    for (start, stop) in [("MOVE q other", "MOVE q STOP"), ("REPLAY q", "REPLAY q STOP")] {
        net.call_ok(0, start);
        assert!(net.call(1, stop).starts_with("-ERR This node has no such operation"), "{stop}");
        net.call_ok(0, stop);
    }
}
