//! The end of a job as legacy nodes tell it: SETACK, with one bit for the reason. ENDED or CANCELLED may come ahead of it.

use super::super::Replicator;
use super::super::ends::receive::{self, Applied};
use super::super::ends::{bare_end, collect};
use crate::bus::Notice;
use crate::bus::internal::{End, Message};
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::replication::send;
use crate::engine::runtime::JobIndex;
use crate::engine::store::{JobFlags, Phase, Store, successor_of};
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

/// Tells these nodes that a job is over, and wants to hear that they know.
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
    if let Some(why @ (EndReason::Dropped | EndReason::Unanswered)) = job.end_reason() {
        send_reason(local, nodes, id, why, out);
    }
    send::send_notice_to_all(local, nodes, id, Notice::SetAck { nodes_known, digest, done }, out);
}

pub(in crate::engine::replication) fn send_reason(
    local: &mut Local,
    nodes: NodeSet,
    job: JobId,
    reason: EndReason,
    out: &mut Effects,
) {
    local.nodes.send_if_supported(nodes, &Message::Ended { job, reason }, out);
}

/// A worker has done an at-most-once job that this node does not know. Only SETACK says so.
pub(in crate::engine::replication) fn send_at_most_once_ack(
    local: &mut Local,
    nodes: NodeSet,
    id: JobId,
    out: &mut Effects,
) {
    let extended = nodes.intersection(local.nodes.extended());
    send::send_notice_to_all(
        local,
        extended,
        id,
        Notice::SetAck { nodes_known: 0, digest: 0, done: true },
        out,
    );
    send::send_notice_to_all(local, nodes.without(extended), id, Notice::DelJob, out);
}

/// A job is over of which this node has no record any more.
pub(in crate::engine::replication) fn send_end_of_removed_job(
    local: &mut Local,
    node: NodeIndex,
    id: JobId,
    out: &mut Effects,
) {
    send::send_notice(local, node, id, Notice::SetAck { nodes_known: 0, digest: 0, done: false }, out);
}

/// The most likely reason for a SETACK.
pub(crate) fn reason_of(store: &Store, id: &JobId, is_holder: bool, done: bool) -> Option<EndReason> {
    let job = store.jobs.by_id(id);
    let is_for_topic =
        job.is_some_and(|job| job.has_extras() && store.jobs.extras(job).get(TARGETS).is_some());
    let has_successor = |why| store.remembers(&successor_of(id, why));
    Some(match done {
        // A node that does not hold a job passes on any ACKJOB as done, which commits nothing.
        true if is_for_topic && (is_holder || job.is_some_and(|job| job.phase != Phase::Prepared)) => {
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
    /// ENDED.
    pub(super) fn reason_message(&mut self, local: &mut Local, id: JobId, why: EndReason, out: &mut Effects) {
        if why == EndReason::Acknowledged {
            return self.withdraw_dead_letter(local, &id, out);
        }
        if let Some(index) =
            local.store.jobs.find(&id).filter(|index| local.store.jobs[*index].phase != Phase::Replicating)
            && local.store.acknowledged_elsewhere(index, Some(why))
        {
            collect::collect_later(local, index);
        }
    }

    /// SETACK. RC1 tells no digest, only how many holders it knows: the one that knows most collects.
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
        if !is_holder || digest != 0 && local.nodes.extended().contains(sender) {
            receive::confirm(local, sender, index, digest, out);
        } else if local.store.jobs[index].holders().len() <= nodes_known {
            send::send_notice(local, sender, id, Notice::GotAck { known: true }, out);
        } else {
            collect::collect(local, index, out);
        }
    }
}
