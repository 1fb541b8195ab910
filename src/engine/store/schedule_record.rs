//! Recognizes the delayed job through which workers agree on the schedules of a periodic task
//! (`docs/internals/workers.md`). They replace it every few seconds, and it is none of the user's work.

use super::{Job, Store};
use crate::types::Millis;
use crate::types::extras::{KEY, KEY_MARK_LEN, ORIGINAL_DELAY};

const DELAY: Millis = Millis(7 * 86_400_000);

impl Store {
    /// Whether a job is such a record. Queue, key and delay must all match, since a user's queue may have that name.
    pub(crate) fn is_schedule_record(&self, job: &Job) -> bool {
        let extras = || self.jobs.extras(job);
        job.has_extras()
            && self.queues.name_of(job).is_some_and(|queue| queue.ends_with(b".schedules"))
            && extras().get(KEY).and_then(|marked| marked.get(KEY_MARK_LEN..)) == Some(b"owner")
            && extras().number(ORIGINAL_DELAY).map_or(job.delay().millis(), Millis) == DELAY
    }
}
