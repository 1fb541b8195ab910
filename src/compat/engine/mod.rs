//! The released items of `engine`.

mod effect;
mod input;
mod reply;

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
pub use input::{Control, Input, Request};
pub use reply::{Refusal, Reply};

/// One node's jobs, queues and knowledge of the cluster.
pub struct Engine {
    pub(super) core: internal::Engine,
}

/// The driver is about to stop the process on purpose. Tells the other nodes what they must know in its absence.
#[doc(hidden)]
pub fn prepare_to_stop(engine: &mut Engine, now: UnixMillis, out: &mut Effects) {
    out.record(|out| engine.core.step(now, internal::Input::Control(internal::Control::Shutdown), out));
}

impl Engine {
    /// An engine without jobs. `nodes` is what the node table of the last run says, or [`NodesConf::alone`].
    pub fn new(settings: EngineSettings, nodes: &NodesConf, seed: Seed, now: UnixMillis) -> Engine {
        Engine { core: internal::Engine::new(settings, nodes, seed, now) }
    }

    /// Takes in one thing that happened.
    pub fn step(&mut self, now: UnixMillis, input: Input<'_>, out: &mut Effects) {
        out.record(|out| match input {
            Input::Message { via, header, message } => message.for_each_core(|message| {
                self.core.step(now, internal::Input::Message { via, header, message }, out);
            }),
            input => self.core.step(now, input.convert(), out),
        });
    }

    /// Does what is due; bounded per call. If more is due, [`Engine::next_deadline`] says so.
    pub fn advance(&mut self, now: UnixMillis, out: &mut Effects) {
        out.record(|out| self.core.advance(now, out));
    }

    /// Whether a message that has waited for the disk confirms a copy that this node has given away meanwhile. The shell must
    /// drop such a message: its receiver may be leaving by now, and would remove the last copy.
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

    /// How many of them are in each state, in the order of [`JobState::ALL`](crate::engine::JobState::ALL).
    pub fn job_counts(&self) -> [u64; 4] {
        self.core.job_counts()
    }

    /// How many queues exist, empty ones included.
    pub fn queue_count(&self) -> usize {
        self.core.queue_count()
    }

    /// How many clients wait for a job, or for copies of theirs.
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

    /// Whether other members are missing, or there are none: it is of use to look for them where `cluster-seeds` says.
    pub fn looks_for_nodes(&self) -> bool {
        self.core.looks_for_nodes()
    }

    /// This node's identity.
    pub fn me(&self) -> NodeId {
        self.core.me()
    }

    /// All records were taken in: queues what is to be queued, and sets the timers. Returns how many jobs were queued.
    pub fn finish_restore(&mut self, now: UnixMillis, requeueing: Requeueing) -> u64 {
        self.core.finish_restore(now, requeueing)
    }

    /// Shows the queues in `slots` slots from `from` on. Returns where to go on; `None` means that this was the end. A
    /// queue that exists throughout is seen once.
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

    /// How many jobs with keys were added here since the start, and how often they were there already.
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

    /// Shows a record for each job and each outcome, in pieces: one call looks at about `slots` slots, and returns where the next
    /// call goes on. A call also stops after 256 KiB of bodies.
    ///
    /// A job that exists from the first call to the last is shown exactly once. The steps in between write records of
    /// what they change.
    pub fn walk(&self, walk: Walk, slots: usize, show: impl FnMut(&Record<'_>)) -> Walk {
        self.core.walk(walk, slots, show)
    }

    /// How many jobs have ended on this node since it was started, by reason.
    pub fn ended(&self) -> Ended {
        self.core.ended()
    }

    /// Accounted bytes.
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

    /// Takes in one record. All records of the file must come in their order, before any step, and then
    /// [`Engine::finish_restore`].
    pub fn restore(&mut self, record: Record<'_>) {
        self.core.restore(record)
    }

    /// The tenants that limit connections, with their limits.
    pub fn connection_limits(&self) -> impl Iterator<Item = (&[u8], u32)> {
        self.core.connection_limits()
    }

    /// Compares index, slab, lanes, timers, waiting clients, nodes and the memory account with each other.
    ///
    /// An error says which two things contradict each other; it is always a defect of the engine.
    pub fn audit(&self) -> Result<(), String> {
        self.core.audit()
    }

    /// What the driver writes into the header of every frame that it sends.
    pub fn header(&self) -> Header {
        self.core.header()
    }

    /// What CLUSTER INFO tells.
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

    /// Whether this node has heard of any user, be it a removed one.
    pub fn knows_users(&self) -> bool {
        self.core.stored().knows_users()
    }

    /// What the file of users held when this node last read or wrote it.
    pub fn users_in_file(&self) -> &UserRules {
        self.core.stored().users_in_file()
    }

    /// Whether there is room for these users. There is always room to remove one.
    pub fn has_room_for_users(&self, users: &UserRules) -> bool {
        self.core.stored().has_room_for_users(users)
    }
}
