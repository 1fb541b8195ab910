//! Saves bandwidth by omitting a body that the receiver of a replica probably has. The replica names a job with that
//! body instead.
//!
//! For a holder that only has to confirm its replica again, that is the job itself. Otherwise it is another job from
//! the same fan-out of a topic. A receiver that lacks the named job answers NEEDBODY, so a wrong guess costs only a
//! round trip.
//!
//! The bound jobs of a fan-out have the same body. Their IDs are derived from the ID of the topic's job.

use crate::bus::Message;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::replication::adding::replica_sender;
use crate::engine::runtime::JobIndex;
use crate::engine::store::Phase;
use crate::engine::store::memory::bodies::MIN_SHARED_LEN;
use crate::types::extras::{BATCH_PART, KEY};
use crate::types::{JobId, JobImage, NodeIndex, NodeSet};

/// Returns the job that a replica for `node` can name in place of its body, if any. `has_replica` says that the node
/// was sent the body before.
pub(in crate::engine::replication) fn choose(
    local: &mut Local,
    index: JobIndex,
    node: NodeIndex,
    has_replica: bool,
) -> Option<JobId> {
    let (job, extras) = (&local.store.jobs[index], local.store.jobs.extras_at(index));
    let is_large = job.body().len() >= MIN_SHARED_LEN || job.body().spilled().is_some();
    if !is_large || extras.get(BATCH_PART).is_some() || !local.nodes.current_members().contains(node) {
        return None;
    }
    if has_replica {
        return Some(job.id);
    }
    // The ID of a job with a deduplication key does not determine its body.
    let may_share = job.id.may_be_derived() && extras.get(KEY).is_none();
    // Look for a job with the same body that was recently sent to this node.
    may_share.then(|| local.rt.sent_bodies.carrier(job.body(), node, job.id))?
}

/// Whether the replica of an unknown job names a body that this node lacks. If so, sends NEEDBODY.
#[inline]
pub(in crate::engine::replication) fn is_unresolved(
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

/// Handles NEEDBODY from a node that has neither the job nor the job `lacking` that its replica named: resends the
/// replica.
pub(crate) fn send_again(local: &mut Local, node: NodeIndex, id: JobId, lacking: JobId, out: &mut Effects) {
    let Some(index) = local.store.jobs.find(&id) else { return };
    let job = &local.store.jobs[index];
    if job.phase != Phase::Ended && !job.is_stub() && job.holders().contains(node) {
        local.rt.sent_bodies.forget(job.body(), node, lacking);
        local.store.jobs.reset_confirmation(index, NodeSet::only(node));
        replica_sender::resend_replica(local, index, node, out);
    }
}
