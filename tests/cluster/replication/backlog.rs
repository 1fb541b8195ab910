//! Waiting jobs cost nothing, and fail over as promptly as by their own timers (docs/internals/protocol/jobs.md).

use disque::bus::Message;
use disque::engine::Request;
use disque::types::Millis;

use crate::net::{Net, NodeNumber, id};

/// Three nodes with append-only files.
fn cluster() -> Net {
    let mut net = Net::cluster(3);
    net.enable_aof(&[0, 1, 2]);
    net
}

fn add_jobs(net: &mut Net, place: NodeNumber, count: usize, options: &str) -> Vec<String> {
    (0..count).map(|_| net.add_job(place, &format!("ADDJOB q hello 1000 REPLICATE 3 {options}"))).collect()
}

/// The messages and records of all nodes in a span of time.
fn cost(net: &mut Net, span: Millis) -> (usize, usize) {
    let records = |net: &Net| net.nodes.iter().map(|node| node.file.len()).sum::<usize>();
    let before = records(net);
    net.delivered.clear();
    net.run(span);
    (net.delivered.values().sum(), records(net) - before)
}

/// Lets `fill` add jobs, and compares the cluster at rest with one on which only `prepare` has acted.
fn assert_quiet(what: &str, prepare: impl Fn(&mut Net), fill: impl Fn(&mut Net)) {
    const SPAN: Millis = Millis(30_000);
    let (mut empty, mut net) = (cluster(), cluster());
    prepare(&mut empty);
    empty.run(Millis(20_000));
    fill(&mut net);
    net.run(Millis(20_000));
    let ((usual, _), (messages, records)) = (cost(&mut empty, SPAN), cost(&mut net, SPAN));
    println!("{what}: {messages} messages, {usual} without jobs");
    assert!(net.jobs() >= 60, "{what}");
    assert!(messages <= 2 * usual, "{what}: {:?}, {usual} without jobs", net.delivered);
    assert_eq!(records, 0, "{what}");
}

fn queued_at(net: &mut Net, place: NodeNumber) -> usize {
    net.call(place, "QLEN q")[1..].parse().expect("a length")
}

/// A backlog at node 0. `phase` shifts the present against the pings.
fn settled(retry: u64, phase: u64) -> (Net, Vec<String>) {
    let mut net = cluster();
    let jobs = add_jobs(&mut net, 0, 8, &format!("RETRY {retry}"));
    net.run(Millis(3 * retry * 1000 + phase * retry * 190));
    assert_eq!(cost(&mut net, Millis(2 * retry * 1000)).1, 0);
    assert!(!net.delivered.contains_key("BID"), "{:?}", net.delivered);
    (net, jobs)
}

/// After `fault`, the other nodes queue every job within the retry time and the jitter, and then agree on one node for each.
fn assert_failover(what: &str, fault: impl Fn(&mut Net, &[String])) {
    assert_failover_after(what, 0, fault);
}

/// The same for a fault that takes so many milliseconds to notice.
fn assert_failover_after(what: &str, notice: u64, fault: impl Fn(&mut Net, &[String])) {
    for (retry, phase) in [1, 5].into_iter().flat_map(|retry| (0..4).map(move |phase| (retry, phase))) {
        let (mut net, jobs) = settled(retry, phase);
        let bound = net.now + Millis(notice + retry * 1000 + 500 + 5);
        fault(&mut net, &jobs);
        net.run(bound.since(net.now));
        let others = 1..net.nodes.len();
        for job in &jobs {
            let states: Vec<_> = others.clone().filter_map(|place| net.show(place, job, "state")).collect();
            assert!(
                states.contains(&"queued".to_owned()),
                "{what}, RETRY {retry}, phase {phase}: {states:?}"
            );
        }
        net.run(Millis(20));
        assert_eq!(others.map(|place| queued_at(&mut net, place)).sum::<usize>(), jobs.len(), "{what}");
    }
}

fn lose_releases(net: &mut Net) {
    net.lose = Some(Box::new(|_, _, message| matches!(message, Message::Holders { .. })));
}

#[test]
fn an_idle_backlog_costs_at_most_twice_the_messages_of_an_empty_cluster_and_no_records() {
    for retry in ["RETRY 1", "RETRY 2", "RETRY 5"] {
        assert_quiet(retry, |_| {}, |net| (0..3).for_each(|place| _ = add_jobs(net, place, 20, retry)));
    }
}

#[test]
fn jobs_that_wait_for_other_reasons_are_quiet_too() {
    for options in
        ["RETRY 2 DELAY 1h", "RETRY 2 DELAY 3", "RETRY 2 PREPARED 1h", "RETRY 2 GROUP g", "RETRY 2 ASYNC"]
    {
        assert_quiet(options, |_| {}, |net| _ = add_jobs(net, 0, 20, options));
    }
    for verdict in ["DELAY 1h", "DEAD"] {
        assert_quiet(
            verdict,
            |net| _ = net.call(0, "QCONF SET q.dead retry 2"),
            |net| {
                net.call(0, "QCONF SET q.dead retry 2");
                for job in add_jobs(net, 0, 20, "RETRY 2") {
                    assert_eq!(net.take(0, "q").as_ref(), Some(&job));
                    assert_eq!(net.call(0, &format!("NACK {job} {verdict}")), ":1");
                }
            },
        );
    }
    for (pause, options) in [("out", "RETRY 2"), ("in", "RETRY 2"), ("in", "RETRY 2 DELAY 3")] {
        let pause = |net: &mut Net| _ = net.call(0, &format!("PAUSE q {pause} bcast"));
        assert_quiet(options, pause, |net| {
            add_jobs(net, 0, 20, options);
            pause(net);
        });
    }
}

#[test]
fn jobs_that_are_taken_over_in_a_paused_queue_are_quiet() {
    let (mut net, jobs) = settled(2, 0);
    net.call(0, "PAUSE q in bcast");
    net.run(Millis(10));
    net.kill(0);
    net.run(Millis(30_000));
    cost(&mut net, Millis(10_000));
    assert!(!net.delivered.contains_key("BID"), "{:?}", net.delivered);
    assert_eq!(
        queued_at(&mut net, 1) + queued_at(&mut net, 2),
        jobs.len(),
        "they were in their queue before the pause"
    );
}

#[test]
fn a_backlog_costs_no_message_per_job() {
    let mut net = cluster();
    add_jobs(&mut net, 0, 60, "RETRY 10");
    assert_eq!(cost(&mut net, Millis(9_000)).1, 0);
    assert!(["BID", "STATE"].iter().all(|name| !net.delivered.contains_key(name)), "{:?}", net.delivered);
}

#[test]
fn jobs_that_end_early_cost_no_announcement() {
    let (mut net, jobs) = settled(5, 0);
    assert_eq!(net.call(1, &format!("ACKJOB {}", jobs.join(" "))), ":8");
    net.run(Millis(10_000));
    net.delivered.clear();
    for job in add_jobs(&mut net, 0, 10, "RETRY 5") {
        net.run(Millis(300));
        assert_eq!(net.take(0, "q").as_ref(), Some(&job));
        net.call(0, &format!("ACKJOB {job}"));
    }
    net.run(Millis(20_000));
    assert_eq!((net.jobs(), net.delivered.get("STATE")), (0, None));
}

#[test]
fn an_rc1_holder_keeps_asking_and_its_owner_is_watched_by_timers() {
    for old in 0..3 {
        let mut net = cluster();
        net.turn_rc1(old, true);
        let jobs = add_jobs(&mut net, 0, 4, "RETRY 2");
        net.run(Millis(10_000));
        assert_eq!(cost(&mut net, Millis(10_000)).1, 0, "unchanged counters are not logged");
        assert!(net.delivered["WILLQUEUE"] > 4 * jobs.len(), "{:?}", net.delivered);
        assert_eq!(queued_at(&mut net, 0), jobs.len());
        net.kill(0);
        net.run(Millis(2_510));
        assert_eq!(queued_at(&mut net, 1) + queued_at(&mut net, 2), jobs.len());
    }
}

#[test]
fn replicas_take_over_in_time_from_an_owner_that_is_gone() {
    assert_failover("crash", |net, _| net.kill(0));
    assert_failover("stall", |net, _| net.freeze(0));
    assert_failover("restart without a file", |net, _| {
        net.kill(0);
        net.restart(0);
    });
    assert_failover("forgotten", |net, _| (1..3).for_each(|place| net.forget(place, id(1))));
    assert_failover_after("it forgets the others", 15_500, |net, _| {
        (2..4).for_each(|node| net.forget(0, id(node)))
    });
}

#[test]
fn replicas_take_over_in_time_in_a_partition_of_either_direction() {
    assert_failover("from the owner", |net, _| (1..3).for_each(|place| net.cut(0, place)));
    // The owner hears no bid, and so does not defend its jobs.
    assert_failover_after("to the owner", 1000, |net, _| (1..3).for_each(|place| net.cut(place, 0)));
}

#[test]
fn replicas_take_over_in_time_from_an_owner_that_drops_its_jobs() {
    let delete = |net: &mut Net, jobs: &[String]| {
        // A new replica would let node 0 win the jobs back.
        net.set_disk_failing(0, true);
        assert_eq!(net.call(0, &format!("DELJOB {}", jobs.join(" "))), ":8");
    };
    assert_failover("DELJOB", delete);
    assert_failover_after("DELJOB, and the release is lost", 6000, |net, jobs| {
        lose_releases(net);
        delete(net, jobs);
    });
    assert_failover_after("flush", 6000, |net, _| {
        net.set_disk_failing(0, true);
        net.request(0, Request::FlushAll);
    });
}

#[test]
fn a_job_of_a_backlog_returns_when_its_worker_dies_and_not_before() {
    for (retry, place) in [(1, 0), (1, 1), (5, 0), (5, 2)] {
        let (mut net, jobs) = settled(retry, 0);
        let job = net.take(place, "q").expect("a job");
        assert_eq!(job, jobs[0]);
        let is_back = |net: &mut Net| net.states(&job).contains(&"queued".to_owned());
        let took = net.run_until(Millis(retry * 1000 + 505), is_back).expect("it returns");
        assert!(took >= Millis(retry * 1000), "{took:?}");
    }
}

#[test]
fn a_job_that_moves_between_holders_fails_over_from_its_last_owner() {
    for loses in [false, true] {
        let mut net = cluster();
        let job = add_jobs(&mut net, 0, 1, "RETRY 2").remove(0);
        if loses {
            lose_releases(&mut net);
        }
        for place in [1, 0, 2, 1, 0] {
            net.run(Millis(8_000));
            assert_eq!(net.take(place, "q").as_ref(), Some(&job));
            assert_eq!(net.call(place, &format!("NACK {job} DELAY 0")), ":1");
        }
        net.run(Millis(8_000));
        assert_eq!(net.states(&job), ["queued", "active", "active"]);
        assert_eq!(net.show(2, &job, "additional-deliveries").as_deref(), Some("0"));
        net.kill(0);
        net.run(Millis(2_505));
        assert_eq!(queued_at(&mut net, 1) + queued_at(&mut net, 2), 1);
    }
}

#[test]
fn a_drained_backlog_is_quiet_at_its_new_owners() {
    let mut net = Net::cluster(4);
    let jobs = add_jobs(&mut net, 0, 8, "RETRY 2");
    net.run(Millis(8_000));
    net.call(0, "CLUSTER LEAVING yes");
    net.run_until(Millis(20_000), |net| net.nodes[0].engine.job_count() == 0).expect("it is drained");
    net.run(Millis(8_000));
    cost(&mut net, Millis(8_000));
    assert!(!net.delivered.contains_key("BID"), "{:?}", net.delivered);
    assert_eq!((1..4).map(|place| queued_at(&mut net, place)).sum::<usize>(), jobs.len());
}

#[test]
fn a_job_whose_delay_ends_during_a_restart_is_queued_at_one_node() {
    let mut net = cluster();
    let jobs = add_jobs(&mut net, 0, 20, "RETRY 2 DELAY 1");
    net.kill(0);
    let again = net.restart_from_file(0);
    net.run(Millis(3_600));
    assert_eq!((1..=again).map(|place| queued_at(&mut net, place)).sum::<usize>(), jobs.len());
}

#[test]
fn a_restart_requeues_in_order_and_counts_no_delivery() {
    for (restarted, retry) in [(&[0][..], 300), (&[0][..], 2), (&[1, 2, 0][..], 5)] {
        let mut net = cluster();
        let jobs = add_jobs(&mut net, 0, if retry == 300 { 120 } else { 10 }, &format!("RETRY {retry}"));
        net.run(Millis(12_000));
        restarted.iter().for_each(|place| net.kill(*place));
        let again = restarted.iter().map(|place| net.restart_from_file(*place)).last().expect("a node");
        net.run(Millis(4_000));
        assert_eq!(queued_at(&mut net, again), jobs.len(), "RETRY {retry}");
        for job in &jobs[..10] {
            assert_eq!(net.take(again, "q").as_ref(), Some(job));
            assert_eq!(net.show(again, job, "additional-deliveries").as_deref(), Some("0"));
        }
    }
}
