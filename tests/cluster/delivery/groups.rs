//! Jobs of a group are done one after the other, wherever they are added and whoever works on them.

use std::collections::BTreeMap;

use disque::engine::ClientId;
use disque::types::{Millis, UnixMillis};

use crate::clients::job_in;
use crate::net::{Net, NodeNumber};

/// Adds the jobs of some groups in turn, each at another node, while workers at all nodes take them. Checks the order, and how
/// many jobs of a group are in flight.
fn run_orders(net: &mut Net, replicate: usize, in_flight: usize) {
    const GROUPS: usize = 3;
    const EACH: usize = 12;
    let nodes = net.nodes.len();
    net.call(0, &format!("QCONF SET q group-in-flight {in_flight}"));
    let mut workers: Vec<(NodeNumber, ClientId)> =
        (0..10).map(|at| (at % nodes, net.send(at % nodes, "GETJOB FROM q"))).collect();
    let mut at_work: BTreeMap<(UnixMillis, String), (NodeNumber, usize)> = BTreeMap::new();
    let (mut done, mut most) = ([0; GROUPS], 0);
    // So few steps that no node can have waited for a timer to ask again.
    for step in 0..900 {
        if step < GROUPS * EACH {
            let (group, number) = (step % GROUPS, step / GROUPS);
            net.add_job(
                (step * 7 + number) % nodes,
                &format!("ADDJOB q {group}:{number}: 1000 REPLICATE {replicate} GROUP g{group}"),
            );
        }
        net.run(Millis(1));
        while at_work.first_key_value().is_some_and(|((due, _), _)| *due <= net.now) {
            let ((_, job), (place, group)) = at_work.pop_first().expect("it is there");
            net.call(place, &format!("ACKJOB {job}"));
            done[group] += 1;
            workers.push((place, net.send(place, "GETJOB FROM q")));
        }
        workers.retain(|(place, client)| {
            let Some(answer) = net.answer(*place, *client) else { return true };
            let body = answer.split(' ').find(|word| word.ends_with(':')).expect("the body");
            let numbers: Vec<usize> = body.split(':').filter_map(|number| number.parse().ok()).collect();
            let [group, number] = numbers[..] else { panic!("{body}") };
            assert!(number < done[group] + in_flight, "job {number} of group {group} after {done:?}");
            at_work.insert(
                (net.now + Millis(30 + number as u64 % 5 * 4), job_in(&answer).expect("a job")),
                (*place, group),
            );
            most = most.max(at_work.values().filter(|(_, other)| *other == group).count());
            false
        });
    }
    assert_eq!((done, most), ([EACH; GROUPS], in_flight), "{nodes} nodes, {replicate} copies");
}

#[test]
fn each_group_is_done_in_order_whatever_nodes_producers_and_workers_use() {
    for (nodes, replicate) in [(3, 1), (3, 3), (5, 1), (5, 2), (5, 3)] {
        run_orders(&mut Net::cluster(nodes), replicate, 1);
    }
}

#[test]
fn group_in_flight_counts_the_jobs_of_all_nodes() {
    run_orders(&mut Net::cluster(5), 1, 2);
}

/// The next job at a node and its token, if one comes within a minute.
fn fetch(net: &mut Net, place: NodeNumber) -> Option<(String, u64)> {
    let client = net.send(place, "GETJOB TIMEOUT 60000 WITHTOKEN FROM q");
    let answer = net.await_answer(place, client, Millis(61_000)).expect("a job or none");
    Some((job_in(&answer)?, answer.rsplit(':').next()?.trim().parse().expect("a token")))
}

/// Three nodes, and three jobs of one group that were added at the first node.
fn three_jobs(order: &str) -> (Net, [String; 3]) {
    let mut net = Net::cluster(3);
    net.call(0, &format!("QCONF SET q group-order {order} retry 5"));
    let jobs = [0, 1, 2].map(|number| net.add_job(0, &format!("ADDJOB q {number} 1000 GROUP g")));
    (net, jobs)
}

fn do_in_order(net: &mut Net, place: NodeNumber, jobs: &[String]) {
    for job in jobs {
        let (id, token) = fetch(net, place).expect("the next job");
        assert_eq!(&id, job);
        assert_eq!(net.call(place, &format!("ACKJOB {id} TOKEN {token}")), ":1");
    }
}

#[test]
fn a_group_goes_on_in_order_when_the_node_with_its_jobs_is_killed() {
    for order in ["soft", "strict"] {
        let (mut net, jobs) = three_jobs(order);
        net.kill(0);
        let later = net.add_job(1, "ADDJOB q 3 1000 GROUP g");
        do_in_order(&mut net, 2, &[&jobs[..], &[later]].concat());
    }
}

#[test]
fn a_soft_group_continues_on_both_sides_of_a_partition() {
    let (mut net, jobs) = three_jobs("soft");
    net.cut_off(0);
    do_in_order(&mut net, 0, &jobs);
    do_in_order(&mut net, 1, &jobs);
}

#[test]
fn a_strict_group_continues_only_in_the_majority() {
    let (mut net, jobs) = three_jobs("strict");
    net.cut_off(0);
    assert_eq!(fetch(&mut net, 0), None);
    assert!(
        net.call(0, "ADDJOB q x 100 GROUP g REPLICATE 1")
            .starts_with("-NOREPL The queue has group-order strict")
    );
    let plain = net.add_job(0, "ADDJOB q plain 100 REPLICATE 1");
    do_in_order(&mut net, 0, &[plain]);
    do_in_order(&mut net, 1, &jobs[..2]);
    net.heal();
    do_in_order(&mut net, 0, &jobs[2..]);
}

#[test]
fn the_worker_of_a_node_that_was_cut_off_is_fenced() {
    let (mut net, _) = three_jobs("strict");
    let (job, late) = fetch(&mut net, 0).expect("the first job");
    net.cut_off(0);
    let (again, token) = fetch(&mut net, 1).expect("its lease is over");
    assert_eq!(again, job);
    assert!(token > late);
    for (place, command) in [(1, "ACKJOB"), (2, "ACKJOB"), (1, "NACK"), (2, "WORKING")] {
        assert!(
            net.call(place, &format!("{command} {job} TOKEN {late}")).starts_with("-STALE "),
            "{command} at {place}"
        );
    }
    assert_eq!(net.call(2, &format!("ACKJOB {job} TOKEN {token}")), ":1");
}

#[test]
fn a_node_that_missed_the_end_of_a_job_does_not_deliver_it_behind_later_jobs() {
    let mut net = Net::cluster(3);
    net.call(0, "QCONF SET q group-order strict retry 5 replicate 2");
    let first = net.add_job(0, "ADDJOB q 0 1000 GROUP g");
    let stale = if net.states(&first)[1] == "-" { 2 } else { 1 };
    net.cut_off(stale);
    let second = net.add_job(0, "ADDJOB q 1 5000 GROUP g");
    do_in_order(&mut net, 0, &[first, second]);
    net.run(Millis(300_000));
    // Now the majority consists of the node with the old copy, and a node that never held the job.
    net.heal();
    net.cut_off(0);
    assert_eq!(fetch(&mut net, stale), None);
    net.heal();
    assert_eq!(fetch(&mut net, stale), None);
    assert_eq!(net.jobs(), 0);
}

#[test]
fn a_batch_and_a_poll_keep_the_order_of_a_group() {
    let mut net = Net::cluster(3);
    let added = net.call(0, "ADDJOBS q 1000 REPLICATE 1 GROUP g BODIES a b c d");
    net.run(Millis(50));
    let jobs: Vec<&str> = added.split(' ').filter(|word| word.starts_with("D-")).collect();
    assert_eq!(jobs.len(), 4);
    for (at, job) in jobs.into_iter().enumerate() {
        assert_eq!(net.take(at % 3, "q").as_deref(), Some(job));
        assert_eq!(net.take((at + 1) % 3, "q"), None);
        net.call(at % 3, &format!("ACKJOB {job}"));
        net.run(Millis(50));
    }
}
