//! Translates the end of a job for RC1 nodes.
//!
//! They send SETACK instead of END. It names no reason, so the receiver infers one.
//!
//! A job in a topic ends as `Distributed` when it fans out.

use super::super::Replicator;
use super::super::ends::receive::{self, Applied};
use super::super::ends::{bare_end, collect};
use crate::bus::{End, Notice};
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::replication::send;
use crate::engine::runtime::JobIndex;
use crate::engine::store::{JobFlags, Store, successor_of};
use crate::types::extras::TARGETS;
use crate::types::{Derivation, EndReason, JobId, NodeIndex, NodeSet};

/// The fields of a received SETACK.
pub(super) struct SetAck {
    /// How many holders the sender knows, or 0 if it does not hold the job.
    pub(super) nodes_known: u32,
    /// The digest of those holders, or 0 if the sender does not send one.
    pub(super) digest: u32,
    /// Whether a worker has completed the job, or the job has fanned out.
    pub(super) done: bool,
}

/// Sends SETACK to `nodes`, which confirm it with GOTACK.
pub(in crate::engine::replication) fn send_end(
    local: &mut Local,
    nodes: NodeSet,
    index: JobIndex,
    digest: u32,
    out: &mut Effects,
) {
    if nodes.is_empty() {
        return;
    }
    let job = &local.store.jobs[index];
    let (id, nodes_known, done) = (job.id, job.holders().len(), job.flags.contains(JobFlags::DONE));
    send::send_notice_to_all(local, nodes, id, Notice::SetAck { nodes_known, digest, done }, out);
}

/// Sends SETACK for an ended job of which this node no longer has a record.
pub(in crate::engine::replication) fn send_end_of_removed_job(
    local: &mut Local,
    node: NodeIndex,
    id: JobId,
    out: &mut Effects,
) {
    send::send_notice(local, node, id, Notice::SetAck { nodes_known: 0, digest: 0, done: false }, out);
}

/// Infers the most likely reason for a SETACK.
pub(crate) fn reason_of(store: &Store, id: &JobId, is_holder: bool, done: bool) -> Option<EndReason> {
    let job = store.jobs.by_id(id);
    let is_for_topic =
        job.is_some_and(|job| job.has_extras() && store.jobs.extras(job).get(TARGETS).is_some());
    let has_successor = |why| store.remembers(&successor_of(id, why));
    Some(match done {
        // For a topic job, `done` means that it has fanned out. But a node that does not hold a job passes on any
        // ACKJOB as done, which must not commit a prepared job.
        true if is_for_topic && (is_holder || job.is_some_and(|job| !job.phase.is_uncommitted())) => {
            EndReason::Distributed
        }
        true => EndReason::Acknowledged,
        false if store.tombstones.cancelled.contains(id, store.now) => EndReason::Cancelled,
        false if has_successor(Derivation::DeadLetter) => EndReason::Dead,
        false if has_successor(Derivation::Move) => EndReason::Moved,
        false => return None,
    })
}

impl Replicator {
    /// Handles SETACK. RC1 sends no digest, only the number of holders that it knows. The node that knows the most
    /// collects the confirmations.
    pub(super) fn set_ack(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        id: JobId,
        SetAck { nodes_known, digest, done }: SetAck,
        out: &mut Effects,
    ) {
        let is_holder = nodes_known > 0;
        let reason = reason_of(&local.store, &id, is_holder, done);
        // A holder that sends no digest gets a stand-in, so that it does not count as a node without a replica.
        let end = End {
            digest: digest.max(is_holder.into()),
            is_uncounted: done && !is_holder,
            ..bare_end(reason)
        };
        let Applied::Ended { index, is_news } = self.apply_end(local, sender, id, end, out) else { return };
        if is_news {
            collect::collect_later(local, index);
        }
        if !is_holder || digest != 0 && local.nodes.current_members().contains(sender) {
            // The numbers of holders need no comparison: the sender holds no replica, or has sent a digest.
            receive::confirm(local, sender, index, digest, out);
        } else if local.store.jobs[index].holders().len() <= nodes_known {
            send::send_notice(local, sender, id, Notice::GotAck { known: true }, out);
        } else {
            // This node knows more holders than the sender, so it collects the confirmations itself.
            collect::collect(local, index, out);
        }
    }
}
