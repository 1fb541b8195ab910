//! When something must next be done about a job, and why then.
//!
//! A job has one clock. At its owner, its due time says when it goes (back) to its queue. While it waits for its copies, or its
//! end for confirmations, it says when the next attempt is made. A replica needs no timer but that of its expiry.

use crate::engine::runtime::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::job::{Job, JobFlags};
use crate::engine::store::phase::Phase;
use crate::types::ownership::Stage;
use crate::types::{Millis, UnixMillis};

/// What a job waits for, which decides its due time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    /// For a worker, in its queue. The time passes unwatched.
    Waits,
    /// For the worker that has just got it: its retry time, or as long as the worker says.
    Leased(Option<Millis>),
    /// For a worker that asks for more time: another retry period, or as long as it says.
    Renewed(Option<Millis>),
    /// For the end of its delay, before it is queued first.
    Delayed,
    /// For so long, before it is queued first.
    In(Millis),
    /// For the end of a pause after a worker has given it back.
    HeldBack(Millis),
    /// For the job that replaces it. After this time the owner looks whether that job exists.
    HandOff(Millis),
    /// For the end of the pause of its queue.
    Suspended,
    /// To be queued again. It left its queue without being delivered, and so much of its retry period was left.
    Dequeued(Option<Millis>),
    /// For the next attempt to have it copied, or to have its end confirmed.
    Attempt(UnixMillis),
    /// For nothing: it is not queued by itself any more.
    Never,
}

impl Due {
    /// The phase that a job enters when it begins to wait for this, unless it is parked or a worker has it for good.
    #[inline(always)]
    fn phase(self) -> Option<Phase> {
        match self {
            Due::Waits | Due::Leased(_) | Due::Attempt(_) => None,
            Due::Renewed(_) => Some(Phase::Leased),
            Due::Delayed | Due::In(_) => Some(Phase::Delayed),
            Due::Dequeued(_) | Due::Never => Some(Phase::Standby),
            Due::HeldBack(_) => Some(Phase::BackingOff),
            Due::HandOff(_) => Some(Phase::HandingOff),
            Due::Suspended => Some(Phase::Suspended),
        }
    }
}

impl Store {
    /// Sets the due time of a job, and sees to it that the job is looked at in time.
    ///
    /// Inlined, since callers name the reason: what remains for each is its own formula.
    #[inline(always)]
    pub(crate) fn set_due(&mut self, index: JobIndex, due: Due) {
        let (now, has_no_delay) =
            (self.now, matches!(self.jobs[index].phase, Phase::Leased | Phase::Standby));
        if let Some(phase) = due.phase() {
            let job = self.jobs.job_mut(index);
            job.flags.remove(JobFlags::HANDED_ON);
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
        let retry = now + period;
        let at = match due {
            Due::Never => UnixMillis::NEVER,
            Due::Attempt(at) => at,
            // It counts from the command, however long the copies took: the time to live does so too.
            Due::Delayed => job.end_of_delay(now).max(now),
            // Who may deliver a job only once does not queue it again, whatever becomes of it.
            Due::Waits if job.is_at_most_once() => UnixMillis::NEVER,
            Due::Leased(_) | Due::Renewed(_) if job.is_at_most_once() => job.requeue_at(),
            Due::Waits | Due::Leased(_) => retry,
            Due::Renewed(lease) if job.requeue_at().is_never() || has_no_delay && lease.is_some() => retry,
            // The later of the two: a delayed job keeps its delay.
            Due::Renewed(_) => retry.max(job.requeue_at()),
            Due::In(span) | Due::HeldBack(span) | Due::HandOff(span) | Due::Dequeued(Some(span)) => {
                now + span
            }
            // A restart finds the job due, and looks at the pause again.
            Due::Suspended => now,
            Due::Dequeued(None) => job.requeue_at(),
        };
        job.set_requeue_at(at);
        self.wake_in_time(index);
    }

    /// Sees to it that the job is looked at no later than its next time.
    #[inline]
    pub(crate) fn wake_in_time(&mut self, index: JobIndex) {
        self.wake_by(index, next_awake(&self.jobs[index]));
    }

    /// Sees to it that the job is looked at no later than this.
    ///
    /// A wheel entry that is too early stays: looking in vain once per retry period saves moving the entry at every delivery.
    #[inline]
    pub(crate) fn wake_by(&mut self, index: JobIndex, at: UnixMillis) {
        if at < self.jobs[index].awake_at() {
            self.wheel.set(&mut self.jobs, index, at);
        }
    }
}

/// When a job must be looked at: at its end, or when something is to be done about it.
#[inline]
pub(crate) fn next_awake(job: &Job) -> UnixMillis {
    let act_at = match job.phase {
        Phase::Queued | Phase::Suspended => UnixMillis::NEVER,
        Phase::Replicating | Phase::Ended => job.requeue_at(),
        _ if job.is_owned() => job.requeue_at(),
        _ => UnixMillis::NEVER,
    };
    job.expires_at().min(act_at)
}

/// How long until the job is queued (again), if ever. For a waiting job, whose due time is not watched, the time renews itself
/// every retry period.
pub(crate) fn time_to_requeue(job: &Job, now: UnixMillis) -> Option<Millis> {
    if job.requeue_at().is_never() || job.phase == Phase::Ended {
        return None;
    }
    let is_waiting = job.phase != Phase::Replicating && (job.stage() == Stage::Waiting || !job.is_owned());
    if job.requeue_at() > now || !is_waiting {
        return Some(job.requeue_at().since(now));
    }
    let period = job.retry().millis().0.max(1);
    Some(Millis(period - now.since(job.requeue_at()).0 % period))
}
