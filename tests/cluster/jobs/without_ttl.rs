//! Jobs for which nobody names a TTL: they wait for ever, and everything else that they leave behind has a bound.

use disque::types::Millis;

use crate::net::Net;
use crate::support::{DAY, HOUR, Job, assert_error, cluster, each, field, values};

fn reason_of_dead_letter(net: &mut Net, queue: &str) -> String {
    let letter = net.only_job(&format!("{queue}.dead"));
    net.field_of(letter.place, &format!("SHOW {}", letter.id), "reason").expect("it is a dead letter")
}

/// Lets the job of `q` fail once per `period` seconds, until it is gone or `seconds` have passed. Returns how long it took.
fn keep_failing(net: &mut Net, command: Option<&str>, period: u64, seconds: u64) -> u64 {
    let start = net.now;
    while net.now.since(start) < Millis::from_secs(seconds) {
        let Some(job) = net.fetch_anywhere("q") else { break };
        if let Some(command) = command {
            net.call_ok(job.place, &command.replace('%', &job.id));
        }
        net.skip_seconds(period);
    }
    net.now.since(start).0 / 1000
}

#[test]
fn a_job_outlasts_two_months_without_workers() {
    let ways = [
        "ADDJOB q x 0",
        "ADDJOB q x 0 RETRY 0 REPLICATE 1",
        "ADDJOB q x 0 DELAY 1d",
        "ADDJOB q x 0 DEDUP key",
        "ADDJOB q x 0 GROUP g BARRIER",
        "ADDJOBS q 0 BODIES x",
        "ADDJOB topic x 0",
    ];
    each(ways, |add| {
        let mut net = cluster(3);
        net.call_ok(0, "QBIND topic q");
        net.call_ok(0, add);
        (0..61).for_each(|_| net.skip_seconds(DAY));
        let place = net.reboot(0);
        net.run(Millis(10_000));
        assert_eq!(net.fetch(place, "FROM q").body, "x");
    });
}

#[test]
fn a_named_ttl_deletes_and_none_overrules_that_of_a_prefix() {
    let mut net = cluster(3);
    net.call_ok(0, "QCONF SET q* ttl 1h");
    net.call_ok(0, "QCONF SET q2 ttl none");
    for add in ["ADDJOB q1 x 0", "ADDJOB q2 x 0", "ADDJOB other x 0 TTL 1h"] {
        net.call_ok(1, add);
    }
    net.skip_seconds(2 * HOUR);
    assert_eq!(
        ["q1", "q2", "other", "q1.dead", "other.dead"].map(|queue| net.bodies(queue).len()),
        [0, 1, 0, 0, 0]
    );
}

#[test]
fn a_job_that_fails_for_a_day_becomes_a_dead_letter_which_stays() {
    each([None, Some("NACK %"), Some("NACK % DELAY 5m")], |command| {
        let mut net = cluster(1);
        net.call_ok(0, "ADDJOB q first 0 GROUP g");
        let took = keep_failing(&mut net, command, 301, 2 * DAY);
        assert!((DAY..DAY + HOUR).contains(&took), "{took} s");
        assert_eq!(reason_of_dead_letter(&mut net, "q"), "kept-failing");
        net.call_ok(0, "ADDJOB q second 0 GROUP g");
        assert_eq!(net.fetch(0, "FROM q").body, "second");
        net.skip_seconds(61 * DAY);
        assert_eq!(net.bodies("q.dead"), ["first"]);
    });
}

#[test]
fn waiting_and_snoozing_are_no_failures() {
    let mut net = cluster(3);
    net.call_ok(0, "ADDJOB q x 0");
    for _ in 0..3 {
        keep_failing(&mut net, Some("NACK %"), 301, 900);
        net.skip_seconds(3 * DAY);
    }
    keep_failing(&mut net, Some("NACK % DELAY 6h NOCOUNT"), 6 * HOUR + 1, 3 * DAY);
    keep_failing(&mut net, Some("NACK %"), 301, HOUR);
    assert_eq!((net.bodies("q").len(), net.bodies("q.dead").len()), (1, 0));
}

#[test]
fn a_named_limit_or_ttl_allows_more_than_a_day_of_failures() {
    each(["MAXDELIVERIES 100", "TTL 7d"], |option| {
        let mut net = cluster(1);
        net.call_ok(0, &format!("ADDJOB q x 0 RETRY 1h {option}"));
        keep_failing(&mut net, None, HOUR + 1, 3 * DAY);
        assert_eq!((net.bodies("q").len(), net.bodies("q.dead").len()), (1, 0));
    });
}

#[test]
fn a_dead_letter_expires_under_a_named_dead_ttl_and_a_redriven_job_does_not() {
    let mut net = cluster(3);
    net.call_ok(0, "QCONF SET q dead-ttl 1h");
    for is_redriven in [false, true] {
        net.call_ok(0, "ADDJOB q x 0");
        let job = net.fetch(0, "FROM q");
        net.call_ok(0, &format!("NACK {} DEAD", job.id));
        if is_redriven {
            net.call_ok(0, "ENQUEUE IN q STATE dead");
        }
        net.skip_seconds(61 * DAY);
        assert_eq!((net.bodies("q").len(), net.bodies("q.dead").len()), (usize::from(is_redriven), 0));
    }
}

#[test]
fn a_delivered_at_most_once_job_goes_a_day_after_its_delivery() {
    each([false, true], |restarts| {
        let mut net = cluster(1);
        net.call_ok(0, "ADDJOB q x 0 RETRY 0");
        net.skip_seconds(3 * DAY);
        let job = net.fetch(0, "FROM q");
        let place = if restarts { net.reboot(0) } else { 0 };
        net.skip_seconds(DAY - 60);
        let shown = net.call(place, &format!("SHOW {}", job.id));
        assert_eq!(field(&shown, "next-requeue-within").as_deref(), Some("nil"));
        net.skip_seconds(120);
        assert_eq!(net.nodes[place].engine.job_count(), 0);
    });
}

#[test]
fn working_renews_for_twelve_hours_from_each_delivery() {
    let mut net = cluster(3);
    net.call_ok(0, "ADDJOB q x 0 RETRY 2h");
    net.skip_seconds(3 * DAY);
    for _ in 0..2 {
        let Job { id, .. } = net.fetch(0, "FROM q");
        for _ in 0..11 {
            net.skip_seconds(HOUR + 60);
            assert_eq!(net.call(0, &format!("WORKING {id}")), ":7200");
        }
        net.skip_seconds(HOUR);
        assert_error(&net.call(0, &format!("WORKING {id}")), "TOOLATE");
        assert_eq!(net.call(0, &format!("WORKING {id} FOR 7")), ":7");
        net.skip_seconds(10);
    }
}

#[test]
fn acknowledged_jobs_leave_no_records_while_a_member_is_away() {
    let mut net = cluster(3);
    net.kill(2);
    net.run(Millis(10_000));
    let add = format!("ADDJOBS q 0 BODIES{}", " x".repeat(100));
    for round in 0..10 {
        net.call_ok(round % 2, &add);
        let rows = values(&net.call(round % 2, "GETJOB COUNT 100 FROM q"));
        let ids: Vec<&str> = rows.chunks(3).map(|row| row[1].as_str()).collect();
        assert_eq!(net.call_ok(0, &format!("ACKJOB {}", ids.join(" "))), ":100");
    }
    net.run(Millis(5000));
    assert_eq!([0, 1].map(|place| net.nodes[place].engine.job_count()), [0, 0]);
}
