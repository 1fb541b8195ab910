//! The methods by which the driver accesses the engine between steps, without a request. They inspect queues,
//! jobs and members, produce snapshots, and restore AOF records.

use std::collections::BTreeSet;

use super::api::Request;
use super::runtime::QueueId;
use super::store::{Cost, MemoryLevel, Purpose, Queue, Store};
use crate::aof::{Entry, Record};
use crate::bus::{Message, NodesConf};
use crate::engine::Engine;
use crate::engine::admission::unique::KeyTotals;
use crate::engine::api::input::ChangedUser;
use crate::engine::api::reply::{JobDetails, QueueFacts, ScheduleDetails};
use crate::engine::api::request::QueueRequest;
use crate::engine::api::{AddJob, PauseState, PolicyField};
use crate::engine::features::query::dashboard;
use crate::engine::features::schedules::health::ScheduleTroubles;
use crate::engine::features::topics::pauses;
use crate::engine::features::{qconf, schedules};
use crate::engine::local::Local;
use crate::engine::monitoring::Monitoring;
use crate::engine::runtime::effort::Effort;
use crate::engine::segments::{Segments, SegmentsMut};
use crate::engine::store::journal::Walk;
use crate::engine::store::memory::MemoryUse;
use crate::engine::store::policy::map::restrictions::{Lifted, Permissions};
use crate::engine::store::policy::map::{PolicyMap, Source};
use crate::engine::stored::Stored;
use crate::types::JsonBody;
use crate::types::{Ended, Filter, JobId, NodeId, UnixMillis};

impl Engine {
    /// Visits the queues in `slots` slots of the queue table, starting at `from`. Returns the next slot, or
    /// `None` at the end. A queue that exists throughout an iteration is visited once.
    pub fn queues_from(&self, from: usize, slots: usize, mut visit: impl FnMut(QueueFacts)) -> Option<usize> {
        let end = from.saturating_add(slots).min(self.local.store.queues.slots());
        for slot in from..end {
            if let Some((id, queue)) = self.local.store.queues.slot(slot) {
                visit(facts_of(&self.local.store, id, queue));
            }
        }
        (end < self.local.store.queues.slots()).then_some(end)
    }

    /// Returns the queues that were removed as idle while workers still have their jobs. It looks at `slots` slots of the queue
    /// table, starting at `from`.
    pub(crate) fn retired_queues(&self, from: usize, slots: usize) -> impl Iterator<Item = QueueFacts> {
        let store = &self.local.store;
        let names = (from..from + slots).filter_map(|slot| store.queues.retired_with_jobs_in_flight(slot));
        // The queue itself is gone, so an empty one stands in for it. The name still has the count of jobs in flight.
        names.map(|id| facts_of(store, id, &Queue::new(Default::default(), store.now)))
    }

    /// Returns the statistics of a queue, or `None` if it does not exist.
    #[cfg(feature = "internals")]
    pub fn queue_facts(&self, name: &[u8]) -> Option<QueueFacts> {
        let (id, queue) = self.local.store.queues.find_queue(name)?;
        Some(facts_of(&self.local.store, id, queue))
    }

    /// The next jobs of a queue, at most `count`, in the order of QPEEK.
    #[cfg(feature = "internals")]
    pub fn next_jobs(&self, name: &[u8], count: usize) -> Vec<JobDetails> {
        let Some((_, queue)) = self.local.store.queues.find_queue(name) else { return Vec::new() };
        queue
            .iter(&self.local.store.jobs)
            .take(count)
            .map(|index| self.local.job_details(&self.local.store.jobs[index]))
            .collect()
    }

    /// A job, in whatever state; `None` if this node does not know it.
    pub fn job(&self, id: &JobId) -> Option<JobDetails> {
        self.local.store.jobs.find(id).map(|index| self.local.job_details(&self.local.store.jobs[index]))
    }

    /// The queue that a job is in or has ended in, if this node knows it.
    pub fn queue_of(&self, id: &JobId) -> Option<&[u8]> {
        self.local.store.queue_of(id)
    }

    /// The nodes that this one knows, as CLUSTER NODES shows them.
    pub fn known_nodes(&self) -> NodesConf {
        self.local.nodes.nodes_shown(&self.local.rt.settings)
    }

    /// Whether an add waits for other nodes. Takes linear time in the number of blocked clients.
    pub(crate) fn has_open_adds(&self) -> bool {
        self.local.rt.blocked.has_adds()
    }

    /// Whether this node is leaving its cluster.
    pub fn is_leaving(&self) -> bool {
        self.local.nodes.is_leaving()
    }

    /// Returns the counters of deduplication since startup.
    pub fn key_totals(&self) -> KeyTotals {
        self.searches.key_totals()
    }

    /// Returns the nodes that can answer dashboard queries, including this one, and the number of members
    /// that cannot.
    pub fn nodes_to_ask(&self) -> (Vec<NodeId>, u64) {
        dashboard::nodes_to_ask(&self.local)
    }

    /// All schedules, by name.
    pub fn schedules(&self) -> Vec<ScheduleDetails> {
        self.features.schedules.schedules(&self.local.store)
    }

    /// Returns the schedules whose jobs this node fails to add, or has dead-lettered.
    pub(crate) fn schedule_troubles(&self) -> ScheduleTroubles {
        self.features.schedules.troubles(&self.local.store)
    }

    /// Returns the statistics of schedules.
    pub fn schedule_totals(&self) -> ScheduleTotals {
        let schedules = &self.features.schedules;
        ScheduleTotals {
            active: schedules.active_schedules(),
            added: schedules.scheduled_jobs(),
            refused: schedules.refused_scheduled_jobs(),
        }
    }

    /// Whether a message confirms a replica that this node gave up while the message waited for the disk. The driver must
    /// drop such a message. Its receiver may be leaving by now, and would rely on it to remove the job's last replica.
    pub fn is_withdrawn(&self, message: &Message<'_>) -> bool {
        self.replicator.is_withdrawn(&self.local.store, message)
    }

    /// Produces one batch of a snapshot, with a record for each job and each outcome. A call visits about
    /// `slots` slots or 256 KiB of bodies, and returns the cursor for the next call.
    ///
    /// A job that exists from the first call to the last is visited exactly once. Steps between the calls
    /// write their own records of what they change.
    #[cfg(feature = "internals")]
    pub fn walk(&self, walk: Walk, slots: usize, mut show: impl FnMut(&Record<'_>)) -> Walk {
        self.walk_entries(walk, slots, |entry| {
            if let Entry::Record(record) = entry {
                show(record)
            }
        })
    }

    /// Like [`Engine::walk`], but includes the ownership records, which an AOF rewrite also needs.
    pub fn walk_entries(&self, walk: Walk, slots: usize, show: impl FnMut(&Entry<'_>)) -> Walk {
        self.local.store.walk(&self.local.nodes, walk, slots, show)
    }

    /// How many jobs have ended on this node since it was started, by reason.
    pub fn ended(&self) -> Ended {
        self.local.store.statistics.ended
    }

    /// Returns the accounted memory, in bytes.
    #[inline]
    pub fn memory_use(&self) -> MemoryUse {
        self.local.store.memory_use()
    }

    /// Returns the view for metrics and health checks.
    #[inline]
    pub fn monitoring(&self) -> Monitoring<'_> {
        Monitoring(&self.local, &self.replicator)
    }

    /// Starts measuring how long jobs wait and run.
    pub(crate) fn time_deliveries(&mut self) {
        self.local.store.statistics.timing.is_on = true;
    }

    /// How much of `maxmemory` is in use.
    pub fn memory_level(&self) -> MemoryLevel {
        self.local.store.memory_level()
    }

    /// Returns the full contents of `nodes.conf`.
    #[cfg(feature = "internals")]
    pub fn nodes_conf(&self) -> NodesConf {
        self.local.nodes_conf()
    }

    /// Returns the view from which the driver updates `nodes.conf` and the ACL file.
    #[inline]
    pub fn stored(&self) -> Stored<'_> {
        Stored(&self.local)
    }

    /// Returns the users that have changed since the last call. The first call returns all users.
    pub(crate) fn take_changed_users(&mut self) -> Vec<ChangedUser> {
        self.local.policies.users.take_changed()
    }

    /// Returns the view of the segments with spilled bodies.
    #[inline]
    pub fn segments(&self) -> Segments<'_> {
        Segments(&self.local)
    }

    /// Returns the handle by which the driver updates the segments.
    #[inline]
    pub fn segments_mut(&mut self) -> SegmentsMut<'_> {
        SegmentsMut(&mut self.local)
    }

    /// Returns the running total of expensive work, which the driver charges to its budgets.
    #[inline]
    pub fn effort(&self) -> Effort {
        self.local.store.agenda.effort
    }

    /// Applies one AOF record. Pass all records in order before any step, and then call
    /// [`Engine::finish_restore`].
    #[cfg(feature = "internals")]
    pub fn restore(&mut self, record: Record<'_>) {
        self.local.restore(record)
    }

    /// Like [`Engine::restore`], but also accepts ownership records.
    #[inline]
    pub fn restore_entry(&mut self, entry: Entry<'_>) {
        match entry {
            Entry::Record(record) => self.local.restore(record),
            Entry::Owner(owner) => self.local.store.restore_owner(&mut self.local.nodes, &owner),
        }
    }

    /// The tenants that limit connections, with their limits.
    pub fn connection_limits(&self) -> impl Iterator<Item = (&[u8], u32)> {
        self.local.store.tenants.connection_limits()
    }

    /// Returns the view of policies and schedules for permission checks.
    pub(crate) fn policies(&self) -> PolicyView<'_> {
        PolicyView(&self.local)
    }

    /// Stores the queue of an outcome, as another node has reported it. This node may have created the outcome without
    /// knowing the queue, on which permissions and quotas depend.
    pub(crate) fn set_queue_of_outcome(&mut self, id: JobId, queue: &[u8]) {
        self.local.store.set_queue_of_outcome(id, queue);
    }
}

fn facts_of(store: &Store, id: QueueId, queue: &Queue) -> QueueFacts {
    let blocked = store.queues.blocked(id, queue, &store.jobs);
    let holdups = queue.holdups(blocked, store.now);
    QueueFacts {
        name: store.queues.name(id).into(),
        len: queue.len() as u64,
        blocked,
        jobs_in: queue.jobs_in(),
        jobs_out: queue.jobs_out(),
        in_flight: store.queues.in_flight(id),
        moved: queue.moved(),
        oldest: store.jobs.oldest_in(queue),
        pause: store.queues.policy(id).pause,
        ended: queue.ended(),
        holdups,
        budget: holdups.limit.and_then(|limit| queue.budget_name(limit)),
        comings: queue.arrivals(),
    }
}

/// See [`Engine::schedule_totals`].
#[derive(Clone, Copy, Debug)]
pub struct ScheduleTotals {
    /// How many schedules are not paused.
    pub active: usize,
    /// How many jobs this node has added for schedules since its start.
    pub added: u64,
    /// How often such a job was refused.
    pub refused: u64,
}

/// See [`Engine::policies`].
pub(crate) struct PolicyView<'a>(&'a Local);

impl PolicyView<'_> {
    /// Returns how many bound queues get a job that a client adds, or `None` if its queue is not a topic.
    pub(crate) fn bound_queues_for(&self, job: &AddJob<'_>) -> Option<usize> {
        let policies = &self.0.store.queues.policies;
        let body = JsonBody::new(job.body.bytes());
        let queues =
            policies.bindings(job.queue).flat_map(|bindings| bindings.queues_for(&job.extras, &body));
        policies.policy_of(job.queue).is_topic().then(|| queues.collect::<BTreeSet<_>>().len())
    }

    /// Whether pausing the output of the topic or pattern `name` may hold back a bound queue whose name passes `test`.
    pub(crate) fn may_hold_back(&self, name: &[u8], test: impl Fn(&[u8]) -> bool) -> bool {
        self.0.store.queues.policies.queues_following(name).any(test)
    }

    /// Returns a pause or limit that a request would lift, although its user may not set it.
    pub(crate) fn lifted_by(&self, request: &QueueRequest<'_>, user: Permissions<'_>) -> Option<Lifted> {
        self.0.store.queues.policies.lifted_by(request, user)
    }

    /// Whether a request may weaken a pause that holds back a bound queue which passes `test`.
    pub(crate) fn weakens_hold(&self, request: &Request<'_>, test: impl Fn(&[u8]) -> bool) -> bool {
        matches!(request, Request::Queue(request) if pauses::weakens_hold(&self.0.store.queues.policies, request, test))
    }

    /// Returns three facts about a name: its own pause, the times at which the pauses of its input and its output end, and
    /// the paused topic that holds it back, if any.
    pub(crate) fn pause_of(&self, name: &[u8]) -> (PauseState, [Option<UnixMillis>; 2], Option<Vec<u8>>) {
        let policies = &self.0.store.queues.policies;
        let policy = policies.policy_of(name);
        (policy.own_pause(), policies.ends_of_pause(name), policy.paused_topic().map(<[u8]>::to_vec))
    }

    /// Returns the name through which the pause of `name` was set, and whether that pause is only this node's.
    pub(crate) fn origin_of_pause(&self, name: &[u8]) -> (Vec<u8>, bool) {
        match self.0.store.queues.policies.explain(name, &[PolicyField::Pause]).pop() {
            Some((_, Source::PausedHere(origin))) => (origin, true),
            Some((_, Source::SetFor(origin) | Source::PausedUntil(_, origin))) => (origin, false),
            _ => (name.to_vec(), false),
        }
    }

    /// Returns the shared limit whose pause holds a queue back.
    pub(crate) fn paused_limit(&self, name: &[u8]) -> Option<Vec<u8>> {
        self.0.store.queues.policies.policy_of(name).paused_limit().map(<[u8]>::to_vec)
    }

    /// Whether a task has partitions that this node knows of, by their jobs or their policies.
    pub(crate) fn has_partitions(&self, task: &[u8]) -> bool {
        let queues = &self.0.store.queues;
        queues.has_partitions(task) || queues.policies.has_rows_for_partitions(task)
    }

    /// Whether all new jobs for this name fan out, so that only some policy fields act on it.
    pub(crate) fn is_only_topic(&self, name: &[u8]) -> bool {
        self.0.store.queues.policies.is_only_topic(name)
    }

    /// Whether the queue `name` belongs to a tenant.
    pub(crate) fn has_tenant(&self, name: &[u8]) -> bool {
        !self.0.store.queues.policies.policy_of(name).tenants.is_empty()
    }

    /// Whether what a request stores in the policy map fits both the quotas of its tenants, and the share of a user who is
    /// restricted to some queues. `is_own` identifies that user's queue names.
    pub(crate) fn is_within_share(&self, request: &Request<'_>, is_own: impl Fn(&[u8]) -> bool) -> bool {
        if let Request::Queue(QueueRequest::QPurge { queue, filter: Some(filter) }) = request
            && !self.has_capacity_for_purge(queue, filter)
        {
            return false;
        }
        // A request that stores nothing in the policy map always passes.
        qconf::stored_by(self.0, request).is_none_or(|stored| {
            let (local, policies) = (self.0, &self.0.store.queues.policies);
            let fits =
                |tenant: &[u8]| local.store.check_tenant(tenant, Purpose::Settings, stored.cost()).is_ok();
            policies.has_share_for(stored.bytes, is_own)
                && policies.policy_of(stored.name).tenants.iter().all(|name| fits(name))
        })
    }

    /// Whether the filter of a purge fits its tenants' quotas, since each filter stays stored. A purge
    /// without a filter replaces the stored filters, and needs no capacity.
    fn has_capacity_for_purge(&self, queue: &[u8], filter: &Filter) -> bool {
        let cost = Cost::settings(PolicyMap::heap_bytes_for(queue.len() + filter.text().len()));
        let fits = |tenant: &[u8]| self.0.store.check_tenant(tenant, Purpose::Note, cost).is_ok();
        self.0.store.queues.policies.policy_of(queue).tenants.iter().all(|name| fits(name))
    }

    /// Whether a new binding would let `idle-delete` remove the queue with its jobs.
    pub(crate) fn exposes_to_idle_delete(&self, topic: &[u8], queue: &[u8]) -> bool {
        let policies = &self.0.store.queues.policies;
        !policies.policy_of(queue).idle_delete.is_zero() && !policies.is_bound(topic, queue)
    }

    /// The queue of the schedule with this name.
    pub(crate) fn queue_of_schedule(&self, name: &[u8]) -> Option<Vec<u8>> {
        schedules::target_queue(&self.0.store, name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::Seed;
    use crate::engine::api::effect::Effects;
    use crate::engine::api::input::{ClientId, Input};
    use crate::engine::api::request::PauseState;
    use crate::engine::api::settings::EngineSettings;
    use crate::types::NodeId;
    use crate::types::UnixMillis;

    const NOW: UnixMillis = UnixMillis(1_000_000);

    fn engine_with_queues(count: usize) -> Engine {
        let conf = NodesConf::alone(NodeId::from_bytes([7; 20]), 7711);
        let mut engine = Engine::new(EngineSettings::default(), &conf, Seed([1; 32]), NOW);
        let mut effects = Effects::new();
        for number in 0..count {
            let queue = format!("q{number}").into_bytes();
            let change = Some(PauseState { input: true, output: false });
            let request = Request::Queue(QueueRequest::Pause { queue: &queue, change, broadcast: false });
            effects.clear();
            engine.step(NOW, Input::Request { client: ClientId(1), request }, &mut effects);
        }
        engine
    }

    #[test]
    fn batches_of_any_size_visit_every_queue_once() {
        let engine = engine_with_queues(20);
        for slots in [1, 7, 20, 100] {
            let (mut from, mut seen) = (Some(0), Vec::new());
            while let Some(at) = from {
                from = engine.queues_from(at, slots, |queue| seen.push(queue.name));
            }
            seen.sort();
            seen.dedup();
            assert_eq!(seen.len(), 20, "{slots} slots per batch");
        }
        assert_eq!(engine.queues_from(usize::MAX, usize::MAX, |_| panic!("nothing is there")), None);
    }

    #[test]
    fn an_unknown_queue_has_no_statistics() {
        let engine = engine_with_queues(1);
        assert!(engine.queue_facts(b"q0").is_some_and(|queue| queue.pause.input && queue.oldest.is_none()));
        assert!(engine.queue_facts(b"other").is_none());
    }
}
