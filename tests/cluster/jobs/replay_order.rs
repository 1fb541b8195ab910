//! Replay and order: results are complete or say that they are not, and derived jobs keep their group and order.

use disque::types::Millis;

use crate::net::Net;
use crate::support::{assert_error, cluster, each, pairs};

/// Three nodes, each of which alone retains four jobs.
fn with_history() -> Net {
    let mut net = cluster(3);
    net.call_ok(0, "QCONF SET q keep 1h keep-body yes");
    (0..12).for_each(|number| _ = net.finish_job(number % 3, "q", &format!("{number} 0 REPLICATE 1")));
    net
}

fn state(net: &mut Net) -> [String; 2] {
    ["state", "replayed"].map(|name| net.field_of(0, "REPLAY q STATE", name).expect("a replay"))
}

#[test]
fn a_replay_waits_for_a_slow_node() {
    let mut net = with_history();
    net.freeze(2);
    net.call_ok(0, "REPLAY q INTO again");
    net.run(Millis(1500));
    assert_eq!(state(&mut net)[0], "running");
    let reason = net.field_of(0, "REPLAY q STATE", "waiting");
    net.thaw(2);
    net.run(Millis(4000));
    assert_eq!(state(&mut net), ["ended", "12"]);
    assert!(reason.is_some());
    assert_eq!(net.bodies("again"), (0..12).map(|number| number.to_string()).collect::<Vec<_>>());
}

#[test]
fn a_replay_without_a_failed_node_ends_as_partial_and_can_be_completed() {
    each([0, 8000], |down_for| {
        let mut net = with_history();
        net.kill(2);
        net.run(Millis(down_for));
        net.call_ok(0, "REPLAY q INTO again NAME n");
        net.run(Millis(10_000));
        assert_eq!(state(&mut net), ["partial", "8"]);
        net.restart_from_file(2);
        net.run(Millis(2000));
        net.call_ok(0, "REPLAY q INTO again NAME n");
        net.run(Millis(2000));
        assert_eq!(state(&mut net)[0], "ended");
        assert_eq!(net.waiting("again").len(), 12);
    });
}

#[test]
fn qread_returns_no_page_that_lacks_the_jobs_of_a_slow_node() {
    let mut net = with_history();
    net.freeze(2);
    let client = net.send(0, "QREAD q");
    assert_error(&net.await_answer(0, client, Millis(2000)).expect("a reply"), "NOREPL");
    net.thaw(2);
    assert_eq!(net.call(0, "QREAD q").matches(" D-").count(), 12);
}

#[test]
fn a_second_replay_of_a_queue_is_refused_and_the_first_goes_on() {
    let commands = ["REPLAY q", "REPLAY q INTO other NAME first", "REPLAY q INTO again NAME second"];
    each(commands, |second| {
        let mut net = with_history();
        net.call_ok(0, "PAUSE again in bcast");
        net.call_ok(0, "REPLAY q INTO again NAME first");
        assert_error(&net.call(0, second), "ERR");
        net.call_ok(0, "PAUSE again none bcast");
        net.run(Millis(2000));
        assert_eq!(state(&mut net), ["ended", "12"]);
        assert_eq!(["q", "other", "again"].map(|queue| net.bodies(queue).len()), [0, 0, 12]);
        net.call_ok(0, second);
    });
}

/// Expects the jobs 1, 2 and 3 of the group `g`, one at a time.
fn assert_ordered(net: &mut Net, queue: &str) {
    for body in ["1", "2", "3"] {
        let job = (0..10).find_map(|turn| net.try_fetch(turn % net.nodes.len(), &format!("FROM {queue}")));
        let job = job.unwrap_or_else(|| panic!("job {body} is not delivered"));
        assert_eq!(job.body, body);
        assert_eq!(net.field_of(job.place, &format!("SHOW {}", job.id), "group").as_deref(), Some("g"));
        for place in net.living() {
            assert_eq!(net.try_fetch(place, &format!("FROM {queue}")), None, "while job {body} runs");
        }
        net.call_ok(job.place, &format!("ACKJOB {}", job.id));
    }
}

#[test]
fn a_delayed_job_keeps_its_place_in_its_group_through_a_topic() {
    each(pairs(&[1, 3], &[1, 2]), |(nodes, delayed)| {
        let mut net = cluster(nodes);
        net.call_ok(0, "QBIND t a");
        net.call_ok(0, "QBIND t b");
        for number in 1..=3 {
            let delay = if number == delayed { " DELAY 1s" } else { "" };
            net.call_ok(number % nodes, &format!("ADDJOB t {number} 0 GROUP g{delay}"));
        }
        assert_ordered(&mut net, "a");
        assert_ordered(&mut net, "b");
    });
}

#[test]
fn replayed_moved_and_redriven_jobs_keep_their_group_and_order() {
    let ways = [
        (Some("ACKJOB %"), "REPLAY q INTO out"),
        (Some("ACKJOB %"), "REPLAY q INTO t"),
        (Some("NACK % DEAD"), "MOVE q.dead out"),
        (Some("NACK % DEAD"), "MOVE q.dead out WHERE r=eu"),
        (None, "MOVE q out"),
        (None, "MOVE q t"),
    ];
    each(pairs(&ways, &[1, 3]), |((worker, command), nodes)| {
        let mut net = cluster(nodes);
        net.call_ok(0, "QCONF SET q keep 1h keep-body yes");
        net.call_ok(0, "QBIND t out");
        for number in 1..=3 {
            let place = number % nodes;
            net.call_ok(place, &format!("ADDJOB q {number} 0 GROUP g ATTR r eu"));
            if let Some(worker) = worker {
                let job = net.fetch(place, "FROM q");
                net.call_ok(job.place, &worker.replace('%', &job.id));
            }
        }
        net.call_ok(0, command);
        assert_ordered(&mut net, "out");
    });
}
