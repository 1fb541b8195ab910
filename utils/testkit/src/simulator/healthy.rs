//! Starts a cluster without faults, for the checks that bring their own clients.

use super::addresses::Addresses;
use super::plan::Plan;
use super::trace::Talk;
use super::world::World;

impl World {
    /// Starts nodes, of which the first `members` meet each other. A message takes up to `latency` microseconds.
    pub(super) fn healthy(
        seed: u64,
        (nodes, members): (usize, usize),
        latency: u64,
        (talk, from): (Talk, u64),
    ) -> World {
        let plan = Plan {
            nodes,
            joiners: 0,
            second_cluster: 0,
            rc1: 0,
            node_timeout_ms: 15_000,
            addresses: Addresses::One,
            latency: (latency / 2, latency),
            loss_permille: 0,
            drift_ppm: 0,
            wall_skew: 0,
            logs: vec![None; nodes],
            faults: Vec::new(),
            ..Plan::draw(seed, 1)
        };
        let (mut world, _) = World::with_nodes(plan, talk, from);
        for node in 0..members {
            (0..node).for_each(|other| world.meet(other, node));
        }
        world
    }
}
