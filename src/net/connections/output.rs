//! Writes replies to their sockets, and keeps those that wait for the AOF or for a spilled body.
//!
//! A spilled body must be read before its reply can be written. At the end of each iteration, the event loop calls
//! `take_dirty`, and then `flush` for each slot.

use std::collections::BTreeSet;
use std::io;

use super::client::{Closing, OutputState};
use super::{Action, Connections};
use crate::admin::Traffic;
use crate::config::Configuration;
use crate::engine::HandedJob;
use crate::net::storage::{HeldReply, Storage};
use crate::types::{Millis, UnixMillis};

/// How often a job's lease is renewed while its reply waits for a spilled body.
const RENEWAL_PERIOD: Millis = Millis(100);
/// While the event loop sleeps, the AOF's writer thread sends held replies itself (`storage/aof/handover.rs`). It does so for
/// at most this many clients, and this many bytes of each. For more, one wake-up of the event loop costs little, and the next
/// write to the disk should not wait.
const MAX_HANDED_CLIENTS: usize = 4;
const MAX_HANDED_BYTES: usize = 4096;

/// The clients whose output waits for a spilled body.
#[derive(Debug, Default)]
pub(super) struct AwaitingBodies {
    slots: BTreeSet<u32>,
    /// When the leases of the jobs in that output are next renewed.
    renew_at: UnixMillis,
}

impl Connections {
    /// Takes the slots of the clients to flush or close. Each must be passed to [`Connections::flush`].
    pub(in crate::net) fn take_dirty(&mut self) -> Option<Vec<u32>> {
        (!self.dirty.is_empty()).then(|| std::mem::take(&mut self.dirty))
    }

    /// Writes as much output as the socket accepts, unless it waits for the AOF, and returns whether to close the
    /// client.
    pub(in crate::net) fn flush(
        &mut self,
        slot: u32,
        storage: &Storage,
        config: &Configuration,
        traffic: &mut Traffic,
    ) -> Action {
        let Some(client) = self.get_mut(slot) else { return Action::Wait };
        client.dirty = false;
        if client.is_subscriber() {
            client.send_events();
        }
        if self.is_held(slot, storage) {
            return Action::Wait;
        }
        let client = self.client_mut(slot);
        let result = if client.closing == Closing::Now { Ok(0) } else { client.flush() };
        // Update the memory that counts towards `maxmemory-clients`.
        if !client.output.is_empty() || client.counted > 0 {
            self.count_held(slot);
        }
        if !self.note_write(slot, result, config, traffic) {
            return Action::Close;
        }
        let client = self.client_mut(slot);
        let done = client.output.is_empty() && !client.stream.has_unsent();
        // The next spilled body in the output. If reading it has failed, the reply cannot be completed.
        let unread = client.output.next_spilled();
        if client.closing == Closing::Now || unread.is_some_and(|body| body.failure().is_some()) {
            Action::Close
        } else if client.closing == Closing::AfterReply && done && client.awaiting.is_empty() {
            self.drain(slot)
        } else if !done || client.over_soft_limit.is_some() {
            if unread.is_some() {
                self.await_body(slot);
            }
            self.check_output_limit(slot, config)
        } else {
            Action::Wait
        }
    }

    /// Records the result of writing to a client. Returns false if the connection is broken.
    #[inline]
    fn note_write(
        &mut self,
        slot: u32,
        result: io::Result<usize>,
        config: &Configuration,
        traffic: &mut Traffic,
    ) -> bool {
        let now = self.now;
        let client = self.client_mut(slot);
        match result {
            Ok(0) => {}
            Ok(written) => {
                client.delivered.wrote(written);
                client.last_interaction = now;
                traffic.count_output(written);
                if client.needs_check {
                    self.schedule_check(slot, config);
                }
            }
            Err(error) => {
                tracing::debug!(%error, peer = client.details.peer, "Writing to client");
                client.note_error(&error);
                return false;
            }
        }
        true
    }

    /// Copies all output that waits for the AOF, for the writer thread to send. Returns `None` if some of it needs the event
    /// loop.
    pub(in crate::net) fn copy_held(&self) -> Option<Vec<HeldReply>> {
        let copy = |&slot: &u32| {
            let client = self.get(slot).filter(|client| client.closing == Closing::No)?;
            let OutputState::Held(hold) = client.output_state else { return None };
            let bytes = client.output.as_slice().filter(|bytes| bytes.len() <= MAX_HANDED_BYTES)?;
            if !hold.awaits_only_records() {
                return None;
            }
            let socket = client.stream.duplicate().ok()?;
            Some(HeldReply { slot, socket, bytes: bytes.to_vec(), hold, sent: None })
        };
        let slots = &self.awaiting_aof;
        // A slot that was reused can be listed twice, and its output must be sent only once.
        let is_repeated = |at: usize| slots[..at].contains(&slots[at]);
        if slots.len() > MAX_HANDED_CLIENTS || (0..slots.len()).any(is_repeated) {
            return None;
        }
        slots.iter().map(copy).collect()
    }

    /// Records what the writer thread has sent of a client's output. [`Connections::release_held`] flushes the rest.
    pub(in crate::net) fn take_back(
        &mut self,
        reply: HeldReply,
        config: &Configuration,
        traffic: &mut Traffic,
    ) {
        let result = match reply.sent {
            Some(Ok(len)) => {
                self.client_mut(reply.slot).output.consume(len);
                Ok(len)
            }
            Some(Err(error))
                if !matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) =>
            {
                Err(error)
            }
            Some(Err(_)) | None => return,
        };
        if !self.note_write(reply.slot, result, config, traffic) {
            self.close(reply.slot, Closing::Now);
        }
    }

    /// Whether a client's output must wait for the AOF. If so, lists the client for [`Connections::release_held`].
    fn is_held(&mut self, slot: u32, storage: &Storage) -> bool {
        let Some(client) = self.get_mut(slot).filter(|client| client.closing != Closing::Now) else {
            return false;
        };
        let (OutputState::Unchecked(hold) | OutputState::Held(hold)) = client.output_state else {
            return false;
        };
        if storage.allows(hold) {
            client.output_state = OutputState::Open;
            return false;
        }
        // A client that was already `Held` is already in the list.
        if std::mem::replace(&mut client.output_state, OutputState::Held(hold)) != OutputState::Held(hold) {
            self.awaiting_aof.push(slot);
        }
        true
    }

    /// Whether some output waits for the AOF.
    pub(in crate::net) fn holds_output(&self) -> bool {
        !self.awaiting_aof.is_empty()
    }

    /// Schedules a flush for the clients whose AOF records have become durable.
    pub(in crate::net) fn release_held(&mut self, storage: &Storage) {
        let mut held = std::mem::take(&mut self.awaiting_aof);
        held.retain(|slot| {
            let Some(client) = self.get_mut(*slot) else { return false };
            let OutputState::Held(hold) = client.output_state else { return false };
            let is_allowed = storage.allows(hold);
            if is_allowed {
                client.output_state = OutputState::Unchecked(hold);
                self.mark_dirty(*slot);
            }
            !is_allowed
        });
        self.awaiting_aof = held;
    }

    /// Ends all waits for the AOF, because it was turned off. Unless `all_written`, closes the waiting clients
    /// without a reply.
    pub(in crate::net) fn end_holding(&mut self, all_written: bool) {
        for slot in [std::mem::take(&mut self.awaiting_aof), self.dirty.clone()].concat() {
            if let Some(client) = self.get_mut(slot)
                && let OutputState::Unchecked(_) | OutputState::Held(_) = client.output_state
            {
                client.output_state = OutputState::Open;
                if all_written { self.mark_dirty(slot) } else { self.close(slot, Closing::Now) }
            }
        }
    }

    /// Lists a client whose output waits for a spilled body, and starts the timer for renewing leases.
    fn await_body(&mut self, slot: u32) {
        if self.awaiting_bodies.slots.is_empty() && self.awaiting_bodies.renew_at <= self.now {
            self.awaiting_bodies.renew_at = self.now + RENEWAL_PERIOD;
        }
        self.awaiting_bodies.slots.insert(slot);
    }

    /// Schedules a flush for the clients that wait for a spilled body. Call this when disk reads have finished.
    pub(in crate::net) fn bodies_arrived(&mut self) {
        std::mem::take(&mut self.awaiting_bodies.slots).into_iter().for_each(|slot| self.mark_dirty(slot));
    }

    pub(super) fn next_renewal(&self) -> Option<UnixMillis> {
        (!self.awaiting_bodies.slots.is_empty()).then_some(self.awaiting_bodies.renew_at)
    }

    /// Returns the jobs whose replies wait for a spilled body, if their leases are due for renewal.
    pub(in crate::net) fn leases_to_renew(&mut self) -> Option<Vec<HandedJob>> {
        if self.next_renewal().is_none_or(|at| at > self.now) {
            return None;
        }
        self.awaiting_bodies.renew_at = self.now + RENEWAL_PERIOD;
        self.awaiting_bodies.slots.retain(|slot| self.clients.get(*slot).is_some());
        let clients = self.awaiting_bodies.slots.iter().filter_map(|slot| self.get(*slot));
        Some(
            clients
                .filter(|client| client.output.awaits_read())
                .flat_map(|client| client.delivered.unsent())
                .collect(),
        )
    }
}
