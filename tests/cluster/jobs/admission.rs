//! Admission: topics, length limits and schedules treat a job alike however it arrives.

use disque::engine::EngineSettings;
use disque::types::Millis;

use crate::support::{DAY, HOUR, assert_error, cluster, each, pairs};

#[test]
fn every_job_that_enters_a_topic_fans_out() {
    let ways = ["move", "move at another node", "dead letter", "redrive", "replay", "at most once"];
    each(pairs(&ways, &[1, 3]), |(way, nodes)| {
        let mut net = cluster(nodes);
        net.call_ok(0, "QCONF SET old keep 1h keep-body yes");
        net.call_ok(0, "QBIND t a");
        net.call_ok(0, "QBIND t b");
        let options = if way == "at most once" { " RETRY 0 REPLICATE 1" } else { "" };
        let job = net.add_job(0, &format!("ADDJOB old x 0{options}"));
        let commands: &[&str] = match way {
            "dead letter" => &["QCONF SET old dead-queue t", "NACK % DEAD"],
            "redrive" => &["NACK % DEAD", "MOVE old.dead t"],
            "replay" => &["ACKJOB %", "REPLAY old INTO t"],
            _ => &["MOVE old t"],
        };
        for command in commands {
            net.call_ok(
                if way == "move at another node" { nodes - 1 } else { 0 },
                &command.replace('%', &job),
            );
        }
        net.run(Millis(4000));
        assert_eq!(["old", "t", "a", "b"].map(|queue| net.bodies(queue).len()), [0, 0, 1, 1]);
    });
}

#[test]
fn a_fanned_out_job_gets_the_ttl_and_the_replicas_of_its_bound_queue() {
    let mut net = cluster(3);
    for command in
        ["QCONF SET t ttl 1d replicate 1", "QCONF SET s ttl 7d replicate 3", "QBIND t s", "QBIND t plain"]
    {
        net.call_ok(0, command);
    }
    net.call_ok(0, "ADDJOB t x 0");
    let (job, plain) = (net.only_job("s"), net.only_job("plain"));
    assert_eq!(net.holders(&job.id), 3);
    assert!(net.number(&job, "ttl").abs_diff(7 * DAY) < 5);
    assert!(net.number(&plain, "ttl").abs_diff(DAY) < 5);
    net.kill(0);
    net.kill(1);
    net.skip_seconds(2 * DAY);
    assert_eq!(net.bodies("s"), ["x"], "the last replica has the longer TTL too");
}

#[test]
fn the_ttl_option_overrides_that_of_a_bound_queue() {
    let mut net = cluster(1);
    for command in ["QCONF SET s ttl 7d", "QBIND t s", "ADDJOB t x 0 TTL 1h"] {
        net.call_ok(0, command);
    }
    let job = net.only_job("s");
    assert!(net.number(&job, "ttl").abs_diff(HOUR) < 5);
}

#[test]
fn a_job_that_a_lone_node_accepted_for_a_topic_fans_out_once_the_node_knows_the_binding() {
    each(["", " DELAY 2", " DEDUP k", " GROUP g", " PREPARED 1h"], |options| {
        let mut net = cluster(2);
        net.call_ok(0, "QBIND t a");
        net.call_ok(0, "QBIND t b");
        let new = net.add_node(3, EngineSettings { maxmemory: 0, ..net.nodes[0].settings.clone() });
        let job = net.add_job(new, &format!("ADDJOB t x 0 REPLICATE 1{options}"));
        net.meet(new, 0);
        net.run(Millis(5000));
        if options.contains("PREPARED") {
            assert_eq!(net.bodies("a"), [""; 0]);
            net.call_ok(new, &format!("ENQUEUE {job}"));
        }
        assert_eq!(["t", "a", "b"].map(|queue| net.bodies(queue).len()), [0, 1, 1]);
    });
}

#[test]
fn a_job_that_was_added_before_the_binding_stays_in_its_queue() {
    let mut net = cluster(3);
    net.call_ok(1, "ADDJOB t x 0");
    net.call_ok(0, "QBIND t a");
    net.run(Millis(3000));
    assert_eq!(["t", "a"].map(|queue| net.bodies(queue).len()), [1, 0]);
}

#[test]
fn all_bindings_of_a_queue_apply_and_deliver_a_job_once() {
    each([("o.*", "o.new"), ("o.new", "o.*"), ("o.*", "o.n*")], |(first, second)| {
        let mut net = cluster(1);
        net.call_ok(0, &format!("QBIND {first} s WHERE \"r IN (eu, both)\""));
        net.call_ok(0, &format!("QBIND {second} s WHERE \"r IN (us, both)\""));
        for region in ["eu", "us", "both", "neither"] {
            net.call_ok(0, &format!("ADDJOB o.new {region} 0 ATTR r {region}"));
        }
        assert_eq!(net.bodies("s"), ["eu", "us", "both"]);
    });
}

#[test]
fn length_limits_count_pipelined_jobs_that_still_wait_for_replicas() {
    let limits = [("max-length 5", ""), ("max-bytes 5", ""), ("max-length 0", " MAXLEN 5")];
    let commands =
        ["ADDJOB q x 0@", "ADDJOB q x 0@ DEDUP k%", "ADDJOB q x 0@ GROUP g", "ADDJOBS q 0@ BODIES x"];
    each(pairs(&limits, &commands), |((policy, option), command)| {
        let mut net = cluster(3);
        net.call_ok(0, &format!("QCONF SET q {policy}"));
        let command = command.replace('@', option);
        let clients: Vec<_> = (0..20).map(|n| net.send(0, &command.replace('%', &n.to_string()))).collect();
        net.run(Millis(1000));
        let replies: Vec<String> =
            clients.into_iter().map(|client| net.answer(0, client).expect("a reply")).collect();
        let refusal = if option.is_empty() { "-FULL" } else { "-MAXLEN" };
        assert_eq!(replies.iter().filter(|reply| reply.starts_with(refusal)).count(), 15, "{replies:?}");
        assert_eq!(net.waiting("q").len(), 5);
        net.work_for(1, "q", "ACKJOB %");
        net.call_ok(0, &command.replace('%', "last"));
    });
}

#[test]
fn a_wildcard_limit_does_not_drop_the_dead_letters_of_its_overflow() {
    each(pairs(&["max-length 2", "max-bytes 2"], &[1, 3]), |(limit, nodes)| {
        let mut net = cluster(nodes);
        net.call_ok(0, &format!("QCONF SET m.* {limit} overflow dead"));
        (0..10).for_each(|number| _ = net.call_ok(0, &format!("ADDJOB m.a {number} 0")));
        assert_eq!(net.bodies("m.a"), ["8", "9"]);
        assert_eq!(net.bodies("m.a.dead"), ["0", "1", "2", "3", "4", "5", "6", "7"]);
    });
}

#[test]
fn a_wildcard_limit_drops_neither_rejected_jobs_nor_status_checks() {
    each(["reject", "drop-oldest", "drop-newest", "dead"], |overflow| {
        let mut net = cluster(1);
        net.call_ok(0, &format!("QCONF SET m.* max-length 2 overflow {overflow}"));
        for _ in 0..5 {
            let job = net.add_job(0, "ADDJOB m.a x 0");
            net.call_ok(0, &format!("NACK {job} DEAD"));
            net.call_ok(0, "ADDJOB m.a x 0 PREPARED 1s");
        }
        net.run(Millis(1200));
        assert_eq!(["m.a.dead", "m.a.check"].map(|queue| net.bodies(queue).len()), [5, 5]);
    });
}

#[test]
fn a_job_that_returns_to_a_full_queue_is_not_dropped() {
    let overflows = ["drop-oldest", "drop-newest", "dead", "reject"];
    each(pairs(&overflows, &["NACK %", "NACK % DELAY 1s", "ENQUEUE %", "SHOW %"]), |(overflow, command)| {
        let mut net = cluster(1);
        net.call_ok(0, &format!("QCONF SET q max-length 2 overflow {overflow}"));
        net.call_ok(0, "ADDJOB q returned 0 RETRY 2");
        let job = net.fetch(0, "FROM q");
        net.call_ok(0, "ADDJOBS q 0 BODIES a b");
        // After SHOW, the lease runs out.
        net.call_ok(0, &command.replace('%', &job.id));
        net.run(Millis(2500));
        assert_eq!(net.bodies("q"), ["returned", "a", "b"]);
    });
}

#[test]
fn a_schedule_whose_jobs_would_always_be_refused_is_refused_itself() {
    let cases = [
        ("QCONF LIST", "RETRY 0"),
        ("QCONF SET q retry 0", "REPLICATE 2"),
        ("QCONF LIST", "RETRY 0 REPLICATE 1 GROUP g"),
        ("QCONF LIST", "TTL 10 DELAY 20"),
        ("QBIND q s", "RETRY 0 REPLICATE 1"),
    ];
    each(cases, |(setup, options)| {
        let mut net = cluster(3);
        net.call_ok(0, setup);
        let reply = net.try_send(0, &format!("CRON SET beat EVERY 1s QUEUE q BODY x {options}"));
        if let Ok(client) = reply {
            assert_error(&net.await_answer(0, client, Millis(1000)).expect("a reply"), "ERR");
        }
        assert_eq!(net.call(0, "CRON LIST"), "*0");
    });
}

#[test]
fn a_refused_tick_is_reported_until_its_job_is_added() {
    each([1, 3], |nodes| {
        let mut net = cluster(nodes);
        net.call_ok(0, "PAUSE q in bcast");
        net.call_ok(0, "CRON SET beat EVERY 2s QUEUE q BODY x");
        net.run(Millis(3000));
        assert!((0..nodes).all(|place| net.field_of(place, "CRON GET beat", "last-error").is_some()));
        // The other nodes try in turn.
        net.run(Millis(12_000));
        for place in 0..nodes {
            let error = net.field_of(place, "CRON GET beat", "last-error").unwrap_or_default();
            assert!(error.to_lowercase().contains("paused"), "node {place} reports {error:?}");
        }
        net.call_ok(0, "PAUSE q none bcast");
        net.run(Millis(8000));
        assert!(!net.waiting("q").is_empty());
        for place in 0..nodes {
            assert_eq!(net.field_of(place, "CRON GET beat", "last-error"), None);
        }
    });
}
