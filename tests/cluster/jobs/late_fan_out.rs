//! Dead letters, status checks and moved jobs that enter a topic, for whose fan-out no producer has reserved room.

use std::collections::BTreeSet;

use disque::types::Millis;

use crate::net::Net;
use crate::support::{cluster, each};

const JOBS: usize = 40;
const BOUND: usize = 40;
const ATTRIBUTE_BYTES: usize = 4000;
/// Twice the quota for jobs that exist, and as much for fan-outs that were pending then.
const MOST_JOBS: usize = (4 << 20) / ATTRIBUTE_BYTES;

fn tenant_with_topic(topic: &str) -> Net {
    let mut net = cluster(3);
    net.call_ok(0, "QCONF SET a.* tenant-max-bytes 1mb");
    (0..BOUND).for_each(|number| _ = net.call_ok(0, &format!("QBIND {topic} a.s{number}")));
    net
}

fn add_jobs(net: &mut Net, options: &str) -> String {
    let value = "v".repeat(ATTRIBUTE_BYTES);
    let add = |number| net.add_job(0, &format!("ADDJOB a.q {number} 1000 {options} ATTR name {value}"));
    (0..JOBS).map(add).collect::<Vec<_>>().join(" ")
}

fn bound_jobs(net: &mut Net) -> usize {
    (0..BOUND).map(|number| net.waiting(&format!("a.s{number}")).len()).sum()
}

#[test]
fn successors_in_a_tenant_fan_out_as_workers_make_room() {
    each([("a.q.dead", "NACK"), ("a.q.dead", "TTL"), ("a.t", "MOVE")], |(topic, cause)| {
        let mut net = tenant_with_topic(topic);
        net.call_ok(0, "QCONF SET a.q dead-expired yes");
        let ttl = if cause == "TTL" { 2 } else { 86_400 };
        let jobs = add_jobs(&mut net, &format!("TTL {ttl}"));
        if cause == "NACK" {
            net.call_ok(0, &format!("NACK {jobs} DEAD"));
        }
        if cause == "MOVE" {
            net.call_ok(0, "MOVE a.q a.t RATE 10");
        }
        net.run(Millis(10_000));
        assert!((BOUND..=MOST_JOBS).contains(&bound_jobs(&mut net)), "{}", bound_jobs(&mut net));
        let mut done = BTreeSet::new();
        for _ in 0..10 {
            for queue in (0..BOUND).map(|number| format!("a.s{number}")) {
                let jobs = net.waiting(&queue);
                net.call_ok(
                    0,
                    &jobs.iter().fold("ACKJOB".to_owned(), |line, job| format!("{line} {}", job.id)),
                );
                jobs.into_iter().for_each(|job| assert!(done.insert((queue.clone(), job.body))));
            }
            net.run(Millis(4000));
        }
        assert_eq!(done.len(), JOBS * BOUND);
    });
}

#[test]
fn a_dead_letter_that_finds_no_room_is_queued_in_its_topic() {
    let mut net = tenant_with_topic("a.q.dead");
    let jobs = add_jobs(&mut net, "TTL 86400");
    net.call_ok(0, &format!("NACK {jobs} DEAD"));
    net.skip_seconds(620);
    net.run(Millis(12_000));
    let staying = net.waiting("a.q.dead").len();
    assert!(staying > 0);
    assert_eq!(staying + bound_jobs(&mut net) / BOUND, JOBS);
}

#[test]
fn a_status_check_waits_for_room_and_its_job_stays() {
    let mut net = tenant_with_topic("a.q.check");
    let jobs = add_jobs(&mut net, "PREPARED 2s");
    net.run(Millis(3500));
    assert!((BOUND..=MOST_JOBS).contains(&bound_jobs(&mut net)), "{}", bound_jobs(&mut net));
    assert_eq!(net.call_ok(0, &format!("ENQUEUE {jobs}")), format!(":{JOBS}"));
}

#[test]
fn schedules_that_fire_together_stay_within_the_quota() {
    let mut net = tenant_with_topic("a.t");
    let value = "v".repeat(ATTRIBUTE_BYTES - 100);
    for number in 0..JOBS {
        net.call_ok(0, &format!("CRON SET a.{number} EVERY 2s QUEUE a.t BODY x ATTR name {value}"));
    }
    net.run(Millis(5000));
    assert!((BOUND..=MOST_JOBS).contains(&bound_jobs(&mut net)), "{}", bound_jobs(&mut net));
}

#[test]
fn the_reason_of_a_dead_letter_counts_for_each_bound_queue() {
    let mut net = tenant_with_topic("a.q.dead");
    let jobs = (0..JOBS).map(|_| net.add_job(0, "ADDJOB a.q x 1000")).collect::<Vec<_>>().join(" ");
    net.call_ok(0, &format!("NACK {jobs} DEAD REASON {}", "r".repeat(ATTRIBUTE_BYTES)));
    net.run(Millis(5000));
    assert!((BOUND..=MOST_JOBS).contains(&bound_jobs(&mut net)), "{}", bound_jobs(&mut net));
}
