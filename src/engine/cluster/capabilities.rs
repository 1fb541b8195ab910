//! Which members understand a feature, for those who have to ask or tell them something.

use super::Cluster;
use crate::bus::Features;
use crate::bus::internal::Message;
use crate::engine::api::Effects;
use crate::types::NodeSet;

impl Cluster {
    /// The nodes that understand HELDBACK.
    pub(crate) fn those_with_backoff(&self) -> NodeSet {
        self.those_with(Features::BATCH.and(Features::SKIPS))
    }

    /// The other members that can be asked now.
    pub(crate) fn responsive(&self) -> NodeSet {
        self.those_with(Features::SKIPS).intersection(self.linked())
    }

    /// The other members that can be asked now, and are expected to answer in time.
    pub(crate) fn prompt(&self) -> NodeSet {
        self.responsive().without(self.lagging())
    }

    /// The other members that have no link, or are suspected.
    pub(crate) fn unresponsive(&self) -> NodeSet {
        let unlinked = self.members().without(self.linked());
        self.out_of_reach().fold(unlinked, |nodes, node| nodes.union(NodeSet::only(node)))
    }

    /// The nodes that hold jobs with keys.
    pub(crate) fn holders_of_keys(&self) -> NodeSet {
        self.those_with(KEYS)
    }

    /// The nodes that have not said on their present link what they know.
    pub(crate) fn silent_nodes(&self) -> NodeSet {
        self.those_maybe_with(Features::EXTRAS).without(self.those_with(Features::EXTRAS))
    }

    /// Whether a member lacks some of these features, or lacked them when it was last heard.
    pub(crate) fn has_member_without(&self, features: Features) -> bool {
        let lacks = |node| self.table[node].last_features.is_some_and(|known| !known.contains(features));
        self.members().iter().any(lacks)
            || !self.those_known_without(features).union(self.those_of_rc1()).is_empty()
    }

    /// Sends a message to those of these nodes that have the features that it needs.
    pub(crate) fn send_if_supported(
        &mut self,
        nodes: NodeSet,
        message: &Message<'static>,
        out: &mut Effects,
    ) {
        let able = self.able_to_read(nodes, message);
        self.send_all(able, message, out);
    }

    /// Those of these nodes that have the features that a message needs.
    pub(crate) fn able_to_read(&self, nodes: NodeSet, message: &Message<'_>) -> NodeSet {
        message.needs().map_or(nodes, |features| nodes.intersection(self.those_with(features)))
    }

    /// More than half of the members.
    pub(crate) fn majority(&self) -> u16 {
        (self.size() / 2 + 1) as u16
    }
}

/// What a node must announce to hold jobs with keys.
pub(crate) const KEYS: Features = Features::BATCH.and(Features::EXTRAS).and(Features::KEYS);
