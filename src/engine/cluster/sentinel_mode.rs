//! Holds what this node knows for Redis libraries in Sentinel mode, beyond the health of the members.

use std::net::SocketAddr;

use super::Cluster;
use super::node_table::Address;
use crate::bus::Features;
use crate::types::{NodeId, UnixMillis};

#[derive(Debug, Default)]
pub(super) struct SentinelMode {
    /// Whether a client has used any member in Sentinel mode. It stays true, because libraries ask only when they connect.
    is_in_use: bool,
    is_at_maxclients: bool,
    /// Whether this node has started without a past, and has had no member since.
    is_new: bool,
    /// A node that has pinged this new one without meeting it, and so has a member at this address.
    expected_by: Option<SocketAddr>,
}

impl SentinelMode {
    pub(super) fn new(is_new: bool) -> SentinelMode {
        SentinelMode { is_new, ..SentinelMode::default() }
    }
}

impl Cluster {
    pub(in crate::engine) fn is_sentinel_in_use(&self) -> bool {
        self.sentinel.is_in_use
    }

    /// Records that a client uses this cluster in Sentinel mode, and lets the members know.
    pub(in crate::engine) fn note_sentinel_use(&mut self) {
        if !std::mem::replace(&mut self.sentinel.is_in_use, true) {
            self.ping_soon(self.members());
        }
    }

    pub(in crate::engine) fn is_at_maxclients(&self) -> bool {
        self.sentinel.is_at_maxclients
    }

    /// Sets whether this node refuses new connections, and lets the members know.
    pub(in crate::engine) fn set_at_maxclients(&mut self, is_at_maxclients: bool) {
        if std::mem::replace(&mut self.sentinel.is_at_maxclients, is_at_maxclients) != is_at_maxclients {
            self.ping_soon(self.members());
        }
    }

    /// Returns the feature bits that announce this state.
    pub(super) fn sentinel_features(&self) -> Features {
        let bit = |is_set, feature| if is_set { feature } else { Features::NONE };
        bit(self.sentinel.is_in_use, Features::SENTINEL_IN_USE)
            .union(bit(self.sentinel.is_at_maxclients, Features::AT_MAXCLIENTS))
    }

    /// Returns the client address of a node that expects a member with another ID here, if this node is alone. This node
    /// has then most likely lost its directory.
    pub(in crate::engine) fn expected_by(&self) -> Option<SocketAddr> {
        self.sentinel.expected_by.filter(|_| self.is_alone())
    }

    /// Records a PING from a non-member. One that this node is meeting, or has forgotten, proves nothing.
    pub(super) fn note_stray_ping(&mut self, sender: &NodeId, address: Option<Address>, now: UnixMillis) {
        if self.sentinel.is_new && self.handshakes.is_empty() && !self.forgotten.contains(sender, now) {
            self.sentinel.expected_by = address.map(Address::client);
        }
    }

    /// Records that this node has had a member, or that an operator wants it as it is.
    pub(in crate::engine) fn end_expectation(&mut self) {
        (self.sentinel.is_new, self.sentinel.expected_by) = (false, None);
    }
}
