//! Lookups for the commands that report on jobs: a job's original delay, its queue, and the age of a queue's oldest
//! job.

use super::Store;
use super::job_table::JobTable;
use super::queue::Queue;
use crate::engine::runtime::JobIndex;
use crate::types::extras::{ENDED_IN, ORIGINAL_DELAY};
use crate::types::{ArgList, JobId, Millis, UnixMillis};

impl JobTable {
    /// Returns the delay that the producer specified. The `delay` field of a replica created later holds only the
    /// remainder.
    pub(crate) fn first_delay(&self, index: JobIndex) -> Millis {
        self.extras_at(index).number(ORIGINAL_DELAY).map_or(self[index].delay().millis(), Millis)
    }

    /// Returns the time at which the longest-waiting job of `queue` began to wait. A job's delay does not count as
    /// waiting.
    pub(crate) fn oldest_in(&self, queue: &Queue) -> Option<UnixMillis> {
        /// Jobs are sorted by creation time, so a job that was delayed may precede jobs that have waited longer.
        const MAX_EXAMINED: usize = 100;
        let due = |index: JobIndex| self[index].ctime.millis() + self.first_delay(index);
        let first = queue.oldest(self)?;
        let most = if self.first_delay(first) == Millis(0) { 1 } else { MAX_EXAMINED };
        queue.oldest_while(self, most, |_| true).into_iter().chain([first]).map(due).min()
    }
}

impl Store {
    /// Returns the name of a job's queue, from the job's record or else from its outcome.
    pub(crate) fn queue_of(&self, id: &JobId) -> Option<&[u8]> {
        let of_job = self.jobs.by_id(id).and_then(|job| self.queues.name_of(job));
        of_job.or_else(|| self.outcomes.get(id)?.extras.get(ENDED_IN))
    }
}

/// Parses a list of job IDs, skipping the malformed ones.
pub(crate) fn job_ids(list: ArgList<'_>) -> impl Iterator<Item = JobId> {
    list.iter().filter_map(|text| JobId::parse(text).ok())
}
