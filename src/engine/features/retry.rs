//! Failed deliveries: a worker gives a job back, or says nothing until its lease is over.
//!
//! The job is tried again, after a backoff that grows. It becomes a dead letter when it has had its deliveries, when a worker
//! says that it cannot be done, or when its time to live would end before the next attempt.

use rand::Rng as _;

use super::dead_letter::{self, Death};
use crate::engine::api::Effects;
use crate::engine::api::policy::values::Backoff;
use crate::engine::api::request::{Attempt, Failure};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::runtime::JobIndex;
use crate::engine::store::{Cause, JobFlags, Phase, Store};
use crate::types::attempts::{FailedAttempt, FailureCause};
use crate::types::error_text;
use crate::types::extras::{BACKOFF, DELIVERIES, HISTORY, LAST_ERROR, MAX_DELIVERIES, TIMEOUTS};
use crate::types::value::Value as _;
use crate::types::{EndReason, ExpBackoff, Millis, attempts, extras};

/// How often a job is tried, and how long it waits in between.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetryRules {
    /// Zero is no limit.
    pub(crate) max_deliveries: u32,
    backoff: Backoff,
}

/// NACK. False if the job cannot be given back.
pub(crate) fn give_back(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    failure: Failure<'_>,
    attempt: Attempt,
    out: &mut Effects,
) -> bool {
    let is_possible = match local.store.jobs[index].phase {
        Phase::Leased | Phase::Standby | Phase::Delayed | Phase::Suspended => true,
        // Whoever knows that a job cannot be done may say so late.
        Phase::Queued | Phase::BackingOff | Phase::HandingOff => failure.dead,
        Phase::Replicating | Phase::Ended | Phase::Prepared | Phase::AwaitingFanOut => false,
    };
    if !is_possible || !local.store.jobs[index].is_owned() {
        return false;
    }
    if let Some(error) = failure.reason {
        record_error(&mut local.store, index, error);
    }
    // An at-most-once job has had its only delivery.
    if attempt == Attempt::Uncounted && !failure.dead && !local.store.jobs[index].is_at_most_once() {
        return postpone(local, replicator, index, failure.delay.unwrap_or(Millis(0)), out);
    }
    record_attempt(&mut local.store, index, FailureCause::Nack, failure.reason.unwrap_or_default());
    let name = local.store.jobs[index].queue;
    // The name must outlive this job, which may be the last one that refers to it.
    local.store.queues.retain(name);
    let given_back = failure.dead && dead_letter::dead_letter(local, replicator, index, Death::Rejected, out)
        || {
            local.store.take_out_of_queue(index);
            try_again_later(local, replicator, index, Cause::Nack, failure.delay, out)
        };
    if given_back {
        local.store.queues.open(name, local.store.now).count_nack();
    }
    local.store.queues.release(name);
    given_back
}

/// NACK with NOCOUNT. As after ENQUEUE, `additional_deliveries` grows, which outdates the worker's token and is no failure.
fn postpone(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    delay: Millis,
    out: &mut Effects,
) -> bool {
    if local.store.tombstones.cancelled.contains(&{ local.store.jobs[index].id }, local.store.now) {
        return replicator.end_known(local, index, EndReason::Cancelled, out);
    }
    if local.store.now + delay >= local.store.jobs[index].expires_at()
        && dead_letter::dead_letter(local, replicator, index, Death::OutOfTime, out)
    {
        return true;
    }
    // The job may have been taken from an owner that had delivered it in silence.
    local.store.jobs.marks(index).flags_mut().insert(JobFlags::ANNOUNCED);
    if delay > Millis(0) {
        local.store.hold_back(index, Cause::Command, delay)
    } else {
        local.store.queue(index, Cause::Command)
    }
}

/// The lease of a worker of this node is over, and the job is not done.
pub(super) fn lease_ran_out(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    out: &mut Effects,
) {
    local.store.queues.open(local.store.jobs[index].queue, local.store.now).count_time_out();
    record_attempt(&mut local.store, index, FailureCause::Timeout, b"");
    try_again_later(local, replicator, index, Cause::Timer, None, out);
}

/// A backoff is over. Another holder's count of the last delivery may have come only after the NACK. True if the job has had
/// its deliveries, and becomes a dead letter.
pub(super) fn give_up_if_exhausted(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    out: &mut Effects,
) -> bool {
    (1..=local.store.jobs.failures(index)).contains(&retry_rules(&local.store, index).max_deliveries)
        && dead_letter::dead_letter(local, replicator, index, Death::Exhausted, out)
}

/// The job's own rules, else those of its queue.
pub(super) fn retry_rules(store: &Store, index: JobIndex) -> RetryRules {
    let job = &store.jobs[index];
    let (extras, policy) = (store.jobs.extras(job), store.queues.policy(job.queue));
    RetryRules {
        max_deliveries: extras
            .number(MAX_DELIVERIES)
            .and_then(|count| count.try_into().ok())
            .unwrap_or(policy.max_deliveries),
        backoff: extras.get(BACKOFF).and_then(|text| Backoff::parse(&[text]).ok()).unwrap_or(policy.backoff),
    }
}

/// One more delivery has failed. `wish` is the delay that the worker asks for. False if the job cannot be delivered again.
fn try_again_later(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    cause: Cause,
    wish: Option<Millis>,
    out: &mut Effects,
) -> bool {
    if local.store.tombstones.cancelled.contains(&{ local.store.jobs[index].id }, local.store.now) {
        return replicator.end_known(local, index, EndReason::Cancelled, out);
    }
    let (failures, rules) =
        (local.store.jobs.failures_with(index, true).max(1), retry_rules(&local.store, index));
    if rules.max_deliveries > 0
        && failures >= rules.max_deliveries
        && dead_letter::dead_letter(local, replicator, index, Death::MaxDeliveries, out)
    {
        return true;
    }
    let delay = wish.unwrap_or_else(|| backoff_after(local, index, rules.backoff, cause, failures));
    // Without any of these the job has RC1's rules, by which it expires.
    let is_configured = rules.max_deliveries > 0 || rules.backoff != Backoff::Default || wish.is_some();
    if is_configured
        && local.store.now + delay >= local.store.jobs[index].expires_at()
        && dead_letter::dead_letter(local, replicator, index, Death::OutOfTime, out)
    {
        return true;
    }
    if rules.max_deliveries > 0 && !local.store.jobs[index].is_at_most_once() {
        begin_counting_deliveries(&mut local.store, index, failures);
    }
    if cause == Cause::Timer {
        record_timeout(&mut local.store, index);
    }
    if delay > Millis(0) {
        local.store.hold_back(index, cause, delay)
    } else if cause == Cause::Timer && local.store.policy_of(index).pause.input {
        local.store.suspend(index, cause);
        true
    } else {
        local.store.queue(index, cause)
    }
}

/// How long a job waits after so many failures.
///
/// If its queue says nothing about it, the first NACK brings it back to the head of its queue at once, since the next worker
/// may well do it. A job that fails again and again would keep the others from being done: so it waits for a second, then
/// twice as long each time, up to its retry time. A worker that died has kept the job for its retry time already.
fn backoff_after(
    local: &mut Local,
    index: JobIndex,
    backoff: Backoff,
    cause: Cause,
    failures: u32,
) -> Millis {
    let job = &local.store.jobs[index];
    match backoff {
        Backoff::Default if cause != Cause::Nack || job.nacks() == 0 => Millis(0),
        Backoff::Default => ExpBackoff::new(Millis(1000), job.retry().millis()).delay(job.nacks() - 1),
        Backoff::From { first, longest } => {
            let pause = ExpBackoff::new(first.millis(), longest.millis()).delay(failures - 1).0;
            // Jobs that failed together must not come back together: up to a tenth more or less.
            let spread = pause / 5;
            Millis(pause - spread / 2 + local.rt.rng.next_u64() % (spread + 1))
        }
    }
}

/// The lease of a worker of this node has run out.
fn record_timeout(store: &mut Store, index: JobIndex) {
    let timeouts = store.jobs.extras_at(index).number(TIMEOUTS).unwrap_or(0).saturating_add(1);
    store.record_failure(index, TIMEOUTS, &timeouts.to_le_bytes());
}

/// A worker says why it could not do the job.
fn record_error(store: &mut Store, index: JobIndex, error: &[u8]) {
    store.record_failure(index, LAST_ERROR, &error_text::bounded(error, extras::MAX_ERROR_BYTES));
}

/// Adds the current attempt to the job's history. Call it before the job's counters change.
fn record_attempt(store: &mut Store, index: JobIndex, cause: FailureCause, reason: &[u8]) {
    let job = &store.jobs[index];
    let history = store.jobs.extras_at(index).get(HISTORY);
    // These jobs accept a NACK again without another delivery.
    if job.phase == Phase::HandingOff || (job.is_at_most_once() && history.is_some()) {
        return;
    }
    let attempt = store.jobs.failures(index).saturating_add(1);
    let failure = FailedAttempt { attempt, at: store.now, cause, reason };
    let history = attempts::appended(history.unwrap_or_default(), failure);
    store.record_failure(index, HISTORY, &history);
}

/// The job has failed under a delivery limit: its deliveries are counted from now on.
pub(super) fn begin_counting_deliveries(store: &mut Store, index: JobIndex, so_far: u32) {
    if store.jobs.extras_at(index).get(DELIVERIES).is_none() {
        store.record_failure(index, DELIVERIES, &u64::from(so_far).to_le_bytes());
    }
}
