//! `ADDJOBS … KEYED`, `SHOW KEY … GLOBAL`, and the outcome of a replaced job, on five nodes.

use std::collections::BTreeSet;

use disque::types::Millis;

use crate::support::{assert_error, cluster, each, values};

fn batch(options: &str, numbers: impl Iterator<Item = usize>) -> String {
    let jobs: String = numbers.map(|number| format!(" k{number} {number}")).collect();
    format!("ADDJOBS q 5000{options} KEYED{jobs}")
}

#[test]
fn a_repetition_at_any_node_adds_only_what_is_missing() {
    each([" REPLICATE 1", ""], |options| {
        let mut net = cluster(5);
        let first = values(&net.call_ok(0, &batch(options, 0..30)));
        net.call_ok(0, &format!("ACKJOB {}", first[..10].join(" ")));
        let all = values(&net.call_ok(1, &batch(options, 0..40)));
        assert_eq!(all[..30], first);
        (2..5).for_each(|place| assert_eq!(values(&net.call_ok(place, &batch(options, 0..40))), all));
        assert_eq!(net.waiting("q").len(), 30);
    });
}

#[test]
fn nodes_that_get_the_same_keys_at_once_add_each_job_once() {
    let mut net = cluster(5);
    let clients = [
        net.send(0, &batch("", 0..300)),
        net.send(1, &batch("", (0..300).rev())),
        net.send(2, &batch("", 0..300)),
    ];
    let [first, mut second, third] =
        [0, 1, 2].map(|place| values(&net.await_answer(place, clients[place], Millis(5000)).unwrap()));
    second.reverse();
    assert_eq!([&second, &third], [&first; 2]);
    assert_eq!((BTreeSet::from_iter(first).len(), net.waiting("q").len()), (300, 300));
}

#[test]
fn the_jobs_keep_their_order() {
    each(["", " GROUP g"], |options| {
        let mut net = cluster(5);
        net.call_ok(0, &batch(options, 0..20));
        for number in 0..20 {
            let job = net.fetch(0, "FROM q");
            assert_eq!(net.show(0, &job.id, "body"), Some(number.to_string()));
            net.call_ok(0, &format!("ACKJOB {}", job.id));
        }
    });
}

#[test]
fn a_repetition_completes_the_batch_of_a_node_that_was_killed() {
    each(1..8, |millis| {
        let mut net = cluster(5);
        net.send(0, &batch("", 0..300));
        net.run(Millis(millis));
        net.kill(0);
        net.skip_seconds(1);
        let ids = values(&net.call_within(1, &batch("", 0..300), Millis(6000)));
        net.run(Millis(20_000));
        let waiting = Vec::from_iter(net.waiting("q").into_iter().map(|job| job.id));
        assert_eq!((waiting.len(), BTreeSet::from_iter(waiting)), (300, BTreeSet::from_iter(ids)));
    });
}

#[test]
fn every_node_finds_the_status_of_a_key_unless_its_holder_is_silent() {
    let mut net = cluster(5);
    let id = net.add_job(0, "ADDJOB q x 0 REPLICATE 1 DEDUP k");
    net.fetch(0, "FROM q");
    for place in 0..5 {
        let shown = ["id", "status"].map(|name| net.field_of(place, "SHOW KEY q k GLOBAL", name).unwrap());
        assert_eq!(shown, [&id, "running"]);
    }
    net.freeze(0);
    assert_error(&net.call_within(1, "SHOW KEY q k GLOBAL", Millis(3000)), "PARTIAL");
}

#[test]
fn every_node_knows_what_has_replaced_a_job() {
    each(0..5, |replacing| {
        let mut net = cluster(5);
        let old = net.add_job(0, "ADDJOB q x 0 REPLICATE 2 KEEP 1h DEDUP k");
        let new = net.add_job(replacing, "ADDJOB q y 0 DEDUP k REPLACE");
        net.skip_seconds(120);
        for place in 0..5 {
            let shown =
                ["replaced-by", "queue"].map(|name| net.field_of(place, &format!("SHOW {old} GLOBAL"), name));
            assert_eq!(shown, [Some(new.clone()), Some("q".to_owned())]);
        }
    });
}
