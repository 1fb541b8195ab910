//! Asks the members whether the non-members that jobs name as holders have been forgotten, which may have happened
//! before this node joined.
//!
//! An ended job is kept until all its holders have confirmed the end, so a holder that was removed with CLUSTER FORGET
//! must be removed from the jobs here too.

use super::Cluster;
use crate::bus::Message;
use crate::engine::api::Effects;
use crate::types::{NodeId, NodeIndex, NodeSet, UnixMillis};

impl Cluster {
    /// Asks every member whether it has forgotten each non-member holder.
    pub(crate) fn ask_about_non_members(&mut self, out: &mut Effects) {
        for node in self.non_members().iter() {
            let request = Message::AskForgotten { node: self.id(node) };
            self.send_if_supported(self.members(), &request, out);
        }
    }

    /// Answers such a request from `sender` if `node` is forgotten here. Otherwise sends nothing.
    pub(crate) fn ask_forgotten_message(
        &mut self,
        sender: NodeIndex,
        node: NodeId,
        now: UnixMillis,
        out: &mut Effects,
    ) {
        if self.has_forgotten(&node, now) {
            self.send_if_supported(NodeSet::only(sender), &Message::Forgotten { node }, out);
        }
    }
}
