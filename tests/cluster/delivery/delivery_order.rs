//! Which job is next, where several nodes have the jobs.

use disque::types::Millis;

use crate::clients::job_in;
use crate::net::{Net, NodeNumber};

/// Three nodes, the first with a file, and jobs of different priorities that wait there.
fn with_urgent_jobs() -> (Net, Vec<String>) {
    let mut net = Net::cluster(3);
    net.enable_aof(&[0]);
    let add = |priority| format!("ADDJOB q hello 1000 REPLICATE 1 RETRY 5 PRIORITY {priority}");
    let jobs = [-1, 0, 3, 2].map(|priority| net.add_job(0, &add(priority)));
    let by_urgency = [2, 3, 1, 0].map(|at| jobs[at].clone());
    (net, by_urgency.into())
}

fn takes_them_in_order(net: &mut Net, place: NodeNumber, jobs: &[String]) {
    for job in jobs {
        let client = net.send(place, "GETJOB FROM q");
        let answer = net.await_answer(place, client, Millis(5000)).expect("jobs wait");
        assert_eq!(job_in(&answer).as_ref(), Some(job));
    }
}

#[test]
fn a_worker_at_another_node_gets_the_most_urgent_jobs_first() {
    let (mut net, jobs) = with_urgent_jobs();
    takes_them_in_order(&mut net, 2, &jobs[..3]);
    assert_eq!(net.show(2, &jobs[0], "priority"), Some("3".to_owned()));
}

/// How many jobs wait at each of these nodes.
fn waiting(net: &mut Net, places: std::ops::Range<NodeNumber>) -> usize {
    let len = |place| net.call(place, "QLEN q").trim_start_matches(':').parse::<usize>().expect("a number");
    places.map(len).sum()
}

#[test]
fn jobs_of_a_node_that_leaves_keep_their_order_where_they_go() {
    let (mut net, jobs) = with_urgent_jobs();
    net.call(0, "CLUSTER LEAVING yes");
    net.run_until(Millis(60_000), |net| waiting(net, 1..3) == 4).expect("the others have all jobs");
    for place in 1..3 {
        let answer = net.call(place, "QPEEK q 4");
        let places: Vec<_> = jobs.iter().filter_map(|job| answer.find(job.as_str())).collect();
        assert!(places.is_sorted(), "node {place}: {answer}");
    }
}

#[test]
fn priorities_outlive_a_restart() {
    let (mut net, jobs) = with_urgent_jobs();
    net.kill(0);
    let place = net.restart_from_file(0);
    takes_them_in_order(&mut net, place, &jobs);
}

#[test]
fn a_node_of_rc1_serves_urgent_jobs_by_their_age() {
    let mut net = Net::cluster(2);
    net.turn_rc1(1, true);
    let add = |priority| format!("ADDJOB q hello 1000 REPLICATE 2 RETRY 5 PRIORITY {priority}");
    let jobs = [0, 3].map(|priority| net.add_job(0, &add(priority)));
    net.kill(0);
    net.run_until(Millis(60_000), |net| waiting(net, 1..2) == 2).expect("it takes over");
    takes_them_in_order(&mut net, 1, &jobs);
}

#[test]
fn the_engine_shows_the_next_jobs_in_delivery_order() {
    let mut net = Net::of(1);
    let added = [0, 1, 0].map(|priority| net.add_job(0, &format!("ADDJOB q x 0 PRIORITY {priority}")));
    let next: Vec<String> =
        net.nodes[0].engine.next_jobs(b"q", 2).iter().map(|job| job.id.to_string()).collect();
    assert_eq!(next, [added[1].as_str(), &added[0]]);
}
