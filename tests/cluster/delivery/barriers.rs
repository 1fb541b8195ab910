//! A barrier is delivered once, after the last member of its batch.

use std::collections::BTreeSet;

use disque::types::Millis;

use crate::net::{Net, NodeNumber};
use crate::support::{assert_error, cluster, each, pairs, values};

/// Adds members at all nodes in turn, and returns their IDs.
fn add_members(net: &mut Net, count: usize, replicate: usize) -> BTreeSet<String> {
    let bodies = ["member"; 10].join(" ");
    let line = format!("ADDJOBS q 1000 RETRY 2 REPLICATE {replicate} GROUP g BODIES {bodies}");
    (0..count / 10).flat_map(|number| values(&net.call_ok(number % 3, &line))).collect()
}

/// Workers at these nodes fetch and acknowledge until `until` members are left. Returns how often they got the barrier.
fn work(net: &mut Net, places: &[NodeNumber], open: &mut BTreeSet<String>, until: usize) -> usize {
    let (mut barriers, mut idle) = (0, 0);
    for place in places.iter().cycle() {
        // Ten seconds without a job outlast every lease and failover.
        if (until > 0 && open.len() <= until) || idle == 34 {
            break;
        }
        let rows = values(&net.call(*place, "GETJOB TIMEOUT 300 COUNT 7 FROM q"));
        idle = if rows.is_empty() { idle + 1 } else { 0 };
        for row in rows.chunks(3).filter(|row| row[2] == "finish") {
            assert_eq!(open.len(), 0, "{row:?} came early");
            barriers += 1;
        }
        for row in rows.chunks(3) {
            net.call(*place, &format!("ACKJOB {}", row[1]));
            open.remove(&row[1]);
        }
    }
    assert!(open.len() <= until, "{} members were not delivered", open.len());
    barriers
}

#[test]
fn a_batch_fires_once_after_its_last_member_through_a_kill_and_a_drain() {
    each(pairs(&["soft", "strict"], &[0, 1]), |(order, origin)| {
        let mut net = cluster(3);
        net.call_ok(0, &format!("QCONF SET q group-in-flight 0 group-order {order}"));
        let mut open = add_members(&mut net, 120, 2);
        net.call_ok(origin, "ADDJOB q finish 1000 RETRY 2 REPLICATE 2 GROUP g BARRIER");
        work(&mut net, &[0, 1, 2], &mut open, 100);
        // The worker of this member dies with its node.
        net.fetch(0, "FROM q");
        net.kill(0);
        work(&mut net, &[1, 2], &mut open, 70);
        let restarted = net.restart_from_file(0);
        net.run(Millis(2000));
        work(&mut net, &[restarted, 1, 2], &mut open, 40);
        net.call_ok(1, "CLUSTER LEAVING yes");
        work(&mut net, &[restarted, 2], &mut open, 20);
        net.stop_when_drained(1);
        assert_eq!(work(&mut net, &[restarted, 2], &mut open, 0), 1);
        assert_eq!(net.jobs(), 0);
    });
}

#[test]
fn the_votes_on_a_barrier_do_not_grow_with_its_batch() {
    let messages = [10, 150].map(|count| {
        let mut net = cluster(3);
        net.call_ok(0, "QCONF SET q group-in-flight 0");
        let bodies = vec!["member"; count].join(" ");
        net.call_ok(0, &format!("ADDJOBS q 1000 REPLICATE 1 GROUP g BODIES {bodies}"));
        let rows = values(&net.call(0, &format!("GETJOB COUNT {count} FROM q")));
        net.call_ok(1, "ADDJOB q finish 1000 REPLICATE 1 GROUP g BARRIER");
        net.delivered.clear();
        let worker = net.send(1, "GETJOB FROM q");
        for row in rows.chunks(3) {
            assert_eq!(net.await_answer(1, worker, Millis(3)), None);
            net.call(0, &format!("ACKJOB {}", row[1]));
            net.run(Millis(2));
        }
        assert!(net.await_answer(1, worker, Millis(50)).is_some_and(|job| job.ends_with("finish")));
        net.delivered["GROUP"]
    });
    assert_eq!(messages[0], messages[1]);
}

#[test]
fn a_later_job_at_another_node_does_not_delay_a_barrier() {
    let mut net = cluster(3);
    net.call_ok(0, "QCONF SET q group-in-flight 0");
    net.call_ok(0, "ADDJOB q member 1000 REPLICATE 1 GROUP g");
    let member = net.fetch(0, "FROM q");
    net.call_ok(1, "ADDJOB q finish 1000 REPLICATE 1 GROUP g BARRIER");
    net.call_ok(1, "ADDJOB q later 1000 REPLICATE 1 GROUP g");
    assert_eq!(net.fetch(2, "FROM q").body, "later");
    assert_eq!(net.try_fetch(1, "FROM q"), None);
    net.call_ok(0, &format!("ACKJOB {}", member.id));
    assert_eq!(net.fetch(1, "FROM q").body, "finish");
}

#[test]
fn a_barrier_is_refused_beside_an_rc1_node() {
    let mut net = cluster(3);
    net.turn_rc1(2, true);
    assert_error(&net.call(0, "ADDJOB q b 1000 GROUP h BARRIER"), "ERR A node of the cluster is too old");
}
