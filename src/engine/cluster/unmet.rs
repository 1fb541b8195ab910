//! Members that this node has only heard of. A node that joins during a partition cannot meet them, yet they may hold jobs.

use super::{Cluster, Turn};
use crate::types::{Millis, NodeId, UnixMillis};

/// A cluster has no more nodes than this.
const MAX_UNMET: usize = 64;
/// Gossip names a node at random, so it counts for this long and two node timeouts after each mention.
const PATIENCE: Millis = Millis(10_000);

/// The nodes that gossip has named, each with the time until which that counts.
#[derive(Debug, Default)]
pub(super) struct Unmet(Vec<(NodeId, UnixMillis)>);

impl Unmet {
    pub(super) fn note(&mut self, node: NodeId, turn: &Turn<'_>) {
        self.0.retain(|(other, until)| *other != node && *until > turn.now);
        if self.0.len() < MAX_UNMET {
            let timeout = turn.settings.node_timeout;
            self.0.push((node, turn.now + PATIENCE + timeout + timeout));
        }
    }
}

impl Cluster {
    /// Whether the cluster may have members that are missing from this node's table.
    pub(in crate::engine) fn has_unmet_members(&self, now: UnixMillis) -> bool {
        let is_missing = |node| self.table.find_member(node).is_none() && !self.forgotten.contains(node, now);
        // After the first meeting, gossip tells which seeds are still members.
        (self.is_alone() && self.unmet_seeds() > 0)
            || self.unmet.0.iter().any(|(node, until)| *until > now && is_missing(node))
    }
}
