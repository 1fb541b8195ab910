//! The state machine: jobs, queues, waiting clients, timers, membership.
//!
//! The whole of it is deterministic: time comes in with every call, chance comes from the seed, and what is to
//! be done goes out as one ordered list of effects. It performs no I/O and reads no clock, so that the event
//! loop, the scripted tests and a simulator run the same code.
//!
//! What it owes its driver, and what the driver owes it:
//!
//! 1. `now` should not go back from one call to the next; if it does, the engine keeps its own later time.
//! 2. After every [`Engine::step`] or [`Engine::advance`] the caller performs all effects, in order, before
//!    the next call.
//! 3. The same seed, settings and inputs give the same effects, byte for byte, on every machine.
//! 4. No input can make the engine panic. A panic means that the engine contradicted itself.
//!
//! [`Engine::audit`] recounts everything that the parts keep twice.

mod admission;
mod api;

mod background;
mod cluster;
mod delivery;
mod features;
#[cfg(test)]
#[path = "tests/many_queues_tests.rs"]
mod many_queues_tests;
mod replication;
#[cfg(test)]
#[path = "tests/restore_tests.rs"]
mod restore_tests;
mod router;
mod runtime;
#[doc(hidden)]
pub mod spill;
mod store;
pub(crate) mod stored;
mod view;

use super::bus::NodesConf;
use super::types::{NodeId, UnixMillis};
use admission::add;
use admission::unique::Searches;
use delivery::Delivery;
use features::bulk::purge;
use features::query::{dashboard, inspect, scan};
use features::{FeatureSet, qconf, retry, timers, topics, worker};
use replication::Replicator;
use runtime::Runtime;
use store::Store;
use store::phase::Phase;

pub use admission::unique::KeyTotals;
pub(crate) use api::context::RequestContext;
pub use api::effect::{
    BodyRef, Effect, Effects, Hold, Image, Images, JobRow, Outgoing, Rows, SendTo, Siblings,
};
pub use api::input::{
    ClientId, Control, HandedJob, Input, LinkId, PeerLinkId, Persistence, UserRules, UsersChange, Via,
};
pub use api::policy::{Policy, PolicyField, policy_manual};
pub use api::reply::{
    ClusterInfo, GlobalAbout, GlobalFigures, HelloNode, JobDetails, JobEnd, Moved, QueueDetails, QueueFacts,
    Refusal, Reply, ScheduleDetails,
};
pub use api::request::{
    ActiveJob, AddJob, AddJobs, AddUnique, AskPiece, ClusterRequest, Failure, Fenced, FencedAct,
    GetByPattern, GetJob, Global, JScan, JScanReply, JobState, JobStates, KeyRequest, MoveJobs, OnceAdded,
    Order, PauseState, QConf, QScan, ReadKept, ReplayJobs, Replication, Request, ScanBudget, TopicRequest,
    Unique, Wait, WaitJob, With,
};
pub use api::schedule::{
    CronRequest,
    definition::{Missed, Schedule},
    timing::TimingError,
};
pub use api::settings::{EngineSettings, EvictionPolicy};
pub(crate) use cluster::UnresolvedSeeds;
pub(crate) use router::inbox::step_notices;
#[doc(hidden)]
pub use router::membership::{is_starting, prepare_to_stop};
pub(crate) use router::membership::{lacks_seeds, set_unresolved_seeds, unmet_seeds};
pub(crate) use runtime::effort::Effort;
pub use store::journal::Walk;
pub use store::memory::{MemoryLevel, MemoryUse};
pub use store::restore::Requeueing;

/// Where all of an engine's chance comes from.
#[derive(Clone, Copy, Debug)]
pub struct Seed(pub [u8; 32]);

/// One node's jobs, queues and knowledge of the cluster.
pub struct Engine {
    store: Store,
    replicator: Replicator,
    delivery: Delivery,
    searches: Searches,
    features: FeatureSet,
    pub(crate) context: RequestContext,
}

/// The work that the steps have done so far beyond the usual.
#[inline]
pub(crate) fn effort(engine: &Engine) -> Effort {
    engine.store.rt.effort
}

/// How many timers one [`Engine::advance`] lets fire, so that a storm of them cannot keep clients waiting.
const TIMERS_PER_ADVANCE: usize = 1000;
/// Fewer fire if they leave events, since one fan-out makes a job for every bound queue.
const EVENTS_PER_ADVANCE: usize = 32;

impl Engine {
    /// An engine without jobs. `nodes` is what the node table of the last run says, or [`NodesConf::alone`].
    pub fn new(settings: EngineSettings, nodes: &NodesConf, seed: Seed, now: UnixMillis) -> Engine {
        let (rt, table_seed) = Runtime::new(settings, seed.0, now);
        let mut engine = Engine {
            store: Store::new(rt, nodes, table_seed),
            replicator: Replicator::new(),
            delivery: Delivery::default(),
            searches: Searches::default(),
            features: FeatureSet::default(),
            context: RequestContext::default(),
        };
        engine.deliver_events(&mut Effects::new());
        engine.features.joining.node_started(&mut engine.store);
        engine.plan_work();
        engine
    }

    /// Takes in one thing that happened.
    pub fn step(&mut self, now: UnixMillis, input: Input<'_>, out: &mut Effects) {
        self.store.rt.now = self.store.rt.now.max(now);
        match input {
            // What is asked for with every job has a short way. GETJOB needs no memory, and ADDJOB checks it itself.
            Input::Request { client, request: Request::GetJob(request) } => {
                self.delivery.get_job(&mut self.store, client, &request, out);
            }

            Input::Request { client, request: Request::AddJob(request) }
                if !self.features.joining.is_waiting() =>
            {
                add::add_job(&mut self.store, &mut self.replicator, client, request, out);
            }
            Input::Request { client, ref request } if self.store.lacks_memory_for(request) => {
                out.reply(client, Reply::Refused(Refusal::OutOfMemory));
            }
            Input::Request { client, request: Request::AckJob { ids, result } } => {
                let reply = self.replicator.ack_jobs(&mut self.store, ids, result, out);
                out.reply(client, reply);
            }
            input => self.take_other(input, out),
        }
        self.settle(out);
        self.store.save_changed_nodes(out);
        self.store.remember(out);
    }

    /// Does what is due; bounded per call. If more is due, [`Engine::next_deadline`] says so.
    pub fn advance(&mut self, now: UnixMillis, out: &mut Effects) {
        self.store.rt.now = self.store.rt.now.max(now);
        let began = self.store.rt.effort;
        let timers = if self.features.joining.holds_jobs() { 0 } else { TIMERS_PER_ADVANCE };
        for _ in 0..timers {
            let Some(job) = self.store.wheel.pop_due(&mut self.store.jobs, self.store.rt.now) else { break };
            timers::on_timer(&mut self.store, &mut self.replicator, job, out);
            if self.store.rt.events.len() >= EVENTS_PER_ADVANCE || self.store.rt.effort.is_spent_since(began)
            {
                break;
            }
        }
        if self.store.rt.work_at <= self.store.rt.now {
            self.work_in_background(out);
        }
        self.settle(out);
        self.store.retire_idle_queues();
        self.store.save_changed_nodes(out);
        self.store.remember(out);
    }

    /// When [`Engine::advance`] must be called at the latest; exact or early, never late.
    pub fn next_deadline(&self) -> Option<UnixMillis> {
        let work = (!self.store.rt.work_at.is_never()).then_some(self.store.rt.work_at);
        let timer = self.store.wheel.next_deadline().filter(|_| !self.features.joining.holds_jobs());
        [timer, work, self.store.next_idle_check()].into_iter().flatten().min()
    }

    /// How many jobs this node knows, in any state. A leaving node also counts the outcomes and released jobs that it has yet
    /// to hand over, and its running replays, so it can be stopped at zero.
    pub fn job_count(&self) -> usize {
        self.store.jobs.len()
            + self.replicator.outcomes_to_hand_over(&self.store)
            + self.replicator.open_releases(&self.store)
            + self.features.replays.holding_up_drain(&self.store)
    }

    /// How many of them are in each state, in the order of [`JobState::ALL`].
    pub fn job_counts(&self) -> [u64; 4] {
        let mut counts = [0; 4];
        for phase in Phase::ALL {
            counts[phase.state() as usize] += self.store.count_in(phase);
        }
        counts
    }

    /// How many queues exist, empty ones included.
    pub fn queue_count(&self) -> usize {
        self.store.queues.len()
    }

    /// How many clients wait for a job, or for copies of theirs.
    pub fn blocked_count(&self) -> usize {
        self.store.rt.blocked.len()
    }

    /// Whether this client waits for an answer.
    pub fn is_blocked(&self, client: ClientId) -> bool {
        self.store.rt.blocked.waits_for(client).is_some()
    }

    /// Whether no other node is a member.
    pub fn is_alone(&self) -> bool {
        self.store.nodes.is_alone()
    }

    /// Whether other members are missing, or there are none: it is of use to look for them where `cluster-seeds` says.
    pub fn looks_for_nodes(&self) -> bool {
        self.store.nodes.is_alone() || self.store.nodes.misses_members() || unmet_seeds(self) > 0
    }

    /// This node's identity.
    pub fn me(&self) -> NodeId {
        self.store.nodes.me()
    }

    /// All records were taken in: queues what is to be queued, and sets the timers. Returns how many jobs were queued.
    pub fn finish_restore(&mut self, now: UnixMillis, requeueing: Requeueing) -> u64 {
        let queued = self.store.requeue_restored(now, requeueing);
        // Loading takes time.
        self.features.joining.node_started(&mut self.store);
        // Nobody is connected yet, so there are no effects.
        self.deliver_events(&mut Effects::new());
        queued
    }

    fn take_other(&mut self, input: Input<'_>, out: &mut Effects) {
        match input {
            Input::Request { client, request } => self.request(client, request, out),
            Input::ClientGone { client } => self.client_gone(client, out),
            Input::NotReached { jobs } => jobs.iter().for_each(|job| self.store.take_back(job, out)),
            Input::LinkUp { link } => self.link_up(link, out),
            Input::LinkDown { link } => self.link_down(link, out),
            Input::Message { via, header, message } => self.message(via, header, message, out),
            Input::Control(Control::Seeds(seeds)) => self.meet_seeds(seeds, out),
            Input::Control(Control::Settings(settings)) => {
                self.store.rt.settings = settings;
                self.store.relieve_memory();
            }
            Input::Control(Control::ShellMemory(bytes)) => self.store.memory.shell = bytes,
            Input::Control(Control::Persist(persistence)) => self.store.set_persistent(persistence),
            Input::Control(Control::Users(change)) => self.store.change_users(*change, out),
            Input::Control(Control::BusClosed(is_closed)) => self.store.users.are_shared = is_closed,
            Input::Control(Control::RecordsLost) => self.replicator.records_were_lost(&mut self.store, out),
            Input::Control(Control::DiskFailing(fails)) => {
                self.store.disk_fails = fails;
                self.features.resumption.look_for_suspended_jobs(&mut self.store, out);
            }
            Input::Control(Control::WallClock { ahead }) => self.store.journal.set_wall_clock(ahead),
        }
    }

    fn request(&mut self, client: ClientId, request: Request<'_>, out: &mut Effects) {
        let reply = match request {
            Request::GetJob(_) | Request::AckJob { .. } => unreachable!("a step sees to them itself"),
            Request::AddJob(_) | Request::AddJobs(_) | Request::AddUnique(_) => {
                let Engine { store, replicator, searches, features, .. } = self;
                return features.add(store, replicator, searches, client, request, out);
            }
            Request::Key(request) => return self.searches.ask_about_key(&mut self.store, client, &request),
            Request::WaitJob(request) => {
                return self.features.end_waits.wait_job(&mut self.store, client, &request, out);
            }
            Request::FastAck { ids } => self.replicator.fast_ack_jobs(&mut self.store, ids, out),
            Request::DelJob { ids } => self.replicator.delete_jobs(&mut self.store, ids, out),
            Request::Enqueue { ids } => {
                let Engine { store, replicator, searches, features, .. } = self;
                return features.commits.enqueue(store, replicator, searches, client, ids, out);
            }
            Request::Nack { ids, failure } => {
                retry::nack_jobs(&mut self.store, &mut self.replicator, ids, failure, out)
            }
            Request::Fenced(request) => {
                let (forwards, text) = (&mut self.features.forwards, self.context.progress.as_deref());
                return forwards.fenced(&mut self.store, &mut self.replicator, client, &request, text, out);
            }
            Request::Dequeue { ids } => worker::dequeue_jobs(&mut self.store, ids),
            Request::Working { id, lease } => {
                worker::working(&mut self.store, id, lease, self.context.progress.as_deref(), out)
            }
            Request::GetByPattern(request) => {
                return self.delivery.get_by_pattern(&mut self.store, client, &request, out);
            }
            Request::Cancel { ids } => self.replicator.cancel_jobs(&mut self.store, ids, out),
            Request::Hello => self.hello(),
            Request::Cluster(request) => return self.cluster(client, request, out),
            Request::FlushAll => {
                self.flush(out);
                Reply::Ok
            }
            Request::Cron { .. }
            | Request::Pause { .. }
            | Request::QConf { .. }
            | Request::Global { .. }
            | Request::ReadKept { .. }
            | Request::Replay { .. }
            | Request::Topic { .. }
            | Request::AskPiece { .. }
            | Request::Order { .. }
            | Request::Move { .. }
            | Request::QPurge { .. } => return self.queue_request(client, request, out),
            Request::Show { .. }
            | Request::QLen { .. }
            | Request::QPeek { .. }
            | Request::QStat { .. }
            | Request::QScan { .. }
            | Request::JScan { .. } => {
                let reply = self.query(request, out);
                self.store.show_bodies(&reply, out);
                reply
            }
        };
        out.reply(client, reply);
    }

    /// Requests about whole queues, their policies and schedules.
    fn queue_request(&mut self, client: ClientId, request: Request<'_>, out: &mut Effects) {
        let reply = match request {
            Request::Cron(request) => {
                return self.features.schedules.cron(
                    &mut self.store,
                    &mut self.replicator,
                    &mut self.searches,
                    client,
                    &request,
                    out,
                );
            }
            Request::Pause { queue, change, broadcast } => {
                qconf::pause(&mut self.store, queue, change, broadcast, out)
            }
            Request::QConf(request) => qconf::qconf(&mut self.store, request, out),
            Request::Global(request) => {
                return self.features.questions.ask_all_nodes(&mut self.store, client, request, out);
            }
            Request::ReadKept(request) => {
                return self.features.readings.read_kept(&mut self.store, client, &request, out);
            }
            Request::Replay { queue, what } => {
                return self.features.replays.replay(
                    &mut self.store,
                    &mut self.replicator,
                    &mut self.searches,
                    &mut self.features.readings,
                    client,
                    (queue, *what),
                    out,
                );
            }
            Request::Topic(request) => topics::topic(&mut self.store, request, out),
            Request::AskPiece(asked) => return dashboard::ask_piece(&mut self.store, &asked, out),
            Request::Order { order, search } => {
                return self.features.bulk.begin_bulk(
                    &mut self.store,
                    &mut self.replicator,
                    Some(client),
                    order,
                    &search,
                    out,
                );
            }
            Request::Move { from, what } => {
                self.features.moves.move_jobs(&mut self.store, &mut self.replicator, from, &what, out)
            }
            Request::QPurge { queue, filter } => {
                let reply = purge::purge(&mut self.store, queue, filter.as_deref(), out);
                return self.features.purges.reply_when_purged(&mut self.store, client, reply, out);
            }
            _ => unreachable!("the caller has handled the others"),
        };
        out.reply(client, reply);
    }

    /// Requests that only read this node.
    fn query(&self, request: Request<'_>, out: &mut Effects) -> Reply {
        match request {
            Request::Show { id, worker: false } => self.store.show(id),
            Request::Show { id, worker: true } => inspect::show_with_worker(&self.store, id),
            Request::QLen { queue } => inspect::queue_len(&self.store, queue),
            Request::QPeek { queue, count } => inspect::peek(&self.store, queue, count, out),
            Request::QStat { queue } => inspect::queue_stat(&self.store, queue),
            Request::QScan(request) => scan::scan_queues(&self.store, &request),
            Request::JScan(request) => scan::scan_jobs(&self.store, &request, out),
            _ => unreachable!("the caller has handled the others"),
        }
    }
}
