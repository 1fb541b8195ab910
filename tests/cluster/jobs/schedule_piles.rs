//! The bound on the jobs that a task's schedule adds while no worker takes them.

use disque::types::Millis;

use crate::net::{Net, NodeNumber};
use crate::support::{cluster, each, values};

const TASK: &str = "disque-task:q";
const REFUSAL: &str = "1,000 scheduled jobs wait for a worker";

fn waiting(net: &mut Net) -> u64 {
    let lengths = net.living().into_iter().flat_map(|place| values(&net.call(place, "QLEN q")));
    lengths.map(|length| length.parse::<u64>().expect("a number")).sum()
}

/// Lets a schedule add its first job, and adds 995 more with these options at the same node, which is returned.
fn nearly_full(nodes: usize, name: &str, schedule_options: &str, job_options: &str) -> (Net, NodeNumber) {
    let mut net = cluster(nodes);
    net.nodes.iter_mut().for_each(|node| node.is_audited = false);
    net.call_ok(0, &format!("CRON SET {name} EVERY 1s QUEUE q BODY x{schedule_options}"));
    net.run(Millis(1000));
    let place = net.waiting("q")[0].place;
    net.call_ok(place, &format!("ADDJOBS q 1000{job_options} BODIES{}", " x".repeat(995)));
    (net, place)
}

#[test]
fn a_task_s_schedule_stops_at_a_thousand_waiting_jobs_and_goes_on_with_a_worker() {
    each([(1, ""), (3, ""), (3, " GROUP g MISSED all")], |(nodes, options)| {
        let (mut net, place) = nearly_full(nodes, TASK, options, &format!(" ATTR schedule {TASK}"));
        net.run(Millis(30_000));
        assert_eq!(waiting(&mut net), 1000);
        for place in 0..nodes {
            assert!(net.call(place, &format!("CRON GET {TASK}")).contains(REFUSAL));
        }
        net.call_ok(place, "GETJOB COUNT 500 FROM q");
        let left = waiting(&mut net);
        net.run(Millis(7000));
        assert!(waiting(&mut net) > left + 25, "the ticks of the last minute are made up");
        assert!(!net.call(0, &format!("CRON GET {TASK}")).contains(REFUSAL));
    });
}

#[test]
fn another_node_adds_the_ticks_when_the_one_with_the_pile_is_gone() {
    let (mut net, place) = nearly_full(3, TASK, "", &format!(" REPLICATE 1 ATTR schedule {TASK}"));
    net.run(Millis(10_000));
    net.kill(place);
    net.run(Millis(20_000));
    assert!(waiting(&mut net) >= 25);
}

#[test]
fn other_jobs_and_other_schedules_are_not_bounded() {
    each([(TASK, ""), ("beat", " ATTR schedule beat")], |(name, job_options)| {
        let (mut net, _) = nearly_full(1, name, "", job_options);
        net.run(Millis(30_000));
        assert!(waiting(&mut net) >= 1026);
    });
}
