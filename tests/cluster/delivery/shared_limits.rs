//! Limits that several queues share, across nodes. `tests/sim/shared_limits.rs` checks their bounds under faults.

use disque::types::Millis;

use crate::budget::sized;
use crate::crew::Crew;
use crate::net::{Net, NodeNumber};
use crate::support::{assert_error, each, pairs, values};

const PATTERN: &str = "GETJOB TIMEOUT 500 FROM PATTERN embed/*";

fn cluster(limits: &str) -> Net {
    let mut net = Net::cluster(3);
    net.call_ok(0, &format!("QCONF SET api {limits}"));
    net.call_ok(0, "QCONF SET embed limit api fair yes");
    net.run(Millis(4000));
    net
}

fn add(net: &mut Net, place: NodeNumber, queue: &str, jobs: usize) {
    net.send(place, &format!("ADDJOBS {queue} 0 REPLICATE 1 RETRY 7200 BODIES{}", " x".repeat(jobs)));
}

fn messages_during(net: &mut Net, crew: &mut Crew, span: Millis) -> usize {
    net.delivered.clear();
    crew.run(net, span);
    net.delivered.values().sum()
}

/// Returns the node that has sent no request for a TAKE.
fn coordinator(net: &mut Net) -> NodeNumber {
    let answers_itself = |place: &NodeNumber| {
        net.delivered.clear();
        net.call_ok(*place, "LIMIT CHARGE api 0");
        !net.delivered.contains_key("ASKLIMIT")
    };
    (0..3).find(answers_itself).expect("one node coordinates")
}

#[test]
fn a_customer_with_one_job_is_not_behind_the_backlog_of_another() {
    each(["rate 20/s", "cost-rate 20/s", "in-flight 1"], |limits| {
        let mut net = cluster(limits);
        net.nodes.iter_mut().for_each(|node| node.is_audited = false);
        add(&mut net, 0, "embed/large", 10_000);
        let mut crew = Crew::default();
        [0, 1].into_iter().for_each(|place| crew.hire(place, PATTERN, Millis(50)));
        crew.run(&mut net, Millis(1000));
        for place in 0..3 {
            let (queue, before) = (format!("embed/small{place}"), crew.deliveries.len());
            add(&mut net, place, &queue, 1);
            let is_served = |crew: &Crew| crew.deliveries.last().is_some_and(|last| last.queue == queue);
            crew.run_until(&mut net, Millis(200), is_served);
            let position = crew.deliveries[before..].iter().position(|it| it.queue == queue);
            assert!(position.is_some_and(|position| position <= 2), "{position:?}");
        }
    });
}

#[test]
fn a_queue_whose_request_was_withdrawn_gets_its_turn_beside_one_that_takes_each_permit() {
    each(0..3, |place| {
        let (mut net, [second, third]) = (cluster("in-flight 2"), [1, 2].map(|step| (place + step) % 3));
        for queue in ["greedy", "modest"] {
            net.call_ok(0, &format!("QCONF SET {queue} limit api"));
        }
        net.run(Millis(1000));
        [(second, "greedy"), (place, "modest"), (place, "bulk")]
            .into_iter()
            .for_each(|(place, queue)| add(&mut net, place, queue, 500));
        let mut crew = Crew::default();
        crew.keeps_jobs = true;
        (0..5).for_each(|_| crew.hire(second, "GETJOB FROM greedy", Millis(0)));
        crew.run(&mut net, Millis(200));
        // This worker is refused, and then stays busy with the other job.
        crew.hire(place, "GETJOB FROM modest bulk", Millis(60_000));
        crew.run(&mut net, Millis(200));
        assert_eq!(crew.jobs_by_queue().get("bulk"), Some(&1));
        crew.hire(third, "GETJOB FROM modest", Millis(0));
        for number in 0..40 {
            let job = &crew.deliveries[number];
            net.send(job.place, &format!("ACKJOB {}", job.id));
            crew.run(&mut net, Millis(50));
        }
        assert!(crew.jobs_by_queue().get("modest") >= Some(&10), "{:?}", crew.jobs_by_queue());
    });
}

#[test]
fn many_partitions_under_one_limit_cause_few_messages() {
    let customers = sized(600, 10_000);
    each([Millis(0), Millis(190)], |job_time| {
        let mut net = cluster("rate 10/s");
        net.nodes.iter_mut().for_each(|node| node.is_audited = false);
        (0..customers).for_each(|number| add(&mut net, number % 3, &format!("embed/{number}"), 3));
        let mut crew = Crew::default();
        [0, 1].into_iter().for_each(|place| crew.hire(place, PATTERN, job_time));
        // First, the nodes ask once for each queue, which they do only while a worker is free.
        crew.run(&mut net, Millis(20_000));
        let before = crew.deliveries.len();
        let messages = messages_during(&mut net, &mut crew, Millis(10_000));
        let jobs = crew.deliveries.len() - before;
        println!("{messages} messages for {jobs} jobs: {:?}", net.delivered);
        assert!((90..=102).contains(&jobs), "{jobs}");
        assert!(messages <= 3000, "{:?}", net.delivered);
        // In its turn, a customer gets what the two workers have asked for.
        assert!(crew.jobs_by_queue().values().all(|jobs| *jobs <= 2), "{:?}", crew.jobs_by_queue());
    });
}

#[test]
fn a_backlog_on_another_node_comes_in_full_chunks() {
    let fetch = "GETJOB TIMEOUT 2000 PATTERN embed/* CHUNK 50 PATTERN tag/* CHUNK 200 MAXCOST 250";
    each(
        ["rate 10/s cost-rate 100000/s in-flight 1", "cost-rate 2000/s burst 1s", "in-flight 2"],
        |limits| {
            for (place, job_time) in [(1, 0), (2, 0), (1, 30), (2, 700)] {
                let mut net = cluster(limits);
                net.call_ok(0, "QCONF SET tag limit api");
                net.run(Millis(1000));
                for queue in ["embed/acme", "embed/gold", "tag/acme", "tag/gold"] {
                    net.call_ok(0, &format!("ADDJOBS {queue} 0 COST 10 BODIES{}", " x".repeat(200)));
                }
                let mut sizes = Vec::new();
                while sizes.len() < 2 * (200 / 50 + 200 / 25) {
                    let reply = values(&net.call_ok(place, fetch));
                    let jobs = reply.as_chunks::<5>().0;
                    sizes.push(jobs.len());
                    assert_eq!(jobs.len(), if reply[0].starts_with("embed") { 50 } else { 25 }, "{sizes:?}");
                    net.run(Millis(job_time));
                    net.call_ok(
                        place,
                        &jobs.iter().fold("ACKJOB".to_owned(), |line, job| line + " " + &job[1]),
                    );
                }
            }
        },
    );
}

#[test]
fn small_backlogs_that_are_spread_over_the_nodes_come_in_full_chunks() {
    let named = String::from_iter((0..10).map(|key| format!(" QUEUE embed/{key} CHUNK 32")));
    each(pairs(&[" PATTERN embed/* CHUNK 32", &named], &["TIMEOUT 500", "NOHANG"]), |(sources, wait)| {
        let mut net = cluster("rate 20/s");
        for (key, (place, jobs)) in pairs(&Vec::from_iter(0..10), &[(0, 22), (1, 21), (2, 21)]) {
            add(&mut net, place, &format!("embed/{key}"), jobs);
        }
        let (mut sizes, mut fetches) = (Vec::new(), [None; 2]);
        for _ in 0..3000 {
            for (place, fetch) in fetches.iter_mut().enumerate() {
                let client =
                    *fetch.get_or_insert_with(|| net.send(place, &format!("GETJOB {wait}{sources}")));
                if let Some(reply) = net.answer(place, client) {
                    sizes.extend(Some(reply.matches(" D-").count()).filter(|jobs| *jobs > 0));
                    *fetch = None;
                }
            }
            net.run(Millis(1));
        }
        assert!(sizes.iter().sum::<usize>() == 640 && sizes.len() <= 22, "{sizes:?}");
    });
}

#[test]
fn take_and_charge_count_alike_at_every_node() {
    let mut net = cluster("cost-rate 100/s");
    assert_eq!(net.call_ok(0, "LIMIT TAKE api/acme COST 1010"), ":0");
    // Each forwarded command takes some virtual time.
    let wait_in =
        |reply: &str| -> u32 { reply.trim_matches(|it: char| !it.is_ascii_digit()).parse().expect(reply) };
    for place in 0..3 {
        let refusal = net.call(place, "LIMIT TAKE api/acme WITHIN 1s");
        assert_error(&refusal, "LIMITED retry in");
        assert!((9900..=10_000).contains(&wait_in(&refusal)), "{refusal}");
    }
    net.call_ok(1, "LIMIT CHARGE api/acme -900");
    assert!((850..=1000).contains(&wait_in(&net.call_ok(2, "LIMIT TAKE api/gold WITHIN 1s"))));
}

#[test]
fn a_command_for_a_silent_coordinator_fails_and_is_not_sent_again() {
    let mut net = cluster("cost-rate 100/s");
    let silent = coordinator(&mut net);
    let place = (silent + 1) % 3;
    net.delivered.clear();
    net.stall(silent);
    let client = net.send(place, "LIMIT CHARGE api 5");
    net.run(Millis(1001));
    assert_error(&net.answer(place, client).expect("the wait has a bound"), "PARTIAL");
    net.thaw(silent);
    net.run(Millis(5000));
    assert!(net.delivered.get("ASKLIMIT") <= Some(&1));
}

#[test]
fn a_new_coordinator_grants_no_second_burst_and_keeps_a_long_debt() {
    each([("600", "LIMITED"), ("100000", "LIMITED retry in 9")], |(cost, refusal)| {
        let mut net = cluster("cost-rate 10/s burst 1m");
        net.skip_seconds(70);
        let old = coordinator(&mut net);
        let place = (old + 1) % 3;
        net.call_ok(place, &format!("LIMIT TAKE api COST {cost}"));
        net.stop(old);
        net.run(Millis(3000));
        // Three seconds have saved up far less than this.
        net.call(place, "LIMIT TAKE api COST 100");
        assert_error(&net.call(place, "LIMIT TAKE api"), refusal);
    });
}

#[test]
fn setting_a_shared_limit_does_not_lift_the_in_flight_limit_of_a_queue() {
    each(0..6, |number| {
        let (mut net, queue) = (cluster("rate 1000/s"), format!("q{number}"));
        net.call_ok(0, &format!("QCONF SET {queue} in-flight 1"));
        (0..3).for_each(|place| add(&mut net, place, &queue, 3));
        let mut crew = Crew::at(&[0, 1, 2], &format!("GETJOB FROM {queue}"));
        crew.keeps_jobs = true;
        for change in ["SET {} limit api", "DEL {} limit"] {
            crew.run(&mut net, Millis(2000));
            net.call_ok(number % 3, &format!("QCONF {}", change.replace("{}", &queue)));
        }
        crew.run(&mut net, Millis(2000));
        assert_eq!(crew.deliveries.len(), 1);
        net.send(crew.deliveries[0].place, &format!("ACKJOB {}", crew.deliveries[0].id));
        crew.run(&mut net, Millis(100));
        assert_eq!(crew.deliveries.len(), 2);
    });
}

#[test]
fn each_node_names_the_limit_that_holds_its_queue() {
    each(0..3, |place| {
        let mut net = cluster("cost-rate 100/s");
        let start = net.now;
        net.call_ok(0, "LIMIT CHARGE api 1010");
        add(&mut net, place, "embed/acme", 1);
        Crew::at(&[place], PATTERN).run(&mut net, Millis(4000));
        let fields = ["held-by", "held-by-limit", "held-by-field", "limit-level"];
        let values = fields.map(|field| net.field_of(place, "QSTAT embed/acme", field).unwrap_or_default());
        assert_eq!(values[..3], ["limits", "api", "cost-rate"]);
        // The burst covers 10, and the debt shrinks by 1 every 10 ms.
        let (level, expected) =
            (values[3].parse::<i64>().unwrap(), net.now.since(start).0 as i64 / 10 - 1000);
        assert!(level.abs_diff(expected) <= 3, "{level} instead of {expected}");
    });
}
