//! The event loop: one thread, one turn after the other.
//!
//! A turn waits for readiness or for the engine's next deadline, lets due timers act, reads and runs what
//! clients sent (so much of each, so that nobody waits for one client's flood), and writes all replies. The time
//! is read once per turn.

mod admin;
mod requests;
mod step;

use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use mio::Events;

use super::allocator::Slack;
use super::config_file::ConfigFile;
use super::connections::{Closing, Connections, Guard, client_budget};
use super::http::Mailbox;
use super::peers::{Carrier, Peers};
use super::reactor::tokens::Source;
use super::reactor::{Ending, Reactor, Signal};
use super::security::Security;
use super::socket::listener::Listener;
use super::socket::tls::Acceptor;
use super::storage::{Aof, AofError, Storage};
use super::telemetry::{Telemetry, notify};
use super::tokens;
use crate::command::internal::CommandTable;
use crate::config::Configuration;
use crate::engine::internal::{Control, Effects, Engine, Input};
use crate::types::{Millis, UnixMillis};

pub(in crate::net) use requests::Waiting;
pub(in crate::net) use requests::without_waiting;
pub(in crate::net) use step::Requester;

/// Everything that runs on the loop's thread.
pub(crate) struct Server {
    pub(in crate::net) reactor: Reactor,
    pub(in crate::net) listeners: Vec<Listener>,
    pub(in crate::net) engine: Engine,
    pub(in crate::net) effects: Effects,
    pub(in crate::net) connections: Connections,
    pub(in crate::net) peers: Peers,
    pub(in crate::net) config: Configuration,
    pub(in crate::net) config_file: ConfigFile,
    pub(in crate::net) accept_again: Vec<usize>,

    pub(in crate::net) storage: Storage,
    pub(in crate::net) telemetry: Telemetry,

    pub(in crate::net) http: Option<Mailbox>,
    pub(in crate::net) guard: Guard,
    pub(in crate::net) security: Security,
    /// What encrypted connections share, if they are served.
    pub(in crate::net) tls: Option<Rc<Acceptor>>,

    /// Read buffer that all connections share: an idle connection holds none.
    pub(in crate::net) scratch: Box<[u8]>,
    /// Requests about jobs and queues are held back until then (CLIENT PAUSE).
    pub(in crate::net) paused_until: Option<UnixMillis>,
    /// The start barrier was closed when it was last looked at.
    pub(in crate::net) holds_clients: bool,
    next_housekeeping: UnixMillis,
    pub(in crate::net) slack: Slack,
}

/// Why the loop cannot go on.
#[derive(Debug)]
pub(crate) enum RunError {
    /// The system refuses to wait.
    Loop(io::Error),
    /// The append-only file cannot be loaded.
    Aof(AofError),
}

pub(in crate::net) const READ_BUFFER: usize = 64 * 1024;
const EVENTS: usize = 256;
/// How often idle clients and soft limits are looked at, if there is anything to look at.
const HOUSEKEEPING: Millis = Millis(1000);

/// What the server is made of; see `net::start`.
pub(crate) struct Parts {
    pub(crate) reactor: Reactor,
    pub(crate) listeners: Vec<Listener>,
    pub(crate) peers: Peers,
    pub(crate) engine: Engine,
    pub(crate) config: Configuration,
    pub(crate) config_file: ConfigFile,
    pub(crate) commands: CommandTable,
    pub(crate) storage: Storage,
    pub(crate) telemetry: Telemetry,
    pub(crate) http: Option<Mailbox>,

    pub(crate) tls: Option<Rc<Acceptor>>,
}

impl Server {
    pub(crate) fn new(mut parts: Parts) -> io::Result<Server> {
        for (offset, listener) in parts.listeners.iter_mut().enumerate() {
            listener.register(parts.reactor.registry(), tokens::listener(offset))?;
        }
        if !parts.storage.is_loading() {
            parts.peers.listen(parts.reactor.registry())?;
        }
        let now = parts.reactor.now();
        Ok(Server {
            reactor: parts.reactor,
            listeners: parts.listeners,

            engine: parts.engine,
            effects: Effects::new().with_reply_limit(client_budget(&parts.config)),
            connections: Connections::default(),
            peers: parts.peers,

            storage: parts.storage,
            telemetry: parts.telemetry,
            http: parts.http,
            guard: Guard::new(&parts.config),
            security: Security::new(parts.commands, parts.tls.clone()),
            tls: parts.tls,

            config: parts.config,
            config_file: parts.config_file,
            accept_again: Vec::new(),

            scratch: vec![0; READ_BUFFER].into_boxed_slice(),
            paused_until: None,
            holds_clients: false,
            next_housekeeping: now,

            slack: Slack::default(),
        })
    }

    /// Runs until shutdown.
    pub(in crate::net) fn run(&mut self) -> Result<Ending, RunError> {
        let mut events = Events::with_capacity(EVENTS);
        loop {
            let has_work = self.has_work();
            let timeout = if has_work { Some(Duration::ZERO) } else { self.time_to_sleep() };
            match self.reactor.wait(&mut events, timeout, has_work) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                result => result.map_err(RunError::Loop)?,
            }
            self.connections.set_time(self.reactor.now());
            self.telemetry.traffic().turn(self.reactor.now());
            self.turn(&events);
            self.continue_loading().map_err(RunError::Aof)?;
            self.telemetry.turn_ended(self.reactor.clock().since_tick());
            if let Some(ending) = self.reactor.ending() {
                if !self.storage.is_loading() {
                    self.step(Input::Control(Control::Shutdown));
                    self.flush_dirty();
                }
                return Ok(ending);
            }
        }
    }

    fn turn(&mut self, events: &Events) {
        self.drop_vanished(events);
        self.advance();
        self.read_encrypted_again();
        let resumed = std::mem::take(&mut self.connections.resume);
        let resumed_links = self.peers.take_resumed_links();
        for event in events {
            self.event(event);
        }
        self.go_on(resumed);
        self.peers.accept_waiting(Carrier::new(&self.reactor, &self.config));
        for slot in resumed_links {
            if self.peers.resume(slot) {
                self.serve_link(slot);
            }
        }
        if !self.reactor.is_catching_up() {
            self.watch_links();
        }
        self.continue_lookups();
        self.peers.look_for_seeds(&self.engine, self.reactor.now());
        if self.security.watch_certificates(&self.config, &mut self.peers, &self.reactor) {
            self.http.iter().for_each(|http| http.encrypt_with(self.security.http_tls()));
        }
        self.storage.maintain_nodes_file(&self.engine, self.reactor.now());
        self.end_pause();
        self.follow_barrier();
        self.security.answer_failed_logins(&mut self.connections);
        self.housekeeping();
        self.storage.continue_rewrite(&self.engine);
        self.run_http_calls();
        if self.storage.can_spill() {
            self.write_segments();
            if self.storage.has_segment_threads() {
                self.finish_reads();
                self.storage.reclaim_segments(&self.engine, self.reactor.now());
            }
        }
        self.storage.submit_records();
        self.flush_dirty();
        self.release_held();
    }

    /// How long until something is due; `None` is for ever.
    fn time_to_sleep(&mut self) -> Option<Duration> {
        let asked = self.http.as_ref().is_some_and(Mailbox::is_due);
        let urgent = self.reactor.is_catching_up() || self.connections.held() > self.guard.budget;
        if asked || urgent || self.storage.is_loading() {
            return Some(Duration::ZERO);
        }
        let housekeeping = self.needs_housekeeping().then_some(self.next_housekeeping);
        let deadlines = [
            self.engine.next_deadline(),
            self.connections.next_renewal(),
            self.paused_until,
            housekeeping,
            self.peers.next_deadline(),
            self.storage.next_deadline(&self.engine),
            self.security.next_deadline(&self.config),
        ];
        let until = deadlines.into_iter().flatten().min().map(|next| self.reactor.time_until(next));
        [until, self.storage.time_to_rewrite(), self.slack.pause()].into_iter().flatten().min()
    }

    /// Whether something is left of what clients and nodes have sent.
    fn has_work(&self) -> bool {
        let unread = self.tls.as_ref().is_some_and(|tls| tls.has_unread());
        unread || !self.connections.resume.is_empty() || self.peers.has_work()
    }

    /// Lets due timers act.
    fn advance(&mut self) {
        // What was restored is put in order when all is.
        if self.storage.is_loading() || self.reactor.is_catching_up() {
            return;
        }
        if self.engine.next_deadline().is_some_and(|at| at <= self.reactor.now()) {
            self.effects.clear();
            let begin = Instant::now();
            self.engine.advance(self.reactor.now(), &mut self.effects);
            self.telemetry.timers_ran(self.reactor.now(), begin.elapsed());
            self.perform(None);
        }
    }

    /// Clients that wait for a job and are gone must not be handed one by a timer, nor by those who come after
    /// them in the same turn.
    fn drop_vanished(&mut self, events: &Events) {
        for event in events {
            let Source::Client(slot) = tokens::source(event.token()) else { continue };
            let closed = event.is_read_closed() || event.is_write_closed() || event.is_error();
            if closed && self.connections.get(slot).is_some_and(|client| client.is_blocked()) {
                self.close_now(slot);
            }
        }
    }

    fn event(&mut self, event: &mio::event::Event) {
        match tokens::source(event.token()) {
            Source::Client(slot) => self.client_event(slot, event),
            Source::Link(slot) => self.link_event(slot, event),
            Source::Listener(offset) => self.accept(offset),
            Source::BusListener(offset) => {
                self.peers.accept(offset, Carrier::new(&self.reactor, &self.config))
            }
            Source::Signal(offset) => self.signal(offset),
            Source::Waker => {
                self.http.iter_mut().for_each(Mailbox::woken);
                while let Some((unresolved, addresses)) = self.peers.take_seeds() {
                    self.step(Input::Control(Control::UnresolvedSeeds(unresolved)));
                    self.step(Input::Control(Control::Seeds(addresses)));
                }
                self.disk_event();
            }
        }
    }

    fn client_event(&mut self, slot: u32, event: &mio::event::Event) {
        let Some(client) = self.connections.get_mut(slot) else { return };
        if client.is_draining() {
            return self.part(slot);
        }
        if event.is_writable() && (!client.output.is_empty() || client.stream.has_unsent()) {
            self.connections.mark_dirty(slot);
        }
        if event.is_readable() || event.is_read_closed() || event.is_error() {
            let client = self.connections.acting(slot);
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
        match self.reactor.receive_signal(offset) {
            Some(Signal::Shutdown(name)) => {
                tracing::info!("Received {name} scheduling shutdown...");
                self.reactor.end(Ending::Shutdown);
            }
            Some(Signal::Reopen) => self.read_files_again(),
            None => {}
        }
    }

    /// Encrypted connections that had no turn yet, or hold back what their sockets have told already.
    fn read_encrypted_again(&mut self) {
        let Some(tls) = &self.tls else { return };
        for slot in tls.take_unread() {
            if let Some(client) = self.connections.get_mut(slot) {
                client.readable = true;
                self.connections.mark_resume(slot);
            }
        }
    }

    /// Goes on with clients that ran out of budget in the turn before, or were unblocked with requests pending.
    fn go_on(&mut self, resumed: Vec<u32>) {
        for offset in std::mem::take(&mut self.accept_again) {
            self.accept(offset);
        }
        for slot in resumed {
            if let Some(client) = self.connections.get_mut(slot) {
                client.resuming = false;
                self.serve(slot);
            }
        }
    }

    /// Writes all output, and closes who is to be closed: the one place where anything leaves. Other nodes come first,
    /// since clients wait for what these answer.
    pub(in crate::net) fn flush_dirty(&mut self) {
        if let Err(slots) = self.storage.sync_nodes_file(&self.engine, self.reactor.now()) {
            slots.into_iter().for_each(|slot| self.connections.close(slot, Closing::Now));
        }
        self.peers.flush(&self.reactor);
        while !self.connections.dirty.is_empty() {
            for slot in std::mem::take(&mut self.connections.dirty) {
                self.flush(slot);
            }
        }
        // What closing clients made the engine say.
        self.peers.flush(&self.reactor);
        self.connections.recycle_slots();
        self.peers.recycle_slots();
    }

    fn flush(&mut self, slot: u32) {
        let Some(client) = self.connections.get_mut(slot) else { return };
        client.dirty = false;
        if self.connections.is_held(slot, &self.storage) {
            return;
        }
        let Some(client) = self.connections.get_mut(slot) else { return };
        let result = if client.closing == Closing::Now { Ok(0) } else { client.flush() };
        if !client.output.is_empty() || client.counted > 0 {
            self.connections.count_held(slot);
        }
        let client = self.connections.acting(slot);
        match result {
            Ok(written) => {
                if written > 0 {
                    client.handed.wrote(written);
                    client.last_interaction = self.reactor.now();
                    self.telemetry.traffic().count_output(written);
                }
                let done = client.output.is_empty() && !client.stream.has_unsent();
                let unread = client.output.next_spilled();
                if client.closing == Closing::Now || unread.is_some_and(|body| body.failure().is_some()) {
                    self.close_now(slot);
                } else if client.closing == Closing::AfterReply && done && client.awaiting.is_empty() {
                    self.part(slot);
                } else if !done || client.over_soft_limit.is_some() {
                    if unread.is_some() {
                        self.connections.await_body(slot);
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
        if self.paused_until.is_some_and(|until| until <= self.reactor.now()) {
            self.paused_until = None;
            tracing::info!("Clients are no longer paused");
            self.resume_held_clients();
        }
    }

    pub(in crate::net) fn resume_held_clients(&mut self) {
        for slot in self.connections.slots() {
            let client = self.connections.acting(slot);
            if client.readable || !client.input.is_empty() || client.read_closed || client.reader.has_begun()
            {
                self.connections.mark_resume(slot);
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
        if self.storage.next_rewrite().is_some_and(|at| at <= self.reactor.now()) {
            self.storage.consider_rewrite(&self.engine, &self.config, self.reactor.now());
        }
        if self.telemetry.is_memory_report_due(self.reactor.now()) {
            self.connections.slots().into_iter().for_each(|slot| self.connections.count_held(slot));
            self.step(Input::Control(Control::ShellMemory(self.peers.heap_bytes() as u64)));
            self.telemetry.saw_memory(self.engine.memory_use().total());
            self.follow_wall_clock();
            self.storage.consider_rewrite(&self.engine, &self.config, self.reactor.now());
        }
        if !self.needs_housekeeping() || self.reactor.now() < self.next_housekeeping {
            return;
        }
        self.next_housekeeping = self.reactor.now() + HOUSEKEEPING;
        let limit = Millis::from_secs(self.config.timeout.0);
        for slot in self.connections.slots() {
            let client = self.connections.acting(slot);
            let idle = limit.0 > 0 && self.reactor.now().since(client.last_interaction) > limit;
            if idle && !client.is_blocked() && !client.is_monitor {
                tracing::debug!(peer = client.about.peer, "Closing idle client");
                self.close_now(slot);
            } else if !client.output.is_empty() {
                self.check_output_limit(slot);
            }
        }
    }

    /// Tells the log and the service manager whether the server is ready.
    pub(in crate::net) fn announce(&self) {
        if self.storage.is_loading() {
            notify::tell(notify::State::Loading);
        } else {
            notify::ready(&self.config, self.security.users().is_open(None));
        }
    }
}
