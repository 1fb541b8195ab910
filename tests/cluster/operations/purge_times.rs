//! The time of a purge affects only its queue, whatever that time is.

use disque::engine::Control;
use disque::types::{HybridClock, Millis, PolicyRow, Stamp};

use crate::net::{Net, NodeNumber};
use crate::support::{cluster, each};

const HOUR: u64 = 3_600_000;

/// Restarts a node with a purge in its node table, as an earlier release or a node with a wrong clock leaves it.
fn restart_with_purge(net: &mut Net, place: NodeNumber, queue: &str, until: u64) -> NodeNumber {
    net.kill(place);
    let stamp = Stamp { clock: HybridClock(net.now.0 << 16), node: net.nodes[place].engine.me() };
    net.nodes[place].disk.policies.push(PolicyRow {
        queue: queue.as_bytes().into(),
        field: b"purged-until"[..].into(),
        value: Some(until.to_string().as_bytes().into()),
        stamp: Some(stamp),
    });
    let place = net.reboot(place);
    net.run(Millis(5000));
    place
}

fn assert_purges_and_delivers(net: &mut Net, place: NodeNumber, queue: &str) {
    for _ in 0..3 {
        net.call_ok(place, &format!("ADDJOB {queue} old 0"));
        net.call_ok(place, &format!("QPURGE {queue}"));
        for body in ["1", "2", "3"] {
            net.call_ok(place, &format!("ADDJOB {queue} {body} 0"));
        }
        assert_eq!(net.bodies(queue), ["1", "2", "3"]);
    }
}

fn assert_window_ends_in_time(net: &mut Net, place: NodeNumber) {
    let first = net.add_job(place, "ADDJOB other 1 0 DEDUP k WINDOW 1s");
    net.run(Millis(1200));
    net.call_ok(place, &format!("ACKJOB {first}"));
    net.call_ok(place, "ADDJOB other 2 0 DEDUP k");
    assert_eq!(net.bodies("other"), ["2"]);
}

#[test]
fn a_time_in_the_future_counts_as_now() {
    let mut net = cluster(3);
    net.call_ok(0, "ADDJOB q old 0");
    let now = net.now.0;
    net.call_ok(0, &format!("QCONF SET q purged-until {}", now + HOUR));
    assert_eq!(net.field_of(1, "QCONF GET q purged-until", "purged-until"), Some(now.to_string()));
    assert!(net.bodies("q").is_empty());
    assert_window_ends_in_time(&mut net, 1);
}

#[test]
fn a_time_in_microseconds_is_refused() {
    let mut net = cluster(1);
    let refusal = net.try_send(0, &format!("QCONF SET q purged-until {}", net.now.0 * 1000));
    assert!(
        refusal.is_err_and(|error| error.starts_with("ERR purged-until must be a Unix time in milliseconds"))
    );
}

#[test]
fn a_stored_time_in_the_future_leaves_every_queue_usable() {
    each([|now| now + HOUR, |now| now * 1000, |_| u64::MAX / 1_000_000 - 1], |until: fn(u64) -> u64| {
        let mut net = cluster(3);
        let until = until(net.now.0);
        let mut place = restart_with_purge(&mut net, 0, "q", until);
        for queue in ["q", "p"] {
            assert_purges_and_delivers(&mut net, place, queue);
        }
        place = net.reboot(place);
        net.run(Millis(4000));
        net.call_ok(place, "ADDJOB q 4 0");
        assert_eq!(net.bodies("q"), ["1", "2", "3", "4"]);
        assert_window_ends_in_time(&mut net, place);
        net.call_ok(1, "QPURGE *");
        assert!(net.bodies("q").is_empty() && net.bodies("p").is_empty());
    });
}

#[test]
fn a_flood_of_commands_on_one_queue_does_not_date_the_jobs_of_others_ahead() {
    each(["QPURGE q", "MOVE q r"], |command| {
        let mut net = cluster(1);
        for _ in 0..2000 {
            net.send(0, command);
            net.send(0, "MOVE q STOP");
            net.send(0, "ADDJOB q x 0 DELAY 1h");
        }
        assert_window_ends_in_time(&mut net, 0);
    });
}

#[test]
fn a_queue_that_is_purged_ahead_gets_the_new_jobs_of_its_topic_and_of_a_move() {
    let mut net = cluster(1);
    let until = net.now.0 + 10_000;
    let place = restart_with_purge(&mut net, 0, "q", until);
    for command in
        ["QBIND t q", "ADDJOB p 1 0", "MOVE p q", "ADDJOBS t 0 BODIES 2 3 4 5", "ADDJOB t 6 0 DELAY 20"]
    {
        net.call_ok(place, command);
    }
    net.run(Millis(21_000));
    assert_eq!(net.bodies("q"), ["1", "2", "3", "4", "5", "6"]);
}

#[test]
fn a_step_of_the_wall_clock_changes_neither_a_purge_nor_a_binding() {
    for (wrong, ahead) in [(0, 300_000), (0, -300_000), (1, 300_000), (1, -300_000)] {
        let mut net = cluster(2);
        net.control(wrong, Control::Calendar { ahead });
        net.control(wrong, Control::WallClock { ahead });
        for (queue, command) in [("q", "QPURGE q"), ("topic", "QBIND topic bound")] {
            net.call_ok(1, &format!("ADDJOB {queue} before 0"));
            net.call_ok(0, command);
            net.call_ok(1, &format!("ADDJOB {queue} after 0"));
        }
        let left = ["q", "topic", "bound"].map(|queue| net.bodies(queue));
        assert_eq!(left, [["after"], ["before"], ["after"]], "node {wrong} is {ahead} ms ahead");
    }
}
