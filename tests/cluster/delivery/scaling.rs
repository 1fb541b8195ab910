//! Cost follows the work: large operations take bounded steps, and waiting costs few messages. All figures are counts.

use disque::engine::ClientId;
use disque::types::Millis;

use crate::clients::job_in;
use crate::net::{Net, NodeNumber};

/// Adds jobs with one replica, and returns their IDs.
fn add(
    net: &mut Net,
    place: NodeNumber,
    queue: &str,
    count: usize,
    options: &str,
    body: &str,
) -> Vec<String> {
    let bodies = format!(" {body}").repeat(count);
    let reply = net.call(place, &format!("ADDJOBS {queue} 0 REPLICATE 1{options} BODIES{bodies}"));
    let ids: Vec<String> = reply.split(' ').filter(|word| word.starts_with("D-")).map(Into::into).collect();
    assert_eq!(ids.len(), count, "{reply}");
    ids
}

/// Lets time pass until the client has its answer. Also returns the largest change of `count` in one turn of the network.
fn largest_step(
    net: &mut Net,
    place: NodeNumber,
    client: ClientId,
    count: fn(&Net) -> usize,
) -> (String, usize) {
    let (mut before, mut largest, mut answer) = (count(net), 0, None);
    net.run_until(Millis(10_000), |net| {
        largest = largest.max(before.abs_diff(count(net)));
        before = count(net);
        answer = net.answer(place, client);
        answer.is_some()
    });
    (answer.expect("an answer"), largest)
}

fn delivered(net: &Net, message: &str) -> usize {
    net.delivered.get(message).copied().unwrap_or(0)
}

#[test]
fn a_long_purge_takes_bounded_steps_and_answers_when_the_queue_is_empty() {
    let mut net = Net::of(1);
    add(&mut net, 0, "q", 5000, "", "old");
    let purger = net.send(0, "QPURGE q");
    assert!(net.jobs() >= 5000 - 1024, "{} jobs are left after one step", net.jobs());
    let (answer, largest) = largest_step(&mut net, 0, purger, Net::jobs);
    assert_eq!((answer.as_str(), net.call(0, "QLEN q").as_str()), ("+OK", ":0"));
    assert!(largest <= 1024, "{largest}");
    assert!(net.call(0, "QSTAT q").contains("purged :5000"));
}

#[test]
fn no_purged_job_is_delivered_moved_or_found_by_its_key_while_the_purge_runs() {
    for policy in ["order fifo", "order lifo", "max-length 5000 overflow dead"] {
        let mut net = Net::of(1);
        assert_eq!(net.call(0, &format!("QCONF SET q {policy}")), "+OK");
        add(&mut net, 0, "q", 4999, "", "old");
        let keyed = net.add_job(0, "ADDJOB q old 0 DEDUP key");
        let leased = net.take(0, "q").expect("a job");
        net.send(0, "QPURGE q");
        net.send(0, &format!("NACK {leased}"));
        let producer = net.send(0, "ADDJOB q new 0 DEDUP key");
        assert!(net.answer(0, producer).is_some_and(|id| !id.contains(&keyed)), "{policy}");
        add(&mut net, 0, "q", 2000, "", "new");
        let workers = ["GETJOB COUNT 5000 FROM q", "GETJOB FROM PATTERN q*"].map(|line| {
            add(&mut net, 0, "q", 1, "", "new");
            net.send(0, line)
        });
        net.send(0, "MOVE q other COUNT 10");
        net.run(Millis(100));
        add(&mut net, 0, "q", 1, "", "new");
        for worker in workers {
            let answer = net.answer(0, worker).expect("an answer");
            assert!(answer.contains(" new") && !answer.contains(" old"), "{policy}");
        }
        assert!(!net.call(0, "QPEEK other 10").contains(" old"), "{policy}");
        assert_eq!((net.call(0, "QLEN q.dead").as_str(), net.jobs()), (":0", 2004), "{policy}");
    }
}

#[test]
fn jobs_that_a_long_purge_spares_are_delivered_while_it_runs() {
    let mut net = Net::of(1);
    for (count, kind) in [(1030, "bad"), (1, "good"), (1, "bad"), (3000, "good"), (1, "bad")] {
        add(&mut net, 0, "q", count, &format!(" ATTR kind {kind}"), kind);
    }
    let purger = net.send(0, "QPURGE q WHERE \"kind = bad\"");
    let worker = net.send(0, "GETJOB NOHANG COUNT 2 FROM q");
    assert_eq!(net.answer(0, worker).expect("an answer at once").matches(" good").count(), 2);
    assert_eq!(net.answer(0, purger), None);
    assert_eq!(net.await_answer(0, purger, Millis(1000)).as_deref(), Some("+OK"));
    assert_eq!(net.call(0, "QLEN q"), ":2999");
}

#[test]
fn a_move_at_any_rate_takes_bounded_steps() {
    let mut net = Net::of(1);
    add(&mut net, 0, "q", 3000, "", "x");
    let moved = |net: &Net| net.nodes[0].engine.queue_facts(b"other").map_or(0, |queue| queue.len);
    net.send(0, "MOVE q other RATE 100000000");
    let mut before = 0;
    let took = net.run_until(Millis(1000), |net| {
        assert!(moved(net) - before <= 500);
        before = moved(net);
        before == 3000
    });
    assert!(took.is_some());
}

#[test]
fn a_filtered_read_examines_a_bounded_number_of_jobs_in_each_round() {
    let mut net = Net::cluster(2);
    net.call(0, "QCONF SET q keep 1h keep-body yes");
    net.run(Millis(10));
    for (place, count, kind) in
        [(0, 1, "rare"), (0, 3000, "x"), (1, 2, "rare"), (0, 2000, "x"), (0, 1, "rare")]
    {
        let ids = add(&mut net, place, "q", count, &format!(" ATTR kind {kind}"), "body");
        net.call(place, &format!("ACKJOB {}", ids.join(" ")));
        net.run(Millis(10));
    }
    for place in 0..2 {
        let before = delivered(&net, "ASKKEPT");
        assert!(net.call(place, "QREAD q WHERE \"kind = rare\"").starts_with("*4 "));
        assert_eq!(delivered(&net, "ASKKEPT") - before, 5003_usize.div_ceil(1024));
        assert!(net.call(place, "QREAD q COUNT 2 WHERE \"kind = rare\"").starts_with("*2 "));
        assert!(net.call(place, "QREAD q COUNT 1000 WHERE \"kind = x\"").starts_with("*1000 "));
        net.call(place, &format!("REPLAY q INTO again{place} WHERE \"kind = rare\""));
        net.run(Millis(1000));
        assert_eq!(net.call(place, &format!("QLEN again{place}")), ":4");
    }
}

#[test]
fn polls_for_the_ends_of_many_jobs_are_spread_over_rounds() {
    let mut net = Net::cluster(2);
    let ids = add(&mut net, 0, "q", 1100, " KEEP 60", "x").join(" ");
    net.call(0, &format!("ACKJOB {ids}"));
    let waiter = net.send(1, &format!("WAITJOB {ids}"));
    let answer = net.await_answer(1, waiter, Millis(100)).expect("an answer");
    assert_eq!(answer.matches(" done").count(), 1100);
    assert_eq!(delivered(&net, "ASKFATES"), 2);
}

#[test]
fn a_holder_tells_of_an_end_so_that_a_long_wait_needs_few_polls() {
    let mut net = Net::cluster(2);
    let ids = add(&mut net, 0, "q", 300, "", "x");
    let waiter = net.send(1, &format!("WAITJOB {}", ids.join(" ")));
    net.run(Millis(1000));
    assert_eq!(delivered(&net, "ASKFATES"), 1);
    net.call(0, &format!("ACKJOB {}", ids.join(" ")));
    let answer = net.await_answer(1, waiter, Millis(5)).expect("an answer without a poll");
    assert_eq!(answer.matches(" done").count(), ids.len());
    assert!(net.nodes.iter().all(|node| node.engine.memory_use().waiters == 0));
}

#[test]
fn a_job_in_a_new_queue_wakes_a_pattern_worker_at_once() {
    let mut net = Net::of(1);
    let workers = [(); 2].map(|()| net.send(0, "GETJOB FROM PATTERN news.*"));
    net.send(0, "ADDJOB other x 0");
    for (worker, queue) in workers.into_iter().zip(["news.a", "news.b"]) {
        assert_eq!(net.answer(0, worker), None);
        net.send(0, &format!("ADDJOB {queue} x 0"));
        assert!(net.answer(0, worker).is_some_and(|answer| answer.contains(queue)));
    }
}

#[test]
fn pattern_workers_get_jobs_that_are_paused_limited_or_grouped_when_their_turn_comes() {
    for nodes in [1, 3] {
        let mut net = Net::cluster(nodes);
        net.call(0, "QCONF SET news.* pause out in-flight 1");
        let workers = [(); 3].map(|()| net.send(0, "GETJOB FROM PATTERN news.*"));
        add(&mut net, nodes - 1, "news.a", 3, " GROUP g", "x");
        net.run(Millis(2000));
        net.call(0, "QCONF SET news.* pause none");
        let mut waiting = workers.to_vec();
        while !waiting.is_empty() {
            net.run(Millis(1500));
            let mut jobs = Vec::new();
            waiting
                .retain(|worker| net.answer(0, *worker).map(|answer| jobs.extend(job_in(&answer))).is_none());
            assert_eq!(jobs.len(), 1, "{nodes} nodes");
            net.call(0, &format!("ACKJOB {}", jobs[0]));
        }
    }
}

#[test]
fn a_pattern_worker_keeps_a_subscription_among_many_queues() {
    let mut net = Net::of(1);
    let names: String = (0..100).map(|number| format!(" news.{number}")).collect();
    net.call(0, &format!("GETJOB TIMEOUT 1 FROM{names}"));
    net.call(0, "QBIND topic news.mine");
    net.call(0, "QCONF SET news.mine idle-delete 5");
    let worker = net.send(0, "GETJOB FROM PATTERN news.*");
    net.run(Millis(100_000));
    assert!(net.call(0, "QBINDINGS").contains("news.mine"));
    net.hang_up(0, worker);
    net.run(Millis(10_000));
    assert_eq!(net.call(0, "QBINDINGS"), "*0");
}

/// The messages of these kinds in the next minute.
fn messages_in_a_minute(net: &mut Net, kind: &str) -> usize {
    let before = delivered(net, kind);
    net.run(Millis(60_000));
    delivered(net, kind) - before
}

#[test]
fn workers_behind_a_rate_limit_cause_few_messages_and_wake_ups() {
    const QUEUES: usize = 30;
    let mut net = Net::cluster(3);
    net.call(0, "QCONF SET slow.* rate 1/h");
    for number in 0..QUEUES {
        add(&mut net, 0, &format!("slow.{number}"), 2, " RETRY 7200", "x");
        net.call(0, &format!("GETJOB FROM slow.{number}"));
    }
    let workers: Vec<_> =
        (0..QUEUES).map(|number| net.send(0, &format!("GETJOB FROM slow.{number}"))).collect();
    net.run(Millis(60_000));
    let messages = messages_in_a_minute(&mut net, "MATCH");
    assert!(messages <= 10 * QUEUES, "{messages}");
    let mut turns = 0;
    net.run_until(Millis(5000), |_| {
        turns += 1;
        false
    });
    assert!(turns <= 200, "{turns} turns in five seconds");
    net.call(0, "QCONF SET slow.* rate 100/s");
    net.run(Millis(100));
    assert!(workers.into_iter().all(|worker| net.answer(0, worker).is_some()));
}

#[test]
fn blocked_groups_are_passed_in_few_round_trips_and_freed_without_polling() {
    const GROUPS: usize = 300;
    let mut net = Net::cluster(2);
    net.run(Millis(20_000));
    let mut add_to_groups = |place, options: &str| -> Vec<String> {
        let add = |group| net.add_job(place, &format!("ADDJOB q {group} 0 REPLICATE 1 {options} {group}"));
        (0..GROUPS).map(add).collect()
    };
    let earlier = add_to_groups(1, "DELAY 3600 GROUP");
    add_to_groups(0, "GROUP");
    net.add_job(0, "ADDJOB q free 0 REPLICATE 1 GROUP free");
    let (start, worker) = (net.now, net.send(0, "GETJOB FROM q"));
    assert!(net.await_answer(0, worker, Millis(5000)).is_some_and(|answer| answer.ends_with("free")));
    let round_trips = net.now.since(start).0 / 2;
    assert!(round_trips <= 50, "{round_trips}");

    let (before, worker) = (delivered(&net, "GROUP"), net.send(0, "GETJOB FROM q"));
    net.run(Millis(1300));
    let retries = (delivered(&net, "GROUP") - before) / 2;
    assert!((1..=100).contains(&retries), "{retries} in one period");
    net.call(1, &format!("CANCEL {}", earlier[GROUPS - 1]));
    let answer = net.await_answer(0, worker, Millis(20)).expect("the voter wakes the group");
    assert!(answer.ends_with(&format!(" {}", GROUPS - 1)), "{answer}");
}
