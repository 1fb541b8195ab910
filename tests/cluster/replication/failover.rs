//! With default settings, the jobs of a lost node reach other workers in seconds, and running ones are not repeated.

use disque::bus::NodesConf;
use disque::engine::{Control, Persistence};
use disque::types::Millis;

use crate::clients::job_in;
use crate::net::{Net, id, ip};
use crate::support::{each, pairs, values};

#[derive(Clone, Copy, Debug)]
enum Loss {
    Stop,
    Drain,
    RestartEmpty,
    Replace,
    Kill,
    Freeze,
    Forget,
}

/// With the most milliseconds until the first job reaches another worker.
const LOSSES: [(Loss, u64); 7] = [
    (Loss::Stop, 300),
    (Loss::Drain, 300),
    (Loss::RestartEmpty, 1500),
    (Loss::Replace, 1500),
    (Loss::Kill, 1500),
    (Loss::Freeze, 4000),
    (Loss::Forget, 300),
];

fn lose_first_node(net: &mut Net, loss: Loss) {
    match loss {
        Loss::Stop => net.stop(0),
        Loss::Drain => _ = net.call(0, "CLUSTER LEAVING yes"),
        Loss::RestartEmpty => {
            net.kill(0);
            net.restart(0);
        }
        Loss::Replace => {
            net.kill(0);
            net.start(ip(1), net.nodes[0].settings.clone(), NodesConf::alone(id(9), 7711));
        }
        Loss::Kill => net.kill(0),
        Loss::Freeze => net.freeze(0),
        Loss::Forget => net.remove(0),
    }
}

fn waiting_jobs(count: usize) -> (Net, Vec<String>) {
    let mut net = Net::cluster(3);
    let jobs = (0..count).map(|_| net.add_job(0, "ADDJOB q x 1000")).collect();
    net.run(Millis(2300));
    (net, jobs)
}

fn length(net: &mut Net) -> usize {
    net.living()
        .into_iter()
        .map(|place| net.call(place, "QLEN q")[1..].parse::<usize>().expect("a length"))
        .sum()
}

#[test]
fn waiting_jobs_fail_over_in_time_and_each_once() {
    each(LOSSES, |(loss, bound)| {
        let (mut net, jobs) = waiting_jobs(30);
        lose_first_node(&mut net, loss);
        let worker = net.send(1, "GETJOB FROM q");
        assert!(net.await_answer(1, worker, Millis(bound)).is_some());
        net.run(Millis(2000));
        assert_eq!(length(&mut net), jobs.len() - 1);
    });
}

#[test]
fn a_job_that_has_run_for_two_seconds_keeps_its_lease_and_its_token() {
    each(LOSSES, |(loss, _)| {
        let (mut net, _) = waiting_jobs(1);
        let job = net.fetch(0, "FROM q");
        net.run(Millis(2000));
        lose_first_node(&mut net, loss);
        let worker = net.send(1, "GETJOB FROM q");
        assert_eq!(net.await_answer(1, worker, Millis(40_000)), None);
        assert_eq!(net.call(2, &format!("ACKJOB {} TOKEN {}", job.id, job.token)), ":1");
    });
}

#[test]
fn without_fast_takeover_jobs_wait_for_their_retry_time() {
    let mut net = Net::cluster(3);
    (0..3).for_each(|place| net.control(place, Control::FastTakeover(false)));
    net.add_job(0, "ADDJOB q x 1000 RETRY 30");
    net.kill(0);
    let worker = net.send(1, "GETJOB FROM q");
    assert_eq!(net.await_answer(1, worker, Millis(20_000)), None);
    assert!(net.await_answer(1, worker, Millis(12_000)).is_some());
}

#[test]
fn a_minority_takes_nothing_early() {
    let (mut net, _) = waiting_jobs(5);
    for other in [0, 1] {
        net.cut(2, other);
        net.cut(other, 2);
    }
    net.run(Millis(60_000));
    assert_eq!(net.call(2, "QLEN q"), ":0");
}

#[test]
fn jobs_that_go_to_a_frozen_node_are_recalled() {
    for queue in ["a", "b", "c", "d"] {
        let mut net = Net::cluster(3);
        (0..10).for_each(|_| _ = net.send(2, &format!("GETJOB FROM {queue}")));
        net.run(Millis(100));
        net.freeze(2);
        (0..10).for_each(|_| _ = net.add_job(0, &format!("ADDJOB {queue} x 1000 REPLICATE 2")));
        let workers: Vec<_> = (0..10).map(|_| net.send(1, &format!("GETJOB FROM {queue}"))).collect();
        net.run(Millis(6000));
        assert_eq!(workers.into_iter().filter_map(|worker| net.answer(1, worker)).count(), 10, "{queue}");
    }
}

#[test]
fn a_new_owner_keeps_the_due_time_that_the_last_one_had_set() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q x 1000 RETRY 1 DELAY 1h");
    net.call_ok(0, &format!("ENQUEUE {job}"));
    net.kill(0);
    let worker = net.send(1, "GETJOB FROM q");
    assert!(net.await_answer(1, worker, Millis(1600)).is_some());

    let (mut net, _) = waiting_jobs(1);
    net.fetch(0, "LEASE 2s FROM q");
    net.stop(0);
    let worker = net.send(1, "GETJOB FROM q");
    assert_eq!(net.await_answer(1, worker, Millis(1900)), None);
    assert!(net.await_answer(1, worker, Millis(300)).is_some());
}

#[test]
fn waitjob_reports_open_while_the_only_holder_is_down() {
    let mut net = Net::cluster(3);
    net.control(0, Control::Persist(Persistence::On));
    let job = net.add_job(0, "ADDJOB q x 1000 REPLICATE 1");
    net.stop(0);
    let client = net.send(1, &format!("WAITJOB TIMEOUT 3000 {job}"));
    let answer = net.await_answer(1, client, Millis(4000)).expect("its time is over");
    assert!(values(&answer).contains(&"open".to_owned()), "{answer}");
}

#[test]
fn a_running_at_most_once_job_keeps_its_key_through_a_drain() {
    const ADD: &str = "ADDJOB q x 1000 RETRY 0 REPLICATE 1 DEDUP k";
    let mut net = Net::cluster(3);
    let job = net.add_job(0, ADD);
    net.fetch(0, "FROM q");
    net.call_ok(0, "CLUSTER LEAVING yes");
    net.stop_when_drained(0);
    assert_eq!(job_in(&net.call(1, ADD)[1..]), Some(job));
    assert_eq!(net.try_fetch(2, "FROM q"), None);
}

#[test]
fn a_schedule_makes_up_the_ticks_of_a_short_outage() {
    let mut net = Net::cluster(1);
    net.call_ok(0, "CRON SET c EVERY 1s QUEUE q BODY x");
    net.run(Millis(2000));
    net.skip(Millis(3000));
    net.run(Millis(1000));
    assert_eq!(length(&mut net), 6);
}

/// Several queues, so that each node coordinates some.
#[test]
fn the_offers_of_a_frozen_node_do_not_hold_up_its_jobs() {
    each(["a", "b", "c", "d", "e", "f"], |queue| {
        let mut net = Net::cluster(3);
        (0..20).for_each(|_| _ = net.add_job(0, &format!("ADDJOB {queue} x 1000")));
        net.run(Millis(2300));
        net.freeze(0);
        net.run(Millis(20_000));
        for _ in 0..20 {
            let worker = net.send(1, &format!("GETJOB FROM {queue}"));
            assert!(net.await_answer(1, worker, Millis(100)).is_some());
        }
    });
}

#[test]
fn a_move_that_misses_a_frozen_node_is_partial() {
    let (mut net, _) = waiting_jobs(10);
    net.freeze(0);
    net.call(1, "MOVE q to");
    net.run(Millis(40_000));
    let state = net.call(1, "MOVE q STATE");
    assert!(state.contains("partial") || net.call(1, "QLEN to") == ":10", "{state}");
}

#[test]
fn a_leaving_node_hands_an_async_job_on_at_once() {
    let (mut net, _) = waiting_jobs(0);
    net.call(0, "CLUSTER LEAVING yes");
    net.run(Millis(500));
    net.add_job(0, "ADDJOB q x 1000 ASYNC");
    let worker = net.send(1, "GETJOB FROM q");
    assert!(net.await_answer(1, worker, Millis(100)).is_some());
}

#[test]
fn a_soft_group_goes_on_at_the_last_running_node() {
    let (mut net, _) = waiting_jobs(0);
    net.add_job(2, "ADDJOB q x 1000 GROUP g");
    net.stop(0);
    net.kill(1);
    let worker = net.send(2, "GETJOB FROM q");
    assert!(net.await_answer(2, worker, Millis(3000)).is_some());
}

#[test]
fn a_worker_gets_a_job_soon_after_its_link_to_the_owner_is_back() {
    each(["a", "b", "c", "d", "e", "f"], |queue| {
        let mut net = Net::cluster(3);
        net.add_job(0, &format!("ADDJOB {queue} x 1000"));
        net.cut(0, 1);
        net.cut(1, 0);
        let worker = net.send(1, &format!("GETJOB FROM {queue}"));
        net.run(Millis(34_000));
        net.heal();
        assert!(net.await_answer(1, worker, Millis(8000)).is_some());
    });
}

#[test]
fn a_worker_renews_its_lease_at_another_node() {
    each(LOSSES, |(loss, _)| {
        let (mut net, _) = waiting_jobs(0);
        net.add_job(0, "ADDJOB q x 1000 RETRY 6");
        let job = net.fetch(0, "FROM q");
        net.run(Millis(2000));
        lose_first_node(&mut net, loss);
        let rival = net.send(1, "GETJOB FROM q");
        for _ in 0..3 {
            let renewal = format!("WORKING {} TOKEN {}", job.id, job.token);
            assert_eq!(net.call_within(2, &renewal, Millis(3000)), ":6");
            assert_eq!(net.await_answer(1, rival, Millis(4000)), None);
        }
    });
}

/// Freezes the owner of a job, and returns after how many milliseconds another node's worker has the job.
fn takeover_time(net: &mut Net) -> u64 {
    let job = net.add_job(0, "ADDJOB q x 1000");
    net.run(Millis(4000));
    net.freeze(0);
    let began = net.now;
    assert_eq!(job_in(&net.call_within(1, "GETJOB FROM q", Millis(20_000))), Some(job));
    net.now.since(began).0
}

#[test]
fn the_takeover_from_a_frozen_node_follows_the_takeover_timeout() {
    let mut net = Net::cluster(3);
    (0..3).for_each(|place| net.control(place, Control::TakeoverTimeout(Millis(6000))));
    let took = takeover_time(&mut net);
    assert!((6000..=8000).contains(&took), "{took}");
}

#[test]
fn the_takeover_takes_at_most_twice_as_long_in_a_large_cluster() {
    each([8, testkit::budget::sized(12, 24)], |nodes| {
        let took = takeover_time(&mut Net::cluster(nodes));
        assert!(took <= if nodes > 8 { 8000 } else { 4000 }, "{took}");
    });
}

#[test]
fn a_limited_queue_goes_on_within_two_seconds_after_its_coordinator_is_killed() {
    // One of the three nodes is the coordinator.
    each(pairs(&["rate 100/s", "in-flight 10"], &[0, 1, 2]), |(limit, killed)| {
        let (mut net, place) = (Net::cluster(3), (killed + 1) % 3);
        net.call_ok(place, &format!("QCONF SET q {limit}"));
        net.call_ok(place, "ADDJOBS q 1000 BODIES a b");
        net.fetch(place, "FROM q");
        net.kill(killed);
        net.run(Millis(100));
        assert!(job_in(&net.call_within(place, "GETJOB FROM q", Millis(2000))).is_some());
    });
}
