//! BANS: passes removals on to the members that have missed CLUSTER FORGET, because they were down or joined later.
//!
//! A ban never removes an established member that answers. An operator may have brought that node back, or may be
//! splitting the cluster.

use super::forgotten_nodes::BAN_DURATION;
use super::{Cluster, StepContext};
use crate::bus::Message;
use crate::types::{Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

impl Cluster {
    /// Sends this node's bans to `nodes`, if it has any.
    pub(super) fn send_bans(&mut self, nodes: NodeSet, step: &mut StepContext<'_>) {
        let bans = self.forgotten.list(step.now).into_iter();
        let bans = Vec::from_iter(bans.map(|(id, until)| (id, until.since(step.now))));
        if !bans.is_empty() {
            self.send_if_supported(nodes, &Message::Bans { bans }, step.out);
        }
    }

    /// Handles BANS.
    pub(in crate::engine) fn bans_message(
        &mut self,
        sender: NodeIndex,
        bans: &[(NodeId, Millis)],
        step: &mut StepContext<'_>,
    ) {
        for &(id, left) in bans {
            let until = step.now + left.min(BAN_DURATION);
            let is_kept = [self.me(), self.id(sender)].contains(&id)
                || self
                    .find_member(&id)
                    .is_some_and(|node| !self.has_missed_removal(node, until - BAN_DURATION, step));
            if is_kept || !self.forgotten.adopt(id, until, step.now) {
                continue;
            }
            self.seeds.stop_counting();
            self.unsaved = true;
            if let Some(node) = self.table.find(&id).filter(|node| !self.is_forgotten(*node)) {
                self.remove_node(node, step);
            }
        }
    }

    /// Whether `node`, which another member removed at `removed_at`, is a member here only for lack of that news.
    fn has_missed_removal(&self, node: NodeIndex, removed_at: UnixMillis, step: &StepContext<'_>) -> bool {
        let (row, timeout) = (&self.table[node], step.settings.node_timeout);
        let is_just_discovered = row.is_discovered
            && row.admitted_at.is_some_and(|at| at > removed_at && step.now.since(at) < timeout);
        // The PONGs of the previous run have the time of this run's start.
        let has_stayed_down = !self.counted_holders().contains(node)
            && row.pong_received <= Some(removed_at.max(self.started_at))
            && step.now.since(removed_at) >= timeout;
        is_just_discovered || has_stayed_down
    }
}
