//! How long the outcomes of the members of ADDJOB … AFTER are kept.

use disque::engine::Control;
use disque::types::Millis;

use crate::jobs::after::after;
use crate::net::{Net, NodeNumber};
use crate::support::{HOUR, cluster, each, pairs, values};

fn pass_hours(net: &mut Net, hours: u64) {
    (0..hours * 6).for_each(|_| net.skip_seconds(600));
}

fn has_result(net: &mut Net, id: &str) -> bool {
    net.living().into_iter().any(|place| net.field_of(place, &format!("SHOW {id}"), "result").is_some())
}

#[test]
fn results_last_while_a_job_waits_and_while_it_is_a_dead_letter() {
    each([1, 3], |replicas| {
        let mut net = cluster(3);
        let bodies = " x".repeat(testkit::budget::sized(3, 140));
        let add = format!("ADDJOBS m 1000 KEEP 1h REPLICATE {replicas} BODIES{bodies}");
        let members = values(&net.call_ok(0, &add));
        let job = net.add_job(1, &format!("ADDJOB q x 1000 REPLICATE {replicas} {}", after(&members)));
        members[1..].iter().for_each(|id| _ = net.call_ok(0, &format!("ACKJOB {id} RESULT 7")));
        pass_hours(&mut net, 2);
        net.call_ok(0, &format!("NACK {} DEAD", members[0]));
        net.run(Millis(100));
        net.call_ok(1, &format!("NACK {job} DEAD"));
        net.call_ok(0, "ENQUEUE IN m STATE dead");
        let redriven = net.only_job("m");
        net.call_ok(redriven.place, &format!("ACKJOB {} RESULT 7", redriven.id));
        net.run(Millis(100));
        (0..3).for_each(|place| _ = net.reboot(place));
        pass_hours(&mut net, 4);
        assert!(members[1..].iter().chain([&redriven.id]).all(|id| has_result(&mut net, id)));

        net.call_ok(net.living()[0], "QPURGE q.dead");
        (0..13).for_each(|_| net.skip_seconds(HOUR));
        assert!(!members.iter().chain([&redriven.id]).any(|id| has_result(&mut net, id)));
    });
}

#[test]
fn results_expire_on_time_once_no_job_needs_them() {
    let mut net = cluster(3);
    let jobs =
        ["KEEP 2s", "KEEP 50m", "KEEP 50m"].map(|keep| net.add_job(0, &format!("ADDJOB m x 1000 {keep}")));
    let waiting = net.add_job(1, &format!("ADDJOB q x 1000 {}", after(&jobs[..1])));
    let finished = net.add_job(1, &format!("ADDJOB q x 1000 {}", after(&jobs[1..2])));
    jobs.iter().chain([&finished]).for_each(|id| _ = net.call_ok(0, &format!("ACKJOB {id} RESULT 7")));
    net.run(Millis(1000));
    assert!(jobs.iter().all(|id| has_result(&mut net, id)));
    pass_hours(&mut net, 1);
    assert_eq!(jobs.each_ref().map(|id| has_result(&mut net, id)), [true, false, false]);
    net.call_ok(0, &format!("ACKJOB {waiting}"));
    pass_hours(&mut net, 1);
    assert!(!has_result(&mut net, &jobs[0]));
}

/// Fills the outcomes of a node with a small `maxmemory`, so that it evicts the older ones.
fn finish_many_other_jobs(net: &mut Net, place: NodeNumber) {
    net.nodes[place].settings.maxmemory = 8 << 20;
    net.control(place, Control::Settings(net.nodes[place].settings.clone()));
    let (result, mut first) = ("r".repeat(60_000), None);
    for _ in 0..200 {
        let id = net.add_job(place, "ADDJOB other x 1000 KEEP 1h REPLICATE 1");
        net.call_ok(place, &format!("ACKJOB {id} RESULT {result}"));
        net.run(Millis(10));
        first.get_or_insert(id);
    }
    assert!(!has_result(net, &first.unwrap()), "nothing was evicted");
}

#[test]
fn eviction_spares_the_results_that_a_waiting_job_needs() {
    each(pairs(&[1, 3], &[0, 1]), |(replicas, place)| {
        let mut net = cluster(3);
        let add = format!("ADDJOBS m 1000 KEEP 1h REPLICATE {replicas} BODIES a b c d e");
        let members = values(&net.call_ok(0, &add));
        let add = format!("ADDJOB q x 1000 REPLICATE {replicas} {} IFSUCCEEDED", after(&members));
        let callback = net.add_job(place, &add);
        members[1..].iter().for_each(|id| _ = net.call_ok(0, &format!("ACKJOB {id} RESULT 7")));
        net.skip_seconds(120);
        (0..3).for_each(|place| finish_many_other_jobs(&mut net, place));
        net.call_ok(0, &format!("ACKJOB {} RESULT 7", members[0]));
        net.run(Millis(100));
        assert_eq!(net.only_job("q").id, callback);
        let ends = values(&net.call_within(2, &format!("WAITJOB {}", members.join(" ")), Millis(1000)));
        assert_eq!(ends.iter().filter(|word| *word == "7").count(), 5, "{ends:?}");
    });
}

#[test]
fn a_job_waits_for_successors_whose_predecessors_ended_long_ago() {
    each(pairs(&["RETRY 300", "KEEP 1s"], &[false, true]), |(keep, restarts)| {
        let mut net = cluster(3);
        let members = values(&net.call_ok(0, &format!("ADDJOBS m 1000 {keep} BODIES{}", " x".repeat(20))));
        net.add_job(1, &format!("ADDJOB q x 1000 {} IFSUCCEEDED", after(&members)));
        let chain = |id| net.add_job(2, &format!("ACKJOB {id} THEN ADDJOB next x 1000"));
        let successors = Vec::from_iter(members[1..].iter().map(chain));
        pass_hours(&mut net, 2);
        (0..3).filter(|_| restarts).for_each(|place| _ = net.reboot(place));
        let place = net.living()[0];
        for id in members[..1].iter().chain(&successors) {
            net.run(Millis(300));
            assert!(net.waiting("q").is_empty());
            net.call_ok(place, &format!("ACKJOB {id}"));
        }
        net.run(Millis(100));
        assert_eq!(net.bodies("q"), ["x"]);
    });
}

#[test]
fn a_full_node_leaves_needed_results_to_the_others_and_a_lone_one_refuses_them() {
    each([1, 3], |nodes| {
        let mut net = cluster(nodes);
        let members = values(&net.call_ok(nodes - 1, &format!("ADDJOBS m 1000 BODIES{}", " x".repeat(200))));
        net.add_job(nodes - 1, &format!("ADDJOB q x 1000 {}", after(&members)));
        net.nodes[0].settings.maxmemory = 8 << 20;
        net.control(0, Control::Settings(net.nodes[0].settings.clone()));
        net.run(Millis(100));
        let result = "r".repeat(60_000);
        let is_accepted = |id: &String| net.call(0, &format!("ACKJOB {id} RESULT {result}")) == ":1";
        let accepted = Vec::from_iter(members.into_iter().filter(is_accepted));
        assert_eq!(accepted.len() == 200, nodes > 1);
        net.run(Millis(100));
        net.nodes[0].settings.maxmemory = 0;
        net.control(0, Control::Settings(net.nodes[0].settings.clone()));
        for id in accepted {
            assert!(net.call_within(0, &format!("WAITJOB {id}"), Millis(100)).ends_with(&result));
        }
    });
}
