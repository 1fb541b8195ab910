//! A peer that stalls again and again, as a throttled container does, and the slow peers that must not be mistaken for one.

use disque::engine::Control;
use disque::types::Millis;

use crate::budget::sample;
use crate::net::{Net, NodeNumber, id};
use crate::support::{each, pairs};

const RUN_TIME: u64 = 30;

/// Adds jobs at node 0 for `seconds`, with `pause` milliseconds after each reply. `is_stalled` says whether a node stands
/// still at a millisecond. Returns how long each add took, and how many replicas it had at its reply.
fn add_jobs(
    net: &mut Net,
    seconds: u64,
    pause: u64,
    is_stalled: impl Fn(NodeNumber, u64) -> bool,
) -> Vec<(u64, usize)> {
    net.nodes.iter_mut().for_each(|node| node.is_audited = false);
    let (mut adds, mut producer, mut sent_at) = (Vec::new(), None, 0);
    for time in 0..seconds * 1000 {
        for place in 1..net.nodes.len() {
            match (net.nodes[place].up, is_stalled(place, time)) {
                (true, true) => net.stall(place),
                (false, false) => net.thaw(place),
                _ => {}
            }
        }
        if time == sent_at {
            producer = Some(net.send(0, "ADDJOB q x 0"));
        }
        if let Some(answer) = producer.and_then(|client| net.answer(0, client)) {
            adds.push((time - sent_at, net.holders(answer.strip_prefix('+').expect("a job"))));
            (producer, sent_at) = (None, time + pause);
        }
        net.run(Millis(1));
    }
    adds
}

fn troubled(net: &Net) -> Vec<disque::types::NodeId> {
    net.nodes[0].engine.monitoring().troubled_peers().iter().map(|peer| peer.id).collect()
}

#[test]
fn a_throttled_peer_is_avoided_within_seconds_and_used_again_when_it_recovers() {
    each(
        pairs(&[100, 200, 400, 800, 950, 1100, 1500, 3000], &sample(vec![(3, 50), (3, 20), (5, 20)])),
        |(stall, (nodes, pause))| {
            let mut net = Net::cluster(nodes);
            let calm = add_jobs(&mut net, 1, pause, |_, _| false)[0].0;
            let is_stalled = |place, time| place == 2 && time % (stall + RUN_TIME) < stall;
            let adds = add_jobs(&mut net, 25, pause, is_stalled);
            let waited: u64 = adds.iter().map(|add| add.0).filter(|took| *took > 2 * calm).sum();
            assert!(waited <= 5000, "the producer has waited for {waited} ms");
            assert_eq!(troubled(&net), [id(3)]);
            let adds = add_jobs(&mut net, 22, 200, |_, _| false);
            assert_eq!((adds.last(), troubled(&net)), (Some(&(calm, 3)), vec![]));
        },
    );
}

#[test]
fn an_add_waits_for_a_stalled_peer_only_briefly_although_a_lookup_timed_out_first() {
    let mut net = Net::cluster(3);
    net.stall(2);
    net.send(0, "ADDJOB q x 0 DEDUP a");
    net.add_job(0, "ADDJOB q x 0");
    net.run(Millis(700));
    net.thaw(2);
    net.run(Millis(1300));
    net.stall(2);
    let producer = net.send(0, "ADDJOB q x 0");
    assert!(net.await_answer(0, producer, Millis(60)).is_some());
}

#[test]
fn a_distant_peer_keeps_getting_replicas() {
    each([30, 80, 200, 400], |latency| {
        let mut net = Net::cluster(3);
        net.distant = Some((2, Millis(latency)));
        // Until pings have measured the new distance, it looks like a stall.
        add_jobs(&mut net, 6, 20, |_, _| false);
        let adds = add_jobs(&mut net, 15, 20, |_, _| false);
        assert!(adds.iter().all(|add| add.1 == 3), "{adds:?}");
    });
}

#[test]
fn peers_that_all_stall_keep_getting_replicas() {
    each(pairs(&[100, 300], &[0, 15, 60, 200]), |(stall, shift)| {
        let mut net = Net::cluster(3);
        let is_stalled = |place, time| (time + place as u64 * shift) % (2 * stall + place as u64) < stall;
        (0..4).for_each(|_| {
            add_jobs(&mut net, 5, 20, is_stalled);
            assert_eq!(troubled(&net), []);
        });
    });
}

#[test]
fn a_peer_that_stalls_now_and_then_keeps_getting_replicas() {
    each([(100, 1000), (700, 3000)], |(stall, period)| {
        let mut net = Net::cluster(3);
        let adds = add_jobs(&mut net, 15, 20, |place, time| place == 2 && time % period < stall);
        net.run(Millis(100));
        assert_eq!((net.jobs(), troubled(&net)), (3 * adds.len(), vec![]));
    });
}

/// Returns how long each of five such commands takes at node 0, one after the other.
fn durations(net: &mut Net, line: &str) -> Vec<u64> {
    let timed = |_| {
        let began = net.now;
        let answer = net.call_within(0, line, Millis(2000));
        assert!(!answer.starts_with('-'), "{answer}");
        net.now.since(began).0
    };
    (0..5).map(timed).collect()
}

#[test]
fn only_the_first_add_waits_for_a_stalled_peer_and_only_briefly() {
    let lines = ["ADDJOB q x 0", "ADDJOBS q 0 BODIES a b c", "ADDJOB topic x 0"];
    each(pairs(&[3, 5], &lines), |(nodes, line)| {
        let mut net = Net::cluster(nodes);
        net.call_ok(0, "QBIND topic q");
        net.run(Millis(1000));
        let calm = durations(&mut net, line)[0];
        net.stall(2);
        let took = durations(&mut net, line);
        assert!(took.iter().sum::<u64>() <= 5 * calm + 130, "{took:?}, and {calm} without the stall");
        net.thaw(2);
        net.run(Millis(100));
        let job = net.add_job(0, "ADDJOB q x 0");
        assert_eq!(net.holders(&job), 3);
    });
}

#[test]
fn only_the_first_add_with_sync_waits_for_a_frozen_peer_and_only_briefly() {
    let lines = ["ADDJOB q x 0 SYNC", "ADDJOBS q 0 SYNC BODIES a b c", "ADDJOB topic x 0 SYNC"];
    each(pairs(&[3, 5], &lines), |(nodes, line)| {
        let mut net = Net::cluster(nodes);
        net.enable_aof(&Vec::from_iter(0..nodes));
        net.call_ok(0, "QBIND topic q");
        net.run(Millis(1000));
        let calm = durations(&mut net, line)[0];
        net.stall(2);
        // The rounds last until the peer has been declared failed.
        let mut delay = 0;
        for _ in 0..40 {
            delay += durations(&mut net, line).iter().map(|took| took.saturating_sub(calm)).sum::<u64>();
            net.run(Millis(450));
        }
        assert!(delay <= 200, "{delay} ms");
    });
}

#[test]
fn an_add_with_sync_waits_for_the_slow_fsync_of_a_healthy_peer() {
    let mut net = Net::cluster(3);
    net.enable_aof(&[0, 1, 2]);
    for _ in 0..10 {
        net.let_disk_hang(2, true);
        let producer = net.send(0, "ADDJOB q x 0 SYNC");
        net.run(Millis(600));
        assert_eq!(net.answer(0, producer), None);
        net.let_disk_hang(2, false);
        assert!(net.await_answer(0, producer, Millis(5)).is_some_and(|answer| answer.starts_with("+D-")));
    }
    assert_eq!(troubled(&net), []);
}

#[test]
fn a_job_gets_its_third_replica_from_a_spare_node_while_a_peer_is_overdue() {
    let mut net = Net::cluster(4);
    net.stall(2);
    for _ in 0..10 {
        let job = net.add_job(0, "ADDJOB q x 0");
        assert!([0, 1, 3].into_iter().all(|place| net.show(place, &job, "state").is_some()));
    }
}

#[test]
fn a_job_that_demands_three_replicas_waits_for_an_overdue_peer() {
    each([("REPLICATE 3", 2), ("REPLICATE 3 SYNC", 2), ("SYNC", 3), ("", 3)], |(option, minimum)| {
        let mut net = Net::cluster(3);
        net.enable_aof(&[0, 1, 2]);
        net.run(Millis(2000));
        net.stall(2);
        net.call_within(0, "ADDJOB q x 0", Millis(100));
        net.set_default_replicate_min(0, minimum);
        let producer = net.send(0, format!("ADDJOB q x 0 {option}").trim());
        assert_eq!(net.await_answer(0, producer, Millis(400)), None);
        net.thaw(2);
        assert!(net.await_answer(0, producer, Millis(100)).is_some_and(|answer| answer.starts_with("+D-")));
    });
}

#[test]
fn a_peer_that_stalls_halfway_through_a_pipeline_is_not_waited_for() {
    let mut net = Net::cluster(3);
    net.distant = Some((2, Millis(10)));
    net.run(Millis(3000));
    net.send(0, "ADDJOB q first 0");
    net.run(Millis(8));
    let producer = net.send(0, "ADDJOB q second 0");
    // The other peer has confirmed both jobs by the time at which this one confirms the first.
    net.run(Millis(6));
    net.stall(2);
    assert!(net.await_answer(0, producer, Millis(200)).is_some());
}

#[test]
fn little_waits_for_an_overdue_peer_and_repair_sends_it_the_rest() {
    const BODY: usize = 20_000;
    each(["ADDJOB q # 0", "ADDJOBS q 0 BODIES #"], |line| {
        let mut net = Net::cluster(3);
        net.nodes[0].settings.maxmemory = 32 << 20;
        net.control(0, Control::Settings(net.nodes[0].settings.clone()));
        net.stall(2);
        let began = net.now;
        (0..100).for_each(|_| _ = net.call(0, &line.replace('#', &"x".repeat(BODY))));
        assert!(net.now.since(began) < Millis(300), "the producer goes on");
        net.thaw(2);
        let buffered = net.nodes[2].engine.job_count() * BODY;
        assert!((BODY..300_000).contains(&buffered), "{buffered}");
        net.run(Millis(700));
        let reported = net.nodes[0].engine.monitoring().replica_shortage().jobs;
        assert_eq!(reported as usize, 100 - buffered / BODY);
        let adds = add_jobs(&mut net, 4, 100, |_, _| false);
        assert_eq!((adds[1].1, net.jobs()), (3, 3 * (100 + adds.len())));
    });
}

#[test]
fn async_jobs_and_dead_letters_do_not_pile_up_for_a_stalled_peer() {
    each([" ASYNC", ""], |option| {
        let mut net = Net::cluster(3);
        net.nodes[0].settings.maxmemory = 32 << 20;
        net.control(0, Control::Settings(net.nodes[0].settings.clone()));
        net.stall(2);
        for _ in 0..100 {
            let job = net.add_job(0, &format!("ADDJOB q {} 0{option}", "x".repeat(20_000)));
            option.is_empty().then(|| net.call(0, &format!("NACK {job} DEAD")));
            net.run(Millis(5));
        }
        net.thaw(2);
        assert!(net.nodes[2].engine.job_count() < 30, "{}", net.nodes[2].engine.job_count());
        net.run(Millis(5000));
        assert_eq!(net.jobs(), 300);
    });
}

#[test]
fn a_peer_whose_link_was_lost_gets_its_ends_and_results_in_small_batches() {
    const RESULT: usize = 20_000;
    // After a stall of two seconds, the peer also asks for its ends at its start barrier.
    each([Millis(100), Millis(3000)], |stall| {
        let mut net = Net::cluster(2);
        net.nodes[0].settings.maxmemory = 32 << 20;
        net.control(0, Control::Settings(net.nodes[0].settings.clone()));
        let jobs = [(); 200].map(|()| net.add_job(0, "ADDJOB q x 0 KEEP 1h"));
        net.stall(1);
        net.cut_link(0, 1);
        jobs.iter().for_each(|job| _ = net.call(0, &format!("ACKJOB {job} RESULT {}", "r".repeat(RESULT))));
        net.run(stall);
        net.heal();
        net.thaw(1);
        let mut most = 0;
        for _ in 0..5000 {
            let before = net.nodes[0].bytes_sent;
            net.run(Millis(1));
            most = most.max(net.nodes[0].bytes_sent - before);
        }
        assert!((RESULT..500_000).contains(&most), "{most} bytes in a millisecond");
        assert_eq!(net.jobs(), 0);
        assert!(jobs.iter().all(|job| net.call(1, &format!("WAITJOB TIMEOUT 10 {job}")).len() > RESULT));
    });
}
