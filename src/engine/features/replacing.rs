//! ADDJOB … REPLACE: the owner of the old job suspends it before the new one is added, so that a running job is never
//! cancelled.
//!
//! The node that adds the new job has found the old one by its deduplication key. It calls `suspend_for_key`, and
//! `resume_suspended` if the old job is to stay after all. The old job's owner then runs `suspend`, `resume` or
//! `reschedule`. If a worker has the old job, `note_follower` makes its owner run `mark_followed`.

use super::FeatureSet;
use super::job_commands::{Caller, Context};
use crate::engine::api::Reply;
use crate::engine::runtime::event::Suspension;
use crate::engine::runtime::{Event, JobIndex};
use crate::engine::store::{Cause, Due, JobFlags, Phase, Store};
use crate::types::extras::{DUE_BY, FOLLOWED};
use crate::types::{JobId, KeyMark, Millis, UnixMillis};

/// The names of the commands when they are forwarded to the owner.
pub(super) const SUSPEND: &[u8] = b"suspend";
pub(super) const RESUME: &[u8] = b"resume";
pub(super) const RESCHEDULE: &[u8] = b"reschedule";
pub(super) const FOLLOW: &[u8] = b"follow";
pub(super) const SUPERSEDE: &[u8] = b"supersede";

/// The results of SUSPEND. For a postponed job the result is `POSTPONED` plus the milliseconds that the job had left,
/// which nodes before 0.5.2 read as `HELD`.
const RUNNING: i64 = 0;
const HELD: i64 = 1;
const DEQUEUED: i64 = 2;
const POSTPONED: i64 = 1 << 16;
/// For a job with MAXWAIT, the bits from this one on have the milliseconds that are left of that, plus one.
const DUE_WITHIN_SHIFT: u32 = 20;

/// How long a job is suspended. By then its replacement exists, or the node that was adding it has failed.
const SUSPENSION: Millis = Millis(2000);

impl FeatureSet {
    /// Has the owner of `job` suspend it. The result arrives as an event for the search of `key`.
    pub(crate) fn suspend_for_key(&mut self, cx: &mut Context<'_>, key: KeyMark, job: JobId) {
        self.forwards.run_at_owner(cx, &mut self.commands, job, Caller::Key(key), SUSPEND, None);
    }

    /// Tells the owner of the running `job` that another job now follows it.
    pub(crate) fn note_follower(&mut self, cx: &mut Context<'_>, job: JobId) {
        self.forwards.run_at_owner(cx, &mut self.commands, job, Caller::Nobody, FOLLOW, None);
    }

    /// Tells the owner of `job` that a job with RERUN waits behind it.
    pub(crate) fn note_superseded(&mut self, cx: &mut Context<'_>, job: JobId) {
        self.forwards.run_at_owner(cx, &mut self.commands, job, Caller::Nobody, SUPERSEDE, None);
    }

    /// Undoes a suspension, if it has changed anything and is still in effect.
    pub(crate) fn resume_suspended(&mut self, cx: &mut Context<'_>, job: JobId, how: Suspension) {
        let now = cx.local.store.now;
        let (word, span) = match how {
            Suspension::Dequeued => (RESUME, None),
            Suspension::Postponed { due, until } if now < until => (RESCHEDULE, Some(due.since(now))),
            Suspension::Postponed { .. } | Suspension::Running | Suspension::Held => return,
        };
        self.forwards.run_at_owner(cx, &mut self.commands, job, Caller::Nobody, word, span);
    }
}

/// Keeps a job from being delivered for [`SUSPENSION`], unless a worker already has it.
///
/// Returns `RUNNING` if it is too late, `DEQUEUED` if the job was taken out of its queue, `POSTPONED` if its timer was
/// extended, and `HELD` if nothing was changed.
pub(super) fn suspend(store: &mut Store, id: &JobId) -> Reply {
    let Some(index) = store.jobs.find(id) else { return Reply::NoJob };
    let job = &store.jobs[index];
    let (left, phase, is_owned) = (job.requeue_at().since(store.now), job.phase, job.is_owned());
    let due_by = store.jobs.extras_at(index).number(DUE_BY).map(UnixMillis);
    let due_within = due_by.map_or(0, |at| at.since(store.wall_now()).0.min(1 << 40) as i64 + 1);
    let result = match phase {
        Phase::Leased | Phase::HandingOff => return Reply::Int(RUNNING),
        Phase::Queued if is_owned => {
            store.take_out_of_queue(index);
            // Its return to the queue must not count as a further attempt.
            store.jobs.marks(index).flags_mut().remove(JobFlags::ANNOUNCED);
            store.set_due(index, Due::In(SUSPENSION));
            DEQUEUED
        }
        _ if left < SUSPENSION && set_timer(store, index, SUSPENSION) => POSTPONED + left.0 as i64,
        _ => HELD,
    };
    Reply::Int(due_within << DUE_WITHIN_SHIFT | result)
}

/// Keeps a running job from being retried. If it has returned meanwhile, its follower replaces it now.
pub(super) fn mark_followed(cx: &mut Context<'_>, id: JobId) -> Reply {
    let Some(index) = cx.local.store.jobs.find_live(&id) else { return Reply::NoJob };
    match cx.local.store.jobs[index].phase {
        Phase::Leased | Phase::HandingOff => {
            cx.local.store.record_failure(index, FOLLOWED, &1u64.to_le_bytes())
        }
        _ => _ = cx.replicator.cancel(cx.local, &[id], cx.out),
    }
    Reply::Int(1)
}

/// Like [`mark_followed`], but a job that has yet to fail may still have one attempt.
pub(super) fn mark_superseded(cx: &mut Context<'_>, id: JobId) -> Reply {
    match cx.local.store.jobs.find_live(&id).filter(|index| cx.local.store.jobs.failures(*index) == 0) {
        Some(index) if cx.local.store.jobs.extras_at(index).get(FOLLOWED).is_some() => {}
        Some(index) => cx.local.store.record_failure(index, FOLLOWED, &1u64.to_le_bytes()),
        None => return mark_followed(cx, id),
    }
    Reply::Int(1)
}

/// Puts a job back that `suspend` has taken out of its queue.
pub(super) fn resume(store: &mut Store, id: &JobId) -> Reply {
    let index = store.jobs.find(id).filter(|index| store.jobs[*index].phase == Phase::Delayed);
    Reply::Int(index.is_some_and(|index| store.queue(index, Cause::Moved)).into())
}

/// Restores the due time of a job that `suspend` has postponed.
pub(super) fn reschedule(store: &mut Store, id: &JobId, left: Millis) -> Reply {
    let is_postponed = |index: &JobIndex| store.jobs[*index].requeue_at() <= store.now + SUSPENSION;
    let index = store.jobs.find(id).filter(is_postponed);
    Reply::Int(index.is_some_and(|index| set_timer(store, index, left)).into())
}

/// Changes the remaining wait of an owned job that waits for its timer to `span`. Returns false for any other job.
fn set_timer(store: &mut Store, index: JobIndex, span: Millis) -> bool {
    let job = &store.jobs[index];
    let due = match job.phase {
        _ if !job.is_owned() => return false,
        Phase::Delayed | Phase::AwaitingJobs | Phase::AwaitingFanOut => Due::In(span),
        Phase::BackingOff | Phase::Suspended => Due::Backoff(span),
        Phase::Standby => Due::Dequeued(Some(span)),
        _ => return false,
    };
    store.set_due(index, due);
    true
}

/// Converts a SUSPEND result into the event for the search of the key.
pub(super) fn answer(key: KeyMark, job: JobId, reply: &Reply, now: UnixMillis) -> Event {
    let number = if let Reply::Int(number) = *reply { number } else { HELD };
    let due_within = (number >> DUE_WITHIN_SHIFT).unsigned_abs().checked_sub(1).map(Millis);
    let result = match number & ((1 << DUE_WITHIN_SHIFT) - 1) {
        RUNNING => Suspension::Running,
        DEQUEUED => Suspension::Dequeued,
        number @ POSTPONED.. => {
            let left = Millis((number - POSTPONED) as u64).min(SUSPENSION);
            Suspension::Postponed { due: now + left, until: now + SUSPENSION }
        }
        _ => Suspension::Held,
    };
    Event::SuspendedForKey { key, job, result, due_within }
}
