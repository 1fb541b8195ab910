//! The state of one queue: the jobs that wait in it, the clients that wait for them, and the queue's counters.
//!
//! Callers can push a job, take the next deliverable one, remove one, and inspect either end. Only this module decides
//! which job is next and whether it may be delivered. A plain FIFO queue keeps its jobs in [`Lanes`], and any other
//! queue in a [`Discipline`].
//!
//! A purge (QPURGE) deletes jobs in the background, and the queue delivers nothing while its next job is a purged one
//! (`purging.rs`).
//!
//! The jobs of a group are delivered one after another (`groups.rs`). A group's first waiting job, its head,
//! passes through stages: the jobs before it end, a worker wants it, the nodes vote on it, and it is granted to
//! the worker.

pub(crate) mod capacity;
pub(crate) mod chunks;
mod deadlines;
pub(crate) mod discipline;
pub(crate) mod groups;
mod holdups;
pub(crate) mod lanes;
mod leases;
pub(crate) mod ledger;
pub(crate) mod limiter;
pub(crate) mod limits;
pub(crate) mod line;
mod purging;
pub(crate) mod requester;
pub(crate) mod rules;
pub(crate) mod series;
pub(crate) mod suppliers;
mod supply;
pub(crate) mod traffic;
pub(crate) mod watchers;

use std::iter;

use super::heap::block_bytes;
use super::job::Job;
use super::job_table::JobTable;
use super::job_table::groups::GroupId;
use super::policy::map::QueuePolicy;
use super::tag_set::TagSet;
use super::timing::QueueTiming;
use crate::engine::api::PauseState;
use crate::engine::api::policy::values::Overflow;
use crate::engine::api::reply::Moved;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::types::extras::{PLACE, PRIORITY};
use crate::types::{Comings, Ctime, EndReason, Ended, HeldBy, Millis, UnixMillis};
use discipline::{Discipline, Taker};
use groups::{Head, Stage};
use lanes::Lanes;
use limiter::Limiter;
use line::Line;
use requester::Requester;
use rules::Rules;
use traffic::Traffic;

/// A queue in use.
///
/// The fields are few and laid out in declaration order. With many queues, most operations are dominated by fetching
/// the cache lines of this record, of its entry in the queue table, and of its list of jobs.
#[repr(C)]
pub(crate) struct Queue {
    /// The jobs of a plain queue.
    lanes: Lanes,
    /// Holds the jobs instead of `lanes` if some have a priority or a group, or if the policy sets non-default rules.
    discipline: Option<Box<Discipline>>,
    /// How often a job has entered the queue, for any reason.
    pub(super) jobs_in: u64,
    /// How often the next job was taken, for a worker or for another node.
    pub(super) jobs_out: u64,
    /// When a job was last queued or fetched, or expired.
    pub(super) last_access: UnixMillis,
    /// When the queue is next considered for removal, or NEVER. Only the queue table writes it.
    pub(super) idle_check: UnixMillis,
    /// The state of job routing between nodes. `None` on a node without peers.
    pub(crate) traffic: Option<Box<Traffic>>,
    /// The cached policy. [`Queue::set_policy`] keeps it in sync with the policy map.
    pub(super) policy: QueuePolicy,
    pub(crate) line: Line,
    pub(super) created: UnixMillis,
    /// How many of the queue's jobs were acknowledged.
    acknowledged: u64,
    /// Allocated when the first rare event is counted.
    rare: Option<Box<RareCounters>>,
}

/// Counters of events that are rare in most queues.
#[derive(Debug, Default)]
struct RareCounters {
    /// Jobs that ended without being acknowledged.
    ended: Ended,
    nacked: u64,
    timed_out: u64,
    /// How often a job returned to the queue.
    queued_again: u64,
    /// Jobs that were queued without being new or retried: from another node's queue, from the AOF, or from a reply
    /// that was not sent.
    moved_in: u64,
    /// New jobs that this node, while leaving, passed to another node to queue.
    passed_on: u64,
    timing: Option<Box<QueueTiming>>,
}

// 100,000 queues are 16 MB of records.
const _: () = assert!(size_of::<Queue>() == 160);

impl Queue {
    pub(crate) fn new(policy: QueuePolicy, now: UnixMillis) -> Queue {
        let rules = Rules::of(&policy);
        Queue {
            lanes: Lanes::default(),
            discipline: (rules != Rules::default()).then(|| Discipline::new(rules)),
            jobs_in: 0,
            jobs_out: 0,
            last_access: now,
            idle_check: UnixMillis::NEVER,
            traffic: None,
            policy,
            line: Line::default(),
            created: now,
            acknowledged: 0,
            rare: None,
        }
    }

    pub(crate) fn policy(&self) -> &QueuePolicy {
        &self.policy
    }

    pub(crate) fn jobs_in(&self) -> u64 {
        self.jobs_in
    }

    pub(crate) fn jobs_out(&self) -> u64 {
        self.jobs_out
    }

    pub(crate) fn created(&self) -> UnixMillis {
        self.created
    }

    pub(crate) fn last_access(&self) -> UnixMillis {
        self.last_access
    }

    /// Counts as an access, so that the queue is not idle.
    pub(crate) fn touch(&mut self, now: UnixMillis) {
        self.last_access = now;
    }

    /// What it counts against the memory limit beyond its record, its policy and the entries of its jobs.
    #[inline]
    pub(super) fn heap_bytes(&self) -> usize {
        let is_plain = self.discipline.is_none() && self.traffic.is_none() && self.rare.is_none();
        self.lanes.spare_bytes() + if is_plain && self.line.is_empty() { 0 } else { self.bytes_of_parts() }
    }

    #[inline(never)]
    fn bytes_of_parts(&self) -> usize {
        /// Includes the traffic's lists of nodes, and the queue's timer.
        const TRAFFIC_BYTES: usize = block_bytes(size_of::<Traffic>()) + 256;
        const LINE_BYTES: usize = 96;
        self.discipline.as_ref().map_or(0, |discipline| discipline.heap_bytes())
            + self.traffic.as_ref().map_or(0, |_| TRAFFIC_BYTES)
            + self.rare.as_ref().map_or(0, |_| block_bytes(size_of::<RareCounters>()))
            + self.timing().map_or(0, |_| block_bytes(size_of::<QueueTiming>()))
            + if self.line.is_empty() { 0 } else { LINE_BYTES }
    }

    /// Counts the end of a job. An expiry or a fan-out also counts as an access, so that the queue can still be
    /// inspected for a while.
    #[inline]
    pub(super) fn count_end(&mut self, why: EndReason, now: UnixMillis) {
        match why {
            EndReason::Acknowledged => self.acknowledged += 1,
            _ => self.rare.get_or_insert_default().ended.count(why),
        }
        if matches!(why, EndReason::Expired | EndReason::Distributed) {
            self.last_access = now;
        }
    }

    /// How many of its jobs have ended on this node, by reason.
    pub(crate) fn ended(&self) -> Ended {
        let mut ended = self.rare.as_ref().map_or(Ended::default(), |rare| rare.ended);
        ended.set(EndReason::Acknowledged, self.acknowledged);
        ended
    }

    /// Counts that a job returns to the queue.
    pub(super) fn count_queued_again(&mut self) {
        self.rare.get_or_insert_default().queued_again += 1;
    }

    /// Counts a queued job that is neither new nor retried, but only moved.
    pub(crate) fn count_moved_in(&mut self) {
        self.rare.get_or_insert_default().moved_in += 1;
    }

    /// Counts a new job that this node, while leaving, has passed to another node. The receiver counts it as moved in
    /// and not as added, so this node counts the addition.
    pub(crate) fn count_passed_on(&mut self) {
        self.rare.get_or_insert_default().passed_on += 1;
    }

    /// Returns the number of jobs queued, and of jobs delivered to workers. Unlike `jobs_in` and `jobs_out`, these can
    /// be summed over nodes.
    pub(crate) fn throughput(&self) -> (u64, u64) {
        let again = self.rare.as_ref().map_or(0, |rare| rare.queued_again);
        // `jobs_out` includes the jobs that went to other nodes, which are not deliveries.
        (self.arrivals().added + again, self.jobs_out.saturating_sub(self.moved().went))
    }

    /// How long its jobs have waited and run, if any was timed.
    pub(crate) fn timing(&self) -> Option<&QueueTiming> {
        self.rare.as_ref()?.timing.as_deref()
    }

    pub(super) fn timing_mut(&mut self) -> &mut QueueTiming {
        self.rare.get_or_insert_default().timing.get_or_insert_default()
    }

    /// Counts a NACK.
    pub(crate) fn count_nack(&mut self) {
        self.rare.get_or_insert_default().nacked += 1;
    }

    /// Counts an expired lease.
    pub(crate) fn count_time_out(&mut self) {
        self.rare.get_or_insert_default().timed_out += 1;
    }

    /// Returns how many jobs were added, and how many returned after a NACK or a timeout.
    pub(crate) fn arrivals(&self) -> Comings {
        let Some(rare) = &self.rare else { return Comings { added: self.jobs_in, ..Comings::default() } };
        // `jobs_in` includes jobs that are not new, and lacks the new jobs that were passed to another node.
        let added = self.jobs_in.saturating_sub(rare.queued_again + rare.moved_in) + rare.passed_on;
        Comings { added, nacked: rare.nacked, timed_out: rare.timed_out }
    }

    /// Returns the state of job routing between nodes, creating it if necessary.
    pub(crate) fn traffic_mut(&mut self, now: UnixMillis) -> &mut Traffic {
        self.traffic.get_or_insert_with(|| Box::new(Traffic::new(now)))
    }

    /// Returns how many jobs were transferred from and to other nodes.
    pub(crate) fn moved(&self) -> Moved {
        self.traffic.as_ref().map_or(Moved::default(), |traffic| traffic.moved)
    }

    /// Applies a changed policy.
    pub(super) fn set_policy(&mut self, policy: QueuePolicy, jobs: &JobTable) {
        let rules = Rules::of(&policy);
        self.policy = policy;
        match &mut self.discipline {
            Some(discipline) => {
                // Purges are stored in the policy, so an unfinished purge must follow the change.
                discipline.purging.iter_mut().for_each(|purging| purging.follow_policy(&self.policy));
                discipline.set_rules(rules, jobs);
                discipline.note_next(jobs);
            }
            None if rules == Rules::default() => {}
            None => _ = self.begin_discipline(jobs),
        }
    }

    /// Whether the index for `overflow drop-expiring` is still being built.
    pub(super) fn is_indexing_deadlines(&self) -> bool {
        self.discipline.as_ref().is_some_and(|discipline| discipline.is_indexing_deadlines())
    }

    fn continue_indexing_deadlines(&mut self, id: QueueId, jobs: &JobTable) {
        if let Some(deadlines) = self.discipline.as_mut().and_then(|discipline| discipline.deadlines.as_mut())
        {
            deadlines.continue_scan(id, jobs);
        }
    }

    /// Moves the jobs from the plain lanes into a new discipline.
    fn begin_discipline(&mut self, jobs: &JobTable) -> &mut Discipline {
        let mut discipline = Discipline::new(Rules::of(&self.policy));
        discipline.take_over(std::mem::take(&mut self.lanes), jobs);
        self.discipline.insert(discipline)
    }

    /// How many jobs wait.
    pub(crate) fn len(&self) -> usize {
        self.discipline.as_ref().map_or(self.lanes.len(), |discipline| discipline.len())
    }

    /// Whether no job waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether a worker could get a job now.
    pub(crate) fn has_next(&self) -> bool {
        self.has_next_for(Taker::Worker)
    }

    /// Whether `taker` could get a job now.
    pub(crate) fn has_next_for(&self, taker: Taker) -> bool {
        self.discipline.as_ref().map_or(!self.lanes.is_empty(), |discipline| discipline.has_next(taker))
    }

    /// How many jobs may be transferred to other nodes.
    pub(crate) fn transferable_count(&self) -> usize {
        self.discipline.as_ref().map_or(self.lanes.len(), |discipline| discipline.transferable_count())
    }

    /// Names what keeps the waiting jobs from workers. Returns `none` if nothing does, or if no worker has asked for them.
    /// `blocked` clients wait for the queue.
    pub(crate) fn held_by(&self, blocked: u32) -> &'static str {
        match self.len() {
            0 => "none",
            _ if self.policy.pause.output => "pause",
            // The next job is purged and about to be removed. That stops deliveries, but is no group or limit.
            _ if self.purged_next().is_some() => "none",
            _ if self.transferable_count() == 0 => "groups",
            _ if self.is_over_limits(blocked) => "limits",
            _ => "none",
        }
    }

    /// Returns the name of the budget that [`Queue::holdups`] has found.
    pub(crate) fn budget_name(&self, limit: HeldBy) -> Option<Box<[u8]>> {
        Some(self.requester()?.draws.list.get(usize::from(limit.draw))?.name.clone())
    }

    /// Whether jobs of groups wait.
    #[inline]
    pub(crate) fn has_groups(&self) -> bool {
        self.discipline.as_ref().is_some_and(|discipline| discipline.groups.count() > 0)
    }

    /// The number of jobs on which the nodes are currently voting.
    pub(crate) fn open_votes(&self) -> u32 {
        self.discipline.as_ref().map_or(0, |discipline| discipline.groups.asked() as u32)
    }

    /// Whether a job of a group has won its vote.
    pub(crate) fn has_won_vote(&self) -> bool {
        self.discipline.as_ref().is_some_and(|discipline| discipline.groups.granted() > 0)
    }

    /// Returns the job on which the nodes should vote next, for the waiting clients and `others` further workers. `ahead` more
    /// jobs may be granted before a worker wants them.
    pub(crate) fn next_to_vote_on(&self, others: usize, ahead: u32) -> Option<JobIndex> {
        self.discipline
            .as_ref()?
            .next_to_vote_on(self.line.len() as usize + others, (self.claimed() + ahead) as usize)
    }

    /// Returns the next granted job if its vote has expired.
    pub(crate) fn lapsed_grant(&self, now: UnixMillis) -> Option<JobIndex> {
        let (job, until) = self.discipline.as_ref()?.groups.first_granted()?;
        (until <= now).then_some(job)
    }

    /// Returns a group's first waiting barrier if `is_barrier`, and otherwise the first of its other waiting jobs.
    /// Barriers have a head of their own, so that they do not block later jobs.
    pub(crate) fn head_of(&self, group: GroupId, is_barrier: bool) -> Option<Head> {
        self.discipline.as_ref()?.groups.head(group, is_barrier)
    }

    /// Moves the first waiting job of a group to another stage.
    pub(crate) fn set_stage(&mut self, head: Head, stage: Stage, jobs: &JobTable) {
        self.discipline.iter_mut().for_each(|discipline| discipline.set_stage(head, stage, jobs));
    }

    /// Updates a group's head after jobs of the group were added or have ended. Jobs that do not wait in the queue,
    /// such as leased ones, can hold back the head too.
    pub(crate) fn follow_group(&mut self, group: GroupId, jobs: &JobTable) {
        self.discipline.iter_mut().for_each(|discipline| discipline.follow_group(group, jobs));
    }

    /// Records that a worker has asked for a job.
    #[inline]
    pub(crate) fn note_worker_activity(&mut self) {
        self.discipline.iter_mut().for_each(|discipline| discipline.was_asked = true);
    }

    /// Whether a worker is waiting, or has asked for a job since the last call. Requests are reliably recorded only for
    /// queues with `idle-delete`.
    pub(crate) fn take_worker_activity(&mut self) -> bool {
        let was_asked =
            self.discipline.as_mut().is_some_and(|discipline| std::mem::take(&mut discipline.was_asked));
        was_asked || !self.line.is_empty()
    }

    /// Whether a job is waiting only for a rate or in-flight permit.
    pub(crate) fn lacks_permit(&self) -> bool {
        self.limiter().is_some() && !self.has_next() && self.has_next_for(Taker::Node)
    }

    /// Whether workers skip the queue until its limits allow a delivery (`requester.rs`).
    pub(crate) fn is_parked(&self) -> bool {
        self.requester().is_some_and(Requester::is_parked)
    }

    /// The queue's limiter, if it draws on any budget.
    pub(crate) fn limiter(&self) -> Option<&Limiter> {
        self.discipline.as_ref()?.limiter.as_deref()
    }

    pub(crate) fn limiter_mut(&mut self) -> Option<&mut Limiter> {
        self.discipline.as_mut()?.limiter.as_deref_mut()
    }

    /// This node's permits, if the queue draws on any budget.
    pub(crate) fn requester(&self) -> Option<&Requester> {
        Some(&self.limiter()?.requester)
    }

    pub(crate) fn requester_mut(&mut self) -> Option<&mut Requester> {
        Some(&mut self.limiter_mut()?.requester)
    }

    /// Whether the queue is over its capacity, so that some jobs must be dropped.
    #[inline]
    pub(crate) fn has_excess(&self) -> bool {
        self.discipline.as_ref().is_some_and(|discipline| discipline.has_excess())
    }

    /// Returns the next job to drop from a queue that is over its capacity, and the overflow policy.
    pub(crate) fn excess(&self, jobs: &JobTable) -> Option<(JobIndex, Overflow)> {
        self.discipline.as_ref()?.excess(jobs)
    }

    /// Returns the jobs to drop before those of [`Queue::excess`]: jobs larger than `max-bytes`, and new jobs that
    /// would displace others and then be dropped anyway. Clears the list of new arrivals, but removes no job from the
    /// queue.
    pub(crate) fn take_unfitting(&mut self, jobs: &JobTable) -> Vec<JobIndex> {
        self.discipline.as_mut().map_or(Vec::new(), |discipline| discipline.take_unfitting(jobs))
    }

    /// Inserts a job in order. The job must not be in any queue. Returns true if the queue is now over its capacity.
    #[inline]
    pub(super) fn push(&mut self, jobs: &mut JobTable, job: JobIndex, now: UnixMillis) -> bool {
        self.jobs_in += 1;
        self.last_access = now;
        if self.discipline.is_some() || jobs[job].has_extras() {
            return self.push_by_priority(jobs, job);
        }
        self.lanes.push(jobs, job);
        false
    }

    /// The slow path of `push`. Creates the discipline if the job needs one, and drops one that is no longer
    /// needed.
    #[cold]
    #[inline(never)]
    fn push_by_priority(&mut self, jobs: &mut JobTable, job: JobIndex) -> bool {
        // `PLACE` is a job's sequence number in its group, so only grouped jobs have it.
        let is_plain = !TagSet::of(jobs.extras_at(job)).has_any(&[PRIORITY, PLACE]);
        if is_plain && self.discipline.as_ref().is_some_and(|discipline| discipline.is_needless()) {
            self.discipline = None;
        }
        match &mut self.discipline {
            Some(discipline) => discipline.push(jobs, job),
            None if is_plain => self.lanes.push(jobs, job),
            None => self.begin_discipline(jobs).push(jobs, job),
        }
        self.has_excess()
    }

    /// Dequeues the next job that `taker` may have.
    pub(super) fn take_next(
        &mut self,
        jobs: &mut JobTable,
        now: UnixMillis,
        taker: Taker,
    ) -> Option<JobIndex> {
        let job = match &mut self.discipline {
            None => self.lanes.pop_first(jobs)?,
            Some(discipline) => discipline.take_next(jobs, now, taker)?,
        };
        self.jobs_out += 1;
        self.last_access = now;
        Some(job)
    }

    /// Removes a job from any position in this queue.
    pub(super) fn remove(&mut self, jobs: &mut JobTable, job: JobIndex) {
        match &mut self.discipline {
            None => self.lanes.remove(jobs, job),
            Some(discipline) => discipline.remove(jobs, job),
        }
    }

    /// The job that was created first.
    pub(crate) fn oldest(&self, jobs: &JobTable) -> Option<JobIndex> {
        self.all_lanes().filter_map(|lanes| lanes.first(jobs)).min_by_key(|job| jobs[*job].order())
    }

    /// Returns the oldest jobs of each priority for as long as `is_old` holds, up to `most` in total.
    pub(crate) fn oldest_while(
        &self,
        jobs: &JobTable,
        most: usize,
        is_old: impl Fn(&Job) -> bool,
    ) -> Vec<JobIndex> {
        let oldest =
            self.all_lanes().flat_map(|lanes| lanes.iter(jobs).take_while(|job| is_old(&jobs[*job])));
        oldest.take(most).collect()
    }

    fn all_lanes(&self) -> impl Iterator<Item = &Lanes> {
        // `self.lanes` is empty if the queue has a discipline.
        iter::once(&self.lanes).chain(self.discipline.iter().flat_map(|discipline| discipline.lanes()))
    }

    /// Iterates over all jobs in delivery order.
    pub(crate) fn iter<'a>(&'a self, jobs: &'a JobTable) -> impl Iterator<Item = JobIndex> + 'a {
        let by_priority = self.discipline.iter().flat_map(|discipline| discipline.iter(jobs));
        self.lanes.iter(jobs).chain(by_priority)
    }

    /// Iterates over all jobs in reverse delivery order.
    pub(crate) fn iter_rev<'a>(&'a self, jobs: &'a JobTable) -> impl Iterator<Item = JobIndex> + 'a {
        let by_priority = self.discipline.iter().flat_map(|discipline| discipline.iter_rev(jobs));
        self.lanes.iter_rev(jobs).chain(by_priority)
    }

    /// Returns when the queue may be removed if it stays unused, given the idle timeout `idle`.
    pub(super) fn removable_at(&self, idle: Millis) -> UnixMillis {
        self.last_access + idle
    }

    /// Whether nothing but the idle timeout keeps the queue from being removed.
    pub(crate) fn is_unused(&self) -> bool {
        let awaits_review = self.traffic.as_ref().is_some_and(|traffic| traffic.review_at.is_some());
        let is_counting = self.limiter().is_some_and(|limiter| !limiter.is_idle());
        let is_paused = self.policy.pause != PauseState::NONE;
        self.is_empty()
            && self.line.is_empty()
            && self.claimed() == 0
            && !is_paused
            && !is_counting
            && !awaits_review
            && !self.policy.has_own_bindings()
    }

    /// Checks the order and the counts of the waiting jobs.
    pub(crate) fn audit(&self, jobs: &JobTable) -> Result<(), String> {
        if let Some(discipline) = &self.discipline {
            if !self.lanes.is_empty() {
                return Err("a queue with a discipline has jobs beside it".into());
            }
            discipline.audit(jobs)?;
        }
        self.lanes.audit(jobs)
    }

    /// Lets the currently waiting jobs stay even if they exceed the capacity. Called when the excess comes from a job
    /// that is not new, since only new jobs displace others, or when the next job to drop is exempt from overflow.
    pub(crate) fn tolerate_excess(&mut self) {
        self.discipline.iter_mut().for_each(|discipline| discipline.tolerate_excess());
    }

    /// The total size of the waiting bodies if the queue has `max-bytes`, and otherwise 0.
    pub(crate) fn bytes(&self) -> u64 {
        self.discipline.as_ref().map_or(0, |discipline| discipline.bytes())
    }

    /// Iterates over the jobs created up to `until`: highest priority first, and oldest first within a priority.
    pub(crate) fn created_until<'a>(
        &'a self,
        jobs: &'a JobTable,
        until: Ctime,
    ) -> impl Iterator<Item = JobIndex> + 'a {
        let lanes: Vec<&Lanes> = self.all_lanes().collect();
        lanes
            .into_iter()
            .rev()
            .flat_map(move |lanes| lanes.iter(jobs).take_while(move |job| jobs[*job].ctime <= until))
    }
}
