//! A node that has just joined or restarted adds no job before it knows the members and the policies.

use std::net::SocketAddr;

use disque::bus::Message;
use disque::engine::Control;
use disque::types::Millis;

use crate::net::{Net, NodeNumber, ip};
use crate::support::{assert_error, cluster, each, pairs};

#[derive(Clone, Copy, Debug)]
enum Arrival {
    Joins,
    Restarts,
}

const ARRIVALS: [Arrival; 2] = [Arrival::Joins, Arrival::Restarts];

/// Five nodes, of which the last has been there for no time at all, and has missed this command.
fn newcomer(arrival: Arrival, missed: &str) -> (Net, NodeNumber) {
    let mut net = cluster(if let Arrival::Joins = arrival { 4 } else { 5 });
    if let Arrival::Restarts = arrival {
        net.kill(4);
    }
    net.call_ok(0, missed);
    let place = match arrival {
        Arrival::Joins => {
            let place = net.add_node(5, net.nodes[0].settings.clone());
            net.meet(place, 0);
            place
        }
        Arrival::Restarts => net.restart_from_file(4),
    };
    (net, place)
}

#[test]
fn a_pause_applies_to_the_first_job() {
    let commands = [
        "ADDJOB q x 0 REPLICATE 1",
        "ADDJOB q x 0 ASYNC",
        "ADDJOB q x 0 REPLICATE 1 DEDUP k",
        "ADDJOBS q 0 REPLICATE 1 BODIES x y",
    ];
    each(pairs(&ARRIVALS, &commands), |(arrival, command)| {
        let (mut net, place) = newcomer(arrival, "QCONF SET q pause in");
        assert_error(&net.call(place, command), "PAUSED");
    });
}

#[test]
fn the_first_job_for_a_topic_never_waits_in_it() {
    each(ARRIVALS, |arrival| {
        let (mut net, place) = newcomer(arrival, "QBIND t a");
        let worker = net.send(0, "GETJOB FROM t");
        net.add_job(place, "ADDJOB t x 0 REPLICATE 1");
        assert_eq!(["t", "a"].map(|queue| net.bodies(queue).len()), [0, 1]);
        assert_eq!(net.await_answer(0, worker, Millis(3000)), None);
    });
}

#[test]
fn the_first_job_of_a_new_member_gets_three_replicas_and_its_key_is_looked_for_everywhere() {
    let (mut net, place) = newcomer(Arrival::Joins, "ADDJOB q x 0 DEDUP k REPLICATE 1");
    let (plain, keyed) = (net.send(place, "ADDJOB p x 0"), net.send(place, "ADDJOB q y 0 DEDUP k"));
    let [plain, keyed] =
        [plain, keyed].map(|client| net.await_answer(place, client, Millis(500)).expect("a reply"));
    assert_eq!(net.holders(&plain[1..]), 3);
    assert_eq!(net.only_job("q").id, keyed[1..]);
}

#[test]
fn held_jobs_keep_their_order_and_their_timeouts_while_the_peers_are_silent() {
    let mut net = cluster(3);
    net.kill(0);
    net.lose =
        Some(Box::new(|_, _, message| matches!(message, Message::Probe { .. } | Message::ProbeReply { .. })));
    let place = net.restart_from_file(0);
    let clients =
        ["1 0", "2 0", "3 200", "4 5000"].map(|job| net.send(place, &format!("ADDJOB q {job} REPLICATE 1")));
    net.hang_up(place, clients[1]);
    assert_error(&net.await_answer(place, clients[2], Millis(220)).expect("a reply"), "NOREPL");
    assert!(net.await_answer(place, clients[3], Millis(1000)).is_some_and(|id| id.starts_with("+D-")));
    assert_eq!(net.bodies("q"), ["1", "4"]);
}

#[test]
fn a_node_that_can_connect_to_nobody_does_not_wait() {
    let mut net = cluster(3);
    (0..3).for_each(|place| net.kill(place));
    let place = net.restart_from_file(0);
    let client = net.send(place, "ADDJOB q x 200 REPLICATE 1");
    assert!(net.await_answer(place, client, Millis(200)).is_some_and(|id| id.starts_with("+D-")));
}

#[test]
fn a_job_that_a_cut_off_node_accepted_for_a_topic_fans_out_when_it_is_sent_to_a_worker() {
    let mut net = cluster(2);
    net.lose = Some(Box::new(|_, _, message| matches!(message, Message::Policies { .. })));
    net.call_ok(0, "QBIND t a");
    net.call_ok(1, "ADDJOB t x 0 REPLICATE 1");
    assert_eq!(net.try_fetch(0, "FROM t"), None);
    assert_eq!(net.bodies("a"), ["x"]);
}

#[test]
fn a_deletion_covers_values_that_the_node_has_not_received_yet() {
    let cases = [
        ("QCONF SET q max-length 5", "QCONF DEL q", "QCONF LIST", "max-length"),
        ("QCONF SET q max-length 5", "QCONF DEL q max-length", "QCONF LIST", "max-length"),
        ("QBIND t bound", "QUNBIND t bound", "QBINDINGS", "bound"),
        ("CRON SET nightly EVERY 1d QUEUE q BODY x", "CRON DEL nightly", "CRON LIST", "nightly"),
    ];
    each(pairs(&ARRIVALS, &cases), |(arrival, (set, delete, list, word))| {
        let (mut net, place) = newcomer(arrival, set);
        assert!(net.call(0, list).contains(word));
        // The later change wins, and clocks count milliseconds.
        net.skip(Millis(1));
        assert_eq!(net.call(place, delete), ":0");
        net.run(Millis(5000));
        for node in net.living() {
            assert!(!net.call(node, list).contains(word), "node {node} still has it");
        }
    });
}

/// Restarts the last of three nodes, which has missed a command about the job that only it holds. `%` is the job's ID.
fn restart_after(add: &str, missed: &str) -> (Net, NodeNumber) {
    let mut net = cluster(3);
    net.call_ok(2, "QBIND t q");
    let job = net.add_job(2, add);
    net.kill(2);
    net.call_ok(0, &missed.replace('%', &job));
    // Long enough for tombstones to expire, and for every backoff to reach its limit.
    net.run(Millis::from_secs(200));
    let place = net.restart_from_file(2);
    (net, place)
}

#[test]
fn a_restarted_node_gives_out_no_job_that_was_ended_or_paused_meanwhile() {
    let adds =
        ["ADDJOB q x 0 REPLICATE 1", "ADDJOB q x 0 REPLICATE 1 RETRY 0", "ADDJOB t x 0 REPLICATE 1 DELAY 5"];
    each(pairs(&adds, &["CANCEL %", "QPURGE *", "PAUSE q out bcast"]), |(add, missed)| {
        let (mut net, place) = restart_after(add, missed);
        let worker = net.send(1, "GETJOB FROM q");
        // The server holds its clients back for as long.
        let is_served = |net: &mut Net| !net.nodes[place].engine.is_starting();
        assert!(net.run_until(Millis(300), is_served).is_some(), "the node does not start");
        assert_eq!(net.try_fetch(place, "FROM q"), None);
        assert_eq!(net.await_answer(1, worker, Millis(5000)), None);
    });
}

#[test]
fn a_worker_at_another_node_gets_the_jobs_of_a_restarted_node_at_once() {
    let (mut net, _) = restart_after("ADDJOB q x 0 REPLICATE 1", "QCONF SET other retry 1m");
    let worker = net.send(1, "GETJOB FROM q");
    assert!(net.await_answer(1, worker, Millis(400)).is_some_and(|reply| reply.ends_with("$1 x")));
}

#[test]
fn a_new_node_counts_the_seeds_that_it_has_not_met() {
    let mut net = cluster(1);
    let settings = net.nodes[0].settings.clone();
    let seeds = (1..=3).map(|number| SocketAddr::new(ip(number), settings.port)).collect();
    net.control(0, Control::Seeds(seeds));
    net.run(Millis(2000));
    assert_error(&net.call(0, "ADDJOB q x 0"), "NOREPL");
    net.call_ok(0, "ADDJOB alone x 0 REPLICATE 1");
    net.add_node(2, settings.clone());
    net.run(Millis(20_000));
    let job = net.add_job(0, "ADDJOB q x 0");
    assert_eq!(net.holders(&job), 2);
    net.add_node(3, settings);
    net.run(Millis(40_000));
    assert_eq!(net.holders(&job), 3);
    net.remove(2);
    net.remove(1);
    net.call_ok(0, "ADDJOB q x 0");
}
