//! The queueing discipline: everything that a queue does beyond plain FIFO, such as priorities, aging, LIFO order,
//! groups, limits and overflow.
//!
//! A queue with default rules whose jobs all have priority 0 has no discipline, and keeps its jobs in its own
//! [`Lanes`]. Otherwise there is one lane for each priority in use, including 0. A lane's rank is derived from its
//! first job, and the next job comes from the lane with the lowest rank. The cost of a priority is therefore that of
//! its lane, whatever its value. Jobs of groups wait outside the lanes (`groups.rs`).
//!
//! `audit` checks that no lane is empty, that each has the rank of its first job, and that the length is correct.
//!
//! The nodes vote before the first job of a group is delivered: it is *ready*, then *asked* about, then
//! *granted*.

mod priorities;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::iter::{self, Peekable};

use super::deadlines::Deadlines;
use super::groups::{Groups, Head, Stage};
use super::lanes::Lanes;
use super::limiter::Limiter;
use super::purging::Purging;
use super::rules::{Rank, Rules, cost_of, priority_of};
use crate::engine::api::policy::values::{Overflow, QueueOrder};
use crate::engine::runtime::JobIndex;
use crate::engine::store::heap::{block_bytes, tree_bytes};
use crate::engine::store::job_table::JobTable;
use crate::engine::store::job_table::groups::GroupId;
use crate::types::{Ctime, UnixMillis};

/// Who takes a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Taker {
    /// A worker of this node.
    Worker,
    /// Another node, for its workers.
    Node,
}

/// The cost of a lane, including its first allocation of entries.
const LANE_BYTES: usize = block_bytes(size_of::<Lane>()) + 32;
/// The cost of a limiter, including its draws and the first node of its tree of accounts.
const LIMITER_BYTES: usize = block_bytes(size_of::<Limiter>()) + 1920;
/// How many older jobs are examined to find out whether dropping them would make space for a new one.
const MAX_EXAMINED: usize = 4096;

struct Lane {
    lanes: Lanes,
    rank: Rank,
}

impl Lane {
    fn first(&self, rules: Rules, jobs: &JobTable) -> Option<JobIndex> {
        match rules.order {
            QueueOrder::Fifo => self.lanes.first(jobs),
            QueueOrder::Lifo => self.lanes.last(jobs),
        }
    }

    /// Updates the rank after the lane's first job may have changed, which matters only with aging. The lane must not
    /// be empty.
    fn follow_first(&mut self, ranks: &mut BTreeSet<Rank>, rules: Rules, jobs: &JobTable) {
        if !rules.has_aging() {
            return;
        }
        let (_, Reverse(priority)) = self.rank;
        let rank = rules.rank(priority, jobs, self.first(rules, jobs).expect("no lane is empty"));
        if rank != self.rank {
            ranks.remove(&self.rank);
            ranks.insert(rank);
            self.rank = rank;
        }
    }

    /// Iterates over the lane's jobs, oldest first for FIFO and newest first for LIFO.
    fn iter<'a>(&'a self, order: QueueOrder, jobs: &'a JobTable) -> LaneIter<'a> {
        let jobs: Box<dyn Iterator<Item = JobIndex> + 'a> = match order {
            QueueOrder::Fifo => Box::new(self.lanes.iter(jobs)),
            QueueOrder::Lifo => Box::new(self.lanes.iter_rev(jobs)),
        };
        jobs.peekable()
    }
}

type LaneIter<'a> = Peekable<Box<dyn Iterator<Item = JobIndex> + 'a>>;

/// The jobs of a queue that is not plain.
#[derive(Default)]
pub(super) struct Discipline {
    rules: Rules,
    /// Keyed by priority.
    lanes: BTreeMap<i64, Box<Lane>>,
    /// The sum of the lanes' spare bytes.
    spare_bytes: usize,
    /// The ranks of all lanes.
    ranks: BTreeSet<Rank>,
    pub(super) groups: Groups,
    /// Whether a ready job of a group comes before all jobs in the lanes.
    is_group_next: bool,
    /// The position of the ungrouped jobs in the fair round-robin, where they count as one more group.
    ticket: u64,
    /// Whether a worker has asked for a job since this flag was last taken.
    pub(super) was_asked: bool,
    /// When a pattern worker has last served the queue, if the queues of its pattern take turns.
    pub(super) last_turn: Ctime,
    /// The total number of jobs, including those of groups.
    len: usize,
    /// The total size of the bodies, if the queue has `max-bytes`.
    bytes: u64,
    /// The number of jobs and bytes that may wait in excess of the limits, because jobs were requeued. A new job then
    /// displaces only as much as it adds.
    tolerated: (u64, u64),
    /// The new jobs that exceeded `max-bytes`, until space is made for them.
    arrivals: BTreeSet<JobIndex>,
    /// Only with `overflow drop-expiring`.
    pub(super) deadlines: Option<Box<Deadlines>>,
    /// Enforces the rate and in-flight limits, if there are any.
    pub(super) limiter: Option<Box<Limiter>>,
    pub(super) purging: Option<Box<Purging>>,
}

impl Discipline {
    pub(super) fn new(rules: Rules) -> Box<Discipline> {
        let mut discipline = Discipline { rules, ..Discipline::default() };
        discipline.follow_limits();
        discipline.deadlines = discipline.drops_by_deadline().then(Box::default);
        Box::new(discipline)
    }

    /// Takes over all jobs of a queue that had no discipline.
    pub(super) fn take_over(&mut self, plain: Lanes, jobs: &JobTable) {
        self.len = plain.len();
        if self.len > 0 {
            self.spare_bytes = plain.spare_bytes();
            self.lanes.insert(0, Box::new(Lane { lanes: plain, rank: (0, Reverse(0)) }));
            self.recompute_ranks(jobs);
            self.count_bytes(jobs);
            self.deadlines = self.index_deadlines(jobs);
        }
    }

    /// Whether the queue can revert to plain lanes until the next job with a priority or a group arrives.
    pub(super) fn is_needless(&self) -> bool {
        self.len == 0 && self.rules == Rules::default() && self.purging.is_none()
    }

    pub(super) fn set_rules(&mut self, rules: Rules, jobs: &JobTable) {
        let before = std::mem::replace(&mut self.rules, rules);
        if before == rules {
            return;
        }
        if before.capacity != rules.capacity {
            self.tolerated = (0, 0);
            self.arrivals.clear();
        }
        self.follow_limits();
        if !before.orders_like(rules) {
            self.recompute_ranks(jobs);
            self.groups.follow_rules(rules, jobs);
        }
        self.note_next(jobs);
        if before.capacity.counts_bytes() != rules.capacity.counts_bytes() {
            self.count_bytes(jobs);
        }
        if self.drops_by_deadline() != self.deadlines.is_some() {
            self.deadlines = self.index_deadlines(jobs);
        }
    }

    fn drops_by_deadline(&self) -> bool {
        self.rules.capacity.overflow == Overflow::DropExpiring
    }

    fn index_deadlines(&self, jobs: &JobTable) -> Option<Box<Deadlines>> {
        self.drops_by_deadline().then(|| Box::new(Deadlines::of(self.waiting(jobs), self.len, jobs)))
    }

    pub(super) fn is_indexing_deadlines(&self) -> bool {
        self.deadlines.as_ref().is_some_and(|deadlines| !deadlines.is_complete())
    }

    fn waiting<'a>(&'a self, jobs: &'a JobTable) -> impl Iterator<Item = JobIndex> + 'a {
        self.lanes().flat_map(|lanes| lanes.iter(jobs))
    }

    fn follow_limits(&mut self) {
        self.limiter = self.rules.is_limited.then(|| self.limiter.take().unwrap_or_default());
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Whether `taker` could get a job now.
    pub(super) fn has_next(&self, taker: Taker) -> bool {
        let needs_no_vote =
            taker == Taker::Node || self.groups.first_granted().is_some() || self.is_lane_open();
        self.transferable_count() > 0 && needs_no_vote && self.is_permitted(taker)
    }

    /// Whether a worker may have a job without a group. Such jobs do not wait for a vote that has begun.
    fn is_lane_open(&self) -> bool {
        !self.ranks.is_empty() && (!self.is_group_next || self.groups.asked() > 0)
    }

    /// Returns the job on which the nodes should vote next, if `workers` workers want any job, and others have
    /// `claimed` jobs.
    pub(super) fn next_to_vote_on(&self, workers: usize, claimed: usize) -> Option<JobIndex> {
        let (asked, granted) = (self.groups.asked(), self.groups.granted());
        let is_wanted = asked + granted < claimed || granted == 0 && asked < workers + claimed;
        let (_, job) = self.groups.first_ready()?;
        (is_wanted && self.is_group_next && !self.rules.pause.output).then_some(job)
    }

    pub(super) fn set_stage(&mut self, head: Head, stage: Stage, jobs: &JobTable) {
        self.groups.set_stage(head, stage);
        self.note_next(jobs);
    }

    pub(super) fn follow_group(&mut self, group: GroupId, jobs: &JobTable) {
        self.groups.follow(group, self.rules, jobs);
        self.note_next(jobs);
    }

    /// Updates `is_group_next`, and checks whether a purge covers the next job. Call this after each change.
    pub(super) fn note_next(&mut self, jobs: &JobTable) {
        self.is_group_next = self.groups.first_ready().is_some_and(|(turn, _)| {
            self.first_of_lanes(jobs).is_none_or(|job| turn < self.rules.turn(jobs, job, self.ticket))
        });
        if self.purging.is_some() {
            let (granted, ready) = (self.groups.first_granted(), self.groups.first_ready());
            let next = [self.first_of_lanes(jobs), granted.map(|(job, _)| job), ready.map(|(_, job)| job)];
            self.purging.iter_mut().for_each(|purging| purging.check_next(next, jobs));
        }
    }

    fn first_of_lanes(&self, jobs: &JobTable) -> Option<JobIndex> {
        let (_, Reverse(priority)) = self.ranks.first()?;
        self.lanes[priority].first(self.rules, jobs)
    }

    /// How many jobs may be transferred to other nodes.
    pub(super) fn transferable_count(&self) -> usize {
        if self.purging.as_ref().is_some_and(|purging| purging.obstacle.is_some()) {
            return 0;
        }
        if self.rules.pause.output { 0 } else { self.len - self.behind_groups() }
    }

    /// How many jobs have no group, or have won their vote.
    pub(super) fn voted_count(&self) -> usize {
        self.len - self.groups.by_age.len() + self.groups.granted()
    }

    /// Returns the job that another node would get next. If all jobs wait for their groups, returns the oldest.
    pub(super) fn likely_next(&self, jobs: &JobTable) -> Option<JobIndex> {
        let (granted, ready) = (self.next_granted(jobs), self.groups.first_ready());
        let of_lanes = || self.first_of_lanes(jobs).filter(|_| !self.is_group_next);
        let of_groups = || ready.map(|(_, job)| job).or_else(|| self.groups.by_age.first(jobs));
        granted.map(|(job, _)| job).or_else(of_lanes).or_else(of_groups)
    }

    fn first_of_groups(&self, jobs: &JobTable) -> Option<JobIndex> {
        let (granted, ready) = (self.groups.first_granted(), self.groups.first_ready());
        granted.map(|(job, _)| job).or(ready.map(|(_, job)| job)).or_else(|| self.groups.by_age.first(jobs))
    }

    /// Returns the first job that has won its vote, and until when that holds, unless one of a higher priority has come since.
    fn next_granted(&self, jobs: &JobTable) -> Option<(JobIndex, UnixMillis)> {
        self.groups.first_granted().filter(|(job, _)| {
            self.first_of_lanes(jobs).is_none_or(|first| priority_of(jobs, first) <= priority_of(jobs, *job))
        })
    }

    /// How many jobs wait for their turn in their groups.
    pub(super) fn behind_groups(&self) -> usize {
        self.groups.by_age.len() - self.groups.transferable_count(self.rules)
    }

    /// Whether the limits allow `taker` to take a job. Transfers between nodes need no permit.
    fn is_permitted(&self, taker: Taker) -> bool {
        taker == Taker::Node || self.limiter.as_ref().is_none_or(|limiter| limiter.requester.permits() > 0)
    }

    /// Whether the queue is over its capacity, so that some jobs must be dropped.
    pub(super) fn has_excess(&self) -> bool {
        self.is_excess(self.len as u64, self.bytes)
    }

    /// Whether the queue would be over its capacity with `len` jobs and `bytes` bytes.
    fn is_excess(&self, len: u64, bytes: u64) -> bool {
        let capacity = self.rules.capacity;
        // An amount within the tolerated excess counts as 0, so that it exceeds no limit.
        let over = |now: u64, tolerated: u64| if now > tolerated { now } else { 0 };
        capacity.overflow != Overflow::Reject
            && capacity.is_exceeded(over(len, self.tolerated.0), over(bytes, self.tolerated.1))
            && self.purging.as_ref().is_none_or(|purging| !purging.has_backlog)
            && !self.is_indexing_deadlines()
    }

    /// Lets the currently waiting jobs stay even if they exceed the capacity.
    pub(super) fn tolerate_excess(&mut self) {
        self.tolerated = (self.len as u64, self.bytes);
        self.arrivals.clear();
    }

    /// Bytes of the bodies, if the queue has a limit on them.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the next job to drop from a queue that is over its capacity, and the overflow policy.
    pub(super) fn excess(&self, jobs: &JobTable) -> Option<(JobIndex, Overflow)> {
        let job = self.has_excess().then(|| self.drop_order(jobs).next())??;
        Some((job, self.rules.capacity.overflow))
    }

    /// All jobs, in the order in which they are dropped.
    fn drop_order<'a>(&'a self, jobs: &'a JobTable) -> impl Iterator<Item = JobIndex> + 'a {
        let is_newest_first = self.rules.capacity.overflow == Overflow::DropNewest;
        let by_age = move |lanes: &'a Lanes| -> Box<dyn Iterator<Item = JobIndex> + 'a> {
            if is_newest_first { Box::new(lanes.iter_rev(jobs)) } else { Box::new(lanes.iter(jobs)) }
        };
        let precedes = move |a: JobIndex, b: JobIndex| {
            let age = jobs[a].order().cmp(&jobs[b].order());
            let age = if is_newest_first { age.reverse() } else { age };
            priority_of(jobs, a).cmp(&priority_of(jobs, b)).then(age).is_lt()
        };
        let mut plain = self.lanes.values().flat_map(move |lane| by_age(&lane.lanes)).peekable();
        let mut grouped = by_age(&self.groups.by_age).peekable();
        let mut by_deadline = self.deadlines.as_deref().map(Deadlines::iter);
        iter::from_fn(move || {
            if let Some(by_deadline) = &mut by_deadline {
                return by_deadline.next();
            }
            let other = grouped.peek().copied();
            plain.next_if(|job| other.is_none_or(|other| precedes(*job, other))).or_else(|| grouped.next())
        })
    }

    /// Returns the jobs to drop ahead of the normal drop order: those larger than `max-bytes`, and new jobs that would
    /// be dropped anyway after needlessly displacing others.
    pub(super) fn take_unfitting(&mut self, jobs: &JobTable) -> Vec<JobIndex> {
        let (arrivals, capacity) = (std::mem::take(&mut self.arrivals), self.rules.capacity);
        if !capacity.counts_bytes() {
            return Vec::new();
        }
        let size = |job: JobIndex| jobs[job].body().len() as u64;
        let is_oversized = |job: JobIndex| capacity.is_exceeded(1, size(job));
        let mut misfits: Vec<JobIndex> = arrivals.iter().copied().filter(|job| is_oversized(*job)).collect();
        let mut len = (self.len - misfits.len()) as u64;
        let mut bytes = self.bytes - misfits.iter().map(|job| size(*job)).sum::<u64>();
        // Simulate the normal drop order, until the queue would fit.
        let others = self.drop_order(jobs).filter(|job| !(is_oversized(*job) && arrivals.contains(job)));
        let mut dropped = Vec::new();
        for job in others.take(MAX_EXAMINED + arrivals.len()) {
            if !self.is_excess(len, bytes) {
                break;
            }
            (len, bytes) = (len - 1, bytes - size(job));
            dropped.push(job);
        }
        // A job is dropped early only if that saves a job that precedes it in the drop order.
        let mut candidates = Vec::new();
        for job in dropped.into_iter().rev() {
            if !self.is_excess(len + 1, bytes + size(job)) {
                (len, bytes) = (len + 1, bytes + size(job));
                misfits.append(&mut candidates);
            } else if arrivals.contains(&job) || is_oversized(job) {
                candidates.push(job);
            }
        }
        misfits.sort_unstable_by_key(|job| jobs[*job].order());
        misfits
    }

    /// Inserts a job in order. The job must not be in any queue.
    pub(super) fn push(&mut self, jobs: &mut JobTable, job: JobIndex) {
        self.len += 1;
        if let Some(deadlines) = &mut self.deadlines {
            deadlines.insert(jobs, job);
        }
        if self.rules.capacity.counts_bytes() {
            self.bytes += jobs[job].body().len() as u64;
            if self.has_excess() {
                self.arrivals.insert(job);
            } else {
                self.arrivals.clear();
            }
        }
        match jobs.group_entry(job) {
            Some(entry) => self.groups.push(entry, self.rules, jobs),
            None => self.push_to_lane(jobs, job),
        }
        self.note_next(jobs);
    }

    fn push_to_lane(&mut self, jobs: &mut JobTable, job: JobIndex) {
        let priority = priority_of(jobs, job);
        let rank = self.rules.rank(priority, jobs, job);
        let lane = self.lanes.entry(priority).or_insert_with(|| {
            self.ranks.insert(rank);
            Box::new(Lane { lanes: Lanes::default(), rank })
        });
        self.spare_bytes -= lane.lanes.spare_bytes();
        lane.lanes.push(jobs, job);
        self.spare_bytes += lane.lanes.spare_bytes();
        lane.follow_first(&mut self.ranks, self.rules, jobs);
    }

    /// Dequeues the next job that `taker` may have.
    pub(super) fn take_next(
        &mut self,
        jobs: &mut JobTable,
        now: UnixMillis,
        taker: Taker,
    ) -> Option<JobIndex> {
        self.was_asked |= taker == Taker::Worker;
        if !self.has_next(taker) {
            return None;
        }
        let job = match (self.next_granted(jobs), taker) {
            (Some((_, until)), Taker::Worker) if until <= now => return None,
            (Some((job, _)), _) => job,
            (None, Taker::Node) if self.is_group_next => self.groups.first_ready()?.1,
            (None, _) => {
                self.ticket = self.groups.draw_ticket();
                self.first_of_lanes(jobs)?
            }
        };
        self.remove(jobs, job);
        if taker == Taker::Worker
            && let Some(limiter) = &mut self.limiter
        {
            limiter.requester.use_permit(cost_of(jobs, job, self.rules.default_cost), now);
        }
        Some(job)
    }

    /// Removes a job from any position in this queue.
    pub(super) fn remove(&mut self, jobs: &mut JobTable, job: JobIndex) {
        self.len -= 1;
        if let Some(deadlines) = &mut self.deadlines {
            deadlines.remove(jobs, job);
        }
        if self.rules.capacity.counts_bytes() {
            self.bytes -= jobs[job].body().len() as u64;
            self.arrivals.remove(&job);
        }
        self.tolerated = (self.tolerated.0.min(self.len as u64), self.tolerated.1.min(self.bytes));
        if let Some(entry) = jobs.group_entry(job) {
            self.groups.remove(entry, self.rules, jobs);
        } else {
            let priority = priority_of(jobs, job);
            let lane = self.lanes.get_mut(&priority).expect("a job that waits has a lane");
            self.spare_bytes -= lane.lanes.spare_bytes();
            lane.lanes.remove(jobs, job);
            if lane.lanes.is_empty() {
                self.ranks.remove(&lane.rank);
                self.lanes.remove(&priority);
            } else {
                self.spare_bytes += lane.lanes.spare_bytes();
                lane.follow_first(&mut self.ranks, self.rules, jobs);
            }
        }
        self.note_next(jobs);
    }

    /// Iterates over the ungrouped jobs in delivery order, and then over the jobs of groups by age.
    pub(super) fn iter<'a>(&'a self, jobs: &'a JobTable) -> impl Iterator<Item = JobIndex> + 'a {
        self.iter_lanes(jobs).chain(self.groups.by_age.iter(jobs))
    }

    /// Merges the lanes lazily: a lane is not read before its first job is next.
    fn iter_lanes<'a>(&'a self, jobs: &'a JobTable) -> impl Iterator<Item = JobIndex> + 'a {
        let mut to_come = self.ranks.iter().peekable();
        let mut begun: BTreeMap<Rank, LaneIter<'a>> = BTreeMap::new();
        iter::from_fn(move || {
            let first = begun.first_key_value().map(|(rank, _)| *rank);
            if let Some(rank) = to_come.next_if(|rank| first.is_none_or(|first| **rank < first)) {
                let (_, Reverse(priority)) = rank;
                begun.insert(*rank, self.lanes[priority].iter(self.rules.order, jobs));
            }
            let ((_, Reverse(priority)), mut lane) = begun.pop_first()?;
            let job = lane.next();
            if let Some(next) = lane.peek() {
                begun.insert(self.rules.rank(priority, jobs, *next), lane);
            }
            job
        })
    }

    /// Iterates over all jobs in the reverse order of [`Discipline::iter`].
    pub(super) fn iter_rev<'a>(&'a self, jobs: &'a JobTable) -> impl Iterator<Item = JobIndex> + 'a {
        self.groups.by_age.iter_rev(jobs).chain(self.iter_lanes_rev(jobs))
    }

    fn iter_lanes_rev<'a>(&'a self, jobs: &'a JobTable) -> impl Iterator<Item = JobIndex> + 'a {
        let back = match self.rules.order {
            QueueOrder::Fifo => QueueOrder::Lifo,
            QueueOrder::Lifo => QueueOrder::Fifo,
        };
        let mut begun: BTreeMap<Rank, LaneIter<'a>> = BTreeMap::new();
        for (priority, lane) in &self.lanes {
            let mut lane = lane.iter(back, jobs);
            let last = *lane.peek().expect("no lane is empty");
            begun.insert(self.rules.rank(*priority, jobs, last), lane);
        }
        iter::from_fn(move || {
            let ((_, Reverse(priority)), mut lane) = begun.pop_last()?;
            let job = lane.next();
            if let Some(next) = lane.peek() {
                begun.insert(self.rules.rank(priority, jobs, *next), lane);
            }
            job
        })
    }

    /// The jobs of each priority, and the jobs of groups.
    pub(super) fn lanes(&self) -> impl Iterator<Item = &Lanes> {
        self.lanes.values().map(|lane| &lane.lanes).chain([&self.groups.by_age])
    }

    /// What it counts against the memory limit, beyond the queue entry that every job has.
    pub(super) fn heap_bytes(&self) -> usize {
        let lanes = self.lanes.len();
        let trees = tree_bytes::<(i64, Box<Lane>)>(lanes) + tree_bytes::<Rank>(lanes);
        let limiter = self.limiter.as_ref().map_or(0, |_| LIMITER_BYTES);
        block_bytes(size_of::<Discipline>())
            + trees
            + lanes * LANE_BYTES
            + self.spare_bytes
            + limiter
            + self.deadlines.as_deref().map_or(0, Deadlines::heap_bytes)
            + self.groups.heap_bytes()
    }

    fn recompute_ranks(&mut self, jobs: &JobTable) {
        self.ranks.clear();
        for (priority, lane) in &mut self.lanes {
            let first = lane.first(self.rules, jobs).expect("no lane is empty");
            lane.rank = self.rules.rank(*priority, jobs, first);
            self.ranks.insert(lane.rank);
        }
    }

    fn count_bytes(&mut self, jobs: &JobTable) {
        self.bytes = if self.rules.capacity.counts_bytes() { self.bytes_of_all(jobs) } else { 0 };
    }

    fn bytes_of_all(&self, jobs: &JobTable) -> u64 {
        self.lanes().flat_map(|lanes| lanes.iter(jobs)).map(|job| jobs[job].body().len() as u64).sum()
    }

    /// Checks the invariants listed in the module comment, and the byte counts.
    pub(super) fn audit(&self, jobs: &JobTable) -> Result<(), String> {
        self.groups.audit(self.rules, jobs)?;
        let mut len = self.groups.by_age.len();
        for (priority, lane) in &self.lanes {
            lane.lanes.audit(jobs)?;
            len += lane.lanes.len();
            let first = lane.first(self.rules, jobs).ok_or(format!("no job has the priority {priority}"))?;
            let rank = self.rules.rank(*priority, jobs, first);
            if rank != lane.rank || !self.ranks.contains(&rank) {
                return Err(format!("priority {priority} has the rank {:?}, not {rank:?}", lane.rank));
            }
            if let Some(job) = lane.lanes.iter(jobs).find(|job| priority_of(jobs, *job) != *priority) {
                return Err(format!("{} is among jobs of priority {priority}", jobs[job].id));
            }
        }
        if self.rules.capacity.counts_bytes() && self.bytes != self.bytes_of_all(jobs) {
            return Err(format!("{} bytes are counted, not {}", self.bytes, self.bytes_of_all(jobs)));
        }
        let agrees = self.deadlines.as_ref().map(|deadlines| deadlines.agrees_with(self.waiting(jobs), jobs));
        if agrees != self.drops_by_deadline().then_some(true) {
            return Err("the index of deadlines differs from the waiting jobs".into());
        }
        if self.spare_bytes != self.lanes.values().map(|lane| lane.lanes.spare_bytes()).sum::<usize>() {
            return Err("the spare bytes of the lanes are miscounted".into());
        }
        let (ranks, lanes) = (self.ranks.len(), self.lanes.len());
        if (ranks, len) != (lanes, self.len) {
            return Err(format!(
                "{lanes} lanes with {len} jobs, {ranks} ranks and {} jobs counted",
                self.len
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::engine::api::body::JobBody;
    use crate::engine::api::policy::Policy;
    use crate::engine::store::job::Job;
    use crate::engine::store::job::tests::{plain, sample};
    use crate::engine::store::job_fields::NewJob;
    use crate::engine::store::policy::map::QueuePolicy;
    use crate::engine::store::queue::Queue;
    use crate::engine::store::queue::capacity::Capacity;
    use crate::types::Millis;
    use crate::types::extras::PRIORITY;
    use crate::types::value::ByteSize;
    use crate::types::{Ctime, Extras, JobId, Span32, UnixMillis};

    const NOW: UnixMillis = UnixMillis(5_000_000);

    #[derive(Clone, Debug)]
    enum Op {
        /// A job with this priority, created at this second.
        Push(i64, u64),
        Take,
        /// Removes a waiting job.
        Remove(usize),
        /// Sets the seconds of aging, the order, and whether output is paused.
        SetPolicy(u64, QueueOrder, bool),
    }

    fn op() -> impl Strategy<Value = Op> {
        let order = prop_oneof![Just(QueueOrder::Fifo), Just(QueueOrder::Lifo)];
        prop_oneof![
            6 => (prop_oneof![3 => Just(0), 4 => -2..3i64, 1 => Just(32_767), 1 => Just(-32_768)], 0..50u64)
                .prop_map(|(priority, at)| Op::Push(priority, at)),
            3 => Just(Op::Take),
            2 => any::<usize>().prop_map(Op::Remove),
            1 => (prop_oneof![Just(0), 1..20u64], order, prop::bool::weighted(0.2))
                .prop_map(|(aging, order, closed)| Op::SetPolicy(aging, order, closed)),
        ]
    }

    fn add(jobs: &mut JobTable, job: Job, priority: i64) -> JobIndex {
        let job = jobs.insert(job);
        if priority != 0 {
            let mut extras = Extras::NONE;
            extras.set(PRIORITY, &priority.to_le_bytes());
            jobs.set_extras(job, extras);
        }
        job
    }

    /// A job as the model sees it: priority, creation time, and the job.
    type Waiting = (i64, Ctime, JobIndex);

    /// Sorts the jobs into the delivery order that the manual specifies.
    fn sorted(model: &[Waiting], policy: &Policy, jobs: &JobTable) -> Vec<JobIndex> {
        let mut model = model.to_vec();
        let aging = policy.aging.millis().0 as f64;
        let urgency = |(priority, created, _): &Waiting| {
            let waits = NOW.since(created.millis()).0 as f64;
            let steps = if aging > 0.0 && policy.order == QueueOrder::Fifo { waits / aging } else { 0.0 };
            *priority as f64 + steps
        };
        model.sort_by(|a, b| {
            let (older, younger) = if policy.order == QueueOrder::Fifo { (a, b) } else { (b, a) };
            let by_age = jobs[older.2].order().cmp(&jobs[younger.2].order());
            let by_urgency = urgency(b).total_cmp(&urgency(a));
            let is_equal = (urgency(b) - urgency(a)).abs() < 1e-6;
            if is_equal { b.0.cmp(&a.0) } else { by_urgency }.then(by_age)
        });
        model.into_iter().map(|(.., job)| job).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(testkit::budget::tries(256)))]
        #[test]
        fn jobs_are_ordered_by_priority_then_fifo_or_lifo(ops in prop::collection::vec(op(), 1..120)) {
            let (mut jobs, mut policy) = (JobTable::new(1), Policy::DEFAULT);
            let mut queue = Queue::new(QueuePolicy::default(), NOW);
            let mut model: Vec<Waiting> = Vec::new();
            for (number, op) in ops.into_iter().enumerate() {
                match op {
                    Op::Push(priority, at) => {
                        let created = Ctime::at(UnixMillis(at * 1000)).0;
                        let job = add(&mut jobs, sample(number as u32, created), priority);
                        queue.push(&mut jobs, job, NOW);
                        model.push((priority, jobs[job].ctime, job));
                    }
                    Op::Take => {
                        let next = sorted(&model, &policy, &jobs).first().copied().filter(|_| !policy.pause.output);
                        prop_assert_eq!(queue.has_next(), next.is_some());
                        prop_assert_eq!(queue.take_next(&mut jobs, NOW, Taker::Worker), next);
                        model.retain(|(.., job)| Some(*job) != next);
                    }
                    Op::Remove(at) if !model.is_empty() => {
                        let (.., job) = model.swap_remove(at % model.len());
                        queue.remove(&mut jobs, job);
                    }
                    Op::Remove(_) => {}
                    Op::SetPolicy(aging, order, closed) => {
                        policy.aging = Span32::new(Millis(aging * 1000));
                        policy.order = order;
                        policy.pause.output = closed;
                        queue.set_policy(QueuePolicy::from(policy.clone()), &jobs);
                    }
                }
                let expected = sorted(&model, &policy, &jobs);
                prop_assert_eq!(queue.audit(&jobs), Ok(()));
                prop_assert_eq!((queue.len(), queue.is_empty()), (model.len(), model.is_empty()));
                prop_assert_eq!(queue.iter(&jobs).collect::<Vec<_>>(), expected.clone());
                prop_assert!(queue.iter_rev(&jobs).eq(expected.into_iter().rev()));
                let oldest = model.iter().map(|(.., job)| jobs[*job].order()).min();
                prop_assert_eq!(queue.oldest(&jobs).map(|job| jobs[job].order()), oldest);
            }
        }
    }

    proptest! {
        #[test]
        fn overflow_drops_the_least_urgent_jobs_first(
            pushes in prop::collection::vec((-1..2i64, 0..50u64, 0..9usize), 1..40),
            (max_length, max_bytes) in (0..9u32, prop_oneof![Just(0), 1..60u64]),
            overflow in prop::sample::select(vec![Overflow::Reject, Overflow::DropOldest, Overflow::DropNewest]),
        ) {
            let (mut jobs, mut queue) = (JobTable::new(1), Queue::new(QueuePolicy::default(), NOW));
            let policy = Policy { max_length, max_bytes: ByteSize(max_bytes), overflow, ..Policy::DEFAULT };
            queue.set_policy(QueuePolicy::from(policy), &jobs);
            let mut model: Vec<(i64, u64, JobId)> = Vec::new();
            let is_more = |len: usize, bytes: usize| {
                (max_length > 0 && len > max_length as usize) || (max_bytes > 0 && bytes as u64 > max_bytes)
            };
            for (number, (priority, at, len)) in pushes.into_iter().enumerate() {
                let bytes: usize = queue.iter(&jobs).map(|job| jobs[job].body().len()).sum();
                // One more byte would be too much.
                let is_full = is_more(model.len() + 1, bytes + 1);
                prop_assert_eq!(Capacity::of(&queue.policy).is_full(queue.len() as u64, queue.bytes()), is_full);
                let job = NewJob { body: JobBody::copied(&vec![b'x'; len]), ..plain(number as u32, at) }.alone();
                let job = add(&mut jobs, job, priority);
                model.push((priority, at, jobs[job].id));
                let has_excess = queue.push(&mut jobs, job, NOW);
                let bytes = bytes + len;
                prop_assert_eq!(has_excess, overflow != Overflow::Reject && is_more(model.len(), bytes));
                while let Some((job, _)) = queue.excess(&jobs) {
                    model.sort();
                    let lowest = model[0].0;
                    let end = match overflow {
                        Overflow::DropNewest => model.iter().rposition(|(priority, ..)| *priority == lowest),
                        _ => Some(0),
                    };
                    let (_, _, id) = model.remove(end.expect("there is one"));
                    prop_assert_eq!(jobs[job].id, id);
                    queue.remove(&mut jobs, job);
                }
                prop_assert_eq!(queue.audit(&jobs), Ok(()));
                prop_assert_eq!(queue.len(), model.len());
            }
        }
    }
}
