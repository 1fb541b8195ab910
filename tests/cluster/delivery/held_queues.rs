//! Queues that wait for their limits cost nothing, and deliver as soon as the limits allow.

use disque::engine::{ClientId, Control};
use disque::types::Millis;

use crate::budget::sized;
use crate::crew::Crew;
use crate::net::{Net, NodeNumber};
use crate::support::{each, pairs};

const PATTERN: &str = "GETJOB TIMEOUT 500 FROM PATTERN api.*";
/// What three nodes may send in a second while nothing is deliverable.
const MAX_MESSAGES: usize = 300;

fn cluster(nodes: usize, limit: &str) -> Net {
    let mut net = if nodes == 1 { Net::of(1) } else { Net::cluster(nodes) };
    net.call_ok(0, &format!("QCONF SET api.* {limit}"));
    net.run(Millis(1000));
    net
}

/// Adds `jobs` jobs to each of so many queues, at the given nodes in turn. Audits would take too long from then on.
fn fill(net: &mut Net, queues: usize, jobs: usize, places: &[NodeNumber]) {
    net.nodes.iter_mut().for_each(|node| node.is_audited = queues <= 50);
    for (queue, place) in (0..queues).zip(places.iter().cycle()) {
        net.send(
            *place,
            &format!("ADDJOBS api.{queue} 1000 REPLICATE 1 RETRY 7200 BODIES{}", " x".repeat(jobs)),
        );
    }
}

fn naming(queues: usize) -> String {
    format!("GETJOB TIMEOUT 500 FROM{}", String::from_iter((0..queues).map(|queue| format!(" api.{queue}"))))
}

fn messages_per_second(net: &mut Net, crew: &mut Crew, seconds: usize) -> usize {
    net.delivered.clear();
    crew.run(net, Millis::from_secs(seconds as u64));
    let rate = net.delivered.values().sum::<usize>() / seconds;
    println!("{rate} messages a second: {:?}", net.delivered);
    rate
}

/// Lets workers at two nodes take the one job that each queue's limit allows.
fn hold(net: &mut Net, queues: usize, fetch: &str) -> Crew {
    let mut crew = Crew::at(&[0, 1], fetch);
    crew.keeps_jobs = true;
    let limit = Millis(2000 + 5 * queues as u64);
    let time = crew.run_until(net, limit, |crew| crew.deliveries.len() >= queues);
    assert!(time.is_some(), "{} of {queues} queues have delivered", crew.deliveries.len());
    crew.run(net, Millis(5000));
    crew
}

#[test]
fn pattern_workers_beside_held_queues_cause_few_messages() {
    let queues = sized(600, 30_000);
    each(pairs(&["rate 1/h", "in-flight 1"], &[&[0, 1][..], &[0, 1, 2], &[2]]), |(limit, places)| {
        let mut net = cluster(3, limit);
        fill(&mut net, queues, 12, places);
        let mut crew = hold(&mut net, queues, PATTERN);
        assert!(messages_per_second(&mut net, &mut crew, 10) <= MAX_MESSAGES);
        assert_eq!(crew.deliveries.len(), queues);
        for place in 0..3 {
            net.send(place, &format!("ADDJOB api.new{place} x 0"));
            assert!(
                crew.run_until(&mut net, Millis(10), |crew| crew.deliveries.len() > queues + place).is_some()
            );
        }
    });
}

#[test]
fn workers_that_name_held_queues_cause_few_messages() {
    let queues = sized(150, 1000);
    each(
        pairs(&["rate 1/h", "in-flight 1"], &[(2, &[0][..]), (12, &[0, 1, 2])]),
        |(limit, (jobs, places))| {
            let mut net = cluster(3, limit);
            fill(&mut net, queues, jobs, places);
            let mut crew = hold(&mut net, queues, &naming(queues));
            assert!(messages_per_second(&mut net, &mut crew, 5) <= MAX_MESSAGES * queues / 1000);
            assert_eq!(crew.deliveries.len(), queues);
        },
    );
}

#[test]
fn thousands_of_queues_reach_their_rates() {
    let (queues, seconds) = sized((300, 20), (3000, 60));
    each([&[0, 1, 2][..], &[2]], |places| {
        let mut net = cluster(3, "rate 12/m");
        fill(&mut net, queues, 15, places);
        let mut crew = Crew::at(&[0, 1], PATTERN);
        crew.run(&mut net, Millis(5000));
        crew.deliveries.clear();
        crew.run(&mut net, Millis::from_secs(seconds as u64));
        let share = 100 * crew.deliveries.len() / (queues * seconds / 5);
        println!("{share}% of the rates");
        assert!(share >= 95, "{share}%");
        assert!(crew.jobs_by_queue().values().all(|jobs| *jobs <= seconds / 5 + 1));
    });
}

#[test]
fn quick_workers_wait_no_round_trip_for_each_permit_of_a_slow_rate() {
    each([&[0, 1, 2][..], &[2]], |places| {
        let mut net = cluster(3, "rate 1/h");
        fill(&mut net, 600, 6, places);
        let time =
            Crew::at(&[0, 1], PATTERN).run_until(&mut net, Millis(300), |crew| crew.deliveries.len() == 600);
        assert!(time.is_some());
    });
}

#[test]
fn a_permit_that_waits_for_a_worker_who_has_left_goes_to_another_node() {
    let mut net = cluster(3, "rate 1/h");
    fill(&mut net, 200, 2, &[2]);
    let mut crew = Crew::at(&[0], PATTERN);
    crew.run_until(&mut net, Millis(1000), |crew| crew.deliveries.len() >= 100).expect("half of the queues");
    crew.dismiss(&mut net);
    crew.hire(1, PATTERN, Millis(0));
    crew.run(&mut net, Millis(1000));
    assert_eq!((crew.deliveries.len(), crew.jobs_by_queue().len()), (200, 200));
}

#[test]
fn many_queues_with_a_fast_rate_reach_it() {
    each(pairs(&[1, 3], &[0, 5]), |(nodes, job_time)| {
        let mut net = cluster(nodes, "rate 20/s");
        fill(&mut net, 40, 130, &[nodes - 1]);
        net.nodes.iter_mut().for_each(|node| node.is_audited = false);
        let mut crew = Crew::default();
        (0..12).for_each(|_| crew.hire(0, PATTERN, Millis(job_time)));
        crew.run(&mut net, Millis(5000));
        let jobs = crew.jobs_by_queue();
        assert!(jobs.len() == 40 && jobs.values().all(|jobs| (95..=103).contains(jobs)), "{jobs:?}");
    });
}

#[test]
fn a_parked_queue_wakes_at_once_when_its_limit_allows_a_job() {
    let causes = [
        ("in-flight 1", "ACKJOB #"),
        ("in-flight 1", "QCONF SET api.* in-flight 2"),
        ("in-flight 1", "QCONF DEL api.* in-flight"),
        ("rate 1/h", "QCONF SET api.* rate 2/h"),
        ("rate 1/h", "QCONF DEL api.* rate"),
    ];
    each(pairs(&causes, &[(1, 0), (3, 0), (3, 1), (3, 2)]), |((limit, cause), (nodes, place))| {
        for fetch in [PATTERN, &naming(2)] {
            let mut net = cluster(nodes, limit);
            fill(&mut net, 1, 2, &[0]);
            let mut crew = Crew::at(&[0], fetch);
            crew.keeps_jobs = true;
            crew.run(&mut net, Millis(1200));
            // The worker may move to another node, while the job stays parked.
            crew.dismiss(&mut net);
            crew.hire(place, fetch, Millis(0));
            crew.run(&mut net, Millis(1200));
            assert_eq!(crew.deliveries.len(), 1);
            net.send(0, &cause.replace('#', &crew.deliveries[0].id));
            let limit = Millis(if place == 0 { 5 } else { 12 });
            assert!(crew.run_until(&mut net, limit, |crew| crew.deliveries.len() == 2).is_some(), "{fetch}");
        }
    });
}

#[test]
fn parked_queues_wake_after_their_coordinator_has_changed_or_restarted() {
    each(["stop", "crash", "restart", "freeze"], |fault| {
        let mut net = cluster(3, "in-flight 1");
        fill(&mut net, 12, 2, &[0]);
        let mut crew = Crew::at(&[0], PATTERN);
        crew.keeps_jobs = true;
        crew.run(&mut net, Millis(3000));
        match fault {
            "stop" => net.stop(2),
            "freeze" => net.freeze(2),
            _ => net.kill(2),
        }
        (fault == "restart").then(|| net.restart(2));
        let ids = Vec::from_iter(crew.deliveries.iter().map(|job| &*job.id));
        net.send(0, &format!("ACKJOB {}", ids.join(" ")));
        assert!(crew.run_until(&mut net, Millis(8000), |crew| crew.deliveries.len() == 24).is_some());
    });
}

/// A coordinator closes the account of a node that it has lost, and with it the standing requests.
#[test]
fn standing_requests_outlast_an_absence_of_either_node() {
    let faults = pairs(&["stall", "freeze", "cut off", "mute"], &[2200, 2600, 3500, 20_000]);
    each(pairs(&Vec::from_iter(faults), &[0, 2]), |((fault, millis), absent)| {
        let mut net = cluster(3, "rate 2/m");
        // The first jobs go to another node, so that node 0 is refused its permits.
        fill(&mut net, 12, 1, &[1]);
        assert!((0..12).all(|queue| net.take(1, &format!("api.{queue}")).is_some()));
        fill(&mut net, 12, 1, &[0]);
        let mut crew = Crew::at(&[0], "GETJOB FROM PATTERN api.*");
        crew.run(&mut net, Millis(1000));
        assert!(crew.deliveries.is_empty());
        match fault {
            "stall" => net.stall(absent),
            "freeze" => net.freeze(absent),
            "cut off" => net.cut_off(absent),
            _ => (0..3).for_each(|other| net.cut(absent, other)),
        }
        net.run(Millis(millis));
        net.heal();
        net.thaw(absent);
        // A server reports each stall to its engine. A short one without that report stands for delayed messages.
        if fault == "freeze" || (fault, millis) == ("stall", 20_000) {
            net.control(absent, Control::Stalled(Millis(millis)));
        }
        net.run(Millis(34_000 - millis));
        crew.run_until(&mut net, Millis(1000), |crew| crew.deliveries.len() == 12);
        assert_eq!(crew.deliveries.len(), 12);
    });
}

#[test]
fn a_permit_that_wakes_a_queue_without_a_worker_is_neither_lost_nor_hoarded() {
    each(0..3, |place| {
        let mut net = cluster(3, "rate 6/m");
        let other = (place + 1) % 3;
        fill(&mut net, 1, 1, &[other]);
        assert!(net.take(other, "api.0").is_some());
        fill(&mut net, 1, 3, &[place]);
        assert_eq!(net.call(place, PATTERN), "*-1");
        net.run(Millis(11_000));
        let mut crew = Crew::at(&[place, place], PATTERN);
        crew.run(&mut net, Millis(5));
        assert_eq!(crew.deliveries.len(), 1);
        crew.run(&mut net, Millis(9500));
        assert_eq!(crew.deliveries.len(), 1);
    });
}

#[test]
fn queues_that_have_woken_deliver_their_oldest_jobs_first() {
    each([1, 3], |nodes| {
        let mut net = cluster(nodes, "rate 1/s");
        for queue in (0..40).chain((0..40).rev()) {
            net.add_job(0, &format!("ADDJOB api.{queue} x 0"));
        }
        let fetch_all =
            |net: &mut Net| Vec::from_iter((0..40).map(|_| net.fetch(0, "FROM PATTERN api.*").queue));
        let names = Vec::from_iter((0..40).map(|queue| format!("api.{queue}")));
        assert_eq!(fetch_all(&mut net), names);
        net.run(Millis(2000));
        assert_eq!(fetch_all(&mut net), Vec::from_iter(names.into_iter().rev()));
    });
}

#[test]
fn a_worker_that_acknowledges_a_job_gets_the_next_of_its_first_queue() {
    each(0..3, |place| {
        let mut net = cluster(3, "in-flight 1");
        fill(&mut net, 1, 2, &[place]);
        net.call_ok(place, "ADDJOBS low 1000 BODIES a b");
        let first = net.fetch(place, "FROM api.0 low");
        assert_eq!(net.fetch(place, "FROM api.0 low").queue, "low");
        net.run(Millis(100));
        net.send(place, &format!("ACKJOB {}", first.id));
        assert_eq!(net.fetch(place, "FROM api.0 low").queue, "api.0");
    });
}

#[test]
fn statistics_show_the_limit_and_the_workers_of_a_parked_queue() {
    each(pairs(&["rate 1/h", "in-flight 1"], &[(1, 2), (3, 2), (3, 40)]), |(limit, (nodes, queues))| {
        let mut net = cluster(nodes, limit);
        fill(&mut net, queues, 3, &[0]);
        let mut crew = Crew::at(&[0, 0], "GETJOB FROM PATTERN api.*");
        crew.keeps_jobs = true;
        crew.hire(0, "GETJOB FROM api.0", Millis(0));
        crew.run(&mut net, Millis(3000));
        for queue in 0..queues {
            let mut field =
                |command, name| net.field_of(0, &format!("QSTAT api.{queue}{command}"), name).unwrap();
            let workers = if queue == 0 { "3" } else { "2" };
            assert_eq!(
                [field("", "held-by"), field("", "blocked"), field(" GLOBAL", "blocked")],
                ["limits", workers, workers]
            );
        }
        crew.dismiss(&mut net);
        assert_eq!(net.field_of(0, "QSTAT api.1", "blocked").unwrap(), "0");
    });
}

#[test]
fn an_idle_node_takes_its_share_from_a_busy_one() {
    each(pairs(&["rate 1000/s", "max-length 1000"], &[(3000, 1), (300, 10)]), |(policy, (queues, jobs))| {
        let mut net = cluster(3, policy);
        fill(&mut net, queues, jobs, &[0]);
        let mut crew = Crew::default();
        (0..40).for_each(|worker| crew.hire(worker % 2, PATTERN, Millis(20)));
        let time = crew.run_until(&mut net, Millis(10_000), |crew| crew.deliveries.len() == 3000);
        let taken = crew.deliveries.iter().filter(|job| job.place == 1).count();
        println!("{policy}, {queues} queues: {taken} of 3000 jobs in {time:?}");
        assert!(time.is_some() && taken >= 1450, "{taken} of 3000 jobs in {time:?}");
    });
}

#[test]
fn a_poll_finds_the_limited_jobs_that_have_waited_long_at_another_node() {
    let mut net = cluster(3, "rate 1/h");
    fill(&mut net, 12, 1, &[0]);
    net.run(Millis(200_000));
    assert!((0..12).all(|queue| net.take(1, &format!("api.{queue}")).is_some()));
}

/// Adds jobs at node 0 alone, and starts a WAITJOB for each at node 1.
fn wait_for_jobs(net: &mut Net, count: usize) -> Vec<(String, ClientId)> {
    net.nodes.iter_mut().for_each(|node| node.is_audited = false);
    let mut wait = |number: usize| {
        let job = net.add_job(0, "ADDJOB q x 0 REPLICATE 1");
        number.is_multiple_of(5).then(|| net.run(Millis(1)));
        (job.clone(), net.send(1, &format!("WAITJOB {job}")))
    };
    (0..count).map(&mut wait).collect()
}

#[test]
fn callers_of_waitjob_at_a_node_without_their_jobs_cause_few_messages() {
    let mut net = Net::cluster(3);
    let waits = wait_for_jobs(&mut net, 5000);
    net.run(Millis(2000));
    assert!(messages_per_second(&mut net, &mut Crew::default(), 20) <= MAX_MESSAGES);
    // The subscriptions were renewed meanwhile.
    for (job, client) in &waits[..10] {
        net.send(0, &format!("ACKJOB {job}"));
        assert!(net.await_answer(1, *client, Millis(1)).is_some_and(|answer| answer.contains("done")));
    }
}

#[test]
fn a_long_waitjob_notices_an_unreported_end_and_a_deleted_job() {
    let mut net = Net::cluster(3);
    let waits = wait_for_jobs(&mut net, 3);
    net.run(Millis(20_000));
    net.lose = Some(Box::new(|_, _, message| message.name() == "FATES"));
    net.call(0, &format!("ACKJOB {}", waits[0].0));
    net.lose = None;
    assert!(net.await_answer(1, waits[0].1, Millis(20_000)).is_some_and(|answer| answer.contains("done")));
    net.call(0, &format!("DELJOB {}", waits[1].0));
    assert!(net.await_answer(1, waits[1].1, Millis(6000)).is_some());
    assert_eq!(net.answer(1, waits[2].1), None);
}

/// Leases the first of two jobs in each of 12 queues with `in-flight 1` at node 0, and lets a worker wait at node 1.
fn lease_first_jobs(net: &mut Net, fetch: &str) -> (Vec<String>, Crew) {
    let lease = |queue| {
        net.call(0, &format!("ADDJOBS api.{queue} 1000 RETRY 1000 BODIES x y"));
        net.run(Millis(50));
        net.fetch(0, &format!("FROM api.{queue}")).id
    };
    let ids = Vec::from_iter((0..12).map(lease));
    let mut crew = Crew::at(&[1], fetch);
    crew.keeps_jobs = true;
    crew.run(net, Millis(3000));
    (ids, crew)
}

#[test]
fn an_acknowledgement_frees_its_slot_after_a_long_lease_and_after_the_death_of_its_node() {
    each(pairs(&[PATTERN, &naming(12)], &[false, true]), |(fetch, is_killed)| {
        let mut net = cluster(3, "in-flight 1");
        let (ids, mut crew) = lease_first_jobs(&mut net, fetch);
        if is_killed {
            net.kill(0);
        }
        crew.run(&mut net, Millis(if is_killed { 300 } else { 325_000 }));
        net.call(2, &format!("ACKJOB {}", ids.join(" ")));
        crew.run(&mut net, Millis(3000));
        assert_eq!(crew.deliveries.len(), ids.len());
    });
}

#[test]
fn global_statistics_count_a_pattern_worker_at_a_node_that_has_only_replicas() {
    let mut net = cluster(3, "rate 1/h");
    let (ids, _crew) = lease_first_jobs(&mut net, "GETJOB FROM PATTERN api.*");
    for queue in 0..ids.len() {
        assert_eq!(net.field_of(0, &format!("QSTAT api.{queue} GLOBAL"), "blocked").unwrap(), "1");
    }
}
