//! The capacity check for moved and replayed jobs. They wait at a full queue, so that they never make it drop
//! a job.
//!
//! A queue's `overflow` policy can drop jobs to make space for a new one. `admit` calls this check first for
//! a job from MOVE or REPLAY, whose task tries again after a refusal. If the destination is a topic, the
//! job will fan out to the bound queues, so those queues are checked instead.

use crate::engine::api::policy::values::Overflow;
use crate::engine::api::{AddJob, Refusal};
use crate::engine::replication::Replicator;
use crate::engine::runtime::{Event, QueueId};
use crate::engine::store::queue::capacity::Capacity;
use crate::engine::store::{Store, Usage};
use crate::types::extras::{Pairs, TARGETS};

/// The refusal of a job that exceeds a queue's whole capacity, so that waiting would not help.
pub(crate) const NEVER_FITS: Refusal = Refusal::QueueTooLong;

/// Refuses a job with a body of `bytes` if its queue, or a bound queue that gets it, would overflow on this node.
///
/// Returns true if any of these queues drops jobs when it is full. The job must then reserve its capacity,
/// and be queued on this node.
#[cold]
#[inline(never)]
pub(super) fn check_queue_capacity(
    store: &Store,
    replicator: &Replicator,
    job: &AddJob<'_>,
    bytes: u64,
) -> Result<bool, Refusal> {
    // Only a job for a topic has `TARGETS`, the list of its bound queues.
    let bound = job.extras.get(TARGETS);
    let own = bound.is_none().then_some(job.queue);
    let (mut is_limited, mut from_topic) = (false, None);
    for name in Pairs::new(bound.unwrap_or_default()).map(|(name, _)| name).chain(own) {
        let id = store.queues.find(name);
        let capacity = Capacity::of(&store.queues.policy_by_name(id, name));
        // Such a queue never drops a job.
        if capacity.overflow == Overflow::Reject {
            continue;
        }
        if capacity.is_exceeded(1, bytes) {
            return Err(NEVER_FITS);
        }
        is_limited = true;
        // Start from the topic's jobs that have not reached the bound queues yet. They are summed only once.
        let mut used = *from_topic.get_or_insert_with(|| {
            let topic = bound.and_then(|_| store.queues.find(job.queue));
            topic.map_or(Usage::default(), |topic| about_to_fan_out(store, replicator, topic))
        });
        if let Some(id) = id {
            used.gain(replicator.reserved_in(id));
            used.gain(store.outcomes.dependencies.reserved_in(id));
            let queue = store.queues.queue(id);
            used.gain(
                queue.map_or(Usage::default(), |queue| Usage {
                    jobs: queue.len() as u64,
                    bytes: queue.bytes(),
                }),
            );
        }
        if capacity.is_exceeded(used.jobs + 1, used.bytes + bytes) {
            return Err(Refusal::QueueFull);
        }
    }
    Ok(is_limited)
}

/// Sums the jobs of a topic that have reserved capacity and wait for replication, or that fan out at the end
/// of this step.
fn about_to_fan_out(store: &Store, replicator: &Replicator, topic: QueueId) -> Usage {
    let mut usage = replicator.reserved_in(topic);
    usage.gain(store.outcomes.dependencies.reserved_in(topic));
    for event in &store.agenda.events {
        if let Event::HeldJobDue(id) = event
            && let Some(index) = store.jobs.find(id).filter(|index| store.jobs[*index].queue == topic)
        {
            usage.add(&store.jobs[index]);
        }
    }
    usage
}
