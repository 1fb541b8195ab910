//! Jobs find their workers, whatever nodes both are connected to.

use disque::types::Millis;

use crate::budget::{sample, sized};
use crate::clients::job_in;
use crate::net::{Net, NodeNumber};

/// Messages by which jobs found their workers, and jobs that came from other nodes, over all nodes.
fn matching(net: &Net) -> (u64, u64) {
    let infos = net.nodes.iter().map(|node| node.engine.cluster_info());
    infos.fold((0, 0), |(sent, came), info| (sent + info.matching_sent, came + info.jobs_came))
}

/// Version 0.1.0 never delivered these: each poll called the job to the node that the worker had just left.
#[test]
fn a_worker_that_polls_the_nodes_in_turn_gets_a_job_at_each_poll() {
    for (nodes, jobs) in [(3, 1), (3, 20), (10, 1), (10, 20)] {
        let mut net = Net::cluster(nodes);
        for n in 0..jobs {
            net.add_job(n % nodes, "ADDJOB q hello 1000 RETRY 600");
        }
        net.run(Millis(50));
        for poll in 0..jobs {
            let begin = net.now;
            let job = net.take((poll + 1) % nodes, "q");
            assert!(job.is_some(), "{nodes} nodes, {jobs} jobs: nothing at poll {poll}");
            assert!(net.now.since(begin) <= Millis(4), "two round trips at most: {:?}", net.now.since(begin));
            net.run(Millis(170));
        }
        assert_eq!(net.take(0, "q"), None);
    }
}

/// A node that comes back hears of a new one from the others, which may call it back only later and reads nothing from strangers
/// until then. Jobs that may be delivered once were lost so (simulator, short storm 800080).
#[test]
fn no_job_goes_to_a_node_that_does_not_know_the_sender_yet() {
    let mut net = Net::cluster(3);
    net.kill(2);
    let settings = net.nodes[0].settings.clone();
    let new = net.add_node(5, settings);
    net.meet(new, 0);
    net.run(Millis(8000));
    let workers: Vec<_> = (0..20).map(|n| net.send(new, &format!("GETJOB FROM q{n}"))).collect();
    let back = net.restart(2);
    let ids = [back, new].map(|place| net.nodes[place].disk.nodes[0].id);
    let met = net.run_until(Millis(1000), |net| net.members(back).contains(&ids[1]));
    assert!(met.is_some() && !net.members(new).contains(&ids[0]), "one knows the other");
    for n in 0..20 {
        // The start barrier holds the first one for a second after the other peers have answered.
        let producer = net.send(back, &format!("ADDJOB q{n} hello 0 REPLICATE 1 RETRY 0"));
        assert!(net.await_answer(back, producer, Millis(1100)).is_some_and(|id| id.starts_with("+D-")));
        net.run(Millis(2));
    }
    for (n, worker) in workers.into_iter().enumerate() {
        assert!(net.await_answer(new, worker, Millis(30_000)).is_some(), "job {n} is lost");
    }
}

#[test]
fn a_poll_is_answered_when_nobody_has_a_job() {
    let mut net = Net::cluster(10);
    net.run(Millis(1000));
    let before = matching(&net).0;
    for queues in ["q", "q1 q2 q3"] {
        let begin = net.now;
        assert!(net.call(4, &format!("GETJOB NOHANG FROM {queues}")).ends_with("-1"));
        assert!(net.now.since(begin) <= Millis(6), "{:?}", net.now.since(begin));
    }
    net.run(Millis(1000));
    assert_eq!(matching(&net).0 - before, 2 * 9 * 2, "a request and an answer per poll and peer");
}

#[test]
fn a_poll_asks_for_the_queues_in_the_order_in_which_they_are_named() {
    let mut net = Net::cluster(3);
    let low = net.add_job(1, "ADDJOB low hello 1000");
    let high = net.add_job(2, "ADDJOB high hello 1000");
    net.run(Millis(50));
    for job in [high, low] {
        assert_eq!(job_in(&net.call(0, "GETJOB NOHANG FROM high low")), Some(job));
    }
}

/// Each node has a worker that takes the next job as soon as it has done one, and producers add jobs everywhere.
#[test]
fn jobs_move_at_most_once_and_finding_workers_costs_the_same_in_any_cluster() {
    for nodes in [3, 10, sized(15, 40)] {
        let mut net = Net::cluster(nodes);
        let idle = matching(&net);
        let mut waiting: Vec<(NodeNumber, _)> =
            (0..nodes).step_by(2).map(|place| (place, net.send(place, "GETJOB FROM q"))).collect();
        net.run(Millis(50));
        let before = matching(&net);
        assert_eq!(
            before.0 - idle.0,
            (waiting.len() * (nodes - 1) * 2) as u64,
            "a watch and its answer per peer"
        );
        let (mut added, mut done) = (0, 0);
        for turn in 0..1000 {
            if turn < 800 {
                net.add_job((turn * 7 + 1) % nodes, "ADDJOB q hello 1000 REPLICATE 3 RETRY 600");
                added += 1;
            }
            net.run(Millis(2));
            for (place, client) in &mut waiting {
                if let Some(answer) = net.answer(*place, *client) {
                    let job = job_in(&answer).expect("a job");
                    net.call(*place, &format!("FASTACK {job}"));
                    *client = net.send(*place, "GETJOB FROM q");
                    done += 1;
                }
            }
        }
        let after = matching(&net);
        let per_job = |count: u64| count as f64 / f64::from(added);
        let (messages, moves) = (per_job(after.0 - before.0), per_job(after.1 - before.1));
        println!("{nodes} nodes: {messages:.2} messages and {moves:.2} moves per job");
        assert_eq!(done, added);
        assert!(moves <= 1.1, "{nodes} nodes: {moves} moves per job");
        assert!(messages <= 3.0, "{nodes} nodes: {messages} messages per job");
    }
}

#[test]
fn the_loss_of_a_third_node_delays_no_job() {
    for gone in 2..6 {
        let mut net = Net::cluster(6);
        let client = net.send(1, "GETJOB FROM q");
        net.run(Millis(2_000));
        net.kill(gone);
        net.run(Millis(10));
        let job = net.add_job(0, "ADDJOB q hello 0 REPLICATE 1");
        let begin = net.now;
        let answer = net.await_answer(1, client, Millis(1000)).expect("it is served");
        assert_eq!(job_in(&answer), Some(job));
        assert!(net.now.since(begin) <= Millis(10), "{:?}", net.now.since(begin));
    }
}

/// Job and worker can reach each other, but each of them another half of the others.
#[test]
fn jobs_reach_workers_when_their_nodes_reach_different_others() {
    for half in sample(vec![[2, 3], [4, 5], [2, 5]]) {
        let mut net = Net::cluster(6);
        for other in 2..6 {
            let place = usize::from(half.contains(&other));
            net.cut(place, other);
            net.cut(other, place);
        }
        net.wear_out();
        net.run(Millis(60_000));
        let client = net.send(1, "GETJOB FROM q");
        let job = net.add_job(0, "ADDJOB q hello 0 REPLICATE 1");
        let answer = net.await_answer(1, client, Millis(60_000)).expect("it is served");
        assert_eq!(job_in(&answer), Some(job));
    }
}

#[test]
fn a_job_costs_a_busy_worker_no_messages_for_its_other_queues() {
    let messages = |queues: &str| {
        let mut net = Net::cluster(3);
        let fetch = format!("GETJOB COUNT 9 FROM {queues}");
        let worker = net.send(1, &fetch);
        net.run(Millis(100));
        let sent = |net: &mut Net| (0..3).map(|place| net.info(place).matching_sent).sum::<u64>();
        let before = sent(&mut net);
        net.add_job(0, "ADDJOB q x 0");
        assert!(net.await_answer(1, worker, Millis(100)).is_some());
        net.run(Millis(50));
        net.send(1, &fetch);
        net.run(Millis(300));
        sent(&mut net) - before
    };
    assert_eq!(messages("q a b c d e f g h i j k l"), messages("q a"));
}

#[test]
fn a_disconnected_worker_attracts_no_job() {
    let mut net = Net::cluster(3);
    let client = net.send(1, "GETJOB FROM q");
    net.run(Millis(100));
    net.hang_up(1, client);
    net.run(Millis(10));
    let job = net.add_job(0, "ADDJOB q hello 0 REPLICATE 1 RETRY 600");
    net.run(Millis(1000));
    assert_eq!(net.states(&job), ["queued", "-", "-"]);
}

#[test]
fn a_worker_whose_node_was_alone_for_a_while_gets_jobs_from_others_again() {
    let mut net = Net::cluster(2);
    let worker = net.send(0, "GETJOB FROM q");
    net.run(Millis(1000));
    net.forget(0, crate::net::id(2));
    net.forget(1, crate::net::id(1));
    net.run(Millis(120_000));
    net.meet(0, 1);
    net.run_until(Millis(10_000), Net::agrees).expect("they meet again");
    let job = net.add_job(1, "ADDJOB q hello 1000 REPLICATE 1");
    assert!(net.await_answer(0, worker, Millis(1000)).is_some_and(|answer| answer.contains(&job)));
}

#[test]
fn a_body_does_not_travel_again_to_a_node_that_has_its_copy() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, &format!("ADDJOB q {} 1000 REPLICATE 3 RETRY 600", "x".repeat(50_000)));
    net.run(Millis(50));
    let (_, before) = net.traffic();
    assert_eq!(net.take(1, "q"), Some(job));
    assert!(net.traffic().1 - before < 10_000);
}

#[test]
fn a_node_that_has_lost_its_copy_gets_the_whole_job() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 3 RETRY 600");
    assert_eq!(net.call(1, &format!("DELJOB {job}")), ":1");
    let worker = net.send(1, "GETJOB FROM q");
    let answer = net.await_answer(1, worker, Millis(50)).expect("it takes a few round trips more");
    assert_eq!(job_in(&answer), Some(job));
}

#[test]
fn a_poll_gets_a_job_whose_copy_its_node_has_lost() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 3 RETRY 600");
    assert_eq!(net.call(1, &format!("DELJOB {job}")), ":1");
    net.run(Millis(50));
    assert_eq!(net.take(1, "q"), Some(job));
}

#[test]
fn other_nodes_learn_the_workers_of_a_rejoined_node_at_once() {
    let mut net = Net::cluster(3);
    let seeker = net.nodes[1].engine.me();
    net.forget(0, seeker);
    let workers: Vec<_> = (0..20).map(|n| net.send(1, &format!("GETJOB FROM q{n}"))).collect();
    net.run(Millis(32_000));
    net.meet(0, 1);
    net.run(Millis(3000));
    for (n, worker) in workers.into_iter().enumerate() {
        net.add_job(2, &format!("ADDJOB q{n} hello 1000 REPLICATE 1"));
        assert!(net.await_answer(1, worker, Millis(100)).is_some(), "queue {n}");
    }
}

/// The watches of a node that has left or died are still in force.
#[test]
fn workers_of_a_node_that_is_gone_do_not_hold_up_other_workers() {
    for dies in [false, true] {
        for queue in ["a", "b", "c", "d", "e", "f"] {
            let mut net = Net::cluster(3);
            net.send(0, &format!("GETJOB FROM {queue}"));
            net.run(Millis(50));
            if dies {
                net.kill(0);
            } else {
                net.call(0, "CLUSTER LEAVING yes");
            }
            net.run(Millis(200));
            for _ in 0..20 {
                net.add_job(2, &format!("ADDJOB {queue} hello 1000 REPLICATE 1"));
            }
            net.run(Millis(50));
            for n in 0..20 {
                let worker = net.send(1, &format!("GETJOB FROM {queue}"));
                let answer = net.await_answer(1, worker, Millis(20));
                assert!(answer.is_some(), "job {n} of queue {queue} is late, dies: {dies}");
            }
        }
    }
}
