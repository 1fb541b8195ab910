//! What a cluster at rest costs.

use std::collections::BTreeSet;

use disque::engine::Control;
use disque::types::Millis;

use crate::budget::{is_full, sized};
use crate::net::{Net, ip};

/// Frames and bytes that one node of a cluster at rest sends in a second.
fn at_rest(count: usize) -> (f64, f64) {
    let mut net = Net::of(count);
    for place in 1..count {
        net.meet(place, 0);
    }
    net.run(Millis(30_000));
    measure(&mut net)
}

/// The same of any cluster that has come to rest.
fn measure(net: &mut Net) -> (f64, f64) {
    let count = net.nodes.len();
    assert!(net.agrees());
    let before = net.traffic();
    let saves: usize = net.nodes.iter().map(|node| node.saves).sum();
    const SECONDS: u64 = 60;
    net.run(Millis(SECONDS * 1000));
    let after = net.traffic();
    assert_eq!(net.nodes.iter().map(|node| node.saves).sum::<usize>(), saves, "nothing is stored at rest");
    assert!(net.agrees());
    let per_second = |total: usize| total as f64 / (SECONDS as f64 * count as f64);
    (per_second(after.0 - before.0), per_second(after.1 - before.1))
}

/// Each node pings one other per second and each other once per half node timeout, which is 7.5 s; every ping is
/// answered. Besides, it exchanges up to eight pings per second, of which it sends half.
#[test]
fn idle_pings_per_node_grow_linearly_with_the_cluster() {
    for count in [3, 10, 25, 50, 64].into_iter().filter(|count| *count <= 10 || is_full()) {
        let (frames, bytes) = at_rest(count);
        println!("{count} nodes at rest: {frames:.1} frames and {bytes:.0} bytes per node and second");
        let pings = 1.0 + (count - 1) as f64 / 7.5 + (count - 1).min(8) as f64 / 2.0;
        assert!(frames <= 2.0 * pings, "{count} nodes: {frames} frames per node and second");
        // A frame mentions a tenth of the cluster, three nodes at least.
        let longest = 144.0 + 104.0 * (count as f64 / 10.0).max(3.0);
        assert!(bytes <= frames * longest, "{count} nodes: {bytes} bytes per node and second");
    }
}

/// Returns how often in a minute a node must wake for its own timers.
fn timer_wake_ups(net: &mut Net) -> usize {
    let (end, mut times) = (net.now + Millis(60_000), BTreeSet::new());
    net.run_until(Millis(60_000), |net| {
        // A deadline counts only if it comes true, and no message has changed it.
        let deadline = net.nodes[0].engine.next_deadline().filter(|at| *at < end);
        times.retain(|at| *at <= net.now);
        times.extend(deadline);
        false
    });
    times.len()
}

#[test]
fn an_idle_node_sleeps_through_most_ticks_with_or_without_replicas_and_policies() {
    let mut net = Net::cluster(3);
    net.run(Millis(30_000));
    let empty = timer_wake_ups(&mut net);
    for place in 0..3 {
        net.add_job(place, "ADDJOB q x 0");
    }
    net.call(0, "QCONF SET q retry 60");
    net.run(Millis(30_000));
    let with_jobs = timer_wake_ups(&mut net);
    assert!(empty <= 4 * 60 && with_jobs <= 4 * 60, "{empty} and {with_jobs} wake-ups in a minute");
}

#[test]
fn a_node_skips_no_tick_while_a_ping_is_unanswered() {
    let mut net = Net::cluster(3);
    net.run(Millis(30_000));
    net.stall(2);
    net.run(Millis(1100));
    assert!(timer_wake_ups(&mut net) >= 599);
}

/// How the addresses of nodes differ from those that their links come from.
#[derive(Clone, Copy, Debug)]
enum Translation {
    /// A node is reached at both, as one that listens at two addresses of its machine.
    Outwards,
    /// Nobody is reached where links come from.
    BothWays,
}

/// Nodes whose addresses and links disagree asked each other about that without end: each request made the other ask.
#[test]
fn translated_addresses_do_not_make_nodes_talk_more() {
    for (count, starts) in sized([(3, 5), (5, 2), (10, 1)], [(3, 20), (5, 20), (20, 3)]) {
        let (plain, _) = at_rest(count);
        for translation in [Translation::Outwards, Translation::BothWays] {
            for start in 0..starts {
                let mut net = Net::of(count);
                for (place, node) in net.nodes.iter_mut().enumerate() {
                    node.speaks_from = Some(ip(500 + place));
                    node.hears_there = matches!(translation, Translation::Outwards);
                }
                let seeds = || (1..=count).map(|n| (ip(n), 7711).into()).collect();
                for place in 0..count {
                    net.control(place, Control::Seeds(seeds()));
                    // Some are started together, others one after the other.
                    net.run(Millis(start * start));
                }
                net.run(Millis(20_000));
                let (frames, _) = measure(&mut net);
                assert!(
                    frames <= 2.0 * plain,
                    "{count} nodes, {translation:?}, start {start}: {frames:.1} frames per node and second, {plain:.1} without"
                );
            }
        }
    }
}
