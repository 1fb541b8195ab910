//! The operator commands that change membership: CLUSTER MEET, FORGET, RESET and LEAVING.
//!
//! Jobs name their holders by row number, so a forgotten node keeps its row until no job names it. *Seeds* are the
//! addresses in `cluster-seeds`.

use std::net::IpAddr;

use super::handshake::Origin;
use super::health::Connection;
use super::invitations::Invitations;
use super::node_table::{Address, Node, Standing};
use super::seeds::Seeds;
use super::{Cluster, Event, StepContext};
use crate::engine::api::Refusal;
use crate::types::{NodeId, NodeIndex, UnixMillis};

impl Cluster {
    /// Runs CLUSTER MEET: begins a handshake with the address. An address that no node can have is ignored.
    pub(in crate::engine) fn meet(
        &mut self,
        ip: IpAddr,
        port: u16,
        bus_port: u16,
        step: &mut StepContext<'_>,
    ) -> Result<(), Refusal> {
        let Some(address) = Address::new(ip, port, Some(bus_port)) else { return Ok(()) };
        self.invitations.add(address.ip);
        self.invite(address, Origin::Operator, step)
    }

    /// Runs CLUSTER LEAVING: sets the flag and pings the linked members, so that they learn of it at once.
    pub(in crate::engine) fn set_leaving(&mut self, leaving: bool, step: &mut StepContext<'_>) {
        self.leaving = leaving;
        self.unsaved = true;
        // Disque 1.0-rc1 waits for the next regular ping, which may take half the node timeout.
        for node in self.with(Connection::Up).iter() {
            self.ping(node, step);
        }
    }

    /// Runs CLUSTER FORGET: removes a node and bans it from rejoining through gossip, or cancels the handshake that
    /// is listed under `id`.
    pub(in crate::engine) fn forget(
        &mut self,
        id: NodeId,
        step: &mut StepContext<'_>,
    ) -> Result<(), Refusal> {
        if id == self.me() {
            return Err(Refusal::ForgetMyself);
        }
        if let Some(at) = self.handshakes.iter().position(|handshake| handshake.name == id) {
            self.drop_handshake(at, step);
            return Ok(());
        }
        let row = self.table.find(&id);
        let Some(node) = row.filter(|node| self.table[*node].standing != Standing::Forgotten) else {
            // An operator who runs the command on every node must not get an error because a member was faster.
            return if self.forgotten.take_adopted(&id) { Ok(()) } else { Err(Refusal::UnknownNode(id)) };
        };
        self.forgotten.remember(id, step.now);
        self.remove_node(node, step);
        self.send_bans(self.members(), step);
        Ok(())
    }

    /// Removes a member or a non-member holder that has been banned.
    pub(super) fn remove_node(&mut self, node: NodeIndex, step: &mut StepContext<'_>) {
        let id = self.id(node);
        self.note_removal(node);
        self.release_lost_address(node, step);
        tracing::info!("node {} is forgotten", self.table[node].name());
        self.close_link(node, step);
        self.drop_reports_of(node);
        self.table.update(node, |row| *row = Node::new(id, Standing::Forgotten, None, UnixMillis::NEVER));
        self.seeds.stop_counting();
        self.unsaved = true;
        self.events.push(Event::Forgotten(node));
        self.review_lag(step);
        self.review_acceptance(step);
    }

    /// Forgets a non-member that jobs name as a holder, after a member has reported it as forgotten.
    ///
    /// Does nothing if `id` is a member: only an operator removes members.
    pub(in crate::engine) fn forget_non_member(&mut self, id: NodeId, step: &mut StepContext<'_>) {
        if self.table.find(&id).is_some_and(|node| self.is_non_member(node)) {
            _ = self.forget(id, step);
        }
    }

    /// Whether `id` is on this node's list of forgotten nodes.
    pub(in crate::engine) fn has_forgotten(&self, id: &NodeId, now: UnixMillis) -> bool {
        self.forgotten.contains(id, now)
    }

    /// Runs CLUSTER RESET: removes all other nodes, clears the list of forgotten nodes, and drops the seeds until
    /// the next start.
    ///
    /// No job may still refer to another node. `me` is this node's new ID, if it gets one.
    pub(in crate::engine) fn reset(&mut self, me: Option<NodeId>, step: &mut StepContext<'_>) {
        while !self.handshakes.is_empty() {
            self.drop_handshake(0, step);
        }
        let rows: Vec<NodeIndex> = self.table.iter().map(|(node, _)| node).collect();
        for node in rows {
            self.close_link(node, step);
            self.table.remove(node);
        }
        self.forgotten.clear();
        self.is_bootstrapping = false;
        self.end_expectation();
        (self.seeds, self.invitations) = (Seeds::none(), Invitations::default());
        self.review_lag(step);
        self.review_acceptance(step);
        if let Some(me) = me {
            self.table.rename_me(me);
        }
        self.unsaved = true;
    }
}
