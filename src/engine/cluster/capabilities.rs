//! Selects members by the protocol features that they have announced, so that no node is sent a message it cannot
//! read.
//!
//! Each heartbeat announces its sender's `Features`. `BATCH` is a compact frame format that Disque 1.0-rc1 lacks,
//! `SKIPS` says that the node skips messages it does not know, and `EXTRAS` that it stores the optional fields of
//! jobs.

use super::Cluster;
use super::health::{Connection, Pace};
use crate::bus::{Features, Message};
use crate::engine::api::Effects;
use crate::types::NodeSet;

impl Cluster {
    /// Returns the members that understand the HELDBACK message, which announces a job's backoff.
    pub(crate) fn members_with_backoff(&self) -> NodeSet {
        self.members_with(Features::BATCH.union(Features::BACKOFF))
    }

    /// Returns the recipients that can be sent a request (they announced `SKIPS`).
    pub(crate) fn request_recipients(&self) -> NodeSet {
        self.members_with(Features::SKIPS).intersection(self.with(Connection::Up))
    }

    /// Returns those of them that a cluster-wide query asks and waits for.
    pub(crate) fn query_recipients(&self) -> NodeSet {
        self.request_recipients().without(self.with(Pace::Lagging))
    }

    /// Returns the members that support jobs with keys.
    pub(crate) fn holders_of_keys(&self) -> NodeSet {
        self.members_with(KEYS)
    }

    /// Returns the members that have not yet announced their features on their current link.
    pub(crate) fn members_with_unknown_features(&self) -> NodeSet {
        self.members_maybe_with(Features::EXTRAS).without(self.members_with(Features::EXTRAS))
    }

    /// Whether any member lacks some of `features`, or lacked them when it last announced its features.
    pub(crate) fn has_member_without(&self, features: Features) -> bool {
        let lacks = |node| self.table[node].last_features.is_some_and(|known| !known.contains(features));
        self.members().iter().any(lacks)
            || !self.members_known_without(features).union(self.rc1_members()).is_empty()
    }

    /// Sends `message` to each of `nodes` that has the features which the message needs.
    pub(crate) fn send_if_supported(
        &mut self,
        nodes: NodeSet,
        message: &Message<'static>,
        out: &mut Effects,
    ) {
        let able = self.able_to_read(nodes, message);
        self.send_all(able, message, out);
    }

    /// Returns those of `nodes` that have the features which `message` needs.
    pub(crate) fn able_to_read(&self, nodes: NodeSet, message: &Message<'_>) -> NodeSet {
        message.needs().map_or(nodes, |features| nodes.intersection(self.members_with(features)))
    }

    /// Returns the smallest number of members that is more than half of the cluster.
    pub(crate) fn majority(&self) -> u16 {
        (self.size() / 2 + 1) as u16
    }
}

/// The features that a node must announce to hold jobs with keys.
pub(crate) const KEYS: Features = Features::BATCH.union(Features::EXTRAS).union(Features::KEYS);
