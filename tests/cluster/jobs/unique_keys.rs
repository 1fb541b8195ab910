//! Jobs with keys: one for each key, wherever it is added.

use std::collections::BTreeSet;

use disque::engine::Control;
use disque::types::Millis;

use crate::net::{Net, NodeNumber};

const ADD: &str = "ADDJOB q body 2000 REPLICATE 2 RETRY 60 DEDUP";

fn nodes_with(net: &mut Net, job: &str) -> Vec<NodeNumber> {
    (0..net.nodes.len())
        .filter(|place| net.nodes[*place].up && net.show(*place, job, "state").is_some())
        .collect()
}

/// Whether the nodes have at most the job's outcome.
fn has_ended(net: &mut Net, job: &str) -> bool {
    net.states(job).iter().all(|state| state == "-" || state == "done")
}

#[test]
fn a_key_gives_the_same_job_at_every_node() {
    let mut net = Net::cluster(5);
    for key in 0..20 {
        let job = net.add_job(key % 5, &format!("{ADD} {key}"));
        for place in 0..5 {
            assert_eq!(net.add_job(place, &format!("{ADD} {key}")), job, "node {place}");
        }
        assert_eq!(nodes_with(&mut net, &job).len(), 2);
        let shown = net.call((key + 2) % 5, &format!("SHOW KEY q {key}"));
        assert!(shown.contains(&job) && shown.contains("$4 body $4 body"), "{shown}");
    }
}

/// All nodes look for the key in the same millisecond, and again and again.
#[test]
fn nodes_that_add_the_same_key_at_the_same_time_make_one_job() {
    let mut net = Net::cluster(5);
    for key in 0..50 {
        let mut clients = Vec::new();
        for place in 0..5 {
            net.run(Millis(key % 4 * (place as u64 % 2)));
            clients.push((place, net.send(place, &format!("{ADD} {key}"))));
            clients.push((place, net.send(place, &format!("{ADD} {key}"))));
        }
        let answers: BTreeSet<_> = clients
            .into_iter()
            .map(|(place, client)| net.await_answer(place, client, Millis(2000)).expect("an answer"))
            .collect();
        assert_eq!(answers.len(), 1, "key {key}: {answers:?}");
    }
    net.run(Millis(3000));
    let queued: usize =
        (0..5).map(|place| net.call(place, "QLEN q")[1..].parse::<usize>().expect("a number")).sum();
    assert_eq!(queued, 50);
}

#[test]
fn a_key_is_known_while_nodes_are_killed_and_join() {
    let mut net = Net::cluster(3);
    let jobs: Vec<String> = (0..20).map(|key| net.add_job(0, &format!("{ADD} {key}"))).collect();
    net.kill(0);
    let check = |net: &mut Net, place: NodeNumber| {
        for (key, job) in jobs.iter().enumerate() {
            assert_eq!(net.add_job(place, &format!("{ADD} {key}")), *job, "node {place}, key {key}");
        }
    };
    check(&mut net, 1);
    check(&mut net, 2);
    // It comes back with nothing, and is asked before it has heard of the others.
    let first = net.restart(0);
    check(&mut net, first);
    let new = net.add_node(9, net.nodes[1].settings.clone());
    net.meet(new, 1);
    net.run(Millis(5000));
    check(&mut net, new);
}

#[test]
fn the_end_of_a_job_sets_its_key_free_at_every_node_but_not_within_its_window() {
    let mut net = Net::cluster(3);
    let (plain, held) = (net.add_job(0, &format!("{ADD} a")), net.add_job(0, &format!("{ADD} b WINDOW 1h")));
    for place in 0..3 {
        net.call(place, &format!("ACKJOB {plain} {held}"));
    }
    net.run(Millis(100));
    let again = net.add_job(1, &format!("{ADD} a"));
    assert_ne!(again, plain);
    for place in 0..3 {
        assert_eq!(net.add_job(place, &format!("{ADD} a")), again, "node {place}");
        assert_eq!(net.add_job(place, &format!("{ADD} b")), held, "node {place}");
    }
    net.run(Millis::from_secs(3600));
    assert_ne!(net.add_job(2, &format!("{ADD} b")), held);
}

#[test]
fn each_side_of_a_partition_runs_its_own_job() {
    let mut net = Net::cluster(2);
    net.cut(0, 1);
    net.cut(1, 0);
    net.wear_out();
    net.run(Millis(40_000));
    let jobs = [0, 1].map(|place| net.add_job(place, "ADDJOB q body 2000 REPLICATE 1 RETRY 60 DEDUP k"));
    assert_eq!(net.take(0, "q").as_ref(), Some(&jobs[0]));
    net.call(0, &format!("ACKJOB {}", jobs[0]));
    net.heal();
    net.run(Millis(10_000));
    assert_eq!(net.take(1, "q").as_ref(), Some(&jobs[1]));
    assert_ne!(jobs[0], jobs[1]);
}

#[test]
fn a_job_does_not_get_the_id_of_one_that_ended_at_a_stalled_node() {
    let mut net = Net::cluster(3);
    let first = net.add_job(0, "ADDJOB q 1 2000 DEDUP k REPLICATE 1");
    net.take(0, "q");
    net.call(0, &format!("ACKJOB {first}"));
    net.freeze(0);
    let client = net.send(2, "ADDJOB q 2 2000 DEDUP k REPLICATE 2");
    let reply = net.await_answer(2, client, Millis(1500)).expect("a reply");
    net.thaw(0);
    net.run(Millis(5000));
    assert_ne!(reply[1..], first);
    assert_eq!(net.take(2, "q").as_deref(), Some(&reply[1..]));
}

#[test]
fn replacing_and_cancelling_by_key_work_at_nodes_without_the_job() {
    let mut net = Net::cluster(3);
    let first = net.add_job(0, &format!("{ADD} k DELAY 30"));
    let place = (0..3).find(|place| !nodes_with(&mut net, &first).contains(place)).expect("a third node");
    let second = net.add_job(place, &format!("{ADD} k DELAY 30 REPLACE"));
    net.run(Millis(3000));
    assert_ne!(first, second);
    assert!(has_ended(&mut net, &first));
    let place = (0..3).find(|place| !nodes_with(&mut net, &second).contains(place)).expect("a third node");
    assert_eq!(net.call(place, "CANCEL KEY q k"), ":1");
    net.run(Millis(3000));
    assert_eq!(net.call(0, "SHOW KEY q k"), "$-1");
}

#[test]
fn a_chain_repeated_at_another_node_adds_one_successor() {
    let mut net = Net::cluster(3);
    let first = net.add_job(0, "ADDJOB q one 1000 REPLICATE 2 RETRY 60");
    assert_eq!(net.take(0, "q"), Some(first.clone()));
    let chain = format!("ACKJOB {first} THEN ADDJOB next two 1000 REPLICATE 2 RETRY 60");
    let second = net.add_job(0, &chain);
    for place in 0..3 {
        assert_eq!(net.add_job(place, &chain), second, "node {place}");
    }
    assert_eq!(net.take(1, "next"), Some(second.clone()));
    net.call(1, &format!("ACKJOB {second}"));
    net.run(Millis(10_000));
    for place in 0..3 {
        assert_eq!(net.add_job(place, &chain), second, "node {place}, after the end");
    }
    net.run(Millis(1000));
    assert!(has_ended(&mut net, &first));
    net.run(Millis(600_000));
    assert_eq!(net.states(&first), ["-", "-", "-"], "the outcome that names the successor has expired");
}

/// The next job got one copy too few. It stays, and is found.
#[test]
fn a_chain_that_was_refused_can_be_repeated() {
    let mut net = Net::cluster(3);
    let first = net.add_job(0, "ADDJOB q one 1000 REPLICATE 1 RETRY 60");
    let chain = format!("ACKJOB {first} THEN ADDJOB next two 300 REPLICATE 3 RETRY 60");
    net.cut(0, 2);
    let client = net.send(0, &chain);
    let answer = net.await_answer(0, client, Millis(2000)).expect("an answer");
    assert!(answer.starts_with("-NOREPL"), "{answer}");
    net.heal();
    net.run(Millis(100));
    let second = net.add_job(0, &chain);
    assert!(nodes_with(&mut net, &second).len() > 1, "it exists");
    assert!(has_ended(&mut net, &first));
}

#[test]
fn nodes_that_know_no_keys_get_no_copies() {
    let mut net = Net::cluster(3);
    net.turn_rc1(1, true);
    for key in 0..10 {
        let job = net.add_job(0, &format!("{ADD} {key}"));
        assert_eq!(nodes_with(&mut net, &job), [0, 2]);
    }
    let answer = net.call(0, "ADDJOB q body 500 REPLICATE 3 DEDUP more");
    assert!(answer.starts_with("-NOREPL"), "{answer}");
}

#[test]
fn a_key_gets_any_number_of_jobs_in_one_millisecond() {
    let mut net = Net::cluster(1);
    let jobs: BTreeSet<String> = (0..10).map(|_| net.add_job(0, "ADDJOB q x 0 DEDUP k REPLACE")).collect();
    assert_eq!((jobs.len(), net.jobs()), (10, 1));
}

#[test]
fn cancelling_by_key_says_that_the_job_may_be_on_a_node_that_is_down() {
    let mut net = Net::cluster(3);
    net.add_job(0, "ADDJOB q x 0 DEDUP lone REPLICATE 1");
    net.add_job(0, "ADDJOB q x 0 DEDUP replicated");
    assert_eq!(net.call(1, "CANCEL KEY q none"), ":0");
    net.kill(0);
    assert_eq!(
        net.call(1, "CANCEL KEY q lone"),
        "-PARTIAL 0 jobs handled, but 1 node did not answer; repeat the command later"
    );
    assert_eq!(net.call(1, "CANCEL KEY q replicated"), ":1");
}

#[test]
fn a_repeated_chain_with_a_key_neither_adds_nor_replaces_a_job() {
    for replicas in [1, 3] {
        let mut net = Net::cluster(3);
        let first = net.add_job(0, "ADDJOB q one 1000");
        let add = format!("ADDJOB next x 1000 REPLICATE {replicas} DEDUP k REPLACE");
        let chain = format!("ACKJOB {first} THEN {add}");
        let second = net.add_job(0, &chain);
        assert_eq!(net.add_job(1, &chain), second);
        net.call(0, &format!("ACKJOB {second}"));
        net.run(Millis::from_secs(300));
        assert_eq!(net.add_job(1, &chain), second);
        let newer = net.add_job(0, &add);
        assert_eq!(net.add_job(2, &chain), second);
        net.run(Millis(100));
        assert_eq!([net.take(0, "next"), net.take(0, "next")], [Some(newer), None]);
    }
}

#[test]
fn a_chain_that_found_its_key_taken_adds_nothing_when_it_is_repeated() {
    let mut net = Net::cluster(3);
    let other = net.add_job(0, "ADDJOB next other 0 DEDUP k");
    net.take(0, "next");
    let first = net.add_job(0, "ADDJOB q one 0");
    let chain = format!("ACKJOB {first} THEN ADDJOB next stale 0 DEDUP k");
    for place in 0..3 {
        assert_eq!(net.add_job(place, &chain), other);
    }
    net.call(0, &format!("ACKJOB {other}"));
    net.run(Millis(100));
    let newer = net.add_job(0, "ADDJOB next newer 0 DEDUP k");
    assert_eq!(net.add_job(1, &chain), other);
    assert_eq!([net.take(0, "next"), net.take(0, "next")], [Some(newer), None]);
}

#[test]
fn a_node_that_stalls_during_a_search_asks_again() {
    const ADD: &str = "ADDJOB q body 5000 DEDUP";
    let mut net = Net::cluster(3);
    let [resent, patient] = ["resent", "patient"].map(|key| net.send(0, &format!("{ADD} {key}")));
    net.stall(0);
    net.run(Millis(4000));
    let job = net.add_job(1, &format!("{ADD} resent"));
    net.nodes[0].up = true;
    net.control(0, Control::Stalled(Millis(4000)));
    net.thaw(0);
    assert_eq!(net.await_answer(0, resent, Millis(900)), Some(format!("+{job}")));
    assert!(net.await_answer(0, patient, Millis(900)).expect("an answer").starts_with("+D-"));
}

#[test]
fn a_key_is_found_at_a_holder_that_answers_within_half_a_second() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q x 0 REPLICATE 1 DEDUP k");
    net.stall(0);
    let producer = net.send(1, "ADDJOB q x 0 DEDUP k");
    net.run(Millis(490));
    net.thaw(0);
    assert_eq!(net.await_answer(1, producer, Millis(10)), Some(format!("+{job}")));
    assert_eq!(net.jobs(), 1);
}

#[test]
fn a_follower_does_not_wait_for_the_retries_of_the_running_job_whichever_nodes_hold_the_two() {
    let mut net = Net::cluster(5);
    for key in 0..20 {
        let first = net.add_job(key % 5, &format!("{ADD} {key} REPLICATE 2 BACKOFF 1h"));
        assert_eq!(net.take(key % 5, "q"), Some(first.clone()));
        let next = net.add_job(key / 4, &format!("{ADD} {key} REPLICATE 2 REPLACE"));
        net.run(Millis(100 * (key % 2) as u64));
        net.call(key % 5, &format!("NACK {first}"));
        net.run(Millis(3000));
        assert_eq!(net.take(4, "q"), Some(next.clone()), "key {key}");
        net.call(4, &format!("ACKJOB {next}"));
        net.run(Millis(3000));
        assert_eq!(net.jobs(), 0, "key {key}");
    }
}

#[test]
fn a_job_that_replaces_a_running_one_follows_it_whichever_nodes_hold_the_two() {
    let mut net = Net::cluster(5);
    for key in 0..10 {
        let first = net.add_job(key % 5, &format!("{ADD} {key}"));
        assert_eq!(net.take(key % 5, "q"), Some(first.clone()));
        let mut last = first.clone();
        for place in 0..5 {
            let next = net.add_job(place, &format!("{ADD} {key} REPLACE"));
            assert_ne!(next, std::mem::replace(&mut last, next.clone()));
            net.run(Millis(500 * key as u64));
            assert_eq!(net.take(place, "q"), None, "key {key} at node {place}");
        }
        net.call(key % 5, &format!("ACKJOB {first}"));
        net.run(Millis(3000));
        assert_eq!(net.take(4, "q"), Some(last.clone()));
        net.call(4, &format!("ACKJOB {last}"));
        net.run(Millis(3000));
        assert_eq!(net.jobs(), 0, "key {key}");
    }
}
