//! Defers work on jobs until the bulk commands that are running on this node have finished.
//!
//! A bulk command works in batches, and a waiting job must not act on half of its result. Commands that begin later are
//! not waited for, so a stream of them cannot hold a job up.

use std::collections::VecDeque;

use crate::types::{JobId, Millis, UnixMillis};

/// How many jobs one step takes.
const BATCH: usize = 1024;
/// How often the bulk commands are checked while jobs wait for them.
const CHECK_PERIOD: Millis = Millis(5);

#[derive(Debug, Default)]
pub(super) struct Deferred {
    /// The jobs, and when each was deferred.
    jobs: VecDeque<(UnixMillis, JobId)>,
    check_at: UnixMillis,
}

impl Deferred {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        (!self.jobs.is_empty()).then_some(self.check_at)
    }

    /// The bytes that count against the memory limit.
    pub(super) fn bytes(&self) -> usize {
        self.jobs.len() * size_of::<(UnixMillis, JobId)>()
    }

    pub(super) fn extend(&mut self, jobs: impl IntoIterator<Item = JobId>, now: UnixMillis) {
        self.jobs.extend(jobs.into_iter().map(|job| (now, job)));
    }

    /// Takes a batch of the jobs that were deferred before the oldest running command began.
    pub(super) fn take_due(
        &mut self,
        busy_since: impl FnOnce() -> Option<UnixMillis>,
        now: UnixMillis,
    ) -> Vec<JobId> {
        if self.jobs.is_empty() {
            return Vec::new();
        }
        let busy_since = busy_since().unwrap_or(UnixMillis::NEVER);
        let due = self.jobs.partition_point(|(at, _)| *at < busy_since).min(BATCH);
        self.check_at = if due == 0 { now + CHECK_PERIOD } else { now };
        let jobs = self.jobs.drain(..due).map(|(_, job)| job).collect();
        if self.jobs.is_empty() {
            self.jobs.shrink_to(BATCH);
        }
        jobs
    }
}
