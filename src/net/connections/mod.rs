//! Client connections: their sockets, their buffers, and the commands that concern only them.
//!
//! * `accept.rs`, `input.rs`, `output.rs` and `teardown.rs` handle the stages of a connection's life;
//! * `client.rs` holds the state of one connection, and `table.rs` finds it by its slot;
//! * `replies.rs` writes each reply into the output of its client, in the order of the requests;
//! * `commands.rs`, `transaction.rs` and `monitor.rs` implement CLIENT, MULTI, MONITOR and similar commands;
//! * `sentinel.rs`, `subscriptions.rs` and `addresses.rs` tell clients which node to use;
//! * `access.rs` knows who must log in;
//! * `limits.rs`, `unreachable.rs` and `pause.rs` close clients or make them wait;
//! * `unsaved.rs` turns success replies into errors when a disk write fails;
//! * `unconfirmed.rs` and `deliveries.rs` track the jobs that may not have reached their worker.
//!
//! This module does not run requests. Its methods return the next bytes to run, an [`Action`], or the IDs and jobs
//! that the caller must pass to the engine.

mod accept;
mod access;
mod addresses;
mod client;
mod commands;
mod deliveries;
mod dismissal;
mod fetched_queues;
mod input;
mod limits;
mod lingering;
mod monitor;
mod output;
mod pause;
mod purge_checks;
mod replies;
mod sentinel;
mod subscriptions;
mod table;
mod teardown;
mod transaction;
mod unconfirmed;
mod unreachable;
mod unsaved;

use std::collections::BTreeSet;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use super::log_limit::LogLimit;
use super::reactor::{Reactor, tokens};
use super::socket::listener::Listener;
use super::socket::stream::Stream;
use super::socket::tls::Acceptor;
use crate::acl::User;
use crate::admin::ClientFacts;
use crate::command::CommandSpec;
use crate::config::Configuration;
use crate::engine::{ClientId, Engine};
use crate::types::UnixMillis;
use client::{PendingReply, ReplyMode};
use table::ClientTable;

pub(super) use accept::is_other_machine;
pub(super) use addresses::Addresses;
pub(super) use client::{Client, Closing};
pub(super) use commands::BAD_NAME;
pub(super) use deliveries::Deliveries;
pub(super) use input::{Budget, RunOutcome};
pub(super) use limits::client_budget;
pub(super) use replies::Cause;
pub(super) use subscriptions::ONLY_SUBSCRIPTIONS;
pub(super) use transaction::QueuedCommand;

/// Owns all client connections. Each has a *slot*, its position in `clients`, by which the other fields refer to it.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    clients: ClientTable,
    /// The time of the current iteration.
    now: UnixMillis,

    // Sockets.
    listeners: accept::Listeners,
    /// The state shared by TLS connections, if TLS is enabled.
    tls: Option<Rc<Acceptor>>,
    /// The read buffer that all connections share: an idle connection holds none.
    scratch: Box<[u8]>,
    lingering: lingering::Lingering,

    // Work that is scheduled, or that waits for the disk.
    /// The slots to flush or close at the end of this iteration.
    dirty: Vec<u32>,
    /// The slots whose requests continue in the next iteration.
    resume: Vec<u32>,
    /// The slots whose output waits for the AOF or the node table.
    awaiting_aof: Vec<u32>,
    /// The replies that become errors if the node table cannot be saved.
    unsaved: Vec<unsaved::UnsavedReply>,
    awaiting_bodies: output::AwaitingBodies,

    // Rules that refuse clients, close them, or make them wait.
    access: access::Access,
    memory: limits::ClientMemory,
    pauses: pause::Pauses,
    next_idle_check: UnixMillis,
    checks: unreachable::Checks,
    dismissal: dismissal::Dismissal,
    log: LogLimit,

    // Clients that get messages without asking for each.
    /// The slots of MONITOR connections.
    monitors: Vec<u32>,
    /// The slots of the connections that have subscriptions.
    subscribers: BTreeSet<u32>,
    failover: sentinel::FailoverWatch,
}

/// What the event loop must do with a connection next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(in crate::net) enum Action {
    Wait,
    /// Run its requests.
    Serve,
    /// Close it, and tell the engine.
    Close,
}

const READ_BUFFER: usize = 64 * 1024;

/// Returns the slot of the connection that a request belongs to.
#[inline]
pub(in crate::net) fn slot_of(id: ClientId) -> u32 {
    id.connection()
}

impl Connections {
    pub(in crate::net) fn new(
        mut listeners: Vec<Listener>,
        tls: Option<Rc<Acceptor>>,
        config: &Configuration,
        reactor: &Reactor,
    ) -> io::Result<Connections> {
        for (offset, listener) in listeners.iter_mut().enumerate() {
            listener.register(reactor.registry(), tokens::listener(offset))?;
        }
        Ok(Connections {
            listeners: accept::Listeners::new(listeners, config),
            tls,
            scratch: vec![0; READ_BUFFER].into_boxed_slice(),
            now: reactor.now(),
            memory: limits::ClientMemory { used: 0, limit: client_budget(config) },
            ..Connections::default()
        })
    }

    /// Whether any client has unprocessed input, so that the next poll must not block.
    pub(in crate::net) fn has_work(&self) -> bool {
        !self.resume.is_empty() || self.tls.as_ref().is_some_and(|tls| tls.has_unread())
    }

    /// Returns when the connections next need attention, even without I/O. Time 0 means at once.
    pub(in crate::net) fn next_deadline(&self, config: &Configuration) -> Option<UnixMillis> {
        let over_budget = (self.memory.used > self.memory.limit).then_some(UnixMillis(0));
        [
            over_budget,
            self.pauses.paused_until,
            self.next_idle_check(config),
            self.checks.next_deadline(),
            self.next_renewal(),
            self.failover.next_deadline(),
            self.lingering.next_deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    pub(in crate::net) fn len(&self) -> usize {
        self.clients.len()
    }

    /// Adds a connection and returns its slot, which also serves as its poll token.
    pub(in crate::net) fn insert(&mut self, stream: Stream, peer: String, now: UnixMillis) -> u32 {
        self.clients.insert(stream, peer, now)
    }

    /// Moves the client's blocked ADDJOB, which waits for replicas, into its reply queue, so that its next request
    /// can run.
    fn pipeline_addjob(&mut self, slot: u32) {
        let id = self.clients.new_id(slot);
        let client = self.client_mut(slot);
        client.unblock();
        let pending = std::mem::replace(&mut client.id, id);
        client.awaiting.push_back(PendingReply { id: pending, reply: None });
    }

    pub(in crate::net) fn remove(&mut self, slot: u32) -> Option<Box<Client>> {
        self.end_subscriptions(slot);
        let client = self.clients.remove(slot)?;
        self.memory.used -= client.counted as u64;
        if client.is_monitor {
            self.monitors.retain(|monitor| *monitor != slot);
        }
        Some(client)
    }

    /// Makes the slots that were freed in this iteration available again. Call this at the end of the iteration.
    pub(in crate::net) fn recycle_slots(&mut self) {
        self.clients.recycle_slots();
    }

    /// Returns the memory use of all connections that counts towards `maxmemory-clients`.
    pub(in crate::net) fn held(&self) -> u64 {
        self.memory.used
    }

    /// Recounts the memory use of one connection.
    fn count_held(&mut self, slot: u32) {
        if let Some(client) = self.get_mut(slot) {
            let bytes = client.held_bytes();
            let before = std::mem::replace(&mut client.counted, bytes);
            self.memory.used = self.memory.used + bytes as u64 - before as u64;
        }
    }

    pub(in crate::net) fn get(&self, slot: u32) -> Option<&Client> {
        self.clients.get(slot)
    }

    pub(in crate::net) fn get_mut(&mut self, slot: u32) -> Option<&mut Client> {
        self.clients.get_mut(slot)
    }

    /// Returns the user as whom a client has logged in.
    pub(in crate::net) fn user(&self, id: ClientId) -> Option<&Arc<User>> {
        self.get(slot_of(id))?.details.user.as_ref()
    }

    /// Returns the client whose command is being run. Panics if the slot is empty, which cannot happen for such a
    /// client: connections are removed only at the end of an iteration.
    pub(in crate::net) fn client_mut(&mut self, slot: u32) -> &mut Client {
        self.get_mut(slot).expect("connections are closed only at the end of an iteration")
    }

    pub(in crate::net) fn iter(&self) -> impl Iterator<Item = (u32, &Client)> {
        self.clients.iter()
    }

    /// Returns all slots in use.
    pub(in crate::net) fn slots(&self) -> Vec<u32> {
        self.iter().map(|(slot, _)| slot).collect()
    }

    /// Schedules the client to be flushed, and closed if necessary, at the end of this iteration.
    pub(in crate::net) fn mark_dirty(&mut self, slot: u32) {
        if let Some(client) = self.get_mut(slot)
            && !client.dirty
        {
            client.dirty = true;
            self.dirty.push(slot);
        }
    }

    /// Schedules the client's requests to continue in the next iteration.
    pub(in crate::net) fn mark_resume(&mut self, slot: u32) {
        if let Some(client) = self.get_mut(slot)
            && !client.resuming
        {
            client.resuming = true;
            self.resume.push(slot);
        }
    }

    /// Schedules a connection to close at the end of this iteration, or once its output is written.
    pub(in crate::net) fn close(&mut self, slot: u32, closing: Closing) {
        if let Some(client) = self.get_mut(slot) {
            client.closing = client.closing.max(closing);
            self.mark_dirty(slot);
        }
    }

    pub(in crate::net) fn set_time(&mut self, now: UnixMillis) {
        self.now = now;
    }

    pub(in crate::net) fn now(&self) -> UnixMillis {
        self.now
    }

    /// Unblocks the client and returns its pending requests. The engine must cancel them, so that it delivers no
    /// more jobs to them.
    #[must_use]
    fn withdraw(&mut self, slot: u32) -> Vec<ClientId> {
        let client = self.client_mut(slot);
        let pending = client.pending_requests().collect();
        client.unblock();
        pending
    }

    /// Closes a connection that may run no more commands. Returns its pending requests, which the engine must
    /// cancel.
    #[must_use]
    pub(in crate::net) fn revoke(&mut self, slot: u32) -> Vec<ClientId> {
        self.monitors.retain(|monitor| *monitor != slot);
        self.end_subscriptions(slot);
        self.close(slot, Closing::AfterReply);
        let pending = self.withdraw(slot);
        // The cancelled adds get no reply, so the connection must not wait for one.
        self.client_mut(slot).awaiting.clear();
        pending
    }

    /// Whether a connection is open and still waits for the answer to this request.
    pub(in crate::net) fn still_waits(&self, slot: u32, id: ClientId) -> bool {
        self.get(slot)
            .is_some_and(|client| client.id == id && client.is_blocked() && client.closing == Closing::No)
    }

    /// Resumes a client after one of its commands has run outside the normal read loop, unless the command has
    /// blocked.
    pub(in crate::net) fn resume_if_answered(&mut self, slot: u32) {
        let client = self.client_mut(slot);
        if !client.is_blocked() {
            client.end_skip();
            self.mark_resume(slot);
        }
    }

    /// Returns the client statistics for INFO.
    pub(in crate::net) fn stats(&self, engine: &Engine, config: &Configuration) -> ClientFacts {
        let clients = || self.iter().map(|(_, client)| client);
        ClientFacts {
            connected: self.len() as u64,
            longest_output_list: clients().map(|client| client.output.blocks() as u64).max().unwrap_or(0),
            biggest_input_buf: clients().map(|client| client.input.capacity() as u64).max().unwrap_or(0),
            blocked: engine.blocked_count() as u64,
            maxclients: u64::from(config.maxclients),
            paused_ms: self.pauses.paused_until.map_or(0, |until| until.since(self.now).0),
        }
    }

    /// Finishes a command. An ADDJOB that waits for replicas does not block the ADDJOBs pipelined behind it, so
    /// that one connection can keep a cluster busy.
    #[inline]
    pub(in crate::net) fn end_command(&mut self, slot: u32) {
        let client = self.client_mut(slot);
        if !client.is_blocked() {
            client.end_skip();
        } else if client.last_command.is_some_and(CommandSpec::adds_a_job) && client.replies == ReplyMode::On
        {
            self.pipeline_addjob(slot);
        }
    }
}
