//! A replica leaves out a body that its receiver probably has, and names the job that has it.
//!
//! That is the job itself for a holder that is to confirm again, or another job of the same fan-out. A receiver without that job
//! answers NEEDBODY, so a wrong guess costs a round trip and nothing else.

use super::replica_sender;
use crate::bus::Features;
use crate::bus::internal::Message;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::runtime::JobIndex;
use crate::engine::store::Phase;
use crate::engine::store::memory::bodies::MIN_SHARED_LEN;
use crate::types::extras::{BATCH_PART, KEY};
use crate::types::{JobId, JobImage, NodeIndex, NodeSet};

/// The job that a replica for this node can name in place of its body. `has_replica`: the node has confirmed one.
pub(super) fn choose(
    local: &mut Local,
    index: JobIndex,
    node: NodeIndex,
    has_replica: bool,
) -> Option<JobId> {
    let (job, extras) = (&local.store.jobs[index], local.store.jobs.extras_at(index));
    let is_large = job.body().len() >= MIN_SHARED_LEN || job.body().spilled().is_some();
    if !is_large
        || extras.get(BATCH_PART).is_some()
        || !local.nodes.members_with(Features::BODY_REFERENCES).contains(node)
    {
        return None;
    }
    if has_replica {
        return Some(job.id);
    }
    // The ID of a job with a key does not determine its body.
    let may_share = job.id.may_be_derived() && extras.get(KEY).is_none();
    may_share.then(|| local.rt.sent_bodies.carrier(job.body(), node, job.id))?
}

/// Whether a replica of a job that is new here names a body that is not here. If so, its sender is told.
#[inline]
pub(super) fn is_unresolved(
    local: &mut Local,
    sender: NodeIndex,
    image: &JobImage<'_>,
    out: &mut Effects,
) -> bool {
    let Some(named) = image.extras.body_reference() else { return false };
    let is_missing = local.store.referenced_body(named).is_none();
    if is_missing {
        let message = Message::NeedBody { job: image.id, lacking: Some(named.job) };
        local.nodes.send_if_supported(NodeSet::only(sender), &message, out);
    }
    is_missing
}

/// NEEDBODY from a node that has neither the job, nor the one that its replica has named.
pub(crate) fn send_again(local: &mut Local, node: NodeIndex, id: JobId, lacking: JobId, out: &mut Effects) {
    let Some(index) = local.store.jobs.find(&id) else { return };
    let job = &local.store.jobs[index];
    if job.phase != Phase::Ended && !job.is_stub() && job.holders().contains(node) {
        local.rt.sent_bodies.forget(job.body(), node, lacking);
        local.store.jobs.reset_confirmation(index, NodeSet::only(node));
        replica_sender::resend_replica(local, index, node, out);
    }
}
