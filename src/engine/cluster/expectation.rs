//! Detects that this node runs alone at the address of a cluster's member, as after the loss of its directory.
//!
//! Say that node C loses its directory, and restarts with a new ID. Nodes A and B find that ID at C's address, and ping it
//! every second. They keep pinging, since the new node may lose its directory again. From the first ping on, the new node is
//! *not joined*: it is not ready, is not the master of Sentinel mode, and refuses jobs with the default number of replicas.
//!
//! That ends when the node joins, when it gets CLUSTER READY, or when a member *releases* the address. A member does so
//! when C is forgotten, or answers at another address.
//!
//! A node that is not joined counts as bootstrapping, so it waits for its replicas when it joins. `nodes.conf` stores that
//! flag, which keeps the node not joined after a restart. The exception is a node that has started with its own AOF. It has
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
    /// This node has started without other members or forgotten nodes in `nodes.conf`, and has had no member since.
    Possible {
        /// Whether this node has started with an AOF, and was not bootstrapping then.
        has_own_aof: bool,
        /// The client address of the last non-member that has pinged this node.
        pinged_by: Option<SocketAddr>,
    },
    /// This node was not joined, and an operator has sent CLUSTER READY. `nodes.conf` stores that, because the pings go on.
    Declined,
    /// This node has known other nodes, its address was released, or it got CLUSTER READY before any ping.
    RuledOut,
}

impl Expectation {
    pub(super) fn new(is_new: bool, own_flags: NodeFlags) -> Expectation {
        match is_new {
            true if own_flags.has(NodeFlags::STANDALONE) => Expectation::Declined,
            true => Expectation::Possible { has_own_aof: false, pinged_by: None },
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

    /// Returns the client address of a member of the cluster that expects this node. It is not kept over a restart.
    pub(in crate::engine) fn expected_by(&self) -> Option<SocketAddr> {
        match self.expectation {
            Expectation::Possible { pinged_by, .. } => pinged_by,
            Expectation::Declined | Expectation::RuledOut => None,
        }
    }

    /// Handles a PING from a non-member, which shows that a cluster expects a member here. The PING is ignored if this node
    /// is meeting some node, or has forgotten the sender.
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
        let releases_address = gossip.iter().any(|about| about.flags == FORGOTTEN);
        if releases_address {
            self.end_expectation();
            self.set_bootstrapping(false);
        } else if self.handshakes.is_empty()
            && !self.forgotten.contains(sender, now)
            && let Expectation::Possible { pinged_by, .. } = &mut self.expectation
        {
            *pinged_by = address.map(Address::client);
            self.set_bootstrapping(true);
        }
    }

    /// Makes this node ignore the pings of non-members from now on.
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

    /// Records that the node at `address` has joined. No member is expected there any more, even if that node moves away.
    pub(super) fn note_joined_address(&mut self, address: Address) {
        for node in self.members().filter(|node| self.table[node].lost_address == Some(address)).iter() {
            self.table.update(node, |row| row.lost_address = None);
        }
    }
}
