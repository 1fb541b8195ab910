//! Who gets a shared limit: turns, priorities, costly calls and `LIMIT TAKE`. `tests/sim/shared_limits.rs` checks drawn workloads.

use disque::engine::Control;
use disque::types::Millis;

use crate::crew::Crew;
use crate::net::{Net, NodeNumber};
use crate::support::{each, pairs};

const PATTERNS: &str = "GETJOB TIMEOUT 500 PATTERN embed/* PATTERN answer/*";

/// Returns a cluster in which the queues `a` and `b` and the tasks `embed` and `answer` share the limit `api`.
fn cluster(nodes: usize, limits: &str) -> Net {
    let mut net = if nodes == 1 { Net::of(1) } else { Net::cluster(nodes) };
    net.call_ok(0, &format!("QCONF SET api {limits}"));
    for task in ["a", "b", "embed", "answer"] {
        net.call_ok(0, &format!("QCONF SET {task} limit api fair yes"));
    }
    net.run(Millis(4000));
    net.nodes.iter_mut().for_each(|node| node.is_audited = false);
    net
}

fn add(net: &mut Net, place: NodeNumber, queue: &str, options: &str, jobs: usize) {
    let (place, bodies) = (place % net.nodes.len(), " x".repeat(jobs));
    let options = format!("REPLICATE 1 RETRY 7200 {options}");
    net.call_ok(place, &format!("ADDJOBS {queue} 0 {} BODIES{bodies}", options.trim()));
}

/// Returns four quick workers of both tasks, spread over the nodes.
fn crew(net: &Net) -> Crew {
    Crew::at(&[0, 1, 2, 3].map(|worker| worker % net.nodes.len()), PATTERNS)
}

fn jobs_of(crew: &Crew, queue: &str) -> usize {
    crew.deliveries.iter().filter(|job| job.queue == queue).count()
}

#[test]
fn a_queue_whose_workers_are_busy_with_a_backlog_takes_turns_with_one_whose_workers_are_idle() {
    each(pairs(&[1, 3], &["rate 20/s", "cost-rate 20/s"]), |(nodes, limits)| {
        let mut net = cluster(nodes, limits);
        [("a", 0), ("b", 1), ("bulk", 1)]
            .into_iter()
            .for_each(|(queue, place)| add(&mut net, place, queue, "", 1000));
        let mut crew = Crew::at(&[0; 4], "GETJOB FROM a");
        (0..2).for_each(|_| crew.hire(1 % nodes, "GETJOB FROM b bulk", Millis(70)));
        crew.run(&mut net, Millis(6000));
        assert!(
            ["a", "b"].iter().all(|queue| (54..=66).contains(&jobs_of(&crew, queue))),
            "{:?}",
            crew.jobs_by_queue()
        );
    });
}

#[test]
fn customers_get_equal_costs_for_their_weights_whatever_their_calls_cost() {
    each(pairs(&[1, 3], &[1, 3]), |(nodes, weight)| {
        let mut net = cluster(nodes, "cost-rate 50000/s");
        if weight > 1 {
            net.call_ok(0, &format!("QCONF SET api/small weight {weight}"));
        }
        add(&mut net, 0, "embed/small", "COST 500", 1000);
        (0..5).for_each(|number| add(&mut net, number, &format!("embed/{number}"), "COST 7800", 100));
        let mut crew = crew(&net);
        crew.run(&mut net, Millis(12_000));
        let (small, large) = (500 * jobs_of(&crew, "embed/small"), 7800 * jobs_of(&crew, "embed/0"));
        assert!(small.abs_diff(weight * large) * 5 < weight * large, "{:?}", crew.jobs_by_queue());
    });
}

#[test]
fn a_new_customer_is_next_beside_twenty_backlogs() {
    each([1, 3], |nodes| {
        let mut net = cluster(nodes, "cost-rate 40000/s");
        (0..20).for_each(|number| add(&mut net, number, &format!("embed/{number}"), "COST 7800", 50));
        let mut crew = crew(&net);
        for number in 0..3 {
            // The first comes before most backlogs have had a turn.
            crew.run(&mut net, Millis(if number == 0 { 1000 } else { 4500 }));
            let (queue, before) = (format!("embed/new{number}"), crew.deliveries.len());
            add(&mut net, number, &queue, "COST 7800", 1);
            crew.run_until(&mut net, Millis(1000), |crew| jobs_of(crew, &queue) == 1).expect("it is served");
            // One permit may have been on its way.
            assert!(crew.deliveries.len() - before <= 2, "{}", crew.deliveries.len() - before);
        }
    });
}

#[test]
fn jobs_of_a_higher_priority_go_first_and_their_customer_keeps_its_share_of_the_rest() {
    each(pairs(&[1, 3], &["rate 20/s", "in-flight 2"]), |(nodes, limits)| {
        let mut net = cluster(nodes, limits);
        (0..10).for_each(|number| add(&mut net, number, &format!("embed/{number}"), "PRIORITY -10", 500));
        let mut crew = crew(&net);
        crew.keeps_jobs = true;
        for tick in 0..240 {
            if tick % 4 == 0 {
                add(&mut net, tick, "answer/0", "PRIORITY 10", 1);
            }
            crew.run(&mut net, Millis(50));
            // Jobs end in the order of their delivery, one every 50 ms.
            let ended = crew.deliveries.get(tick).map(|job| (job.place, format!("ACKJOB {}", job.id)));
            ended.into_iter().for_each(|(place, command)| _ = net.send(place, &command));
            assert!(jobs_of(&crew, "answer/0") >= tick / 4, "tick {tick}: {:?}", crew.jobs_by_queue());
        }
        assert!(
            jobs_of(&crew, "embed/0").abs_diff(jobs_of(&crew, "embed/1")) <= 2,
            "{:?}",
            crew.jobs_by_queue()
        );
    });
}

#[test]
fn aging_lets_a_queue_of_a_lower_priority_into_the_line() {
    each([1, 3], |nodes| {
        let mut net = cluster(nodes, "rate 20/s");
        net.call_ok(0, "QCONF SET embed aging 2s fair no");
        add(&mut net, 0, "embed/old", "PRIORITY -2", 100);
        add(&mut net, 1, "answer/urgent", "", 1000);
        let mut crew = crew(&net);
        crew.run(&mut net, Millis(500));
        let at_first = jobs_of(&crew, "embed/old");
        crew.run(&mut net, Millis(3000));
        assert_eq!(jobs_of(&crew, "embed/old"), at_first);
        crew.run(&mut net, Millis(2000));
        assert!(jobs_of(&crew, "embed/old") > at_first + 5, "{:?}", crew.jobs_by_queue());
    });
}

#[test]
fn only_its_own_customer_pays_for_a_very_costly_call() {
    let calls = [
        "ADDJOB embed/large x 0 COST 300000",
        "LIMIT TAKE api/large COST 300000",
        "LIMIT CHARGE api/large 300000",
    ];
    each(pairs(&[1, 3], &calls), |(nodes, call)| {
        let mut net = cluster(nodes, "cost-rate 10000/s");
        let mut crew = crew(&net);
        net.call_ok(0, call);
        crew.run(&mut net, Millis(200));
        crew.deliveries.clear();
        for (place, customer) in ["large", "one", "two", "three"].into_iter().enumerate() {
            add(&mut net, place, &format!("embed/{customer}"), "COST 1000", 500);
        }
        crew.run(&mut net, Millis(2000));
        assert!(!crew.deliveries.is_empty());
        crew.run(&mut net, Millis(10_000));
        // The three get what they would beside a fourth backlog.
        assert!((70..=80).contains(&crew.deliveries.len()), "{:?}", crew.jobs_by_queue());
        assert_eq!(jobs_of(&crew, "embed/large"), 0);
    });
}

#[test]
fn a_second_very_costly_job_waits_for_the_first_debt_and_holds_up_nobody() {
    each([1, 3], |nodes| {
        let mut net = cluster(nodes, "cost-rate 10000/s");
        ["first", "second"]
            .into_iter()
            .for_each(|customer| add(&mut net, 0, &format!("embed/{customer}"), "COST 100000", 1));
        let mut crew = crew(&net);
        crew.run(&mut net, Millis(3000));
        add(&mut net, 1, "embed/cheap", "COST 1000", 5);
        crew.run(&mut net, Millis(2000));
        assert_eq!((jobs_of(&crew, "embed/cheap"), crew.deliveries.len()), (5, 6));
        crew.run(&mut net, Millis(6000));
        assert_eq!(crew.deliveries.len(), 7);
    });
}

#[test]
fn jobs_keep_a_tenth_beside_callers_that_want_more_than_the_limit() {
    each(pairs(&[1, 3], &["0", "2s"]), |(nodes, within)| {
        let mut net = cluster(nodes, "rate 20/s");
        add(&mut net, 1, "embed/acme", "", 500);
        let (mut crew, mut taken, start) = (crew(&net), 0, net.now);
        while net.now < start + Millis(20_000) {
            let reply = net.call(0, &format!("LIMIT TAKE api/web WITHIN {within}"));
            taken += usize::from(reply.starts_with(':'));
            crew.run(&mut net, Millis(20));
        }
        let jobs = crew.deliveries.len();
        assert!(jobs >= 38 && (390..=445).contains(&(jobs + taken)), "{jobs} jobs, {taken} calls");
    });
}

#[test]
fn a_limit_and_its_debt_hold_when_its_coordinator_thaws() {
    each(pairs(&[0, 1, 2], &[false, true]), |(frozen, loses_messages)| {
        let mut net = cluster(3, "rate 20/s cost-rate 1000/s");
        let other = (frozen + 1) % 3;
        (0..3).for_each(|place| add(&mut net, place, "embed/acme", "", 500));
        let mut crew = Crew::at(&[0, 1, 2].map(|_| other), PATTERNS);
        crew.run(&mut net, Millis(2000));
        if loses_messages {
            net.freeze(frozen)
        } else {
            net.stall(frozen)
        }
        crew.run(&mut net, Millis(4400));
        assert_eq!(net.call(other, "LIMIT CHARGE api/gold 60000"), "+OK");
        crew.run(&mut net, Millis(100));
        net.nodes[frozen].up = true;
        net.control(frozen, Control::Stalled(Millis(4500)));
        net.thaw(frozen);
        crew.hire(frozen, PATTERNS, Millis(0));
        for _ in 0..8 {
            let before = crew.deliveries.len();
            crew.run(&mut net, Millis(1000));
            assert!(crew.deliveries.len() - before <= 23, "{}", crew.deliveries.len() - before);
        }
        assert!(net.call(other, "LIMIT TAKE api/gold WITHIN 10s").starts_with("-LIMITED"));
    });
}

#[test]
fn a_slot_that_waits_for_workers_who_have_left_goes_to_others() {
    each([1, 3], |nodes| {
        let mut net = cluster(nodes, "in-flight 1");
        [("a", 0), ("b", 1), ("bulk", 1)]
            .into_iter()
            .for_each(|(queue, place)| add(&mut net, place, queue, "", 1000));
        let held = net.fetch(0, "FROM a");
        assert_eq!(net.fetch(1 % nodes, "FROM b bulk").queue, "bulk");
        net.call_ok(0, &format!("ACKJOB {}", held.id));
        let mut crew = Crew::at(&[0], "GETJOB FROM a");
        assert!(crew.run_until(&mut net, Millis(400), |crew| crew.deliveries.len() >= 20).is_some());
    });
}

#[test]
fn a_stream_of_new_customers_does_not_starve_a_backlog() {
    let mut net = cluster(1, "rate 20/s");
    add(&mut net, 0, "embed/old", "", 500);
    let mut crew = crew(&net);
    crew.run(&mut net, Millis(500));
    let before = jobs_of(&crew, "embed/old");
    for number in 0..400 {
        add(&mut net, 0, &format!("embed/new{number}"), "", 1);
        crew.run(&mut net, Millis(48));
    }
    assert!(jobs_of(&crew, "embed/old") >= before + 10, "{}", jobs_of(&crew, "embed/old") - before);
}

#[test]
fn thousands_of_queues_whose_workers_have_left_do_not_hold_up_the_next() {
    each(["rate 10/s", "in-flight 1", "in-flight 3"], |limits| {
        let mut net = cluster(1, limits);
        (0..3000).for_each(|number| add(&mut net, 0, &format!("embed/{number}"), "", 2));
        [("b", 1000), ("bulk", 10_000)]
            .into_iter()
            .for_each(|(queue, jobs)| add(&mut net, 0, queue, "", jobs));
        let mut crew = crew(&net);
        crew.keeps_jobs = true;
        crew.run(&mut net, Millis(1000));
        crew.dismiss(&mut net);
        crew.deliveries.iter().for_each(|job| _ = net.send(0, &format!("ACKJOB {}", job.id)));
        let mut crew = Crew::default();
        crew.hire(0, "GETJOB FROM b bulk", Millis(10));
        crew.run(&mut net, Millis(8000));
        assert!(jobs_of(&crew, "b") >= 40, "{:?}", crew.jobs_by_queue());
    });
}

#[test]
fn a_moment_in_which_all_workers_are_busy_stirs_only_the_head_of_a_long_line() {
    each(pairs(&[("cost-rate", 500), ("rate", 2000)], &[1, 3]), |((limit, per_second), nodes)| {
        let mut net = cluster(nodes, &format!("{limit} {per_second}/s"));
        (0..1000).for_each(|number| add(&mut net, 0, &format!("embed/{number}"), "", 10));
        let mut crew = Crew::at(&[0; 8], PATTERNS);
        crew.run(&mut net, Millis(500));
        crew.deliveries.clear();
        for _ in 0..10 {
            net.run(Millis(20));
            let waiting = net.field_of(0, "LIMIT GET api", "waiting-queues").expect("it is shown");
            assert!(waiting.parse::<usize>().expect("it is a number") >= 900, "{waiting}");
            crew.run(&mut net, Millis(80));
        }
        assert!(crew.deliveries.len() >= per_second * 95 / 100, "{}", crew.deliveries.len());
    });
}

#[test]
fn every_node_shows_the_use_of_a_limit_and_the_debt_of_a_customer() {
    let mut net = cluster(3, "cost-rate 100/s");
    add(&mut net, 1, "embed/acme", "COST 6000", 2);
    crew(&net).run(&mut net, Millis(3000));
    for place in 0..3 {
        let mut number = |name, field| -> i64 {
            let value = net.field_of(place, &format!("LIMIT GET {name}"), field);
            value.and_then(|value| value.parse().ok()).expect(field)
        };
        assert_eq!([number("api", "active-queues"), number("api", "waiting-queues")], [1, 1]);
        assert!((5600..=6000).contains(&number("api", "cost")));
        assert!(["api", "api/acme"].iter().all(|name| (-5750..-5600).contains(&number(name, "cost-level"))));
        assert_eq!(number("api/gold", "cost-level"), 0);
    }
}

#[test]
fn a_slot_stops_waiting_when_its_busy_worker_disconnects() {
    each(pairs(&[1, 3], &[0, 1, 2]), |(nodes, place)| {
        let (mut net, place) = (cluster(nodes, "in-flight 1"), place % nodes);
        [("a", 0), ("b", place), ("bulk", place)]
            .into_iter()
            .for_each(|(queue, at)| add(&mut net, at, queue, "", 9));
        let mut held = net.fetch(0, "FROM a");
        // The worker misses its first hold, so that the next lasts for half a minute.
        let worker = [0, 15_000].map(|gap| {
            net.run(Millis(gap));
            let worker = net.send(place, "GETJOB FROM b bulk");
            assert!(net.await_answer(place, worker, Millis(100)).is_some_and(|job| job.contains("bulk")));
            net.call_ok(0, &format!("ACKJOB {}", held.id));
            if gap == 0 {
                held = net.fetch(0, "FROM a");
            }
            worker
        })[1];
        let waiting = net.send(0, "GETJOB FROM a");
        assert_eq!(net.await_answer(0, waiting, Millis(5000)), None);
        net.control(place, Control::Disconnected(worker));
        assert!(net.await_answer(0, waiting, Millis(20)).is_some());
    });
}

#[test]
fn a_fairly_costly_job_waits_only_until_as_much_of_a_large_debt_is_paid() {
    let mut net = cluster(1, "cost-rate 10000/s");
    add(&mut net, 0, "embed/first", "COST 3000000", 1);
    let mut crew = crew(&net);
    crew.run(&mut net, Millis(100));
    add(&mut net, 0, "answer/second", "COST 40000", 1);
    let waited = crew.run_until(&mut net, Millis(10_000), |crew| crew.deliveries.len() == 2);
    assert!(waited.is_some_and(|waited| (3500..4100).contains(&waited.0)), "{waited:?}");
}

#[test]
fn the_partitions_of_a_slow_worker_take_turns_in_line_without_fair() {
    let mut net = cluster(1, "rate 20/s");
    net.call_ok(0, "QCONF DEL embed fair");
    for queue in ["embed/0", "embed/1", "embed/2", "a", "bulk"] {
        add(&mut net, 0, queue, "", 1000);
    }
    let mut crew = Crew::at(&[0, 0], "GETJOB FROM a");
    crew.hire(0, "GETJOB PATTERN embed/* QUEUE bulk", Millis(1000));
    crew.run(&mut net, Millis(30_000));
    assert!((0..3).all(|key| jobs_of(&crew, &format!("embed/{key}")) >= 6), "{:?}", crew.jobs_by_queue());
}

#[test]
fn a_pause_by_the_key_of_a_customer_acts_at_a_node_that_does_not_know_its_partition() {
    let pauses = [("out BCAST", "none BCAST"), ("out BCAST FOR 2s", "state")];
    each(pairs(&["api/acme.com", "embed/acme.com"], &pauses), |(name, (pause, resume))| {
        let mut net = cluster(3, "rate 100/s");
        ["embed/acme%2Ecom", "embed/gold"].into_iter().for_each(|queue| add(&mut net, 0, queue, "", 1));
        net.call_ok(1, &format!("PAUSE {name} {pause}"));
        net.run(Millis(100));
        let mut crew = crew(&net);
        crew.run(&mut net, Millis(1000));
        assert_eq!(Vec::from_iter(crew.jobs_by_queue()), [("embed/gold", 1)]);
        net.call_ok(0, &format!("PAUSE {name} {resume}"));
        crew.run(&mut net, Millis(2000));
        assert_eq!(crew.deliveries.len(), 2);
    });
}

#[test]
fn a_limit_by_the_key_of_a_customer_acts_at_a_node_that_does_not_know_its_partition() {
    each(["api/acme.com", "embed/acme.com"], |name| {
        let mut net = cluster(3, "rate 100/s");
        ["embed/acme%2Ecom", "embed/gold"].into_iter().for_each(|queue| add(&mut net, 0, queue, "", 10));
        net.call_ok(1, &format!("QCONF SET {name} rate 1/m"));
        net.run(Millis(100));
        let mut crew = crew(&net);
        crew.run(&mut net, Millis(3000));
        assert_eq!(Vec::from_iter(crew.jobs_by_queue()), [("embed/acme%2Ecom", 1), ("embed/gold", 10)]);
        net.call_ok(1, &format!("QCONF DEL {name} rate"));
        crew.run(&mut net, Millis(3000));
        assert_eq!(crew.deliveries.len(), 20);
    });
}
