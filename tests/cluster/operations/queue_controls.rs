//! Timed pauses, overflow by deadline and filters on bodies, across nodes, restarts and versions.

use disque::types::Millis;

use crate::net::Net;
use crate::support::{assert_error, cluster, each, values};

fn pauses(net: &mut Net, queue: &str) -> Vec<String> {
    net.living().into_iter().map(|place| net.call(place, &format!("PAUSE {queue} state"))).collect()
}

#[test]
fn a_timed_pause_ends_on_time_through_a_restart_and_leaves_no_value() {
    each(["q", "q*"], |name| {
        let mut net = cluster(3);
        net.call_ok(0, "ADDJOB q x 1000");
        let end = net.now + Millis(30_000);
        assert_eq!(net.call_ok(1, &format!("PAUSE {name} out FOR 30s")), "+out");
        net.call_ok(0, &format!("PAUSE {name} out FOR 1s"));
        let place = net.reboot(2);
        let worker = net.send(place, "GETJOB FROM q");
        net.run(end.since(net.now + Millis(1)));
        assert_eq!((pauses(&mut net, "q"), net.answer(place, worker)), (vec!["+out".to_owned(); 3], None));
        net.run(Millis(1));
        assert_eq!(pauses(&mut net, "q"), ["+none"; 3]);
        assert!(net.await_answer(place, worker, Millis(2000)).is_some());
        assert_eq!(net.call(place, "QCONF LIST"), "*0");
    });
}

#[test]
fn the_end_of_a_timed_pause_does_not_resume_what_an_operator_has_paused() {
    each(["PAUSE q out bcast", "PAUSE q* out bcast", "PAUSE q out"], |operator| {
        let mut net = cluster(3);
        net.call_ok(0, "PAUSE q all FOR 1s");
        assert_eq!(net.call_ok(0, operator), if operator.contains('*') { "+out" } else { "+all" });
        net.run(Millis(1000));
        assert_eq!(net.call(0, "PAUSE q state"), "+out");
    });
}

#[test]
fn resuming_ends_a_timed_pause_on_all_nodes() {
    each(
        ["PAUSE q none", "PAUSE q none bcast", "QCONF SET q pause none", "QCONF DEL q pause", "QCONF DEL q"],
        |resume| {
            let mut net = cluster(3);
            let end = net.now + Millis(3_600_000);
            net.call_ok(0, "PAUSE q all FOR 1h");
            let source = format!("paused until {}: q", end.0);
            assert_eq!(values(&net.call(2, "QCONF GET q pause")), ["pause", "all", &source]);
            net.call_ok(1, resume);
            assert_eq!(pauses(&mut net, "q"), ["+none"; 3]);
        },
    );
}

#[test]
fn a_node_that_has_missed_a_renewal_does_not_end_the_renewed_pause() {
    let mut net = cluster(3);
    net.call_ok(0, "PAUSE q out FOR 1s");
    for other in [0, 1] {
        net.cut(2, other);
        net.cut(other, 2);
    }
    net.call_ok(0, "PAUSE q out FOR 1h");
    net.run(Millis(2000));
    assert_eq!(pauses(&mut net, "q"), ["+out", "+out", "+none"]);
    net.heal();
    net.run(Millis(10_000));
    assert_eq!(pauses(&mut net, "q"), ["+out"; 3]);
}

#[test]
fn new_options_are_refused_while_a_member_runs_rc1_even_if_it_is_down() {
    let mut net = Net::cluster(3);
    net.turn_rc1(2, true);
    for _ in 0..2 {
        for line in [
            "PAUSE q out bcast FOR 1s",
            "QCONF SET q overflow drop-expiring",
            "QBIND t q WHERE \"a = 1 OR a = 2\"",
            "QPURGE q WHERE \"(a = 1)\"",
            "MOVE q r WHERE \"BODY(a) = 1\"",
            "QREAD q WHERE \"BODY(a) = 1\"",
            "REPLAY q WHERE \"BODY(a) = 1\"",
        ] {
            assert_error(&net.call(0, line), "ERR A node of the cluster is too old");
        }
        net.call_ok(0, "QBIND t q WHERE \"state = OR\"");
        net.call_ok(0, "JSCAN WHERE \"BODY(a) = 1\"");
        net.kill(2);
        net.run(Millis(1000));
    }
}

#[test]
fn drop_expiring_on_a_long_queue_drops_the_right_job_once_its_index_is_built() {
    let mut net = cluster(1);
    net.nodes[0].is_audited = false;
    (0..10).for_each(|_| _ = net.call(0, &format!("ADDJOBS q 0 TTL 900 BODIES{}", " x".repeat(1000))));
    let urgent = net.add_job(0, "ADDJOB q soon 0 TTL 100");
    net.nodes[0].is_audited = true;
    net.call_ok(0, "QCONF SET q max-length 10000 overflow drop-expiring");
    net.run(Millis(100));
    assert_eq!((net.holders(&urgent), net.call(0, "QLEN q").trim_start_matches(':')), (0, "10000"));
}

#[test]
fn each_job_of_a_batch_reaches_the_queues_that_its_body_matches_on_every_holder() {
    let mut net = cluster(3);
    net.call_ok(0, "QBIND t one WHERE \"BODY(n) = 1\"");
    net.call_ok(0, "QBIND t more WHERE \"BODY(n) > 1\"");
    net.call_ok(0, r#"ADDJOBS t 1000 DELAY 1 BODIES {"n":1} {"n":2} text {"n":3}"#);
    net.kill(0);
    net.run(Millis(10_000));
    let mut more = net.bodies("more");
    more.sort();
    assert_eq!(net.bodies("one"), [r#"{"n":1}"#]);
    assert_eq!(more, [r#"{"n":2}"#, r#"{"n":3}"#]);
}

#[test]
fn a_move_by_body_finds_matches_among_large_jobs_on_all_nodes() {
    let mut net = cluster(3);
    let large = format!(r#" {{"n":0,"pad":"{}"}}"#, "x".repeat(100_000));
    for place in 0..3 {
        net.call_ok(place, &format!(r#"ADDJOBS q 1000 BODIES {{"n":1}}{} {{"n":2}}"#, large.repeat(7)));
    }
    net.call_ok(0, "MOVE q r WHERE \"BODY(n) = 1 OR BODY(n) = 2\"");
    net.run(Millis(15_000));
    assert_eq!(net.bodies("r").len(), 6);
    assert_eq!([0, 1, 2].map(|place| net.call(place, "QLEN q")), [":7"; 3]);
}

#[test]
fn a_short_pause_does_not_replace_a_long_one_that_another_node_has_just_set() {
    each([(0, 1), (1, 0)], |(long, short)| {
        let mut net = cluster(3);
        net.send(long, "PAUSE q out FOR 1h");
        net.send(short, "PAUSE q out FOR 1s");
        net.run(Millis(3000));
        assert_eq!(pauses(&mut net, "q"), ["+out"; 3]);
        net.call_ok(2, "PAUSE q none");
        net.run(Millis(100));
        assert_eq!(pauses(&mut net, "q"), ["+none"; 3]);
    });
}
