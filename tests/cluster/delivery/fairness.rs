//! Limits hold, and go on, while their leases and coordinators change nodes; and no job or queue is passed over for long.

use std::collections::BTreeMap;

use disque::engine::EngineSettings;
use disque::types::Millis;

use crate::net::{Net, NodeNumber};
use crate::support::{cluster, each, pairs, values};

/// Enough names for every node to coordinate one.
const QUEUES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// One worker that acknowledges each job after 10 ms. Returns the queue and the body of each, and when it came.
fn work(net: &mut Net, place: NodeNumber, from: &str, span: Millis) -> Vec<(String, String, Millis)> {
    let (start, mut jobs) = (net.now, Vec::new());
    while net.now < start + span {
        if let Some(job) = net.try_fetch(place, from) {
            net.run(Millis(10));
            net.call(place, &format!("ACKJOB {}", job.id));
            jobs.push((job.queue, job.body, net.now.since(start)));
        }
    }
    jobs
}

fn fill(net: &mut Net, place: NodeNumber, queue: &str, body: &str, count: usize) {
    net.call_ok(place, &format!("ADDJOBS {queue} 1000 BODIES{}", format!(" {body}").repeat(count)));
}

#[test]
fn a_running_job_keeps_its_permit() {
    each(pairs(&["drain", "join", "renewal", "stop"], &QUEUES), |(event, queue)| {
        let mut net = cluster(3);
        net.call_ok(0, &format!("QCONF SET {queue} in-flight 1"));
        fill(&mut net, 0, queue, "x", 3);
        let job = net.fetch(0, &format!("FROM {queue}"));
        let worker = net.send(1, &format!("GETJOB FROM {queue}"));
        net.run(Millis(100));
        match event {
            "drain" => _ = net.call_ok(0, "CLUSTER LEAVING yes"),
            "join" => {
                let place =
                    net.add_node(4, EngineSettings { node_timeout: Millis(3000), ..Default::default() });
                net.meet(place, 2);
            }
            "renewal" => _ = net.call_ok(2, &format!("WORKING {}", job.id)),
            _ => net.stop(0),
        }
        assert_eq!(net.await_answer(1, worker, Millis(10_000)), None);
        net.call_ok(2, &format!("ACKJOB {}", job.id));
        assert!(net.await_answer(1, worker, Millis(100)).is_some());
    });
}

#[test]
fn a_rate_does_not_pause_when_its_coordinator_drains_or_stops() {
    each(pairs(&[false, true], &QUEUES), |(stops, queue)| {
        let mut net = Net::cluster(3);
        net.call_ok(0, &format!("QCONF SET {queue} rate 1000/s"));
        fill(&mut net, 1, queue, "x", 100);
        net.run(Millis(3000));
        if stops {
            net.stop(0)
        } else {
            _ = net.call(0, "CLUSTER LEAVING yes")
        }
        let jobs = work(&mut net, 1, &format!("FROM {queue}"), Millis(600));
        assert!(jobs.len() >= 45, "{} jobs", jobs.len());
    });
}

#[test]
fn a_busy_worker_gets_the_jobs_of_a_node_without_workers() {
    each([("FROM q", "q"), ("FROM urgent q", "urgent"), ("FROM PATTERN q*", "q2")], |(from, queue)| {
        let mut net = cluster(3);
        fill(&mut net, 0, queue, "remote", 3);
        fill(&mut net, 1, "q", "local", 200);
        let jobs = work(&mut net, 1, from, Millis(1500));
        assert_eq!(jobs.iter().filter(|(_, body, _)| body == "remote").count(), 3);
    });
}

#[test]
fn a_job_that_keeps_returning_to_its_worker_does_not_hide_those_of_another_node() {
    each(["NACK ID DELAY 0", "ACKJOB ID THEN ADDJOB q local 0"], |end| {
        let mut net = cluster(3);
        fill(&mut net, 0, "q", "remote", 3);
        fill(&mut net, 1, "q", "local", 1);
        let is_remote = |_: &u32| {
            let reply = net.call(1, "GETJOB FROM q");
            let id = reply.split(' ').find(|word| word.starts_with("D-")).expect("a job");
            let is_remote = reply.ends_with("remote");
            net.run(Millis(20));
            net.call_ok(1, &if is_remote { "ACKJOB ID" } else { end }.replace("ID", id));
            is_remote
        };
        assert_eq!((0..100).filter(is_remote).count(), 3);
    });
}

#[test]
fn a_pattern_serves_each_limited_queue_at_its_rate() {
    each(pairs(&[0, 1], &[(4, 5), (40, 1)]), |(place, (queues, rate))| {
        let mut net = cluster(3);
        net.call_ok(0, &format!("QCONF SET api.* rate {rate}/s"));
        (0..queues).for_each(|number| fill(&mut net, 0, &format!("api.{number}"), "x", 7 * rate));
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        work(&mut net, place, "FROM PATTERN api.*", Millis(5000))
            .into_iter()
            .for_each(|(queue, ..)| *counts.entry(queue).or_default() += 1);
        assert_eq!(counts.len(), queues);
        assert!(
            counts.values().all(|count| (9 * 5 * rate..=10 * (5 * rate + 2)).contains(&(10 * count))),
            "{counts:?}"
        );
    });
}

#[test]
fn a_transaction_gets_the_job_of_a_limited_queue_or_an_error() {
    let mut net = cluster(3);
    let mut refused = 0;
    for queue in QUEUES {
        net.call_ok(0, &format!("QCONF SET {queue} rate 100/s"));
        fill(&mut net, 0, queue, "x", 1);
        let reply = net.call_in_transaction(0, &format!("GETJOB FROM {queue}"));
        assert_ne!(reply, "*-1", "{queue}");
        refused += usize::from(reply.starts_with("-ERR"));
    }
    assert!((1..QUEUES.len()).contains(&refused));
}

#[test]
fn a_fetch_asks_once_about_each_blocked_group_however_long_it_takes() {
    const GROUPS: usize = 600;
    let mut net = Net::cluster(2);
    for (place, options) in [(1, "DELAY 3600 "), (0, "")] {
        (0..GROUPS).for_each(|group| {
            _ = net.send(place, &format!("ADDJOB q x 0 REPLICATE 1 {options}GROUP {group}"))
        });
        net.run(Millis(50));
    }
    net.add_job(0, "ADDJOB q free 0 REPLICATE 1 GROUP free");
    net.delivered.clear();
    let worker = net.send(0, "GETJOB FROM q");
    // As long as a fetch past many more groups takes.
    let mut answer = None;
    while answer.is_none() {
        net.skip(Millis(100));
        answer = net.await_answer(0, worker, Millis(1));
    }
    assert_eq!(answer.and_then(|answer| values(&answer).pop()).as_deref(), Some("free"));
    assert!(net.delivered["GROUP"] <= 6 * GROUPS, "{}", net.delivered["GROUP"]);
}
