//! Counts the delayed and the retrying jobs of each queue, for `QSTAT … GLOBAL`.
//!
//! A job that waits for other jobs counts as delayed too, and so does a snoozed one. Only a job's owner counts it, so the counts of all nodes add
//! up. They are kept outside the queue table, whose entries have no byte to spare.

use std::collections::{BTreeMap, BTreeSet};

use super::dependencies::is_awaited_here;
use super::job_table::JobTable;
use super::phase::Phase;
use super::{Job, Statistics};
use crate::engine::runtime::{JobIndex, QueueId};
use crate::types::attempts;

/// The number of such jobs of each queue that has any.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct DelayedCounts(BTreeMap<QueueId, u32>);

impl DelayedCounts {
    pub(crate) fn of(&self, queue: QueueId) -> u32 {
        self.0.get(&queue).copied().unwrap_or(0)
    }

    /// Counts a job that enters the phase.
    #[inline(never)]
    pub(super) fn add(&mut self, queue: QueueId) {
        *self.0.entry(queue).or_default() += 1;
    }

    /// Counts a job that leaves the phase, or is removed in it.
    #[inline(never)]
    pub(super) fn remove(&mut self, queue: QueueId) {
        match self.0.get_mut(&queue) {
            Some(count @ 2..) => *count -= 1,
            _ => _ = self.0.remove(&queue),
        }
    }

    fn audit(&self, jobs: &JobTable, is_counted: impl Fn(&Job) -> bool) -> Result<(), String> {
        let mut exist = DelayedCounts::default();
        jobs.iter().filter(|(_, job)| is_counted(job)).for_each(|(_, job)| exist.add(job.queue));
        if *self == exist { Ok(()) } else { Err(format!("delayed jobs: {self:?} counted, {exist:?} exist")) }
    }
}

/// The jobs in backoff that were snoozed. They are listed, because a job's extras may change before it leaves that phase.
#[derive(Debug, Default)]
pub(crate) struct Snoozed {
    listed: BTreeSet<JobIndex>,
    counts: DelayedCounts,
}

impl Snoozed {
    /// Lists a job that has entered a counted phase, if it is snoozed.
    #[inline(never)]
    pub(super) fn add(&mut self, jobs: &JobTable, index: JobIndex) {
        let job = &jobs[index];
        if job.phase == Phase::BackingOff && attempts::is_snoozed(job.nacks().into(), jobs.extras(job)) {
            self.listed.insert(index);
            self.counts.add(job.queue);
        }
    }

    /// Takes a job that leaves a counted phase off the list.
    #[inline(never)]
    pub(super) fn remove(&mut self, index: JobIndex, queue: QueueId) {
        if self.listed.remove(&index) {
            self.counts.remove(queue);
        }
    }
}

impl Statistics {
    /// Returns how many jobs of a queue are delayed, and how many are retrying.
    pub(crate) fn delayed_and_retrying(&self, queue: QueueId) -> (u64, u64) {
        let snoozed = self.snoozed.counts.of(queue);
        ((self.delayed.of(queue) + snoozed).into(), (self.retrying.of(queue) - snoozed).into())
    }

    /// Returns the counts of the jobs in `phase`, if those are counted for each queue.
    #[inline(always)]
    pub(super) fn counts_of(&mut self, phase: Phase) -> Option<&mut DelayedCounts> {
        match phase {
            Phase::Delayed => Some(&mut self.delayed),
            Phase::BackingOff => Some(&mut self.retrying),
            _ => None,
        }
    }

    /// Compares the counts with the jobs.
    pub(super) fn audit_counts(&self, jobs: &JobTable) -> Result<(), String> {
        self.delayed.audit(jobs, |job| job.phase == Phase::Delayed || is_awaited_here(job))?;
        let is_listed =
            |job: &Job| jobs.find(&job.id).is_some_and(|index| self.snoozed.listed.contains(&index));
        self.snoozed.counts.audit(jobs, |job| job.phase == Phase::BackingOff && is_listed(job))?;
        self.retrying.audit(jobs, |job| job.phase == Phase::BackingOff)
    }
}
