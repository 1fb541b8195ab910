//! MOVE, REPLAY, CANCEL IN and ENQUEUE IN lose no job, and never report a part of their work as the whole.

use std::collections::BTreeSet;

use disque::types::Millis;

use crate::net::{Net, NodeNumber};
use crate::support::{assert_error, cluster, each, pairs};

const DROPPING: [&str; 3] = ["drop-oldest", "drop-newest", "dead"];

/// Adds jobs with distinct bodies of three bytes.
fn add_jobs(net: &mut Net, place: NodeNumber, queue: &str, count: usize, options: &str) {
    let bodies: String = (0..count).map(|number| format!(" {number:03}")).collect();
    net.call_ok(place, &format!("ADDJOBS {queue} 0{options} BODIES{bodies}"));
}

fn state_of_move(net: &mut Net, queue: &str) -> [String; 2] {
    ["state", "moved"].map(|name| net.field_of(0, &format!("MOVE {queue} STATE"), name).expect("a MOVE"))
}

#[test]
fn moved_and_replayed_jobs_wait_for_room_instead_of_displacing_others() {
    let commands = ["MOVE src dst", "MOVE src t", "REPLAY src INTO dst", "REPLAY src INTO t"];
    let limits = [("max-length 3", 1), ("max-length 3", 3), ("max-bytes 11", 3)];
    each(pairs(&commands, &limits).into_iter().zip(DROPPING.into_iter().cycle().skip(1)), |case| {
        let ((command, (limit, nodes)), overflow) = case;
        let mut net = cluster(nodes);
        net.call_ok(0, &format!("QCONF SET dst {limit} overflow {overflow}"));
        net.call_ok(0, "QCONF SET src keep 1h keep-body yes");
        net.call_ok(0, "QBIND t dst");
        net.call_ok(0, "ADDJOB dst old 0");
        add_jobs(&mut net, 0, "src", 8, "");
        if command.starts_with("REPLAY") {
            net.work_for(1, "src", "ACKJOB %");
        }
        net.call_ok(0, command);
        net.run(Millis(1500));
        assert_eq!(net.waiting("dst").len(), 3);
        let state = format!("{} src STATE", command.split(' ').next().expect("a name"));
        assert_eq!(net.field_of(0, &state, "waiting").as_deref(), Some("the queue is full"));
        let done: BTreeSet<_> = net.work_for(4, "dst", "ACKJOB %").into_iter().map(|job| job.body).collect();
        assert_eq!(done.len(), 9, "{done:?}");
    });
}

#[test]
fn a_move_at_a_node_that_is_short_of_memory_does_not_overflow_the_queues_of_other_nodes() {
    let mut net = cluster(3);
    net.call_ok(0, "QCONF SET dst max-length 3 overflow drop-oldest");
    add_jobs(&mut net, 0, "src", 20, " REPLICATE 2");
    net.set_short_of_memory(0, true);
    net.call_ok(0, "MOVE src dst");
    net.run(Millis(1000));
    assert_eq!(net.waiting("src").len() + net.waiting("dst").len(), 20);
}

#[test]
fn a_redrive_that_a_queue_refuses_keeps_the_dead_letters_and_says_so() {
    let policies = ["max-length 2", "max-length 2 overflow drop-oldest"];
    each(pairs(&policies, &[0, 1]), |(policy, place)| {
        let mut net = cluster(3);
        add_jobs(&mut net, 0, "q", 5, "");
        net.work_for(1, "q", "NACK % DEAD");
        net.call_ok(0, &format!("QCONF SET q {policy}"));
        assert_error(
            &net.call(place, "ENQUEUE IN q STATE dead"),
            "PARTIAL 2 jobs handled, but a queue refuses",
        );
        net.run(Millis(100));
        assert_eq!(["q", "q.dead"].map(|queue| net.waiting(queue).len()), [2, 3]);
    });
}

#[test]
fn a_node_that_leaves_stops_its_move_and_stays_empty() {
    each(["", " WHERE n=1"], |filter| {
        let mut net = cluster(3);
        (0..3).for_each(|place| add_jobs(&mut net, place, "q", 20, " REPLICATE 2 ATTR n 1"));
        net.call_ok(0, &format!("MOVE q r RATE 5{filter}"));
        net.run(Millis(300));
        net.call_ok(0, "CLUSTER LEAVING yes");
        let is_empty = |net: &mut Net| net.nodes[0].engine.job_count() == 0;
        assert!(net.run_until(Millis(3000), is_empty).is_some(), "the drain ends");
        assert_eq!(net.run_until(Millis(3000), |net| !is_empty(net)), None);
        assert_eq!(state_of_move(&mut net, "q")[0], "partial");
        assert_error(&net.call(0, "MOVE q r"), "LEAVING");
        net.remove(0);
        net.call_ok(1, "MOVE q r");
        net.run(Millis(3000));
        assert_eq!(net.waiting("r").len(), 60);
    });
}

#[test]
fn other_nodes_stop_sending_jobs_to_the_move_of_a_node_that_leaves() {
    let mut net = cluster(2);
    add_jobs(&mut net, 1, "q", 400, " REPLICATE 1 ATTR n 1");
    net.call(0, "MOVE q r RATE 1 WHERE n=1");
    net.run_until(Millis(100), |net| net.nodes[0].engine.job_count() > 0).expect("the first jobs come");
    net.call_ok(0, "CLUSTER LEAVING yes");
    net.run(Millis(100));
    assert!(net.nodes[0].engine.job_count() <= 200, "it has {} jobs", net.nodes[0].engine.job_count());
}

#[test]
fn a_drain_waits_for_a_replay() {
    let mut net = cluster(3);
    net.call_ok(0, "QCONF SET q keep 1h keep-body yes");
    net.finish_job(0, "q", "x 0");
    net.call_ok(0, "PAUSE again in bcast");
    net.call_ok(0, "REPLAY q INTO again");
    net.call_ok(0, "CLUSTER LEAVING yes");
    net.run(Millis(2000));
    net.call(0, "PAUSE again none bcast");
    net.stop_when_drained(0);
    assert_eq!(net.bodies("again"), ["x"]);
}

#[test]
fn a_move_that_lacks_a_node_ends_as_partial() {
    let faults = ["none", "killed", "frozen"];
    each(pairs(&faults, &["", " WHERE n=1"]), |(fault, filter)| {
        let mut net = Net::cluster(3);
        (0..3).for_each(|place| add_jobs(&mut net, place, "q", 1, " REPLICATE 1 ATTR n 1"));
        match fault {
            "killed" => net.kill(2),
            "frozen" => net.freeze(2),
            _ => {}
        }
        net.call_ok(0, &format!("MOVE q r{filter}"));
        net.run(Millis(40_000));
        assert_eq!(
            state_of_move(&mut net, "q"),
            if fault == "none" { ["ended", "3"] } else { ["partial", "2"] }
        );
    });
}

#[test]
fn a_redrive_finds_dead_letters_behind_many_other_jobs() {
    let mut net = cluster(1);
    let job = net.add_job(0, "ADDJOB q x 0");
    add_jobs(&mut net, 0, "q.dead", 1000, "");
    net.call_ok(0, &format!("NACK {job} DEAD"));
    net.call_ok(0, "MOVE q.dead");
    assert_eq!(state_of_move(&mut net, "q.dead"), ["ended", "1"]);
}

#[test]
fn a_bulk_command_that_lacks_a_node_does_its_part_and_says_so() {
    each(["CANCEL", "ENQUEUE"], |command| {
        let mut net = cluster(3);
        (0..3).for_each(|place| add_jobs(&mut net, place, "q", 1, " REPLICATE 1 DELAY 900"));
        net.kill(2);
        net.run(Millis(100));
        let line = format!("{command} IN q STATE delayed");
        let job = net.add_job(1, "ADDJOB q named 0 REPLICATE 1 DELAY 900");
        assert_eq!(net.call(0, &format!("{line} FIND {job}")), ":1", "no other job can match");
        assert_error(&net.call(0, &line), "PARTIAL 2 jobs handled, but 1 node did not answer");
        net.restart_from_file(2);
        net.run(Millis(2000));
        assert_eq!(net.call(0, &line), ":1");
    });
}

/// Starts as many operations as a node runs at once. Each takes two batches at `place`, and changes nothing.
fn occupy(net: &mut Net, place: NodeNumber) {
    add_jobs(net, place, "many", 201, " REPLICATE 1");
    (0..100).for_each(|_| _ = net.send(0, "ENQUEUE IN many STATE waiting"));
}

#[test]
fn bulk_commands_beyond_the_hundredth_wait_for_their_turn() {
    each(pairs(&["CANCEL", "ENQUEUE"], &[0, 1]), |(command, place)| {
        let mut net = cluster(2);
        add_jobs(&mut net, place, "q", 1, " REPLICATE 1 DELAY 900");
        occupy(&mut net, place);
        assert_eq!(net.call(0, &format!("{command} IN q STATE delayed")), ":1");
    });
}

#[test]
fn a_node_with_too_many_waiting_bulk_commands_says_so() {
    each([0, 1], |place| {
        let mut net = cluster(2);
        occupy(&mut net, place);
        let line = format!("CANCEL IN q STATE delayed FIND {}", "x".repeat(60_000));
        (0..80).for_each(|_| _ = net.send(0, &line));
        assert_error(&net.call(0, &line), "PARTIAL 0 jobs handled, but a node is busy");
    });
}

#[test]
fn a_queue_is_not_reported_as_missing_while_a_node_does_not_answer() {
    let mut net = cluster(3);
    net.call_ok(2, "ADDJOB q x 0 REPLICATE 1");
    net.kill(2);
    net.run(Millis(100));
    assert_eq!(net.field_of(0, "QSTAT q GLOBAL", "silent").as_deref(), Some("1"));
}

#[test]
fn a_job_that_can_never_fit_is_left_out_and_holds_up_no_other() {
    each(["MOVE src dst", "REPLAY src INTO dst"], |command| {
        let mut net = cluster(1);
        net.call_ok(0, "QCONF SET dst max-bytes 9 overflow drop-oldest");
        net.call_ok(0, "QCONF SET src keep 1h keep-body yes");
        net.call_ok(0, "ADDJOBS src 0 BODIES 0123456789 a b");
        let (name, is_replay) =
            (&command[..command.find(' ').expect("a name")], command.starts_with("REPLAY"));
        if is_replay {
            net.work_for(1, "src", "ACKJOB %");
        }
        net.call_ok(0, command);
        net.run(Millis(1000));
        assert_eq!(net.bodies("dst"), ["a", "b"]);
        assert_eq!(net.waiting("src").len(), usize::from(!is_replay));
        assert_eq!(net.field_of(0, &format!("{name} src STATE"), "state").as_deref(), Some("partial"));
    });
}

#[test]
fn a_drain_stops_a_replay_that_makes_no_progress() {
    let mut net = cluster(3);
    net.call_ok(0, "QCONF SET q keep 1h keep-body yes");
    net.finish_job(0, "q", "x 0");
    for command in ["PAUSE again in bcast", "REPLAY q INTO again", "CLUSTER LEAVING yes"] {
        net.call_ok(0, command);
    }
    net.run(Millis(15_000));
    assert_eq!(net.field_of(0, "REPLAY q STATE", "state").as_deref(), Some("partial"));
    assert_eq!(net.nodes[0].engine.job_count(), 0);
}

#[test]
fn a_bulk_command_finds_the_jobs_of_a_node_that_has_just_restarted() {
    let mut net = cluster(3);
    add_jobs(&mut net, 2, "q", 5, "");
    net.reboot(2);
    assert_eq!(net.call(0, "CANCEL IN q STATE waiting"), ":5");
}

#[test]
fn a_bulk_command_during_a_drain_is_partial() {
    let mut net = cluster(3);
    add_jobs(&mut net, 2, "q", 5, "");
    net.call_ok(2, "CLUSTER LEAVING yes");
    assert_error(&net.call(0, "CANCEL IN q STATE waiting"), "PARTIAL");
    net.run(Millis(2000));
    assert_eq!(net.call(0, "CANCEL IN q STATE waiting"), ":0");
}
