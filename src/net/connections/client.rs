//! The state of one client connection: its socket, its unprocessed input, its pending output and its login.
//!
//! The engine knows each request by a `ClientId`. A client is blocked while the engine has not answered its request. An
//! ADDJOB that waits for replicas is the exception: it moves to `awaiting`, and further ADDJOBs can run.

use std::collections::VecDeque;
use std::io::{self, IoSlice, Read as _, Write as _};
use std::sync::Arc;

use super::deliveries::Deliveries;
use super::fetched_queues::FetchedQueues;
use super::subscriptions::Subscriptions;
use super::unconfirmed::{Disconnect, RecentDeliveries};
use crate::acl::User;
use crate::command::CommandSpec;
use crate::engine::{ClientId, HandedJob, Request};
use crate::net::socket::stream::{ReadEnd, Stream};
use crate::net::storage::OutputHold;
use crate::resp::{Output, Protocol, RequestReader};
use crate::types::UnixMillis;

/// A client connection.
#[derive(Debug)]
pub(crate) struct Client {
    /// The ID for the current request. It changes whenever an ADDJOB moves to `awaiting`.
    pub(super) id: ClientId,
    pub(super) stream: Stream,
    pub(super) reader: RequestReader,
    /// Received bytes that have not been run yet, starting at a request boundary. Empty when the client is idle.
    pub(super) input: Vec<u8>,
    pub(super) output: Output,
    pub(super) protocol: Protocol,
    pub(super) replies: ReplyMode,
    pub(super) closing: Closing,
    /// Whether the client may run every command, because it gave the password or its user is unrestricted. Only
    /// consulted while a password or users are configured.
    pub(super) authenticated: bool,
    pub(super) input_state: InputState,
    /// The reply queue for pipelined ADDJOBs: those that the engine has not answered, and later replies that must
    /// wait behind them to keep the order. The first entry is always unanswered.
    pub(super) awaiting: VecDeque<PendingReply>,
    pub(super) is_monitor: bool,
    /// Whether the socket may have unread bytes. Readiness is edge-triggered, so it will not be reported again.
    pub(super) readable: bool,
    /// Whether the client has closed its sending side.
    pub(super) read_closed: bool,
    /// Whether the last read ended inside a large argument, in which case the next request is probably large too.
    pub(super) sends_large_args: bool,
    /// Whether the client has added a job with a key, which it can resend safely.
    pub(in crate::net) has_sent_key: bool,
    /// The jobs recently delivered to the client, which may not have reached it yet.
    pub(super) delivered: RecentDeliveries,
    /// How the client disconnected, as far as a socket error has shown.
    pub(super) disconnect: Disconnect,
    /// The client's memory use when it was last counted towards `maxmemory-clients`.
    pub(super) counted: usize,
    pub(super) output_state: OutputState,
    /// Whether the client is in the list to flush at the end of this event-loop iteration.
    pub(super) dirty: bool,
    /// Whether the client is in the list to continue reading in the next iteration.
    pub(super) resuming: bool,
    /// Whether the next write must schedule a check that its bytes are acknowledged (`unreachable.rs`).
    pub(super) needs_check: bool,
    pub(super) last_interaction: UnixMillis,
    /// Since when its output has been over the soft limit.
    pub(super) over_soft_limit: Option<UnixMillis>,
    pub(super) last_command: Option<&'static CommandSpec>,
    pub(super) details: Box<ClientDetails>,
}

/// The rarely used state of a client, boxed to keep [`Client`] small.
#[derive(Debug, Default)]
pub(crate) struct ClientDetails {
    /// The number that CLIENT ID shows. Unlike `Client::id`, it never changes.
    pub(super) serial: u64,
    pub(super) peer: String,
    pub(super) created: UnixMillis,
    pub(super) name: Vec<u8>,
    pub(super) lib_name: Vec<u8>,
    pub(super) lib_ver: Vec<u8>,
    /// The user who has logged in.
    pub(super) user: Option<Arc<User>>,
    /// Whether the login came while the AOF was loading, and so was checked against users that may be out of date.
    pub(super) is_login_provisional: bool,
    pub(super) has_sent_cluster: bool,
    /// Whether it has asked for the list of nodes, with HELLO without arguments. No Redis library does.
    pub(super) knows_nodes: bool,
    /// Whether it has got an error since this node began to disconnect its clients (`dismissal.rs`).
    pub(super) was_refused: bool,
    /// Whether the server closes the connection so that the client moves to another node (`lingering.rs`).
    pub(super) is_dismissed: bool,
    /// The queues of its last GETJOB, recorded while the dashboard is on.
    pub(super) fetched_queues: FetchedQueues,
    /// The latest deliveries whose leases the client has renewed. Empty unless the dashboard is on.
    pub(super) renewals: VecDeque<HandedJob>,
    pub(super) subscriptions: Option<Box<Subscriptions>>,
    pub(super) transaction: Option<Transaction>,
    /// The remaining commands of a running EXEC, kept while its current command is blocked.
    pub(super) executing: VecDeque<(&'static CommandSpec, Vec<Vec<u8>>)>,
    /// The size in bytes of that transaction when EXEC began.
    pub(super) executing_bytes: usize,
    pub(super) purge_checks: Option<Box<super::purge_checks::PurgeChecks>>,
    /// Whether the replies of the running EXEC have exceeded the limit, so that the connection is closed when it
    /// ends.
    pub(super) has_lost_replies: bool,
    /// For an HTTP session: the jobs that have yet to reach the HTTP client.
    pub(super) relayed: Option<Arc<Deliveries>>,
}

/// Commands between MULTI and EXEC.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    pub(super) commands: Vec<(&'static CommandSpec, Vec<Vec<u8>>)>,
    /// The total size of the commands, which is limited.
    pub(super) bytes: usize,
    /// Whether a command was refused, in which case EXEC runs none of them.
    pub(super) failed: bool,
}

/// An entry in a client's reply queue.
#[derive(Debug)]
pub(crate) struct PendingReply {
    /// The ID under which the engine knows the request.
    pub(super) id: ClientId,
    /// The encoded reply, once it is available.
    pub(super) reply: Option<Vec<u8>>,
}

/// Whether replies are sent (CLIENT REPLY).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ReplyMode {
    #[default]
    On,
    Off,
    /// Suppress the replies to the current command and to the next one.
    SkipNext,
    /// Suppress the reply to the current command.
    Skip,
}

/// What a connection's next request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InputState {
    /// Nothing: the request runs as soon as it is complete and the connection has budget left.
    Ready,
    /// The reply to the previous request.
    Blocked,
    /// The checks that precede the commands of EXEC. Unlike a blocked request, the transaction runs even if the input ends.
    BeforeExec,
    /// The replies to earlier pipelined ADDJOBs.
    BehindReplies,
    /// The end of CLIENT PAUSE, the node catching up with its peers after a start, or bodies that must first move to
    /// disk.
    Paused,
}

/// What a connection's output waits for. Replies are sent in order, so the whole output waits for the latest
/// [`OutputHold`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutputState {
    /// Nothing: output is written as fast as the socket accepts it.
    Open,
    /// The output depends on disk writes, and the next flush checks whether they are durable.
    Unchecked(OutputHold),
    /// The disk writes were not durable yet. The client is in the list of clients that wait for the disk.
    Held(OutputHold),
    /// All output is written. The socket stays open until the client's machine has accepted or refused the bytes.
    Draining,
}

impl OutputState {
    /// Makes the output wait for `hold` too. Call this when adding a reply that depends on it.
    #[inline]
    pub(super) fn wait_for(&mut self, hold: OutputHold) {
        match self {
            OutputState::Open if !hold.is_none() => *self = OutputState::Unchecked(hold),
            OutputState::Unchecked(earlier) | OutputState::Held(earlier) => *earlier = earlier.and(hold),
            OutputState::Open | OutputState::Draining => {}
        }
    }
}

/// Whether and when the connection is closed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Closing {
    #[default]
    No,
    /// Once all output is written. No more requests are run.
    AfterReply,
    /// At the end of this event-loop iteration.
    Now,
}

/// The maximum number of buffers in one vectored write.
const SLICES: usize = 64;

impl Client {
    pub(in crate::net) fn new(
        id: ClientId,
        stream: Stream,
        details: ClientDetails,
        now: UnixMillis,
    ) -> Client {
        Client {
            id,
            stream,
            reader: RequestReader::new(),
            input: Vec::new(),
            output: Output::default(),
            protocol: Protocol::Resp2,
            replies: ReplyMode::On,
            closing: Closing::No,
            authenticated: false,
            input_state: InputState::Ready,
            awaiting: VecDeque::new(),
            is_monitor: false,
            readable: false,
            read_closed: false,
            sends_large_args: false,
            has_sent_key: false,
            delivered: RecentDeliveries::default(),
            disconnect: Disconnect::Normal,
            counted: 0,
            output_state: OutputState::Open,
            dirty: false,
            resuming: false,
            needs_check: true,
            last_interaction: now,
            over_soft_limit: None,
            last_command: None,
            details: Box::new(details),
        }
    }

    /// Reads once into `scratch`. Returns the number of bytes, and whether another read may find more. A short read
    /// counts as having drained the socket, which saves a system call.
    pub(in crate::net) fn read(&mut self, scratch: &mut [u8]) -> io::Result<(usize, ReadEnd)> {
        loop {
            return match self.stream.read(scratch) {
                Ok(0) => Ok((0, ReadEnd::Eof)),
                Ok(n) if n == scratch.len() => Ok((n, ReadEnd::More)),
                Ok(n) => Ok((n, ReadEnd::Drained)),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok((0, ReadEnd::Drained)),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => Err(error),
            };
        }
    }

    /// Reads at most `limit` bytes straight into a large argument.
    pub(super) fn read_large(&mut self, into: &mut Vec<u8>, limit: usize) -> io::Result<(usize, ReadEnd)> {
        let before = into.len();
        let result = (&mut self.stream).take(limit as u64).read_to_end(into);
        let read = into.len() - before;
        match result {
            Ok(_) if read == limit => Ok((read, ReadEnd::More)),
            Ok(_) => Ok((read, ReadEnd::Eof)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok((read, ReadEnd::Drained)),
            Err(error) => Err(error),
        }
    }

    /// Writes as much output as the socket accepts, and returns the number of bytes.
    pub(in crate::net) fn flush(&mut self) -> io::Result<usize> {
        let mut written = 0;
        // A TLS stream may still hold encrypted bytes of an earlier write, which must go first.
        if self.stream.has_unsent() {
            match self.stream.flush() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(0),
                result => result?,
            }
        }
        while !self.output.is_empty() {
            let mut slices = [IoSlice::new(&[]); SLICES];
            let count = self.output.slices(&mut slices);
            let result = match &slices[..count] {
                // The next output is a spilled body that has not been read from disk yet.
                [] => break,
                [one] => self.stream.write(one),
                many => self.stream.write_vectored(many),
            };
            match result {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(n) => {
                    self.output.consume(n);
                    written += n;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(written)
    }

    /// Returns the IDs of this client's requests that the engine has not answered.
    pub(in crate::net) fn pending_requests(&self) -> impl Iterator<Item = ClientId> {
        let awaited =
            self.awaiting.iter().filter(|awaited| awaited.reply.is_none()).map(|awaited| awaited.id);
        self.is_blocked().then_some(self.id).into_iter().chain(awaited)
    }

    /// Queues a reply behind the pending ADDJOB replies, or writes it straight to the output if there are none.
    pub(super) fn answer_in_order(&mut self, write: impl FnOnce(&mut Output)) {
        if self.awaiting.is_empty() {
            return write(&mut self.output);
        }
        let mut output = Output::default();
        write(&mut output);
        self.awaiting.push_back(PendingReply { id: self.id, reply: Some(output.into_bytes()) });
    }

    /// Stores the reply to a pipelined ADDJOB, and moves the replies that are now in order to the output. Returns
    /// false if `id` is not pending.
    pub(super) fn answer_awaited(&mut self, id: ClientId, write: impl FnOnce(&mut Output)) -> bool {
        // Replies normally arrive in order, so the entry is near the front.
        let Some(at) = self.awaiting.iter().position(|awaited| awaited.id == id && awaited.reply.is_none())
        else {
            return false;
        };
        if at > 0 {
            let mut output = Output::default();
            write(&mut output);
            self.awaiting[at].reply = Some(output.into_bytes());
            return true;
        }
        self.awaiting.pop_front();
        write(&mut self.output);
        while let Some(reply) = self.awaiting.front_mut().and_then(|awaited| awaited.reply.take()) {
            self.output.bytes_mut().extend_from_slice(&reply);
            self.awaiting.pop_front();
        }
        true
    }

    /// Advances CLIENT REPLY SKIP by one command. Call this when a command has been answered.
    pub(super) fn end_skip(&mut self) {
        self.replies = match self.replies {
            ReplyMode::SkipNext => ReplyMode::Skip,
            ReplyMode::Skip => ReplyMode::On,
            other => other,
        };
    }

    /// Records what a failed read or write shows about how the client disconnected.
    pub(super) fn note_error(&mut self, error: &io::Error) {
        self.disconnect = Disconnect::of(Some(error), self.is_draining());
    }

    /// Returns the memory that counts towards `maxmemory-clients`: unsent replies, incomplete requests, unconfirmed
    /// deliveries, transactions and names. Empty buffers do not count.
    pub(super) fn held_bytes(&self) -> usize {
        let input = if self.input.is_empty() { 0 } else { self.input.capacity() };
        let output = if self.output.is_empty() { 0 } else { self.output.heap_bytes() };
        let answers = self.awaiting.iter().filter_map(|awaited| awaited.reply.as_ref());
        let answers = answers.map(Vec::capacity).sum::<usize>();
        let begun = if self.reader.has_begun() { self.reader.held_bytes() } else { 0 };
        let delivered = if self.delivered.is_empty() { 0 } else { self.delivered.heap_bytes() };
        input + output + answers + begun + delivered + self.details.held_bytes()
    }

    /// Frees the capacity that empty buffers keep for the next request and reply.
    pub(super) fn free_empty_buffers(&mut self) {
        self.output.shrink();
        if self.input.is_empty() {
            self.input = Vec::new();
        }
        if self.awaiting.is_empty() {
            self.awaiting = VecDeque::new();
        }
    }

    pub(super) fn is_draining(&self) -> bool {
        self.output_state == OutputState::Draining
    }

    #[inline]
    pub(in crate::net) fn is_blocked(&self) -> bool {
        self.input_state == InputState::Blocked
    }

    /// Whether the next command must wait for an answer of the engine.
    #[inline]
    pub(super) fn awaits_engine(&self) -> bool {
        matches!(self.input_state, InputState::Blocked | InputState::BeforeExec)
    }

    /// Blocks further requests until the current one is answered, and returns the ID for that request.
    #[inline]
    pub(in crate::net) fn block(&mut self) -> ClientId {
        self.input_state = InputState::Blocked;
        self.id
    }

    /// Unblocks the client, and returns whether it was blocked.
    #[inline]
    pub(in crate::net) fn unblock(&mut self) -> bool {
        let was_blocked = self.is_blocked();
        if was_blocked {
            self.input_state = InputState::Ready;
        }
        was_blocked
    }

    /// Whether the client has nothing to run, and no end of input to handle, until its socket reports more.
    #[inline]
    pub(super) fn is_idle(&self) -> bool {
        let has_input =
            self.readable || self.read_closed || !self.input.is_empty() || self.reader.has_begun();
        let is_in_exec = !self.details.executing.is_empty() || self.details.has_lost_replies;
        self.input_state == InputState::Ready && !has_input && !is_in_exec
    }

    /// Returns the client's address.
    pub(in crate::net) fn peer(&self) -> &str {
        &self.details.peer
    }

    /// Returns the user who has logged in.
    pub(in crate::net) fn user(&self) -> Option<&Arc<User>> {
        self.details.user.as_ref()
    }

    pub(in crate::net) fn set_user(&mut self, user: Option<Arc<User>>) {
        self.authenticated = user.as_ref().is_some_and(|user| user.is_unrestricted());
        self.details.user = user;
    }

    /// Whether the client is known to have all permissions.
    #[inline]
    pub(in crate::net) fn is_unrestricted(&self) -> bool {
        self.authenticated
    }

    /// Skips the permission checks until the users change.
    pub(in crate::net) fn set_unrestricted(&mut self) {
        self.authenticated = true;
    }

    pub(in crate::net) fn is_login_provisional(&self) -> bool {
        self.details.is_login_provisional
    }

    pub(in crate::net) fn set_login_provisional(&mut self, is_provisional: bool) {
        self.details.is_login_provisional = is_provisional;
    }

    /// Whether the client is blocked, monitoring, subscribed or in a transaction, and so acts on permissions that
    /// were checked earlier.
    pub(in crate::net) fn relies_on_earlier_checks(&self) -> bool {
        self.is_blocked()
            || self.is_monitor
            || self.is_subscriber()
            || self.details.transaction.is_some()
            || !self.details.executing.is_empty()
    }

    /// Makes the next request wait until the client is resumed.
    pub(in crate::net) fn pause(&mut self) {
        self.input_state = InputState::Paused;
    }

    #[inline]
    pub(in crate::net) fn set_last_command(&mut self, spec: Option<&'static CommandSpec>) {
        self.last_command = spec;
    }

    /// Whether it is between MULTI and EXEC.
    #[inline]
    pub(in crate::net) fn is_in_transaction(&self) -> bool {
        self.details.transaction.is_some()
    }

    pub(in crate::net) fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Remembers which queues a worker fetches from.
    pub(in crate::net) fn note_fetched_queues(&mut self, request: &Request<'_>) {
        self.details.fetched_queues.note(request);
    }

    /// Returns the queues of the client's last GETJOB. Empty unless the dashboard is on.
    pub(in crate::net) fn fetched_queues(&self) -> &FetchedQueues {
        &self.details.fetched_queues
    }

    /// Remembers that a worker has this delivery, which another connection may have fetched.
    #[cold]
    pub(in crate::net) fn note_renewal(&mut self, job: HandedJob) {
        const MAX_RENEWALS: usize = 256;
        let renewals = &mut self.details.renewals;
        if !renewals.contains(&job) {
            renewals.truncate(MAX_RENEWALS - 1);
            renewals.push_front(job);
        }
    }

    pub(in crate::net) fn renewals(&self) -> impl Iterator<Item = HandedJob> {
        self.details.renewals.iter().copied()
    }

    /// Whether it is blocked in GETJOB.
    pub(in crate::net) fn waits_for_jobs(&self) -> bool {
        self.is_blocked() && self.last_command.is_some_and(CommandSpec::fetches_jobs)
    }

    /// Returns the remembered deliveries with their times, the latest first.
    pub(in crate::net) fn deliveries(&self) -> impl Iterator<Item = (HandedJob, UnixMillis)> {
        self.delivered.latest_first()
    }

    /// Returns the name set by CLIENT SETNAME.
    pub(in crate::net) fn name(&self) -> &[u8] {
        &self.details.name
    }

    /// Whether the HTTP thread relays this client's commands.
    pub(in crate::net) fn is_relayed(&self) -> bool {
        self.details.relayed.is_some()
    }

    pub(in crate::net) fn connected_at(&self) -> UnixMillis {
        self.details.created
    }
}

impl ClientDetails {
    fn held_bytes(&self) -> usize {
        let names = self.name.capacity() + self.lib_name.capacity() + self.lib_ver.capacity();
        let transaction = self.transaction.as_ref().map_or(0, |transaction| transaction.bytes);
        let executing = if self.executing.is_empty() { 0 } else { self.executing_bytes };
        let subscriptions = self.subscriptions.as_ref().map_or(0, |own| own.heap_bytes());
        let of_worker = self.fetched_queues.heap_bytes() + self.renewals.capacity() * size_of::<HandedJob>();
        names + subscriptions + of_worker + transaction + executing
    }
}
