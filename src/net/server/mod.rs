//! The event loop, which passes inputs and effects between the engine and the I/O subsystems.
//!
//! An iteration waits for socket readiness or the next deadline, runs due timers, processes the input of clients and
//! peers, each within a budget, and writes all output. The time is read once per iteration.
//!
//! * `requests.rs`: takes a client's requests to the engine;
//! * `step.rs`: performs effects, and handles input from links and disks;
//! * `admin.rs`: runs the commands and HTTP calls that involve several subsystems;
//! * `config.rs`: runs CONFIG;
//! * `cluster_command.rs`: runs the forms of CLUSTER that the engine cannot;
//! * `discovery.rs`: serves libraries in Sentinel mode;
//! * `stopping.rs`: runs SHUTDOWN, and ends the loop;
//! * `diagnosis.rs`: detects this node's health conditions.
//!
//! The engine does no I/O. Each call of `step` gives it one input, and performs the effects that it returns,
//! such as replies and messages. Clients, and links to other nodes, are identified by slot numbers.

mod admin;
mod cluster_command;
mod config;
mod diagnosis;
mod discovery;
mod requests;
mod step;
mod stopping;

use std::io;
use std::time::{Duration, Instant};

use mio::Events;

use super::allocator::MemoryTrimmer;
use super::config_file::ConfigFile;
use super::connections::{Action, Connections, client_budget};
use super::http::Mailbox;
use super::peers::{LinkContext, Peers};
use super::reactor::tokens::{self, Source};
use super::reactor::{Ending, Reactor, Signal};
use super::security::Security;
use super::storage::{AofError, Storage};
use super::telemetry::{Telemetry, notify};

use crate::config::Configuration;
use crate::engine::{Control, Effects, Engine, Input, MemoryLevel, Request, SpillInput, WorkerRequest};

use crate::types::Args;

/// All state of the event loop's thread. It passes inputs and effects between the engine and the I/O subsystems
/// (connections, peers, storage, security and telemetry), which ARCHITECTURE.md calls owners.
pub(in crate::net) struct Server {
    reactor: Reactor,
    engine: Engine,
    /// The effects of the last step. Its buffers are reused.
    effects: Effects,
    large_queues: diagnosis::LargeQueues,
    config: Configuration,
    config_file: ConfigFile,
    connections: Connections,
    peers: Peers,
    storage: Storage,
    security: Security,
    telemetry: Telemetry,
    http: Option<Mailbox>,
    trimmer: MemoryTrimmer,
    stop: stopping::Stop,
}

/// Why the event loop had to stop.
#[derive(Debug)]
pub(crate) enum RunError {
    /// Polling for events failed.
    Loop(io::Error),
    /// The append-only file cannot be loaded.
    Aof(AofError),
}

/// The most readiness events that one poll returns.
const EVENTS: usize = 256;

/// The components from which the server is built; see `net::assemble`.
pub(in crate::net) struct Parts {
    pub(in crate::net) reactor: Reactor,
    pub(in crate::net) engine: Engine,
    pub(in crate::net) config: Configuration,
    pub(in crate::net) config_file: ConfigFile,
    pub(in crate::net) connections: Connections,
    pub(in crate::net) peers: Peers,
    pub(in crate::net) storage: Storage,
    pub(in crate::net) security: Security,
    pub(in crate::net) telemetry: Telemetry,
    pub(in crate::net) http: Option<Mailbox>,
}

impl Server {
    pub(in crate::net) fn new(parts: Parts) -> io::Result<Server> {
        let Parts {
            mut reactor,
            mut engine,
            config,
            config_file,
            connections,
            mut peers,
            storage,
            security,
            telemetry,
            http,
        } = parts;
        // Refresh the time, because opening the files may have taken long.
        reactor.tick();
        // A node that has an AOF to load accepts other nodes only afterwards, in `continue_loading`.
        if !storage.is_loading() {
            peers.listen(reactor.registry())?;
        }
        // Waiting and running times are reported over HTTP, so they are measured only if that is served.
        if config.http_port != 0 {
            engine.time_deliveries();
        }
        let (effects, trimmer) =
            (Effects::new().with_reply_limit(client_budget(&config)), MemoryTrimmer::default());
        Ok(Server {
            reactor,
            engine,
            effects,
            large_queues: Default::default(),
            config,
            config_file,
            connections,
            peers,
            storage,
            security,
            telemetry,
            http,
            trimmer,
            stop: stopping::Stop::default(),
        })
    }

    pub(in crate::net) fn config(&self) -> &Configuration {
        &self.config
    }

    /// Runs until shutdown.
    pub(in crate::net) fn run(&mut self) -> Result<Ending, RunError> {
        let mut events = Events::with_capacity(EVENTS);
        loop {
            let has_handed_over = self.await_records();
            let has_work = self.has_work();
            let timeout = if has_work { Some(Duration::ZERO) } else { self.time_to_sleep() };
            let woken = self.reactor.wait(&mut events, timeout, has_work);
            if has_handed_over {
                self.take_replies_back();
            }
            let late = match woken {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                result => result.map_err(RunError::Loop)?,
            };
            self.connections.set_time(self.reactor.now());
            // Tell the engine that the process has stalled. It may close the start barrier to catch up.
            if let Some(late) = late.filter(|_| !self.storage.is_loading()) {
                self.step(Input::Control(Control::Stalled(late)));
                self.follow_barrier();
            }
            self.follow_calendar();
            self.telemetry.traffic().turn(self.reactor.now());
            self.large_queues = Default::default();
            self.run_iteration(&events);
            self.continue_loading().map_err(RunError::Aof)?;
            self.telemetry.record_iteration(self.reactor.clock().since_tick());
            if let Some(ending) = self.reactor.ending()
                && self.is_ready_to_end(ending)
            {
                if !self.storage.is_loading() {
                    self.step(Input::Control(Control::Shutdown));
                    self.flush_dirty();
                }
                return Ok(ending);
            }
            // A message in the last iteration would make the watchdog limit the time for shutting down.
            self.telemetry.send_keep_alive_if_due();
        }
    }

    /// Runs one iteration: timers, new input, input left over from the last iteration, background work, and
    /// output.
    fn run_iteration(&mut self, events: &Events) {
        self.storage.report_writes(&mut self.engine, self.reactor.now());
        self.drop_vanished(events);
        self.advance();
        // Take these lists before handling events, so that whoever uses up a budget now waits for the next
        // iteration.
        let resumed = self.connections.take_resumed();
        let resumed_links = self.peers.take_resumed_links();
        for event in events {
            self.event(event);
        }
        self.connections.accept_waiting(self.reactor.registry(), &self.config, self.telemetry.traffic());
        for slot in resumed {
            let action = self.connections.resume(slot);
            self.apply(slot, action);
        }
        self.peers.accept_waiting(LinkContext::new(&self.reactor, &self.config));
        for slot in resumed_links {
            if self.peers.resume(slot) {
                self.serve_link(slot);
            }
        }
        // After a stall, links must not time out before their pending input has been read.
        if !self.reactor.is_catching_up() {
            self.watch_links();
        }
        self.continue_lookups();
        self.continue_saving_users();
        self.peers.look_for_seeds(&self.engine, self.reactor.now());
        if self.security.watch_certificates(&self.config, &mut self.peers, &self.reactor) {
            self.http.iter().for_each(|http| http.encrypt_with(self.security.http_tls()));
        }
        self.storage.compact_nodes_file(&self.engine);
        self.connections.end_pause();
        self.follow_barrier();
        self.publish_failover();
        self.security.answer_failed_logins(&mut self.connections);
        let has_requests =
            events.iter().any(|event| !matches!(tokens::source(event.token()), Source::Link(_)));
        self.storage.measure_disk(&mut self.engine, has_requests, self.reactor.now());
        self.housekeeping();
        self.storage.continue_rewrite(&self.engine);
        self.answer_http_calls();
        if self.storage.can_spill() {
            self.write_segments();
            if self.storage.has_segment_threads() {
                self.finish_reads();
                self.storage.reclaim_segments(&self.engine, self.reactor.now());
            }
        }
        self.storage.submit_due_records(self.reactor.now());
        self.check_writer();
        self.save_nodes(Duration::ZERO);
        self.flush_dirty();
        self.release_held();
        self.resume_bulk_work();
    }

    /// Lets the bulk work whose send windows are full continue, once the links have written it.
    fn resume_bulk_work(&mut self) {
        let (full, cx) = (self.engine.full_send_windows(), LinkContext::new(&self.reactor, &self.config));
        if full > 0 && self.peers.has_written_bulk(full, self.storage.oldest_deferred_message(), cx) {
            self.step(Input::Control(Control::LinksWritten));
        }
    }

    /// Returns the time until the next deadline, or `None` if there is none.
    fn time_to_sleep(&mut self) -> Option<Duration> {
        let asked = self.http.as_ref().is_some_and(Mailbox::is_due);
        if asked || self.reactor.is_catching_up() || self.storage.is_loading() {
            return Some(Duration::ZERO);
        }
        let deadlines = [
            self.engine.next_deadline(),
            self.connections.next_deadline(&self.config),
            self.peers.next_deadline(),
            self.storage.next_deadline(&self.engine),
            self.security.next_deadline(&self.config),
            self.telemetry.conditions().next_deadline(),
            self.stop.next_deadline(),
        ];
        let until = deadlines.into_iter().flatten().min().map(|next| self.reactor.time_until(next));
        let keep_alive = self.telemetry.time_to_keep_alive();
        [until, self.storage.time_to_rewrite(), self.trimmer.pause(), keep_alive].into_iter().flatten().min()
    }

    /// Whether input from clients or peers is still waiting to be processed.
    fn has_work(&self) -> bool {
        self.connections.has_work() || self.peers.has_work()
    }

    /// Runs the engine's due timers.
    fn advance(&mut self) {
        // Timers must not act on restored jobs until all of them are loaded.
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

    /// Closes blocked clients that have disconnected. This runs first in an iteration, so that neither a timer nor
    /// another client's command delivers a job to them.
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
            Source::Client(slot) => {
                let action = self.connections.take_event(slot, event);
                self.apply(slot, action);
            }
            Source::Link(slot) => self.link_event(slot, event),
            Source::Listener(offset) => self.connections.accept(
                offset,
                self.reactor.registry(),
                &self.config,
                self.telemetry.traffic(),
            ),
            Source::BusListener(offset) => {
                self.peers.accept(offset, LinkContext::new(&self.reactor, &self.config))
            }
            Source::Signal(offset) => self.signal(offset),
            // A wake-up does not say which thread sent it, so check HTTP, the resolvers and the disk.
            Source::Waker => {
                self.http.iter_mut().for_each(Mailbox::woken);
                while let Some((unresolved, addresses)) = self.peers.take_seeds() {
                    self.step(Input::Control(Control::UnresolvedSeeds(unresolved)));
                    self.step(Input::Control(Control::Seeds(addresses)));
                }
                self.continue_meets();
                self.disk_event();
            }
        }
    }

    fn signal(&mut self, offset: usize) {
        match self.reactor.receive_signal(offset) {
            Some(Signal::Shutdown(name)) => self.stop_for_signal(name),
            Some(Signal::Reload) => self.read_files_again(),
            None => {}
        }
    }

    /// Writes all pending output, and closes the connections that are marked for closing. Only the writer thread
    /// also sends, while the loop sleeps. Peers are flushed first, because clients wait for their answers.
    pub(in crate::net) fn flush_dirty(&mut self) {
        self.peers.flush(&self.reactor);
        while let Some(dirty) = self.connections.take_dirty() {
            for slot in dirty {
                let action =
                    self.connections.flush(slot, &self.storage, &self.config, self.telemetry.traffic());
                self.apply(slot, action);
            }
        }
        // Send the messages that the engine produced when clients were closed.
        self.peers.flush(&self.reactor);
        self.connections.recycle_slots();
        self.peers.recycle_slots();
    }

    /// Does periodic maintenance: closes idle clients, enforces soft limits, and samples memory use. Runs only when the
    /// loop is awake anyway.
    fn housekeeping(&mut self) {
        self.trimmer.used(self.engine.memory_use().total(), self.engine.job_count());
        for slot in self.connections.eviction_order() {
            let action = self.connections.evict(slot);
            self.apply(slot, action);
        }
        self.storage.check_format(&self.engine, &self.config);
        self.storage.mark_if_stale(&self.engine);
        // Handle a due rewrite now, because the loop does not sleep while one is due.
        if self.storage.next_rewrite().is_some_and(|at| at <= self.reactor.now()) {
            self.storage.consider_rewrite(&self.engine, &self.config, self.reactor.now());
        }
        let is_report_due = self.telemetry.is_memory_report_due(self.reactor.now());
        if is_report_due
            || self.telemetry.conditions().next_deadline().is_some_and(|at| at <= self.reactor.now())
        {
            self.update_conditions();
        }
        if is_report_due {
            self.connections.count_all_held();
            // The buffers of the links count against `maxmemory`.
            self.step(Input::Control(Control::ShellMemory(self.peers.heap_bytes() as u64)));
            let accounted = self.engine.memory_use().total() + self.connections.held();
            let wasted = self.trimmer.measure_fragmentation(accounted, self.config.maxmemory.0);
            self.step(Input::Control(Control::Fragmentation(wasted)));
            self.telemetry.saw_memory(self.engine.memory_use().total());
            self.follow_wall_clock();
            self.storage.consider_rewrite(&self.engine, &self.config, self.reactor.now());
        }
        self.connections.close_unreachable(&self.config);
        self.connections.continue_lingering();
        self.connections.timed_out(&self.config).into_iter().for_each(|slot| self.close_now(slot));
    }

    /// Updates the list of health conditions.
    fn update_conditions(&mut self) {
        if !self.storage.is_loading() && self.engine.memory_level() == MemoryLevel::Critical {
            // An ENQUEUE without jobs triggers the eviction that may free memory for ADDJOB.
            self.query(Request::Worker(WorkerRequest::Enqueue {
                ids: Args::new(&[], &[], &mut []).list_from(0),
            }));
        }
        let now = self.reactor.now();
        let found = diagnosis::diagnose(
            &self.engine,
            &self.storage,
            &self.config,
            self.security.certificate_expiry(),
            now,
        );
        self.telemetry.conditions_mut().update(found, now);
    }

    /// Reports to the log and to the service manager whether the server is ready.
    pub(in crate::net) fn announce(&self) {
        if self.storage.is_loading() {
            notify::send_state(notify::State::Loading);
        } else {
            notify::ready(&self.config, self.security.users().is_open(None));
        }
    }

    /// Does what `Connections` has decided for a client.
    #[inline]
    fn apply(&mut self, slot: u32, action: Action) {
        match action {
            Action::Wait => {}
            Action::Serve => self.serve(slot),
            Action::Close => self.close_now(slot),
        }
    }

    /// Closes a connection, and reports its pending requests and unsent jobs to the engine.
    fn close_now(&mut self, slot: u32) {
        let Some(closed) = self.connections.close_now(slot, self.reactor.registry()) else { return };
        self.cancel(closed.requests);
        self.step(Input::Control(Control::Disconnected(closed.client)));
        // `unread` are the jobs whose spilled bodies could not be read for this client. `lost` are the jobs
        // whose reply has not reached it.
        for job in &closed.unread {
            self.step(Input::Spill(SpillInput::Postpone(job)));
        }
        if !closed.lost.is_empty() {
            self.step(Input::NotReached { jobs: &closed.lost });
        }
        if !closed.delivered.is_empty() {
            self.step(Input::WorkerLeft { jobs: &closed.delivered });
        }
    }

    /// Whether the start barrier is closed: the node has just started, joined or stalled, and serves no
    /// client until it has learned from the other nodes what it has missed. While the AOF loads, the commands
    /// that need it are refused instead.
    #[inline]
    fn is_starting(&self) -> bool {
        self.engine.is_starting() && !self.storage.is_loading()
    }

    /// Pauses or resumes clients and HTTP requests if the start barrier has closed or opened.
    fn follow_barrier(&mut self) {
        if !self.engine.is_starting() && !self.storage.is_loading() {
            self.repeat_revocations();
        }
        let is_starting = self.is_starting();
        if self.connections.set_barrier(is_starting) {
            self.http.iter().for_each(|http| http.hold_requests(is_starting));
        }
    }
}
