//! Detects that this node runs alone at the address of a cluster's member, as after the loss of its directory.
//!
//! The members find another ID at that address, and ping it every second, since the node may lose its directory again. From
//! the first ping on, this node is *not joined*: it is neither ready nor the master, and refuses jobs with the default
//! number of replicas.
//!
//! That ends when it joins, when it gets CLUSTER READY, or when a member *releases* the address because the old
//! node was forgotten or has answered elsewhere.
//!
//! A node that is not joined is marked as bootstrapping. `nodes.conf` therefore carries the state over a restart, and the
//! node waits for its replicas when it joins. A node that has started with its own AOF does not store the mark: it has
//! lost no directory, and may be an unrelated server that has the address only for a while.

use std::net::SocketAddr;

use super::acceptance::FORGOTTEN;
use super::handshake::Origin;
use super::node_table::Address;
use super::{Cluster, StepContext};
use crate::bus::{Gossip, NodeFlags};
use crate::types::{NodeId, NodeIndex, UnixMillis};

/// Whether a cluster expects a member at this node's address.
#[derive(Debug)]
pub(super) enum Expectation {
    /// This node has started without a past, and has had no member since.
    Possible {
        /// Whether this node has started with an AOF, and without the mark.
        has_own_aof: bool,
        /// The last node that has pinged this one without meeting it.
        by: Option<SocketAddr>,
    },
    /// An operator has ended the condition. `nodes.conf` stores that, because the pings go on.
    Declined,
    /// This node has a past, has had a member, or is wanted as it is.
    RuledOut,
}

impl Expectation {
    pub(super) fn new(is_new: bool, own_flags: NodeFlags) -> Expectation {
        match is_new {
            true if own_flags.has(NodeFlags::STANDALONE) => Expectation::Declined,
            true => Expectation::Possible { has_own_aof: false, by: None },
            false => Expectation::RuledOut,
        }
    }

    fn is_possible(&self) -> bool {
        matches!(self, Expectation::Possible { .. })
    }

    pub(super) fn is_declined(&self) -> bool {
        matches!(self, Expectation::Declined)
    }
}

impl Cluster {
    /// Whether this node is alone, although a cluster expects a member at its address.
    pub(in crate::engine) fn is_not_joined(&self) -> bool {
        self.expectation.is_possible() && self.is_bootstrapping && self.is_alone()
    }

    /// Records whether this node has found an AOF at its start.
    pub(in crate::engine) fn note_aof(&mut self, has_aof: bool) {
        if let Expectation::Possible { has_own_aof, .. } = &mut self.expectation {
            *has_own_aof = has_aof && !self.is_bootstrapping;
        }
    }

    /// Whether `nodes.conf` marks this node as bootstrapping.
    pub(super) fn stores_bootstrapping(&self) -> bool {
        let has_own_aof = matches!(self.expectation, Expectation::Possible { has_own_aof: true, .. });
        self.is_bootstrapping && !(has_own_aof && self.is_not_joined())
    }

    /// Returns the client address of a member of that cluster, unless this node has restarted since it was pinged.
    pub(in crate::engine) fn expected_by(&self) -> Option<SocketAddr> {
        match self.expectation {
            Expectation::Possible { by, .. } => by,
            Expectation::Declined | Expectation::RuledOut => None,
        }
    }

    /// Handles a PING from a non-member. One that this node is meeting, or has forgotten, proves nothing.
    pub(super) fn note_stray_ping(
        &mut self,
        sender: &NodeId,
        address: Option<Address>,
        gossip: &[Gossip],
        now: UnixMillis,
    ) {
        if !self.expectation.is_possible() || !self.is_alone() {
            return;
        }
        if gossip.iter().any(|about| about.flags == FORGOTTEN) {
            self.end_expectation();
            self.set_bootstrapping(false);
        } else if self.handshakes.is_empty()
            && !self.forgotten.contains(sender, now)
            && let Expectation::Possible { by, .. } = &mut self.expectation
        {
            *by = address.map(Address::client);
            self.set_bootstrapping(true);
        }
    }

    /// Records that this node has had a member, or is wanted as it is.
    pub(super) fn end_expectation(&mut self) {
        if self.expectation.is_possible() {
            self.expectation = Expectation::RuledOut;
        }
    }

    /// Handles CLUSTER READY.
    pub(in crate::engine) fn stay_alone(&mut self) {
        if self.is_not_joined() {
            self.expectation = Expectation::Declined;
        }
        self.end_expectation();
    }

    /// Pings the non-members that have taken the addresses of members.
    pub(super) fn remind_replacements(&mut self, step: &mut StepContext<'_>) {
        for node in self.members().filter(|node| self.address_of_replacement(node).is_some()).iter() {
            if let Some(address) = self.table[node].lost_address {
                _ = self.begin_handshake(address, Origin::Reminder, step);
            }
        }
    }

    /// Lets the non-member that has taken the address of `node` know that no member is expected there any more.
    pub(super) fn release_lost_address(&mut self, node: NodeIndex, step: &mut StepContext<'_>) {
        let Some(address) = self.table[node].lost_address else { return };
        if self.address_of_replacement(node).is_some() {
            _ = self.begin_handshake(address, Origin::Release, step);
        }
        self.table.update(node, |row| row.lost_address = None);
    }

    /// Records that the node at `address` has joined, so that nobody waits for it if it leaves that address later.
    pub(super) fn note_joined_address(&mut self, address: Address) {
        for node in self.members().filter(|node| self.table[node].lost_address == Some(address)).iter() {
            self.table.update(node, |row| row.lost_address = None);
        }
    }
}
