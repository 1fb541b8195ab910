//! Passes the engine's view of the cluster to the connections of libraries in Sentinel mode.

use super::Server;
use crate::command::internal::Discovery;
use crate::engine::internal::SentinelView;
use crate::net::connections::Addresses;
use crate::types::Args;

impl Server {
    /// Runs SENTINEL, ROLE, or a command about subscriptions.
    pub(super) fn run_discovery(&mut self, slot: u32, command: Discovery, args: &Args<'_>) {
        match command {
            Discovery::Sentinel => {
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

    /// Tells subscribers if the node that they should use has changed.
    pub(super) fn publish_failover(&mut self) {
        if self.connections.begin_failover_check() {
            let view = self.sentinel_view();
            let addresses =
                Addresses { me: self.engine.me(), members: self.peers.members(), config: &self.config };
            self.connections.publish_failover(&view, addresses);
        }
    }

    fn sentinel_view(&self) -> SentinelView {
        let mut view = SentinelView::of(&self.engine);
        view.is_cut_off |= self.storage.is_loading();
        view
    }
}
