//! What goes wrong in the middle of something else: nodes forgotten while a producer waits, acknowledgements where nobody
//! expects them, nodes that come back without their jobs.

use std::borrow::Cow;

use disque::bus::{Message, Notice};
use disque::types::{BodyArg, Ctime, Extras, JobId, JobImage, Millis, NodeId, Span32, UnixMillis};

use crate::budget::sized;
use crate::clients::job_in;
use crate::net::{Net, id};

#[test]
fn a_node_may_be_forgotten_while_a_producer_waits_for_its_copy() {
    let mut net = Net::cluster(4);
    net.set_short_of_memory(2, true);
    net.set_short_of_memory(3, true);
    let client = net.send(0, "ADDJOB q hello 0 REPLICATE 3");
    net.run(Millis(300));
    net.kill(2);
    net.forget(0, id(3));
    net.run(Millis(5_000));
    net.set_short_of_memory(3, false);
    let answer = net.await_answer(0, client, Millis(5_000)).expect("the fourth node keeps the third copy");
    let job = job_in(answer.trim_start_matches('+')).expect("an ID");
    assert_eq!(net.show(0, &job, "nodes-delivered"), Some("3".to_owned()));
}

#[test]
fn an_acknowledgement_at_the_node_whose_producer_waits_answers_the_producer() {
    // In RC1 the producer never gets its ID.
    let mut net = Net::cluster(3);
    net.set_short_of_memory(2, true);
    let client = net.send(0, "ADDJOB q hello 0 REPLICATE 3 RETRY 1");
    net.run(Millis(3_000));
    assert_eq!(net.take(1, "q"), None, "the job does not exist before it has its replicas");
    let job = job_in(&net.call(1, "JSCAN 0 BUSYLOOP REPLY all")).expect("node 1 has a replica");
    net.call(1, &format!("ENQUEUE {job}"));
    assert_eq!(net.take(1, "q"), Some(job.clone()));
    assert_eq!(net.call(0, &format!("ACKJOB {job}")), ":1");
    assert_eq!(net.await_answer(0, client, Millis(1000)), Some(format!("+{job}")));
    net.run(Millis(10_000));
    assert_eq!(net.jobs(), 0);
}

#[test]
fn an_ack_placeholder_is_dropped_by_setack_but_not_by_other_notices() {
    let notices = [
        (Notice::SetAck { nodes_known: 2, digest: 0, done: false }, false),
        (Notice::SetAck { nodes_known: 2, digest: 77, done: true }, false),
        (Notice::GotJob, true),
        (Notice::WillQueue, true),
    ];
    for (notice, stays) in notices {
        let mut net = Net::cluster(3);
        net.kill(1);
        net.call(2, "ACKJOB D-01234567-abcdefghijklmnopqrstuvwx-05a1");
        net.run(Millis(10));
        assert_eq!(net.nodes[2].engine.job_count(), 1, "the dead may know it");
        let job = JobId::parse(b"D-01234567-abcdefghijklmnopqrstuvwx-05a1").expect("an ID");
        let (header, from) = (net.nodes[0].engine.header(), net.nodes[0].ip);
        net.inject(2, from, &header, Message::Notice { job, notice });
        assert_eq!(net.nodes[2].engine.job_count(), usize::from(stays), "{notice:?}");
    }
}

#[test]
fn a_delay_counts_from_the_command_and_not_from_the_copies() {
    let mut net = Net::cluster(2);
    net.set_short_of_memory(1, true);
    let begin = net.now;
    let client = net.send(0, "ADDJOB q hello 0 REPLICATE 2 TTL 10 DELAY 9 RETRY 60");
    net.run(Millis(3_000));
    net.set_short_of_memory(1, false);
    assert!(net.await_answer(0, client, Millis(1000)).is_some());
    net.run_until(Millis(9_000), |net| net.take(0, "q").is_some()).expect("it is delivered in its life");
    assert!(net.now.since(begin) <= Millis(9_010), "{:?}", net.now.since(begin));
}

#[test]
fn a_client_that_waited_before_there_was_a_cluster_is_served_by_it() {
    let mut net = Net::of(2);
    let client = net.send(1, "GETJOB FROM q");
    let job = net.add_job(0, "ADDJOB q hello 0 REPLICATE 1");
    net.run(Millis(1000));
    net.meet(0, 1);
    let answer = net.await_answer(1, client, Millis(3_000)).expect("it is served");
    assert_eq!(job_in(&answer), Some(job));
}

#[test]
fn non_member_holders_do_not_fill_the_node_table() {
    let mut net = Net::cluster(2);
    // Three clusters of jobs whose holders nobody here knows.
    for round in 0..5 {
        for stranger in 0..8 {
            let node = id(1000 + round * 8 + stranger);
            let job = copy_of_job(round * 8 + stranger, net.now + Millis(60_000), vec![id(1), node]);
            let (header, from) = (net.nodes[0].engine.header(), net.nodes[0].ip);
            net.inject(1, from, &header, Message::ReplJob { job, no_reply: true });
        }
        assert_eq!(net.nodes[1].engine.job_count(), 8, "round {round}");
        net.run(Millis(70_000));
        assert_eq!(net.nodes[1].engine.job_count(), 0, "their lives are over");
    }
    // There is room for as many members as ever.
    (1..63).for_each(|n| {
        let node = net.add_node(n + 10, disque::engine::EngineSettings::default());
        net.meet(node, 1);
    });
    net.run(Millis(sized(200, 20_000)));
    assert_eq!(net.members(1).len(), 63);
}

#[test]
fn an_ack_stops_waiting_for_a_non_member_that_a_peer_has_forgotten() {
    let mut net = Net::cluster(2);
    net.kill(1);
    net.forget(0, id(2));
    let newcomer = net.add_node(3, disque::engine::EngineSettings::default());
    net.meet(newcomer, 0);
    net.run(Millis(2000));
    let job = copy_of_job(0, net.now + Millis(3_600_000), vec![id(2)]);
    let (ack, header, from) = (format!("ACKJOB {}", job.id), net.nodes[0].engine.header(), net.nodes[0].ip);
    net.inject(newcomer, from, &header, Message::ReplJob { job, no_reply: true });
    assert_eq!(net.call(newcomer, &ack), ":1");
    net.run(Millis(70_000));
    assert_eq!(net.nodes[newcomer].engine.job_count(), 0);
}

/// A copy of a job that an unknown number of nodes may hold.
fn copy_of_job(number: usize, expires_at: UnixMillis, nodes: Vec<NodeId>) -> JobImage<'static> {
    let mut random = [7; 18];
    random[..8].copy_from_slice(&number.to_be_bytes());
    JobImage {
        id: JobId::new([1, 2, 3, 4], random, Millis(60_000), true),
        state: 1,
        flags: 0,
        replicate: 2,
        expires_at,
        ctime: Ctime(number as u64),
        delay: Span32::ZERO,
        retry: Span32::new(Millis(600_000)),
        nacks: 0,
        additional_deliveries: 0,
        queue: Cow::Borrowed(b"q"),
        body: BodyArg::Owned(b"hello".to_vec()),
        nodes: Cow::Owned(nodes),
        extras: Extras::NONE,
    }
}

#[test]
fn a_lease_dequeues_the_job_on_the_other_side_of_a_healed_partition() {
    let mut net = Net::cluster(2);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 30");
    assert_eq!(net.take(0, "q"), Some(job.clone()));
    net.cut(0, 1);
    net.cut(1, 0);
    net.run(Millis(29_000));
    assert_eq!(net.call(0, &format!("WORKING {job}")), ":30");
    net.run(Millis(3_000));
    assert_eq!(net.states(&job), ["active", "queued"], "the other half did not hear");
    net.heal();
    net.run(Millis(10_000));
    assert_eq!(net.states(&job), ["active", "active"], "the worker still has it");
}

#[test]
fn a_retry_of_milliseconds_makes_no_duplicates_while_the_job_waits() {
    for retry in ["1ms", "10ms", "100ms"] {
        let mut net = Net::cluster(3);
        let job = net.add_job(0, &format!("ADDJOB q hello 1000 REPLICATE 3 RETRY {retry}"));
        for _ in 0..300 {
            net.run(Millis(97));
            assert_eq!(net.states(&job), ["queued", "active", "active"], "RETRY {retry}");
        }
        assert_eq!(net.show(0, &job, "additional-deliveries"), Some("0".to_owned()));
    }
}

#[test]
fn an_asynchronous_job_that_nobody_else_takes_is_kept_where_it_was_added() {
    // RC1 returns an ID and keeps nothing when all nodes are above 75 % of their memory.
    let mut net = Net::cluster(3);
    (0..3).for_each(|place| net.set_short_of_memory(place, true));
    for line in [
        "ADDJOB q hello 0 REPLICATE 1 RETRY 60 ASYNC",
        "ADDJOB q hello 0 REPLICATE 2 RETRY 60 ASYNC",
        "ADDJOB q hello 0 REPLICATE 1 RETRY 0 ASYNC",
    ] {
        let job = net.add_job(0, line);
        net.run(Millis(5_000));
        assert_eq!(net.take(0, "q"), Some(job), "{line}");
    }
}

#[test]
fn a_node_that_is_back_without_its_jobs_gets_copies_again() {
    let mut net = Net::cluster(3);
    let jobs: Vec<String> =
        (0..10).map(|_| net.add_job(0, "ADDJOB q hello 1000 REPLICATE 3 RETRY 600")).collect();
    let taken = net.take(0, "q").expect("one is with a worker");
    let delayed = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 3 RETRY 600 DELAY 900");
    // One after the other is restarted, as for an upgrade; none has a disk for jobs.
    net.kill(1);
    net.run(Millis(200));
    net.restart(1);
    net.run(Millis(5_000));
    for job in jobs.iter().chain([&taken, &delayed]) {
        assert_eq!(net.holders(job), 3, "{:?}", net.states(job));
    }
}

#[test]
fn evicted_acknowledgements_are_remembered_for_a_while() {
    // In RC1 whoever was away delivers the job again.
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 3 RETRY 30");
    for place in [0, 1] {
        net.cut(place, 2);
        net.cut(2, place);
    }
    assert_eq!(net.call(0, &format!("ACKJOB {job}")), ":1");
    net.run(Millis(1_000));
    for place in [0, 1] {
        net.set_short_of_memory(place, true);
        net.control(place, disque::engine::Control::ShellMemory(1 << 20));
        net.call(place, "QLEN q");
        assert_eq!(net.nodes[place].engine.job_count(), 0, "it is evicted");
    }
    net.heal();
    net.run(Millis(50_000));
    assert_eq!(net.take(2, "q"), None);
    assert_eq!(net.jobs(), 0);
}

#[test]
fn the_half_ttl_limit_of_working_ignores_clock_skew() {
    // RC1 compares its clock with that of the node that made the job.
    for ahead in [0, 1] {
        let mut net = Net::of(2);
        net.nodes[ahead].skew = Millis(600_000);
        net.meet(0, 1);
        net.run(Millis(10_000));
        let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 60 TTL 600");
        net.run(Millis(290_000));
        assert_eq!(net.call(1, &format!("WORKING {job}")), ":60", "clock {ahead} is ahead");
        net.run(Millis(20_000));
        assert!(net.call(1, &format!("WORKING {job}")).starts_with("-TOOLATE"), "clock {ahead} is ahead");
    }
}

#[test]
fn a_pending_addjob_succeeds_when_its_node_starts_leaving() {
    // RC1 refuses the job, although it was about to be copied.
    let mut net = Net::cluster(3);
    net.set_short_of_memory(2, true);
    let client = net.send(0, "ADDJOB q hello 0 REPLICATE 3 RETRY 60");
    net.run(Millis(200));
    assert_eq!(net.call(0, "CLUSTER LEAVING yes"), "+OK");
    net.set_short_of_memory(2, false);
    assert!(net.await_answer(0, client, Millis(2_000)).is_some_and(|answer| answer.starts_with("+D-")));
}

#[test]
fn jobs_that_came_from_elsewhere_are_delivered_in_the_order_of_their_creation() {
    let mut net = Net::cluster(2);
    let old: Vec<String> = (0..3).map(|_| net.add_job(0, "ADDJOB q old 0 REPLICATE 1 RETRY 600")).collect();
    net.run(Millis(10));
    let young = net.add_job(1, "ADDJOB q young 0 REPLICATE 1 RETRY 600");
    net.call(0, "CLUSTER LEAVING yes");
    net.run(Millis(2_000));
    assert_eq!(net.call(1, "QLEN q"), ":4");
    let taken: Vec<String> = std::iter::from_fn(|| net.take(1, "q")).collect();
    assert_eq!(taken, [&old[..], &[young]].concat());
}

#[test]
fn the_job_lifecycle_and_pauses_work_with_rc1_peers() {
    for rc1 in [1, 2] {
        let mut net = Net::cluster(3);
        net.turn_rc1(rc1, true);
        // Consumed elsewhere, given back, worked on, and acknowledged where it was consumed.
        let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 5");
        let client = net.send(rc1, "GETJOB TIMEOUT 20000 FROM q");
        let answer = net.await_answer(rc1, client, Millis(20_000)).expect("it is served");
        assert_eq!(job_in(&answer), Some(job.clone()));
        assert_eq!(net.call(rc1, &format!("NACK {job}")), ":1");
        assert_eq!(net.take(rc1, "q"), Some(job.clone()));
        for _ in 0..4 {
            net.run(Millis(3_000));
            assert_eq!(net.call(rc1, &format!("WORKING {job}")), ":5");
            assert!((0..3).all(|place| net.take(place, "q").is_none()));
        }
        assert_eq!(net.call(rc1, &format!("ACKJOB {job}")), ":1");
        net.run(Millis(20_000));
        assert_eq!(net.jobs(), 0, "RC1 at {rc1}: {:?}", net.states(&job));
        // Pausing everywhere.
        assert_eq!(net.call(0, "PAUSE p in bcast"), "+in");
        net.run(Millis(10));
        assert!(net.call(rc1, "ADDJOB p hello 0 REPLICATE 1").starts_with("-PAUSED"));
    }
}

#[test]
fn traffic_about_a_twice_delivered_job_does_not_grow() {
    // Two workers hold one job at two nodes, each sure that it is his; and nobody acknowledges anything.
    let mut net = Net::cluster(2);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 2");
    net.cut(0, 1);
    net.cut(1, 0);
    net.run(Millis(5_000));
    assert_eq!([net.take(0, "q"), net.take(1, "q")], [Some(job.clone()), Some(job.clone())]);
    net.heal();
    let mut last = None;
    for _ in 0..5 {
        net.delivered.clear();
        net.run(Millis(60_000));
        let said: usize = ["WILLQUEUE", "QUEUED", "WORKING", "HOLDERS", "REPLJOB", "GOTJOB"]
            .iter()
            .filter_map(|name| net.delivered.get(name))
            .sum();
        assert!(said < 150 && last.is_none_or(|last| said <= last + 20), "{said}, before {last:?}");
        last = Some(said);
    }
    assert_eq!(net.states(&job).iter().filter(|state| *state == "queued").count(), 1, "it comes back, once");
}

#[test]
fn a_delayed_enqueue_of_a_delivered_at_most_once_job_causes_no_busy_loop() {
    let mut net = Net::cluster(2);
    let text = net.add_job(0, "ADDJOB q hello 0 REPLICATE 1 RETRY 0");
    assert_eq!(net.take(0, "q"), Some(text.clone()));
    let job = JobId::parse(text.as_bytes()).expect("an ID");
    let (header, from) = (net.nodes[1].engine.header(), net.nodes[1].ip);
    let notice = Notice::Enqueue { delay: Span32::new(Millis(2_000)) };
    net.inject(0, from, &header, Message::Notice { job, notice });
    net.skip(Millis(3_000));
    let engine = &mut net.nodes[0].engine;
    for _ in 0..20 {
        engine.advance(net.now, &mut disque::engine::Effects::new());
    }
    assert!(engine.next_deadline().is_some_and(|at| at > net.now), "there is nothing more to do now");
    assert_eq!(net.take(0, "q"), None);
}
