//! REPLACE while a worker has the key's job: the new job *follows* the running one, which means that it runs afterwards.
//!
//! Both jobs have the key meanwhile, and a search finds the later one. A follower waits as with AFTER, and passes that
//! wait on to a job that replaces it in turn. A grouped job needs no such wait, because its group gives the order.
//!
//! If the running job returns instead of ending, the follower replaces it, and so does not wait for its retries. The
//! owner of the running job may not hold the follower, so that job gets the extra `FOLLOWED` (`features/replacing.rs`).

use super::{AddRequest, KeyLookups, KeyOperation, Known};
use crate::bus::KeyStage;
use crate::engine::api::{OnceAdded, Refusal};
use crate::engine::runtime::JobIndex;
use crate::engine::store::derived::mark_of;
use crate::engine::store::{Phase, Store};
use crate::types::extras::{FOLLOWED, FOLLOWS, GROUP, PREPARED};
use crate::types::{Extras, JobId, KeyMark, Millis, after};

/// Returns the job that a follower still waits for.
pub(super) fn followed_by(extras: &Extras<'_>) -> Option<JobId> {
    let id = extras.get(FOLLOWS).filter(|_| after::is_awaiting(extras))?;
    Some(JobId::from_bytes(id.try_into().ok()?))
}

/// Whether another job follows this one. A node that has taken it over lacks `FOLLOWED`, but usually holds the follower.
pub(crate) fn has_follower(store: &Store, index: JobIndex) -> bool {
    let (id, extras) = (store.jobs[index].id, store.jobs.extras_at(index));
    let is_follower = |other: JobId| {
        store.jobs.by_id(&other).is_some_and(|job| {
            job.phase == Phase::AwaitingJobs && followed_by(store.jobs.extras(job)) == Some(id)
        })
    };
    mark_of(extras)
        .is_some_and(|key| extras.get(FOLLOWED).is_some() || store.jobs.with_key(key).any(is_follower))
}

/// Makes a new job with these extras follow `running`.
pub(super) fn follow(extras: &mut Extras<'_>, running: JobId) {
    if extras.get(GROUP).is_none() {
        after::set_members(extras, &[running]);
        extras.set(FOLLOWS, running.bytes());
    }
}

/// Returns the jobs that CANCEL KEY cancels: the one that the search has found, and those before it.
pub(super) fn jobs_to_cancel(store: &Store, key: KeyMark, known: Known) -> Vec<JobId> {
    let is_committed = |id: &JobId| {
        store.jobs.by_id(id).is_some_and(|job| {
            !matches!(job.phase, Phase::Ended | Phase::Replicating)
                && store.jobs.extras(job).get(PREPARED).is_none()
        })
    };
    let mut ids = vec![known.id];
    for id in known.follows.into_iter().chain(store.jobs.with_key(key).filter(is_committed)) {
        if !ids.contains(&id) && !store.has_ended(&id) {
            ids.push(id);
        }
    }
    ids
}

impl AddRequest {
    /// Whether this request's job can follow `running`.
    ///
    /// A window allows one run, and a prepared job or one with AFTER has another wait already. The worker of an
    /// at-most-once job need not report its end. A schedule skips the tick, which another node may have added.
    fn can_follow(&self, running: JobId) -> bool {
        self.unique.window.is_none_or(|window| window == Millis(0))
            && !self.is_prepared()
            && !after::is_awaiting(&self.job.extras)
            && running.is_at_least_once()
            && !self.is_tick()
    }

    fn is_tick(&self) -> bool {
        matches!(self.unique.once_added, Some(OnceAdded::ScheduleRan { .. }))
    }

    /// Returns the refusal of a request that has found a job which it can neither replace nor follow. The reply to
    /// WITHSTATE says by itself that no job was added.
    pub(super) fn refusal_to_replace(&self) -> Option<Refusal> {
        (self.unique.replace && !self.unique.with_state && !self.is_tick()).then_some(Refusal::CannotReplace)
    }
}

impl KeyLookups {
    /// Records that the first waiting request, which has REPLACE, will replace or follow `known`. Returns false if it can
    /// do neither.
    pub(super) fn plan_replacement(&mut self, key: KeyMark, known: Known) -> bool {
        let search = self.by_key.get_mut(&key).expect("its caller has it");
        let running = match known.stage {
            KeyStage::Over => return false,
            KeyStage::Working => Some(known.id),
            KeyStage::Waits => known.follows,
        };
        // A commit cannot be refused, so its job runs beside the old one.
        if let (Some(running), Some(KeyOperation::Add(addition))) =
            (running, search.waiters.front().map(|waiter| &waiter.operation))
            && !addition.can_follow(running)
        {
            return false;
        }
        search.running = running.or(search.running);
        // A holder may not know yet that the job is running.
        if search.running != Some(known.id) {
            search.replaced = Some(known.id);
        }
        true
    }
}
