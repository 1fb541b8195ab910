//! DECLARE and TASKFORMAT: which lease, cost and retries apply to a job.

use disque::types::Millis;

use crate::crew::Crew;
use crate::net::Net;
use crate::support::{assert_error, cluster, each, pairs, values};

/// Fails the only job of `q` with `NACK … DELAY`, and returns after how many deliveries it is dead, if within 100.
fn deliveries(net: &mut Net) -> Option<usize> {
    (1..=100).find(|_| {
        let job = net.fetch(0, "FROM q");
        net.call(0, &format!("NACK {} DELAY 1ms TOKEN {} WITHSTATE", job.id, job.token)).contains("dead")
    })
}

/// Fetches the only job of `q`, and returns the seconds of its lease.
fn lease(net: &mut Net) -> String {
    let job = net.fetch(0, "FROM q");
    values(&net.call(0, &format!("WORKING {}", job.id))).remove(0)
}

#[test]
fn the_job_goes_before_the_declaration_the_policy_and_the_defaults() {
    let cases = [
        (" MAXDELIVERIES 2", " MAXDELIVERIES 3", "max-deliveries 4", Some(2)),
        (" DEFAULT MAXDELIVERIES 2", " MAXDELIVERIES 3", "max-deliveries 4", Some(3)),
        (" DEFAULT MAXDELIVERIES 2", " DEFAULT MAXDELIVERIES 3", "max-deliveries 4", Some(4)),
        (" DEFAULT MAXDELIVERIES 2", " DEFAULT MAXDELIVERIES 3", "ttl 1d", Some(3)),
        (" DEFAULT MAXDELIVERIES 2", "", "ttl 1d", Some(2)),
        ("", "", "ttl 1d", Some(14)),
        (" TASKFORMAT 1", " MAXDELIVERIES 72", "ttl 1d", Some(72)),
        (" TASKFORMAT 1 MAXDELIVERIES 0", " MAXDELIVERIES 3", "max-deliveries 4", None),
        (" TASKFORMAT 1", " MAXDELIVERIES 0", "max-deliveries 4", None),
    ];
    each(pairs(&[1, 3], &cases), |(nodes, (job, declared, policy, expected))| {
        let mut net = cluster(nodes);
        net.call_ok(0, &format!("QCONF SET q {policy}"));
        net.call_ok(0, &format!("ADDJOB q x 1000{job}"));
        net.call_ok(nodes - 1, &format!("DECLARE q{declared}"));
        assert_eq!(deliveries(&mut net), expected);
    });
}

#[test]
fn a_requested_delay_does_not_lift_a_default_limit() {
    each(
        [(" DEFAULT MAXDELIVERIES 2", Some(2)), (" TASKFORMAT 1", Some(14)), ("", None)],
        |(job, expected)| {
            let mut net = cluster(1);
            net.call_ok(0, &format!("ADDJOB q x 1000{job}"));
            assert_eq!(deliveries(&mut net), expected);
        },
    );
}

#[test]
fn a_job_without_a_limit_may_fail_for_more_than_a_day() {
    let mut net = cluster(1);
    net.call_ok(0, "ADDJOB q x 1000 TASKFORMAT 1 MAXDELIVERIES 0 BACKOFF 1h..1h");
    for _ in 0..30 {
        let job = net.fetch(0, "FROM q");
        assert!(net.call(0, &format!("NACK {} TOKEN {} WITHSTATE", job.id, job.token)).contains("retrying"));
        net.skip_seconds(4000);
    }
}

#[test]
fn a_declared_lease_applies_to_every_job_without_its_own() {
    let jobs = [
        ("", "2"),
        (" TASKFORMAT 1", "2"),
        (" DEFAULT RETRY 60", "2"),
        (" TASKFORMAT 1 RETRY 60", "60"),
        (" RETRY 7", "7"),
    ];
    each(pairs(&[true, false], &jobs), |(is_backlog, (options, expected))| {
        let mut net = cluster(3);
        let mut commands = ["DECLARE q RETRY 2".to_owned(), format!("ADDJOB q x 1000{options}")];
        commands.rotate_left(usize::from(is_backlog));
        commands.iter().for_each(|command| drop(net.call_ok(0, command)));
        assert_eq!(lease(&mut net), expected);
        net.run(Millis(5000));
        assert_eq!(net.waiting("q").len(), usize::from(expected == "2"));
    });
}

#[test]
fn the_default_lease_is_at_most_a_tenth_of_the_time_that_a_delay_leaves() {
    each(
        [("", "60"), (" TTL 300", "30"), (" DELAY 7200 TTL 7500", "30"), (" DELAY 7200", "60")],
        |(options, expected)| {
            let mut net = cluster(1);
            let id = net.add_job(0, &format!("ADDJOB q x 1000 TASKFORMAT 1{options}"));
            assert_eq!(net.field_of(0, &format!("SHOW {id}"), "retry").as_deref(), Some(expected));
        },
    );
}

#[test]
fn a_declared_lease_does_not_repeat_a_job_that_runs_at_most_once() {
    let mut net = cluster(1);
    net.call_ok(0, "DECLARE q RETRY 2");
    net.call_ok(0, "ADDJOB q x 1000 TASKFORMAT 1 RETRY 0");
    net.fetch(0, "FROM q");
    net.run(Millis(10_000));
    assert_eq!(net.waiting("q"), []);
}

#[test]
fn a_declared_cost_counts_for_a_backlog_and_for_other_producers() {
    each(pairs(&[1, 3], &[("", 1500), (" COST 3000", 3000)]), |(nodes, (own, cost))| {
        let mut net = cluster(nodes);
        net.call_ok(0, "QCONF SET q cost-rate 15000/s");
        net.call_ok(0, &format!("ADDJOBS q/acme 1000{own} BODIES{}", " x".repeat(200)));
        net.call_ok(nodes - 1, "DECLARE q COST 1500");
        let mut crew = Crew::at(&[0, nodes - 1], "GETJOB TIMEOUT 500 PATTERN q/*");
        crew.run(&mut net, Millis(6000));
        let used = crew.deliveries.len() * cost;
        assert!((45_000..=108_000).contains(&used), "{used}");
    });
}

#[test]
fn the_partitions_of_a_fair_task_take_turns_unless_the_policy_says_otherwise() {
    each([("ttl 1d", true), ("fair no", false)], |(policy, takes_turns)| {
        let mut net = cluster(1);
        net.call_ok(0, &format!("QCONF SET q {policy}"));
        net.call_ok(0, &format!("ADDJOBS q/large 1000 BODIES{}", " x".repeat(50)));
        net.call_ok(0, "ADDJOB q/new x 1000");
        net.call_ok(0, "DECLARE q FAIR");
        let first = [0; 3].map(|place| net.fetch(place, "PATTERN q/*").queue);
        assert_eq!(first.contains(&"q/new".to_owned()), takes_turns);
    });
}

#[test]
fn a_newer_version_wins_at_once_and_an_older_one_when_that_has_stopped() {
    let mut net = cluster(3);
    let limit = |net: &mut Net| net.field_of(2, "QCONF GET q", "max-deliveries").expect("a value");
    let repeat = |net: &mut Net, seconds: u64, versions: &[usize]| {
        for _ in 0..seconds / 5 {
            versions
                .iter()
                .for_each(|it| drop(net.call_ok(it % 2, &format!("DECLARE q MAXDELIVERIES {it}"))));
            net.run(Millis(5000));
        }
    };
    repeat(&mut net, 40, &[3]);
    assert_eq!(limit(&mut net), "3");
    for _ in 0..12 {
        repeat(&mut net, 5, &[4, 3]);
        assert_eq!(limit(&mut net), "4");
    }
    repeat(&mut net, 25, &[3]);
    assert_eq!(limit(&mut net), "4");
    repeat(&mut net, 20, &[3]);
    assert_eq!(limit(&mut net), "3");
}

#[test]
fn a_declaration_survives_restarts_and_stays_apart_from_the_policy() {
    let mut net = cluster(1);
    net.call_ok(0, "QCONF SET q max-deliveries 9");
    net.call_ok(0, "DECLARE q MAXDELIVERIES 3 COST 7");
    let place = net.reboot(0);
    let rows = values(&net.call(place, "QCONF GET q/acme"));
    for row in [["max-deliveries", "3", "declared for q"], ["cost", "7", "declared for q"]] {
        assert!(rows.chunks(3).any(|it| it == row), "{rows:?}");
    }
    assert_eq!(values(&net.call(place, "QCONF LIST")), ["q", "max-deliveries", "9"]);
    assert_eq!(net.call(place, "QCONF DEL q"), ":1");
    assert_eq!(net.field_of(place, "QCONF GET q", "max-deliveries").as_deref(), Some("3"));
    assert_eq!(net.call(place, "QCONF DEL q declared"), ":1");
    assert!(!net.call(place, "QCONF GET q").contains("declared"));
}

#[test]
fn the_marker_reaches_a_worker_at_another_node_and_returns_from_the_dead_letters() {
    let mut net = cluster(3);
    net.call_ok(0, "ADDJOB q x 1000 TASKFORMAT 1");
    net.call_ok(0, "ADDJOB plain x 1000");
    let fetch = |net: &mut Net, queue| values(&net.call(1, &format!("GETJOB WITHTASKFORMAT FROM {queue}")));
    assert_eq!(fetch(&mut net, "plain")[3..], ["task-format", "0"]);
    let job = fetch(&mut net, "q");
    assert_eq!(job[3..], ["task-format", "1"]);
    net.call_ok(1, &format!("NACK {} DEAD", job[1]));
    net.call_ok(1, "MOVE q.dead");
    assert_eq!(fetch(&mut net, "q")[3..], ["task-format", "1"]);
}

#[test]
fn a_wrong_declaration_is_refused() {
    let mut net = cluster(1);
    for words in
        ["q*", "q RETRY 0", "q COST x", "q COST 1 COST 2", "q DEFAULT KEEP 1h", "q BACKOFF 2s..1s", "q TTL 5"]
    {
        let refusal = net.try_send(0, &format!("DECLARE {words}")).expect_err(words);
        assert_error(&format!("-{refusal}"), "ERR");
    }
}
