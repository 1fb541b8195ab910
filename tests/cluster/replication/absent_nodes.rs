//! Producers while a node is away: one that restarts is waited for, and jobs that name no number of copies do without it.

use disque::engine::{Control, Persistence};
use disque::types::Millis;

use crate::clients::job_in;
use crate::net::Net;

const FEW: &str = "-NOREPL Not enough reachable nodes for the requested replication level";

/// A cluster of three whose last node was killed a moment ago.
fn one_of_three_away() -> Net {
    let mut net = Net::cluster(3);
    net.kill(2);
    net.run(Millis(1));
    net
}

/// Disque 1.0-rc1 does so too; this server used to answer NOREPL after two milliseconds.
#[test]
fn a_producer_waits_for_a_node_that_is_restarting() {
    let mut net = one_of_three_away();
    let client = net.send(0, "ADDJOB q hello 10000 REPLICATE 3 RETRY 60");
    net.run(Millis(2000));
    assert_eq!(net.answer(0, client), None, "it waits");
    net.restart(2);
    let answer = net.await_answer(0, client, Millis(300)).expect("the node is back");
    let job = job_in(answer.trim_start_matches('+')).unwrap_or_else(|| panic!("{answer}"));
    assert_eq!(net.states(&job), ["queued", "active", "active"]);
}

#[test]
fn a_sync_job_waits_for_a_restarting_node() {
    let mut net = Net::cluster(3);
    net.enable_aof(&[0, 1, 2]);
    net.kill(2);
    net.run(Millis(1));
    let client = net.send(0, "ADDJOB q hello 10000 REPLICATE 3 RETRY 60 SYNC");
    net.run(Millis(2000));
    assert_eq!(net.answer(0, client), None, "it waits");
    let back = net.restart(2);
    net.control(back, Control::Persist(Persistence::On));
    let answer = net.await_answer(0, client, Millis(1000)).expect("the node is back");
    assert!(answer.starts_with("+D-"), "{answer}");
}

#[test]
fn an_async_job_gets_its_replica_when_the_node_returns() {
    let mut net = one_of_three_away();
    let job = net.add_job(0, "ADDJOB q hello 0 REPLICATE 3 RETRY 60 ASYNC");
    net.run(Millis(5000));
    assert_eq!(net.holders(&job), 2);
    net.restart(2);
    net.run(Millis(500));
    assert_eq!(net.holders(&job), 3);
}

#[test]
fn a_leaving_node_waits_for_a_restarting_node_to_replicate() {
    let mut net = Net::cluster(4);
    net.call(0, "CLUSTER LEAVING yes");
    net.run(Millis(100));
    net.kill(3);
    net.run(Millis(1));
    let client = net.send(0, "ADDJOB q hello 10000 REPLICATE 3 RETRY 60");
    net.run(Millis(2000));
    assert_eq!(net.answer(0, client), None, "it waits");
    net.restart(3);
    let answer = net.await_answer(0, client, Millis(300)).expect("the node is back");
    assert!(answer.starts_with("+D-"), "{answer}");
}

#[test]
fn a_node_that_is_suspected_is_not_waited_for() {
    let mut net = one_of_three_away();
    net.run(Millis(16_000));
    assert_eq!(net.call(0, "ADDJOB q hello 10000 REPLICATE 3"), FEW);
}

#[test]
fn by_default_a_job_gets_as_many_copies_as_nodes_are_there_and_the_others_when_they_return() {
    let mut net = one_of_three_away();
    for suspected in [false, true] {
        let begin = net.now;
        let job = net.add_job(0, "ADDJOB q hello 10000 RETRY 60");
        assert_eq!(net.now.since(begin), Millis(2), "suspected: {suspected}");
        assert_eq!(net.holders(&job), 2);
        net.run(Millis(16_000));
    }
    let jobs: Vec<String> = (0..500).map(|_| net.add_job(1, "ADDJOB q hello 10000 RETRY 600")).collect();
    net.restart(2);
    net.run(Millis(1000));
    for job in jobs {
        assert_eq!(net.holders(&job), 3);
    }
    assert_eq!(net.add_job(0, "ADDJOB q hello 10000").len(), 40);
}

/// Its connections stay, and for some time nothing tells that it will not answer.
#[test]
fn by_default_a_job_waits_only_briefly_for_a_frozen_node() {
    let mut net = Net::cluster(3);
    net.freeze(2);
    let client = net.send(0, "ADDJOB q hello 10000 RETRY 60");
    net.run(Millis(50));
    assert_eq!(net.answer(0, client), None);
    assert!(net.await_answer(0, client, Millis(10)).is_some_and(|answer| answer.starts_with("+D-")));
    let client = net.send(0, "ADDJOB q hello 200 RETRY 60");
    let answer = net.await_answer(0, client, Millis(200)).expect("its time is over");
    assert!(answer.starts_with("+D-"), "two copies are enough: {answer}");
}

#[test]
fn default_replicate_min_says_how_few_copies_are_enough() {
    let mut net = Net::cluster(3);
    (1..3).for_each(|place| net.kill(place));
    net.run(Millis(16_000));
    assert_eq!(net.call(0, "ADDJOB q hello 10000"), FEW, "two by default");
    net.set_default_replicate_min(0, 1);
    let job = net.add_job(0, "ADDJOB q hello 10000 RETRY 60");
    assert_eq!(net.holders(&job), 1);
    assert_eq!(net.call(0, "ADDJOB q hello 10000 REPLICATE 2"), FEW, "a number is meant as it is said");
    net.restart(1);
    net.restart(2);
    net.run(Millis(1000));
    assert_eq!(net.holders(&job), 3);
    (0..2).for_each(|_| drop(net.take(0, "q")));
    net.set_default_replicate_min(0, 3);
    net.kill(3);
    net.run(Millis(16_000));
    assert_eq!(net.call(0, "ADDJOB q hello 10000"), FEW, "as strict as REPLICATE 3");
}

#[test]
fn sync_and_large_batches_honour_default_replicate_min() {
    let long = "x".repeat(600_000);
    for rest in ["SYNC BODIES a b c".to_owned(), format!("BODIES {long} {long} c")] {
        let mut net = Net::cluster(2);
        net.enable_aof(&[0, 1]);
        net.set_default_replicate_min(0, 1);
        net.kill(1);
        net.run(Millis(1));
        assert!(net.call(0, &format!("ADDJOBS q 1000 {rest}")).starts_with("*3 "));
        assert_eq!(net.call(0, "QLEN q"), ":3");
    }
}
