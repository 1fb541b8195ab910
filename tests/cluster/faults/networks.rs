//! Clusters on real networks: one broken link, slow links and nodes, wrong clocks, and zones.

use std::cell::Cell;
use std::rc::Rc;

use disque::bus::Message;
use disque::engine::Control;
use disque::types::Millis;

use crate::net::{Net, NodeNumber, id};
use crate::support::each;

fn cut_both_ways(net: &mut Net, one: NodeNumber, other: NodeNumber) {
    net.cut(one, other);
    net.cut(other, one);
}

#[test]
fn hello_soon_shows_which_peers_a_node_has_lost() {
    let mut net = Net::cluster(3);
    cut_both_ways(&mut net, 0, 1);
    net.run(Millis(2300));
    assert_eq!(
        [net.hello(0, id(2)).priority, net.hello(0, id(3)).priority, net.hello(2, id(1)).priority],
        [5, 1, 1]
    );
}

#[test]
fn a_coordinator_that_is_pinged_often_notices_a_partition_no_later_for_that() {
    let time_to_notice = |cut_at: u64| {
        let mut net = Net::cluster(3);
        // No worker takes these jobs, so their node keeps pinging the coordinators to which it has offered them.
        for queue in 0..cut_at / 20 {
            net.send(0, &format!("ADDJOB q{queue} x 0"));
            net.run(Millis(20));
        }
        cut_both_ways(&mut net, 0, 2);
        cut_both_ways(&mut net, 1, 2);
        let has_noticed = |_: &u64| {
            net.run(Millis(50));
            net.hello(2, id(1)).priority == 5
        };
        (50..=2300).step_by(50).find(has_noticed).expect("HELLO shows the partition")
    };
    // The next ping is half a second away on average, and has a second to be answered.
    let times = [3000, 3200, 3400, 3600, 3800].map(time_to_notice);
    assert!(times.iter().sum::<u64>() / 5 <= 1750, "{times:?}");
}

/// Returns three nodes that have run for `age`, and a job that a worker has fetched at the last one.
fn cluster_with_fetched_job(age: u64) -> (Net, String) {
    let mut net = Net::cluster(3);
    let job = net.add_job(2, "ADDJOB q x 0");
    net.call(2, "GETJOB FROM q");
    net.run(Millis(age));
    (net, job)
}

fn priorities_of_peers(net: &mut Net) -> [u8; 2] {
    [1, 2].map(|peer| net.hello(2, id(peer)).priority)
}

#[test]
fn hello_shows_a_partition_a_second_after_an_unanswered_acknowledgement() {
    each([3000, 3300, 3600, 3900], |age| {
        let (mut net, job) = cluster_with_fetched_job(age);
        [(0, 2), (2, 0), (1, 2), (2, 1)].into_iter().for_each(|(from, to)| net.buffer(from, to));
        net.send(2, &format!("ACKJOB {job}"));
        net.run(Millis(900));
        assert_eq!(priorities_of_peers(&mut net), [1, 1]);
        net.run(Millis(250));
        assert_eq!(priorities_of_peers(&mut net), [5, 5]);
        net.heal();
        net.run(Millis(200));
        assert_eq!(priorities_of_peers(&mut net), [1, 1]);
    });
}

#[test]
fn an_acknowledgement_that_one_holder_ignores_leaves_the_other_healthy() {
    let (mut net, job) = cluster_with_fetched_job(3000);
    net.freeze(0);
    net.send(2, &format!("ACKJOB {job}"));
    for _ in 0..30 {
        net.run(Millis(100));
        assert_eq!(priorities_of_peers(&mut net)[1], 1);
    }
}

#[test]
fn a_removed_node_fails_its_waiting_adds_and_shows_that_it_has_no_peers() {
    let mut net = Net::cluster(3);
    (1..3).for_each(|place| net.forget(place, id(1)));
    let client = net.send(0, "ADDJOB q x 0");
    assert!(net.await_answer(0, client, Millis(4000)).is_some_and(|answer| answer.starts_with("-NOREPL")));
    assert_eq!([net.hello(0, id(2)).priority, net.hello(0, id(3)).priority], [5, 5]);
}

#[test]
fn a_node_that_is_cut_off_refuses_the_task_of_a_package_at_once() {
    let mut net = Net::cluster(3);
    cut_both_ways(&mut net, 0, 1);
    cut_both_ways(&mut net, 0, 2);
    net.run(Millis(3300));
    assert!(net.call(0, "ADDJOB q x 5000 DEDUP disque-resend:a WINDOW 60").starts_with("-NOREPL Not enough"));
}

#[test]
fn a_task_that_is_under_way_when_its_node_is_cut_off_fails_before_its_timeout() {
    let mut net = Net::cluster(3);
    cut_both_ways(&mut net, 0, 1);
    cut_both_ways(&mut net, 0, 2);
    let task = net.send(0, "ADDJOB q x 60000 DEDUP disque-resend:a WINDOW 60");
    let plain = net.send(0, "ADDJOB q x 60000");
    assert!(net.await_answer(0, task, Millis(4200)).is_some_and(|answer| answer.starts_with("-NOREPL")));
    assert_eq!(net.await_answer(0, plain, Millis(1000)), None);
}

#[test]
fn no_job_is_taken_over_across_one_broken_link_until_its_owner_is_lost() {
    let mut net = Net::cluster(3);
    let jobs: Vec<String> = (0..10).map(|_| net.add_job(0, "ADDJOB q x 1000 RETRY 2")).collect();
    cut_both_ways(&mut net, 0, 1);
    net.run(Millis(40_000));
    for job in &jobs {
        assert_eq!(net.states(job), ["queued", "active", "active"]);
    }
    net.freeze(0);
    net.run(Millis(8000));
    for job in &jobs {
        assert_eq!(net.states(job).iter().filter(|state| *state == "queued").count(), 1);
    }
}

#[test]
fn a_worker_that_reaches_both_ends_of_a_broken_link_gets_jobs_at_once() {
    // These queues have different coordinators.
    each(0..12, |queue| {
        let mut net = Net::cluster(3);
        cut_both_ways(&mut net, 0, 1);
        net.send(1, &format!("GETJOB TIMEOUT 3000 COUNT 10 FROM q{queue}"));
        net.add_job(0, &format!("ADDJOB q{queue} x 0"));
        net.run(Millis(2500));
        for round in 0..20 {
            let worker = net.send(2, &format!("GETJOB COUNT 10 FROM q{queue}"));
            net.run(Millis(200));
            net.add_job(0, &format!("ADDJOB q{queue} x 0"));
            assert!(net.await_answer(2, worker, Millis(100)).is_some(), "round {round}");
            net.run(Millis(round % 2 * 2000));
        }
    });
}

/// Counts the bytes of bodies that replicas carry to `to`.
fn count_bodies(net: &mut Net, to: NodeNumber) -> Rc<Cell<usize>> {
    let bytes = Rc::new(Cell::new(0));
    let counter = Rc::clone(&bytes);
    net.lose = Some(Box::new(move |_, receiver, message| {
        if let Message::ReplJob { job, .. } = message
            && receiver == to
        {
            counter.set(counter.get() + job.body.len());
        }
        false
    }));
    bytes
}

#[test]
fn a_body_crosses_a_link_once_however_long_its_confirmation_takes() {
    let mut net = Net::cluster(3);
    net.enable_aof(&[0, 1, 2]);
    net.nodes[1].syncs_always = true;
    net.let_disk_hang(1, true);
    let bytes = count_bodies(&mut net, 1);
    let client = net.send(0, &format!("ADDJOB q {} 0 REPLICATE 3", "x".repeat(50_000)));
    net.run(Millis(5000));
    net.let_disk_hang(1, false);
    assert!(net.await_answer(0, client, Millis(100)).is_some_and(|answer| answer.starts_with("+D-")));
    assert_eq!(bytes.get(), 50_000);
}

#[test]
fn a_body_that_was_lost_is_sent_again() {
    let mut net = Net::cluster(2);
    let mut is_first = true;
    net.lose =
        Some(Box::new(move |_, _, message| message.name() == "REPLJOB" && std::mem::take(&mut is_first)));
    let job = net.add_job(0, &format!("ADDJOB q {} 0", "x".repeat(50_000)));
    assert_eq!(net.show(1, &job, "body").map(|body| body.len()), Some(50_000));
}

/// Adds ten jobs a second for `span`, and returns how many of the adds were slow.
fn add_for(net: &mut Net, span: Millis) -> usize {
    let (end, mut slow) = (net.now + span, 0);
    while net.now < end {
        let (began, client) = (net.now, net.send(0, "ADDJOB q x 5000"));
        let job = net.await_answer(0, client, Millis(2000)).expect("two nodes are well");
        slow += usize::from(net.now.since(began) > Millis(20));
        net.send(0, &format!("ACKJOB {}", &job[1..]));
        net.run(Millis(100));
    }
    slow
}

#[test]
fn a_node_that_is_starved_of_processor_time_slows_only_the_first_requests() {
    // A lookup of a key times out sooner than a replica does.
    for other_request in ["SHOW KEY q unknown", "QLEN q"] {
        let mut net = Net::cluster(3);
        let mut slow = Vec::new();
        for _ in 0..12 {
            net.stall(1);
            net.send(0, other_request);
            slow.push(add_for(&mut net, Millis(1500)));
            net.thaw(1);
            add_for(&mut net, Millis(300));
        }
        assert_eq!(slow[2..], [0; 10], "{other_request}: {slow:?}");
    }
}

#[test]
fn a_disk_that_keeps_stalling_slows_one_request_and_is_relied_on_again_once_it_is_well() {
    let mut net = Net::cluster(3);
    net.enable_aof(&[0, 1, 2]);
    net.nodes[1].syncs_always = true;
    let mut slow = 0;
    for _ in 0..10 {
        net.let_disk_hang(1, true);
        slow += add_for(&mut net, Millis(2000));
        net.let_disk_hang(1, false);
        slow += add_for(&mut net, Millis(5000));
    }
    assert_eq!(slow, 1);
    add_for(&mut net, Millis(11_000));
    net.let_disk_hang(1, true);
    assert_eq!(add_for(&mut net, Millis(50)), 1, "its replica is waited for again");
}

#[test]
fn a_key_is_looked_up_without_a_node_that_is_down_in_its_crash_loop() {
    let mut net = Net::cluster(3);
    net.control(1, Control::CrashLoop);
    net.run(Millis(1500));
    net.kill(1);
    net.run(Millis(10));
    let client = net.send(0, "ADDJOB q x 5000 DEDUP k");
    assert!(net.await_answer(0, client, Millis(20)).is_some_and(|answer| answer.starts_with("+D-")));
}

/// Runs for `span`, and returns how many jobs the queue `ticks` has got.
fn ticks_in(net: &mut Net, span: Millis) -> usize {
    net.run(span);
    let mut ticks = 0;
    for place in 0..net.nodes.len() {
        while let Some(job) = net.take(place, "ticks") {
            net.call(place, &format!("ACKJOB {job}"));
            ticks += 1;
        }
    }
    ticks
}

#[test]
fn calendar_times_follow_a_step_of_the_wall_clock_and_durations_do_not() {
    for ahead in [300_000, -300_000] {
        let mut net = Net::of(1);
        net.call(0, "CRON SET tick EVERY 10s QUEUE ticks BODY x");
        let delayed = net.add_job(0, "ADDJOB q x 0 DELAY 100");
        net.control(0, Control::Calendar { ahead });
        ticks_in(&mut net, Millis(1000));
        assert_eq!(ticks_in(&mut net, Millis(30_000)), 3, "{ahead}");

        let in_ten_seconds = (net.now.0 as i64 + ahead) / 1000 + 10;
        let job = net.add_job(0, &format!("ADDJOB q x 0 AT {in_ten_seconds}"));
        let paused_until = net.now.0 as i64 + ahead + 10_000;
        net.call(0, "PAUSE other out FOR 10s");
        assert!(net.call(0, "QCONF GET other pause").contains(&paused_until.to_string()));
        net.run(Millis(8000));
        assert_eq!([net.states(&job).remove(0), net.call(0, "PAUSE other state")], ["active", "+out"]);
        net.run(Millis(2100));
        assert_eq!([net.states(&job).remove(0), net.call(0, "PAUSE other state")], ["queued", "+none"]);
        assert_eq!(net.states(&delayed), ["active"]);
    }
}

#[test]
fn schedules_tick_after_a_node_has_run_an_hour_ahead() {
    for wrong in 0..3 {
        let mut net = Net::cluster(3);
        net.call(0, "CRON SET tick EVERY 10s QUEUE ticks BODY x");
        net.control(wrong, Control::Calendar { ahead: 3_600_000 });
        net.call(wrong, "QCONF SET q retry 5s");
        net.run(Millis(70_000));
        net.control(wrong, Control::Calendar { ahead: 0 });
        net.call(0, "CRON SET later EVERY 10s QUEUE ticks BODY x");
        ticks_in(&mut net, Millis(15_000));
        assert_eq!(ticks_in(&mut net, Millis(60_000)), 12, "node {wrong}");
    }
}

/// Nodes in as many zones as `zones` says, in turn.
pub fn in_zones(nodes: usize, zones: usize) -> Net {
    let mut net = Net::cluster(nodes);
    label(&mut net, zones);
    net
}

fn label(net: &mut Net, zones: usize) {
    for place in 0..net.nodes.len() {
        net.control(place, Control::Zone(format!("zone-{}", place % zones).into_bytes().into()));
    }
    net.run(Millis(3000));
}

/// In how many of the `zones` a job has replicas.
pub fn zones_of(net: &mut Net, job: &str, zones: usize) -> usize {
    let places: Vec<NodeNumber> = (0..net.nodes.len()).filter(|place| net.nodes[*place].up).collect();
    let held: Vec<NodeNumber> =
        places.into_iter().filter(|place| net.show(*place, job, "state").is_some()).collect();
    (0..zones).filter(|zone| held.iter().any(|place| place % zones == *zone)).count()
}

#[test]
fn the_replicas_of_every_kind_of_job_are_spread_over_the_zones() {
    let mut net = in_zones(9, 3);
    for number in 0..27 {
        let kinds = [
            (format!("ADDJOB q{number} x 1000"), 2..=3),
            (format!("ADDJOB q{number} x 1000 REPLICATE 2"), 2..=2),
            (format!("ADDJOB q x 1000 DEDUP key-{number}"), 3..=3),
            (format!("ADDJOB q x 1000 GROUP g{number}"), 3..=3),
            ("ADDJOB q x 1000 ASYNC".to_owned(), 3..=3),
            ("ADDJOBS q 1000 BODIES x y".to_owned(), 3..=3),
        ];
        for (add, expected) in kinds {
            let answer = net.call(number % 9, &add);
            let job = answer[answer.find("D-").expect(&answer)..][..40].to_owned();
            net.run(Millis(10));
            assert!(expected.contains(&zones_of(&mut net, &job, 3)), "{add}: {:?}", net.states(&job));
        }
    }
}

#[test]
fn jobs_from_before_the_zones_get_a_replica_in_a_second_one_and_keep_it_through_a_drain() {
    let mut net = Net::cluster(6);
    let jobs: Vec<String> =
        (0..40).map(|job| net.add_job(job % 6, "ADDJOB q x 1000 REPLICATE 2 DELAY 600")).collect();
    assert!(jobs.iter().any(|job| zones_of(&mut net, job, 2) == 1));
    label(&mut net, 2);
    net.run(Millis(10_000));
    assert!(jobs.iter().all(|job| zones_of(&mut net, job, 2) == 2));
    assert_eq!(jobs.iter().map(|job| net.holders(job)).max(), Some(3));
    assert!(net.nodes.iter().all(|node| node.engine.monitoring().replica_shortage().jobs == 0));

    net.call(1, "CLUSTER LEAVING yes");
    net.run(Millis(10_000));
    assert_eq!(net.nodes[1].engine.job_count(), 0);
    assert!(jobs.iter().all(|job| zones_of(&mut net, job, 2) == 2));
}

#[test]
fn jobs_are_accepted_while_the_other_zone_is_down_and_count_as_short_until_it_is_back() {
    let mut net = in_zones(6, 2);
    [1, 3, 5].into_iter().for_each(|place| net.freeze(place));
    net.run(Millis(20_000));
    let job = net.add_job(0, "ADDJOB q x 1000");
    net.run(Millis(10_000));
    assert_eq!(net.nodes[0].engine.monitoring().replica_shortage().jobs, 1);
    [1, 3, 5].into_iter().for_each(|place| net.thaw(place));
    net.run(Millis(30_000));
    assert_eq!(
        (zones_of(&mut net, &job, 2), net.nodes[0].engine.monitoring().replica_shortage().jobs),
        (2, 0)
    );
}

#[test]
fn a_zone_that_is_cut_off_confirms_no_job_alone_in_the_first_second() {
    let lines = ["ADDJOB q x 0", "ADDJOB q x 0 REPLICATE 2", "ADDJOBS q 0 BODIES x y"];
    for ((nodes, zones), line) in crate::support::pairs(&[(3, 2), (5, 3), (6, 2)], &lines) {
        let mut net = in_zones(nodes, zones);
        (0..nodes).filter(|place| place % zones != 0).for_each(|place| net.freeze(place));
        let mut producers = Vec::new();
        for _ in 0..18 {
            producers.push(net.send(0, line));
            net.run(Millis(50));
        }
        assert!(producers.iter().all(|producer| net.answer(0, *producer).is_none()), "{nodes}: {line}");
        net.run(Millis(1500));
        producers.push(net.send(0, line));
        net.run(Millis(5));
        for producer in producers {
            assert!(net.answer(0, producer).is_some_and(|answer| answer.contains("D-")), "{nodes}: {line}");
        }
    }
}

#[test]
fn producers_go_on_beside_a_stalled_zone_if_a_second_one_answers() {
    let mut net = in_zones(5, 3);
    [1, 4].into_iter().for_each(|place| net.stall(place));
    let began = net.now;
    let jobs = Vec::from_iter((0..20).map(|_| net.add_job(0, "ADDJOB q x 0")));
    // At worst, the first job asks both stalled nodes in turn, and the second of them is overdue after 270 ms.
    assert!(net.now.since(began) < Millis(270 + 20 * 2));
    assert!(jobs.iter().all(|job| zones_of(&mut net, job, 3) == 2));
}
