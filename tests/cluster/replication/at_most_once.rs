//! `RETRY 0` jobs are neither lost nor repeated when they change their node, or when the disk fails.

use disque::types::Millis;

use crate::clients::job_in;
use crate::support::{cluster, each, pairs};

const ADD: &str = "ADDJOB q x 0 RETRY 0 REPLICATE 1";

#[derive(Clone, Copy, Debug)]
enum Interruption {
    ReceiverRestarts,
    SenderRestarts,
    LinkBreaks,
    ReceiverForgetsSender,
}

#[test]
fn a_job_that_is_interrupted_on_its_way_to_a_worker_is_delivered_once() {
    use Interruption::{LinkBreaks, ReceiverForgetsSender, ReceiverRestarts, SenderRestarts};
    let moments: Vec<u64> = (0..12).collect();
    let interruptions = [ReceiverRestarts, SenderRestarts, LinkBreaks, ReceiverForgetsSender];
    each(pairs(&interruptions, &moments), |(interruption, after)| {
        let mut net = cluster(3);
        net.call_ok(0, ADD);
        let worker = net.send(1, "GETJOB TIMEOUT 100 FROM q");
        net.run(Millis(after));
        let early = net.answer(1, worker);
        match interruption {
            ReceiverRestarts => _ = net.reboot(1),
            SenderRestarts => _ = net.reboot(0),
            LinkBreaks => {
                net.cut_link(0, 1);
                net.run(Millis(50));
                net.heal();
            }
            // Only a node that is empty may be forgotten.
            ReceiverForgetsSender => {
                net.call_ok(0, "CLUSTER LEAVING yes");
                net.stop_when_drained(0);
            }
        }
        net.run(Millis(4000));
        let got = early.or_else(|| net.answer(1, worker)).and_then(|reply| job_in(&reply));
        assert_eq!(usize::from(got.is_some()) + net.work_for(3, "q", "ACKJOB %").len(), 1);
    });
}

#[test]
fn a_leaving_node_is_not_empty_before_its_last_release_has_arrived() {
    each(["", " DELAY 5", " PREPARED 1h"], |options| {
        let mut net = cluster(2);
        let id = net.add_job(0, &format!("{ADD}{options}"));
        net.call_ok(0, "CLUSTER LEAVING yes");
        net.run_until(Millis(5000), |net| net.nodes[1].engine.job_count() == 1).expect("a replica is sent");
        // The confirmation passes, and the release is lost.
        net.cut(0, 1);
        net.run(Millis(300));
        assert_eq!(net.nodes[0].engine.job_count(), 1);
        net.heal();
        net.stop_when_drained(0);
        if options.contains("PREPARED") {
            net.call_ok(1, &format!("ENQUEUE {id}"));
        }
        assert_eq!(net.work_for(6, "q", "ACKJOB %").len(), 1);
    });
}

#[test]
fn a_worker_at_a_node_that_is_short_of_memory_gets_the_job() {
    let mut net = cluster(2);
    net.call_ok(0, ADD);
    net.set_short_of_memory(1, true);
    assert_eq!(net.fetch(1, "FROM q").body, "x");
}

#[test]
fn while_the_disk_fails_only_jobs_that_may_be_repeated_are_delivered() {
    each([(1, 0), (2, 1)], |(nodes, worker)| {
        let mut net = cluster(nodes);
        net.call_ok(0, ADD);
        net.call_ok(0, "ADDJOB q y 0 REPLICATE 1");
        net.set_disk_failing(0, true);
        assert_eq!(net.fetch(worker, "FROM q").body, "y");
        assert_eq!(net.try_fetch(worker, "FROM q"), None);
        net.set_disk_failing(0, false);
        assert_eq!(net.fetch(worker, "FROM q").body, "x");
    });
}

#[test]
fn a_cancellation_reaches_a_holder_that_is_restarting() {
    let mut net = cluster(3);
    let id = net.add_job(0, ADD);
    net.kill(0);
    net.run(Millis(10));
    net.call_ok(1, &format!("CANCEL {id}"));
    net.restart_from_file(0);
    net.run(Millis(3000));
    assert_eq!(net.jobs(), 0);
}
