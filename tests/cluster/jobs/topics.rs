//! Topics and prepared jobs on several nodes.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;

use disque::bus::{Message, Notice};
use disque::types::Millis;

use crate::net::{Net, NodeNumber};
use crate::support::{each, pairs};

const QUEUES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Nodes among which one topic is bound to all queues.
fn with_topic(nodes: usize) -> Net {
    let mut net = Net::cluster(nodes);
    for queue in QUEUES {
        assert_eq!(net.call(0, &format!("QBIND news {queue}")), "+OK");
    }
    net.run(Millis(2000));
    net
}

/// Takes and acknowledges what is in all queues, for so long; how many jobs each queue had, and how many of them were different.
fn work(net: &mut Net, place: NodeNumber, span: Millis) -> Vec<(usize, usize)> {
    let end = net.now + span;
    let mut taken = vec![Vec::new(); QUEUES.len()];
    while net.now < end {
        for (queue, taken) in QUEUES.iter().zip(&mut taken) {
            if let Some(job) = net.take(place, queue) {
                net.call(place, &format!("ACKJOB {job}"));
                taken.push(job);
            }
        }
        net.run(Millis(10));
    }
    taken.iter().map(|jobs| (jobs.len(), jobs.iter().collect::<BTreeSet<_>>().len())).collect()
}

#[test]
fn each_bound_queue_gets_each_job_once_and_the_body_travels_once_to_each_node() {
    let mut net = with_topic(3);
    let before = net.delivered.clone();
    for number in 0..10 {
        net.add_job(number % 3, &format!("ADDJOB news {number} 1000 REPLICATE 3"));
    }
    net.run(Millis(100));
    let sent = |name: &str| net.delivered.get(name).unwrap_or(&0) - before.get(name).unwrap_or(&0);
    assert_eq!(
        (sent("REPLJOB"), sent("YOURJOBS") + sent("TAKEJOBS")),
        (20, 0),
        "two copies of each parent, and nothing else"
    );
    let job = net.call(0, "QPEEK a 1");
    let job = crate::clients::job_in(&job).expect("a job");
    assert_eq!(net.holders(&job), 3);
    assert_eq!(work(&mut net, 1, Millis(5000)), [(10, 10); 5]);
    net.run(Millis(10_000));
    assert_eq!(net.jobs(), 0, "parents and jobs are forgotten");
}

/// It has confirmed the job to its producer, and dies before anybody hears that it was distributed, or before it does so.
#[test]
fn if_the_node_dies_each_bound_queue_still_gets_the_job_once() {
    for loses_all in [false, true] {
        let mut net = with_topic(3);
        net.lose = Some(Box::new(move |from, to, message| {
            let tells_end = matches!(message, Message::Notice { notice: Notice::SetAck { .. }, .. });
            from == 0 && tells_end && (loses_all || to == 1)
        }));
        // Jobs that the node had in its queues come back after their retry time, as any others.
        net.add_job(0, "ADDJOB news hello 1000 REPLICATE 3 RETRY 5");
        net.run(Millis(1));
        net.kill(0);
        net.lose = None;
        assert_eq!(work(&mut net, 1, Millis(30_000)), [(1, 1); 5], "{loses_all}");
    }
}

/// Workers have done the jobs before another holder of the parent takes over: it must not make them again.
#[test]
fn jobs_that_are_done_are_not_made_again() {
    let mut net = with_topic(3);
    net.lose = Some(Box::new(|from, to, message| {
        // The parent's end gets nowhere; that of the jobs does.
        let is_first = matches!(message, Message::Notice { notice: Notice::SetAck { done: true, .. }, job }
            if job.ttl_minutes() < 0xfff0);
        from == 0 && to != 0 && is_first
    }));
    net.add_job(0, "ADDJOB news hello 1000 REPLICATE 3");
    assert_eq!(work(&mut net, 0, Millis(300)), [(1, 1); 5]);
    net.kill(0);
    net.lose = None;
    assert_eq!(work(&mut net, 1, Millis(30_000)), [(0, 0); 5]);
}

#[test]
fn a_prepared_job_is_committed_or_cancelled_at_any_holder() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q pay 1000 REPLICATE 3 RETRY 1 PREPARED 60s");
    net.run(Millis(10_000));
    assert_eq!(net.take(1, "q"), None);
    assert_eq!(net.call(1, &format!("ENQUEUE {job}")), ":1");
    net.run(Millis(10));
    assert_eq!(net.show(0, &job, "prepared"), None, "the others know");
    assert_eq!(net.take(2, "q"), Some(job.clone()));
    assert_eq!(net.call(2, &format!("ACKJOB {job}")), ":1");
    let job = net.add_job(0, "ADDJOB q pay 1000 REPLICATE 3 PREPARED 60s");
    assert_eq!(net.call(2, &format!("CANCEL {job}")), ":1");
    net.run(Millis(200_000));
    assert_eq!(net.jobs(), 0);
}

#[test]
fn status_checks_are_not_duplicated_even_if_the_owner_dies() {
    for kill in [false, true] {
        let mut net = Net::cluster(3);
        let job = net.add_job(0, "ADDJOB q pay 1000 REPLICATE 3 RETRY 5 PREPARED 10s");
        if kill {
            net.kill(0);
        }
        let mut checks = Vec::new();
        for _ in 0..60 {
            net.run(Millis(1000));
            if let Some(check) = net.take(1, "q.check") {
                net.call(1, &format!("ACKJOB {check}"));
                checks.push(check);
            }
        }
        let different: BTreeSet<_> = checks.iter().collect();
        assert_eq!((checks.len(), different.len()), (2, 2), "after 10 and 30 s, killed: {kill}");
        assert_eq!(net.call(2, &format!("ENQUEUE {job}")), ":1");
        assert_eq!(net.take(1, "q"), Some(job));
    }
}

#[test]
fn a_bound_queue_stays_while_a_worker_asks_any_node_or_a_node_is_away() {
    let mut net = Net::cluster(3);
    net.call(0, "QCONF SET screen.* idle-delete 1m");
    net.call(0, "QBIND news screen.1");
    for _ in 0..5 {
        net.run(Millis(50_000));
        assert_eq!(net.take(2, "screen.1"), None);
    }
    net.add_job(1, "ADDJOB news hello 1000");
    net.freeze(2);
    net.run(Millis(300_000));
    assert!(net.call(0, "QBINDINGS").contains("screen.1"));
    net.thaw(2);
    net.run(Millis(180_000));
    assert_eq!([0, 1, 2].map(|place| net.call(place, "QBINDINGS")), ["*0"; 3]);
    assert_eq!(net.jobs(), 0);
}

#[test]
fn a_prepared_job_is_committed_at_a_node_without_a_copy_and_not_by_working() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q x 1000 REPLICATE 2 RETRY 1 PREPARED 1h");
    let other = net.states(&job).iter().position(|state| state == "-").expect("one node has no copy");
    net.call(0, &format!("WORKING {job}"));
    net.run(Millis(10_000));
    assert_eq!(net.take(other, "q"), None);
    net.call(other, &format!("ENQUEUE {job}"));
    net.run(Millis(100));
    assert_eq!(net.take(other, "q"), Some(job));
    assert_eq!(net.take(other, "q"), None);
}

#[test]
fn twenty_queues_get_each_message_once_at_whichever_moment_its_node_is_killed() {
    for lives in 0..6 {
        let mut net = Net::cluster(3);
        (0..20).for_each(|queue| drop(net.call(0, &format!("QBIND news q{queue}"))));
        net.add_job(0, "ADDJOB news before 1000 RETRY 5");
        let client = net.send(0, "ADDJOB news during 1000 RETRY 5");
        net.run(Millis(lives));
        let is_confirmed = net.answer(0, client).is_some();
        net.kill(0);
        net.add_job(1, "ADDJOB news after 1000 RETRY 5");
        net.run(Millis(30_000));
        let mut length =
            |place, queue| net.call(place, &format!("QLEN q{queue}"))[1..].parse::<u32>().expect("a number");
        let jobs: Vec<u32> = (0..20).map(|queue| length(1, queue) + length(2, queue)).collect();
        assert!(jobs == [3; 20] || (!is_confirmed && jobs == [2; 20]), "killed after {lives} ms: {jobs:?}");
    }
}

/// A cluster of three with two jobs of 100 kB in each of 50 bound queues, and a fourth node that has joined since.
fn large_fan_out() -> Net {
    let mut net = Net::cluster(3);
    (0..50).for_each(|queue| _ = net.call(0, &format!("QBIND topic q{queue}")));
    net.run(Millis(1000));
    for letter in ["a", "b"] {
        net.add_job(0, &format!("ADDJOB topic {} 0 REPLICATE 3", letter.repeat(100_000)));
    }
    let joined = net.add_node(4, net.nodes[0].settings.clone());
    net.meet(joined, 0);
    net.run(Millis(10_000));
    net
}

/// Counts the replicas that carry a body from now on, and loses the first ones.
fn count_bodies(net: &mut Net, to_lose: usize) -> Rc<Cell<usize>> {
    let bodies = Rc::new(Cell::new(0));
    let counter = Rc::clone(&bodies);
    net.lose = Some(Box::new(move |_, _, message| {
        let has_body = matches!(message, Message::ReplJob { job, .. } if !job.body.bytes().is_empty());
        counter.set(counter.get() + usize::from(has_body));
        has_body && counter.get() <= to_lose
    }));
    bodies
}

fn assert_fourth_node_serves_all_alone(net: &mut Net) {
    (0..3).for_each(|place| net.kill(place));
    net.run(Millis(400_000));
    for queue in 0..50 {
        let jobs = net.call(3, &format!("GETJOB NOHANG COUNT 2 FROM q{queue}"));
        assert!(["a", "b"].iter().all(|letter| jobs.contains(&letter.repeat(100_000))), "q{queue}");
    }
}

#[test]
fn a_drain_and_a_repair_send_each_body_of_a_topic_once() {
    for is_drain in [true, false] {
        let mut net = large_fan_out();
        let bodies = count_bodies(&mut net, 0);
        if is_drain {
            net.call(0, "CLUSTER LEAVING yes");
        } else {
            net.kill(0);
        }
        net.run_until(Millis(60_000), |net| net.nodes[3].engine.job_count() == 100).expect("replicas");
        net.run(Millis(2000));
        // In a repair both survivors own jobs.
        assert_eq!(bodies.get(), if is_drain { 2 } else { 4 });
        assert_fourth_node_serves_all_alone(&mut net);
    }
}

#[test]
fn a_replica_that_names_a_job_which_has_not_arrived_is_sent_again_at_once() {
    let mut net = large_fan_out();
    count_bodies(&mut net, 3);
    net.call(0, "CLUSTER LEAVING yes");
    net.run_until(Millis(900), |net| net.nodes[3].engine.job_count() >= 97).expect("no retry is awaited");
    net.run_until(Millis(5000), |net| net.nodes[0].engine.job_count() == 0).expect("the drain ends");
    assert!(net.delivered["NEEDBODY"] > 0);
    assert_fourth_node_serves_all_alone(&mut net);
}

#[test]
fn an_rc1_node_gets_whole_replicas() {
    let mut net = large_fan_out();
    net.turn_rc1(3, true);
    net.run(Millis(5000));
    let bodies = count_bodies(&mut net, 0);
    net.call(0, "CLUSTER LEAVING yes");
    net.run_until(Millis(5000), |net| net.nodes[0].engine.job_count() == 0).expect("the drain ends");
    assert_eq!(bodies.get(), 100);
    assert_fourth_node_serves_all_alone(&mut net);
}

/// Three nodes, of which the last has missed that the only binding of `news` was removed, and gets no digests.
fn with_missed_unbind(topic: &str) -> Net {
    let mut net = Net::cluster(3);
    net.call_ok(0, &format!("QBIND {topic} a"));
    net.run(Millis(2000));
    net.lose = Some(Box::new(|from, to, message| match message {
        Message::Policies { .. } => (from, to) == (1, 2),
        Message::PolicyDigests { .. } => from == 2 || to == 2,
        _ => false,
    }));
    net.call_ok(1, &format!("QUNBIND {topic} a"));
    net.run(Millis(100));
    assert_ne!(net.call(2, "QBINDINGS"), net.call(0, "QBINDINGS"));
    net
}

#[test]
fn a_holder_that_missed_an_unbind_does_not_fan_out_a_job_that_it_takes_over() {
    let commands = ["ADDJOB news x 1000 REPLICATE 3", "ADDJOBS news 1000 REPLICATE 3 BODIES x y"];
    each(pairs(&["news", "new*"], &commands), |(topic, command)| {
        let mut net = with_missed_unbind(topic);
        net.call_ok(0, command);
        net.kill(0);
        net.kill(1);
        net.run(Millis(10_000));
        assert_eq!(net.take(2, "a"), None);
        assert!(net.take(2, "news").is_some());
    });
}

#[test]
fn removed_bindings_precede_only_the_first_job_on_a_link() {
    let mut net = with_missed_unbind("news");
    net.add_job(0, "ADDJOB news x 1000 REPLICATE 3");
    let before = net.delivered["POLICIES"];
    (0..10).for_each(|_| _ = net.add_job(0, "ADDJOB news x 1000 REPLICATE 3"));
    assert_eq!(net.delivered["POLICIES"], before);
}

#[test]
fn a_job_that_matches_no_binding_leaves_one_dead_letter_whenever_its_node_dies() {
    each(0..8, |lifetime| {
        let mut net = Net::cluster(3);
        net.call_ok(0, "QBIND news a WHERE region=eu");
        net.run(Millis(2000));
        net.add_job(0, "ADDJOB news lost 1000 DELAY 100ms");
        net.run(Millis(94 + lifetime));
        net.kill(0);
        net.run(Millis(30_000));
        let letter = net.only_job("news.dead");
        assert_eq!((net.holders(&letter.id), net.bodies("news.dead")), (2, vec!["lost".to_owned()]));
    });
}
