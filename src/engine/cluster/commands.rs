//! What operators tell this node about others: CLUSTER MEET, FORGET, RESET, LEAVING.

use std::net::IpAddr;

use super::handshake::Origin;
use super::node_table::{Address, Node, Standing};
use super::seeds::Seeds;
use super::{Cluster, Event, Turn};
use crate::engine::api::Refusal;
use crate::types::{NodeId, NodeIndex, UnixMillis};

impl Cluster {
    /// CLUSTER MEET.
    pub(in crate::engine) fn meet(
        &mut self,
        ip: IpAddr,
        port: u16,
        bus_port: u16,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let Some(address) = Address::new(ip, port, Some(bus_port)) else { return Ok(()) };
        self.invite(address, Origin::Operator, turn)
    }

    /// CLUSTER LEAVING: the others are told at once.
    pub(in crate::engine) fn set_leaving(&mut self, leaving: bool, turn: &mut Turn<'_>) {
        self.leaving = leaving;
        self.unsaved = true;
        // RC1 lets the others find out with the next ping, which may take half the node timeout.
        for node in self.table.linked().iter() {
            self.ping(node, turn);
        }
    }

    /// CLUSTER FORGET.
    pub(in crate::engine) fn forget(&mut self, id: NodeId, turn: &mut Turn<'_>) -> Result<(), Refusal> {
        if id == self.me() {
            return Err(Refusal::ForgetMyself);
        }
        if let Some(at) = self.handshakes.iter().position(|handshake| handshake.name == id) {
            self.drop_handshake(at, turn);
            return Ok(());
        }
        let row = self.table.find(&id);
        let Some(node) = row.filter(|node| self.table[*node].standing != Standing::Forgotten) else {
            return Err(Refusal::UnknownNode(id));
        };
        tracing::info!("node {} is forgotten", self.table[node].name());
        self.close_link(node, turn);
        self.drop_reports_of(node);
        self.table.update(node, |row| *row = Node::new(id, Standing::Forgotten, None, UnixMillis::NEVER));
        self.forgotten.remember(id, turn.now);
        self.seeds.stop_counting();
        self.unsaved = true;
        self.events.push(Event::Forgotten(node));
        self.review_lag(turn);
        self.review_acceptance(turn);
        Ok(())
    }

    /// A member was told to forget this node. Only an operator removes a member, but jobs need not wait for a stranger.
    pub(in crate::engine) fn forget_stranger(&mut self, id: NodeId, turn: &mut Turn<'_>) {
        if self.table.find(&id).is_some_and(|node| self.is_stranger(node)) {
            _ = self.forget(id, turn);
        }
    }

    /// Whether this node was told to forget that one.
    pub(in crate::engine) fn has_forgotten(&self, id: &NodeId, now: UnixMillis) -> bool {
        self.forgotten.contains(id, now)
    }

    /// CLUSTER RESET: removes all others; what was forgotten is forgotten no more, and seeds are not met again before
    /// the next start. No job may refer to another node any more. `me` is the new identity, if there is to be one.
    pub(in crate::engine) fn reset(&mut self, me: Option<NodeId>, turn: &mut Turn<'_>) {
        while !self.handshakes.is_empty() {
            self.drop_handshake(0, turn);
        }
        let rows: Vec<NodeIndex> = self.table.iter().map(|(node, _)| node).collect();
        for node in rows {
            self.close_link(node, turn);
            self.table.remove(node);
        }
        self.forgotten.clear();
        self.seeds = Seeds::none();
        self.review_lag(turn);
        self.review_acceptance(turn);
        if let Some(me) = me {
            self.table.rename_me(me);
        }
        self.unsaved = true;
    }
}
