//! Enforces a queue's overflow policy: drops or dead-letters jobs while the queue is over its capacity.
//!
//! Waiting workers are served first, so a job that is taken at once never counts as excess. With `overflow reject` no
//! job ends here, because admission refuses new jobs. Jobs that return from a worker or another node are always
//! accepted. A job for which no space can be made is dropped without displacing others.

use super::dead_letter::{self, DeadLetterReason};
use crate::engine::api::policy::values::Overflow;
use crate::engine::api::{Effects, PolicyField};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::{Store, is_derived};
use crate::types::EndReason;

/// The maximum number of jobs that one step ends. After its capacity was lowered, a queue shrinks further as new jobs
/// arrive.
const MAX_PER_CALL: usize = 1000;

/// Ends jobs until the queue is within its capacity.
#[inline]
pub(crate) fn enforce_capacity(
    local: &mut Local,
    replicator: &mut Replicator,
    queue_id: QueueId,
    out: &mut Effects,
) {
    if local.store.queues.queue(queue_id).is_some_and(|queue| queue.has_excess()) {
        end_excess(local, replicator, queue_id, out);
    }
}

/// Ends the jobs for which no space can be made (the misfits) first, and then those that the overflow policy selects.
#[cold]
fn end_excess(local: &mut Local, replicator: &mut Replicator, queue_id: QueueId, out: &mut Effects) {
    let store = &mut local.store;
    store.update_policy_now(queue_id);
    let misfits =
        store.queues.queue_mut(queue_id).map_or(Vec::new(), |queue| queue.take_unfitting(&store.jobs));
    let mut misfits = misfits.into_iter().map(|index| store.jobs[index].id).collect::<Vec<_>>().into_iter();
    for _ in 0..MAX_PER_CALL + misfits.len() {
        let queue = local.store.queues.queue(queue_id);
        let Some((next, overflow)) = queue.and_then(|queue| queue.excess(&local.store.jobs)) else { return };
        let index = misfits.find_map(|id| local.store.jobs.find(&id)).unwrap_or(next);
        if is_spared(&local.store, index) {
            return local.store.queues.open(queue_id, local.store.now).tolerate_excess();
        }
        if overflow == Overflow::Dead
            && dead_letter::dead_letter(local, replicator, index, DeadLetterReason::NoRoom, out)
        {
            continue;
        }
        let id = local.store.jobs[index].id;
        replicator.end_by_id(local, id, EndReason::Dropped, out);
    }
}

/// Whether a job is exempt from overflow. Dead letters and status checks are, unless a limit was set for their queue by
/// its exact name.
fn is_spared(store: &Store, index: JobIndex) -> bool {
    let job = &store.jobs[index];
    let has_own_limit = |field| store.queues.policies.is_set_exactly(store.queues.name(job.queue), field);
    is_derived(store.jobs.extras(job))
        && !has_own_limit(PolicyField::MaxLength)
        && !has_own_limit(PolicyField::MaxBytes)
}
