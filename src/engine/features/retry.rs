//! Failed deliveries: a worker gives a job back, or says nothing until its lease is over.
//!
//! The job is tried again, after a backoff that grows. It becomes a dead letter when it has had its deliveries, when a worker
//! says that it cannot be done, or when its time to live would end before the next attempt.

use rand::Rng as _;

use super::dead_letter::{self, Death};
use crate::engine::api::effect::Effects;
use crate::engine::api::policy::values::Backoff;
use crate::engine::api::request::{Attempt, Failure};
use crate::engine::replication::Replicator;
use crate::engine::runtime::handles::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::job::JobFlags;
use crate::engine::store::lifecycle::Cause;
use crate::engine::store::phase::Phase;
use crate::types::attempts::FailureCause;
use crate::types::extras::{BACKOFF, MAX_DELIVERIES};
use crate::types::value::Value as _;
use crate::types::{EndReason, ExpBackoff, Millis};

/// How often a job is tried, and how long it waits in between.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetryRules {
    /// Zero is no limit.
    pub(crate) max_deliveries: u32,
    backoff: Backoff,
}

/// NACK. False if the job cannot be given back.
pub(crate) fn give_back(
    store: &mut Store,
    replicator: &mut Replicator,
    index: JobIndex,
    failure: Failure<'_>,
    attempt: Attempt,
    out: &mut Effects,
) -> bool {
    let is_possible = match store.jobs[index].phase {
        Phase::Leased | Phase::Standby | Phase::Delayed | Phase::Suspended => true,
        // Whoever knows that a job cannot be done may say so late.
        Phase::Queued | Phase::BackingOff | Phase::HandingOff => failure.dead,
        Phase::Replicating | Phase::Ended | Phase::Prepared | Phase::AwaitingFanOut => false,
    };
    if !is_possible || !store.jobs[index].is_owned() {
        return false;
    }
    if let Some(error) = failure.reason {
        store.record_error(index, error);
    }
    // An at-most-once job has had its only delivery.
    if attempt == Attempt::Uncounted && !failure.dead && !store.jobs[index].is_at_most_once() {
        return postpone(store, replicator, index, failure.delay.unwrap_or(Millis(0)), out);
    }
    store.record_attempt(index, FailureCause::Nack, failure.reason.unwrap_or_default());
    let name = store.jobs[index].queue;
    // The name must outlive this job, which may be the last one that refers to it.
    store.queues.retain(name);
    let given_back = failure.dead && dead_letter::dead_letter(store, replicator, index, Death::Rejected, out)
        || {
            store.take_out_of_queue(index);
            try_again_later(store, replicator, index, Cause::Nack, failure.delay, out)
        };
    if given_back {
        store.queues.open(name, store.rt.now).count_nack();
    }
    store.queues.release(name);
    given_back
}

/// NACK with NOCOUNT. As after ENQUEUE, `additional_deliveries` grows, which outdates the worker's token and is no failure.
fn postpone(
    store: &mut Store,
    replicator: &mut Replicator,
    index: JobIndex,
    delay: Millis,
    out: &mut Effects,
) -> bool {
    if store.cancelled.contains(&{ store.jobs[index].id }, store.rt.now) {
        return replicator.end_known(store, index, EndReason::Cancelled, out);
    }
    if store.rt.now + delay >= store.jobs[index].expires_at()
        && dead_letter::dead_letter(store, replicator, index, Death::OutOfTime, out)
    {
        return true;
    }
    // The job may have been taken from an owner that had delivered it in silence.
    store.jobs[index].flags.insert(JobFlags::ANNOUNCED);
    if delay > Millis(0) {
        store.hold_back(index, Cause::Command, delay)
    } else {
        store.queue(index, Cause::Command)
    }
}

/// The lease of a worker of this node is over, and the job is not done.
pub(super) fn lease_ran_out(
    store: &mut Store,
    replicator: &mut Replicator,
    index: JobIndex,
    out: &mut Effects,
) {
    store.queues.open(store.jobs[index].queue, store.rt.now).count_time_out();
    store.record_attempt(index, FailureCause::Timeout, b"");
    try_again_later(store, replicator, index, Cause::Timer, None, out);
}

/// A backoff is over. Another holder's count of the last delivery may have come only after the NACK. True if the job has had
/// its deliveries, and becomes a dead letter.
pub(super) fn give_up_if_exhausted(
    store: &mut Store,
    replicator: &mut Replicator,
    index: JobIndex,
    out: &mut Effects,
) -> bool {
    (1..=store.failures(index)).contains(&retry_rules(store, index).max_deliveries)
        && dead_letter::dead_letter(store, replicator, index, Death::Exhausted, out)
}

/// The job's own rules, else those of its queue.
pub(super) fn retry_rules(store: &Store, index: JobIndex) -> RetryRules {
    let job = &store.jobs[index];
    let (extras, policy) = (store.jobs.extras(job), store.policy(job.queue));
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
    store: &mut Store,
    replicator: &mut Replicator,
    index: JobIndex,
    cause: Cause,
    wish: Option<Millis>,
    out: &mut Effects,
) -> bool {
    if store.cancelled.contains(&{ store.jobs[index].id }, store.rt.now) {
        return replicator.end_known(store, index, EndReason::Cancelled, out);
    }
    let (failures, rules) = (store.failures_with(index, true).max(1), retry_rules(store, index));
    if rules.max_deliveries > 0
        && failures >= rules.max_deliveries
        && dead_letter::dead_letter(store, replicator, index, Death::MaxDeliveries, out)
    {
        return true;
    }
    let delay = wish.unwrap_or_else(|| backoff_after(store, index, rules.backoff, cause, failures));
    // Without any of these the job has RC1's rules, by which it expires.
    let is_configured = rules.max_deliveries > 0 || rules.backoff != Backoff::Default || wish.is_some();
    if is_configured
        && store.rt.now + delay >= store.jobs[index].expires_at()
        && dead_letter::dead_letter(store, replicator, index, Death::OutOfTime, out)
    {
        return true;
    }
    if rules.max_deliveries > 0 && !store.jobs[index].is_at_most_once() {
        store.begin_counting_deliveries(index, failures);
    }
    if cause == Cause::Timer {
        store.record_timeout(index);
    }
    if delay > Millis(0) {
        store.hold_back(index, cause, delay)
    } else if cause == Cause::Timer && store.policy(store.jobs[index].queue).pause.input {
        store.suspend(index, cause);
        true
    } else {
        store.queue(index, cause)
    }
}

/// How long a job waits after so many failures.
///
/// If its queue says nothing about it, the first NACK brings it back to the head of its queue at once, since the next worker
/// may well do it. A job that fails again and again would keep the others from being done: so it waits for a second, then
/// twice as long each time, up to its retry time. A worker that died has kept the job for its retry time already.
fn backoff_after(
    store: &mut Store,
    index: JobIndex,
    backoff: Backoff,
    cause: Cause,
    failures: u32,
) -> Millis {
    let job = &store.jobs[index];
    match backoff {
        Backoff::Default if cause != Cause::Nack || job.nacks() == 0 => Millis(0),
        Backoff::Default => ExpBackoff::new(Millis(1000), job.retry().millis()).delay(job.nacks() - 1),
        Backoff::From { first, longest } => {
            let pause = ExpBackoff::new(first.millis(), longest.millis()).delay(failures - 1).0;
            // Jobs that failed together must not come back together: up to a tenth more or less.
            let spread = pause / 5;
            Millis(pause - spread / 2 + store.rt.rng.next_u64() % (spread + 1))
        }
    }
}
