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

mod ack;
mod add;
mod arbitration;
mod audit;
mod awake_wheel;
mod background;
mod batch;
mod blocking;
mod cluster;
mod demand;
mod desk;
mod effect;
mod end_waits;
mod evacuation;
mod failing;
mod federation;
mod global;
mod groups;
mod inbox;
mod input;
mod inspect;
mod job;
mod job_table;
mod kept;
mod key_index;
mod life;
mod matching;
mod membership;
mod memory;
mod moving;
mod orders;
mod outbox;
mod overflow;
mod patterns;
mod pending;
mod permits;
mod persist;
mod pieces;
mod placement;
mod policy;
mod prepared;
mod purge;
mod queue;
mod queue_table;
mod recently_removed;
mod recovery;
mod replay;
mod replica;
mod replication;
mod reply;
mod request;
mod requeue;
mod restore;
#[cfg(test)]
mod restore_tests;
mod scan;
mod schedules;
mod settings;
mod subscriptions;
mod successor;
mod sweep;
mod tenants;
mod topics;
mod traces;
mod unique;
mod view;

use std::collections::BTreeSet;

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use crate::bus::NodesConf;
use crate::types::{Ctime, Ended, NodeId, UnixMillis};
use awake_wheel::AwakeWheel;
use batch::Batches;
use blocking::Waiters;
use cluster::Cluster;
use end_waits::EndWaits;
use evacuation::Evacuation;
use job::QueueId;
use job_table::JobTable;
use life::{Cause, Losses};
use matching::MeetingPoints;
use memory::Memory;
use pending::Pending;
use persist::Persist;
use queue_table::QueueTable;
use recently_removed::RecentlyRemoved;
use recovery::Recovery;
use restore::Restoring;
use schedules::Schedules;
use sweep::Sweep;
use traces::Traces;
use unique::Searches;

pub use effect::{BodyRef, Effect, Effects, Image, Images, JobRow, Outgoing, Rows, SendTo, Siblings};
pub use input::{ClientId, Control, HandedJob, Input, LinkId, PeerLinkId, Via};
pub use memory::{MemoryLevel, MemoryUse};
pub use persist::{Hold, Persistence, Walk};
pub use policy::{Policy, PolicyField, UserRules, UsersChange, policy_manual};
pub use reply::{
    ClusterInfo, GlobalAbout, GlobalFigures, HelloNode, JobDetails, JobEnd, Moved, QueueDetails, QueueFacts,
    Refusal, Reply, ScheduleDetails,
};
pub use request::{
    ActiveJob, AddJob, AddJobs, AddUnique, AskPiece, ClusterRequest, Failure, Fenced, FencedAct,
    GetByPattern, GetJob, Global, JScan, JScanReply, JobState, JobStates, KeyRequest, MoveJobs, OnceAdded,
    Order, PauseState, QConf, QScan, ReadKept, ReplayJobs, Replication, Request, ScanBudget, TopicRequest,
    Unique, Wait, WaitJob, With,
};
pub use restore::Requeueing;
pub use schedules::{CronRequest, Missed, Schedule, TimingError};
pub use settings::{EngineSettings, EvictionPolicy};
pub use unique::KeyTotals;

/// Where all of an engine's chance comes from.
#[derive(Clone, Copy, Debug)]
pub struct Seed(pub [u8; 32]);

/// One node's jobs, queues and knowledge of the cluster.
pub struct Engine {
    settings: EngineSettings,
    now: UnixMillis,
    nodes: Cluster,
    jobs: JobTable,
    queues: QueueTable,
    waiters: Waiters,
    /// Queues of other nodes that clients want by a pattern.
    patterns: patterns::Patterns,
    /// Clients that wait for the copies of their job.
    pending: Pending,
    /// Jobs that were added together, and wait for each other.
    batches: Batches,
    traces: Traces,
    /// Clients that wait for the end of jobs.
    end_waits: EndWaits,
    /// Keys that clients want jobs for.
    searches: Searches,
    schedules: Schedules,
    grouping: groups::Grouping,
    subscriptions: subscriptions::Subscriptions,
    /// Queues, by the time when it is looked at their traffic between nodes again.
    asking: BTreeSet<(UnixMillis, QueueId)>,
    meeting_points: MeetingPoints,
    recently_removed: RecentlyRemoved,
    /// Jobs that an operator has ended while workers may have had them.
    cancelled: RecentlyRemoved,
    /// Jobs of which this node has recently refused a copy.
    refused_copies: RecentlyRemoved,
    /// Where the pass goes on that looks for purged jobs, if there is one.
    purge_cursor: Option<u64>,
    /// What clients ask about all nodes.
    questions: global::Questions,
    orders: orders::Orders,
    /// What MOVE was told to do.
    moves: Vec<moving::Task>,
    /// What the MOVEs of other nodes have asked for.
    shipments: Vec<moving::Shipment>,
    /// What REPLAY was told to do, and the number of the last task.
    replays: Vec<replay::Task>,
    last_replay: u64,
    /// What is asked about kept jobs.
    readings: kept::Readings,
    sweep: Sweep,
    evacuation: Evacuation,
    wheel: AwakeWheel,
    /// Until then there is no background work to do.
    work_at: UnixMillis,
    memory: Memory,
    /// How many jobs are in each state, by [`JobState`].
    in_state: [u64; 4],
    ended: Ended,
    losses: Losses,
    /// Cryptographic, for job and node IDs, which nobody must be able to guess.
    ids: StdRng,
    /// For everything else, so that one more draw here does not change every ID of a test.
    chance: StdRng,
    last_ctime: Ctime,
    /// Queues of which something has changed in this step that may concern clients or nodes that wait, in that order.
    ready: Vec<QueueId>,
    /// Queues of the GETJOB at hand; kept for its capacity.
    visited: Vec<QueueId>,
    persist: Persist,
    restoring: Restoring,
    /// What is told to be appended is not written at the moment.
    disk_fails: bool,
    recovery: Recovery,
    storing_policies: policy::Storing,
    users: policy::UserRows,
    tenants: tenants::Tenants,
}

/// How many timers one [`Engine::advance`] lets fire, so that a storm of them cannot keep clients waiting.
const TIMERS_PER_ADVANCE: usize = 1000;

impl Engine {
    /// An engine without jobs. `nodes` is what the node table of the last run says, or [`NodesConf::alone`].
    pub fn new(settings: EngineSettings, nodes: &NodesConf, seed: Seed, now: UnixMillis) -> Engine {
        let mut ids = StdRng::from_seed(seed.0);
        let mut chance_seed = seed.0;
        // Any other seed will do, as long as it follows from the first.
        chance_seed.iter_mut().for_each(|byte| *byte = !*byte);
        let table_seed = ids.next_u64();
        let mut engine = Engine {
            settings,
            now,
            nodes: Cluster::new(nodes, table_seed, now),
            jobs: JobTable::new(table_seed),
            queues: QueueTable::new(table_seed),
            waiters: Waiters::new(table_seed),
            patterns: patterns::Patterns::default(),
            pending: Pending::new(table_seed),
            batches: Batches::default(),
            traces: Traces::default(),
            end_waits: EndWaits::default(),
            searches: Searches::default(),
            schedules: Schedules::default(),
            grouping: groups::Grouping::default(),
            subscriptions: subscriptions::Subscriptions::default(),
            asking: BTreeSet::new(),
            meeting_points: MeetingPoints::default(),
            recently_removed: RecentlyRemoved::new(table_seed),
            refused_copies: RecentlyRemoved::new(table_seed),
            cancelled: RecentlyRemoved::for_workers(table_seed),
            purge_cursor: None,
            questions: global::Questions::default(),
            orders: orders::Orders::default(),
            moves: Vec::new(),
            shipments: Vec::new(),
            replays: Vec::new(),
            last_replay: 0,
            readings: kept::Readings::default(),
            sweep: Sweep::default(),
            evacuation: Evacuation::default(),
            wheel: AwakeWheel::new(now),
            work_at: UnixMillis::NEVER,
            memory: Memory::default(),
            in_state: [0; 4],
            ended: Ended::default(),
            losses: Losses::default(),
            ids,
            chance: StdRng::from_seed(chance_seed),
            last_ctime: Ctime::default(),
            ready: Vec::new(),
            visited: Vec::new(),
            persist: Persist::default(),
            restoring: Restoring::default(),
            disk_fails: false,
            recovery: Recovery::default(),
            storing_policies: policy::Storing::default(),
            users: policy::UserRows::default(),
            tenants: tenants::Tenants::default(),
        };
        engine.load_policies(nodes);
        engine.note_able_nodes();
        if engine.nodes.is_leaving() {
            engine.begin_evacuation();
        }
        engine.plan_work();
        engine
    }

    /// Takes in one thing that happened.
    pub fn step(&mut self, now: UnixMillis, input: Input<'_>, out: &mut Effects) {
        self.now = self.now.max(now);
        match input {
            // What is asked for with every job has a short way. GETJOB comes first, since it needs no memory.
            Input::Request { client, request: Request::GetJob(request) } => {
                self.get_job(client, &request, out);
            }
            Input::Request { client, ref request } if self.lacks_memory_for(client, request, out) => {}
            Input::Request { client, request: Request::AddJob(request) } => {
                self.add_job(client, request, out);
            }
            Input::Request { client, request: Request::AckJob { ids, result } } => {
                let reply = self.ack_jobs(ids, result, out);
                out.reply(client, reply);
            }
            input => self.take_other(input, out),
        }
        self.settle(out);
        self.save_changed_nodes(out);
        self.remember(out);
    }

    fn take_other(&mut self, input: Input<'_>, out: &mut Effects) {
        match input {
            Input::Request { client, request } => self.request(client, request, out),
            Input::ClientGone { client } => self.client_gone(client, out),
            Input::NotReached { jobs } => jobs.iter().for_each(|job| self.take_back(job, out)),
            Input::LinkUp { link } => self.link_up(link, out),
            Input::LinkDown { link } => self.link_down(link, out),
            Input::Message { via, header, message } => self.message(via, header, message, out),
            Input::Control(Control::Seeds(seeds)) => self.meet_seeds(seeds, out),
            Input::Control(Control::Settings(settings)) => {
                self.settings = settings;
                self.relieve_memory();
            }
            Input::Control(Control::ShellMemory(bytes)) => self.memory.shell = bytes,
            Input::Control(Control::Persist(persistence)) => self.set_persistent(persistence),
            Input::Control(Control::Users(change)) => self.change_users(*change, out),
            Input::Control(Control::BusClosed(is_closed)) => self.users.are_shared = is_closed,
            Input::Control(Control::RecordsLost) => self.records_were_lost(out),
            Input::Control(Control::DiskFailing(fails)) => self.disk_fails = fails,
            Input::Control(Control::WallClock { ahead }) => self.persist.set_wall_clock(ahead),
        }
    }

    /// Does what is due; bounded per call. If more is due, [`Engine::next_deadline`] says so.
    pub fn advance(&mut self, now: UnixMillis, out: &mut Effects) {
        self.now = self.now.max(now);
        for _ in 0..TIMERS_PER_ADVANCE {
            let Some(job) = self.wheel.pop_due(&mut self.jobs, self.now) else { break };
            self.on_timer(job, out);
        }
        if self.work_at <= self.now {
            self.work_in_background(out);
        }
        self.settle(out);
        self.retire_idle_queues();
        self.save_changed_nodes(out);
        self.remember(out);
    }

    /// When [`Engine::advance`] must be called at the latest; exact or early, never late.
    pub fn next_deadline(&self) -> Option<UnixMillis> {
        let work = (!self.work_at.is_never()).then_some(self.work_at);
        [self.wheel.next_deadline(), work, self.next_idle_check()].into_iter().flatten().min()
    }

    /// Makes room if memory is short. True if there is none for what this request adds, and its client was told.
    fn lacks_memory_for(&mut self, client: ClientId, request: &Request<'_>, out: &mut Effects) -> bool {
        if !self.is_short_of_memory() {
            return false;
        }
        self.relieve_memory();
        let adds = matches!(
            request,
            Request::AddJob(_)
                | Request::AddJobs(_)
                | Request::AddUnique(_)
                | Request::Enqueue { .. }
                | Request::Nack { .. }
        ) || matches!(request, Request::Cron(cron) if matches!(**cron, CronRequest::Run { .. }));
        let is_refused = adds && self.is_short_of_memory();
        if is_refused {
            out.reply(client, Reply::Refused(Refusal::OutOfMemory));
        }
        is_refused
    }

    fn request(&mut self, client: ClientId, request: Request<'_>, out: &mut Effects) {
        let reply = match request {
            Request::AddJob(_) | Request::GetJob(_) | Request::AckJob { .. } => {
                unreachable!("a step sees to them itself")
            }
            Request::AddJobs(request) => return self.add_jobs(client, *request, out),
            Request::AddUnique(request) => return self.add_unique(Some(client), *request, out),
            Request::Key(request) => return self.ask_about_key(client, &request),
            Request::Cron(request) => return self.cron(client, &request, out),
            Request::WaitJob(request) => return self.wait_job(client, &request, out),
            Request::FastAck { ids } => self.fast_ack_jobs(ids, out),
            Request::DelJob { ids } => self.delete_jobs(ids, out),
            Request::Enqueue { ids } => self.enqueue_jobs(ids, Cause::Command, out),
            Request::Nack { ids, failure } => self.nack_jobs(ids, failure, out),
            Request::Fenced(request) => self.fenced(&request, out),
            Request::Dequeue { ids } => self.dequeue_jobs(ids),
            Request::Working { id, lease } => self.working(id, lease, out),
            Request::Show { id, worker: false } => self.show(id),
            Request::Show { id, worker: true } => self.show_with_worker(id),
            Request::QLen { queue } => self.queue_len(queue),
            Request::QPeek { queue, count } => self.peek(queue, count, out),
            Request::QStat { queue } => self.queue_stat(queue),
            Request::QScan(request) => self.scan_queues(&request),
            Request::JScan(request) => self.scan_jobs(&request),
            Request::Pause { queue, change, broadcast } => self.pause(queue, change, broadcast, out),
            Request::QConf(request) => self.qconf(request, out),
            Request::Global(request) => return self.ask_all_nodes(client, request, out),
            Request::GetByPattern(request) => return self.get_by_pattern(client, &request, out),
            Request::ReadKept(request) => return self.read_kept(client, &request, out),
            Request::Replay { queue, what } => self.replay(queue, *what, out),
            Request::Topic(request) => self.topic(request, out),
            Request::AskPiece(asked) => return self.ask_piece(&asked, out),
            Request::Order { order, search } => return self.order(client, order, &search, out),
            Request::Move { from, what } => self.move_jobs(from, &what, out),
            Request::QPurge { queue, filter } => self.purge(queue, filter.as_deref(), out),
            Request::Cancel { ids } => self.cancel_jobs(ids, out),
            Request::Hello => self.hello(),
            Request::Cluster(request) => return self.cluster(client, request, out),
            Request::FlushAll => {
                self.flush(out);
                Reply::Ok
            }
        };
        out.reply(client, reply);
    }

    /// Forgets all jobs and queues, and what queues are told; clients waiting for a job are told that there is none.
    fn flush(&mut self, out: &mut Effects) {
        for client in self.waiters.drain() {
            out.reply(client, Reply::NoJob);
        }
        for client in
            self.pending.drain().into_iter().chain(self.searches.drain()).chain(self.batches.drain())
        {
            out.reply(client, Reply::Refused(Refusal::GoneBeforeReplicated));
        }
        self.flush_jobs();
        self.forget_policies();
        self.flushed();
    }

    fn flush_jobs(&mut self) {
        self.asking.clear();
        self.ready.clear();
        self.meeting_points.forget_queues();
        self.recently_removed.clear();
        self.cancelled.clear();
        self.refused_copies.clear();
        self.traces.clear();
        self.grouping.clear();
        self.purge_cursor = None;
        self.moves.clear();
        self.replays.clear();
        self.sweep.clear_jobs();
        self.wheel.clear();
        self.jobs.clear();
        self.queues.clear();
        self.memory.forget_jobs();
        self.tenants.forget_jobs();
        self.in_state = [0; 4];
    }

    /// How many jobs this node knows, in any state.
    pub fn job_count(&self) -> usize {
        self.jobs.len()
    }

    /// How many of them are in each state, in the order of [`JobState::ALL`].
    pub fn job_counts(&self) -> [u64; 4] {
        self.in_state
    }

    /// How many queues exist, empty ones included.
    pub fn queue_count(&self) -> usize {
        self.queues.len()
    }

    /// How many clients wait for a job, or for copies of theirs.
    pub fn blocked_count(&self) -> usize {
        self.waiters.len()
            + self.pending.len()
            + self.batches.len()
            + self.end_waits.len()
            + self.questions.len()
            + self.readings.len()
            + self.orders.len()
            + self.searches.len()
    }

    /// Whether this client waits for an answer.
    pub fn is_blocked(&self, client: ClientId) -> bool {
        self.waiters.contains(client)
            || self.pending.contains(client)
            || self.batches.of_client(client).is_some()
            || self.end_waits.contains(client)
            || self.questions.contains(client)
            || self.readings.contains(client)
            || self.orders.contains(client)
            || self.searches.contains(client)
    }

    /// Whether no other node is a member.
    pub fn is_alone(&self) -> bool {
        self.nodes.is_alone()
    }

    /// Whether other members are missing, or there are none: it is of use to look for them where `cluster-seeds` says.
    pub fn looks_for_nodes(&self) -> bool {
        self.nodes.is_alone() || self.nodes.misses_members()
    }

    /// This node's identity.
    pub fn me(&self) -> NodeId {
        self.nodes.me()
    }
}
