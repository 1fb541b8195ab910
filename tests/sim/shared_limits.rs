//! A shared limit holds, with costs from 1 to 10,000 and under faults. `DISQUE_LIMIT_SEEDS=0..2000` runs other seeds.

use testkit::budget::{seeds, sized};

use crate::simulator::fair_shares;
use crate::simulator::shared_limits::check;

#[test]
fn tasks_that_share_a_limit_stay_within_it_and_reach_it() {
    // In 286, the jobs of most chunks are at another node, where the limit holds them.
    let seeds = seeds("DISQUE_LIMIT_SEEDS", sized(6, 300)).chain([286]);
    let failures = Vec::from_iter(seeds.filter_map(|seed| check(seed).err()));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn each_queue_gets_its_weighted_share_and_waits_only_for_the_turns_of_others() {
    // In 1479, one slow worker names three queues. In 1515, an invited queue passes one whose worker is slow.
    // In 797, a customer's cheap and costly tasks are passed together. In 1057, one slot serves a slow worker and busy quick ones.
    let seeds = seeds("DISQUE_LIMIT_SEEDS", sized(8, 300)).chain([797, 1057, 1479, 1515]);
    let failures = Vec::from_iter(seeds.filter_map(|seed| fair_shares::check(seed, None).err()));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
