//! Jobs keep reaching the workers at other nodes while a third node stalls.

use std::collections::BTreeSet;

use disque::types::Millis;

use crate::clients::job_in;
use crate::net::{Net, NodeNumber};
use crate::support::{each, pairs};

/// Runs `test` with each node in turn as the first of three roles.
fn with_each_node_first(nodes: usize, test: impl Fn(&mut Net, [NodeNumber; 3])) {
    each(0..nodes, |first| test(&mut Net::cluster(nodes), [0, 1, 2].map(|role| (first + role) % nodes)));
}

/// Runs a worker that sends `fetch` for `millis`, and calls `each_milli` meanwhile. Returns the jobs that it has finished.
fn work(
    net: &mut Net,
    place: NodeNumber,
    fetch: &str,
    millis: u64,
    mut each_milli: impl FnMut(&mut Net, u64),
) -> Vec<String> {
    let (mut worker, mut jobs) = (net.send(place, fetch), Vec::new());
    for time in 0..millis {
        each_milli(net, time);
        net.run(Millis(1));
        if let Some(answer) = net.answer(place, worker) {
            jobs.extend(job_in(&answer).inspect(|job| _ = net.send(place, &format!("ACKJOB {job}"))));
            if time + 1 < millis {
                worker = net.send(place, fetch);
            }
        }
    }
    net.hang_up(place, worker);
    jobs
}

#[test]
fn new_jobs_reach_a_worker_at_another_node_once_and_during_the_stall() {
    let fetches = ["GETJOB FROM q", "GETJOB NOHANG FROM q"];
    let adds = [(3, "", 20), (3, " REPLICATE 1", 400), (3, " DEDUP disque-resend:#", 20), (5, "", 100)];
    each(pairs(&fetches, &adds), |(fetch, (nodes, options, interval))| {
        with_each_node_first(nodes, |net, [stalled, producer, worker]| {
            let mut added = 0;
            let jobs = work(net, worker, fetch, 1100, |net, time| {
                (time == 390).then(|| net.stall(stalled));
                if time % interval == 0 && time < 1050 {
                    net.send(producer, &format!("ADDJOB q x 0{options}").replace('#', &time.to_string()));
                    added += 1;
                }
            });
            assert_eq!((jobs.len(), BTreeSet::from_iter(&jobs).len()), (added, added));
            net.thaw(stalled);
            let add_one = |net: &mut Net, time| _ = (time == 80).then(|| net.send(producer, "ADDJOB q x 0"));
            assert_eq!(work(net, worker, fetch, 100, add_one).len(), 1);
            net.run(Millis(2000));
            assert_eq!(net.jobs(), 0);
        });
    });
}

#[test]
fn a_backlog_that_was_offered_before_the_stall_keeps_flowing() {
    with_each_node_first(3, |net, [stalled, producer, worker]| {
        net.call(producer, &format!("ADDJOBS q 0 BODIES{}", " x".repeat(200)));
        net.run(Millis(200));
        let stall = |net: &mut Net, time| _ = (time == 50).then(|| net.stall(stalled));
        assert_eq!(work(net, worker, "GETJOB FROM q", 600, stall).len(), 200);
    });
}

#[test]
fn a_poll_gets_the_job_of_a_node_that_stalls_briefly() {
    let fetches = ["FROM q", "COUNT 5 FROM q", "FROM a b q c", "FROM PATTERN q*"];
    // An earlier poll lets the worker's node know of the stall beforehand.
    each(pairs(&fetches, &[false, true]), |(fetch, is_known)| {
        with_each_node_first(3, |net, [stalled, worker, _]| {
            let job = net.add_job(stalled, "ADDJOB q x 0");
            net.run(Millis(200));
            net.stall(stalled);
            if is_known {
                net.call(worker, "GETJOB NOHANG FROM d e f g h i");
            }
            let poll = net.send(worker, &format!("GETJOB NOHANG {fetch}"));
            net.run(Millis(200));
            net.thaw(stalled);
            let answer = net.await_answer(worker, poll, Millis(50)).expect("an answer");
            assert_eq!(job_in(&answer), Some(job));
        });
    });
}

#[test]
fn a_poll_that_waits_for_a_stalled_node_keeps_no_other_from_a_job() {
    with_each_node_first(3, |net, [stalled, worker, producer]| {
        let job = net.add_job(producer, "ADDJOB second x 0");
        net.run(Millis(200));
        net.stall(stalled);
        net.call(worker, "GETJOB NOHANG FROM first");
        net.send(worker, "GETJOB NOHANG FROM first");
        net.run(Millis(5));
        assert_eq!(
            job_in(&net.call_within(worker, "GETJOB NOHANG FROM first second", Millis(120))),
            Some(job)
        );
    });
}

#[test]
fn polls_of_an_empty_queue_stop_waiting_for_a_node_that_stays_frozen() {
    with_each_node_first(3, |net, [stalled, worker, _]| {
        net.stall(stalled);
        let until = net.now + Millis(1200);
        while net.now < until {
            assert_eq!(net.call_within(worker, "GETJOB NOHANG FROM q", Millis(250)), "*-1");
            net.run(Millis(10));
        }
        assert_eq!(net.call_within(worker, "GETJOB NOHANG FROM q", Millis(2)), "*-1");
    });
}

#[test]
fn a_poll_of_an_empty_queue_ends_with_the_stall() {
    with_each_node_first(3, |net, [stalled, worker, _]| {
        net.stall(stalled);
        let poll = net.send(worker, "GETJOB NOHANG FROM q");
        net.run(Millis(150));
        net.thaw(stalled);
        assert_eq!(net.await_answer(worker, poll, Millis(20)).as_deref(), Some("*-1"));
    });
}
