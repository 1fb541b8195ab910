//! Client connections: their sockets, their buffers, and the commands that concern only them.
//!
//! * `accept.rs`, `input.rs`, `output.rs` and `teardown.rs` handle the stages of a connection's life;
//! * `client.rs` holds the state of one connection;
//! * `commands.rs`, `transaction.rs` and `monitor.rs` implement CLIENT, MULTI, MONITOR and similar commands;
//! * `sentinel.rs`, `subscriptions.rs` and `addresses.rs` tell clients which node to use;
//! * `limits.rs`, `unreachable.rs` and `pause.rs` close clients or make them wait;
//! * `unsaved.rs` turns success replies into errors when a disk write fails;
//! * `unconfirmed.rs` and `deliveries.rs` track the jobs that may not have reached their worker.
//!
//! This module does not run requests. Its methods return the next bytes to run, an [`Action`], or the IDs and jobs
//! that the caller must pass to the engine.

mod accept;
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
mod sentinel;
mod subscriptions;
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
use super::peers::Members;
use super::reactor::{Reactor, tokens};
use super::socket::listener::Listener;
use super::socket::stream::Stream;
use super::socket::tls::Acceptor;
use super::storage::OutputHold;
use crate::acl::User;
use crate::admin::ClientFacts;
use crate::command::reply::{self, ReplyContext, WorkerFacts};
use crate::command::{CommandSpec, encode_reply};
use crate::config::Configuration;
use crate::engine::{
    ClientId, Effects, Engine, HandedJob, HelloNode, JobDetails, JobRow, Reply, StatusReport,
};
use crate::resp::{Output, Protocol, Value, write};
use crate::types::{NodeId, UnixMillis};
use client::{ClientDetails, InputState, PendingReply, ReplyMode};

pub(super) use accept::is_other_machine;
pub(super) use addresses::Addresses;
pub(super) use client::{Client, Closing};
pub(super) use commands::BAD_NAME;
pub(super) use deliveries::Deliveries;
pub(super) use input::{Budget, RunOutcome};
pub(super) use limits::client_budget;
pub(super) use subscriptions::ONLY_SUBSCRIPTIONS;
pub(super) use transaction::QueuedCommand;

/// Owns all client connections, indexed by slot.
///
/// The low bits of a [`ClientId`] are the slot, so a lookup is O(1). The high bits come from a counter, so an ID
/// never refers to a later connection in the same slot.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    listeners: Vec<Listener>,
    /// The path that is shown as the address of Unix socket clients.
    unix_path: String,
    /// The listeners that may have pending connections for which no further readiness event will come.
    accept_again: Vec<usize>,
    /// The state shared by TLS connections, if TLS is enabled.
    tls: Option<Rc<Acceptor>>,
    /// The read buffer that all connections share: an idle connection holds none.
    scratch: Box<[u8]>,
    slots: Vec<Option<Box<Client>>>,
    free: Vec<u32>,
    /// The slots freed in this event-loop iteration. They are not reused before the next one, since pending
    /// readiness events may still refer to the closed connections.
    freed: Vec<u32>,
    /// The counter for the numbers that CLIENT ID shows.
    last_serial: u64,
    /// The counter for [`Connections::new_id`].
    last_id: u64,
    len: usize,
    /// The memory use of all connections: the sum of [`Client::counted`].
    held: u64,
    /// The slots to flush or close at the end of this iteration.
    dirty: Vec<u32>,
    /// The slots whose requests continue in the next iteration.
    resume: Vec<u32>,
    /// The time of the current iteration.
    now: UnixMillis,
    /// Slots whose output waits for the AOF or the node table.
    awaiting_aof: Vec<u32>,
    /// The replies that wait for the node table.
    unsaved: Vec<unsaved::UnsavedReply>,
    /// The slots whose output waits for a spilled body. `renew_at` is when their jobs' leases are next renewed.
    awaiting_bodies: BTreeSet<u32>,
    renew_at: UnixMillis,
    lingering: lingering::Lingering,
    /// Whether clients must log in before they run commands.
    demands_login: bool,
    /// Whether remote clients are refused, regardless of `bind`.
    is_local_only: bool,
    /// The limit for `held` (`maxmemory-clients`).
    budget: u64,
    /// The end of CLIENT PAUSE, until which job and queue commands wait.
    paused_until: Option<UnixMillis>,
    /// Whether the start barrier was closed when it was last checked (see `pause.rs`).
    is_barrier_closed: bool,
    next_idle_check: UnixMillis,
    checks: unreachable::Checks,
    log: LogLimit,
    /// Slots of MONITOR connections.
    monitors: Vec<u32>,
    /// Slots of the connections that have subscriptions.
    subscribers: BTreeSet<u32>,
    failover: sentinel::FailoverWatch,
    dismissal: dismissal::Dismissal,
}

/// Describes the engine step that produced a reply.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::net) struct Cause {
    /// The slot whose request is being run. Other clients that get a reply must be resumed.
    pub(in crate::net) requester: Option<u32>,
    /// The disk writes that the step's replies must wait for.
    pub(in crate::net) hold: OutputHold,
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
            listeners,
            unix_path: config.unixsocket.as_ref().map(|path| path.display().to_string()).unwrap_or_default(),
            tls,
            scratch: vec![0; READ_BUFFER].into_boxed_slice(),
            now: reactor.now(),
            budget: client_budget(config),
            ..Connections::default()
        })
    }

    /// Whether any client has unprocessed input, so that the next poll must not block.
    pub(in crate::net) fn has_work(&self) -> bool {
        !self.resume.is_empty() || self.tls.as_ref().is_some_and(|tls| tls.has_unread())
    }

    /// Returns when the connections next need attention, even without I/O. Time 0 means at once.
    pub(in crate::net) fn next_deadline(&self, config: &Configuration) -> Option<UnixMillis> {
        let over_budget = (self.held > self.budget).then_some(UnixMillis(0));
        [
            over_budget,
            self.paused_until,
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
        self.len
    }

    /// Adds a connection and returns its slot, which also serves as its poll token.
    pub(in crate::net) fn insert(&mut self, stream: Stream, peer: String, now: UnixMillis) -> u32 {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() as u32 - 1
        });
        self.last_serial += 1;
        let id = self.new_id(slot);
        let details =
            ClientDetails { serial: self.last_serial, peer, created: now, ..ClientDetails::default() };
        self.slots[slot as usize] = Some(Box::new(Client::new(id, stream, details, now)));
        self.len += 1;
        slot
    }

    /// Returns a new ID for a client, or for its next pipelined request. The counter wraps after 2⁴⁰ IDs, by which
    /// time no request with the same ID can still be pending.
    fn new_id(&mut self, slot: u32) -> ClientId {
        self.last_id += 1;
        ClientId(self.last_id << ClientId::CONNECTION_BITS | u64::from(slot))
    }

    /// Moves the client's blocked ADDJOB, which waits for replicas, into its reply queue, so that its next request
    /// can run.
    fn pipeline_addjob(&mut self, slot: u32) {
        let id = self.new_id(slot);
        let client = self.client_mut(slot);
        client.unblock();
        let pending = std::mem::replace(&mut client.id, id);
        client.awaiting.push_back(PendingReply { id: pending, reply: None });
    }

    pub(in crate::net) fn remove(&mut self, slot: u32) -> Option<Box<Client>> {
        self.end_subscriptions(slot);
        let client = self.slots.get_mut(slot as usize)?.take()?;
        self.freed.push(slot);
        self.len -= 1;
        self.held -= client.counted as u64;
        if client.is_monitor {
            self.monitors.retain(|monitor| *monitor != slot);
        }
        Some(client)
    }

    /// Makes the slots that were freed in this iteration available again. Call this at the end of the iteration.
    pub(in crate::net) fn recycle_slots(&mut self) {
        self.free.append(&mut self.freed);
    }

    /// Returns the memory use of all connections that counts towards `maxmemory-clients`.
    pub(in crate::net) fn held(&self) -> u64 {
        self.held
    }

    /// Recounts the memory use of one connection.
    fn count_held(&mut self, slot: u32) {
        if let Some(client) = self.get_mut(slot) {
            let bytes = client.held_bytes();
            let before = std::mem::replace(&mut client.counted, bytes);
            self.held = self.held + bytes as u64 - before as u64;
        }
    }

    pub(in crate::net) fn get(&self, slot: u32) -> Option<&Client> {
        self.slots.get(slot as usize)?.as_deref()
    }

    pub(in crate::net) fn get_mut(&mut self, slot: u32) -> Option<&mut Client> {
        self.slots.get_mut(slot as usize)?.as_deref_mut()
    }

    /// Returns the user as whom a client has logged in.
    pub(in crate::net) fn user(&self, id: ClientId) -> Option<&Arc<User>> {
        self.get(slot_of(id))?.details.user.as_ref()
    }

    /// Returns the client whose command is being run. Panics if the slot is empty, which cannot happen for such a
    /// client: connections are removed only at the end of an iteration.
    pub(in crate::net) fn client_mut(&mut self, slot: u32) -> &mut Client {
        self.get_mut(slot).expect("connections are closed only at the end of a turn")
    }

    pub(in crate::net) fn iter(&self) -> impl Iterator<Item = (u32, &Client)> {
        self.slots.iter().enumerate().filter_map(|(slot, client)| Some((slot as u32, client.as_deref()?)))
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

    /// Encodes the engine's reply into the client's output, or drops it if the connection is gone. `port` is this
    /// node's port for HELLO.
    pub(in crate::net) fn reply_from_engine(
        &mut self,
        id: ClientId,
        reply: &Reply,
        effects: &Effects,
        cause: Cause,
        port: u16,
    ) {
        match reply {
            Reply::JobAndWorker(job) => return self.reply_with_worker(id, job, effects, cause),
            Reply::Status(report) => return self.reply_with_status(id, report, effects, cause),
            _ => {}
        }
        self.answer(id, cause, |client| {
            let context = ReplyContext { protocol: client.protocol, local_ip: None, port };
            move |output: &mut Output| encode_reply(reply, effects, &context, output)
        });
        match reply {
            Reply::Jobs { rows, .. } => self.record_deliveries(id, effects.rows(*rows)),
            Reply::Refused(_) => self.note_refusal(slot_of(id)),
            _ => {}
        }
    }

    /// Writes a job's details together with the connection of its worker, which the engine does not know.
    #[cold]
    fn reply_with_worker(&mut self, id: ClientId, job: &JobDetails, effects: &Effects, cause: Cause) {
        let worker = self.worker_of(job);
        self.answer(id, cause, |client| {
            let protocol = client.protocol;
            move |output: &mut Output| {
                reply::job_and_worker_with(job, worker.as_ref(), effects, protocol, output)
            }
        });
    }

    /// Writes the reply to SHOW … GLOBAL, with the job's worker if that uses this node.
    #[cold]
    fn reply_with_status(&mut self, id: ClientId, report: &StatusReport, effects: &Effects, cause: Cause) {
        let worker =
            report.worker.clone().or_else(|| report.with_worker.then(|| self.worker_of(&report.job))?);
        self.answer(id, cause, |client| {
            let protocol = client.protocol;
            move |output: &mut Output| reply::status_with(report, worker.as_ref(), effects, protocol, output)
        });
    }

    /// Writes the reply to HELLO, with the host names that nodes announce, and for a TLS client with their TLS ports.
    #[cold]
    pub(in crate::net) fn reply_hello(
        &mut self,
        id: ClientId,
        (me, nodes): (&NodeId, &[HelloNode]),
        members: &Members,
        config: &Configuration,
        cause: Cause,
    ) {
        let addresses = Addresses { me: *me, members, config };
        if let Some(client) = self.get_mut(slot_of(id)) {
            client.details.knows_nodes = true;
        }
        self.answer(id, cause, |client| {
            let (hello, protocol) =
                (reply::hello(me, nodes, |node| addresses.of(node, client)), client.protocol);
            move |output: &mut Output| hello.encode(protocol, output.bytes_mut())
        });
    }

    /// Finds the connection to which an in-flight job was delivered.
    fn worker_of(&self, job: &JobDetails) -> Option<WorkerFacts> {
        let JobDetails { id, nacks, additional_deliveries, .. } = *job;
        job.in_flight.then(|| self.worker_with(HandedJob { id, nacks, additional_deliveries }))?
    }

    /// Finds the connection that has got this delivery of a job.
    pub(in crate::net) fn worker_with(&self, delivered: HandedJob) -> Option<WorkerFacts> {
        self.iter().find_map(|(_, client)| {
            let since = client.delivered.since(&delivered)?;
            let ClientDetails { peer, name, .. } = &*client.details;
            Some(WorkerFacts { address: peer.clone(), name: name.clone(), since })
        })
    }

    /// Records the jobs that GETJOB has delivered to a client. Ignores other replies with jobs, such as QPEEK's.
    fn record_deliveries(&mut self, id: ClientId, rows: &[JobRow]) {
        let now = self.now;
        let Some(client) = self.get_mut(slot_of(id)) else { return };
        if client.last_command.is_some_and(CommandSpec::fetches_jobs) {
            client.delivered.record(rows, client.output.len(), now);
            if let Some(relayed) = &client.details.relayed {
                relayed.add(rows);
            }
        }
    }

    /// Sends an error in place of the engine's reply, because an effect that preceded the reply has failed.
    pub(in crate::net) fn reply_failure(&mut self, id: ClientId, text: &[u8], cause: Cause) {
        self.answer(id, cause, |_| |output: &mut Output| write::error(output.bytes_mut(), text));
        self.note_refusal(slot_of(id));
    }

    /// Writes the reply to request `id` in request order, and resumes the client if it was waiting for it and has
    /// more to run. `writer` looks at the client, and returns the function that encodes the reply.
    #[inline]
    fn answer<W: FnOnce(&mut Output)>(
        &mut self,
        id: ClientId,
        cause: Cause,
        writer: impl FnOnce(&Client) -> W,
    ) {
        let slot = slot_of(id);
        let Some(client) = self.get_mut(slot) else { return };
        client.output_state.wait_for(cause.hold);
        let write = writer(client);
        // Another ID belongs to a pipelined ADDJOB, or to an earlier connection in this slot.
        if client.id != id {
            if client.answer_awaited(id, write) {
                let should_resume =
                    client.awaiting.is_empty() || client.input_state == InputState::BehindReplies;
                if should_resume && Some(slot) != cause.requester && !client.is_idle() {
                    self.mark_resume(slot);
                }
                self.mark_dirty(slot);
            }
            return;
        }
        let was_blocked = client.unblock();
        if client.replies == ReplyMode::On {
            client.answer_in_order(write);
        }
        // The requester is still running, so it needs no resuming, and `end_command` calls `end_skip` for it.
        if was_blocked && Some(slot) != cause.requester {
            client.end_skip();
            if !client.is_idle() {
                self.mark_resume(slot);
            }
        }
        self.mark_dirty(slot);
    }

    /// Writes a reply that the network layer has produced without the engine.
    pub(in crate::net) fn reply(&mut self, slot: u32, value: Value) {
        self.reply_with(slot, |protocol, out| value.encode(protocol, out));
    }

    /// Writes a reply by letting `encode` append it directly to the output.
    pub(in crate::net) fn reply_with(&mut self, slot: u32, encode: impl FnOnce(Protocol, &mut Vec<u8>)) {
        if let Some(client) = self.get_mut(slot) {
            if client.replies == ReplyMode::On {
                encode(client.protocol, client.output.bytes_mut());
            }
            self.mark_dirty(slot);
        }
    }

    pub(in crate::net) fn set_time(&mut self, now: UnixMillis) {
        self.now = now;
    }

    pub(in crate::net) fn now(&self) -> UnixMillis {
        self.now
    }

    pub(in crate::net) fn reply_ok(&mut self, slot: u32) {
        self.reply(slot, Value::ok());
    }

    /// Answers with an error; the text begins with its code.
    pub(in crate::net) fn refuse(&mut self, slot: u32, text: &[u8]) {
        let client = self.client_mut(slot);
        if client.replies == ReplyMode::On {
            client.answer_in_order(|output| write::error(output.bytes_mut(), text));
        }
        self.note_refusal(slot);
        self.mark_dirty(slot);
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

    pub(in crate::net) fn set_demands_login(&mut self, demands_login: bool) {
        self.demands_login = demands_login;
    }

    /// Whether protected mode is in force because nothing restricts access: no password, user or specific `bind`.
    pub(in crate::net) fn is_protected(&self, config: &Configuration) -> bool {
        !self.demands_login && config.refuses_other_machines()
    }

    pub(in crate::net) fn is_http_protected(&self, config: &Configuration) -> bool {
        !self.demands_login && config.refuses_other_machines_over_http()
    }

    pub(in crate::net) fn set_local_only(&mut self, is_local_only: bool) {
        self.is_local_only = is_local_only;
    }

    /// Whether a client has yet to log in.
    pub(in crate::net) fn is_anonymous(&self, slot: u32) -> bool {
        self.demands_login
            && self.get(slot).is_some_and(|client| !client.authenticated && client.user().is_none())
    }

    /// Returns the users of all connections except the one in `slot` and those that are about to be closed.
    pub(in crate::net) fn other_users(&self, slot: u32) -> impl Iterator<Item = &Arc<User>> {
        let others =
            self.iter().filter(move |(other, client)| *other != slot && client.closing != Closing::Now);
        others.filter_map(|(_, client)| client.user())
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
            paused_ms: self.paused_until.map_or(0, |until| until.since(self.now).0),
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
