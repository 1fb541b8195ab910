//! Workers get the jobs of a node that answers late.

use disque::types::Millis;

use crate::crew::Crew;
use crate::support::{cluster, each, pairs};

const QUEUES: usize = 6;

#[test]
fn jobs_behind_a_saturated_link_arrive_within_a_few_of_its_delays() {
    let fetches = ["TIMEOUT 2000 COUNT 100 FROM q0 q1 q2 q3 q4 q5", "NOHANG COUNT 100 PATTERN q*"];
    each(pairs(&[400, 1200], &fetches), |(delay, fetch)| {
        let (mut net, mut crew) = (cluster(3), Crew::at(&[1], &format!("GETJOB {fetch}")));
        crew.run(&mut net, Millis(100));
        net.congested = Some((0, Millis(delay)));
        for round in 1..=3 {
            (0..QUEUES).for_each(|number| _ = net.send(0, &format!("ADDJOB q{number} x 0")));
            let is_done = |crew: &Crew| crew.deliveries.len() >= round * QUEUES;
            assert!(crew.run_until(&mut net, Millis(3 * delay + 300), is_done).is_some(), "round {round}");
        }
    });
}

#[test]
fn a_stalled_node_keeps_most_of_its_backlog_although_workers_keep_fetching() {
    let mut net = cluster(3);
    net.nodes.iter_mut().for_each(|node| node.is_audited = false);
    net.call_ok(0, &format!("ADDJOBS q 0 BODIES{}", " x".repeat(500)));
    net.fetch(1, "FROM q");
    net.stall(0);
    let mut crew = Crew::at(&[1], "GETJOB TIMEOUT 10 FROM q");
    crew.run(&mut net, Millis(1200));
    crew.dismiss(&mut net);
    net.thaw(0);
    net.run(Millis(100));
    let moved = net.waiting("q").iter().filter(|job| job.place == 1).count();
    assert!((1..50).contains(&moved), "{moved} jobs moved");
}
