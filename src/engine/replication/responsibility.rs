//! Which of the holders of a job acts for all.

use std::cmp::Ordering;

use crate::bus::compare_for_job;
use crate::engine::local::Local;
use crate::engine::runtime::JobIndex;
use crate::engine::store::{Job, JobFlags, Phase};
use crate::types::{JobId, NodeIndex, NodeSet};

/// Whether this node wins the comparison among the holders: one of them is to act.
pub(crate) fn is_first_of(local: &Local, holders: NodeSet, id: JobId) -> bool {
    let me = local.nodes.me();
    holders
        .iter()
        .filter(|node| *node != NodeIndex::MYSELF)
        .all(|node| compare_for_job(id, me, local.nodes.id(node)) == Ordering::Greater)
}

/// Whether this node does a task that one of the job's holders must do, if these other nodes could do it too.
pub(crate) fn acts_for_holders(local: &Local, job: &Job, others: NodeSet) -> bool {
    is_first_of(local, local.nodes.without_leaving(job.holders().intersection(others)), job.id)
}

/// Whether this node counts an end that all holders see, such as an expiry: the owner does, or else the holder that wins the
/// comparison. A job that may be delivered once, and was, has had all that it could get.
pub(crate) fn is_counted_here(local: &Local, index: JobIndex) -> bool {
    let job = &local.store.jobs[index];
    if job.is_at_most_once() {
        return job.is_owned() && !job.flags.contains(JobFlags::DELIVERED);
    }
    let (now, legacy) = (local.store.now, job.holders().intersection(local.nodes.legacy()));
    match job.owner() {
        // Legacy nodes go by the comparison alone.
        Some(NodeIndex::MYSELF) if legacy.is_empty() => true,
        Some(owner)
            if legacy.is_empty() && job.has_announcing_owner() && !local.nodes.is_gone(owner, now) =>
        {
            false
        }
        _ => {
            let lacking = match job.phase {
                Phase::Ended => NodeSet::EMPTY,
                _ => job.holders().without(job.replicas().confirmed()),
            };
            acts_for_holders(local, job, local.nodes.alive().without(lacking))
        }
    }
}
