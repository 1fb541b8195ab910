//! Jobs that crash their worker, and the jobs that were running beside them.

use disque::engine::{HandedJob, Input};
use disque::types::{JobId, Millis};

use crate::net::{Net, NodeNumber};
use crate::support::{cluster, each, field, pairs, values};

/// Fetches up to `slots` jobs without waiting for more, and returns their bodies and deliveries.
fn fetch(net: &mut Net, place: NodeNumber, slots: usize) -> Vec<(String, HandedJob)> {
    let reply = values(&net.call(place, &format!("GETJOB TIMEOUT 100 COUNT {slots} WITHCOUNTERS FROM q")));
    let job = |row: &[String]| HandedJob {
        id: JobId::parse(row[1].as_bytes()).expect("an ID"),
        nacks: row[4].parse().expect("a count"),
        additional_deliveries: row[6].parse().expect("a count"),
    };
    reply.chunks(7).map(|row| (row[2].clone(), job(row))).collect()
}

fn crash(net: &mut Net, place: NodeNumber, jobs: &[(String, HandedJob)]) {
    net.step(place, Input::WorkerLeft { jobs: &Vec::from_iter(jobs.iter().map(|(_, job)| *job)) });
}

#[test]
fn only_the_job_that_crashes_a_worker_with_eight_slots_is_dead_lettered() {
    each(pairs(&[(1, 0), (1, 4), (3, 0), (3, 7)], &[2, 3, 14]), |((nodes, position), attempts)| {
        let mut net = cluster(nodes);
        let mut bodies = [" good"; 8];
        bodies[position] = " bad";
        let options = format!("RETRY 2 MAXDELIVERIES {attempts} BACKOFF 10ms..10ms");
        net.call_ok(0, &format!("ADDJOBS q 1000 {options} BODIES{}", bodies.concat()));
        let (place, mut done) = (nodes - 1, 0);
        for _ in 0..200 {
            // The worker takes a moment to start, and to crash, and all jobs that it has then are lost.
            let mut jobs = fetch(&mut net, place, 8);
            net.run(Millis(200));
            if jobs.len() < 8 {
                jobs.extend(fetch(&mut net, place, 8 - jobs.len()));
            }
            if jobs.iter().any(|(body, _)| body == "bad") {
                crash(&mut net, place, &jobs);
                net.run(Millis(3000));
            } else {
                jobs.iter().for_each(|(_, job)| drop(net.call_ok(place, &format!("ACKJOB {}", job.id))));
                done += jobs.len();
            }
        }
        assert_eq!((done, net.bodies("q.dead")), (7, vec!["bad".to_owned()]));
    });
}

#[test]
fn healthy_jobs_that_take_a_while_are_interrupted_only_twice() {
    each(0..8, |position| {
        let mut net = cluster(1);
        let mut bodies = [" good"; 8];
        bodies[position] = " bad";
        net.call_ok(0, &format!("ADDJOBS q 1000 RETRY 5 TASKFORMAT 1 BODIES{}", bodies.concat()));
        let (mut running, mut done, mut interrupted) = (Vec::new(), 0, 0);
        while done < 7 {
            let now = net.now;
            running.extend(fetch(&mut net, 0, 8).into_iter().map(|job| (job, now)));
            net.run(Millis(100));
            if running.iter().any(|((body, _), since)| body == "bad" && now.since(*since) >= Millis(1500)) {
                interrupted += running.len() - 1;
                crash(&mut net, 0, &Vec::from_iter(running.drain(..).map(|(job, _)| job)));
            }
            for ((_, job), _) in running.extract_if(.., |(_, since)| now.since(*since) >= Millis(2000)) {
                net.call(0, &format!("ACKJOB {}", job.id));
                done += 1;
            }
            assert!(interrupted <= 14);
        }
    });
}

#[test]
fn a_long_job_that_has_often_crashed_keeps_a_new_suspect_back_for_only_ten_seconds() {
    let mut net = cluster(1);
    let crash_often = |net: &mut Net, times| {
        net.call_ok(0, "ADDJOB q x 1000 RETRY 1");
        for _ in 0..times {
            let jobs = fetch(net, 0, 1);
            assert_eq!(jobs.len(), 1);
            crash(net, 0, &jobs);
            net.run(Millis(1500));
        }
    };
    crash_often(&mut net, 5);
    net.fetch(0, "LEASE 1h FROM q");
    crash_often(&mut net, 2);
    assert_eq!(fetch(&mut net, 0, 1), []);
    net.run(Millis(8000));
    assert_eq!(fetch(&mut net, 0, 1).len(), 1);
}

#[test]
fn leases_that_expire_on_an_open_connection_make_no_suspects() {
    let mut net = cluster(1);
    net.call_ok(0, &format!("ADDJOBS q 1000 RETRY 1 BODIES{}", " x".repeat(8)));
    for _ in 0..5 {
        assert_eq!(fetch(&mut net, 0, 8).len(), 8);
        net.run(Millis(1500));
    }
}

#[test]
fn the_history_tells_a_crash_from_a_lease_that_has_only_expired() {
    each([true, false], |has_crashed| {
        let mut net = cluster(1);
        net.call_ok(0, "ADDJOB q x 1000 RETRY 1 TASKFORMAT 1");
        let jobs = fetch(&mut net, 0, 1);
        crash(&mut net, 0, &jobs[..usize::from(has_crashed)]);
        net.run(Millis(1500));
        let reason = field(&net.call(0, &format!("SHOW {} HISTORY", jobs[0].1.id)), "reason");
        assert_eq!(reason.as_deref() == Some("the worker has disconnected"), has_crashed);
    });
}

#[test]
fn a_job_with_one_attempt_does_not_run_again_after_a_crash() {
    let mut net = cluster(1);
    net.call_ok(0, "ADDJOBS q 1000 RETRY 1 MAXDELIVERIES 1 BODIES a b");
    let jobs = fetch(&mut net, 0, 2);
    crash(&mut net, 0, &jobs);
    net.run(Millis(3000));
    assert_eq!((net.waiting("q").len(), net.waiting("q.dead").len()), (0, 2));
}

#[test]
fn the_long_jobs_of_two_lost_machines_soon_run_side_by_side_and_hold_no_new_job_back() {
    let mut net = cluster(1);
    net.nodes[0].is_audited = false;
    net.call_ok(0, &format!("ADDJOBS q 1000 RETRY 3600 BODIES{}", " old".repeat(2000)));
    for _ in 0..2 {
        let jobs = fetch(&mut net, 0, 2000);
        assert_eq!(jobs.len(), 2000);
        crash(&mut net, 0, &jobs);
        net.skip_seconds(3610);
    }
    net.call_ok(0, "ADDJOB q new 1000 RETRY 3600");
    let mut running = Vec::new();
    for second in 0..300 {
        running.extend(fetch(&mut net, 0, 2001).into_iter().map(|(body, _)| body));
        assert!(second != 1 || running == ["old", "new"], "{running:?}");
        net.run(Millis(1000));
    }
    assert_eq!(running.len(), 2001);
}
