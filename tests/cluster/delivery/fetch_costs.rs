//! What a fetch costs does not depend on how many queues it lists. `tests/sim/turns.rs` bounds that for drawn workloads.

use disque::engine::EngineSettings;
use disque::types::Millis;

use crate::crew::Crew;
use crate::net::{Net, NodeNumber};
use crate::support::{cluster, each, pairs, values};

/// Returns three nodes. A round trip from the first to another takes so many milliseconds.
fn distant_cluster(round_trip: u64) -> Net {
    let mut net = cluster(3);
    net.distant = Some((0, Millis(round_trip / 2)));
    net.run(Millis(8000));
    net
}

fn names(count: usize) -> String {
    Vec::from_iter((0..count).map(|number| format!("q{number}"))).join(" ")
}

fn fill(net: &mut Net, place: NodeNumber, queue: &str, jobs: usize) {
    net.call_ok(place, &format!("ADDJOBS {queue} 0 BODIES{}", " x".repeat(jobs)));
}

/// Fetches at the first node. Returns the queues of the jobs, and how many milliseconds the reply took.
fn timed_fetch(net: &mut Net, arguments: &str) -> (Vec<String>, u64) {
    let start = net.now;
    let reply = net.call(0, &format!("GETJOB {arguments}"));
    (values(&reply).chunks(3).map(|row| row[0].clone()).collect(), net.now.since(start).0)
}

/// Returns a cluster in which the only slot of each of 40 queues is taken at the second node, and all have more jobs at `place`.
fn taken_queues(place: NodeNumber) -> Net {
    let mut net = distant_cluster(16);
    net.call_ok(0, "QCONF SET q* in-flight 1");
    net.run(Millis(100));
    for number in 0..40 {
        fill(&mut net, place, &format!("q{number}"), 3);
        net.fetch(1, &format!("FROM q{number}"));
    }
    net
}

#[test]
fn a_fetch_from_queues_at_their_limits_overruns_its_timeout_by_at_most_one_round_trip() {
    each(0..3, |place| {
        let mut net = taken_queues(place);
        for _ in 0..4 {
            let (queues, took) = timed_fetch(&mut net, &format!("TIMEOUT 10 FROM {}", names(40)));
            assert!(queues.is_empty() && (10..=10 + 16).contains(&took), "{queues:?} after {took} ms");
        }
    });
}

#[test]
fn a_fetch_passes_any_number_of_queues_at_their_limits_in_three_round_trips() {
    each(pairs(&[0, 1, 2], &[0, 2]), |(place, place_of_low)| {
        let mut net = taken_queues(place);
        fill(&mut net, place_of_low, "low", 9);
        let (queues, took) = timed_fetch(&mut net, &format!("FROM {} low", names(40)));
        assert!(queues == ["low"] && took <= 3 * 16, "{queues:?} after {took} ms");
    });
}

#[test]
fn a_poll_finds_the_job_of_its_last_queue_at_another_node_in_two_round_trips() {
    each([format!("FROM {}", names(50)), "QUEUE a PATTERN b* PATTERN q*".to_owned()], |sources| {
        let mut net = distant_cluster(10);
        // The second job is added when the node already watches its queue.
        for _ in 0..2 {
            fill(&mut net, 2, "q49", 1);
            let (queues, took) = timed_fetch(&mut net, &format!("NOHANG {sources}"));
            assert!(queues == ["q49"] && took <= 2 * 10, "{queues:?} after {took} ms");
        }
    });
}

#[test]
fn a_busy_worker_gets_the_urgent_job_of_a_node_that_has_just_joined_with_its_next_fetch() {
    each(["FROM urgent bulk", "PATTERN urg* QUEUE bulk"], |sources| {
        let mut net = cluster(3);
        fill(&mut net, 0, "bulk", 9);
        assert_eq!(timed_fetch(&mut net, sources).0, ["bulk"]);
        let joiner = net.add_node(4, EngineSettings { maxmemory: 0, ..net.nodes[0].settings.clone() });
        net.meet(joiner, 1);
        net.run_until(Millis(5000), Net::agrees).expect("it joins");
        net.run(Millis(1500));
        fill(&mut net, joiner, "urgent", 1);
        assert_eq!(timed_fetch(&mut net, sources).0, ["urgent"]);
    });
}

#[test]
fn a_slow_worker_of_many_queues_causes_as_few_messages_as_one_of_a_single_queue() {
    let messages = |queues: usize| {
        let (mut net, mut crew) = (cluster(3), Crew::default());
        crew.hire(0, &format!("GETJOB FROM {}", names(queues)), Millis(700));
        for job in 0..20 {
            if job == 2 {
                net.delivered.clear();
            }
            fill(&mut net, 1, &format!("q{}", job % queues), 1);
            crew.run(&mut net, Millis(1000));
        }
        assert_eq!(crew.deliveries.len(), 20);
        println!("{queues} queues, 18 jobs: {:?}", net.delivered);
        net.delivered["WANTJOBS"] + net.delivered["HAVEJOBS"]
    };
    assert_eq!(messages(200), messages(1));
}

#[test]
fn a_large_count_is_filled_from_another_node() {
    each(pairs(&["FROM q", "NOHANG FROM q", "PATTERN q*"], &[1, 3]), |(sources, replicas)| {
        let mut net = cluster(3);
        net.nodes.iter_mut().for_each(|node| node.is_audited = false);
        net.call_ok(2, &format!("ADDJOBS q 0 REPLICATE {replicas} BODIES{}", " x".repeat(3000)));
        for _ in 0..6 {
            assert_eq!(timed_fetch(&mut net, &format!("COUNT 500 {sources}")).0.len(), 500);
        }
    });
}

#[test]
fn the_names_that_a_worker_passes_over_create_no_queue_at_other_nodes() {
    // The other nodes can keep the names, or are too small for that.
    each([0, 1 << 20], |maxmemory| {
        let mut net = cluster(3);
        net.nodes[0].is_audited = false;
        net.nodes[2].settings.maxmemory = maxmemory;
        net.control(2, disque::engine::Control::Settings(net.nodes[2].settings.clone()));
        fill(&mut net, 0, "bulk", 9);
        let sources = format!("FROM {} bulk", names(10_000));
        assert_eq!(timed_fetch(&mut net, &sources).0, ["bulk"]);
        assert_eq!([1, 2].map(|place| net.nodes[place].engine.queue_count()), [0, 0]);
        fill(&mut net, 2, "q9999", 1);
        net.run(Millis(20));
        assert_eq!(timed_fetch(&mut net, &sources).0, ["q9999"]);
    });
}

#[test]
fn a_list_of_queues_and_patterns_keeps_its_order_wherever_the_jobs_are() {
    each(pairs(&[0, 1], &[0, 2]), |(place_of_names, place_of_partitions)| {
        let mut net = cluster(3);
        ["low", "high"].into_iter().for_each(|queue| fill(&mut net, place_of_names, queue, 2));
        for queue in ["t/b", "t/a"] {
            fill(&mut net, place_of_partitions, queue, 2);
        }
        let sources = "QUEUE high PATTERN t/* QUEUE low";
        assert_eq!(
            timed_fetch(&mut net, &format!("COUNT 5 {sources}")).0,
            ["high", "t/b", "low", "high", "t/a"]
        );
        assert_eq!([(); 3].map(|()| timed_fetch(&mut net, sources).0.concat()), ["t/b", "t/a", "low"]);
    });
}

#[test]
fn a_worker_that_returns_after_minutes_gets_the_older_job_of_a_node_without_workers() {
    let mut net = cluster(3);
    fill(&mut net, 0, "q", 1);
    net.fetch(0, "FROM q");
    net.run(Millis(120_000));
    let older = net.add_job(2, "ADDJOB q x 0");
    fill(&mut net, 0, "q", 9);
    assert_eq!(net.fetch(0, "FROM q").id, older);
}

#[test]
fn quick_workers_empty_a_backlog_of_other_nodes_in_few_round_trips() {
    const JOBS: usize = 600;
    const ROUND_TRIP: u64 = 100;
    // The number of queues, and whether each has jobs at all other nodes or at one.
    let backlogs = [(200, false), (200, true), (20, true), (1, true)];
    each(pairs(&backlogs, &[false, true]), |((queues, is_spread), is_pattern)| {
        let (mut net, mut crew) = (cluster(5), Crew::default());
        net.distant = Some((0, Millis(ROUND_TRIP / 2)));
        net.run(Millis(8000));
        net.nodes.iter_mut().for_each(|node| node.is_audited = false);
        for job in 0..JOBS {
            let queue = if is_spread { job % queues } else { job * queues / JOBS };
            let place = 1 + if is_spread { job / queues } else { queue } % 4;
            net.send(place, &format!("ADDJOB q{queue} x 0 REPLICATE 1"));
            net.run(Millis((job % 10 == 0).into()));
        }
        let sources = if is_pattern { "PATTERN q*".to_owned() } else { format!("FROM {}", names(queues)) };
        (0..2).for_each(|_| crew.hire(0, &format!("GETJOB {sources}"), Millis(2)));
        // One node would take a millisecond per job.
        let limit = Millis(JOBS as u64 + 20 * ROUND_TRIP);
        let took = crew.run_until(&mut net, limit, |crew| crew.deliveries.len() == JOBS);
        assert!(took.is_some(), "{} jobs were delivered", crew.deliveries.len());
    });
}
