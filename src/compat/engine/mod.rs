//! The released `Engine`, a facade that converts inputs and effects for the server's internal engine (see
//! `compat/mod.rs`).
//!
//! Each method calls its namesake in the internal engine (`core`). The engine performs no I/O: a step takes
//! one input, and returns the replies, messages and AOF records as *effects*.

mod effect;
mod getjob;
mod input;
mod policy;
mod reply;
mod request;

use super::Convert;
use super::bus::Message;
use crate::aof::Record;
use crate::bus::{Header, NodesConf};
use crate::engine::{
    ClientId, ClusterInfo, EngineSettings, JobDetails, KeyTotals, MemoryLevel, MemoryUse, QueueFacts,
    Requeueing, ScheduleDetails, Seed, UserRules, Walk, internal,
};
use crate::types::{Ended, JobId, NodeId, UnixMillis};
pub use effect::{Effect, Effects, Outgoing};
pub use getjob::{GetByPattern, GetJob, With};
pub use input::{Control, Input};
pub use policy::{Policy, PolicyField, QConf};
pub use reply::{Refusal, Reply};
pub use request::Request;

/// One node's jobs, queues and knowledge of the cluster.
pub struct Engine {
    pub(super) core: internal::Engine,
}

/// Sends the other nodes what they must know before this node stops. Call this before a planned shutdown.
#[doc(hidden)]
pub fn prepare_to_stop(engine: &mut Engine, now: UnixMillis, out: &mut Effects) {
    out.record(|out| engine.core.step(now, internal::Input::Control(internal::Control::Shutdown), out));
}

impl Engine {
    /// Creates an engine without jobs. `nodes` is the node table of the last run, or [`NodesConf::alone`].
    pub fn new(settings: EngineSettings, nodes: &NodesConf, seed: Seed, now: UnixMillis) -> Engine {
        Engine { core: internal::Engine::new(settings, nodes, seed, now) }
    }

    /// Processes one input, and appends its effects to `out`.
    pub fn step(&mut self, now: UnixMillis, input: Input<'_>, out: &mut Effects) {
        out.record(|out| match input {
            // One released message can carry several internal ones.
            Input::Message { via, header, message } => message.for_each_core(|message| {
                self.core.step(now, internal::Input::Message { via, header, message }, out);
            }),
            input => self.core.step(now, input.convert(), out),
        });
    }

    /// Performs a bounded amount of due work. [`Engine::next_deadline`] shows whether more is due.
    pub fn advance(&mut self, now: UnixMillis, out: &mut Effects) {
        out.record(|out| self.core.advance(now, out));
    }

    /// Returns whether a message that has waited for the disk confirms a replica that this node has since
    /// handed off. The driver must drop such a message, because its receiver may be leaving by now, and would
    /// remove the last replica.
    pub fn is_withdrawn(&self, message: &Message<'_>) -> bool {
        let mut is_withdrawn = false;
        message.clone().for_each_core(|message| is_withdrawn |= self.core.is_withdrawn(&message));
        is_withdrawn
    }

    /// How many schedules there are that are not paused.
    pub fn active_schedules(&self) -> usize {
        self.core.schedule_totals().active
    }

    /// How many jobs this node has added for schedules since its start.
    pub fn scheduled_jobs(&self) -> u64 {
        self.core.schedule_totals().added
    }

    /// When [`Engine::advance`] must be called at the latest; exact or early, never late.
    pub fn next_deadline(&self) -> Option<UnixMillis> {
        self.core.next_deadline()
    }

    /// How many jobs this node knows, in any state. A leaving node also counts the outcomes and released jobs that it has yet
    /// to hand over, and its running replays, so it can be stopped at zero.
    pub fn job_count(&self) -> usize {
        self.core.job_count()
    }

    /// How many jobs are in each state, in the order of [`JobState::ALL`](crate::engine::JobState::ALL).
    pub fn job_counts(&self) -> [u64; 4] {
        self.core.job_counts()
    }

    /// How many queues exist, empty ones included.
    pub fn queue_count(&self) -> usize {
        self.core.queue_count()
    }

    /// How many clients wait for a job, or for the replication of their job.
    pub fn blocked_count(&self) -> usize {
        self.core.blocked_count()
    }

    /// Whether this client waits for an answer.
    pub fn is_blocked(&self, client: ClientId) -> bool {
        self.core.is_blocked(client)
    }

    /// Whether no other node is a member.
    pub fn is_alone(&self) -> bool {
        self.core.is_alone()
    }

    /// Whether members are missing or there are no others, so that the driver should resolve `cluster-seeds`.
    pub fn looks_for_nodes(&self) -> bool {
        self.core.looks_for_nodes()
    }

    /// This node's identity.
    pub fn me(&self) -> NodeId {
        self.core.me()
    }

    /// Finishes loading after the last record: queues the jobs that are due, and sets the timers. Returns how
    /// many jobs were queued.
    pub fn finish_restore(&mut self, now: UnixMillis, requeueing: Requeueing) -> u64 {
        self.core.finish_restore(now, requeueing)
    }

    /// Calls `see` for the queues in `slots` slots, starting at `from`. Returns the next cursor, or `None` at
    /// the end. A queue that exists throughout the scan is visited once.
    pub fn queues_from(&self, from: usize, slots: usize, see: impl FnMut(QueueFacts)) -> Option<usize> {
        self.core.queues_from(from, slots, see)
    }

    /// One queue; `None` if it does not exist.
    pub fn queue_facts(&self, name: &[u8]) -> Option<QueueFacts> {
        self.core.queue_facts(name)
    }

    /// The next jobs of a queue, at most `count`, in the order of QPEEK.
    pub fn next_jobs(&self, name: &[u8], count: usize) -> Vec<JobDetails> {
        self.core.next_jobs(name, count)
    }

    /// A job, in whatever state; `None` if this node does not know it.
    pub fn job(&self, id: &JobId) -> Option<JobDetails> {
        self.core.job(id)
    }

    /// The queue that a job is in or has ended in, if this node knows it.
    pub fn queue_of(&self, id: &JobId) -> Option<&[u8]> {
        self.core.queue_of(id)
    }

    /// The nodes that this one knows, as CLUSTER NODES shows them.
    pub fn known_nodes(&self) -> NodesConf {
        self.core.known_nodes()
    }

    /// Whether this node is leaving its cluster.
    pub fn is_leaving(&self) -> bool {
        self.core.is_leaving()
    }

    /// How many jobs with unique keys were added here since the start, and how many were duplicates.
    pub fn key_totals(&self) -> KeyTotals {
        self.core.key_totals()
    }

    /// The nodes that can be asked, this one included, and how many members cannot.
    pub fn nodes_to_ask(&self) -> (Vec<NodeId>, u64) {
        self.core.nodes_to_ask()
    }

    /// All schedules, by name.
    pub fn schedules(&self) -> Vec<ScheduleDetails> {
        self.core.schedules()
    }

    /// Calls `show` with a record for each job and each outcome, in batches. One call scans about `slots`
    /// slots, or stops after 256 KiB of bodies, and returns the cursor for the next call.
    ///
    /// A job that exists from the first call to the last is visited exactly once. The steps in between write
    /// records of their own changes.
    pub fn walk(&self, walk: Walk, slots: usize, show: impl FnMut(&Record<'_>)) -> Walk {
        self.core.walk(walk, slots, show)
    }

    /// How many jobs have ended on this node since it was started, by reason.
    pub fn ended(&self) -> Ended {
        self.core.ended()
    }

    /// The memory that the engine accounts for, in bytes.
    pub fn memory_use(&self) -> MemoryUse {
        self.core.memory_use()
    }

    /// How much of `maxmemory` is in use.
    pub fn memory_level(&self) -> MemoryLevel {
        self.core.memory_level()
    }

    /// The node table as it is stored.
    pub fn nodes_conf(&self) -> NodesConf {
        self.core.nodes_conf()
    }

    /// Loads one record. Pass all records of the file in order, before any step, and then call
    /// [`Engine::finish_restore`].
    pub fn restore(&mut self, record: Record<'_>) {
        self.core.restore(record)
    }

    /// The tenants that limit connections, with their limits.
    pub fn connection_limits(&self) -> impl Iterator<Item = (&[u8], u32)> {
        self.core.connection_limits()
    }

    /// Checks that the index, slab, lanes, timers, waiting clients, nodes and memory accounting are
    /// consistent.
    ///
    /// An error names the two things that contradict each other. It always indicates a bug in the engine.
    pub fn audit(&self) -> Result<(), String> {
        self.core.audit()
    }

    /// What the driver writes into the header of every frame that it sends.
    pub fn header(&self) -> Header {
        self.core.header()
    }

    /// The data of CLUSTER INFO.
    pub fn cluster_info(&self) -> ClusterInfo {
        self.core.cluster_info()
    }

    /// The users that this node knows.
    pub fn users(&self) -> UserRules {
        self.core.stored().users()
    }

    /// A number that changes whenever [`Engine::users`] does.
    pub fn users_version(&self) -> u64 {
        self.core.stored().users_version()
    }

    /// Whether this node knows any user, including removed ones.
    pub fn knows_users(&self) -> bool {
        self.core.stored().knows_users()
    }

    /// The users that the ACL file held when this node last read or wrote it.
    pub fn users_in_file(&self) -> &UserRules {
        self.core.stored().users_in_file()
    }

    /// Whether these users fit within the capacity for stored users. Removing a user always fits.
    pub fn has_room_for_users(&self, users: &UserRules) -> bool {
        self.core.stored().has_room_for_users(users)
    }
}
