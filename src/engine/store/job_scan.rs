//! Background passes over the job table, a bounded piece at a time.
//!
//! A pass visits every job that exists from its start to its end exactly once. A job that is inserted meanwhile is visited
//! only if its slot lies ahead of the cursor. So whoever runs a pass must also apply its rule to new jobs as they are
//! inserted, or run another pass.

use super::job::Job;
use super::job_table::JobTable;
use crate::engine::runtime::JobIndex;

/// How many slots all passes together look at in one round of background work: about half a millisecond.
const SLOTS_PER_ROUND: usize = 8192;
/// What one piece gets at most, and what it gets when the round's slots are used up, so that no pass starves.
const LARGEST_PIECE: usize = 4096;
const SMALLEST_PIECE: usize = 1024;

/// The slots that passes may still look at in this round of background work.
#[derive(Debug)]
pub(crate) struct ScanSlots(usize);

impl ScanSlots {
    pub(crate) const FULL: ScanSlots = ScanSlots(SLOTS_PER_ROUND);

    /// The size of the next piece.
    pub(crate) fn take(&mut self) -> usize {
        let slots = self.0.clamp(SMALLEST_PIECE, LARGEST_PIECE);
        self.0 = self.0.saturating_sub(slots);
        slots
    }
}

/// One pass. The default is one that has ended.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct JobScan {
    cursor: Option<u64>,
}

impl JobScan {
    /// A pass that has not looked at any job yet.
    pub(crate) const START: JobScan = JobScan { cursor: Some(0) };

    pub(crate) fn is_running(self) -> bool {
        self.cursor.is_some()
    }

    /// Whether the pass has left this slot behind.
    pub(super) fn has_passed(self, job: JobIndex) -> bool {
        self.cursor.is_none_or(|cursor| u64::from(job.0) < cursor)
    }

    /// Looks at the next `slots` slots, and returns the jobs that are `wanted`. Stops early when it has `most` of them.
    pub(crate) fn next(
        &mut self,
        jobs: &JobTable,
        slots: usize,
        most: usize,
        mut wanted: impl FnMut(&Job) -> bool,
    ) -> Vec<JobIndex> {
        let mut found = Vec::new();
        self.visit(jobs, slots, |index, job| {
            if wanted(job) {
                found.push(index);
            }
            found.len() < most
        });
        found
    }

    /// The next slot, while the pass runs.
    pub(crate) fn cursor(self) -> Option<u64> {
        self.cursor
    }

    /// Like [`JobScan::next`], but stops before the slot `end`, if there is one. A job must be in that slot.
    pub(crate) fn next_before(
        &mut self,
        jobs: &JobTable,
        slots: usize,
        end: Option<u64>,
        mut wanted: impl FnMut(&Job) -> bool,
    ) -> Vec<JobIndex> {
        let mut found = Vec::new();
        self.visit(jobs, slots, |index, job| {
            let is_before = end != Some(index.0.into());
            found.extend((is_before && wanted(job)).then_some(index));
            is_before
        });
        self.cursor = end.or(self.cursor);
        found
    }

    /// Shows the jobs in the next `slots` slots, until `visit` returns false.
    pub(crate) fn visit(&mut self, jobs: &JobTable, slots: usize, visit: impl FnMut(JobIndex, &Job) -> bool) {
        self.cursor = self.cursor.map(|cursor| jobs.scan(cursor, slots, visit)).filter(|next| *next != 0);
    }
}
