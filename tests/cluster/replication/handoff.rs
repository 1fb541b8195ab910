//! Hand-off: leases, outcomes and replicas survive when a job changes its node or its queue.

use disque::types::Millis;

use crate::net::Net;
use crate::support::{assert_error, cluster, each, pairs, values};

#[test]
fn a_worker_of_a_leaving_node_finishes_its_job_and_nobody_repeats_it() {
    let options = ["REPLICATE 1", "REPLICATE 2", "REPLICATE 3", "GROUP g"];
    each(pairs(&options, &[false, true]), |(options, with_token)| {
        let mut net = cluster(3);
        net.call_ok(0, &format!("ADDJOB q x 0 RETRY 3 {options}"));
        let job = net.fetch(0, "FROM q");
        let token = if with_token { format!(" TOKEN {}", job.token) } else { String::new() };
        net.call_ok(0, "CLUSTER LEAVING yes");
        for _ in 0..3 {
            net.run(Millis(2000));
            assert_eq!(net.call(0, &format!("WORKING {}{token}", job.id)), ":3");
            assert_eq!(net.bodies("q"), [""; 0]);
            assert_eq!(net.nodes[0].engine.job_count(), 1, "the drain waits");
        }
        assert_eq!(net.call(0, &format!("ACKJOB {}{token}", job.id)), ":1");
        net.stop_when_drained(0);
        assert_eq!(net.jobs(), 0);
    });
}

#[test]
fn a_job_that_a_worker_returns_to_a_leaving_node_goes_on_elsewhere() {
    let cases = [("NACK %", "q"), ("NACK % DELAY 2s", "q"), ("NACK % DEAD", "q.dead"), ("SHOW %", "q")];
    each(pairs(&cases, &[1, 3]), |((command, queue), replicas)| {
        let mut net = cluster(3);
        net.call_ok(0, &format!("ADDJOB q x 0 RETRY 3 REPLICATE {replicas}"));
        let job = net.fetch(0, "FROM q");
        net.call_ok(0, "CLUSTER LEAVING yes");
        net.run(Millis(1500));
        assert_ne!(net.call_ok(0, &command.replace('%', &job.id)), ":0");
        net.stop_when_drained(0);
        net.run(Millis(4000));
        assert_eq!(net.bodies(queue), ["x"]);
    });
}

#[test]
fn a_long_lease_outlasts_the_node_that_granted_it() {
    let events = [("leave", 1), ("leave", 3), ("kill", 3), ("restart", 1), ("restart", 3)];
    each(pairs(&events, &["LEASE", "WORKING"]), |((event, replicas), granted_by)| {
        let mut net = cluster(3);
        net.call_ok(0, &format!("ADDJOB q x 0 RETRY 2 REPLICATE {replicas}"));
        let job = net.fetch(0, if granted_by == "LEASE" { "LEASE 1h FROM q" } else { "FROM q" });
        if granted_by == "WORKING" {
            net.call_ok(0, &format!("WORKING {} FOR 1h", job.id));
        }
        if event == "leave" {
            net.call_ok(0, "CLUSTER LEAVING yes");
        }
        net.run(Millis(1500));
        if event == "restart" {
            net.reboot(0);
        } else {
            net.remove(0);
        }
        net.run(Millis(5000));
        assert_eq!(net.bodies("q"), [""; 0]);
        net.skip_seconds(3500);
        assert_eq!(net.bodies("q"), [""; 0]);
        net.skip_seconds(100);
        net.run(Millis(3000));
        assert_eq!(net.bodies("q"), ["x"]);
    });
}

#[test]
fn results_bodies_and_key_windows_survive_the_drain_of_their_holders() {
    each([1, 2], |replicas| {
        let mut net = cluster(3);
        net.call_ok(0, "QCONF SET q keep 1h keep-body yes");
        let add = format!("ADDJOB q x 0 REPLICATE {replicas} DEDUP k WINDOW 1h");
        let job = net.add_job(0, &add);
        net.call_ok(0, &format!("ACKJOB {job} RESULT 42"));
        for place in [0, 1] {
            net.call_ok(place, "CLUSTER LEAVING yes");
            net.stop_when_drained(place);
        }
        let outcome = values(&net.call(2, &format!("WAITJOB TIMEOUT 500 {job}")));
        assert_eq!(outcome, [&job, "done", "acknowledged", "42"]);
        assert_eq!(values(&net.call(2, "QREAD q")).get(2).map(String::as_str), Some("x"));
        assert_eq!(net.add_job(2, "ADDJOB q y 0 DEDUP k WINDOW 1h"), job);
        assert_eq!(net.bodies("q"), [""; 0]);
    });
}

#[test]
fn the_result_of_a_job_that_finishes_during_a_drain_survives_it() {
    let mut net = cluster(3);
    net.call_ok(0, "ADDJOB q x 0 REPLICATE 1 KEEP 1h");
    let job = net.fetch(0, "FROM q").id;
    net.call_ok(0, "CLUSTER LEAVING yes");
    net.run(Millis(2000));
    assert_eq!(net.call(0, &format!("ACKJOB {job} RESULT 42")), ":1");
    net.stop_when_drained(0);
    let outcome = values(&net.call(1, &format!("WAITJOB TIMEOUT 500 {job}")));
    assert_eq!(outcome, [&job, "done", "acknowledged", "42"]);
}

#[test]
fn a_producer_gets_no_id_for_a_job_that_was_replaced_before_it_had_its_replicas() {
    each(["NACK % DEAD", "NACK %", "MOVE q other"], |command| {
        let mut net = Net::cluster(3);
        net.call_ok(0, "QCONF SET q max-deliveries 1");
        net.kill(2);
        let producer = net.send(0, "ADDJOB q x 10000 REPLICATE 3 RETRY 1");
        net.run(Millis(4000));
        // A worker that gets the job has its ID. So has an operator who scans the replicas.
        net.try_fetch(1, "FROM q");
        let job = values(&net.call(1, "JSCAN BUSYLOOP QUEUE q")).remove(1);
        net.call_ok(1, &command.replace('%', &job));
        assert_error(&net.await_answer(0, producer, Millis(11_000)).expect("the timeout"), "NOREPL");
    });
}
