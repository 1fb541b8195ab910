//! Another node says that a job is over.

use super::super::{Replicator, handoff};
use super::{NOT_A_HOLDER, collect};
use crate::bus::Notice;
use crate::bus::internal::{End, Message};
use crate::engine::api::{Effects, Hold, Outgoing, Refusal};
use crate::engine::local::Local;
use crate::engine::replication::outcome::known_end;
use crate::engine::replication::responsibility::is_counted_here;
use crate::engine::replication::send;
use crate::engine::runtime::{Event, JobIndex};
use crate::engine::store::{JobFlags, Phase, Store};
use crate::types::{EndReason, JobId, NodeId, NodeIndex, NodeSet};

/// Of two ends that holders have made at the same time, all nodes report the one that comes first here, or else their own.
const REASON_PRECEDENCE: [EndReason; 5] = [
    EndReason::Distributed,
    EndReason::Moved,
    EndReason::Acknowledged,
    EndReason::Dead,
    EndReason::Cancelled,
];

/// A job that may be over already ends again. True if that changes the reason which this node reports. Unless the end
/// `is_concurrent`, only the success of a worker whose job was given up does.
pub(super) fn revise(store: &mut Store, id: JobId, why: EndReason, is_concurrent: bool) -> bool {
    let Some(known) = known_end(store, &id) else { return false };
    let rank =
        |why| REASON_PRECEDENCE.iter().position(|ranked| *ranked == why).unwrap_or(REASON_PRECEDENCE.len());
    let is_better = if is_concurrent {
        rank(why) < rank(known)
    } else {
        (why, known) == (EndReason::Acknowledged, EndReason::Dead)
    };
    if is_better {
        store.revise_end(id, why);
    }
    is_better
}

/// Whether this node holds a topic's job for another owner than `sender`. It makes its replicas of the bound jobs only on a holder's
/// word, and must keep their source until then.
#[cold]
fn awaits_owner(local: &Local, sender: NodeIndex, id: &JobId) -> bool {
    let job = local.store.jobs.by_id(id);
    let owner = job.filter(|job| job.phase == Phase::AwaitingFanOut).and_then(|job| job.owner());
    owner.is_some_and(|owner| {
        ![sender, NodeIndex::MYSELF].contains(&owner)
            && local.nodes.members().intersection(local.nodes.alive()).contains(owner)
    })
}

/// Another holder has collected an end of its own, which may have reached the others before this node's fan-out did.
fn mark_fan_out_uncertain(local: &mut Local, index: JobIndex) {
    let job = &local.store.jobs[index];
    if job.end_reason() == Some(EndReason::Distributed) && job.owner() == Some(NodeIndex::MYSELF) {
        let (unconfirmed, created) = (job.holders().without(job.replicas().acknowledged()), job.ctime);
        for node in unconfirmed.intersection(local.nodes.current()).iter() {
            local.store.emit(Event::FanOutUnconfirmed { node, created });
        }
    }
}

/// What has come of an end.
pub(in crate::engine::replication) enum Applied {
    /// The job is over here too, and the sender awaits a confirmation.
    Ended { index: JobIndex, is_news: bool },
    /// The sender has its answer, or is to get none.
    Handled,
}

impl Replicator {
    /// END.
    pub(crate) fn end_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        id: JobId,
        end: End,
        out: &mut Effects,
    ) {
        if end.reason == Some(EndReason::Distributed)
            && end.digest == NOT_A_HOLDER
            && awaits_owner(local, sender, &id)
        {
            return;
        }
        let Applied::Ended { index, is_news } = self.apply_end(local, sender, id, end, out) else { return };
        if is_news {
            collect::collect_later(local, index);
        }
        match end.number {
            Some(number)
                if is_news && end.digest == collect::digest_of(local, local.store.jobs[index].holders()) =>
            {
                self.numbering.note_stored(local, sender, number, id, out)
            }
            _ => confirm(local, sender, index, end.digest, out),
        }
    }

    /// Ends a job on another node's word, in whichever protocol that came.
    pub(in crate::engine::replication) fn apply_end(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        id: JobId,
        end: End,
        out: &mut Effects,
    ) -> Applied {
        let (is_done, is_holder) = (end.reason == Some(EndReason::Acknowledged), end.digest != NOT_A_HOLDER);
        local.store.journal.hold_replies(Hold::Policy);
        if is_done {
            self.withdraw_dead_letter(local, &id, out);
        } else if end.reason == Some(EndReason::Cancelled) {
            self.note_cancelled(local, &id, out);
        }
        let found = local.store.jobs.find(&id);
        if let Some(why) =
            end.reason.filter(|_| found.is_none_or(|index| local.store.jobs[index].phase == Phase::Ended))
        {
            revise(&mut local.store, id, why, is_holder);
        }
        let Some(index) = found.filter(|index| !is_holder || !local.store.jobs[*index].is_ack_placeholder())
        else {
            // The sender knows the holders, and collects.
            found.into_iter().for_each(|placeholder| local.store.drop_record(placeholder));
            self.end_of_unknown(local, sender, id, end, out);
            return Applied::Handled;
        };
        if local.store.jobs[index].phase == Phase::Replicating {
            self.ended_while_replicating(local, index, is_done, out);
            if local.store.jobs.find(&id) != Some(index) {
                send::send_notice(local, sender, id, Notice::GotAck { known: true }, out);
                return Applied::Handled;
            }
        }

        if end.has_successor && handoff::keep_until_replaced(local, sender, index)
            || handoff::is_kept_for_another(local, sender, index, end.reason)
        {
            return Applied::Handled;
        }
        if let Some(why) = end.reason.filter(|_| end.is_uncounted && is_counted_here(local, index)) {
            local.store.count_end(index, why);
        }
        let is_news = local.store.acknowledged_elsewhere(index, end.reason);
        self.bids.settle(&mut local.store, &id);

        if is_holder {
            local.store.add_holders(index, NodeSet::only(sender));
        }
        Applied::Ended { index, is_news }
    }

    fn end_of_unknown(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        id: JobId,
        end: End,
        out: &mut Effects,
    ) {
        // A copy of it may still be on its way here.
        let reason = known_end(&local.store, &id).or(end.reason);
        local.store.note_removed(id, reason);
        if end.reason == Some(EndReason::Acknowledged) && !id.is_at_least_once() {
            handoff::refuse_late_dead_letter(local, &id);
        }
        if end.digest != NOT_A_HOLDER {
            self.name_possible_receivers(local, sender, id, out);
        }
        send::send_notice(local, sender, id, Notice::GotAck { known: false }, out);
    }

    /// DELJOB: the job is to be forgotten, whatever its state.
    pub(crate) fn del_job_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        id: JobId,
        out: &mut Effects,
    ) {
        let Some(index) = local.store.jobs.find(&id) else {
            return local.store.tombstones.removed.insert(id, local.store.now);
        };
        let job = &local.store.jobs[index];
        match job.phase {
            Phase::Replicating => {
                local.store.tombstones.removed.insert(id, local.store.now);
                return self.fail_replication(local, index, Refusal::GoneBeforeReplicated, out);
            }
            Phase::Ended => mark_fan_out_uncertain(local, index),
            // A client has ended it at a node that does not hold it.
            _ if local.store.tombstones.cancelled.contains(&id, local.store.now) => {
                local.store.record_outcome(index, EndReason::Cancelled)
            }
            _ if job.flags.contains(JobFlags::DELIVERED) => {
                local.store.record_outcome(index, EndReason::Acknowledged)
            }
            _ => {}
        }
        // A node that has taken the job over from the sender counts on this replica.
        let job = &local.store.jobs[index];
        let new_owner = job
            .owner()
            .filter(|owner| job.phase != Phase::Ended && ![sender, NodeIndex::MYSELF].contains(owner));
        local.store.remove_with_tombstone(index);
        self.bids.settle(&mut local.store, &id);
        if let Some(owner) = new_owner.filter(|owner| local.nodes.current().contains(*owner)) {
            local.nodes.references.note_unanswered(NodeSet::only(owner));
            local.rt.outbox.report_missing(owner, id);
        }
    }
}

/// Confirms one end. A sender whose digest differs is told the holders, since lists of equal length may differ.
pub(in crate::engine::replication) fn confirm(
    local: &mut Local,
    sender: NodeIndex,
    index: JobIndex,
    digest: u32,
    out: &mut Effects,
) {
    let job = &local.store.jobs[index];
    let (id, holders, is_ack_placeholder) = (job.id, job.holders(), job.is_ack_placeholder());
    if digest != NOT_A_HOLDER && digest != collect::digest_of(local, holders) {
        // On a new link that cannot be said yet. The sender repeats the end.
        if !local.nodes.extended().contains(sender) {
            return;
        }
        let nodes: Vec<NodeId> = holders.iter().map(|node| local.nodes.id(node)).collect();
        local.nodes.send(
            sender,
            Outgoing::Other(Box::new(Message::Holders { job: id, nodes: nodes.into() })),
            out,
        );
    }
    // A dummy of ours proves nothing: it must not make the sender stop looking.
    send::send_notice(local, sender, id, Notice::GotAck { known: !is_ack_placeholder }, out);
    // A sender that knows only of the end leaves the rest to this node.
    if digest == NOT_A_HOLDER && !is_ack_placeholder {
        local.store.jobs.confirm_end(index, NodeSet::only(sender));
        collect::collect(local, index, out);
    }
}
