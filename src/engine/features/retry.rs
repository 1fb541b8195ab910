//! Handles failed deliveries: a worker sends NACK, or its lease expires.
//!
//! The job is retried after a growing backoff. It is dead-lettered when it has used up its deliveries, when a worker
//! rejects it permanently, or when its time to live would end before the next attempt. A job that states neither a delivery
//! limit nor a time to live is dead-lettered when it has been failing for a day. `store/precedence.rs` finds the limit.
//!
//! Only a job's owner handles its failures.

use rand::Rng as _;

use super::dead_letter::{self, DeadLetterReason};
use crate::engine::admission::unique::following;
use crate::engine::api::Effects;
use crate::engine::api::policy::values::Backoff;
use crate::engine::api::reply::NackState;
use crate::engine::api::request::{Attempt, Failure};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::runtime::JobIndex;
use crate::engine::store::crashes::Crash;
use crate::engine::store::precedence::DeliveryLimit;
use crate::engine::store::{Cause, JobFlags, Phase, Store, successor_of};
use crate::types::attempts::{FailedAttempt, FailureCause};
use crate::types::error_text;
use crate::types::extras::{DELIVERIES, HISTORY, LAST_ERROR, TIMEOUTS};
use crate::types::{Derivation, EndReason, ExpBackoff, JobId, Millis, attempts, extras};

/// How long a job may keep failing if it has neither a TTL nor a delivery limit.
const MAX_FAILING_TIME: Millis = Millis(86_400_000);
/// A crash among other suspects is no reason for a dead letter, unless the job has had so many in a row.
const MAX_DOUBTFUL_CRASHES: u32 = 5;

/// Applies NACK to one job.
pub(crate) fn nack_job(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    failure: Failure<'_>,
    attempt: Attempt,
    out: &mut Effects,
) -> NackState {
    let is_possible = match local.store.jobs[index].phase {
        Phase::Leased | Phase::Standby | Phase::Delayed | Phase::Suspended => true,
        // A permanent rejection is accepted even if it comes late.
        Phase::Queued | Phase::BackingOff | Phase::HandingOff => failure.dead,
        Phase::Replicating | Phase::Ended | Phase::Prepared | Phase::AwaitingJobs | Phase::AwaitingFanOut => {
            false
        }
    };
    if !is_possible || !local.store.jobs[index].is_owned() {
        return NackState::Unchanged;
    }
    if let Some(error) = failure.reason {
        record_error(&mut local.store, index, error);
    }
    // An at-most-once job has had its only delivery.
    if attempt == Attempt::Uncounted && !failure.dead && !local.store.jobs[index].is_at_most_once() {
        return postpone(local, replicator, index, failure, out);
    }
    record_attempt(&mut local.store, index, FailureCause::Nack, failure.reason.unwrap_or_default());
    let queue_id = local.store.jobs[index].queue;
    // The name must outlive this job, which may be the last one that refers to it.
    local.store.queues.retain(queue_id);
    let was_handing_off = local.store.jobs[index].phase == Phase::HandingOff;
    let is_dead_lettered = failure.dead
        && dead_letter::dead_letter(local, replicator, index, reason_for_rejection(&local.store, index), out);
    let state = if !is_dead_lettered {
        local.store.take_out_of_queue(index);
        try_again_later(local, replicator, index, Cause::Nack, failure.delay, out)
    } else if was_handing_off {
        NackState::AlreadyDead
    } else {
        NackState::Dead
    };
    if state.is_returned() {
        local.store.queues.open(queue_id, local.store.now).count_nack();
    }
    local.store.queues.release(queue_id);
    state
}

/// A worker that decides on the retries itself ends the last of a job's default attempts with DEAD.
fn reason_for_rejection(store: &Store, index: JobIndex) -> DeadLetterReason {
    match store.retry_rules(index).limit == DeliveryLimit::Default(store.jobs.failures_with(index, true)) {
        true => DeadLetterReason::MaxDeliveries,
        false => DeadLetterReason::Rejected,
    }
}

/// Returns whether this node has the job's dead letter, and a NACK with this token may have caused it. A worker repeats
/// its NACK if the reply is lost. A token is never below the number of its attempt.
pub(super) fn is_dead_by_nack(store: &Store, id: &JobId, token: u64) -> bool {
    let letter = store.jobs.find_live(&successor_of(id, Derivation::DeadLetter));
    let last = letter.and_then(|letter| attempts::entries(store.jobs.extras_at(letter).get(HISTORY)?).last());
    last.is_some_and(|last| last.cause == FailureCause::Nack && token >= u64::from(last.attempt))
}

/// Handles NACK with NOCOUNT. As after ENQUEUE, `additional_deliveries` grows, which invalidates the worker's token but
/// does not count as a failure.
fn postpone(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    failure: Failure<'_>,
    out: &mut Effects,
) -> NackState {
    let delay = failure.delay.unwrap_or(Millis(0));
    if let Some(state) = end_if_cancelled(local, replicator, index, out) {
        return state;
    }
    if following::has_follower(&local.store, index) {
        return give_way(local, replicator, index, out);
    }
    if local.store.now + delay >= local.store.jobs[index].expires_at()
        && dead_letter::can_dead_letter(&local.store, &local.store.jobs[index])
    {
        // This delivery has failed after all. A repeated NACK is recognized by its entry in the history.
        record_attempt(&mut local.store, index, FailureCause::Nack, failure.reason.unwrap_or_default());
        dead_letter::dead_letter(local, replicator, index, DeadLetterReason::OutOfTime, out);
        return NackState::Dead;
    }
    local.store.count_postponement(index);
    // The job may have been taken over from an owner that delivered it without announcing that.
    local.store.jobs.marks(index).flags_mut().insert(JobFlags::ANNOUNCED);
    let is_retried = if delay > Millis(0) {
        local.store.back_off(index, Cause::Command, delay)
    } else {
        local.store.queue(index, Cause::Command)
    };
    if is_retried { NackState::Retrying } else { NackState::Unchanged }
}

/// Ends a job that was cancelled while its worker had it, instead of returning it.
fn end_if_cancelled(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    out: &mut Effects,
) -> Option<NackState> {
    local.store.tombstones.cancelled.contains(&{ local.store.jobs[index].id }, local.store.now).then(|| {
        let has_ended = replicator.end_known(local, index, EndReason::Cancelled, out);
        if has_ended { NackState::Cancelled } else { NackState::Unchanged }
    })
}

/// Ends a job that would wait again, so that the job that follows it replaces it.
fn give_way(local: &mut Local, replicator: &mut Replicator, index: JobIndex, out: &mut Effects) -> NackState {
    replicator.cancel(local, &[local.store.jobs[index].id], out);
    NackState::Cancelled
}

/// Handles the expiry of a lease that this node has granted.
pub(super) fn on_lease_expired(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    out: &mut Effects,
) {
    local.store.queues.open(local.store.jobs[index].queue, local.store.now).count_time_out();
    let crash = local.store.take_crash(index);
    record_attempt(&mut local.store, index, FailureCause::Timeout, crash.map_or(b"", |_| attempts::CRASH));
    if crash != Some(Crash::AmongOthers) || !deserves_own_attempt(&local.store, index) {
        try_again_later(local, replicator, index, Cause::Timer, None, out);
    } else if end_if_cancelled(local, replicator, index, out).is_none() {
        local.store.count_postponement(index);
        requeue(&mut local.store, index, Cause::Timer, Millis(0));
    }
}

/// Whether a job's last attempt is repeated after a crash that another job may have caused. A job with one attempt must not run twice.
fn deserves_own_attempt(store: &Store, index: JobIndex) -> bool {
    let limit = store.retry_rules(index).limit;
    limit.count() > Some(1)
        && limit.is_reached(store.jobs.failures_with(index, true))
        && store.crashes_in_a_row(index) < MAX_DOUBTFUL_CRASHES
}

/// Dead-letters a job whose backoff has ended if it has used up its deliveries, and returns whether it did. This is
/// checked again here, because another holder's count of the last delivery may have arrived after the NACK.
pub(super) fn dead_letter_if_exhausted(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    out: &mut Effects,
) -> bool {
    let failures = local.store.jobs.failures(index);
    matches!(local.store.retry_rules(index).limit, DeliveryLimit::Stated(count) if failures >= count)
        && dead_letter::dead_letter(local, replicator, index, DeadLetterReason::Exhausted, out)
}

/// Retries, backs off or dead-letters a job after a failed delivery. `requested_delay` is the delay that the worker
/// asked for. Returns `Unchanged` if the job cannot be delivered again.
fn try_again_later(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    cause: Cause,
    requested_delay: Option<Millis>,
    out: &mut Effects,
) -> NackState {
    if let Some(state) = end_if_cancelled(local, replicator, index, out) {
        return state;
    }
    // The count includes the delivery that has just failed.
    let (failures, rules) =
        (local.store.jobs.failures_with(index, true).max(1), local.store.retry_rules(index));
    if rules.limit.is_reached(failures)
        && dead_letter::dead_letter(local, replicator, index, DeadLetterReason::MaxDeliveries, out)
    {
        return NackState::Dead;
    }
    if following::has_follower(&local.store, index) {
        return give_way(local, replicator, index, out);
    }
    if rules.limit != DeliveryLimit::Unlimited
        && rules.limit.count().is_none_or(|limit| failures > limit)
        && !local.store.jobs[index].has_ttl(local.store.now)
        && attempts::failing_time(failures, local.store.jobs.extras_at(index)) >= MAX_FAILING_TIME
        && dead_letter::dead_letter(local, replicator, index, DeadLetterReason::KeptFailing, out)
    {
        return NackState::Dead;
    }
    let delay =
        requested_delay.unwrap_or_else(|| backoff_after(local, index, rules.backoff, cause, failures));
    // Without any of these, the job follows the rules of Disque 1.0 RC1 and simply expires.
    let is_configured =
        rules.limit.count().is_some() || rules.backoff != Backoff::Default || requested_delay.is_some();
    if is_configured
        && local.store.now + delay >= local.store.jobs[index].expires_at()
        && dead_letter::dead_letter(local, replicator, index, DeadLetterReason::OutOfTime, out)
    {
        return NackState::Dead;
    }
    if rules.limit.count().is_some() && !local.store.jobs[index].is_at_most_once() {
        begin_counting_deliveries(&mut local.store, index, failures);
    }
    if cause == Cause::Timer {
        record_timeout(&mut local.store, index);
    }
    if requeue(&mut local.store, index, cause, delay) { NackState::Retrying } else { NackState::Unchanged }
}

/// Returns a failed job to its queue after `delay`. Returns false if it cannot be delivered again.
fn requeue(store: &mut Store, index: JobIndex, cause: Cause, delay: Millis) -> bool {
    if delay > Millis(0) {
        store.back_off(index, cause, delay)
    } else if cause == Cause::Timer && store.policy_of(index).pause.input {
        store.suspend(index, cause);
        true
    } else {
        store.queue(index, cause)
    }
}

/// Returns the backoff after `failures` failures.
///
/// By default, the first NACK returns the job to the head of its queue at once, because the next worker may well
/// succeed. A job that keeps failing would block the others, so it then waits for a second, and twice as long each
/// time, up to its retry time. An expired lease needs no default backoff, because the job has already waited for its
/// retry time.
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
            // Add jitter of up to a tenth either way, so that jobs that failed together do not return together.
            let spread = pause / 5;
            Millis(pause - spread / 2 + local.rt.rng.next_u64() % (spread + 1))
        }
    }
}

/// Counts an expired lease in the job's extras.
fn record_timeout(store: &mut Store, index: JobIndex) {
    let timeouts = store.jobs.extras_at(index).number(TIMEOUTS).unwrap_or(0).saturating_add(1);
    store.record_failure(index, TIMEOUTS, &timeouts.to_le_bytes());
}

/// Stores the worker's reason for the failure as the job's last error.
fn record_error(store: &mut Store, index: JobIndex, error: &[u8]) {
    store.record_failure(index, LAST_ERROR, &error_text::bounded(error, extras::MAX_ERROR_BYTES));
}

/// Adds the current attempt to the job's history. Call it before the job's counters change.
fn record_attempt(store: &mut Store, index: JobIndex, cause: FailureCause, reason: &[u8]) {
    let job = &store.jobs[index];
    let history = store.jobs.extras_at(index).get(HISTORY);
    // These jobs accept a repeated NACK without another delivery, which must not add an attempt.
    if job.phase == Phase::HandingOff || (job.is_at_most_once() && history.is_some()) {
        return;
    }
    let attempt =
        store.jobs.failures(index).saturating_add(store.jobs.postponements(index)).saturating_add(1);
    let failure = FailedAttempt { attempt, at: store.now, cause, reason };
    let history = attempts::appended(history.unwrap_or_default(), failure);
    store.record_failure(index, HISTORY, &history);
}

/// Starts counting the deliveries of a job that has failed under a delivery limit.
pub(super) fn begin_counting_deliveries(store: &mut Store, index: JobIndex, so_far: u32) {
    if store.jobs.extras_at(index).get(DELIVERIES).is_none() {
        store.record_failure(index, DELIVERIES, &u64::from(so_far).to_le_bytes());
    }
}
