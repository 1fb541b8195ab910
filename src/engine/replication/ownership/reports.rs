//! Sends reports.

use super::super::ends::collect;
use super::super::images::{ownership_of, report_of};
use super::super::{legacy, send};
use super::bids::BID_TIMEOUT;
use crate::bus::Counts;
use crate::bus::internal::{JobReport, Message};
use crate::engine::api::{Effects, Hold};
use crate::engine::local::Local;
use crate::engine::runtime::JobIndex;
use crate::engine::store::Phase;
use crate::types::{JobId, NodeIndex, NodeSet, UnixMillis};

/// Tells those of these nodes that speak the protocol what this node knows of a job.
pub(crate) fn report(local: &mut Local, nodes: NodeSet, index: JobIndex) {
    let nodes = nodes.intersection(local.nodes.current());
    if !nodes.is_empty() {
        let report = issue_report(local, index);
        nodes.iter().for_each(|node| local.rt.outbox.report(node, report.clone()));
    }
}

/// The same for a node that has just spoken the protocol, whatever this node's link to it has heard so far.
pub(super) fn report_back(local: &mut Local, node: NodeIndex, index: JobIndex) {
    let report = issue_report(local, index);
    local.rt.outbox.report(node, report);
}

fn issue_report(local: &mut Local, index: JobIndex) -> JobReport {
    // Nobody would adopt an implied record.
    if local.store.jobs[index].is_owned() && ownership_of(local, index).version.is_implied() {
        local.store.next_step(index);
    }
    if local.store.jobs[index].is_at_most_once() {
        local.store.journal.hold_replies(Hold::Policy);
    }
    report_of(local, index)
}

/// Tells all holders of a change that this node has made as the owner.
pub(crate) fn announce(local: &mut Local, id: &JobId, counts: Counts, out: &mut Effects) {
    if let Some(index) = local.store.jobs.find_live(id) {
        let holders = local.store.jobs[index].holders();
        report(local, holders, index);
        legacy::announce(local, holders.intersection(local.nodes.legacy()), index, counts, out);
    }
}

/// This node is about to stop. Whatever it has not announced as leased, the other holders may deliver at once.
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
    // The other holders rely on this node for a job that it has just sent to a node which they do not know as a holder.
    let is_recent = |at: UnixMillis| store.now.since(at) < BID_TIMEOUT;
    let sent =
        store.jobs.iter().filter(|(_, job)| !job.is_owned() && job.transferred_at().is_some_and(is_recent));
    for index in sent.map(|(index, _)| index).collect::<Vec<_>>() {
        report(local, local.store.jobs[index].holders(), index);
    }
    send::flush_outbox(local, out);
    local.nodes.send_all(local.nodes.current(), &Message::Stopping, out);
}

/// The job that a node speaks of, unless it is over or not here. Then the node is told so.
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

/// Tells a node that a job is not here: it is over, or this node has no replica of it.
pub(in crate::engine::replication) fn report_no_replica(
    local: &mut Local,
    node: NodeIndex,
    id: JobId,
    out: &mut Effects,
) {
    if local.store.was_removed(&id) {
        return collect::answer_for_removed_job(local, node, id, out);
    }
    // That counts as consent to any bid, so a transfer that is still on its way here is void.
    local.store.tombstones.disowned.insert(id, local.store.now);
    if local.nodes.current().intersection(local.nodes.linked()).contains(node) {
        local.rt.outbox.report_missing(node, id);
    } else if legacy::send_no_replica(local, node, id, out) {
        return;
    }
    local.nodes.references.note_unanswered(NodeSet::only(node));
}
