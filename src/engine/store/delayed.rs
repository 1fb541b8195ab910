//! Counts the delayed and the retrying jobs of each queue, for `QSTAT … GLOBAL`.
//!
//! A job that waits for other jobs counts as delayed too. Only a job's owner counts it, so the counts of all nodes add
//! up. They are kept outside the queue table, whose entries have no byte to spare.

use std::collections::BTreeMap;

use super::dependencies::is_awaited_here;
use super::job_table::JobTable;
use super::phase::Phase;
use super::{Job, Statistics};
use crate::engine::runtime::QueueId;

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

impl Statistics {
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
        self.retrying.audit(jobs, |job| job.phase == Phase::BackingOff)
    }
}
