//! Gives a new job its default `keep` and lease: those of `DEFAULT`, or else those of tasks. `store/precedence.rs` decides on
//! the other options at each failure.

use super::admit::{default_retry, is_at_most_once_in};
use crate::engine::api::policy::declaration::{TASK_KEEP, TASK_LEASE};
use crate::engine::api::{AddJob, Policy, PolicyField, Unique};
use crate::engine::local::Local;
use crate::engine::store::Store;
use crate::engine::store::derived::RESEND_KEY_PREFIX;
use crate::types::extras::{DEFAULT_KEEP, DEFAULT_RETRY, KEEP, TASK_FORMAT};
use crate::types::{Extras, Millis, Span32};

/// The window of the key with which a task resends its job. An outbox, which must deliver in any case, has a longer one.
const RESEND_WINDOW: Millis = Millis(60_000);

/// Whether a task resends a job after a lost reply, without knowing that the queue's policy makes it at-most-once. Its only
/// replica may be on the silent node, where no search finds it.
pub(super) fn is_unsafe_resend(local: &Local, job: &AddJob<'_>, unique: &Unique) -> bool {
    unique.with_state
        && unique.key.starts_with(RESEND_KEY_PREFIX)
        && unique.window <= Some(RESEND_WINDOW)
        && default_lease(job).is_some()
        && is_at_most_once_in(local, job.queue, job)
}

/// Turns a default KEEP into the job's own, unless the job or its queue states one.
pub(super) fn resolve_keep(store: &Store, job: &mut AddJob<'_>, policy: &Policy) {
    let keep = job.extras.number(DEFAULT_KEEP).unwrap_or(TASK_KEEP.0);
    job.extras.remove(DEFAULT_KEEP);
    let is_declared = policy.declared.is_some_and(|declared| declared.keep.is_some());
    if job.extras.get(KEEP).is_none()
        && !is_declared
        && !store.queues.policies.is_set(job.queue, PolicyField::Keep)
    {
        job.extras.set(KEEP, &keep.to_le_bytes());
    }
}

/// Returns the lease of a job with this TTL, if neither the job nor its queue states one. A default RETRY is shortened
/// like the server's own, so that a short TTL leaves time for another attempt.
#[inline(always)]
pub(super) fn retry(job: &AddJob<'_>, ttl: Millis) -> Span32 {
    let Some(retry) = default_lease(job) else { return default_retry(ttl) };
    // A TTL that the job states includes its DELAY.
    let delay = if job.ttl.is_some() && job.at.is_none() { job.delay.millis() } else { Millis(0) };
    let ttl = Millis(ttl.0.saturating_sub(delay.0));
    Span32::new(retry.min(Millis(ttl.0 / 10).max(default_retry(ttl).millis())))
}

#[inline(always)]
fn default_lease(job: &AddJob<'_>) -> Option<Millis> {
    if job.extras.is_empty() {
        return None;
    }
    job.extras.number(DEFAULT_RETRY).map(Millis).or_else(|| job.extras.get(TASK_FORMAT).map(|_| TASK_LEASE))
}

/// Removes the default RETRY, once the job's lease and those for its bound queues are known.
#[inline(always)]
pub(super) fn without_retry(mut extras: Extras<'static>) -> Extras<'static> {
    if extras.get(DEFAULT_RETRY).is_some() {
        extras.remove(DEFAULT_RETRY);
    }
    extras
}
