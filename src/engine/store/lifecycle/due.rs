//! Computes a job's due time from what the job is waiting for, and sets its timer.
//!
//! A job has a single due time. On the job's owner, it is the time at which the job is queued or requeued. While the
//! job waits for its replicas, or for confirmations of its end, it is the time of the next attempt. A replica needs a
//! timer only for its expiry.

use crate::engine::runtime::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::job::{Job, JobFlags};
use crate::engine::store::phase::Phase;
use crate::types::ownership::Stage;
use crate::types::{Millis, UnixMillis};

/// What a job waits for, which decides its due time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    /// The job is queued and waits for a worker. No timer is set for the due time.
    Waits,
    /// A worker has just received the job. The lease lasts for the given time, or else for the retry time.
    Leased(Option<Millis>),
    /// A worker has extended its lease by the given time, or else by the retry time.
    Renewed(Option<Millis>),
    /// The job is first queued when its delay ends.
    Delayed,
    /// The job is first queued after the given time.
    In(Millis),
    /// A worker has returned the job, which is requeued after the given backoff.
    Backoff(Millis),
    /// The job waits for its successor. After the given time, the owner checks whether the successor exists.
    HandOff(Millis),
    /// The job waits for its paused queue to resume.
    Suspended,
    /// The job left its queue without being delivered. It is requeued after the given remainder of its retry period.
    Dequeued(Option<Millis>),
    /// The job waits for the next attempt to replicate it, or to have its end confirmed.
    Attempt(UnixMillis),
    /// The job is no longer queued automatically.
    Never,
}

impl Due {
    /// Returns the phase that a job enters when it starts this wait. The phase does not apply to a parked job, or to
    /// the lease of an at-most-once job.
    #[inline(always)]
    fn phase(self) -> Option<Phase> {
        match self {
            Due::Waits | Due::Leased(_) | Due::Attempt(_) => None,
            Due::Renewed(_) => Some(Phase::Leased),
            Due::Delayed | Due::In(_) => Some(Phase::Delayed),
            Due::Dequeued(_) | Due::Never => Some(Phase::Standby),
            Due::Backoff(_) => Some(Phase::BackingOff),
            Due::HandOff(_) => Some(Phase::HandingOff),
            Due::Suspended => Some(Phase::Suspended),
        }
    }
}

impl Store {
    /// Sets the due time of a job, and ensures that its timer fires in time.
    ///
    /// Always inlined: callers pass a constant variant, so only that variant's formula remains at each call site.
    #[inline(always)]
    pub(crate) fn set_due(&mut self, index: JobIndex, due: Due) {
        let (now, has_no_delay) =
            (self.now, matches!(self.jobs[index].phase, Phase::Leased | Phase::Standby));
        if let Some(phase) = due.phase() {
            let job = self.jobs.job_mut(index);
            job.flags.remove(JobFlags::HANDED_ON);
            // An at-most-once job enters `Leased` only by its delivery, and no wait takes it out of that
            // phase.
            let is_fixed = job.is_at_most_once() && (job.phase == Phase::Leased || phase == Phase::Leased);
            if job.phase.precedes_queueing() && !is_fixed {
                self.set_phase(index, phase);
            }
        }
        let mut job = self.jobs.edit(index);
        let period = match due {
            Due::Leased(Some(lease)) | Due::Renewed(Some(lease)) => lease,
            _ => job.retry().millis(),
        };
        // When the lease or the retry period ends, if it starts now.
        let retry = now + period;
        let at = match due {
            Due::Never => UnixMillis::NEVER,
            Due::Attempt(at) => at,
            // Like the time to live, the delay counts from the command, however long replication took.
            Due::Delayed => job.end_of_delay(now).max(now),
            // An at-most-once job is never requeued.
            Due::Waits if job.is_at_most_once() => UnixMillis::NEVER,
            Due::Leased(_) | Due::Renewed(_) if job.is_at_most_once() => job.requeue_at(),
            Due::Waits | Due::Leased(_) => retry,
            Due::Renewed(lease) if job.requeue_at().is_never() || has_no_delay && lease.is_some() => retry,
            // The later of the two: a delayed job keeps its delay.
            Due::Renewed(_) => retry.max(job.requeue_at()),
            Due::In(span) | Due::Backoff(span) | Due::HandOff(span) | Due::Dequeued(Some(span)) => now + span,
            // After a restart the job is due, so the pause is checked again.
            Due::Suspended => now,
            Due::Dequeued(None) => job.requeue_at(),
        };
        job.set_requeue_at(at);
        self.wake_in_time(index);
    }

    /// Ensures that the job's timer fires no later than [`next_awake`].
    #[inline]
    pub(crate) fn wake_in_time(&mut self, index: JobIndex) {
        self.wake_by(index, next_awake(&self.jobs[index]));
    }

    /// Ensures that the job's timer fires no later than `at`.
    ///
    /// An earlier timer is left in place. One needless wake-up per retry period is cheaper than moving the timer at
    /// every delivery.
    #[inline]
    pub(crate) fn wake_by(&mut self, index: JobIndex, at: UnixMillis) {
        if at < self.jobs[index].awake_at() {
            self.wheel.set(&mut self.jobs, index, at);
        }
    }
}

/// Returns when the job's timer must fire: at its expiry, or at its due time if this node has to act then.
#[inline]
pub(crate) fn next_awake(job: &Job) -> UnixMillis {
    let act_at = match job.phase {
        Phase::Queued | Phase::Suspended | Phase::AwaitingJobs => UnixMillis::NEVER,
        Phase::Replicating | Phase::Ended => job.requeue_at(),
        _ if job.is_owned() => job.requeue_at(),
        _ => UnixMillis::NEVER,
    };
    job.expires_at().min(act_at)
}

/// Returns the time until the job is queued or requeued, if ever. A waiting job has no timer for its due time, so that
/// time is treated as recurring every retry period.
pub(crate) fn time_to_requeue(job: &Job, now: UnixMillis) -> Option<Millis> {
    if job.requeue_at().is_never()
        || job.is_spent()
        || matches!(job.phase, Phase::Ended | Phase::AwaitingJobs)
    {
        return None;
    }
    let is_waiting = job.phase != Phase::Replicating && (job.stage() == Stage::Waiting || !job.is_owned());
    if job.requeue_at() > now || !is_waiting {
        return Some(job.requeue_at().since(now));
    }
    let period = job.retry().millis().0.max(1);
    Some(Millis(period - now.since(job.requeue_at()).0 % period))
}
