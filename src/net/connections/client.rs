//! One client connection: its socket, what it sent and was not run yet, what it is to be sent, its standing.

use std::collections::VecDeque;
use std::io::{self, IoSlice, Read as _, Write as _};
use std::sync::Arc;

use super::deliveries::Deliveries;
use super::handed::{Handed, Leaving};
use crate::acl::User;
use crate::command::internal::CommandSpec;
use crate::engine::internal::Request;
use crate::engine::{ClientId, HandedJob};
use crate::net::socket::stream::{ReadEnd, Stream};
use crate::net::storage::Hold;
use crate::resp::{Output, Protocol, RequestReader};
use crate::types::UnixMillis;

/// A client connection.
#[derive(Debug)]
pub(crate) struct Client {
    pub(super) id: ClientId,
    pub(super) stream: Stream,
    pub(super) reader: RequestReader,
    /// Bytes received and not yet run; starts with the first byte of a request. Empty and without heap when idle.
    pub(super) input: Vec<u8>,
    pub(super) output: Output,
    pub(super) protocol: Protocol,
    pub(super) replies: ReplyMode,
    pub(super) closing: Closing,
    /// It may do everything: it gave the password, or its user may. Asked for only while there is a password, or users.
    pub(super) authenticated: bool,
    pub(super) input_state: InputState,
    /// Jobs that it adds, one behind the other, without waiting for the answers, and answers that must stand behind
    /// theirs. The first one is not answered yet.
    pub(super) awaiting: VecDeque<Awaited>,
    pub(super) is_monitor: bool,
    /// Its current command is a GETJOB with WITHATTEMPT.
    pub(in crate::net) wants_attempts: bool,
    /// The socket may have bytes to read; edge-triggered readiness will not say so again.
    pub(super) readable: bool,
    /// The other end will send nothing more.
    pub(super) read_closed: bool,
    /// What came last ended in the middle of a large argument, so the next is likely to do so too.
    pub(super) brings_large: bool,
    /// Jobs that may not have reached it yet.
    pub(super) handed: Handed,
    /// What an error has told about how the other end left.
    pub(super) leaving: Leaving,
    /// What it held when that was last counted.
    pub(super) counted: usize,
    pub(super) output_state: OutputState,
    /// Stands in the list of clients to be flushed at the end of the turn.
    pub(super) dirty: bool,
    /// Stands in the list of clients to go on with in the next turn.
    pub(super) resuming: bool,
    pub(super) last_interaction: UnixMillis,
    /// Since when its output has been over the soft limit.
    pub(super) over_soft_limit: Option<UnixMillis>,
    pub(super) last_command: Option<&'static CommandSpec>,
    pub(super) about: Box<About>,
}

/// What is rarely looked at.
#[derive(Debug, Default)]
pub(crate) struct About {
    pub(super) serial: u64,
    pub(super) peer: String,
    pub(super) created: UnixMillis,
    pub(super) name: Vec<u8>,
    pub(super) lib_name: Vec<u8>,
    pub(super) lib_ver: Vec<u8>,
    /// Who has logged in.
    pub(super) user: Option<Arc<User>>,
    /// The login came while the AOF was loading, so it was checked against users that may be out of date.
    pub(super) is_login_provisional: bool,
    /// The queues of its last GETJOB, recorded while the dashboard is on.
    pub(super) fetched_queues: Vec<Vec<u8>>,
    pub(super) transaction: Option<Transaction>,
    /// What is left of an EXEC whose command at hand waits.
    pub(super) executing: VecDeque<(&'static CommandSpec, Vec<Vec<u8>>)>,
    /// How much that was at its beginning.
    pub(super) executing_bytes: usize,
    /// The replies of its EXEC have exceeded the limit, so the connection ends with the transaction.
    pub(super) has_lost_replies: bool,
    /// For an HTTP session: the jobs that have yet to reach the HTTP client.
    pub(super) relayed: Option<Arc<Deliveries>>,
}

/// Commands between MULTI and EXEC.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    pub(super) commands: Vec<(&'static CommandSpec, Vec<Vec<u8>>)>,
    /// Bytes of all commands together; bounded.
    pub(super) bytes: usize,
    /// A command was refused: EXEC will run none.
    pub(super) failed: bool,
}

/// A place in the order of answers.
#[derive(Debug)]
pub(crate) struct Awaited {
    /// What the engine calls the one who asked.
    pub(super) id: ClientId,
    /// The answer, if it has come.
    pub(super) reply: Option<Vec<u8>>,
}

/// Whether replies are sent (CLIENT REPLY).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ReplyMode {
    #[default]
    On,
    Off,
    /// Not to the command at hand, nor to the next.
    SkipNext,
    /// Not to the command at hand.
    Skip,
}

/// What a connection's next request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InputState {
    /// It runs as soon as it is complete, and the connection has budget left.
    Ready,
    /// The request before it is not answered yet.
    Blocked,
    /// Pipelined ADDJOBs before it are not answered yet.
    BehindReplies,
    /// CLIENT PAUSE, the start barrier, or bodies that must first move to disk.
    Paused,
}

/// What a connection's output waits for. Replies have an order, so all of them wait for the last hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutputState {
    /// It is written as fast as the socket takes it.
    Open,
    /// It depends on records, and the next flush checks whether they are safe.
    Unchecked(Hold),
    /// They were not safe yet. The client is in the list of those that wait for the disk.
    Held(Hold),
    /// Everything is written, and the socket stays until the other machine has accepted it.
    Draining,
}

impl OutputState {
    /// A reply with this hold is added to the output.
    #[inline]
    pub(super) fn wait_for(&mut self, hold: Hold) {
        match self {
            OutputState::Open if !hold.is_none() => *self = OutputState::Unchecked(hold),
            OutputState::Unchecked(earlier) | OutputState::Held(earlier) => *earlier = earlier.and(hold),
            OutputState::Open | OutputState::Draining => {}
        }
    }
}

/// Whether the connection is to end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Closing {
    #[default]
    No,
    /// Once everything is written; no more requests are run.
    AfterReply,
    /// At the end of the turn.
    Now,
}

/// How much of a GETJOB's queue names is remembered.
const MAX_QUEUES: usize = 8;
pub(in crate::net) const MAX_NAME_LEN: usize = 256;

/// Most blocks that one system call writes.
const SLICES: usize = 64;

impl Client {
    pub(in crate::net) fn new(id: ClientId, stream: Stream, about: About, now: UnixMillis) -> Client {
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
            wants_attempts: false,
            readable: false,
            read_closed: false,
            brings_large: false,
            handed: Handed::default(),
            leaving: Leaving::Unsuspicious,
            counted: 0,
            output_state: OutputState::Open,
            dirty: false,
            resuming: false,
            last_interaction: now,
            over_soft_limit: None,
            last_command: None,
            about: Box::new(about),
        }
    }

    /// Reads once into `scratch`; how many bytes, and whether another read may find more. A read that does not
    /// fill the buffer has drained the socket, which saves the call that would say so.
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

    /// Writes what the socket takes; how many bytes.
    pub(in crate::net) fn flush(&mut self) -> io::Result<usize> {
        let mut written = 0;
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
                // A body has not been read yet.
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

    /// The requests of this client that the engine has not answered.
    pub(in crate::net) fn asked(&self) -> impl Iterator<Item = ClientId> {
        let awaited =
            self.awaiting.iter().filter(|awaited| awaited.reply.is_none()).map(|awaited| awaited.id);
        self.is_blocked().then_some(self.id).into_iter().chain(awaited)
    }

    /// Puts an answer behind those that are awaited, or straight into the output if there are none.
    pub(super) fn answer_in_order(&mut self, write: impl FnOnce(&mut Output)) {
        if self.awaiting.is_empty() {
            return write(&mut self.output);
        }
        let mut output = Output::default();
        write(&mut output);
        self.awaiting.push_back(Awaited { id: self.id, reply: Some(output.into_bytes()) });
    }

    /// The answer to one of the jobs that this client adds. False if it is none of them.
    pub(super) fn answer_awaited(&mut self, id: ClientId, write: impl FnOnce(&mut Output)) -> bool {
        // They are answered in order unless something goes wrong, so it is near the front.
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

    /// CLIENT REPLY SKIP is over after one more command; called when a command has been answered.
    pub(super) fn end_skip(&mut self) {
        self.replies = match self.replies {
            ReplyMode::SkipNext => ReplyMode::Skip,
            ReplyMode::Skip => ReplyMode::On,
            other => other,
        };
    }

    /// Reading or writing failed.
    pub(super) fn note_error(&mut self, error: &io::Error) {
        self.leaving = Leaving::of(Some(error), self.is_draining());
    }

    /// Bytes that the client makes this connection hold: what it does not read, and what it has begun to send. An idle
    /// one holds none.
    pub(super) fn held_bytes(&self) -> usize {
        let input = if self.input.is_empty() { 0 } else { self.input.capacity() };
        let output = if self.output.is_empty() { 0 } else { self.output.heap_bytes() };
        let answers = self.awaiting.iter().filter_map(|awaited| awaited.reply.as_ref());
        let answers = answers.map(Vec::capacity).sum::<usize>();
        let begun = if self.reader.has_begun() { self.reader.held_bytes() } else { 0 };
        let handed = if self.handed.is_empty() { 0 } else { self.handed.heap_bytes() };
        input + output + answers + begun + handed + self.about.held_bytes()
    }

    pub(super) fn is_draining(&self) -> bool {
        self.output_state == OutputState::Draining
    }

    #[inline]
    pub(in crate::net) fn is_blocked(&self) -> bool {
        self.input_state == InputState::Blocked
    }

    /// Runs no further request until the one with the returned ID is answered.
    #[inline]
    pub(in crate::net) fn block(&mut self) -> ClientId {
        self.input_state = InputState::Blocked;
        self.id
    }

    /// Returns whether it was blocked.
    #[inline]
    pub(in crate::net) fn unblock(&mut self) -> bool {
        let was_blocked = self.is_blocked();
        if was_blocked {
            self.input_state = InputState::Ready;
        }
        was_blocked
    }

    /// The address of the other end.
    pub(in crate::net) fn peer(&self) -> &str {
        &self.about.peer
    }

    /// Who has logged in.
    pub(in crate::net) fn user(&self) -> Option<&Arc<User>> {
        self.about.user.as_ref()
    }

    pub(in crate::net) fn set_user(&mut self, user: Option<Arc<User>>) {
        self.authenticated = user.as_ref().is_some_and(|user| user.is_unrestricted());
        self.about.user = user;
    }

    /// Whether it is known to be allowed everything.
    #[inline]
    pub(in crate::net) fn is_unrestricted(&self) -> bool {
        self.authenticated
    }

    /// Skips the permission checks until the users change.
    pub(in crate::net) fn set_unrestricted(&mut self) {
        self.authenticated = true;
    }

    pub(in crate::net) fn is_login_provisional(&self) -> bool {
        self.about.is_login_provisional
    }

    pub(in crate::net) fn set_login_provisional(&mut self, is_provisional: bool) {
        self.about.is_login_provisional = is_provisional;
    }

    /// Whether it waits, monitors or holds commands under permissions that were checked earlier.
    pub(in crate::net) fn relies_on_earlier_checks(&self) -> bool {
        self.is_blocked()
            || self.is_monitor
            || self.about.transaction.is_some()
            || !self.about.executing.is_empty()
    }

    /// The next request waits for the end of a pause.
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
        self.about.transaction.is_some()
    }

    pub(in crate::net) fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Remembers which queues a worker fetches from.
    #[cold]
    pub(in crate::net) fn note_fetched_queues(&mut self, request: &Request<'_>) {
        let known = &mut self.about.fetched_queues;
        match request {
            Request::GetJob(get) => {
                let names = || get.queues.iter().filter(|name| name.len() <= MAX_NAME_LEN).take(MAX_QUEUES);
                if !known.iter().map(Vec::as_slice).eq(names()) {
                    *known = names().map(<[u8]>::to_vec).collect();
                }
            }
            Request::GetByPattern(get) if get.pattern.len() <= MAX_NAME_LEN => {
                *known = vec![get.pattern.to_vec()]
            }
            _ => {}
        }
    }

    /// The queues of its last GETJOB, if the dashboard is on.
    pub(in crate::net) fn fetched_queues(&self) -> &[Vec<u8>] {
        &self.about.fetched_queues
    }

    /// Whether it is blocked in GETJOB.
    pub(in crate::net) fn waits_for_jobs(&self) -> bool {
        self.is_blocked() && self.last_command.is_some_and(CommandSpec::fetches_jobs)
    }

    /// The deliveries that are remembered, the latest first, with their times.
    pub(in crate::net) fn deliveries(&self) -> impl Iterator<Item = (HandedJob, UnixMillis)> {
        self.handed.latest_first()
    }

    /// What CLIENT SETNAME has set.
    pub(in crate::net) fn name(&self) -> &[u8] {
        &self.about.name
    }

    pub(in crate::net) fn connected_at(&self) -> UnixMillis {
        self.about.created
    }
}

impl About {
    fn held_bytes(&self) -> usize {
        let names = self.name.capacity() + self.lib_name.capacity() + self.lib_ver.capacity();
        let transaction = self.transaction.as_ref().map_or(0, |transaction| transaction.bytes);
        let executing = if self.executing.is_empty() { 0 } else { self.executing_bytes };
        names + transaction + executing
    }
}
