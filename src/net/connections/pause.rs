//! Holds all clients back while the engine catches up with its peers, before their users are even looked at.

use crate::net::server::Server;

impl Server {
    /// Whether no client is served. While the AOF loads, the commands that need it are refused instead.
    #[inline]
    pub(in crate::net) fn is_starting(&self) -> bool {
        self.engine.is_starting() && !self.storage.is_loading()
    }

    /// Whether logins are checked before the peers have told of changed users.
    pub(in crate::net) fn awaits_users(&self) -> bool {
        self.storage.is_loading() && self.peers.is_closed() && !self.engine.is_alone()
    }

    /// Lets the clients go on when the barrier has opened.
    pub(in crate::net) fn follow_barrier(&mut self) {
        let is_starting = self.is_starting();
        if is_starting == std::mem::replace(&mut self.holds_clients, is_starting) {
            return;
        }
        self.http.iter().for_each(|http| http.hold_requests(is_starting));
        if !is_starting {
            for slot in self.connections.slots() {
                self.connections.acting(slot).about.is_login_provisional = false;
            }
            self.resume_held_clients();
        }
    }
}
