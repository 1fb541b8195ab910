//! ENQUEUE IN and CANCEL IN: one node is told, and all see to their jobs.

use disque::bus::Message;
use disque::types::Millis;

use crate::net::Net;

/// Three nodes; each has added a job with three copies that waits for its next try, and one that is delayed.
fn cluster() -> Net {
    let mut net = Net::cluster(3);
    for place in 0..3 {
        net.add_job(place, &format!("ADDJOB q failing-{place} 0 REPLICATE 3 RETRY 1000"));
        let job = net.take(place, "q").expect("it was added there");
        assert_eq!(net.call(place, &format!("NACK {job} DELAY 900s REASON tired")), ":1");
        net.add_job(place, &format!("ADDJOB q late-{place} 0 REPLICATE 3 RETRY 1000 DELAY 900"));
    }
    net.run(Millis(500));
    net
}

fn len(net: &mut Net) -> String {
    net.call(1, "QLEN q GLOBAL").split(' ').nth(1).expect("a number").to_owned()
}

#[test]
fn jobs_that_wait_for_their_next_try_are_queued_once_each() {
    let mut net = cluster();
    assert_eq!(net.call(1, "ENQUEUE IN q STATE retrying"), ":3");
    net.run(Millis(500));
    assert_eq!(len(&mut net), ":3");
    assert_eq!(net.call(2, "ENQUEUE IN q STATE retrying"), ":0");
}

#[test]
fn a_delayed_job_that_was_queued_early_is_not_queued_again_when_its_time_comes() {
    let mut net = cluster();
    assert_eq!(net.call(0, "ENQUEUE IN q STATE delayed"), ":3");
    for place in 0..3 {
        let job =
            (0..3).find_map(|at| net.take(at, "q")).unwrap_or_else(|| panic!("no job for worker {place}"));
        assert_eq!(net.call(place, &format!("ACKJOB {job}")), ":1");
    }
    net.run(Millis(880_000));
    assert_eq!(len(&mut net), ":0");
}

#[test]
fn listed_jobs_are_handled_on_all_nodes_if_they_are_in_the_state() {
    let mut net = cluster();
    let ids = [(0, "DELAY 900"), (1, "DELAY 900"), (2, "DELAY 900"), (2, "")]
        .map(|(place, delay)| net.add_job(place, format!("ADDJOB q x 0 REPLICATE 1 {delay}").trim()));
    let command = format!("CANCEL IN q STATE delayed IDS {},{}", ids.join(","), ids[0]);
    assert_eq!(net.call(1, &command), ":3");
    assert_eq!(net.call(1, "ENQUEUE IN q STATE delayed"), ":3", "the jobs that were not listed");
    net.run(Millis(100));
    net.turn_rc1(2, true);
    net.run(Millis(3000));
    assert!(net.call(1, &command).starts_with('-'), "an RC1 member would skip its jobs");
}

#[test]
fn cancel_in_removes_only_matching_jobs_on_all_nodes() {
    let mut net = cluster();
    assert_eq!(net.call(0, "CANCEL IN * STATE retrying FIND failing-2"), ":1");
    assert_eq!(net.call(0, "CANCEL IN other STATE retrying"), ":0");
    net.run(Millis(500));
    assert_eq!(net.call(0, "ENQUEUE IN * STATE retrying"), ":2");
}

#[test]
fn dead_letters_go_back_to_where_they_come_from() {
    let mut net = Net::cluster(3);
    for place in 0..3 {
        net.add_job(place, "ADDJOB q broken 1000 REPLICATE 3 RETRY 1000");
        let job = net.take(place, "q").expect("it was added there");
        assert_eq!(net.call(place, &format!("NACK {job} DEAD")), ":1");
    }
    net.run(Millis(500));
    assert_eq!(net.call(2, "ENQUEUE IN q STATE dead"), ":3");
    net.run(Millis(500));
    assert_eq!(len(&mut net), ":3");
    assert_eq!(net.call(2, "CANCEL IN q STATE dead"), ":0");
}

#[test]
fn a_frozen_node_makes_a_bulk_command_partial() {
    let mut net = cluster();
    net.freeze(2);
    let client = net.send(0, "ENQUEUE IN q STATE retrying");
    let answer = net.await_answer(0, client, Millis(10_000)).expect("an answer");
    assert!(answer.starts_with("-PARTIAL ") && answer.contains("1 node did not answer"), "{answer}");
}

/// Adds a delayed job to `api.a`, `api.b` and `other`, each only at one node.
fn cluster_with_customers() -> Net {
    let mut net = Net::cluster(3);
    for (place, queue) in ["api.a", "api.b", "other"].into_iter().enumerate() {
        net.add_job(place, &format!("ADDJOB {queue} x 0 REPLICATE 1 DELAY 900"));
    }
    net
}

#[test]
fn a_prefix_selects_its_queues_on_all_nodes() {
    let mut net = cluster_with_customers();
    assert_eq!(net.call(2, "ENQUEUE IN api.* STATE delayed"), ":2");
    assert_eq!(net.call(2, "CANCEL IN api.* STATE waiting"), ":2");
    assert_eq!(net.call(2, "CANCEL IN * STATE delayed"), ":1");
}

#[test]
fn a_queue_with_exactly_the_name_of_a_prefix_is_meant_whichever_node_has_it() {
    let mut net = cluster_with_customers();
    net.add_job(0, "ADDJOB api.* x 0 REPLICATE 1");
    assert_eq!(net.call(2, "CANCEL IN api.* STATE delayed"), ":0");
    assert_eq!(net.call(2, "CANCEL IN api.* STATE waiting"), ":1");
    assert_eq!(net.call(2, "CANCEL IN api.* STATE delayed"), ":0", "the queue is empty, but still exists");
}

#[test]
fn a_repeated_command_for_a_queue_with_the_name_of_a_prefix_reaches_no_other_queue() {
    let mut net = cluster_with_customers();
    net.add_job(0, "ADDJOB api.* x 0 REPLICATE 1 DELAY 900");
    assert_eq!(net.call(2, "CANCEL IN api.* STATE delayed"), ":1");
    assert_eq!(net.call(2, "CANCEL IN api.* STATE delayed"), ":0");
    net.freeze(0);
    let answer = net.call_within(2, "CANCEL IN api.* STATE delayed", Millis(10_000));
    assert!(answer.starts_with("-PARTIAL 0 "), "{answer}");
}

#[test]
fn a_prefix_is_refused_beside_a_node_that_takes_it_for_a_name() {
    let mut net = cluster_with_customers();
    // Releases up to 0.10.0 never say that they have no queue of that name.
    net.lose =
        Some(Box::new(|from, _, message| from == 1 && matches!(message, Message::OrderIncomplete { .. })));
    let refusal = net.call(0, "CANCEL IN api.* STATE delayed");
    assert!(refusal.starts_with("-ERR A node of the cluster is too old"), "{refusal}");
    net.add_job(1, "ADDJOB api.* x 0 REPLICATE 1 DELAY 900");
    assert_eq!(net.call(0, "CANCEL IN api.* STATE delayed"), ":1");
    assert_eq!(net.call(0, "CANCEL IN * STATE delayed"), ":3");
}

#[test]
fn a_prefix_beside_a_frozen_node_reaches_the_others_and_is_partial() {
    let mut net = cluster_with_customers();
    net.freeze(1);
    let answer = net.call_within(2, "CANCEL IN api.* STATE delayed", Millis(10_000));
    assert!(answer.starts_with("-PARTIAL 1 ") && answer.contains("1 node did not answer"), "{answer}");
}
