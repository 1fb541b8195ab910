//! Facts about jobs that queries report.

use super::Store;
use super::job_table::JobTable;
use super::queue::Queue;
use crate::engine::runtime::JobIndex;
use crate::types::extras::{ENDED_IN, FIRST_DELAY};
use crate::types::{ArgList, JobId, Millis, UnixMillis};

impl JobTable {
    /// The delay as the producer gave it. A replica that was made later has only the rest in its own field.
    pub(crate) fn first_delay(&self, index: JobIndex) -> Millis {
        self.extras_at(index).number(FIRST_DELAY).map_or(self[index].delay().millis(), Millis)
    }

    /// Since when the job of a queue waits that has waited longest. A delay is no waiting.
    pub(crate) fn oldest_in(&self, queue: &Queue) -> Option<UnixMillis> {
        /// Jobs stand in the order of their creation, so one that was delayed may hide older ones.
        const MOST_EXAMINED: usize = 100;
        let due = |index: JobIndex| self[index].ctime.millis() + self.first_delay(index);
        let first = queue.oldest(self)?;
        let most = if self.first_delay(first) == Millis(0) { 1 } else { MOST_EXAMINED };
        queue.oldest_while(self, most, |_| true).into_iter().chain([first]).map(due).min()
    }
}

impl Store {
    /// The queue of a job or of its outcome.
    pub(crate) fn queue_of(&self, id: &JobId) -> Option<&[u8]> {
        let of_job = self.jobs.by_id(id).and_then(|job| self.queues.name_of(job));
        of_job.or_else(|| self.outcomes.get(id)?.extras.get(ENDED_IN))
    }
}

/// The IDs of a list that a job can have.
pub(crate) fn job_ids(list: ArgList<'_>) -> impl Iterator<Item = JobId> {
    list.iter().filter_map(|text| JobId::parse(text).ok())
}
