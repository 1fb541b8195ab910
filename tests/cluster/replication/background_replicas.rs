//! Jobs for whose replicas nobody waits get them at once, and are reported in time for `disque --cluster wait` if they do not.

use disque::bus::Message;
use disque::types::Millis;

use crate::net::Net;
use crate::support::each;

/// The commands that replace the job `#` of the queue `q`, or add one in the background, and the queue of the new job.
const COMMANDS: [(&str, &str); 4] = [
    ("NACK # DEAD", "q.dead"),
    ("MOVE q other", "other"),
    ("MOVE q topic", "bound"),
    ("ADDJOB other x 0 REPLICATE 2 ASYNC", "other"),
];

/// Returns four nodes, a job with two replicas that the first one owns, and the job's other holder.
fn cluster_with_job() -> (Net, String, usize) {
    let mut net = Net::cluster(4);
    net.call_ok(0, "QBIND topic bound");
    let job = net.add_job(0, "ADDJOB q x 0 REPLICATE 2");
    net.run(Millis(100));
    let holder = (1..4).find(|place| net.show(*place, &job, "state").is_some()).expect("a second holder");
    (net, job, holder)
}

fn jobs_reported(net: &Net) -> u64 {
    net.nodes.iter().map(|node| node.engine.monitoring().replica_shortage().jobs).sum()
}

#[test]
fn a_leaving_holder_does_not_count_as_a_replica_of_a_new_job() {
    // A drain gives its replicas away after half a second, and its node stays in the lists of holders.
    for draining in [Millis(200), Millis(2000)] {
        each(COMMANDS, |(command, queue)| {
            let (mut net, job, holder) = cluster_with_job();
            net.call_ok(holder, "CLUSTER LEAVING yes");
            net.run(draining);
            net.call_ok(0, &command.replace('#', &job));
            net.run(Millis(20));
            let new = net.only_job(queue).id;
            let staying =
                (0..4).filter(|place| *place != holder && net.show(*place, &new, "state").is_some());
            assert!(staying.count() >= 2, "after {draining:?}");
        });
    }
}

#[test]
fn a_job_without_its_replica_is_reported_within_a_second_and_until_its_repair() {
    each(COMMANDS, |(command, _)| {
        let (mut net, job, _) = cluster_with_job();
        net.lose = Some(Box::new(|_, _, message| matches!(message, Message::ReplJob { .. })));
        net.call_ok(0, &command.replace('#', &job));
        net.run(Millis(850));
        assert_eq!(net.run_until(Millis(5000), |net| jobs_reported(net) == 0), None);
        net.lose = None;
        net.run_until(Millis(10_000), |net| jobs_reported(net) == 0).expect("it is repaired");
    });
}

#[test]
fn replicas_that_are_on_their_way_are_not_reported() {
    let mut net = Net::cluster(3);
    net.distant = Some((2, Millis(120)));
    net.run(Millis(3000));
    for _ in 0..100 {
        net.add_job(0, "ADDJOB q x 0 ASYNC");
        assert_eq!(net.run_until(Millis(30), |net| jobs_reported(net) > 0), None);
        net.run(Millis(20));
    }
}
