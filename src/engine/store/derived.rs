//! Recognizes the queues and jobs that the server derives from others: dead letters, status checks of prepared jobs,
//! and the successors created by `ACKJOB … THEN`.
//!
//! A job's *extras* are its optional fields. A *status check* is a job that asks a producer whether to commit
//! a job that it has prepared.

use crate::types::extras::{ATTRIBUTES, DEAD_LETTER, KEY, KEY_MARK_LEN, Pairs};
use crate::types::{Extras, JobId, limits};

/// The suffix that turns a queue's name into that of its dead-letter queue, unless `dead-queue` names another.
pub(crate) const DEAD_SUFFIX: &[u8] = b".dead";
/// The suffix that turns a queue's name into that of the queue for its status checks.
pub(crate) const CHECK_SUFFIX: &[u8] = b".check";
/// The attribute of a status check that names the prepared job.
pub(crate) const CHECKED_JOB: &[u8] = b"prepared-job";

/// Returns the suffix of `queue` if the server may have derived the name from that of another queue.
pub(crate) fn derived_suffix(queue: &[u8]) -> Option<&'static [u8]> {
    [DEAD_SUFFIX, CHECK_SUFFIX].into_iter().find(|suffix| queue.ends_with(suffix))
}

/// Whether a job with these extras is a dead letter or a status check.
pub(crate) fn is_derived(extras: &Extras<'_>) -> bool {
    extras.get(DEAD_LETTER).is_some()
        || Pairs::new(extras.get(ATTRIBUTES).unwrap_or_default()).any(|(name, _)| name == CHECKED_JOB)
}

/// Returns the queue that a dead letter came from.
pub(crate) fn dead_letter_source<'a>(extras: &'a Extras<'_>) -> Option<&'a [u8]> {
    Pairs::new(extras.get(DEAD_LETTER)?).find(|(name, _)| *name == b"from").map(|(_, queue)| queue)
}

/// Returns the predecessor of a job created by `ACKJOB … THEN`, unless that job was given a key of its own.
pub(crate) fn predecessor_of(extras: &Extras<'_>) -> Option<JobId> {
    JobId::parse(extras.get(KEY)?.get(KEY_MARK_LEN..)?.strip_prefix(limits::THEN_KEY_PREFIX.as_bytes())?).ok()
}
