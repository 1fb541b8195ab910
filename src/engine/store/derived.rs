//! Recognizes the queues and jobs that the server derives from others: dead letters, status checks of prepared jobs,
//! and the successors created by `ACKJOB … THEN`. Also recognizes the keys and jobs that our packages add for their
//! own bookkeeping.

use crate::types::extras::{ATTRIBUTES, DEAD_LETTER, KEY, KEY_MARK_LEN, Pairs};
use crate::types::{Extras, JobId, KeyMark, limits};

/// The suffix that turns a queue's name into that of its dead-letter queue, unless `dead-queue` names another.
pub(crate) const DEAD_SUFFIX: &[u8] = b".dead";
/// The suffix that turns a queue's name into that of the queue for its status checks.
pub(crate) const CHECK_SUFFIX: &[u8] = b".check";
/// The attribute of a status check that names the prepared job.
pub(crate) const CHECKED_JOB: &[u8] = b"prepared-job";
/// How the keys begin that the packages make up.
pub(crate) const RESEND_KEY_PREFIX: &[u8] = b"disque-resend:";
/// The ID of a task follows.
pub(crate) const CELERY_RESULT_KEY_PREFIX: &[u8] = b"celery-task-meta-";
const CELERY_RESULTS: &[u8] = b"celery.results";

/// Returns the suffix of `queue` if the server may have derived the name from that of another queue.
pub(crate) fn derived_suffix(queue: &[u8]) -> Option<&'static [u8]> {
    [DEAD_SUFFIX, CHECK_SUFFIX].into_iter().find(|suffix| queue.ends_with(suffix))
}

/// Whether `queue` has the name of a derived queue, and the pattern `prefix*` does not reach into its suffix.
pub(crate) fn is_derived_queue_hidden_from(prefix: &[u8], queue: &[u8]) -> bool {
    derived_suffix(queue).is_some_and(|suffix| prefix.len() + suffix.len() <= queue.len() + 1)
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

/// Whether a job is the dead letter of a queue under `prefix`. The partitions `sync/*` include their task's queue `sync`.
pub(crate) fn is_dead_letter_of(prefix: &[u8], extras: &Extras<'_>) -> bool {
    dead_letter_source(extras)
        .is_some_and(|source| source.starts_with(prefix) || prefix.strip_suffix(b"/") == Some(source))
}

/// Returns the predecessor of a job created by `ACKJOB … THEN`, unless that job was given a key of its own.
pub(crate) fn predecessor_of(extras: &Extras<'_>) -> Option<JobId> {
    JobId::parse(key_of(extras)?.strip_prefix(limits::THEN_KEY_PREFIX.as_bytes())?).ok()
}

/// Returns the fixed-size mark that identifies the job's key, if the job has a key.
pub(crate) fn mark_of(extras: &Extras<'_>) -> Option<KeyMark> {
    // The field starts with the mark, a hash of the queue's name and the key. The key itself follows.
    extras.get(KEY)?.first_chunk().copied().map(KeyMark)
}

/// Returns the deduplication key as the client wrote it.
pub(crate) fn key_of<'a>(extras: &'a Extras<'_>) -> Option<&'a [u8]> {
    extras.get(KEY)?.get(KEY_MARK_LEN..)
}

/// Whether the key is a random one that a producer has made up, so that it can send ADDJOB again after a lost reply.
pub(crate) fn is_resend_key(extras: &Extras<'_>) -> bool {
    key_of(extras)
        .is_some_and(|key| key.starts_with(RESEND_KEY_PREFIX) || key.starts_with(limits::ONCE_KEY_PREFIX))
}

/// Whether the value of `KEY` is a resend key without a label. A label follows a further `:`, and Django's backend
/// reads the task's name from it even after the key's window.
pub(super) fn is_bare_resend_key(value: &[u8]) -> bool {
    let random = value.get(KEY_MARK_LEN..).and_then(|key| key.strip_prefix(RESEND_KEY_PREFIX));
    random.is_some_and(|random| !random.contains(&b':'))
}

/// Whether the backend of Celery or Django keeps its results in `queue`. No worker fetches those jobs.
pub(crate) fn is_result_queue(queue: &[u8]) -> bool {
    queue == CELERY_RESULTS || queue.ends_with(b"django.results")
}

/// Whether a job or an outcome in `queue` only stores the result of a Celery or Django task. Celery's queue also has
/// the state of running chords, under other keys.
pub(crate) fn is_stored_result(queue: &[u8], extras: &Extras<'_>) -> bool {
    let names_result = |key: &[u8]| queue != CELERY_RESULTS || key.starts_with(CELERY_RESULT_KEY_PREFIX);
    is_result_queue(queue) && key_of(extras).is_some_and(names_result)
}

/// Whether a user relies on the window of this key, so that it stays reserved even if memory is short. The other keys
/// only recognize a repeated command or name a result. Every task leaves one, so they must give way to jobs.
pub(crate) fn is_key_promised(queue: &[u8], extras: &Extras<'_>) -> bool {
    // The Django backend of 0.6.0 gives each task a key of JSON that ends with a random text.
    let names_django_task =
        |key: &[u8]| key.starts_with(br#"{"task":"#) && key.windows(9).any(|part| part == br#""nonce":""#);
    !(is_resend_key(extras)
        || predecessor_of(extras).is_some()
        || is_stored_result(queue, extras)
        || key_of(extras).is_some_and(names_django_task))
}
