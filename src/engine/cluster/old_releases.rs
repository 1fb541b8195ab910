//! Tracks the members that the driver refuses because they run a release before 0.13.0.
//!
//! They stay members, and are unreachable like those behind a network partition. A node that finds only such members
//! does not become ready, so that a rollout stops at it.

use super::Cluster;
use crate::types::{NodeId, NodeSet};

impl Cluster {
    /// Records that a node was refused. Its next heartbeat that the driver accepts clears that.
    pub(in crate::engine) fn note_old_release(&mut self, id: &NodeId) {
        if let Some(node) = self.table.find_member(id) {
            self.table.update(node, |row| row.runs_old_release = true);
        }
    }

    pub(in crate::engine) fn members_of_old_releases(&self) -> NodeSet {
        self.members().filter(|node| self.table[node].runs_old_release)
    }

    /// Lets this node become ready beside any member, from now on.
    pub(in crate::engine) fn confirm_release(&mut self) {
        self.is_release_confirmed = true;
    }

    /// Whether this node has come to join a cluster, and has met only members that run an old release, or whose ABOUT has
    /// yet to rule that out.
    pub(in crate::engine) fn awaits_supported_member(&self) -> bool {
        !self.is_release_confirmed
            && (self.has_seeds() || !self.former_members().is_empty())
            && !self.members_of_old_releases().union(self.current_members()).is_empty()
    }
}
