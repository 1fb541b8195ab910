//! ACKJOB with an outdated token, which only a group refuses.

use disque::types::Millis;

use crate::net::Net;
use crate::support::{assert_error, cluster, each, pairs, values};

fn outcome(net: &mut Net, id: &str) -> Vec<String> {
    values(&net.call(0, &format!("WAITJOB TIMEOUT 500 {id}")))[1..].to_vec()
}

#[test]
fn a_late_success_ends_a_job_at_every_node_unless_it_has_a_group() {
    each(pairs(&[0, 1, 2, 3], &["", " GROUP g"]), |(place, group)| {
        let mut net = cluster(4);
        net.call_ok(0, &format!("ADDJOB q x 1000 REPLICATE 2 RETRY 1 KEEP 1h{group}"));
        let late = net.fetch(0, "FROM q");
        net.run(Millis(1500));
        net.fetch(1, "LEASE 1m FROM q");
        net.run(Millis(20));
        let reply = net.call(place, &format!("ACKJOB {} TOKEN {} RESULT late", late.id, late.token));
        if group.is_empty() {
            assert_eq!(reply, ":1");
            assert_eq!(outcome(&mut net, &late.id), ["done", "acknowledged", "late"]);
        } else {
            assert_error(&reply, "STALE");
            assert_eq!(outcome(&mut net, &late.id)[0], "open");
        }
    });
}

#[test]
fn a_late_success_withdraws_the_dead_letter_unless_the_job_has_a_group() {
    each(pairs(&[0, 1, 2, 3], &["", " GROUP g"]), |(place, group)| {
        let mut net = cluster(4);
        net.call_ok(0, &format!("ADDJOB q x 1000 RETRY 1 MAXDELIVERIES 1 KEEP 1h{group}"));
        let late = net.fetch(0, "FROM q");
        net.run(Millis(2000));
        net.only_job("q.dead");
        let reply = net.call(place, &format!("ACKJOB {} TOKEN {} RESULT late", late.id, late.token));
        net.run(Millis(100));
        if group.is_empty() {
            assert_eq!(reply, ":0");
            assert_eq!(outcome(&mut net, &late.id), ["done", "acknowledged", "late"]);
            assert_eq!(net.waiting("q.dead"), []);
        } else {
            assert_error(&reply, "STALE");
            net.only_job("q.dead");
        }
    });
}

#[test]
fn a_repeated_success_is_no_error_and_keeps_the_first_result() {
    each(0..4, |place| {
        let mut net = cluster(4);
        net.call_ok(0, "ADDJOB q x 1000 REPLICATE 2 KEEP 1h");
        let job = net.fetch(0, "FROM q");
        let ack = |result| format!("ACKJOB {} TOKEN {} RESULT {result}", job.id, job.token);
        assert_eq!(net.call_ok(0, &ack("first")), ":1");
        assert_eq!(net.call_ok(place, &ack("second")), ":0");
        assert_eq!(outcome(&mut net, &job.id), ["done", "acknowledged", "first"]);
    });
}

#[test]
fn a_success_does_not_undo_a_cancellation() {
    let mut net = cluster(3);
    net.call_ok(0, "ADDJOB q x 1000 KEEP 1h");
    let job = net.fetch(0, "FROM q");
    net.call_ok(1, &format!("CANCEL {}", job.id));
    for place in 0..3 {
        assert_error(&net.call(place, &format!("ACKJOB {} TOKEN {}", job.id, job.token)), "CANCELLED");
    }
    assert_eq!(outcome(&mut net, &job.id)[..2], ["done", "cancelled"]);
}

#[test]
fn a_node_that_is_cut_off_passes_a_success_on_when_it_returns() {
    let mut net = cluster(3);
    net.call_ok(0, "ADDJOB q x 1000 REPLICATE 1 RETRY 600 KEEP 1h");
    let job = net.fetch(0, "FROM q");
    net.cut_off(2);
    net.run(Millis(10_000));
    assert_eq!(net.call(2, &format!("ACKJOB {} TOKEN {}", job.id, job.token)), ":0");
    net.heal();
    net.run(Millis(20_000));
    assert_eq!(outcome(&mut net, &job.id)[..2], ["done", "acknowledged"]);
}
