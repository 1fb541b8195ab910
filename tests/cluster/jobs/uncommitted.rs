//! A prepared job reaches no worker without its commit, however it ends.

use disque::types::{JobId, Millis};

use crate::support::{cluster, each, pairs};

#[test]
fn a_job_that_ends_uncommitted_is_neither_redriven_nor_replayed_nor_fanned_out() {
    // After SHOW the job expires.
    let ends = ["SHOW %", "ACKJOB %", "FASTACK %", "NACK % DEAD", "WORKING %", "CANCEL %"];
    let jobs = ["q x 0 REPLICATE 2", "t x 0 REPLICATE 2", "q x 0 REPLICATE 1 RETRY 0"];
    each(pairs(&ends, &jobs), |(end, job)| {
        let mut net = cluster(3);
        for queue in ["q", "t"] {
            net.call_ok(0, &format!("QCONF SET {queue} dead-expired yes keep 1h keep-body yes"));
        }
        net.call_ok(0, "QBIND t q");
        // Each node is told about one job: its creator, another holder, and a node without a replica.
        for role in 0..3 {
            let id = net.add_job(0, &format!("ADDJOB {job} PREPARED 500ms TTL 1s"));
            let (mut places, parsed) = ([0, 1, 2], JobId::parse(id.as_bytes()).expect("an ID"));
            places.sort_by_key(|place| net.nodes[*place].engine.job(&parsed).is_none());
            net.call(places[role], &end.replace('%', &id));
        }
        net.run(Millis(900));
        assert_eq!(net.bodies("q"), [""; 0]);
        net.run(Millis(3000));
        for command in ["MOVE q.dead", "MOVE t.dead", "REPLAY q", "REPLAY t"] {
            net.call_ok(0, command);
        }
        net.run(Millis(200));
        assert_eq!(net.bodies("q"), [""; 0]);
    });
}

#[test]
fn every_holder_retains_a_committed_job() {
    each(["q", "t"], |queue| {
        let mut net = cluster(3);
        net.call_ok(0, &format!("QCONF SET {queue} keep 1h keep-body yes"));
        net.call_ok(0, "QBIND t q");
        let id = net.add_job(0, &format!("ADDJOB {queue} x 0 PREPARED 1m"));
        net.call_ok(0, &format!("ENQUEUE {id}"));
        net.work_for(1, "q", "ACKJOB %");
        net.remove(0);
        net.call_ok(1, &format!("REPLAY {queue}"));
        net.run(Millis(200));
        assert_eq!(net.bodies("q"), ["x"]);
    });
}

#[test]
fn a_replayed_status_check_follows_no_wildcard_binding() {
    let mut net = cluster(1);
    net.call_ok(0, "QCONF SET o.* keep 1h keep-body yes");
    net.call_ok(0, "QBIND o.* s");
    net.call_ok(0, "ADDJOB o.new x 0 PREPARED 1s");
    net.run(Millis(1000));
    net.work_for(1, "o.new.check", "ACKJOB %");
    net.call_ok(0, "REPLAY o.new.check");
    assert_eq!(["o.new.check", "s"].map(|queue| net.bodies(queue).len()), [1, 0]);
}
