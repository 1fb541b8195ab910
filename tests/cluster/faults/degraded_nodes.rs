//! Nodes that are frozen, full or behind a hung disk. All nodes have default settings.

use disque::bus::Message;
use disque::engine::{Control, Persistence};
use disque::types::Millis;

use crate::budget::sample;
use crate::crew::Crew;
use crate::net::{Net, NodeNumber};
use crate::support::{each, field, pairs};

const SICK: NodeNumber = 2;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Frozen,
    HungDisk,
    Full,
}

fn cluster(nodes: usize) -> Net {
    let mut net = Net::cluster(nodes);
    (0..nodes).for_each(|place| net.control(place, Control::Persist(Persistence::On)));
    net.nodes[SICK].syncs_always = true;
    net.run(Millis(2000));
    net
}

fn set_fault(net: &mut Net, fault: Fault, is_on: bool) {
    match fault {
        Fault::Frozen if is_on => net.freeze(SICK),
        Fault::Frozen => net.thaw(SICK),
        Fault::HungDisk => net.let_disk_hang(SICK, is_on),
        Fault::Full => net.set_short_of_memory(SICK, is_on),
    }
}

/// The answer to a command, and how long it took.
fn timed(net: &mut Net, place: NodeNumber, line: &str) -> (String, Millis) {
    let (start, client) = (net.now, net.send(place, line));
    let answer = net.await_answer(place, client, Millis(60_000)).expect("an answer");
    (answer, net.now.since(start))
}

/// The first job ID in an answer.
fn job_in(answer: &str) -> Option<String> {
    crate::clients::job_in(answer.trim_start_matches('+'))
}

#[test]
fn only_the_first_request_waits_for_a_sick_node() {
    let options = ["RETRY 60", "DEDUP %", "GROUP g", "DEDUP % GROUP g"];
    for nodes in sample(vec![3, 5]) {
        each(pairs(&[Fault::Frozen, Fault::HungDisk, Fault::Full], &options), |(fault, options)| {
            let mut net = cluster(nodes);
            let mut number = 0;
            let mut add = |net: &mut Net| {
                number += 1;
                let (answer, took) =
                    timed(net, 0, &format!("ADDJOB q x 5000 {}", options.replace('%', &number.to_string())));
                assert!(job_in(&answer).is_some(), "{answer}");
                took
            };
            let calm = add(&mut net);
            set_fault(&mut net, fault, true);
            let start = net.now;
            let mut slow = Vec::new();
            while net.now.since(start) < Millis(3500) {
                slow.extend(Some(add(&mut net)).filter(|took| took.0 > 2 * calm.0 + 100));
                net.run(Millis(50));
            }
            assert!(slow.len() <= 1, "{nodes} nodes: {slow:?}, and {calm:?} before");
        });
    }
}

#[test]
fn jobs_get_their_third_replica_when_the_sick_node_is_well_again() {
    each([Fault::Frozen, Fault::HungDisk, Fault::Full], |fault| {
        let mut net = cluster(3);
        set_fault(&mut net, fault, true);
        let jobs = [(); 5].map(|()| job_in(&timed(&mut net, 0, "ADDJOB q x 5000").0).expect("a job"));
        set_fault(&mut net, fault, false);
        // A frozen node loses its messages here, so its links are opened anew first.
        net.run(Millis(if fault == Fault::Frozen { 20_000 } else { 6000 }));
        assert_eq!(jobs.map(|job| net.holders(&job)), [3; 5]);
        let job = net.add_job(0, "ADDJOB q x 5000");
        assert_eq!(net.holders(&job), 3);
    });
}

#[test]
fn a_producer_that_demands_all_replicas_waits_for_a_lagging_node() {
    each(
        pairs(&[Fault::Frozen, Fault::HungDisk], &["REPLICATE 3", "REPLICATE 3 SYNC"]),
        |(fault, options)| {
            let mut net = cluster(3);
            set_fault(&mut net, fault, true);
            timed(&mut net, 0, "ADDJOB q x 5000");
            let producer = net.send(0, &format!("ADDJOB q x 0 {options}"));
            assert_eq!(net.await_answer(0, producer, Millis(3000)), None);
            set_fault(&mut net, fault, false);
            let job =
                job_in(&net.await_answer(0, producer, Millis(2000)).expect("an answer")).expect("a job");
            assert_eq!(net.holders(&job), 3);
        },
    );
}

#[test]
fn a_node_that_was_slow_takes_the_second_replica_when_no_other_can() {
    let mut net = cluster(3);
    net.let_disk_hang(SICK, true);
    timed(&mut net, 0, "ADDJOB q x 5000");
    net.let_disk_hang(SICK, false);
    net.freeze(1);
    assert!(job_in(&timed(&mut net, 0, "ADDJOB q x 500").0).is_some());
}

#[test]
fn a_node_that_is_paused_for_one_queue_keeps_getting_the_replicas_of_others() {
    let mut net = cluster(3);
    net.call(SICK, "PAUSE paused in");
    timed(&mut net, 0, "ADDJOB paused x 5000");
    let job = net.add_job(0, "ADDJOB q x 5000");
    assert_eq!(net.holders(&job), 3);
}

/// Each queue has another coordinator, so some are the frozen node's.
const QUEUES: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

#[test]
fn the_jobs_of_a_frozen_node_reach_other_workers_within_four_seconds() {
    each(pairs(&[3, 5], &QUEUES), |(nodes, queue)| {
        let mut net = cluster(nodes);
        let job = net.add_job(SICK, &format!("ADDJOB {queue} x 1000"));
        net.run(Millis(1000));
        net.freeze(SICK);
        let (answer, took) = timed(&mut net, 0, &format!("GETJOB FROM {queue}"));
        assert_eq!(job_in(&answer), Some(job.clone()));
        assert!(took <= Millis(4000), "{took:?}");
        net.call(0, &format!("ACKJOB {job}"));
        net.thaw(SICK);
        net.run(Millis(5000));
        assert_eq!(net.jobs(), 0);
    });
}

#[test]
fn a_pause_of_less_than_two_seconds_moves_no_job() {
    let mut net = cluster(3);
    net.add_job(SICK, "ADDJOB q x 1000");
    for pause in [700, 1300, 1700] {
        net.freeze(SICK);
        net.run(Millis(pause));
        net.thaw(SICK);
        net.run(Millis(1330));
    }
    assert_eq!([0, 1, SICK].map(|place| net.call(place, "QLEN q")), [":0", ":0", ":1"]);
}

#[test]
fn a_node_that_is_silent_for_a_minority_keeps_its_jobs() {
    let mut net = cluster(3);
    net.add_job(SICK, "ADDJOB q x 1000");
    net.cut(0, SICK);
    net.cut(SICK, 0);
    net.run(Millis(10_000));
    assert_eq!([0, 1, SICK].map(|place| net.call(place, "QLEN q")), [":0", ":0", ":1"]);
}

#[test]
fn a_limited_queue_goes_on_soon_after_its_coordinator_has_frozen() {
    each(pairs(&["rate 100/s", "in-flight 10"], &QUEUES), |(limit, queue)| {
        let mut net = cluster(3);
        net.call_ok(0, &format!("QCONF SET {queue} {limit}"));
        (0..2).for_each(|_| _ = net.add_job(0, &format!("ADDJOB {queue} x 1000")));
        net.fetch(0, &format!("FROM {queue}"));
        net.freeze(SICK);
        net.run(Millis(100));
        let (_, took) = timed(&mut net, 0, &format!("GETJOB FROM {queue}"));
        assert!(took <= Millis(5000), "{took:?}");
    });
}

#[test]
fn a_limited_queue_keeps_flowing_beside_a_crash_loop_and_keeps_to_its_rate() {
    each(QUEUES, |queue| {
        let mut net = cluster(3);
        net.call_ok(0, &format!("QCONF SET {queue} rate 9/s"));
        (0..300).for_each(|_| _ = net.add_job(0, &format!("ADDJOB {queue} x 1000 REPLICATE 1")));
        let workers = Vec::from_iter((0..300).map(|_| net.send(0, &format!("GETJOB FROM {queue}"))));
        let served =
            |net: &mut Net| workers.iter().filter(|worker| net.answer(0, **worker).is_some()).count();
        net.run(Millis(1000));
        served(&mut net);
        let mut sick = SICK;
        let during = [(); 8].map(|()| {
            net.kill(sick);
            net.run(Millis(500));
            sick = net.restart(sick);
            net.control(sick, Control::CrashLoop);
            net.run(Millis(500));
            served(&mut net)
        });
        // The two stable nodes have two thirds of the rate.
        assert!(during[1..].iter().all(|jobs| (4..=11).contains(jobs)), "{during:?}");
        let after = [(); 15].map(|()| {
            net.run(Millis(1000));
            served(&mut net)
        });
        assert!(after.iter().all(|jobs| *jobs <= 11) && after[14] >= 8, "{after:?}");
    });
}

#[test]
fn a_node_that_catches_up_for_long_holds_up_no_queue() {
    let mut net = cluster(3);
    (0..3).for_each(|place| net.nodes[place].is_audited = false);
    (0..10)
        .for_each(|_| _ = net.call(SICK, &format!("ADDJOBS old 0 REPLICATE 1 BODIES{}", " x".repeat(1000))));
    QUEUES.iter().for_each(|queue| _ = net.call_ok(0, &format!("QCONF SET {queue} rate 100/s")));
    net.kill(SICK);
    net.run(Millis(5000));
    // The peers keep answering, but their last answer never arrives.
    net.lose =
        Some(Box::new(|_, _, message| matches!(message, Message::ProbeReply { follows_policies: true, .. })));
    let back = net.restart_from_file(SICK);
    net.nodes[back].is_audited = false;
    net.run(Millis(1000));
    for queue in QUEUES {
        net.add_job(0, &format!("ADDJOB {queue} x 1000 REPLICATE 1"));
        let (_, took) = timed(&mut net, 1, &format!("GETJOB FROM {queue}"));
        assert!(took <= Millis(300), "{queue}: {took:?}");
    }
    assert!(net.nodes[back].engine.is_starting());
}

#[test]
fn both_sides_of_a_partition_together_keep_to_a_rate() {
    each(QUEUES, |queue| {
        let mut net = cluster(3);
        net.call_ok(0, &format!("QCONF SET {queue} rate 9/s"));
        for place in [0, SICK] {
            (0..150).for_each(|_| _ = net.add_job(place, &format!("ADDJOB {queue} x 1000 REPLICATE 1")));
        }
        for other in [0, 1] {
            net.cut(other, SICK);
            net.cut(SICK, other);
        }
        let workers: Vec<_> = (0..300)
            .map(|n| n % 2 * SICK)
            .map(|place| (place, net.send(place, &format!("GETJOB FROM {queue}"))))
            .collect();
        let served = |net: &mut Net| {
            workers.iter().filter(|(place, worker)| net.answer(*place, *worker).is_some()).count()
        };
        let seconds = [(); 12].map(|()| {
            net.run(Millis(1000));
            served(&mut net)
        });
        assert!(seconds[1..].iter().all(|jobs| *jobs <= 11) && seconds[11] >= 7, "{seconds:?}");
    });
}

#[test]
fn waitjob_keeps_waiting_while_the_only_holder_is_frozen() {
    let mut net = cluster(3);
    let job = net.add_job(SICK, "ADDJOB q x 1000 REPLICATE 1");
    net.freeze(SICK);
    let (answer, took) = timed(&mut net, 0, &format!("WAITJOB TIMEOUT 8000 {job}"));
    assert!(answer.contains("open") && took >= Millis(8000), "{answer} after {took:?}");
}

#[test]
fn a_global_query_does_not_wait_for_a_lagging_node() {
    let mut net = cluster(3);
    net.add_job(0, "ADDJOB q x 1000");
    net.freeze(SICK);
    net.run(Millis(2500));
    let (answer, took) = timed(&mut net, 0, "QSTAT q GLOBAL");
    assert!(took < Millis(100), "{took:?}");
    assert_eq!(field(&answer, "silent").as_deref(), Some("1"), "{answer}");
}

#[test]
fn a_redrive_does_not_wait_for_a_lagging_node() {
    let mut net = cluster(3);
    let job = net.add_job(0, "ADDJOB q x 1000");
    net.fetch(0, "FROM q");
    net.call_ok(0, &format!("NACK {job} DEAD"));
    net.freeze(SICK);
    net.run(Millis(2500));
    let (answer, took) = timed(&mut net, 0, "ENQUEUE IN q STATE dead");
    assert!(answer.contains("PARTIAL") && took < Millis(1000), "{answer} after {took:?}");
    assert_eq!(net.fetch(0, "FROM q").body, "x");
}

#[test]
fn only_the_first_renewal_waits_for_a_frozen_owner() {
    let mut net = cluster(3);
    (0..8).for_each(|_| _ = net.add_job(SICK, "ADDJOB q x 1000 REPLICATE 2"));
    let jobs = [(); 8].map(|()| net.fetch(SICK, "FROM q"));
    net.freeze(SICK);
    let start = net.now;
    for job in jobs {
        let (answer, _) = timed(&mut net, 0, &format!("WORKING {} TOKEN {}", job.id, job.token));
        assert!(answer.starts_with(':'), "{answer}");
    }
    assert!(net.now.since(start) < Millis(2500));
}

#[test]
fn a_bulk_command_gives_up_on_a_frozen_node_within_seconds() {
    let mut net = cluster(3);
    net.add_job(0, "ADDJOB q x 0");
    net.freeze(SICK);
    let (answer, took) = timed(&mut net, 0, "CANCEL IN q STATE waiting");
    assert!(answer.starts_with("-PARTIAL") && took < Millis(5000), "{answer} after {took:?}");
}

#[test]
fn a_limit_holds_if_a_partition_begins_just_as_a_crash_loop_ends() {
    let mut net = cluster(3);
    for (queue, place) in pairs(&QUEUES, &[0, SICK]) {
        net.call_ok(0, &format!("QCONF SET {queue} in-flight 3"));
        net.call_ok(place, &format!("ADDJOBS {queue} 0 REPLICATE 1 BODIES a b c d"));
    }
    net.control(SICK, Control::CrashLoop);
    // The others answer the node's last pings only after its probation has ended, and hear nothing more of it.
    net.run(Millis(8800));
    [0, 1].into_iter().for_each(|other| net.stall(other));
    net.run(Millis(1250));
    [0, 1].into_iter().for_each(|other| net.cut(SICK, other));
    net.run(Millis(250));
    [0, 1].into_iter().for_each(|other| net.thaw(other));
    net.run(Millis(5));
    net.cut_off(SICK);
    let mut crew = Crew::default();
    crew.keeps_jobs = true;
    for (queue, place) in pairs(&QUEUES, &[0, SICK]) {
        crew.hire(place, &format!("GETJOB FROM {queue}"), Millis(0));
    }
    crew.run(&mut net, Millis(2000));
    assert!(crew.jobs_by_queue().values().all(|jobs| *jobs <= 3), "{:?}", crew.jobs_by_queue());
}
