//! ADDJOB … REPLACE: the owner of the old job suspends it before the new one is added, so that no running job is cancelled.

use super::FeatureSet;
use super::job_commands::{Caller, Context};
use crate::engine::api::reply::Reply;
use crate::engine::runtime::event::{Event, Suspension};
use crate::engine::store::Store;
use crate::engine::store::job::JobFlags;
use crate::engine::store::lifecycle::Cause;
use crate::engine::store::lifecycle::due::Due;
use crate::engine::store::phase::Phase;
use crate::types::{JobId, KeyMark, Millis};

/// The names of the two commands, as they are forwarded.
pub(super) const SUSPEND: &[u8] = b"suspend";
pub(super) const RESUME: &[u8] = b"resume";

/// How long a job is suspended. By then its replacement exists, or the node that was adding it has failed.
const SUSPENSION: Millis = Millis(2000);

impl FeatureSet {
    pub(crate) fn suspend_for_key(&mut self, cx: &mut Context<'_>, key: KeyMark, job: JobId) {
        self.forwards.run_at_owner(cx, &mut self.commands, job, Caller::Key(key), SUSPEND);
    }

    pub(crate) fn resume_suspended(&mut self, cx: &mut Context<'_>, job: JobId) {
        self.forwards.run_at_owner(cx, &mut self.commands, job, Caller::Nobody, RESUME);
    }
}

/// Keeps a job from workers for a moment, unless one has it.
pub(super) fn suspend(store: &mut Store, id: &JobId) -> Reply {
    let Some(index) = store.jobs.find(id) else { return Reply::NoJob };
    let job = &store.jobs[index];
    let is_due_soon = job.requeue_at < store.rt.now + SUSPENSION;
    let (result, due) = match job.phase {
        Phase::Leased | Phase::HandingOff => (Suspension::Running, None),
        _ if !job.is_owned() => (Suspension::Held, None),
        Phase::Queued => (Suspension::Dequeued, Some(Due::In(SUSPENSION))),
        Phase::Delayed | Phase::AwaitingFanOut if is_due_soon => {
            (Suspension::Held, Some(Due::In(SUSPENSION)))
        }
        Phase::BackingOff | Phase::Suspended if is_due_soon => {
            (Suspension::Held, Some(Due::HeldBack(SUSPENSION)))
        }
        Phase::Standby if is_due_soon => (Suspension::Held, Some(Due::Dequeued(Some(SUSPENSION)))),
        _ => (Suspension::Held, None),
    };
    if store.take_out_of_queue(index) {
        // Its return to the queue is no further attempt.
        store.jobs[index].flags.remove(JobFlags::ANNOUNCED);
    }
    due.into_iter().for_each(|due| store.set_due(index, due));
    Reply::Int(result as i64)
}

/// Puts a job back that `suspend` has taken out of its queue.
pub(super) fn resume(store: &mut Store, id: &JobId) -> Reply {
    let index = store.jobs.find(id).filter(|index| store.jobs[*index].phase == Phase::Delayed);
    Reply::Int(index.is_some_and(|index| store.queue(index, Cause::Moved)).into())
}

/// What the search for the key is told.
pub(super) fn answer(key: KeyMark, job: JobId, reply: &Reply) -> Event {
    let is_told = |result: &Suspension| matches!(reply, Reply::Int(number) if *number == *result as i64);
    let result = [Suspension::Running, Suspension::Dequeued].into_iter().find(is_told);
    Event::SuspendedForKey { key, job, result: result.unwrap_or(Suspension::Held) }
}
