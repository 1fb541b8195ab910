//! Counts the jobs that a queue could deliver. A fetch compares these counts with what it needs
//! (`delivery/getjob/plan.rs`), and other nodes are sent a summary, the queue's *supply*.
//!
//! A job of an ordered group needs a vote, and a job of a limited queue needs a permit. Each of these counts includes
//! the next one:
//!
//! | Count | Jobs that lack |
//! | --- | --- |
//! | [`Queue::candidate_count`] | at most a vote and a permit |
//! | [`Queue::voted_count`] | at most a permit |
//! | [`Queue::deliverable_count`] | nothing |
//!
//! A job that waits behind an earlier job of its group is in none of them.

use super::Queue;
use super::requester::Requester;
use super::rules::priority_of;
use super::suppliers::{MAX_LEAD, Supplier};
use crate::bus::routing::{Availability, Supply};
use crate::engine::api::policy::values::QueueOrder;
use crate::engine::runtime::JobIndex;
use crate::engine::store::job_table::JobTable;
use crate::types::{Ctime, NodeIndex};

impl Queue {
    /// How many jobs a worker could get, at the latest after a vote and a permit.
    pub(crate) fn candidate_count(&self) -> u32 {
        self.transferable_count() as u32 + self.open_votes()
    }

    /// Counts those of them that have at least this priority, up to about `most`.
    pub(crate) fn candidates_from(&self, priority: i64, most: u32, jobs: &JobTable) -> u32 {
        let count = match &self.discipline {
            Some(discipline) => discipline.count_from(priority, most as usize, jobs) as u32,
            None if priority <= 0 => u32::MAX,
            None => 0,
        };
        count.min(self.candidate_count())
    }

    /// How many jobs need no further vote.
    pub(crate) fn voted_count(&self) -> u32 {
        let count = self.discipline.as_ref().map_or(self.len(), |discipline| discipline.voted_count());
        count.min(self.transferable_count()) as u32
    }

    /// How many jobs a worker could get now.
    pub(crate) fn deliverable_count(&self) -> u32 {
        self.voted_count().min(self.requester().map_or(u32::MAX, Requester::permits))
    }

    /// How many jobs the fetches that wait for other nodes will take. Those clients are not in the line.
    pub(crate) fn claimed(&self) -> u32 {
        self.traffic.as_ref().map_or(0, |traffic| traffic.claimed)
    }

    /// Whether a blocked client could get a job now.
    #[inline]
    pub(crate) fn has_unclaimed_job(&self) -> bool {
        self.has_next() && (self.claimed() == 0 || self.deliverable_count() > self.claimed())
    }

    /// How many pulled jobs may be on their way.
    pub(crate) fn incoming(&self) -> u32 {
        self.traffic.as_ref().map_or(0, |traffic| traffic.suppliers.incoming())
    }

    /// How many of those the reports of their suppliers lead to expect.
    pub(crate) fn expected(&self) -> u32 {
        self.traffic.as_ref().map_or(0, |traffic| traffic.suppliers.expected).min(self.incoming())
    }

    /// Returns a node from which the incoming jobs were pulled.
    pub(crate) fn awaited_supplier(&self) -> Option<NodeIndex> {
        self.traffic.as_ref()?.suppliers.pulled_from.iter().next()
    }

    /// How many jobs a permit could be used for, on any node.
    pub(crate) fn obtainable_count(&self) -> u32 {
        let remote = self.suppliers().iter().map(|supplier| supplier.jobs(self.acknowledged));
        remote.chain([self.incoming()]).fold(self.candidate_count(), u32::saturating_add)
    }

    /// The same with the jobs that a limit holds at other nodes, which can be pulled once there is a permit.
    pub(crate) fn known_count(&self) -> u32 {
        let remote = self.suppliers().iter().map(|supplier| supplier.supply.jobs);
        remote
            .chain([self.incoming()])
            .fold(self.candidate_count(), u32::saturating_add)
            .max(self.obtainable_count())
    }

    /// Whether the permits are for a chunk, which needs jobs of other nodes to be full.
    pub(crate) fn lacks_jobs_for_chunk(&self) -> bool {
        let permits = self
            .requester()
            .map_or(0, |it| if it.jobs_per_call > 1 { it.permits().min(it.jobs_per_call) } else { 0 });
        self.candidate_count() < permits.min(self.obtainable_count())
    }

    /// How many jobs no waiting client of this node is about to take.
    pub(crate) fn spare_count(&self) -> u32 {
        let blocked = if self.is_parked() { 0 } else { self.line.len() };
        let takers = (self.claimed() + blocked).saturating_sub(self.open_votes());
        (self.transferable_count() as u32).saturating_sub(takers)
    }

    /// Returns what this node has for the workers of other nodes. Unless `ignores_limits`, the jobs are held if no
    /// node could get a permit for them.
    pub(crate) fn supply(&self, jobs: &JobTable, ignores_limits: bool) -> Supply {
        let is_kept = !ignores_limits && self.requester().is_some_and(Requester::keeps_jobs);
        let (availability, spare) = match self.spare_count() {
            _ if self.policy.pause.output || self.is_empty() => return Supply::default(),
            spare @ 1.. if !is_kept => (Availability::Ready, spare),
            0 if self.len() as u32 <= self.candidate_count() && !is_kept => return Supply::default(),
            spare => (Availability::Held, spare),
        };
        let (next, created) = (self.likely_next(jobs), |job: JobIndex| jobs[job].ctime);
        Supply {
            availability,
            priority: self.next_priority(jobs),
            oldest: self.oldest(jobs).map(created).unwrap_or_default(),
            next_created: next.map(created).unwrap_or_default(),
            jobs: spare,
            has_workers: false,
            takes_turns: self.policy.fair && self.has_groups(),
        }
    }

    /// Returns the job that is likely to be next.
    pub(crate) fn likely_next(&self, jobs: &JobTable) -> Option<JobIndex> {
        self.discipline.as_ref().map_or(self.lanes.first(jobs), |discipline| discipline.likely_next(jobs))
    }

    /// Returns the priority of that job, or 0 without a job.
    pub(crate) fn next_priority(&self, jobs: &JobTable) -> i64 {
        let next = self.discipline.as_ref().and_then(|discipline| discipline.likely_next(jobs));
        next.map_or(0, |job| priority_of(jobs, job))
    }

    /// Returns the highest priority of a job that is below that of the next one.
    pub(crate) fn second_priority(&self, jobs: &JobTable) -> Option<i64> {
        self.discipline.as_ref()?.priority_below(self.next_priority(jobs), jobs)
    }

    /// Whether the jobs of one priority are delivered oldest first.
    pub(crate) fn goes_by_age(&self) -> bool {
        let takes_turns = self.policy.fair && (self.has_groups() || self.is_empty());
        self.policy.order == QueueOrder::Fifo && !takes_turns
    }

    /// Returns when the oldest job of another node was created that a worker would pull.
    pub(crate) fn oldest_elsewhere(&self, jobs: &JobTable) -> Option<Ctime> {
        let local = || {
            self.oldest(jobs).filter(|_| self.transferable_count() > 0).map(|job| jobs[job].ctime.millis())
        };
        let is_left_there = |supply: Supply| {
            supply.has_workers && local().is_some_and(|at| at <= supply.oldest.millis() + MAX_LEAD)
        };
        let useful =
            self.suppliers().iter().filter(|it| it.jobs(self.acknowledged) > 0 && !is_left_there(it.supply));
        useful.map(|supplier| supplier.supply.oldest).min()
    }

    /// Records when a pattern worker has last served this fair queue.
    pub(crate) fn note_turn(&mut self, at: Ctime) {
        self.discipline.iter_mut().for_each(|discipline| discipline.last_turn = at);
    }

    /// Returns the time by which patterns order the queue, if its oldest job was created at `oldest`.
    pub(crate) fn turn_for(&self, oldest: Ctime) -> Ctime {
        self.discipline.as_ref().map_or(oldest, |discipline| discipline.last_turn.max(oldest))
    }

    /// The other nodes that are known to have jobs. None count while the queue is paused.
    #[inline]
    pub(crate) fn suppliers(&self) -> &[Supplier] {
        self.traffic
            .as_ref()
            .filter(|_| !self.policy.pause.output)
            .map_or(&[], |traffic| traffic.suppliers.all())
    }

    pub(crate) fn acknowledged(&self) -> u64 {
        self.acknowledged
    }
}
