//! Client connections: their sockets, their buffers, and the commands that concern only them.
//!
//! * `accept.rs`, `input.rs`, `output.rs` and `teardown.rs` follow a connection through its life;
//! * `client.rs` is the state of one;
//! * `commands.rs`, `transaction.rs` and `monitor.rs` have CLIENT, MULTI, MONITOR and their like;
//! * `limits.rs` and `pause.rs` close clients or make them wait;
//! * `unsaved.rs` replaces the replies that a disk has made untrue;
//! * `handed.rs` and `deliveries.rs` track the jobs that may not have reached their worker.
//!
//! Nothing here runs a request. Methods return the next bytes to run, an [`Action`], or what the engine must be told.

mod accept;
mod client;
mod commands;
mod deliveries;
mod handed;
mod input;
mod limits;
mod monitor;
mod output;
mod pause;
mod teardown;
mod transaction;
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
use super::storage::Hold;
use crate::acl::User;
use crate::admin::ClientFacts;
use crate::command::internal::{CommandSpec, encode_reply};
use crate::command::reply::{self, ReplyContext, WorkerFacts};
use crate::config::Configuration;
use crate::engine::internal::{Effects, Engine, Reply};
use crate::engine::{ClientId, HandedJob, HelloNode, JobDetails, JobRow};
use crate::resp::{Output, Protocol, Value, write};
use crate::types::{NodeId, UnixMillis};
use client::{About, Awaited, InputState, ReplyMode};

pub(super) use client::{Client, Closing, MAX_NAME_LEN};
pub(super) use commands::BAD_NAME;
pub(super) use deliveries::Deliveries;
pub(super) use input::{Budget, Ran};
pub(super) use limits::client_budget;
pub(super) use transaction::QueuedCommand;

/// The owner of the client connections, which it keeps by slot.
///
/// The low bits of a [`ClientId`] are the slot. The rest is a number that was not used before, so that an ID is found at once
/// and never names two connections.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    listeners: Vec<Listener>,
    /// What clients of the Unix socket are called.
    unix_path: String,
    /// Listeners at which clients may be waiting although no more readiness will be reported.
    accept_again: Vec<usize>,
    /// What encrypted connections share, if they are served.
    tls: Option<Rc<Acceptor>>,
    /// The read buffer that all connections share: an idle connection holds none.
    scratch: Box<[u8]>,
    slots: Vec<Option<Box<Client>>>,
    free: Vec<u32>,
    /// Slots that were left in this turn. What the system reports about them may be about those who left, so
    /// nobody else gets them before the next turn.
    left: Vec<u32>,
    last_serial: u64,
    /// Numbers for the engine; see [`Connections::new_id`].
    last_id: u64,
    len: usize,
    /// What all connections held when that was last counted; the sum of [`Client::counted`].
    held: u64,
    /// Slots with output to flush, or to be closed, at the end of the turn.
    dirty: Vec<u32>,
    /// Slots with requests to go on with in the next turn.
    resume: Vec<u32>,
    /// The time of the turn at hand.
    now: UnixMillis,
    /// Slots whose output waits for the AOF or the node table.
    awaiting_aof: Vec<u32>,
    /// The replies that wait for the node table.
    unsaved: Vec<unsaved::UnsavedReply>,
    /// Slots whose output waits for a spilled body, and when the leases of their jobs are renewed.
    awaiting_bodies: BTreeSet<u32>,
    renew_at: UnixMillis,
    /// Whether a client that has not logged in may do nothing.
    demands_login: bool,
    /// Clients of other machines are refused, whatever `bind` says.
    is_local_only: bool,
    /// What all connections may hold together (`maxmemory-clients`).
    budget: u64,
    /// Requests about jobs and queues wait until then (CLIENT PAUSE).
    paused_until: Option<UnixMillis>,
    /// The start barrier was closed when it was last checked.
    is_barrier_closed: bool,
    next_idle_check: UnixMillis,
    log: LogLimit,
    /// Slots of MONITOR connections.
    monitors: Vec<u32>,
}

/// The step that a reply comes from.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::net) struct Cause {
    /// The slot whose request is being run. Other clients that get a reply must be resumed.
    pub(in crate::net) requester: Option<u32>,
    /// What the replies wait for.
    pub(in crate::net) hold: Hold,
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

const SLOT_BITS: u32 = 24;
const READ_BUFFER: usize = 64 * 1024;

/// The slot of the connection that a request belongs to.
#[inline]
pub(in crate::net) fn slot_of(id: ClientId) -> u32 {
    (id.0 & ((1 << SLOT_BITS) - 1)) as u32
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

    /// Whether something is left of what clients have sent.
    pub(in crate::net) fn has_work(&self) -> bool {
        !self.resume.is_empty() || self.tls.as_ref().is_some_and(|tls| tls.has_unread())
    }

    pub(in crate::net) fn next_deadline(&self, config: &Configuration) -> Option<UnixMillis> {
        let over_budget = (self.held > self.budget).then_some(UnixMillis(0));
        [over_budget, self.paused_until, self.next_idle_check(config), self.next_renewal()]
            .into_iter()
            .flatten()
            .min()
    }

    pub(in crate::net) fn len(&self) -> usize {
        self.len
    }

    /// Takes a connection in; the slot is its token.
    pub(in crate::net) fn insert(&mut self, stream: Stream, peer: String, now: UnixMillis) -> u32 {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() as u32 - 1
        });
        self.last_serial += 1;
        let id = self.new_id(slot);
        let about = About { serial: self.last_serial, peer, created: now, ..About::default() };
        self.slots[slot as usize] = Some(Box::new(Client::new(id, stream, about, now)));
        self.len += 1;
        slot
    }

    /// A name for a client, or for one more request of it. Numbers begin anew after 2⁴⁰ requests, when no request
    /// with the same number can be left.
    fn new_id(&mut self, slot: u32) -> ClientId {
        self.last_id += 1;
        ClientId(self.last_id << SLOT_BITS | u64::from(slot))
    }

    /// The client is adding a job whose copies are not there yet; its next request may be run all the same.
    fn await_answer(&mut self, slot: u32) {
        let id = self.new_id(slot);
        let client = self.acting(slot);
        client.unblock();
        let asked = std::mem::replace(&mut client.id, id);
        client.awaiting.push_back(Awaited { id: asked, reply: None });
    }

    pub(in crate::net) fn remove(&mut self, slot: u32) -> Option<Box<Client>> {
        let client = self.slots.get_mut(slot as usize)?.take()?;
        self.left.push(slot);
        self.len -= 1;
        self.held -= client.counted as u64;
        if client.is_monitor {
            self.monitors.retain(|monitor| *monitor != slot);
        }
        Some(client)
    }

    /// The turn is over: slots that were left in it may be used again.
    pub(in crate::net) fn recycle_slots(&mut self) {
        self.free.append(&mut self.left);
    }

    /// What clients make their connections hold: what they do not read, and what they have begun to send.
    pub(in crate::net) fn held(&self) -> u64 {
        self.held
    }

    /// Counts anew what a connection holds.
    fn count_held(&mut self, slot: u32) {
        if let Some(client) = self.get_mut(slot) {
            let now = client.held_bytes();
            let before = std::mem::replace(&mut client.counted, now);
            self.held = self.held + now as u64 - before as u64;
        }
    }

    pub(in crate::net) fn get(&self, slot: u32) -> Option<&Client> {
        self.slots.get(slot as usize)?.as_deref()
    }

    pub(in crate::net) fn get_mut(&mut self, slot: u32) -> Option<&mut Client> {
        self.slots.get_mut(slot as usize)?.as_deref_mut()
    }

    /// The user as whom a client has logged in.
    pub(in crate::net) fn user(&self, id: ClientId) -> Option<&Arc<User>> {
        self.get(slot_of(id))?.about.user.as_ref()
    }

    /// The client whose command is being run: it is there until the turn ends.
    pub(in crate::net) fn acting(&mut self, slot: u32) -> &mut Client {
        self.get_mut(slot).expect("connections are closed only at the end of a turn")
    }

    pub(in crate::net) fn iter(&self) -> impl Iterator<Item = (u32, &Client)> {
        self.slots.iter().enumerate().filter_map(|(slot, client)| Some((slot as u32, client.as_deref()?)))
    }

    /// All slots in use.
    pub(in crate::net) fn slots(&self) -> Vec<u32> {
        self.iter().map(|(slot, _)| slot).collect()
    }

    /// Sees to it that the client is flushed, and closed if it must be, at the end of the turn.
    pub(in crate::net) fn mark_dirty(&mut self, slot: u32) {
        if let Some(client) = self.get_mut(slot)
            && !client.dirty
        {
            client.dirty = true;
            self.dirty.push(slot);
        }
    }

    /// Sees to it that the client's requests are gone on with in the next turn.
    pub(in crate::net) fn mark_resume(&mut self, slot: u32) {
        if let Some(client) = self.get_mut(slot)
            && !client.resuming
        {
            client.resuming = true;
            self.resume.push(slot);
        }
    }

    /// Ends a connection at the end of the turn, or once its output is written.
    pub(in crate::net) fn close(&mut self, slot: u32, closing: Closing) {
        if let Some(client) = self.get_mut(slot) {
            client.closing = client.closing.max(closing);
            self.mark_dirty(slot);
        }
    }

    /// Writes the engine's reply to the client's output. `port` is what HELLO tells about this node.
    /// A reply for a connection that is gone has nowhere to go.
    pub(in crate::net) fn reply_from_engine(
        &mut self,
        id: ClientId,
        reply: &Reply,
        effects: &Effects,
        cause: Cause,
        port: u16,
    ) {
        if let Reply::JobAndWorker(job) = reply {
            return self.reply_with_worker(id, job, effects, cause);
        }
        self.answer(id, cause, |client| {
            let context = ReplyContext { protocol: client.protocol, local_ip: None, port };
            let wants_attempts = client.wants_attempts;
            move |output: &mut Output| match reply {
                Reply::Jobs { rows, with } if wants_attempts => {
                    reply::jobs_with_attempts(effects, *rows, *with, context.protocol, output)
                }
                _ => encode_reply(reply, effects, &context, output),
            }
        });
        if let Reply::Jobs { rows, .. } = reply {
            self.note_handed(id, effects.rows(*rows));
        }
    }

    /// Writes a job with the connection that has it, which the engine does not know.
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
        let own = Some(config.cluster_announce_hostname.as_str()).filter(|name| !name.is_empty());
        let hostname = |id: &NodeId| if id == me { own } else { members.hostname(id) };
        self.answer(id, cause, |client| {
            let mut nodes = nodes.to_vec();
            for node in nodes.iter_mut().filter(|_| matches!(client.stream, Stream::Tls(_))) {
                let port =
                    if node.id == *me { config.separate_tls_port() } else { members.tls_port(&node.id) };
                node.port = port.unwrap_or(node.port);
            }
            let (protocol, local_ip) = (client.protocol, client.stream.local_ip());
            let context = ReplyContext { protocol, local_ip, port: config.client_port() };
            move |output: &mut Output| {
                reply::hello(me, &nodes, &hostname, &context).encode(protocol, output.bytes_mut())
            }
        });
    }

    /// The connection that has a job.
    fn worker_of(&self, job: &JobDetails) -> Option<WorkerFacts> {
        let JobDetails { id, nacks, additional_deliveries, .. } = *job;
        let handed = HandedJob { id, nacks, additional_deliveries };
        let mut clients = self.iter().filter(|_| job.in_flight);
        clients.find_map(|(_, client)| {
            let since = client.handed.since(&handed)?;
            let About { peer, name, .. } = &*client.about;
            Some(WorkerFacts { address: peer.clone(), name: name.clone(), since })
        })
    }

    /// Notes which jobs GETJOB has handed to a client. QPEEK shows jobs as well, and hands over none.
    fn note_handed(&mut self, id: ClientId, rows: &[JobRow]) {
        let now = self.now;
        let Some(client) = self.get_mut(slot_of(id)) else { return };
        if client.last_command.is_some_and(CommandSpec::fetches_jobs) {
            client.handed.hand(rows, client.output.len(), now);
            if let Some(relayed) = &client.about.relayed {
                relayed.add(rows);
            }
        }
    }

    /// Answers the client's request in the engine with an error, because an effect before the reply failed.
    pub(in crate::net) fn reply_failure(&mut self, id: ClientId, text: &[u8], cause: Cause) {
        self.answer(id, cause, |_| |output: &mut Output| write::error(output.bytes_mut(), text));
    }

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
        if client.id != id {
            if client.answer_awaited(id, write) {
                let go_on = client.awaiting.is_empty() || client.input_state == InputState::BehindReplies;
                if go_on && Some(slot) != cause.requester {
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
        if was_blocked && Some(slot) != cause.requester {
            client.end_skip();
            self.mark_resume(slot);
        }
        self.mark_dirty(slot);
    }

    /// Writes a reply of the shell's own.
    pub(in crate::net) fn reply(&mut self, slot: u32, value: Value) {
        self.reply_with(slot, |protocol, out| value.encode(protocol, out));
    }

    /// The same for a reply that is encoded straight into the output.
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
        let client = self.acting(slot);
        if client.replies == ReplyMode::On {
            client.answer_in_order(|output| write::error(output.bytes_mut(), text));
        }
        self.mark_dirty(slot);
    }

    /// Stops waiting for the client's requests. The engine must be told, so that it hands nothing more to them.
    #[must_use]
    fn withdraw(&mut self, slot: u32) -> Vec<ClientId> {
        let client = self.acting(slot);
        let asked = client.asked().collect();
        client.unblock();
        asked
    }

    /// Ends a connection that has lost its permissions. Returns the requests that it withdraws.
    #[must_use]
    pub(in crate::net) fn revoke(&mut self, slot: u32) -> Vec<ClientId> {
        self.monitors.retain(|monitor| *monitor != slot);
        self.close(slot, Closing::AfterReply);
        self.withdraw(slot)
    }

    pub(in crate::net) fn set_demands_login(&mut self, demands_login: bool) {
        self.demands_login = demands_login;
    }

    pub(in crate::net) fn set_local_only(&mut self, is_local_only: bool) {
        self.is_local_only = is_local_only;
    }

    /// Whether a client has yet to log in.
    pub(in crate::net) fn is_anonymous(&self, slot: u32) -> bool {
        self.demands_login
            && self.get(slot).is_some_and(|client| !client.authenticated && client.user().is_none())
    }

    /// The users of the connections other than this one.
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

    /// A command has run outside the reading of its connection, which goes on unless the command waits.
    pub(in crate::net) fn resume_if_answered(&mut self, slot: u32) {
        let client = self.acting(slot);
        if !client.is_blocked() {
            client.end_skip();
            self.mark_resume(slot);
        }
    }

    /// What INFO tells.
    pub(in crate::net) fn facts(&self, engine: &Engine, config: &Configuration) -> ClientFacts {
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

    /// A command has run. Pipelined ADDJOBs need not wait for its replicas, so that one connection can keep a cluster busy.
    #[inline]
    pub(in crate::net) fn end_command(&mut self, slot: u32) {
        let client = self.acting(slot);
        if !client.is_blocked() {
            client.end_skip();
        } else if client.last_command.is_some_and(CommandSpec::adds_a_job) && client.replies == ReplyMode::On
        {
            self.await_answer(slot);
        }
    }
}
