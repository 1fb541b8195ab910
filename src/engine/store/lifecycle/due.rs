//! When something must next be done about a job, and why then.
//!
//! A job has one clock. Its due time says when it goes (back) to its queue; while it waits for its copies, or its
//! acknowledgement for confirmations, it says when the next attempt is made. The wheel wakes the job at that time, or a
//! little before, so that the other holders are warned first.

use rand::Rng as _;

use crate::engine::runtime::handles::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::job::{Job, JobFlags, SHORTEST_PATIENCE};
use crate::engine::store::phase::Phase;
use crate::types::{Millis, UnixMillis};

/// What a job waits for, which decides its due time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    /// For a worker, in its queue. The time passes unwatched: it only tells when a copy elsewhere would be queued.
    Waits,
    /// For the worker that has just got it: its retry time, or as long as the worker says.
    Leased(Option<Millis>),
    /// For a worker that asks for more time: another retry period, or as long as it says.
    Renewed(Option<Millis>),
    /// For the end of its delay, before it is queued first.
    Delayed,
    /// For a time that another node has named, before it is queued first here.
    In(Millis),
    /// For nothing, since another holder has it in its queue or with a worker: a safety net. Never sooner than before.
    Elsewhere,
    /// The same, counted from now: the job has just been queued at another node.
    Restarted,
    /// The same for a job that a worker of another holder has leased for so long.
    LeasedElsewhere(Millis),
    /// The same for a replica that was dormant, and whose primary last confirmed its claim at this time.
    Unattended(UnixMillis),
    /// The same for a copy that has just come, which its creator will queue after this delay.
    Copied(Millis),
    /// For the end of a pause after a worker has given it back. The other holders know of it, and need no warning.
    HeldBack(Millis),
    /// For the same, at another holder than the one that will queue it.
    HeldElsewhere(Millis),
    /// For the job that replaces it. After this time the holders look whether that job exists.
    HandOff(Millis),
    /// For objections, before it returns to the queue in which it was before a restart. Another holder is about to take it.
    Reclaimed,
    /// For the end of the pause of its queue.
    Suspended,
    /// To be queued again. It left its queue without being delivered, and so much of its retry period was left.
    Dequeued(Option<Millis>),
    /// For the next attempt to have it copied, or to have its acknowledgement confirmed.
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
            Due::Elsewhere
            | Due::Restarted
            | Due::LeasedElsewhere(_)
            | Due::Unattended(_)
            | Due::Reclaimed
            | Due::Copied(_)
            | Due::Dequeued(_)
            | Due::Never => Some(Phase::Standby),
            Due::HeldBack(_) | Due::HeldElsewhere(_) => Some(Phase::BackingOff),
            Due::HandOff(_) => Some(Phase::HandingOff),
            Due::Suspended => Some(Phase::Suspended),
        }
    }

    /// Whether the other holders know the time, or have no say. Then it needs neither jitter nor a warning.
    #[inline(always)]
    fn is_exact(self) -> bool {
        matches!(
            self,
            Due::Delayed
                | Due::In(_)
                | Due::HeldBack(_)
                | Due::HandOff(_)
                | Due::Suspended
                | Due::Attempt(_)
                | Due::Never
        )
    }
}

/// Widest addition to a due time, so that several holders of a job do not act at the same instant.
/// RC1 spreads over ±250 ms; ours only adds, since a lease must not be cut short.
const JITTER: Millis = Millis(500);

/// How long before its due time a node warns the others that it will queue a job.
///
/// Must exceed a round trip, or the warning is useless; part of the published behaviour. Jobs with
/// a RETRY of less than twice this time are warned about at half of it.
const WARNING_TIME: Millis = Millis(500);

/// The same where a part of that time has been spent waiting already.
pub(crate) const SHORT_WARNING_TIME: Millis = Millis(250);

impl Store {
    /// Sets the due time of a job, and sees to it that the job is looked at in time.
    ///
    /// Inlined, since callers name the reason: what remains for each is its own formula.
    #[inline(always)]
    pub(crate) fn set_due(&mut self, index: JobIndex, due: Due) {
        let now = self.rt.now;
        let jitter = if due.is_exact() { Millis(0) } else { self.jitter() };
        if let Some(phase) = due.phase() {
            let job = &mut self.jobs[index];
            job.flags.remove(JobFlags::HANDED_ON);
            let is_fixed = job.is_at_most_once() && (job.phase == Phase::Leased || phase == Phase::Leased);
            if job.phase.precedes_queueing() && !is_fixed {
                self.set_phase(index, phase);
            }
        }
        let job = &mut self.jobs[index];
        if let Due::HeldBack(_) | Due::HandOff(_) | Due::Suspended = due {
            job.flags.remove(JobFlags::WARNS);
        }
        let period = match due {
            Due::Leased(Some(lease)) | Due::Renewed(Some(lease)) => lease,
            _ => job.retry.millis(),
        };
        let retry = now + period + jitter;
        job.requeue_at = match due {
            Due::Never => UnixMillis::NEVER,
            Due::Attempt(at) => at,
            // It counts from the command, however long the copies took: the time to live does so too.
            Due::Delayed => job.end_of_delay(now).max(now),
            Due::In(span) => now + span,
            // Who may deliver a job only once does not queue it again, whatever becomes of it.
            Due::Waits if job.is_at_most_once() => UnixMillis::NEVER,
            Due::Leased(_) | Due::Renewed(_) | Due::Elsewhere if job.is_at_most_once() => job.requeue_at,
            Due::Waits | Due::Leased(_) => retry,
            // The later of the two: a delayed job keeps its delay.
            Due::Renewed(_) if job.requeue_at.is_never() => retry,
            Due::Renewed(_) => retry.max(job.requeue_at),
            Due::Elsewhere if job.requeue_at.is_never() => job.requeue_at,
            Due::Elsewhere => (now + job.patience() + jitter).max(job.requeue_at),
            Due::Restarted => now + job.patience() + jitter,
            Due::Unattended(since) => {
                let after_warning = now + SHORT_WARNING_TIME + Millis(jitter.0 / 2);
                (since + job.patience() + jitter).max(after_warning).max(job.requeue_at)
            }
            Due::Reclaimed => now + SHORT_WARNING_TIME,
            Due::Copied(delay) => now + delay + job.patience() + jitter,
            Due::LeasedElsewhere(lease) => (now + lease + SHORTEST_PATIENCE + jitter).max(job.requeue_at),
            Due::HeldBack(pause) | Due::HandOff(pause) => now + pause,
            // A restart finds the job due, and looks at the pause again.
            Due::Suspended => now,
            // Late enough to hear that it is queued there.
            Due::HeldElsewhere(pause) => now + pause + SHORTEST_PATIENCE + jitter,
            Due::Dequeued(Some(left)) => now + left + jitter,
            Due::Dequeued(None) => job.requeue_at,
        };
        if due == Due::Waits || due.is_exact() {
            self.wake_in_time(index);
        } else {
            self.warn_in_time(index);
        }
    }

    /// Sees to it that the job is looked at in time, and that the other holders are warned before it is queued.
    pub(super) fn warn_in_time(&mut self, index: JobIndex) {
        let job = &mut self.jobs[index];
        if job.is_shared() {
            job.flags.insert(JobFlags::WARNS);
        }
        self.wake_in_time(index);
    }

    /// Sees to it that the job is looked at no later than its next time.
    ///
    /// A wheel entry that is too early stays: looking in vain once per retry period saves moving the entry at
    /// every delivery. A queued job needs no due time, since its lease starts at delivery.
    pub(crate) fn wake_in_time(&mut self, index: JobIndex) {
        let job = &self.jobs[index];
        let at = next_awake(job);
        if at < job.awake_at {
            self.wheel.set(&mut self.jobs, index, at);
        }
    }

    /// Moves the timer of a job without changing its due time. Only a dormant replica may wake after that.
    pub(crate) fn wake_at(&mut self, index: JobIndex, at: UnixMillis) {
        self.wheel.set(&mut self.jobs, index, at);
    }

    /// A small random time to add to a due time; none while this node is alone, as nobody could collide.
    pub(crate) fn jitter(&mut self) -> Millis {
        if self.nodes.is_alone() {
            return Millis(0);
        }
        Millis(self.rt.rng.next_u64() % JITTER.0)
    }
}

/// When a job must be looked at: at its end, or when something is to be done about it.
pub(crate) fn next_awake(job: &Job) -> UnixMillis {
    let act_at = match job.phase {
        Phase::Queued | Phase::Suspended => UnixMillis::NEVER,
        Phase::Replicating | Phase::Ended => job.requeue_at,
        _ if job.flags.contains(JobFlags::WARNS) && !job.requeue_at.is_never() => warning_at(job),
        _ => job.requeue_at,
    };
    job.expires_at.min(act_at)
}

/// How much longer no node may queue a job that a worker could not do. `None` if it is not held back, or not so long any more
/// that somebody who is about to queue it would be early.
pub(crate) fn pause_left(job: &Job, now: UnixMillis) -> Option<Millis> {
    if !job.phase.is_held() {
        return None;
    }
    // Those who leave it to another holder to queue the job wait longer, and warn before they do it themselves. What they add
    // is no part of the pause: else they would put each other off for ever.
    let added = if job.flags.contains(JobFlags::WARNS) { SHORTEST_PATIENCE.0 + JITTER.0 } else { 0 };
    let left = Millis(job.requeue_at.since(now).0.saturating_sub(added));
    (left > WARNING_TIME).then_some(left)
}

/// When the other holders are warned that the job will be queued here.
pub(crate) fn warning_at(job: &Job) -> UnixMillis {
    let retry = job.retry.millis();
    let period = if job.phase == Phase::Leased { retry } else { retry.max(SHORTEST_PATIENCE) };
    let ahead = WARNING_TIME.0.min(period.0 / 2);
    UnixMillis(job.requeue_at.0.saturating_sub(ahead))
}

/// How long until the job is queued (again), if ever. For a queued job or a dormant replica, whose due time is not watched, the
/// time renews itself every retry period.
pub(crate) fn time_to_requeue(job: &Job, now: UnixMillis) -> Option<Millis> {
    if job.requeue_at.is_never() || job.phase == Phase::Ended {
        return None;
    }
    if job.requeue_at > now || !(job.phase == Phase::Queued || job.phase == Phase::Standby && job.is_shared())
    {
        return Some(job.requeue_at.since(now));
    }
    let period = job.retry.millis().0.max(1);
    Some(Millis(period - now.since(job.requeue_at).0 % period))
}

/// Whether this node has sent the job to the queue of another node so recently that the job may still be on its way.
pub(crate) fn is_in_transit(job: &Job, now: UnixMillis) -> bool {
    let is_recent = job.requeue_at.since(now).0 + SHORTEST_PATIENCE.0 > job.patience().0;
    job.phase == Phase::Standby && job.flags.contains(JobFlags::HANDED_ON) && is_recent
}

/// How long the lease of a worker of this node lasts, if that is longer than the other holders wait by themselves.
pub(crate) fn long_lease_left(job: &Job, now: UnixMillis) -> Option<Millis> {
    Some(job.requeue_at.since(now)).filter(|left| job.is_leased(now) && left.0 > job.patience().0 + JITTER.0)
}
