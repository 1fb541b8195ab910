//! ADDJOBS: jobs that are added together, all or none.

use std::cell::Cell;
use std::rc::Rc;

use disque::bus::Message;
use disque::types::Millis;

use crate::net::Net;

fn ids_in(answer: &str) -> Vec<String> {
    answer.split(' ').filter(|word| word.starts_with("D-")).map(str::to_owned).collect()
}

fn delivered(net: &Net, name: &str) -> usize {
    net.delivered.get(name).copied().unwrap_or_default()
}

#[test]
fn one_message_brings_all_jobs_to_a_node_and_one_confirms_them() {
    let mut net = Net::cluster(3);
    let answer = net.call(0, "ADDJOBS q 1000 REPLICATE 3 BODIES a b c d e");
    let jobs = ids_in(&answer);
    assert_eq!(jobs.len(), 5, "{answer}");
    assert_eq!((delivered(&net, "REPLJOBS"), delivered(&net, "GOTJOBS")), (2, 2));
    assert_eq!((delivered(&net, "REPLJOB"), delivered(&net, "GOTJOB")), (0, 0));
    for job in &jobs {
        assert_eq!(net.states(job), ["queued", "active", "active"]);
    }
}

#[test]
fn an_rc1_node_gets_each_job_alone() {
    let mut net = Net::cluster(3);
    net.turn_rc1(1, true);
    let jobs = ids_in(&net.call(0, "ADDJOBS q 1000 REPLICATE 3 BODIES a b c"));
    assert_eq!(jobs.len(), 3);
    assert_eq!(delivered(&net, "REPLJOB"), 3);
    jobs.iter().for_each(|job| assert_eq!(net.holders(job), 3));
}

/// One node never hears of them, and nobody else could keep copies.
#[test]
fn if_the_copies_cannot_be_made_no_job_exists() {
    let mut net = Net::cluster(3);
    net.lose = Some(Box::new(|_, to, message| {
        to == 2 && matches!(message, Message::ReplJobs { .. } | Message::ReplJob { .. })
    }));
    let client = net.send(0, "ADDJOBS q 500 REPLICATE 3 BODIES a b c");
    let answer = net.await_answer(0, client, Millis(2000)).expect("an answer");
    assert!(answer.starts_with("-NOREPL"), "{answer}");
    net.run(Millis(1000));
    assert_eq!(net.jobs(), 0);
}

/// The message with all of them is lost, and so is the first try for one of them.
#[test]
fn a_batch_is_resent_and_not_delivered_until_fully_replicated() {
    let mut net = Net::cluster(3);
    let held_back = Rc::new(Cell::new(true));
    let is_held_back = Rc::clone(&held_back);
    net.lose = Some(Box::new(move |_, _, message| match message {
        Message::ReplJobs { .. } => true,
        Message::ReplJob { job, .. } => job.body.bytes() == b"b" && is_held_back.get(),
        _ => false,
    }));
    let worker = net.send(0, "GETJOB FROM q");
    let client = net.send(0, "ADDJOBS q 5000 REPLICATE 2 BODIES a b c");
    net.run_until(Millis(1000), |net| delivered(net, "REPLJOB") > 0).expect("the first copies");
    net.run(Millis(500));
    assert_eq!(net.answer(0, worker), None, "the others are not there yet");
    assert_eq!(net.jobs(), 3, "no other node keeps a part");
    held_back.set(false);
    let answer = net.await_answer(0, client, Millis(1000)).expect("an answer");
    assert_eq!(ids_in(&answer).len(), 3, "{answer}");
    assert!(net.answer(0, worker).is_some());
}

#[test]
fn a_batch_is_dropped_if_its_producer_disconnects() {
    let mut net = Net::cluster(3);
    let client = net.send(0, "ADDJOBS q 5000 REPLICATE 3 BODIES a b c");
    net.hang_up(0, client);
    net.run(Millis(1000));
    assert_eq!(net.jobs(), 0);
}

/// Its producer has no answer. Others deliver all jobs, since they keep all.
#[test]
fn a_batch_stays_atomic_when_its_node_dies() {
    for (lost, expected) in [(false, 4), (true, 0)] {
        let mut net = Net::cluster(3);
        net.lose = Some(Box::new(move |_, _, message| lost && matches!(message, Message::ReplJobs { .. })));
        net.send(0, "ADDJOBS q 5000 REPLICATE 3 RETRY 1 BODIES a b c d");
        net.run(Millis(1));
        net.kill(0);
        net.run(Millis(10_000));
        let mut taken = 0;
        while let Some(job) = net.take(1, "q") {
            net.call(1, &format!("ACKJOB {job}"));
            taken += 1;
        }
        assert_eq!(taken, expected);
    }
}

#[test]
fn a_batch_may_be_async_and_needs_the_aof_for_sync() {
    let mut net = Net::cluster(3);
    let answer = net.call(0, "ADDJOBS q 1000 ASYNC REPLICATE 3 BODIES a b");
    net.run(Millis(1000));
    ids_in(&answer).iter().for_each(|job| assert_eq!(net.holders(job), 3));
    let answer = net.call(0, "ADDJOBS q 1000 SYNC REPLICATE 3 BODIES a b");
    assert!(answer.starts_with("-ERR SYNC needs the append-only file"), "{answer}");
}
