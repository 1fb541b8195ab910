//! The event loop: one thread, one turn after the other.
//!
//! A turn waits for readiness or for the engine's next deadline, lets due timers act, reads and runs what
//! clients sent (so much of each, so that nobody waits for one client's flood), and writes all replies. The time
//! is read once per turn.

mod admin;
mod requests;
mod step;

use std::fs::File;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mio::{Events, Poll, Waker};

use super::allocator::Slack;
use super::connections::{Clients, Closing, Guard, client_budget};
use super::http::Mailbox;
use super::peers::{self, Bus, BusListener, Resolver};
use super::reactor::clock::{Clock, MAX_SLEEP};
use super::reactor::lateness::Lateness;
use super::reactor::signals::{Signal, Signals};
use super::reactor::tokens::Source;
use super::security::{Certificates, Lookups};
use super::socket::listener::Listener;
use super::socket::tls::Acceptor;
use super::storage::{Aof, AofError, Load, NodesFile, Spill};
use super::telemetry::Operator;
use super::tokens;
use crate::acl::{Right, Users};
use crate::command::internal::CommandTable;
use crate::config::Configuration;
use crate::engine::internal::{Control, Effects, Engine, Input};
use crate::types::{Millis, UnixMillis};
pub(in crate::net) use requests::Waiting;
pub(in crate::net) use requests::without_waiting;

/// Everything that runs on the loop's thread.
pub(crate) struct Server {
    pub(in crate::net) poll: Poll,
    pub(in crate::net) listeners: Vec<Listener>,
    pub(in crate::net) bus_listeners: Vec<BusListener>,
    pub(in crate::net) resolver: Option<Resolver>,
    pub(in crate::net) signals: Signals,
    pub(in crate::net) clock: Clock,
    pub(in crate::net) now: UnixMillis,
    pub(in crate::net) engine: Engine,
    pub(in crate::net) effects: Effects,
    pub(in crate::net) clients: Clients,
    pub(in crate::net) bus: Bus,
    pub(in crate::net) config: Configuration,
    pub(in crate::net) commands: CommandTable,
    pub(in crate::net) nodes_file: NodesFile,
    pub(in crate::net) operator: Operator,
    pub(in crate::net) aof: Aof,
    pub(in crate::net) spill: Spill,
    pub(in crate::net) http: Option<Mailbox>,
    pub(in crate::net) guard: Guard,
    pub(in crate::net) users: Users,
    /// Which of the engine's versions of the users these are.
    pub(in crate::net) users_version: u64,
    /// Set while the engine answers a list for a user with limited rights; see [`filter::listing`].
    pub(in crate::net) listing: Option<Right>,
    pub(in crate::net) lookups: Lookups,
    /// Where `audit-log` goes.
    pub(in crate::net) audit: Option<File>,
    /// What encrypted connections share, if they are served.
    pub(in crate::net) tls: Option<Rc<Acceptor>>,
    pub(in crate::net) certificates: Certificates,
    pub(in crate::net) lateness: Lateness,
    pub(in crate::net) waker: Arc<Waker>,
    /// Whether other nodes can connect.
    pub(in crate::net) hears_peers: bool,
    /// Read buffer that all connections share: an idle connection holds none.
    pub(in crate::net) scratch: Box<[u8]>,
    /// Requests about jobs and queues are held back until then (CLIENT PAUSE).
    pub(in crate::net) paused_until: Option<UnixMillis>,
    /// The start barrier was closed when it was last looked at.
    pub(in crate::net) holds_clients: bool,
    next_housekeeping: UnixMillis,
    next_memory_report: UnixMillis,
    pub(in crate::net) slack: Slack,
    /// Why the loop is to end.
    pub(in crate::net) ending: Option<Ending>,
}

/// Why the loop cannot go on.
#[derive(Debug)]
pub(crate) enum RunError {
    /// The system refuses to wait.
    Loop(io::Error),
    /// The append-only file cannot be loaded.
    Aof(AofError),
}

/// How the loop ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// SHUTDOWN or a signal.
    Shutdown,
    /// SHUTDOWN NOSAVE: without waiting for the disk.
    NoSave,
    /// DEBUG RESTART: shut down, and start the same program again after this time.
    Restart(Millis),
    /// DEBUG CRASH-AND-RECOVER: the same without shutting down.
    CrashAndRestart(Millis),
}

pub(in crate::net) const READ_BUFFER: usize = 64 * 1024;
const EVENTS: usize = 256;
/// How often idle clients and soft limits are looked at, if there is anything to look at.
const HOUSEKEEPING: Millis = Millis(1000);
/// How often the engine is told what the connections hold.
const MEMORY_REPORT: Millis = Millis(100);

/// What the server is made of; see `net::start`.
pub(crate) struct Parts {
    pub(crate) poll: Poll,
    pub(crate) listeners: Vec<Listener>,
    pub(crate) bus_listeners: Vec<BusListener>,
    pub(crate) resolver: Option<Resolver>,
    pub(crate) signals: Signals,
    pub(crate) clock: Clock,
    pub(crate) engine: Engine,
    pub(crate) config: Configuration,
    pub(crate) commands: CommandTable,
    pub(crate) nodes_file: NodesFile,
    pub(crate) operator: Operator,
    pub(crate) http: Option<Mailbox>,
    pub(crate) load: Option<Load>,
    pub(crate) tls: Option<Rc<Acceptor>>,
    pub(crate) waker: Arc<Waker>,
}

impl Server {
    pub(crate) fn new(mut parts: Parts) -> io::Result<Server> {
        for (offset, listener) in parts.listeners.iter_mut().enumerate() {
            listener.register(parts.poll.registry(), tokens::listener(offset))?;
        }
        let hears_peers = parts.load.is_none();
        if hears_peers {
            peers::register(&mut parts.bus_listeners, parts.poll.registry(), tokens::bus_listener)?;
        }
        let now = parts.clock.tick();
        let mut bus = Bus::new(now);
        bus.note_restore(&parts.config);
        bus.members.update(&parts.engine.stored().node_table());
        Ok(Server {
            poll: parts.poll,
            listeners: parts.listeners,
            bus_listeners: parts.bus_listeners,
            resolver: parts.resolver,
            signals: parts.signals,
            clock: parts.clock,
            now,
            engine: parts.engine,
            effects: Effects::new().with_reply_limit(client_budget(&parts.config)),
            clients: Clients::default(),
            bus,
            commands: parts.commands,
            nodes_file: parts.nodes_file,
            operator: parts.operator,
            aof: Aof::loading(parts.load),
            spill: Spill::default(),
            http: parts.http,
            guard: Guard::new(&parts.config),
            users: Users::default(),
            users_version: 0,
            listing: None,
            lookups: Lookups::default(),
            audit: None,
            tls: parts.tls,
            certificates: Certificates::default(),
            config: parts.config,
            lateness: Lateness::default(),
            waker: parts.waker,
            hears_peers,
            scratch: vec![0; READ_BUFFER].into_boxed_slice(),
            paused_until: None,
            holds_clients: false,
            next_housekeeping: now,
            next_memory_report: now,
            slack: Slack::default(),
            ending: None,
        })
    }

    /// Runs until shutdown.
    pub(crate) fn run(&mut self) -> Result<Ending, RunError> {
        let mut events = Events::with_capacity(EVENTS);
        loop {
            let (last, timeout) = (self.now, self.time_to_sleep());
            match self.poll.poll(&mut events, timeout) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                result => result.map_err(RunError::Loop)?,
            }
            self.now = self.clock.tick();
            self.clients.now = self.now;
            let quiet = events.is_empty() && !self.has_work();
            self.lateness.turn_begins(last, self.now, timeout, quiet);
            self.operator.traffic.turn(self.now);
            self.turn(&events);
            self.load_on().map_err(RunError::Aof)?;
            self.operator.turn_ended(self.clock.since_tick());
            if let Some(ending) = self.ending {
                self.prepare_to_stop();
                return Ok(ending);
            }
        }
    }

    fn prepare_to_stop(&mut self) {
        if self.aof.load.is_none() {
            self.step(Input::Control(Control::Shutdown), u32::MAX);
            self.flush_dirty();
        }
    }

    fn turn(&mut self, events: &Events) {
        self.drop_vanished(events);
        self.advance();
        self.read_encrypted_again();
        let resumed = std::mem::take(&mut self.clients.resume);
        let resumed_links = self.take_resumed_links();
        for event in events {
            self.event(event);
        }
        self.go_on(resumed);
        self.go_on_with_links(resumed_links);
        if !self.lateness.is_catching_up() {
            self.watch_links();
        }
        self.continue_lookups();
        self.look_for_seeds();
        self.watch_certificates();
        if self.nodes_file.next_work().is_some_and(|at| at <= self.now) {
            self.nodes_file.go_on(&self.engine, self.now);
        }
        self.end_pause();
        self.follow_barrier();
        self.answer_guessers();
        self.housekeeping();
        self.walk_on();
        self.run_http_calls();
        self.spill_turn();
        self.submit_records();
        self.flush_dirty();
        self.release_held();
    }

    /// Not at all while there is work, else until something is due.
    fn time_to_sleep(&mut self) -> Option<Duration> {
        let asked = self.http.as_ref().is_some_and(Mailbox::is_due);
        let urgent = self.lateness.is_catching_up() || self.clients.held() > self.guard.budget;
        if asked || urgent || self.has_work() || self.aof.load.is_some() {
            return Some(Duration::ZERO);
        }
        let housekeeping = self.needs_housekeeping().then_some(self.next_housekeeping);
        let seeds = self.resolver.as_ref().and_then(Resolver::next_deadline);
        let others = [self.bus.next_deadline(), seeds, self.aof.next_rewrite(), self.nodes_file.next_work()];
        let next = [self.engine.next_deadline(), self.paused_until, housekeeping, self.guard.next_deadline()];
        let more = [self.next_certificate_check(), self.lookups.next_deadline(), self.next_spill_deadline()];
        let next = next.into_iter().chain(others).chain(more).flatten().min();
        let until = next.map(|next| {
            self.clock.tick();
            self.clock.until(next)
        });
        let pieces = self.time_to_walk().into_iter().chain(self.slack.pause());
        until.map(|until| until.min(MAX_SLEEP)).into_iter().chain(pieces).min()
    }

    /// Whether something is left of what clients and nodes have sent.
    fn has_work(&self) -> bool {
        let unread = self.tls.as_ref().is_some_and(|tls| tls.has_unread());
        unread || !self.clients.resume.is_empty() || self.bus.has_work()
    }

    /// Lets due timers act.
    fn advance(&mut self) {
        // What was restored is put in order when all is.
        if self.aof.load.is_some() || self.lateness.is_catching_up() {
            return;
        }
        if self.engine.next_deadline().is_some_and(|at| at <= self.now) {
            self.effects.clear();
            let begin = Instant::now();
            self.engine.advance(self.now, &mut self.effects);
            self.operator.timers_ran(self.now, begin.elapsed());
            self.perform(u32::MAX);
        }
    }

    /// Clients that wait for a job and are gone must not be handed one by a timer, nor by those who come after
    /// them in the same turn.
    fn drop_vanished(&mut self, events: &Events) {
        for event in events {
            let Source::Client(slot) = tokens::source(event.token()) else { continue };
            let closed = event.is_read_closed() || event.is_write_closed() || event.is_error();
            if closed && self.clients.get(slot).is_some_and(|client| client.blocked) {
                self.close_now(slot);
            }
        }
    }

    fn event(&mut self, event: &mio::event::Event) {
        match tokens::source(event.token()) {
            Source::Client(slot) => self.client_event(slot, event),
            Source::Link(slot) => self.link_event(slot, event),
            Source::Listener(offset) => self.accept(offset),
            Source::BusListener(offset) => self.accept_peers(offset),
            Source::Signal(offset) => self.signal(offset),
            Source::Waker => {
                self.http.iter_mut().for_each(Mailbox::woken);
                self.seeds_found();
                self.disk_event();
            }
        }
    }

    fn client_event(&mut self, slot: u32, event: &mio::event::Event) {
        let Some(client) = self.clients.get_mut(slot) else { return };
        if client.is_parting {
            return self.part(slot);
        }
        if event.is_writable() && (!client.output.is_empty() || client.stream.has_unsent()) {
            self.clients.mark_dirty(slot);
        }
        if event.is_readable() || event.is_read_closed() || event.is_error() {
            let client = self.clients.acting(slot);
            client.readable = true;
            // A read that drains the socket stops before it would see the end of file.
            client.read_closed |= event.is_read_closed();
            // One that goes on from the last turn has its share of this one coming.
            if !client.resuming {
                self.serve(slot);
            }
        }
    }

    fn signal(&mut self, offset: usize) {
        match self.signals.receive(offset) {
            Some(Signal::Shutdown(name)) => {
                tracing::info!("Received {name} scheduling shutdown...");
                self.ending = Some(Ending::Shutdown);
            }
            Some(Signal::Reopen) => self.read_files_again(),
            None => {}
        }
    }

    /// Encrypted connections that had no turn yet, or hold back what their sockets have told already.
    fn read_encrypted_again(&mut self) {
        let Some(tls) = &self.tls else { return };
        for slot in tls.take_unread() {
            if let Some(client) = self.clients.get_mut(slot) {
                client.readable = true;
                self.clients.mark_resume(slot);
            }
        }
    }

    /// Goes on with clients that ran out of budget in the turn before, or were unblocked with requests pending.
    fn go_on(&mut self, resumed: Vec<u32>) {
        for offset in std::mem::take(&mut self.operator.accept_again) {
            self.accept(offset);
        }
        for slot in resumed {
            if let Some(client) = self.clients.get_mut(slot) {
                client.resuming = false;
                self.serve(slot);
            }
        }
    }

    /// Hands one thing to the engine and does what it wants done.
    pub(in crate::net) fn step(&mut self, input: Input<'_>, acting: u32) {
        self.effects.clear();
        self.engine.step(self.now, input, &mut self.effects);
        self.perform(acting);
    }

    /// Writes all output, and closes who is to be closed: the one place where anything leaves. Other nodes come first,
    /// since clients wait for what these answer.
    pub(in crate::net) fn flush_dirty(&mut self) {
        self.sync_nodes_file();
        self.flush_links();
        while !self.clients.dirty.is_empty() {
            for slot in std::mem::take(&mut self.clients.dirty) {
                self.flush(slot);
            }
        }
        // What closing clients made the engine say.
        self.flush_links();
        self.clients.recycle_slots();
        self.bus.recycle_slots();
    }

    fn flush(&mut self, slot: u32) {
        let Some(client) = self.clients.get_mut(slot) else { return };
        client.dirty = false;
        if self.is_held(slot) {
            return;
        }
        let Some(client) = self.clients.get_mut(slot) else { return };
        let result = if client.closing == Closing::Now { Ok(0) } else { client.flush() };
        if !client.output.is_empty() || client.counted > 0 {
            self.clients.count_held(slot);
        }
        let client = self.clients.acting(slot);
        match result {
            Ok(written) => {
                if written > 0 {
                    client.handed.wrote(written);
                    client.last_interaction = self.now;
                    self.operator.traffic.count_output(written);
                }
                let done = client.output.is_empty() && !client.stream.has_unsent();
                let unread = client.output.next_spilled();
                if client.closing == Closing::Now || unread.is_some_and(|body| body.failure().is_some()) {
                    self.close_now(slot);
                } else if client.closing == Closing::AfterReply && done && client.awaiting.is_empty() {
                    self.part(slot);
                } else if !done || client.over_soft_limit.is_some() {
                    if unread.is_some() {
                        self.spill.reads.client_waits(slot, self.now);
                    }
                    self.check_output_limit(slot);
                }
            }
            Err(error) => {
                tracing::debug!(%error, peer = client.about.peer, "Writing to client");
                client.note_error(&error);
                self.close_now(slot);
            }
        }
    }

    fn end_pause(&mut self) {
        if self.paused_until.is_some_and(|until| until <= self.now) {
            self.paused_until = None;
            tracing::info!("Clients are no longer paused");
            self.resume_held_clients();
        }
    }

    pub(in crate::net) fn resume_held_clients(&mut self) {
        for slot in self.clients.slots() {
            let client = self.clients.acting(slot);
            if client.readable || !client.input.is_empty() || client.read_closed || client.reader.has_begun()
            {
                self.clients.mark_resume(slot);
            }
        }
    }

    fn needs_housekeeping(&self) -> bool {
        self.config.timeout.0 > 0 || self.config.client_output_buffer_limit.soft.0 > 0
    }

    /// What is done from time to time while there are turns: idle clients, soft limits, memory in use.
    fn housekeeping(&mut self) {
        self.slack.used(self.engine.memory_use().total(), self.engine.job_count());
        self.relieve_connections();
        // The loop does not sleep while one is due.
        if self.aof.next_rewrite().is_some_and(|at| at <= self.now) {
            self.consider_rewrite();
        }
        if self.now >= self.next_memory_report {
            self.next_memory_report = self.now + MEMORY_REPORT;
            self.clients.slots().into_iter().for_each(|slot| self.clients.count_held(slot));
            self.step(Input::Control(Control::ShellMemory(self.bus.heap_bytes() as u64)), u32::MAX);
            self.operator.saw_memory(self.engine.memory_use().total());
            self.follow_wall_clock();
            self.consider_rewrite();
        }
        if !self.needs_housekeeping() || self.now < self.next_housekeeping {
            return;
        }
        self.next_housekeeping = self.now + HOUSEKEEPING;
        let limit = Millis::from_secs(self.config.timeout.0);
        for slot in self.clients.slots() {
            let client = self.clients.acting(slot);
            let idle = limit.0 > 0 && self.now.since(client.last_interaction) > limit;
            if idle && !client.blocked && !client.is_monitor {
                tracing::debug!(peer = client.about.peer, "Closing idle client");
                self.close_now(slot);
            } else if !client.output.is_empty() {
                self.check_output_limit(slot);
            }
        }
    }
}
