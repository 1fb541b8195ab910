//! A queue per key, with one worker that fetches by a pattern: each key gets its rate, wherever its jobs are.

use std::collections::{BTreeMap, BTreeSet};

use disque::types::Millis;

use crate::budget::sample;
use crate::net::Net;
use crate::support::{cluster, each, pairs};

const SECONDS: usize = 10;

/// Fills the queues of so many keys, at the node that `place_of` names for each.
fn keys(count: usize, rate: usize, place_of: impl Fn(usize) -> usize) -> Net {
    let mut net = cluster(3);
    net.nodes.iter_mut().for_each(|node| node.is_audited = count < 10);
    net.call_ok(0, &format!("QCONF SET api.* rate {rate}/s"));
    let bodies = " x".repeat((SECONDS + 2) * rate);
    for key in 0..count {
        net.call(place_of(key), &format!("ADDJOBS api.{key} 1000 REPLICATE 1 BODIES{bodies}"));
    }
    net
}

/// How many jobs of each queue a worker at node 1 gets.
fn work(net: &mut Net) -> BTreeMap<String, usize> {
    let (end, mut counts) = (net.now + Millis::from_secs(SECONDS as u64), BTreeMap::new());
    while net.now < end {
        if let Some(job) = net.try_fetch(1, "FROM PATTERN api.*") {
            net.send(1, &format!("ACKJOB {}", job.id));
            *counts.entry(job.queue).or_default() += 1;
        }
    }
    counts
}

#[track_caller]
fn assert_rates(counts: &BTreeMap<String, usize>, keys: usize, rate: usize) {
    let allowed = (9 * SECONDS * rate).div_ceil(10)..=SECONDS * rate + 2;
    let wrong: Vec<_> = counts.iter().filter(|(_, count)| !allowed.contains(count)).collect();
    assert_eq!((counts.len(), wrong), (keys, Vec::new()));
}

#[test]
fn each_of_many_keys_gets_nine_tenths_of_its_rate() {
    each(
        sample(pairs(&["here", "elsewhere", "spread"], &[(4, 5), (100, 1)])),
        |(placement, (count, rate))| {
            let mut net = keys(count, rate, |key| match placement {
                "here" => 1,
                "elsewhere" => 0,
                _ => key % 3,
            });
            assert_rates(&work(&mut net), count, rate);
        },
    );
}

/// Another node names its 1,000 oldest queues, and as many others in turn.
#[test]
fn older_keys_that_wait_for_their_rates_do_not_hide_the_others() {
    let mut net = cluster(3);
    net.nodes.iter_mut().for_each(|node| node.is_audited = false);
    net.call_ok(0, "QCONF SET api.* rate 1/h");
    for key in 0..2100 {
        net.send(0, &format!("ADDJOBS api.{key} 1000 REPLICATE 1 BODIES{}", " x".repeat(10)));
    }
    let (end, mut served) = (net.now + Millis(5000), BTreeSet::new());
    while net.now < end && served.len() < 2100 {
        served.extend(net.try_fetch(1, "FROM PATTERN api.*").map(|job| job.queue));
    }
    assert_eq!(served.len(), 2100);
}

#[test]
fn a_paused_key_does_not_slow_the_others() {
    let mut net = keys(4, 5, |key| key % 3);
    net.call_ok(2, "PAUSE api.0 out bcast FOR 10500ms");
    assert_rates(&work(&mut net), 3, 5);
    assert!(work(&mut net)["api.0"] >= 40);
}
