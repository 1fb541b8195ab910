//! Detects a *partial partition*: this node and a member that it hears disagree on which other members are reachable.
//!
//! A member names the nodes that it has lost in SILENT, and the suspected and failed ones in every heartbeat, so this needs
//! no message of its own. A node that is lost to everyone, and a partition with two separate sides, cause no disagreement.

use super::Cluster;
use super::gossip::MAX_SUSPECTS;
use super::health::Verdict;
use crate::bus::{Gossip, NodeFlags};
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};

/// How long a change must last, beyond the ping interval. Nodes notice the loss or return of a member one after another.
const SETTLING_TIME: Millis = Millis(500);

#[derive(Debug, Default)]
pub(super) struct PartialPartition {
    is_noticed: bool,
    /// Since when the members' reports have contradicted `is_noticed`.
    changed_at: Option<UnixMillis>,
}

impl PartialPartition {
    pub(super) fn is_ruled_out(&self) -> bool {
        !self.is_noticed && self.changed_at.is_none()
    }
}

impl Cluster {
    /// Whether some link is broken while another node reaches both of its ends.
    pub(in crate::engine) fn is_partially_partitioned(&self) -> bool {
        self.lag.partial_partition.is_noticed
    }

    /// Records which members a heartbeat of `source` calls suspected or failed.
    pub(super) fn note_gossiped_losses(&mut self, source: NodeIndex, gossip: &[Gossip]) {
        let lost = gossip
            .iter()
            .filter(|about| about.flags.has(NodeFlags::PFAIL) || about.flags.has(NodeFlags::FAIL));
        let lost = lost.filter_map(|about| self.table.find_member(&about.node));
        self.table.lag_mut(source).1.gossiped_losses =
            lost.fold(NodeSet::EMPTY, |set, node| set.union(NodeSet::only(node)));
    }

    /// Compares this node's lost members with those of each member that it hears.
    pub(super) fn review_partial_partition(&mut self, now: UnixMillis) {
        let lost =
            self.suspected_or_failed().fold(self.lag.silent, |set, node| set.union(NodeSet::only(node)));
        let heard = self.current_members().without(lost.union(self.lag.unheard));
        let disagrees = heard.iter().any(|node| self.lost_by(node) != lost);
        let delay = Millis(self.ping_interval().0 + SETTLING_TIME.0);
        let state = &mut self.lag.partial_partition;
        if disagrees == state.is_noticed || now.since(*state.changed_at.get_or_insert(now)) >= delay {
            *state = PartialPartition { is_noticed: disagrees, changed_at: None };
        }
    }

    /// Returns the members that `node` cannot reach, as far as it has said so.
    fn lost_by(&self, node: NodeIndex) -> NodeSet {
        let lag = &self.table[node].lag;
        // A heartbeat has room for only some of many failed members, and SILENT names none of them.
        let is_complete = (lag.gossiped_losses.len() as usize) < MAX_SUSPECTS;
        let omitted = if is_complete { NodeSet::EMPTY } else { self.with(Verdict::Failed) };
        lag.lost_members().union(omitted).intersection(self.members())
    }
}
