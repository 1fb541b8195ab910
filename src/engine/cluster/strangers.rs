//! Finds out whether the strangers that jobs name as holders have been removed, perhaps before this node joined.

use super::Cluster;
use crate::bus::internal::Message;
use crate::engine::api::Effects;
use crate::types::{NodeId, NodeIndex, NodeSet, UnixMillis};

impl Cluster {
    /// Asks the members about each stranger.
    pub(crate) fn ask_about_strangers(&mut self, out: &mut Effects) {
        for node in self.strangers().iter() {
            let question = Message::AskForgotten { node: self.id(node) };
            self.send_if_supported(self.members(), &question, out);
        }
    }

    /// Another node asks that.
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
