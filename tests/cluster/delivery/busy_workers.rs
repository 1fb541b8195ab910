//! Workers that always find a job at their own node: limits, patterns, faults and costs. `tests/sim/turns.rs` compares their shares
//! and waits with those on one node.

use disque::types::Millis;

use crate::crew::Crew;
use crate::net::{Net, NodeNumber};
use crate::support::{cluster, each, pairs, values};

const PLACES: [NodeNumber; 3] = [0, 1, 2];

fn fill(net: &mut Net, place: NodeNumber, queue: &str, jobs: usize) {
    net.call_ok(place, &format!("ADDJOBS {queue} 0 BODIES{}", " x".repeat(jobs)));
}

/// Fetches at node 0. Returns the queues of the jobs, and how long the reply took.
fn timed_fetch(net: &mut Net, arguments: &str) -> (Vec<String>, Millis) {
    let start = net.now;
    let reply = net.call(0, &format!("GETJOB {arguments}"));
    (values(&reply).chunks(3).map(|row| row[0].clone()).collect(), net.now.since(start))
}

fn messages(net: &Net, names: &[&str]) -> usize {
    names.iter().filter_map(|name| net.delivered.get(name)).sum()
}

#[test]
fn the_first_fetch_finds_the_jobs_of_an_earlier_queue_on_another_node() {
    each(
        pairs(&["TIMEOUT 0", "NOHANG"], &["REPLICATE 3", "REPLICATE 1", "REPLICATE 1 RETRY 0", "GROUP g"]),
        |(wait, options)| {
            let mut net = cluster(3);
            fill(&mut net, 0, "bulk", 5);
            net.add_job(2, &format!("ADDJOB urgent x 0 {options}"));
            let queues = [(); 2].map(|()| timed_fetch(&mut net, &format!("{wait} FROM idle urgent bulk")).0);
            assert_eq!(queues, [["urgent"], ["bulk"]]);
            assert_eq!(timed_fetch(&mut net, "FROM idle urgent bulk").1, Millis(0));
        },
    );
}

#[test]
fn a_count_is_divided_among_the_queues_as_on_one_node() {
    each(pairs(&["in-flight 100", "rate 1000/s", "max-length 100"], &PLACES), |(policy, place)| {
        let mut net = cluster(3);
        net.call_ok(0, &format!("QCONF SET a {policy}"));
        fill(&mut net, place, "a", 9);
        fill(&mut net, 0, "b", 9);
        assert_eq!(timed_fetch(&mut net, "COUNT 4 FROM a b").0, ["a", "b", "a", "b"]);
        assert_eq!(timed_fetch(&mut net, "COUNT 4 FROM b a").0, ["b", "a", "b", "a"]);
    });
}

#[test]
fn a_count_takes_the_permits_that_a_limit_has_left() {
    each(PLACES, |place| {
        let mut net = cluster(3);
        net.call_ok(0, "QCONF SET a in-flight 2");
        ["a", "b"].into_iter().for_each(|queue| fill(&mut net, place, queue, 9));
        let start = net.now;
        let rows = values(&net.call(place, "GETJOB COUNT 8 FROM a b"));
        assert_eq!(Vec::from_iter(rows.iter().step_by(3)), ["a", "b", "a", "b", "b", "b", "b", "b"]);
        assert!(net.now.since(start) < Millis(20));
    });
}

#[test]
fn a_worker_that_acknowledges_and_fetches_gets_the_permit_that_it_has_freed() {
    each(pairs(&PLACES, &PLACES), |(place, other)| {
        let mut net = cluster(3);
        net.call_ok(0, "QCONF SET api in-flight 1");
        for (place, queue) in pairs(&[place, other], &["api", "bulk"]) {
            fill(&mut net, place, queue, 30);
        }
        let mut job = net.fetch(place, "FROM api bulk");
        for round in 0..20 {
            // In every other round, the acknowledgement follows the other worker's request before that is refused.
            let refused = net.send(other, "GETJOB FROM api bulk");
            net.run(Millis(if place == other && round % 2 == 0 { 0 } else { 30 }));
            net.send(place, &format!("ACKJOB {}", job.id));
            job = net.fetch(place, "FROM api bulk");
            let row =
                values(&net.await_answer(other, refused, Millis(50)).expect("the other worker has a job"));
            assert_eq!([&job.queue, &row[0]], ["api", "bulk"], "round {round}");
        }
    });
}

#[test]
fn a_node_whose_worker_was_refused_learns_when_the_limit_allows_a_job_again() {
    each(
        pairs(&pairs(&PLACES, &[false, true]), &["in-flight 1", "in-flight 1 rate 2/s"]),
        |((place, loses), limit)| {
            let mut net = cluster(3);
            net.call_ok(0, &format!("QCONF SET api {limit}"));
            let other = (place + 1) % 3;
            for (place, queue) in pairs(&[place, other], &["api", "bulk"]) {
                fill(&mut net, place, queue, 5);
            }
            let job = net.fetch(other, "FROM api");
            assert_eq!(net.fetch(place, "FROM api bulk").queue, "bulk");
            net.run(Millis(100));
            if loses {
                PLACES.into_iter().filter(|from| *from != place).for_each(|from| net.cut_link(from, place));
            }
            net.call_ok(other, &format!("ACKJOB {}", job.id));
            net.heal();
            net.run(Millis(2000));
            assert_eq!(net.fetch(place, "FROM api bulk").queue, "api");
        },
    );
}

#[test]
fn a_poll_goes_on_to_the_next_queue_when_a_limit_or_a_group_holds_its_job() {
    each(
        pairs(&["rate 60/h", "in-flight 1", "fair no"], &pairs(&PLACES, &[1, 2])),
        |(policy, (place, step))| {
            let mut net = cluster(3);
            net.call_ok(0, &format!("QCONF SET api {policy}"));
            let group = if policy == "fair no" { "GROUP g REPLICATE 1" } else { "REPLICATE 3" };
            (0..20).for_each(|job| {
                _ = net.add_job(
                    if job == 0 { (place + 3 - step) % 3 } else { place },
                    &format!("ADDJOB api x 0 {group}"),
                )
            });
            fill(&mut net, place, "mail", 10);
            net.fetch((place + 3 - step) % 3, "FROM api");
            let mut crew = Crew::at(&[(place + step) % 3], "GETJOB NOHANG FROM api mail");
            crew.run(&mut net, Millis(200));
            assert_eq!(Vec::from_iter(crew.jobs_by_queue()), [("mail", 10)]);
            assert!(net.waiting("api").iter().filter(|job| job.place != place).count() <= 1);
        },
    );
}

#[test]
fn the_queues_of_a_pattern_take_turns_while_a_wildcard_makes_them_fair() {
    each([1, 3], |nodes| {
        let mut net = cluster(nodes);
        net.call_ok(0, "QCONF SET t.* fair yes");
        ["t.a", "t.b"].into_iter().for_each(|queue| fill(&mut net, 0, queue, 20));
        let next =
            |net: &mut Net, jobs| Vec::from_iter((0..jobs).map(|_| net.fetch(0, "FROM PATTERN t.*").queue));
        assert_eq!(next(&mut net, 4), ["t.a", "t.b", "t.a", "t.b"]);
        net.run(Millis(5));
        fill(&mut net, nodes - 1, "t.c", 2);
        net.run(Millis(30));
        assert_eq!(next(&mut net, 3), ["t.a", "t.b", "t.c"]);
        net.call_ok(0, "QCONF SET t.* fair no");
        assert_eq!(next(&mut net, 3), ["t.a"; 3]);
        ["t.a", "t.b"]
            .into_iter()
            .for_each(|queue| _ = net.call_ok(0, &format!("QCONF SET {queue} fair yes")));
        assert_eq!(next(&mut net, 3), ["t.a"; 3]);
    });
}

#[test]
fn a_stalled_node_delays_one_fetch_and_its_jobs_come_first_again_afterwards() {
    each([false, true], |is_watched| {
        let mut net = cluster(3);
        let names = Vec::from_iter((0..10).map(|number| format!("q{number}")));
        let fetch = format!("FROM {} bulk", names.join(" "));
        fill(&mut net, 0, "bulk", 200);
        if is_watched {
            timed_fetch(&mut net, &fetch);
        }
        names.iter().for_each(|queue| fill(&mut net, 2, queue, 2));
        net.stall(2);
        let mut lost = 0;
        for _ in 0..100 {
            let (queues, took) = timed_fetch(&mut net, &fetch);
            assert_eq!(queues, ["bulk"]);
            lost += took.0;
            net.run(Millis(10));
        }
        assert!(lost <= 105, "{lost} ms");
        net.thaw(2);
        net.run(Millis(1000));
        assert_eq!(timed_fetch(&mut net, &fetch).0, ["q0"]);
    });
}

#[test]
fn a_stalled_voter_delays_few_fetches() {
    let mut net = cluster(3);
    fill(&mut net, 0, "bulk", 200);
    (0..50).for_each(|group| _ = net.add_job(0, &format!("ADDJOB urgent x 0 GROUP {group}")));
    net.stall(2);
    let mut crew = Crew::default();
    crew.hire(0, "GETJOB FROM urgent bulk", Millis(10));
    crew.run(&mut net, Millis(1000));
    assert!(crew.deliveries.len() >= 85, "{}", crew.deliveries.len());
}

#[test]
fn a_watch_outlasts_idle_time_a_broken_link_and_a_restart() {
    let faults: [fn(&mut Net) -> NodeNumber; 4] = [
        |_| 2,
        |net| {
            net.cut_link(2, 0);
            2
        },
        |net| {
            net.cut_link(0, 2);
            2
        },
        |net| net.reboot(2),
    ];
    each(0..faults.len(), |fault| {
        let mut net = cluster(3);
        fill(&mut net, 0, "bulk", 700);
        let mut crew = Crew::default();
        crew.hire(0, "GETJOB FROM urgent bulk", Millis(100));
        crew.run(&mut net, Millis(45_000));
        let place = faults[fault](&mut net);
        net.send(place, "ADDJOB urgent x 0 REPLICATE 1");
        crew.run(&mut net, Millis(100));
        net.heal();
        let is_served = |crew: &Crew| crew.jobs_by_queue().contains_key("urgent");
        assert!(crew.run_until(&mut net, Millis(1500), is_served).is_some());
    });
}

#[test]
fn a_worker_that_hangs_up_while_it_waits_leaves_its_jobs_and_permits_to_others() {
    each(0..8, |delay| {
        let mut net = cluster(3);
        net.call_ok(0, "QCONF SET urgent in-flight 1");
        fill(&mut net, 0, "bulk", 5);
        net.add_job(2, "ADDJOB urgent x 0 GROUP g");
        let client = net.send(0, "GETJOB FROM urgent bulk");
        net.run(Millis(delay));
        let is_delivered = net.answer(0, client).is_some();
        net.hang_up(0, client);
        assert_eq!(net.try_fetch(1, "FROM urgent").is_none(), is_delivered);
    });
}

#[test]
fn backlogs_beside_their_workers_cost_few_messages_and_none_after_the_workers_have_left() {
    let routing = ["WANTJOBS", "HAVEJOBS", "YOURJOBS"];
    each(["FROM w.urgent w.bulk", "FROM w.bulk", "FROM PATTERN w.*"], |from| {
        let mut net = cluster(3);
        net.nodes.iter_mut().for_each(|node| node.is_audited = false);
        let mut crew = Crew::default();
        for place in PLACES {
            fill(&mut net, place, "w.bulk", 1100);
            crew.hire(place, &format!("GETJOB {from}"), Millis(20));
        }
        crew.run(&mut net, Millis(20_000));
        assert!(messages(&net, &routing) * 20 < crew.deliveries.len(), "{:?}", net.delivered);
        crew.dismiss(&mut net);
        net.run(Millis(1000));
        let before = messages(&net, &routing);
        net.run(Millis(60_000));
        assert_eq!(messages(&net, &routing), before);
    });
}

#[test]
fn a_held_job_of_higher_priority_costs_the_other_nodes_workers_no_round_trip() {
    let mut net = cluster(3);
    (0..2).for_each(|_| _ = net.add_job(2, "ADDJOB q x 0 GROUP g PRIORITY 9"));
    net.fetch(2, "FROM q");
    fill(&mut net, 0, "q", 100);
    for _ in 0..50 {
        let start = net.now;
        let job = net.fetch(0, "FROM q");
        assert_eq!(net.now, start);
        net.call_ok(0, &format!("ACKJOB {}", job.id));
    }
}

#[test]
fn a_node_that_stalls_again_and_again_seldom_delays_a_fetch_and_still_sends_its_jobs() {
    let mut net = cluster(3);
    [(0, "bulk"), (2, "urgent")].into_iter().for_each(|(place, queue)| fill(&mut net, place, queue, 1000));
    let (mut urgent, mut delayed) = (0, 0);
    for _ in 0..12 {
        for fetch in 0..30 {
            match fetch {
                0 => net.stall(2),
                28 => net.thaw(2),
                _ => {}
            }
            let (queues, took) = timed_fetch(&mut net, "FROM urgent bulk");
            (urgent, delayed) =
                (urgent + u32::from(queues == ["urgent"]), delayed + u32::from(took > Millis(50)));
            net.run(Millis(10));
        }
    }
    assert!(urgent > 100 && delayed <= 3, "{urgent} urgent jobs, {delayed} delayed fetches");
}

#[test]
fn a_polled_count_is_divided_although_all_jobs_are_on_another_node() {
    let mut net = cluster(3);
    ["a", "b"].into_iter().for_each(|queue| fill(&mut net, 2, queue, 50));
    timed_fetch(&mut net, "NOHANG COUNT 4 FROM a b");
    net.run(Millis(100));
    assert_eq!(timed_fetch(&mut net, "NOHANG COUNT 4 FROM a b").0, ["a", "b", "a", "b"]);
}
