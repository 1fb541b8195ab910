//! Orders the members by how much this node prefers them for the replicas of its new jobs.
//!
//! Holders that are drawn for each job scatter one pipeline over all links, and make every set of three nodes the only holders
//! of some job. So one draw serves a whole burst of jobs, and its first two nodes, the *partners*, lie at equal distances on
//! either side of this node in the ring of node IDs. Twelve nodes then use 52 of their 220 sets.
//!
//! Every member is still chosen equally often. Fixed partners would hold all replicas and results of a node that has all
//! clients, and would have to repair its loss alone.

use rand::Rng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use super::Cluster;
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};

/// A draw lasts for this time or this many bytes of replicas, whichever ends first.
const DRAW_TIME: Millis = Millis(2);
const DRAW_BYTES: u64 = 64 << 10;

/// The current draw.
#[derive(Debug, Default)]
pub(super) struct Partners {
    /// The members, best first.
    order: Vec<NodeIndex>,
    members: NodeSet,
    until: UnixMillis,
    bytes: u64,
}

impl Cluster {
    /// Counts a new job or batch whose replicas have `bytes`, and draws again first if that is due.
    pub(in crate::engine) fn review_partners(&mut self, bytes: u64, now: UnixMillis, rng: &mut impl Rng) {
        let (members, last) = (self.members(), &self.partners);
        if last.until <= now || last.bytes >= DRAW_BYTES || last.members != members {
            let mut order = std::mem::take(&mut self.partners.order);
            order.clear();
            order.extend(members.iter());
            // This is the ring, beginning after this node.
            order.sort_unstable_by_key(|node| (self.id(*node) < self.me(), self.id(*node)));
            let pair = draw_distances(order.len() + 1, rng).map(|distance| order[distance - 1]);
            order.shuffle(rng);
            order.sort_by_key(|node| !pair.contains(node));
            self.partners = Partners { order, members, until: now + DRAW_TIME, bytes: 0 };
        }
        self.partners.bytes += bytes;
    }

    /// Returns the best `wanted` of `nodes`. Call [`Cluster::review_partners`] first if there are more.
    #[inline]
    pub(in crate::engine) fn best_partners(&self, nodes: NodeSet, wanted: u32) -> NodeSet {
        if nodes.len() <= wanted {
            return nodes;
        }
        let best = self.partners.order.iter().filter(|node| nodes.contains(**node)).take(wanted as usize);
        best.copied().map(NodeSet::only).fold(NodeSet::EMPTY, NodeSet::union)
    }
}

/// Draws the distances of two partners along a ring of `size` nodes, which must be at least two.
fn draw_distances(size: usize, rng: &mut impl Rng) -> [usize; 2] {
    let first = 1 + (rng.next_u64() % (size as u64 - 1)) as usize;
    // The opposite node of an even ring has no counterpart, so it takes turns with the pair halfway to it.
    let trio = [size / 4, size / 2, size - size / 4];
    if size >= 4 && size.is_multiple_of(2) && trio.contains(&first) {
        return trio.sample_array(rng).expect("there are three");
    }
    [first, size - first]
}
