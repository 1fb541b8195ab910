//! MOVE while nodes fail or cannot talk to each other: a job goes on once, whoever moves it, and however often.

use std::ops::Range;

use disque::types::Millis;

use crate::net::{Net, Place};

/// The IDs of the jobs that wait in these queues at these nodes.
fn waiting(net: &mut Net, places: Range<Place>, queues: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    for (place, queue) in places.flat_map(|place| queues.iter().map(move |queue| (place, queue))) {
        let answer = net.say(place, &format!("QPEEK {queue} 100"));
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
    assert_eq!(net.say(0, "MOVE q other"), "+OK");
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
fn two_halves_that_move_a_job_to_different_queues_have_one_job_afterwards() {
    let mut net = Net::cluster(4);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 4 RETRY 5");
    for (a, b) in [(0, 2), (0, 3), (1, 2), (1, 3)] {
        net.cut_link(a, b);
        net.cut_link(b, a);
    }
    assert_eq!(net.say(0, "MOVE q here"), "+OK");
    let queued = |net: &mut Net| (2..4).find(|place| net.say(*place, "QLEN q") == ":1");
    let took = net.run_until(Millis(60_000), |net| queued(net).is_some());
    assert!(took.is_some(), "the other half queues the job");
    let place = queued(&mut net).expect("it is queued");
    assert_eq!(net.say(place, "MOVE q there"), "+OK");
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
    assert_eq!(net.say(0, "MOVE q other WHERE n=1"), "+OK");
    net.run(Millis(100));
    assert_eq!(net.delivered["NEEDMATCHES"], 1);
}

#[test]
fn a_move_gets_the_jobs_of_a_paused_queue_from_other_nodes() {
    let mut net = Net::cluster(3);
    net.say(0, "ADDJOBS q 1000 BODIES a b c");
    net.say(0, "PAUSE q out bcast");
    net.say(1, "MOVE q other");
    net.run(Millis(5000));
    assert_eq!(waiting(&mut net, 0..3, &["other"]).len(), 3);
}
