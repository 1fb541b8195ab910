//! Recognizes the delayed job through which workers of 0.13.0 agree on the schedules of a periodic task. They replace it
//! every few seconds, and it is none of the user's work.

use super::{Job, Store};
use crate::types::Millis;
use crate::types::extras::{KEY, KEY_MARK_LEN, ORIGINAL_DELAY};

const DELAY: Millis = Millis(7 * 86_400_000);
const QUEUE_SUFFIX: &[u8] = b".schedules";
const RECORD_KEY: &[u8] = b"owner";

/// Returns the task whose record has this queue and key.
pub(crate) fn task_of_record<'a>(queue: &'a [u8], key: &[u8]) -> Option<&'a [u8]> {
    queue.strip_suffix(QUEUE_SUFFIX).filter(|_| key == RECORD_KEY)
}

impl Store {
    /// Whether a job is such a record. Queue, key and delay must all match, since a user's queue may have that name.
    pub(crate) fn is_schedule_record(&self, job: &Job) -> bool {
        let extras = || self.jobs.extras(job);
        job.has_extras()
            && self.queues.name_of(job).is_some_and(|queue| queue.ends_with(QUEUE_SUFFIX))
            && extras().get(KEY).and_then(|marked| marked.get(KEY_MARK_LEN..)) == Some(RECORD_KEY)
            && extras().number(ORIGINAL_DELAY).map_or(job.delay().millis(), Millis) == DELAY
    }
}
