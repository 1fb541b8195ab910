//! Offers a new job to the idle workers of other nodes while it still waits for its replicas, which saves two hops.
//!
//! The job is *promised*: routing offers it at once, and defers the pull until the wait has ended
//! (`delivery/routing/reporting.rs`). `adding/replica_wait.rs` calls `promise` after it has sent the replicas, and
//! `settle_promise` when the wait for them ends.

use crate::bus::routing::{Availability, Supply};
use crate::engine::api::PauseState;
use crate::engine::local::Local;
use crate::engine::runtime::JobIndex;
use crate::engine::store::{JobFlags, Store};
use crate::types::NodeIndex;
use crate::types::after::is_awaiting;
use crate::types::extras::PRIORITY;

/// Promises a new job if it will be the only one in its queue, and no worker waits for it here.
pub(in crate::engine::replication) fn promise(local: &mut Local, index: JobIndex) {
    let Store { jobs, queues, agenda, now, .. } = &mut local.store;
    let job = &jobs[index];
    let (queue_id, created) = (job.queue, job.ctime);
    if job.is_at_most_once()
        || !job.delay().is_zero()
        || job.has_extras()
            && (is_awaiting(jobs.extras(job))
                || jobs.group_entry(index).is_some()
                || jobs.is_parked_job(index))
        || !job.holders().contains(NodeIndex::MYSELF)
    {
        return;
    }
    let queue = queues.open(queue_id, *now);
    if !queue.is_empty()
        || !queue.line.is_empty()
        || queue.policy().pause != PauseState::NONE
        || queue.traffic_mut(*now).watchers.promised.is_some()
    {
        return;
    }
    queue.traffic_mut(*now).watchers.promised = Some(Supply {
        availability: Availability::Ready,
        priority: jobs.extras(job).integer(PRIORITY).unwrap_or(0),
        oldest: created,
        next_created: created,
        jobs: 1,
        ..Supply::default()
    });
    jobs.marks(index).flags_mut().insert(JobFlags::OFFERED);
    agenda.mark_ready(queue_id);
}

/// Ends the promise of a job whose wait for replicas has ended, and has the queue's supply reviewed.
pub(in crate::engine::replication) fn settle_promise(store: &mut Store, index: JobIndex) {
    let mut job = store.jobs.marks(index);
    if job.flags.contains(JobFlags::OFFERED) {
        job.flags_mut().remove(JobFlags::OFFERED);
        let (queue_id, now) = (job.queue, store.now);
        store.queues.open(queue_id, now).traffic_mut(now).watchers.promised = None;
        store.agenda.mark_ready(queue_id);
    }
}
