//! Selects the one holder of a job that performs a task for all of them, such as counting the job's expiry.
//!
//! Holders are ranked by comparing their IDs with the job's ID, as Disque 1.0-rc1 does, so they agree without
//! exchanging messages.

use std::cmp::Ordering;

use crate::bus::compare_for_job;
use crate::engine::local::Local;
use crate::engine::runtime::JobIndex;
use crate::engine::store::{Job, JobFlags, Phase};
use crate::types::{JobId, NodeIndex, NodeSet};

/// Whether this node ranks above every other node in `holders` for this job.
pub(crate) fn is_first_of(local: &Local, holders: NodeSet, id: JobId) -> bool {
    let me = local.nodes.me();
    holders
        .iter()
        .filter(|node| *node != NodeIndex::MYSELF)
        .all(|node| compare_for_job(id, me, local.nodes.id(node)) == Ordering::Greater)
}

/// Whether this node performs a task that one holder must do, given that the holders among `others` could do it too.
/// Nodes that are leaving are not considered.
pub(crate) fn acts_for_holders(local: &Local, job: &Job, others: NodeSet) -> bool {
    is_first_of(local, job.holders().intersection(others).without(local.nodes.departing_holders()), job.id)
}

/// Whether this node counts an end that all holders see, such as an expiry. The owner counts it, or else the holder of
/// the highest rank. An at-most-once job that was delivered is not counted, since it has had its only delivery.
pub(crate) fn is_counted_here(local: &Local, index: JobIndex) -> bool {
    let job = &local.store.jobs[index];
    if job.is_at_most_once() {
        return job.is_owned() && !job.flags.contains(JobFlags::DELIVERED);
    }
    let (now, rc1) = (local.store.now, job.holders().intersection(local.nodes.rc1_members()));
    match job.owner() {
        // RC1 nodes know no owners, so with one among the holders only the rank decides.
        Some(NodeIndex::MYSELF) if rc1.is_empty() => true,
        // Another node owns the job and is running, so that node counts the end.
        Some(owner)
            if rc1.is_empty() && job.has_announcing_owner() && !local.nodes.is_lost_owner(owner, now) =>
        {
            false
        }
        _ => {
            // A holder that has not confirmed its replica may not have the job, and so cannot be relied on to
            // count.
            let lacking = match job.phase {
                Phase::Ended => NodeSet::EMPTY,
                _ => job.holders().without(job.replicas().confirmed()),
            };
            acts_for_holders(local, job, local.nodes.possible_holders().without(lacking))
        }
    }
}
