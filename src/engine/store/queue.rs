//! One queue: the jobs that wait in it behind one door, the clients that wait for them, and what is counted.
//!
//! Others push a job, take the next one that may go, remove one, and look at either end. Which job is next, and whether
//! one may go at all, is decided in here alone.

pub(crate) mod allocator;
pub(crate) mod capacity;
pub(crate) mod chunks;
mod deadlines;
pub(crate) mod demand;
pub(crate) mod directory;
pub(crate) mod discipline;
pub(crate) mod groups;
pub(crate) mod lanes;
pub(crate) mod limiter;
pub(crate) mod line;
pub(crate) mod pulls;
mod purging;
pub(crate) mod rules;
pub(crate) mod traffic;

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
use crate::engine::runtime::JobIndex;
use crate::types::extras::{PLACE, PRIORITY};
use crate::types::{Comings, Ctime, EndReason, Ended, Holdups, Millis, UnixMillis};
use discipline::{Discipline, Taker};
use groups::{Head, Stage};
use lanes::Lanes;
use limiter::Limiter;
use line::Line;
use rules::Rules;
use traffic::Traffic;

/// A queue in use.
///
/// The fields are laid out as written, and few: with many queues, the time of most operations is the time to fetch the
/// cache lines of this record, of its entry in the queue table and of the jobs' places.
#[repr(C)]
pub(crate) struct Queue {
    /// The jobs of a plain queue.
    lanes: Lanes,
    /// Holds the jobs instead, if some have a priority or a group, or the queue was told which is next.
    discipline: Option<Box<Discipline>>,
    pub(super) jobs_in: u64,
    pub(super) jobs_out: u64,
    /// When a job was last queued or fetched, or expired.
    pub(super) last_access: UnixMillis,
    /// When this queue is looked at as a candidate for removal; NEVER: it is not. Only the queue table writes it.
    pub(super) idle_check: UnixMillis,
    /// What is known about its traffic between nodes; nothing on a lone node.
    pub(crate) traffic: Option<Box<Traffic>>,
    /// What the queue is told to do; follows the policies in the queue table, by [`Queue::set_policy`].
    pub(super) policy: QueuePolicy,
    pub(crate) line: Line,
    pub(super) created: UnixMillis,
    /// Jobs of it that were acknowledged.
    acknowledged: u64,
    /// What happens to few of them, if it has happened to any.
    seldom: Option<Box<Seldom>>,
}

/// Counts of what happens to few jobs of most queues.
#[derive(Debug, Default)]
struct Seldom {
    /// Jobs that ended without being acknowledged.
    ended: Ended,
    nacked: u64,
    timed_out: u64,
    /// How often a job returned to the queue.
    queued_again: u64,
    /// Jobs that only changed their place: from another node's queue, from the AOF, or from a reply that was not sent.
    moved_in: u64,
    /// New jobs that this node, while leaving, had another one queue.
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
            seldom: None,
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
        let is_plain = self.discipline.is_none() && self.traffic.is_none() && self.seldom.is_none();
        self.lanes.spare_bytes() + if is_plain && self.line.is_empty() { 0 } else { self.bytes_of_parts() }
    }

    #[inline(never)]
    fn bytes_of_parts(&self) -> usize {
        /// With its lists of nodes, and the queue's timer.
        const TRAFFIC_BYTES: usize = block_bytes(size_of::<Traffic>()) + 256;
        const LINE_BYTES: usize = 96;
        self.discipline.as_ref().map_or(0, |discipline| discipline.heap_bytes())
            + self.traffic.as_ref().map_or(0, |_| TRAFFIC_BYTES)
            + self.seldom.as_ref().map_or(0, |_| block_bytes(size_of::<Seldom>()))
            + self.timing().map_or(0, |_| block_bytes(size_of::<QueueTiming>()))
            + if self.line.is_empty() { 0 } else { LINE_BYTES }
    }

    /// Counts the end of one of its jobs. A queue of which jobs were lost can be looked at for a while.
    pub(super) fn count_end(&mut self, why: EndReason, now: UnixMillis) {
        match why {
            EndReason::Acknowledged => self.acknowledged += 1,
            _ => self.seldom.get_or_insert_default().ended.count(why),
        }
        if matches!(why, EndReason::Expired | EndReason::Distributed) {
            self.last_access = now;
        }
    }

    /// How many of its jobs have ended on this node, by reason.
    pub(crate) fn ended(&self) -> Ended {
        let mut ended = self.seldom.as_ref().map_or(Ended::default(), |seldom| seldom.ended);
        ended.set(EndReason::Acknowledged, self.acknowledged);
        ended
    }

    /// Counts that a job returns to the queue.
    pub(super) fn count_queued_again(&mut self) {
        self.seldom.get_or_insert_default().queued_again += 1;
    }

    /// Counts that a job is queued which has only changed its place.
    pub(crate) fn count_moved_in(&mut self) {
        self.seldom.get_or_insert_default().moved_in += 1;
    }

    /// Counts a new job that another node queues, which takes it for one that has only changed its place.
    pub(crate) fn count_passed_on(&mut self) {
        self.seldom.get_or_insert_default().passed_on += 1;
    }

    /// Jobs queued, and jobs delivered to workers. Unlike `jobs_in` and `jobs_out`, they add up over nodes.
    pub(crate) fn throughput(&self) -> (u64, u64) {
        let again = self.seldom.as_ref().map_or(0, |seldom| seldom.queued_again);
        (self.comings().added + again, self.jobs_out.saturating_sub(self.moved().went))
    }

    /// How long its jobs have waited and run, if any was timed.
    pub(crate) fn timing(&self) -> Option<&QueueTiming> {
        self.seldom.as_ref()?.timing.as_deref()
    }

    pub(super) fn timing_mut(&mut self) -> &mut QueueTiming {
        self.seldom.get_or_insert_default().timing.get_or_insert_default()
    }

    /// Counts that a worker gave a job back.
    pub(crate) fn count_nack(&mut self) {
        self.seldom.get_or_insert_default().nacked += 1;
    }

    /// Counts that the lease of a worker ran out.
    pub(crate) fn count_time_out(&mut self) {
        self.seldom.get_or_insert_default().timed_out += 1;
    }

    /// How many jobs came for the first time, and how many came back.
    pub(crate) fn comings(&self) -> Comings {
        let Some(seldom) = &self.seldom else { return Comings { added: self.jobs_in, ..Comings::default() } };
        let added = self.jobs_in.saturating_sub(seldom.queued_again + seldom.moved_in) + seldom.passed_on;
        Comings { added, nacked: seldom.nacked, timed_out: seldom.timed_out }
    }

    /// What is known about its traffic between nodes.
    pub(crate) fn traffic_mut(&mut self, now: UnixMillis) -> &mut Traffic {
        self.traffic.get_or_insert_with(|| Box::new(Traffic::new(now)))
    }

    /// How many jobs have changed their node.
    pub(crate) fn moved(&self) -> Moved {
        self.traffic.as_ref().map_or(Moved::default(), |traffic| traffic.demand.moved)
    }

    /// The queue is told something else than before.
    pub(super) fn set_policy(&mut self, policy: QueuePolicy, jobs: &JobTable) {
        let rules = Rules::of(&policy);
        self.policy = policy;
        match &mut self.discipline {
            Some(discipline) => {
                discipline.purging.iter_mut().for_each(|purging| purging.follow_policy(&self.policy));
                discipline.set_rules(rules, jobs);
                discipline.note_next(jobs);
            }
            None if rules == Rules::default() => {}
            None => _ = self.begin_discipline(jobs),
        }
    }

    /// From now on a discipline holds the jobs.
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

    /// Whether a job waits that may go to a worker now.
    pub(crate) fn has_next(&self) -> bool {
        self.has_next_for(Taker::Worker)
    }

    /// Whether a job waits that may go now.
    pub(crate) fn has_next_for(&self, taker: Taker) -> bool {
        self.discipline.as_ref().map_or(!self.lanes.is_empty(), |discipline| discipline.has_next(taker))
    }

    /// How many jobs may go to other nodes.
    pub(crate) fn may_go(&self) -> usize {
        self.discipline.as_ref().map_or(self.lanes.len(), |discipline| discipline.may_go())
    }

    /// What keeps the jobs that wait here from workers, as a word: `none` if nothing does, or nobody wants them.
    pub(crate) fn held_by(&self) -> &'static str {
        match self.len() {
            0 => "none",
            _ if self.policy.pause.output => "pause",
            _ if self.purged_next().is_some() => "none",
            _ if self.may_go() == 0 => "groups",
            _ if self.holdups().over_limits > 0 => "limits",
            _ => "none",
        }
    }

    /// The same in numbers.
    pub(crate) fn holdups(&self) -> Holdups {
        self.discipline.as_ref().map_or(Holdups::default(), |discipline| Holdups {
            groups: discipline.groups.count() as u64,
            behind_groups: discipline.behind_groups() as u64,
            over_limits: if self.lacks_permit() && !self.line.is_empty() { self.may_go() as u64 } else { 0 },
        })
    }

    /// Whether jobs of groups wait.
    #[inline]
    pub(crate) fn has_groups(&self) -> bool {
        self.discipline.as_ref().is_some_and(|discipline| discipline.groups.count() > 0)
    }

    /// About how many jobs the nodes vote at the moment.
    pub(crate) fn open_votes(&self) -> u32 {
        self.discipline.as_ref().map_or(0, |discipline| discipline.groups.asked() as u32)
    }

    /// The job about which the nodes should vote next, for the clients that wait and so many others.
    pub(crate) fn next_to_vote_on(&self, others: usize) -> Option<JobIndex> {
        self.discipline.as_ref()?.next_to_vote_on(self.line.len() as usize + others)
    }

    /// The job that would be next, if its vote is too old.
    pub(crate) fn lapsed_grant(&self, now: UnixMillis) -> Option<JobIndex> {
        let (job, until) = self.discipline.as_ref()?.groups.first_granted()?;
        (until <= now).then_some(job)
    }

    /// The first waiting job of a group.
    pub(crate) fn head_of(&self, group: GroupId, is_barrier: bool) -> Option<Head> {
        self.discipline.as_ref()?.groups.head(group, is_barrier)
    }

    /// Takes the first waiting job of a group to another stage.
    pub(crate) fn set_stage(&mut self, head: Head, stage: Stage, jobs: &JobTable) {
        self.discipline.iter_mut().for_each(|discipline| discipline.set_stage(head, stage, jobs));
    }

    /// Jobs of a group have come or ended outside of this queue.
    pub(crate) fn follow_group(&mut self, group: GroupId, jobs: &JobTable) {
        self.discipline.iter_mut().for_each(|discipline| discipline.follow_group(group, jobs));
    }

    /// Whether a worker waits, or has asked for a job since the last call. Only queues with `idle-delete` are sure to notice.
    pub(crate) fn take_sign_of_workers(&mut self) -> bool {
        let was_asked =
            self.discipline.as_mut().is_some_and(|discipline| std::mem::take(&mut discipline.was_asked));
        was_asked || !self.line.is_empty()
    }

    /// Whether a job waits that a worker could have with a permit.
    pub(crate) fn lacks_permit(&self) -> bool {
        self.limiter().is_some() && !self.has_next() && self.has_next_for(Taker::Node)
    }

    /// What keeps the limits of the queue, if it has any.
    pub(crate) fn limiter(&self) -> Option<&Limiter> {
        self.discipline.as_ref()?.limiter.as_deref()
    }

    /// The same.
    pub(crate) fn limiter_mut(&mut self) -> Option<&mut Limiter> {
        self.discipline.as_mut()?.limiter.as_deref_mut()
    }

    /// Whether more jobs wait than there is room for, so that some must end.
    #[inline]
    pub(crate) fn has_excess(&self) -> bool {
        self.discipline.as_ref().is_some_and(|discipline| discipline.has_excess())
    }

    /// The job that must end first since there is no room for all, and how.
    pub(crate) fn excess(&self, jobs: &JobTable) -> Option<(JobIndex, Overflow)> {
        self.discipline.as_ref()?.excess(jobs)
    }

    /// The jobs that must end before those, since no room can be made for them.
    pub(crate) fn take_misfits(&mut self, jobs: &JobTable) -> Vec<JobIndex> {
        self.discipline.as_mut().map_or(Vec::new(), |discipline| discipline.take_misfits(jobs))
    }

    /// Adds a job, which must be in no queue, at its place in the order. True if there is no room for all jobs now.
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

    #[cold]
    #[inline(never)]
    fn push_by_priority(&mut self, jobs: &mut JobTable, job: JobIndex) -> bool {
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

    /// Takes the next job that may go.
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

    /// Takes out a job that waits here, whatever its place.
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

    /// Of each priority the oldest jobs, up to the first of which `is_old` is not true; `most` in all.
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
        // Those of a queue with a discipline are empty.
        iter::once(&self.lanes).chain(self.discipline.iter().flat_map(|discipline| discipline.lanes()))
    }

    /// All jobs, in the order in which they will be handed out.
    pub(crate) fn iter<'a>(&'a self, jobs: &'a JobTable) -> impl Iterator<Item = JobIndex> + 'a {
        let by_priority = self.discipline.iter().flat_map(|discipline| discipline.iter(jobs));
        self.lanes.iter(jobs).chain(by_priority)
    }

    /// All jobs, the last one first.
    pub(crate) fn iter_rev<'a>(&'a self, jobs: &'a JobTable) -> impl Iterator<Item = JobIndex> + 'a {
        let by_priority = self.discipline.iter().flat_map(|discipline| discipline.iter_rev(jobs));
        self.lanes.iter_rev(jobs).chain(by_priority)
    }

    /// When the queue may be removed if it stays unused, and if queues go after this idle time.
    pub(super) fn removable_at(&self, idle: Millis) -> UnixMillis {
        (self.last_access + idle).max(self.limiter().map_or(UnixMillis(0), Limiter::busy_until))
    }

    /// Whether nothing holds the queue but its age.
    pub(crate) fn is_unused(&self) -> bool {
        let asks = self.traffic.as_ref().is_some_and(|traffic| traffic.ask_at.is_some());
        let is_counting = self.limiter().is_some_and(|limiter| !limiter.is_idle());
        let is_paused = self.policy.pause != PauseState::NONE;
        self.is_empty()
            && self.line.is_empty()
            && !is_paused
            && !is_counting
            && !asks
            && !self.policy.has_own_bindings()
    }

    /// Recounts the jobs that wait.
    pub(crate) fn audit(&self, jobs: &JobTable) -> Result<(), String> {
        if let Some(discipline) = &self.discipline {
            if !self.lanes.is_empty() {
                return Err("a queue with a discipline has jobs beside it".into());
            }
            discipline.audit(jobs)?;
        }
        self.lanes.audit(jobs)
    }

    /// The jobs that wait now may stay, whatever the length limits say.
    pub(crate) fn tolerate_excess(&mut self) {
        self.discipline.iter_mut().for_each(|discipline| discipline.tolerate_excess());
    }

    /// Bytes of the bodies that wait, if the queue has a limit on them.
    pub(crate) fn bytes(&self) -> u64 {
        self.discipline.as_ref().map_or(0, |discipline| discipline.bytes())
    }

    /// The jobs that were created until then: the most urgent first, and of each priority the oldest.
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
