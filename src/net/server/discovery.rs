//! Passes the engine's view of the cluster to the connections of libraries in Sentinel mode.

use super::Server;
use crate::command::Discovery;
use crate::engine::{Control, Input, SentinelView};
use crate::net::connections::Addresses;
use crate::types::Args;

impl Server {
    /// Runs SENTINEL, ROLE, or a command about subscriptions.
    pub(super) fn run_discovery(&mut self, slot: u32, command: Discovery, args: &Args<'_>) {
        match command {
            Discovery::Sentinel => {
                // Load balancers and direct clients send SENTINEL MASTER as a health check.
                let of_libraries = ["get-master-addr-by-name", "masters", "sentinels", "replicas", "slaves"];
                if of_libraries.iter().any(|name| args.at(1).eq_ignore_ascii_case(name.as_bytes())) {
                    self.step(Input::Control(Control::SentinelUsed));
                }
                let (view, peers) = (self.sentinel_view(), self.engine.cluster_info().size - 1);
                let addresses =
                    Addresses { me: self.engine.me(), members: self.peers.members(), config: &self.config };
                self.connections.sentinel(slot, args, &view, peers, addresses);
            }
            Discovery::Role => self.connections.role(slot),
            Discovery::Subscribe(kind) => self.connections.subscribe(slot, kind, args),
            Discovery::Unsubscribe(kind) => self.connections.unsubscribe(slot, kind, args),
        }
    }

    /// Moves the clients in Sentinel mode if the node that they should use has changed.
    pub(super) fn publish_failover(&mut self) {
        let is_at_maxclients = self.connections.len() >= self.config.maxclients as usize;
        if is_at_maxclients != self.engine.monitoring().is_at_maxclients() {
            self.step(Input::Control(Control::AtMaxClients(is_at_maxclients)));
        }
        if self.connections.begin_failover_check(self.engine.monitoring().is_sentinel_in_use()) {
            let view = self.sentinel_view();
            let addresses =
                Addresses { me: self.engine.me(), members: self.peers.members(), config: &self.config };
            self.connections.publish_failover(&view, addresses);
            let withdrawn = self.connections.dismiss_clients(&view, &self.engine);
            self.cancel(withdrawn);
        }
    }

    fn sentinel_view(&self) -> SentinelView {
        let mut view = SentinelView::of(&self.engine);
        view.is_cut_off |= self.storage.is_loading();
        view
    }
}
