//! Closes client connections, and determines which delivered jobs never reached the worker and must be requeued.
//!
//! A delivery is *unconfirmed* until the worker is known to have received the reply (`unconfirmed.rs`). A spilled
//! body is read only when its reply is written.

use std::net::Shutdown;

use mio::Registry;

use super::client::OutputState;
use super::unconfirmed::Disconnect;
use super::{Action, Client, Connections};
use crate::engine::{ClientId, HandedJob};

/// What the engine must learn about a closed connection.
pub(in crate::net) struct Closed {
    pub(in crate::net) client: ClientId,
    /// The client's unanswered requests.
    pub(in crate::net) requests: Vec<ClientId>,
    /// The jobs that did not reach the client because their spilled bodies could not be read.
    pub(in crate::net) unread: Vec<HandedJob>,
    /// The other jobs that did not reach the client.
    pub(in crate::net) lost: Vec<HandedJob>,
    /// The recent deliveries, whose leases may still run. An HTTP session has none, because its end is no sign of a crash.
    pub(in crate::net) delivered: Vec<HandedJob>,
}

impl Connections {
    /// Decides when to close a connection whose output is fully written.
    ///
    /// A client that has closed its sending side may have exited. If it has unconfirmed deliveries, the socket
    /// stays open until its machine has accepted or refused the bytes, which shows whether the jobs must be
    /// requeued.
    pub(super) fn drain(&mut self, slot: u32) -> Action {
        let client = self.client_mut(slot);
        if client.delivered.is_empty() || !client.read_closed || !client.stream.is_connected() {
            return Action::Close;
        }
        // Shut down the sending side on the first call only.
        if std::mem::replace(&mut client.output_state, OutputState::Draining) != OutputState::Draining
            && let Err(error) = client.stream.shutdown(Shutdown::Write)
        {
            client.note_error(&error);
            return Action::Close;
        }
        Action::Wait
    }

    /// Closes a connection immediately, discarding its pending input and output. That of a dismissed client may linger.
    pub(in crate::net) fn close_now(&mut self, slot: u32, registry: &Registry) -> Option<Closed> {
        let mut client = self.remove(slot)?;
        tracing::debug!(peer = client.details.peer, "Client closed connection");
        if let Err(error) = client.stream.deregister(registry) {
            tracing::debug!(%error, "cannot stop watching a connection");
        }
        let closed = self.closed(&mut client);
        if client.details.is_dismissed && client.output.is_empty() {
            self.lingering.add(client, self.now, &mut self.scratch);
        }
        Some(closed)
    }

    /// Returns the requests and jobs that a closed connection leaves behind.
    fn closed(&self, client: &mut Client) -> Closed {
        let mut closed = Closed {
            client: client.id,
            requests: client.pending_requests().collect(),
            unread: Vec::new(),
            lost: Vec::new(),
            delivered: Vec::new(),
        };
        if client.details.relayed.is_none() {
            closed.delivered.extend(client.delivered.latest_first().map(|(job, _)| job));
        }
        if client.delivered.is_empty() {
            return closed;
        }
        let error = client.stream.take_error();
        // If no read or write has failed, the socket's pending error may still show how the client left.
        let disconnect = match client.disconnect {
            Disconnect::Normal => Disconnect::of(error.as_ref(), client.is_draining()),
            known => known,
        };
        closed.lost = std::mem::take(&mut client.delivered).lost(disconnect, self.now);
        for body in client.output.failed_bodies() {
            closed.unread.extend(closed.lost.extract_if(.., |job| job.id == body.job()));
        }
        if let Some(relayed) = &client.details.relayed {
            closed.unread.iter().for_each(|job| relayed.remove(job));
            // The other jobs of an HTTP session are requeued when both threads have dropped the shared
            // `Deliveries`.
            closed.lost.clear();
        } else if !closed.lost.is_empty() {
            tracing::debug!(
                peer = client.details.peer,
                jobs = closed.lost.len(),
                "Jobs did not reach their worker"
            );
        }
        closed
    }
}
