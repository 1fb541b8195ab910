//! A shared limit holds, with costs from 1 to 10,000 and under faults. `DISQUE_LIMIT_SEEDS=0..2000` runs other seeds.

use testkit::budget::{seeds, sized};

use crate::simulator::shared_limits::check;

#[test]
fn tasks_that_share_a_limit_stay_within_it_and_reach_it() {
    let failures =
        Vec::from_iter(seeds("DISQUE_LIMIT_SEEDS", sized(6, 300)).filter_map(|seed| check(seed).err()));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
