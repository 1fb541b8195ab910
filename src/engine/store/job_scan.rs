//! Incremental background scans of the job table, in batches of bounded size.
//!
//! A scan visits each job that exists throughout the scan exactly once. A job inserted during the scan is visited only
//! if its slot is ahead of the cursor. The caller must therefore also apply its rule to new jobs as they are inserted,
//! or run another scan.

use super::job::Job;
use super::job_table::JobTable;
use crate::engine::runtime::JobIndex;

/// How many slots all scans together visit in one run of background work, which takes about half a millisecond.
const SLOTS_PER_RUN: usize = 8192;
/// The bounds on the size of a batch. A scan gets the minimum even when the round's budget is spent, so that no scan
/// starves.
const MAX_BATCH_SLOTS: usize = 4096;
const MIN_BATCH_SLOTS: usize = 1024;

/// The number of slots that scans may still visit in this run of background work.
#[derive(Debug)]
pub(crate) struct ScanSlots(usize);

impl ScanSlots {
    pub(crate) const FULL: ScanSlots = ScanSlots(SLOTS_PER_RUN);

    /// Charges the next batch to the budget, and returns its size in slots.
    pub(crate) fn take(&mut self) -> usize {
        let slots = self.0.clamp(MIN_BATCH_SLOTS, MAX_BATCH_SLOTS);
        self.0 = self.0.saturating_sub(slots);
        slots
    }
}

/// The cursor of one scan. The default is a finished scan.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct JobScan {
    cursor: Option<u64>,
}

impl JobScan {
    /// A scan that has not visited any job yet.
    pub(crate) const START: JobScan = JobScan { cursor: Some(0) };

    pub(crate) fn is_running(self) -> bool {
        self.cursor.is_some()
    }

    /// Whether the scan has passed the slot of `job`.
    pub(super) fn has_passed(self, job: JobIndex) -> bool {
        self.cursor.is_none_or(|cursor| u64::from(job.0) < cursor)
    }

    /// Visits the next `slots` slots, and returns the jobs that are `wanted`. Stops early after finding `most` of them.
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

    /// Returns the next slot to visit, or `None` if the scan has finished.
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

    /// Like [`JobScan::visit`], but with `only_letters` it visits up to `slots` dead letters, and skips all other jobs.
    pub(crate) fn visit_selected(
        &mut self,
        jobs: &JobTable,
        slots: usize,
        only_letters: bool,
        mut visit: impl FnMut(JobIndex, &Job) -> bool,
    ) {
        let Some(cursor) = self.cursor.filter(|_| only_letters) else {
            return self.visit(jobs, slots, visit);
        };
        let mut letters = jobs.dead_letters_from(cursor as u32);
        _ = letters.by_ref().take(slots).all(|index| visit(index, &jobs[index]));
        self.cursor = letters.next().map(|index| index.0.into());
    }

    /// Calls `visit` for each job in the next `slots` slots, until it returns false.
    pub(crate) fn visit(&mut self, jobs: &JobTable, slots: usize, visit: impl FnMut(JobIndex, &Job) -> bool) {
        // `JobTable::scan` returns 0 at the end of the table.
        self.cursor = self.cursor.map(|cursor| jobs.scan(cursor, slots, visit)).filter(|next| *next != 0);
    }
}
