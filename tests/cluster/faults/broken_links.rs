//! During a partial partition, a worker gets the jobs of every node that its own node reaches.

use disque::types::Millis;

use crate::crew::Crew;
use crate::net::{Net, NodeNumber};
use crate::support::{each, pairs};

const FETCHES: [&str; 7] = [
    "GETJOB FROM #",
    "GETJOB TIMEOUT 100 FROM other #",
    "GETJOB NOHANG FROM #",
    "GETJOB NOHANG COUNT 5 FROM #",
    "GETJOB NOHANG FROM other #",
    "GETJOB FROM PATTERN #*",
    "GETJOB NOHANG FROM PATTERN #*",
];
/// Enough queues for each node to coordinate some.
const QUEUES: usize = 15;
/// Within this time, all nodes notice a partial partition or its end.
const NOTICE_TIME: Millis = Millis(5000);

fn cut_between(net: &mut Net, left: &[NodeNumber], right: &[NodeNumber]) {
    for (one, other) in pairs(left, right) {
        net.cut(one, other);
        net.cut(other, one);
    }
}

fn cluster(nodes: usize) -> Net {
    let mut net = Net::cluster(nodes);
    net.nodes.iter_mut().for_each(|node| node.is_audited = false);
    net
}

fn workers(place: NodeNumber, fetch: &str) -> Crew {
    let mut crew = Crew::default();
    (0..QUEUES).for_each(|queue| crew.hire(place, &fetch.replace('#', &format!("q{queue}.")), Millis(0)));
    crew
}

fn add_to_each_queue(net: &mut Net, place: NodeNumber) {
    (0..QUEUES).for_each(|queue| _ = net.send(place, &format!("ADDJOB q{queue}. x 0 REPLICATE 1")));
}

#[track_caller]
fn assert_all_delivered(net: &mut Net, crew: &mut Crew, jobs: usize) {
    let time = crew.run_until(net, Millis(2500), |crew| crew.deliveries.len() == jobs);
    assert!(time.is_some(), "{} of {jobs} jobs: {:?}", crew.deliveries.len(), crew.jobs_by_queue());
}

#[test]
fn a_worker_that_reaches_both_ends_of_a_broken_link_gets_their_jobs() {
    each(FETCHES, |fetch| {
        let mut net = cluster(3);
        cut_between(&mut net, &[0], &[1]);
        net.run(NOTICE_TIME);
        add_to_each_queue(&mut net, 0);
        let mut crew = workers(2, fetch);
        assert_all_delivered(&mut net, &mut crew, QUEUES);
        add_to_each_queue(&mut net, 0);
        add_to_each_queue(&mut net, 1);
        assert_all_delivered(&mut net, &mut crew, 3 * QUEUES);
    });
}

#[test]
fn a_poll_gets_the_jobs_that_a_limit_allows_at_a_node_that_reaches_both_ends() {
    each(pairs(&["rate 1000/s", "in-flight 10"], &[0, 2]), |(limit, producer)| {
        let mut net = cluster(3);
        net.call_ok(0, &format!("QCONF SET q* {limit}"));
        cut_between(&mut net, &[0], &[1]);
        net.run(Millis(10_000));
        for queue in 0..QUEUES {
            net.call_ok(producer, &format!("ADDJOBS q{queue}. 0 REPLICATE 1 BODIES x x x"));
            for _ in 0..3 {
                net.run(Millis(50));
                let worker = net.send(2, &format!("GETJOB NOHANG FROM q{queue}."));
                let answer = net.await_answer(2, worker, Millis(1000)).expect("a poll ends");
                assert!(answer.contains(" D-"), "q{queue}: {answer}");
            }
        }
    });
}

#[test]
fn the_jobs_of_one_side_do_not_hide_those_of_the_other() {
    each(FETCHES, |fetch| {
        let mut net = cluster(5);
        cut_between(&mut net, &[0, 1], &[2, 3]);
        net.run(NOTICE_TIME);
        let mut crew = workers(4, fetch);
        for _ in 0..4 {
            add_to_each_queue(&mut net, 0);
            add_to_each_queue(&mut net, 2);
            crew.run(&mut net, Millis(500));
        }
        assert_all_delivered(&mut net, &mut crew, 8 * QUEUES);
    });
}

/// Failed nodes are not reported as silent, and the workers' requests are repeated only every 30 seconds by then.
#[test]
fn idle_workers_get_new_jobs_long_after_a_node_has_failed_for_the_majority() {
    each([(0, 4), (4, 0), (1, 4)], |(producer, worker)| {
        let mut net = cluster(5);
        cut_between(&mut net, &[0], &[1, 2, 3]);
        let mut crew = workers(worker, "GETJOB FROM #");
        crew.run(&mut net, Millis(1));
        net.run(Millis(70_000));
        add_to_each_queue(&mut net, producer);
        assert_all_delivered(&mut net, &mut crew, QUEUES);
    });
}

#[test]
fn overlapping_polls_of_an_empty_queue_end() {
    let mut net = cluster(5);
    cut_between(&mut net, &[0], &[1]);
    net.run(NOTICE_TIME);
    let mut polls = Vec::new();
    for _ in 0..2000 {
        polls.push(net.send(4, "GETJOB NOHANG FROM q"));
        net.run(Millis(1));
        let earlier = polls.len().checked_sub(20).map(|at| polls[at]);
        assert!(earlier.is_none_or(|poll| net.answer(4, poll).as_deref() == Some("*-1")));
    }
}
