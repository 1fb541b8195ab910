//! The state of a queue whose purged jobs have not all been removed yet. The queue delivers nothing while its next job
//! is a purged one.
//!
//! A purge is stored in the queue's policy, and a background scan of all jobs then removes the jobs that it covers.
//! The scans are numbered, and `pass` is such a number. The state lives in the queue's *discipline*, the optional
//! part of a queue that does everything beyond plain FIFO.

use super::Queue;
use crate::engine::runtime::JobIndex;
use crate::engine::store::job_table::JobTable;
use crate::engine::store::policy::map::QueuePolicy;

/// Kept by a queue until a scan over all jobs has removed the purged ones (`features/bulk/purge.rs`).
pub(super) struct Purging {
    policy: QueuePolicy,
    /// The number of that scan.
    pass: u64,
    /// Whether purged jobs may still be queued, in which case the queue's length does not count against its capacity.
    pub(super) has_backlog: bool,
    /// A purged job that would be delivered next.
    pub(super) obstacle: Option<JobIndex>,
}

impl Purging {
    /// Looks for a purged job among `next`, the candidates for the next delivery: the first ungrouped job, and the
    /// first granted and the first ready job among the groups.
    #[cold]
    pub(super) fn check_next(&mut self, next: [Option<JobIndex>; 3], jobs: &JobTable) {
        self.obstacle = next.into_iter().flatten().find(|index| {
            let job = &jobs[*index];
            self.policy.has_purged(job.ctime, |filter| filter.admits(jobs.extras(job)))
        });
    }

    pub(super) fn follow_policy(&mut self, policy: &QueuePolicy) {
        self.policy = policy.clone();
    }
}

impl Queue {
    /// Checks each next job against the purges until `pass` has ended.
    pub(crate) fn begin_purge(&mut self, pass: u64, has_backlog: bool, jobs: &JobTable) {
        let purging = Purging { policy: self.policy.clone(), pass, has_backlog, obstacle: None };
        let discipline = match &mut self.discipline {
            Some(discipline) => discipline,
            None => self.begin_discipline(jobs),
        };
        discipline.purging = Some(Box::new(purging));
        discipline.note_next(jobs);
    }

    /// Ends the checks after scan `pass` has finished, unless the queue waits for a later scan.
    pub(crate) fn end_purge(&mut self, pass: u64) {
        if let Some(discipline) = &mut self.discipline {
            discipline.purging.take_if(|purging| purging.pass <= pass);
        }
    }

    pub(crate) fn is_purging(&self) -> bool {
        self.purging().is_some()
    }

    /// Returns the purged job that blocks the delivery of the others.
    pub(crate) fn purged_next(&self) -> Option<JobIndex> {
        self.purging()?.obstacle
    }

    fn purging(&self) -> Option<&Purging> {
        self.discipline.as_ref()?.purging.as_deref()
    }
}
