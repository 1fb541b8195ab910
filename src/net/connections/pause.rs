//! The two conditions that make all clients wait: CLIENT PAUSE and the start barrier.
//!
//! The barrier is closed while the engine catches up with its peers after a start. Requests wait at the barrier
//! before their permissions are checked.

use super::Connections;
use crate::types::UnixMillis;

#[derive(Debug, Default)]
pub(super) struct Pauses {
    /// The end of CLIENT PAUSE, until which job and queue commands wait.
    pub(super) paused_until: Option<UnixMillis>,
    /// Whether the start barrier was closed when it was last checked.
    pub(super) is_barrier_closed: bool,
}

impl Connections {
    /// Returns when the current CLIENT PAUSE ends, if there is one.
    #[inline]
    pub(in crate::net) fn paused_until(&self) -> Option<UnixMillis> {
        self.pauses.paused_until
    }

    /// Ends a CLIENT PAUSE whose time is over.
    pub(in crate::net) fn end_pause(&mut self) {
        if self.pauses.paused_until.is_some_and(|until| until <= self.now) {
            self.pauses.paused_until = None;
            tracing::info!("Clients are no longer paused");
            self.resume_held_clients();
        }
    }

    /// Records the state of the start barrier, and resumes the clients when it opens. Returns true if the state has
    /// changed.
    pub(in crate::net) fn set_barrier(&mut self, is_closed: bool) -> bool {
        if is_closed == std::mem::replace(&mut self.pauses.is_barrier_closed, is_closed) {
            return false;
        }
        if !is_closed {
            // The node has caught up, so its users are current and no login is provisional any more.
            self.clients.clients_mut().for_each(|client| client.set_login_provisional(false));
            self.resume_held_clients();
        }
        true
    }

    /// Resumes every client that has input left.
    pub(in crate::net) fn resume_held_clients(&mut self) {
        for slot in self.slots() {
            let client = self.client_mut(slot);
            if client.readable || !client.input.is_empty() || client.read_closed || client.reader.has_begun()
            {
                self.mark_resume(slot);
            }
        }
    }
}
