//! Selects members by the protocol that they speak, so that no node is sent a message it cannot read.
//!
//! On each link, a member is in one of three states:
//!
//! - *current*: it has announced its features, and runs 0.13.0 or later (`old_releases.rs` has the exception);
//! - *RC1*: it has answered without features, and runs Disque 1.0-rc1;
//! - *unknown*: it has not answered yet, or has no link. It is sent only what RC1 understands.

use super::Cluster;
use super::health::{Connection, Pace};
use crate::bus::{Audience, Features, Message};
use crate::engine::api::Effects;
use crate::types::{NodeIndex, NodeSet};

impl Cluster {
    #[inline]
    pub(crate) fn current_members(&self) -> NodeSet {
        self.table.with_features()
    }

    #[inline]
    pub(crate) fn rc1_members(&self) -> NodeSet {
        self.table.rc1()
    }

    pub(crate) fn unknown_members(&self) -> NodeSet {
        self.current_or_unknown_members().without(self.current_members())
    }

    #[inline]
    pub(crate) fn current_or_unknown_members(&self) -> NodeSet {
        self.members().without(self.rc1_members())
    }

    /// Whether a node is a current member, or was when it last answered.
    #[inline]
    pub(crate) fn was_last_current(&self, node: NodeIndex) -> bool {
        self.current_members().contains(node)
            || self.unknown_members().contains(node)
                && self.table[node].last_features.is_some()
                && !self.table[node].speaks_rc1()
    }

    /// Returns the members that are RC1, or were when they last answered.
    pub(crate) fn last_rc1_members(&self) -> NodeSet {
        self.members().without(self.current_members()).filter(|node| self.table[node].speaks_rc1())
    }

    /// Whether any member is RC1, or was when it last answered.
    pub(crate) fn has_rc1_member(&self) -> bool {
        !self.last_rc1_members().is_empty()
    }

    /// Returns the members that announce a state, such as [`Features::FULL`].
    pub(super) fn members_with(&self, state: Features) -> NodeSet {
        self.current_members()
            .filter(|node| self.table[node].features.is_some_and(|bits| bits.contains(state)))
    }

    /// Returns the members that can be asked for a replica on disk.
    pub(crate) fn members_with_aof(&self) -> NodeSet {
        self.members_with(Features::DISK)
    }

    /// Returns the current members that can be sent a request.
    pub(crate) fn request_recipients(&self) -> NodeSet {
        self.current_members().intersection(self.with(Connection::Up))
    }

    /// Returns those of them that a cluster-wide query asks and waits for.
    pub(crate) fn query_recipients(&self) -> NodeSet {
        self.request_recipients().without(self.with(Pace::Lagging))
    }

    /// Sends `message` to each of `nodes` that understands it.
    pub(crate) fn send_if_supported(
        &mut self,
        nodes: NodeSet,
        message: &Message<'static>,
        out: &mut Effects,
    ) {
        let able = self.able_to_read(nodes, message);
        self.send_all(able, message, out);
    }

    /// Returns those of `nodes` that understand `message`.
    pub(crate) fn able_to_read(&self, nodes: NodeSet, message: &Message<'_>) -> NodeSet {
        match message.audience() {
            Audience::All => nodes,
            Audience::Current => nodes.intersection(self.current_members()),
            Audience::WithAof => nodes.intersection(self.members_with_aof()),
        }
    }

    /// Returns the smallest number of members that is more than half of the cluster.
    pub(crate) fn majority(&self) -> u16 {
        (self.size() / 2 + 1) as u16
    }
}
