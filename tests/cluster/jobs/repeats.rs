//! ADDJOB with ONCE and with RERUN.

use disque::types::Millis;

use crate::net::Net;
use crate::support::{cluster, each, pairs};

/// Returns a cluster in which no node has changed for longer than the window of ONCE.
fn calm(nodes: usize) -> Net {
    let mut net = cluster(nodes);
    net.run(Millis(125_000));
    net
}

#[test]
fn a_repeat_at_any_node_returns_the_first_job_also_after_its_end() {
    each(pairs(&[1, 3, 7], &["", " REPLICATE 1"]), |(nodes, options)| {
        let mut net = calm(nodes);
        for first in 0..nodes {
            let add = format!("ADDJOB q x 1000 ONCE token{first}{options}");
            let id = net.call_ok(first, &add);
            (0..nodes).for_each(|place| assert_eq!(net.call_ok(place, &add), id));
            let job = net.only_job("q");
            net.call_ok(job.place, &format!("ACKJOB {}", job.id));
            (0..nodes).for_each(|place| assert_eq!(net.call_ok(place, &add), id));
            assert_eq!(net.waiting("q"), []);
        }
    });
}

#[test]
fn a_repeat_adds_no_second_job_after_the_first_node_is_lost() {
    each(pairs(&[3, 7], &[0, 10_000]), |(nodes, pause)| {
        let mut net = calm(nodes);
        let adds = Vec::from_iter((0..20).map(|token| format!("ADDJOB q x 5000 RETRY 1 ONCE {token}")));
        let ids = Vec::from_iter(adds.iter().map(|add| net.call_ok(0, add)));
        net.kill(0);
        net.run(Millis(pause));
        for (at, add) in adds.iter().enumerate() {
            assert_eq!(net.call_within(1 + at % (nodes - 1), add, Millis(6000)), ids[at]);
        }
        net.run(Millis(10_000));
        assert_eq!(net.waiting("q").len(), 20);
    });
}

#[test]
fn a_node_that_gets_to_the_first_sending_only_after_the_repeat_returns_the_same_job() {
    each([(3, 200), (3, 10_000), (7, 1500)], |(nodes, pause)| {
        let mut net = calm(nodes);
        (1..nodes).for_each(|other| net.buffer(0, other));
        let add = |token| format!("ADDJOB q x 0 ONCE {token}");
        let first = Vec::from_iter((0..20).map(|token| net.send(0, &add(token))));
        net.stall(0);
        net.run(Millis(pause));
        let ids = Vec::from_iter((0..20).map(|token| net.call_within(1, &add(token), Millis(6000))));
        net.heal();
        net.thaw(0);
        net.run(Millis(5000));
        for (client, id) in first.into_iter().zip(ids) {
            assert_eq!(net.answer(0, client), Some(id));
        }
        assert_eq!(net.waiting("q").len(), 20);
    });
}

#[test]
fn a_token_needs_no_search_in_a_calm_cluster() {
    each([3, 7], |nodes| {
        let mut net = calm(nodes);
        let [once, keyed] = ["ONCE", "WINDOW 2m DEDUP"].map(|option| {
            let before = net.traffic().0;
            (0..100).for_each(|token| {
                drop(net.call(token % nodes, &format!("ADDJOB q x 1000 {option} {token}")))
            });
            (net.traffic().0 - before) as f64 / 100.0
        });
        println!("{nodes} nodes: {once} messages per add with ONCE, {keyed} with a random key");
        assert!(once + 2.0 < keyed);
    });
}

#[test]
fn a_token_is_forgotten_after_its_window() {
    let mut net = cluster(3);
    let id = net.finish_job(0, "q", "x 1000 ONCE token");
    net.run(Millis(125_000));
    assert!(!net.call_ok(1, "ADDJOB q x 1000 ONCE token").contains(&id));
    net.only_job("q");
}

#[test]
fn the_latest_rerun_begins_after_the_running_job() {
    each([1, 3], |nodes| {
        let mut net = cluster(nodes);
        net.call_ok(0, "ADDJOB q first 1000 DEDUP k RERUN");
        let first = net.fetch(0, "FROM q");
        for (at, body) in ["second", "third", "last"].into_iter().enumerate() {
            net.call_ok(at % nodes, &format!("ADDJOB q {body} 1000 DEDUP k RERUN"));
        }
        assert_eq!(net.try_fetch(0, "FROM q"), None);
        net.call_ok(0, &format!("ACKJOB {}", first.id));
        assert_eq!(
            Vec::from_iter(net.work_for(3, "q", "ACKJOB %").into_iter().map(|job| job.body)),
            ["last"]
        );
    });
}

#[test]
fn a_rerun_replaces_a_job_that_fails_before_or_after_it() {
    each(pairs(&[1, 3], &[true, false]), |(nodes, fails_first)| {
        let mut net = cluster(nodes);
        net.call_ok(0, "ADDJOB q failing 1000 BACKOFF 2h..2h DEDUP k RERUN");
        let job = net.fetch(0, "FROM q");
        let mut commands = ["ADDJOB q fixed 1000 DEDUP k RERUN".to_owned(), format!("NACK {}", job.id)];
        commands.rotate_left(usize::from(fails_first));
        commands.iter().for_each(|command| drop(net.call_ok(nodes - 1, command)));
        assert_eq!(
            Vec::from_iter(net.work_for(3, "q", "ACKJOB %").into_iter().map(|job| job.body)),
            ["fixed"]
        );
        net.skip_seconds(8000);
        assert_eq!((net.waiting("q"), net.waiting("q.dead")), (vec![], vec![]));
    });
}

#[test]
fn options_that_contradict_a_repeat_are_refused() {
    let mut net = cluster(1);
    for words in ["ONCE t DEDUP k", "ONCE t PREPARED 1s", "RERUN", "DEDUP k RERUN WINDOW 1m", "ONCE t RERUN"]
    {
        assert!(net.try_send(0, &format!("ADDJOB q x 0 {words}")).expect_err(words).starts_with("ERR"));
    }
    assert!(net.try_send(0, "ADDJOBS q 0 ONCE t BODIES x").is_err());
}
