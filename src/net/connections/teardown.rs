//! How connections with clients end, and what becomes of the jobs that were on their way.

use std::net::Shutdown;

use super::client::OutputState;
use super::handed::Leaving;
use super::limits::STRANGER_HOLDS;
use crate::engine::ClientId;
use crate::engine::internal::{Input, SpillInput};
use crate::net::server::Server;
use crate::types::Millis;

impl Server {
    /// Ends a connection on which everything was written. If the other end has closed its side, and the last it was sent
    /// are jobs, it may be gone altogether: the socket stays until the other machine has accepted them, or refused.
    pub(in crate::net) fn part(&mut self, slot: u32) {
        let client = self.connections.acting(slot);
        let is_open = client.stream.is_connected();
        if client.handed.is_empty() || !client.read_closed || !is_open {
            return self.close_now(slot);
        }
        if std::mem::replace(&mut client.output_state, OutputState::Draining) != OutputState::Draining
            && let Err(error) = client.stream.shutdown(Shutdown::Write)
        {
            client.note_error(&error);
            self.close_now(slot);
        }
    }

    /// Ends a connection now, whatever is pending.
    pub(in crate::net) fn close_now(&mut self, slot: u32) {
        let Some(mut client) = self.connections.remove(slot) else { return };
        tracing::debug!(peer = client.about.peer, "Client closed connection");
        if let Err(error) = client.stream.deregister(self.reactor.registry()) {
            tracing::debug!(%error, "cannot stop watching a connection");
        }
        for asked in client.asked() {
            self.gone(asked);
        }
        if client.handed.is_empty() {
            return;
        }
        let error = client.stream.take_error();
        let leaving = match client.leaving {
            Leaving::Unsuspicious => Leaving::of(error.as_ref(), client.is_draining()),
            known => known,
        };
        let mut lost = client.handed.lost(leaving, self.reactor.now());
        for unread in client.output.failed_bodies() {
            for job in lost.extract_if(.., |job| job.id == unread.job()) {
                client.about.relayed.iter().for_each(|relayed| relayed.remove(&job));
                self.step(Input::Spill(SpillInput::Postpone(&job)));
            }
        }
        // The jobs of an HTTP session return when both threads have dropped their list.
        if !lost.is_empty() && client.about.relayed.is_none() {
            tracing::debug!(peer = client.about.peer, jobs = lost.len(), "Jobs did not reach their worker");
            self.step(Input::NotReached { jobs: &lost });
        }
    }

    fn gone(&mut self, client: ClientId) {
        self.step(Input::ClientGone { client });
    }

    /// A client that does not read its replies is closed before they fill the memory.
    pub(in crate::net) fn check_output_limit(&mut self, slot: u32) {
        let limit = self.config.client_output_buffer_limit;
        let hard = if self.connections.is_anonymous(slot) { STRANGER_HOLDS as u64 } else { limit.hard.0 };
        let client = self.connections.acting(slot);
        let len = client.output.len() as u64;
        let over_soft = limit.soft.0 > 0 && len >= limit.soft.0;
        client.over_soft_limit = over_soft.then(|| client.over_soft_limit.unwrap_or(self.reactor.now()));
        let soft_for = client.over_soft_limit.map_or(Millis(0), |since| self.reactor.now().since(since));
        if (hard > 0 && len >= hard) || soft_for > Millis::from_secs(limit.soft_seconds.0) {
            let peer = &client.about.peer;
            tracing::warn!(
                peer,
                bytes = len,
                "Client scheduled to be closed ASAP for overcoming of output buffer limits."
            );
            self.close_now(slot);
        }
    }
}
