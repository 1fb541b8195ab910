//! How connections with clients end, and what becomes of the jobs that were on their way.

use std::net::Shutdown;

use mio::Registry;

use super::client::OutputState;
use super::handed::Leaving;
use super::{Action, Connections};
use crate::engine::{ClientId, HandedJob};

/// What the engine must be told about a connection that has ended.
pub(in crate::net) struct Closed {
    /// Its requests that were not answered.
    pub(in crate::net) requests: Vec<ClientId>,
    /// Jobs that did not reach it because their spilled bodies could not be read.
    pub(in crate::net) unread: Vec<HandedJob>,
    /// The other jobs that did not reach it.
    pub(in crate::net) lost: Vec<HandedJob>,
}

impl Connections {
    /// Ends a connection on which everything was written. If the other end has closed its side, and the last it was sent
    /// are jobs, it may be gone altogether: the socket stays until the other machine has accepted them, or refused.
    pub(super) fn drain(&mut self, slot: u32) -> Action {
        let client = self.acting(slot);
        if client.handed.is_empty() || !client.read_closed || !client.stream.is_connected() {
            return Action::Close;
        }
        if std::mem::replace(&mut client.output_state, OutputState::Draining) != OutputState::Draining
            && let Err(error) = client.stream.shutdown(Shutdown::Write)
        {
            client.note_error(&error);
            return Action::Close;
        }
        Action::Wait
    }

    /// Ends a connection now, whatever is pending.
    pub(in crate::net) fn close_now(&mut self, slot: u32, registry: &Registry) -> Option<Closed> {
        let mut client = self.remove(slot)?;
        tracing::debug!(peer = client.about.peer, "Client closed connection");
        if let Err(error) = client.stream.deregister(registry) {
            tracing::debug!(%error, "cannot stop watching a connection");
        }
        let mut closed = Closed { requests: client.asked().collect(), unread: Vec::new(), lost: Vec::new() };
        if client.handed.is_empty() {
            return Some(closed);
        }
        let error = client.stream.take_error();
        let leaving = match client.leaving {
            Leaving::Unsuspicious => Leaving::of(error.as_ref(), client.is_draining()),
            known => known,
        };
        closed.lost = client.handed.lost(leaving, self.now);
        for body in client.output.failed_bodies() {
            closed.unread.extend(closed.lost.extract_if(.., |job| job.id == body.job()));
        }
        if let Some(relayed) = &client.about.relayed {
            closed.unread.iter().for_each(|job| relayed.remove(job));
            // The other jobs of an HTTP session return when both threads have dropped their list.
            closed.lost.clear();
        } else if !closed.lost.is_empty() {
            tracing::debug!(
                peer = client.about.peer,
                jobs = closed.lost.len(),
                "Jobs did not reach their worker"
            );
        }
        Some(closed)
    }
}
