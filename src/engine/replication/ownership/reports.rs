//! Sends reports, and answers messages about jobs that are not live here.
//!
//! A report has this node's ownership record of a job, which names the owner and the job's stage (`mod.rs`). Reports
//! wait in the outbox, which sends many in one STATE.
//!
//! A job is *live* until it ends.

use super::super::ends::collect;
use super::super::{rc1, send};
use crate::bus::{Counts, JobReport, Message};
use crate::engine::api::{Effects, Hold};
use crate::engine::local::Local;
use crate::engine::replication::adding::images::{ownership_of, report_of};
use crate::engine::runtime::JobIndex;
use crate::engine::store::Phase;
use crate::engine::timeouts::BID_TIMEOUT;
use crate::types::{JobId, NodeIndex, NodeSet, UnixMillis};

/// Sends this node's report of a job to those of `nodes` that speak the ownership protocol.
pub(crate) fn report(local: &mut Local, nodes: NodeSet, index: JobIndex) {
    let nodes = nodes.intersection(local.nodes.current_members());
    if !nodes.is_empty() {
        let report = issue_report(local, index);
        nodes.iter().for_each(|node| local.rt.outbox.report(node, report.clone()));
    }
}

/// Sends a report to a node that has just used the ownership protocol, even if it has not yet announced that protocol
/// on this node's link to it.
pub(super) fn report_back(local: &mut Local, node: NodeIndex, index: JobIndex) {
    let report = issue_report(local, index);
    local.rt.outbox.report(node, report);
}

/// Returns a report for sending. The report of an at-most-once job must wait for the AOF, since it may transfer the
/// job.
fn issue_report(local: &mut Local, index: JobIndex) -> JobReport {
    // No receiver would adopt an implied record, so the owner advances its version first.
    if local.store.jobs[index].is_owned() && ownership_of(local, index).version.is_implied() {
        local.store.next_step(index);
    }
    if local.store.jobs[index].is_at_most_once() {
        local.store.journal.hold_replies(Hold::Policy);
    }
    report_of(local, index)
}

/// Notifies all holders of a change that this node has made as the owner.
pub(crate) fn announce(local: &mut Local, id: &JobId, counts: Counts, out: &mut Effects) {
    if let Some(index) = local.store.jobs.find_live(id) {
        let holders = local.store.jobs[index].holders();
        report(local, holders, index);
        rc1::announce(local, holders.intersection(local.nodes.rc1_members()), index, counts, out);
    }
}

/// Announces all leases and then STOPPING, before this node shuts down. The other holders may then deliver its other
/// jobs at once.
pub(crate) fn announce_stop(local: &mut Local, out: &mut Effects) {
    if local.nodes.is_alone() {
        return;
    }
    if local.store.jobs.count_in(Phase::Leased) > 0 {
        let leased = local.store.jobs.iter().filter(|(_, job)| job.is_leased(local.store.now));
        for id in leased.map(|(_, job)| job.id).collect::<Vec<_>>() {
            announce(local, &id, Counts::NONE, out);
        }
    }
    let store = &local.store;
    // The other holders are not notified of a transfer, and still rely on this node. They may not know the new owner as
    // a holder.
    let is_recent = |at: UnixMillis| store.now.since(at) < BID_TIMEOUT;
    let sent =
        store.jobs.iter().filter(|(_, job)| !job.is_owned() && job.transferred_at().is_some_and(is_recent));
    for index in sent.map(|(index, _)| index).collect::<Vec<_>>() {
        report(local, local.store.jobs[index].holders(), index);
    }
    send::flush_outbox(local, out);
    local.nodes.send_all(local.nodes.current_members(), &Message::Stopping, out);
}

/// Returns the job that a message from `sender` is about, if it is live here. Otherwise notifies the sender that the
/// job has ended, or that this node has no replica.
pub(crate) fn live_job(
    local: &mut Local,
    sender: NodeIndex,
    id: JobId,
    out: &mut Effects,
) -> Option<JobIndex> {
    match local.store.jobs.find(&id) {
        Some(index) if local.store.jobs[index].phase == Phase::Ended => {
            collect::send_end_to(local, sender, index, out)
        }
        Some(index) => return Some(index),
        None => report_no_replica(local, sender, id, out),
    }
    None
}

/// Notifies a node that this node has no replica of a job, or that the job has ended if it has a tombstone.
pub(in crate::engine::replication) fn report_no_replica(
    local: &mut Local,
    node: NodeIndex,
    id: JobId,
    out: &mut Effects,
) {
    if local.store.was_removed(&id) {
        return collect::answer_for_removed_job(local, node, id, out);
    }
    // The answer counts as consent to any bid, so a transfer that is still on its way here is void.
    local.store.tombstones.disowned.insert(id, local.store.now);
    if local.nodes.current_members().intersection(local.nodes.recipients()).contains(node) {
        local.rt.outbox.report_missing(node, id);
    } else if rc1::send_no_replica(local, node, id, out) {
        return;
    }
    // The answer is not confirmed and may be lost, so the next link asks again (`repair/recovery.rs`).
    local.nodes.references.note_unanswered(NodeSet::only(node));
}
