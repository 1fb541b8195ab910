//! Queues with more jobs than they have room for: some of the jobs end.
//!
//! Workers that wait come first, so a job that somebody takes at once is never in excess. With `overflow reject` nothing
//! ends: admission refuses new jobs. Jobs that come back from a worker or another node always find room. A job
//! for which no room can be made ends alone.

use super::dead_letter::{self, Death};
use crate::engine::api::policy::values::Overflow;
use crate::engine::api::{Effects, PolicyField};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::{Store, is_derived};
use crate::types::EndReason;

/// How many jobs a step ends at most. A queue that was given less room than it needs gets there with the next jobs.
const MOST_AT_ONCE: usize = 1000;

/// Ends jobs until the others have room.
#[inline]
pub(crate) fn make_room(local: &mut Local, replicator: &mut Replicator, name: QueueId, out: &mut Effects) {
    if local.store.queues.queue(name).is_some_and(|queue| queue.has_excess()) {
        end_excess(local, replicator, name, out);
    }
}

#[cold]
fn end_excess(local: &mut Local, replicator: &mut Replicator, name: QueueId, out: &mut Effects) {
    let store = &mut local.store;
    store.update_policy_now(name);
    let misfits = store.queues.queue_mut(name).map_or(Vec::new(), |queue| queue.take_misfits(&store.jobs));
    let mut misfits = misfits.into_iter().map(|index| store.jobs[index].id).collect::<Vec<_>>().into_iter();
    for _ in 0..MOST_AT_ONCE + misfits.len() {
        let queue = local.store.queues.queue(name);
        let Some((next, overflow)) = queue.and_then(|queue| queue.excess(&local.store.jobs)) else { return };
        let index = misfits.find_map(|id| local.store.jobs.find(&id)).unwrap_or(next);
        if is_spared(&local.store, index) {
            return local.store.queues.open(name, local.store.now).tolerate_excess();
        }
        if overflow == Overflow::Dead
            && dead_letter::dead_letter(local, replicator, index, Death::NoRoom, out)
        {
            continue;
        }
        let id = local.store.jobs[index].id;
        replicator.end_by_id(local, id, EndReason::Dropped, out);
    }
}

/// Dead letters and status checks make room only under a limit that was set for their queue by name.
fn is_spared(store: &Store, index: JobIndex) -> bool {
    let job = &store.jobs[index];
    let is_own = |field| store.queues.policies.is_set_exactly(store.queues.name(job.queue), field);
    is_derived(store.jobs.extras(job)) && !is_own(PolicyField::MaxLength) && !is_own(PolicyField::MaxBytes)
}
