//! Saves bandwidth by omitting a body that the receiver of a replica probably has. In place of the body, the replica names
//! a job that has the same one. There are two cases:
//!
//! - A holder only has to confirm its replica again. The replica then names its own job.
//! - A topic has fanned out into several bound jobs, which have the same body. The first replica that goes to a node has
//!   the body, and the later ones name that first job.
//!
//! A receiver that lacks the named job answers NEEDBODY, so a wrong guess costs only a round trip.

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
    // Bound jobs have derived IDs. So have jobs with a deduplication key, but one such ID can have different bodies.
    let may_share = job.id.may_be_derived() && extras.get(KEY).is_none();
    // Look for a job with the same body that was recently sent to this node.
    if may_share { local.rt.sent_bodies.carrier(job.body(), node, job.id) } else { None }
}

/// Sends NEEDBODY if the replica of an unknown job names a body that this node lacks. Returns whether it has sent that.
#[inline]
pub(in crate::engine::replication) fn request_if_missing(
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

/// Handles NEEDBODY by resending the replica of job `id`. The last replica named the job `lacking`, which `node` does not
/// have.
pub(crate) fn send_again(local: &mut Local, node: NodeIndex, id: JobId, lacking: JobId, out: &mut Effects) {
    let Some(index) = local.store.jobs.find(&id) else { return };
    let job = &local.store.jobs[index];
    if job.phase != Phase::Ended && !job.is_stub() && job.holders().contains(node) {
        local.rt.sent_bodies.forget(job.body(), node, lacking);
        local.store.jobs.reset_confirmation(index, NodeSet::only(node));
        replica_sender::resend_replica(local, index, node, out);
    }
}
