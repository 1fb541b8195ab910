//! Handles END and DELJOB, by which another node reports that a job has ended or is to be removed.
//!
//! `rules.rs` has the decisions. A topic job ends as `Distributed` when it fans out.

use super::super::{Replicator, handoff};
use super::outcome::known_end;
use super::responsibility::is_counted_here;
use super::rules::{self, Confirmation, IncomingEnd, OnEnd, SecondEnd, StoredEnd};
use super::{NOT_A_HOLDER, collect};
use crate::bus::{End, Message, Notice};
use crate::engine::api::{Effects, Hold, Outgoing, Refusal};
use crate::engine::local::Local;
use crate::engine::replication::send;
use crate::engine::runtime::{Event, JobIndex};
use crate::engine::store::{JobFlags, Phase, Store};
use crate::types::{EndReason, JobId, NodeId, NodeIndex, NodeSet};

/// The result of applying another node's end.
pub(in crate::engine::replication) enum Applied {
    /// The job has ended here too, and the caller must confirm that. `is_news` says that it was live until now.
    Ended { index: JobIndex, is_news: bool },
    /// The sender has been answered, or must get no answer.
    Handled,
}

impl Replicator {
    /// Handles END: ends the job, and confirms that. The confirmation is part of a range if the END is numbered, is
    /// news, and lists the same holders as this node.
    pub(crate) fn end_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        id: JobId,
        end: End,
        out: &mut Effects,
    ) {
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

    /// Applies an end that another node reports, by END or by an RC1 node's SETACK.
    pub(in crate::engine::replication) fn apply_end(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        id: JobId,
        end: End,
        out: &mut Effects,
    ) -> Applied {
        let is_acknowledged = end.reason == Some(EndReason::Acknowledged);
        let sender_is_holder = end.digest != NOT_A_HOLDER;
        // Do not confirm the end before it is as durable as the AOF policy requires.
        local.store.journal.hold_replies(Hold::Policy);
        if is_acknowledged {
            self.withdraw_dead_letter(local, &id, out);
        } else if end.reason == Some(EndReason::Cancelled) {
            self.note_cancelled(local, &id, out);
        }
        let Some(index) = local.store.jobs.find(&id) else {
            compare_reasons(&mut local.store, id, end.reason, sender_is_holder);
            self.end_of_unknown(local, sender, id, end, out);
            return Applied::Handled;
        };
        let job = &local.store.jobs[index];
        match rules::on_end(IncomingEnd {
            phase: job.phase,
            is_placeholder: job.is_ack_placeholder(),
            sender_is_holder,
        }) {
            OnEnd::End => {}
            OnEnd::CompareReasons => compare_reasons(&mut local.store, id, end.reason, sender_is_holder),
            OnEnd::DropPlaceholder => {
                compare_reasons(&mut local.store, id, end.reason, sender_is_holder);
                local.store.drop_record(index);
                self.end_of_unknown(local, sender, id, end, out);
                return Applied::Handled;
            }
            OnEnd::AnswerProducerFirst => {
                self.ended_while_replicating(local, index, is_acknowledged, out);
                // A node that was to keep no replica has given the job away.
                if local.store.jobs.find(&id) != Some(index) {
                    send::send_notice(local, sender, id, Notice::GotAck { known: true }, out);
                    return Applied::Handled;
                }
            }
        }

        // A job that was dead-lettered or moved stays, unconfirmed, for as long as this node lacks the job that replaces it.
        let lacks_successor = end.has_successor && handoff::keep_until_replaced(local, sender, index, out);
        if lacks_successor || handoff::is_kept_for_another(local, sender, index, end.reason) {
            return Applied::Handled;
        }
        // The sender has not counted this end in its statistics, so one of the holders does.
        if let Some(why) = end.reason.filter(|_| end.is_uncounted && is_counted_here(local, index)) {
            local.store.count_end(index, why);
        }
        let is_news = local.store.acknowledged_elsewhere(index, end.reason);
        self.bids.settle(&mut local.store, &id);
        if sender_is_holder {
            local.store.add_holders(index, NodeSet::only(sender));
        }
        Applied::Ended { index, is_news }
    }

    /// Answers the end of a job that this node does not hold.
    fn end_of_unknown(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        id: JobId,
        end: End,
        out: &mut Effects,
    ) {
        // Leave a tombstone, because a replica may still be on its way here. A leaving node refuses that anyway, and must
        // not report the end of a source to holders that lack its successor.
        let leaves_tombstone = !end.has_successor || !local.nodes.is_leaving();
        if leaves_tombstone {
            let reason = known_end(&local.store, &id).or(end.reason);
            local.store.note_removed(id, reason);
        }
        if end.reason == Some(EndReason::Acknowledged) && !id.is_at_least_once() {
            handoff::refuse_late_dead_letter(local, &id);
        }
        if end.digest != NOT_A_HOLDER {
            self.name_possible_receivers(local, sender, id, out);
        }
        send::send_notice(local, sender, id, Notice::GotAck { known: false }, out);
    }

    /// Handles DELJOB: removes the job, in whatever phase it is.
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
        match local.store.jobs[index].phase {
            Phase::Replicating => {
                local.store.tombstones.removed.insert(id, local.store.now);
                return self.fail_replication(local, index, Refusal::GoneBeforeReplicated, out);
            }
            Phase::Ended => mark_fan_out_uncertain(local, index),
            _ => record_implied_outcome(&mut local.store, index),
        }
        // A node that has taken the job over from the sender counts on this replica, so it must be notified.
        let job = &local.store.jobs[index];
        let new_owner = job
            .owner()
            .filter(|owner| job.phase != Phase::Ended && ![sender, NodeIndex::MYSELF].contains(owner));
        local.store.remove_with_tombstone(index);
        self.bids.settle(&mut local.store, &id);
        if let Some(owner) = new_owner.filter(|owner| local.nodes.current_members().contains(*owner)) {
            local.nodes.references.note_unanswered(NodeSet::only(owner));
            local.rt.outbox.report_missing(owner, id);
        }
    }
}

/// Confirms one END with GOTACK. `digest` is the sender's digest of the holders.
///
/// Digests are compared, and not lengths as in RC1, because lists of equal length may name different nodes.
pub(in crate::engine::replication) fn confirm(
    local: &mut Local,
    sender: NodeIndex,
    index: JobIndex,
    digest: u32,
    out: &mut Effects,
) {
    debug_assert_eq!(local.store.jobs[index].phase, Phase::Ended);
    let job = &local.store.jobs[index];
    let (id, holders, is_placeholder) = (job.id, job.holders(), job.is_ack_placeholder());
    let sender_is_holder = digest != NOT_A_HOLDER;
    // A placeholder is no replica, so it must not make the sender stop looking for one.
    let got_ack = Notice::GotAck { known: !is_placeholder };
    match rules::confirmation(StoredEnd {
        sender_is_holder,
        holders_differ: sender_is_holder && digest != collect::digest_of(local, holders),
        can_send_holders: local.nodes.current_members().contains(sender),
        is_placeholder,
    }) {
        Confirmation::Plain => send::send_notice(local, sender, id, got_ack, out),
        Confirmation::WithHolders => {
            let nodes: Vec<NodeId> = holders.iter().map(|node| local.nodes.id(node)).collect();
            let message = Message::Holders { job: id, nodes: nodes.into() };
            local.nodes.send(sender, Outgoing::Other(Box::new(message)), out);
            send::send_notice(local, sender, id, got_ack, out);
        }
        Confirmation::AndCollect => {
            send::send_notice(local, sender, id, got_ack, out);
            // A former holder must confirm too. Its END has not waited for its AOF, which may still have the job.
            local.store.jobs.confirm_end(index, NodeSet::only(sender).without(holders));
            collect::collect(local, index, out);
        }
        Confirmation::Withheld => {}
    }
}

/// Handles a second end of a job, if this node knows of a first. Returns whether the reported reason has changed.
pub(super) fn revise_reason(store: &mut Store, id: JobId, why: EndReason, second: SecondEnd) -> bool {
    let is_replaced = known_end(store, &id).is_some_and(|known| rules::replaces_reason(known, why, second));
    if is_replaced {
        store.revise_end(id, why);
    }
    is_replaced
}

/// Revises the reason of a job that has ended here, by the reason in an END. A sender that does not hold the job only
/// passes on a client's command.
fn compare_reasons(store: &mut Store, id: JobId, received: Option<EndReason>, sender_is_holder: bool) {
    if let Some(why) = received {
        revise_reason(
            store,
            id,
            why,
            if sender_is_holder { SecondEnd::Concurrent } else { SecondEnd::Later },
        );
    }
}

/// Records the outcome of a live job that DELJOB removes. A client has ended it at a node that does not hold it, and
/// DELJOB carries no reason.
fn record_implied_outcome(store: &mut Store, index: JobIndex) {
    let job = &store.jobs[index];
    if store.tombstones.cancelled.contains(&job.id, store.now) {
        store.record_outcome(index, EndReason::Cancelled);
    } else if job.flags.contains(JobFlags::DELIVERED) {
        store.record_outcome(index, EndReason::Acknowledged);
    }
}

/// Has this node's fan-out verified with the holders that have not confirmed it. Another holder has collected a
/// different end of the topic job, which may have reached them first.
fn mark_fan_out_uncertain(local: &mut Local, index: JobIndex) {
    let job = &local.store.jobs[index];
    if job.end_reason() == Some(EndReason::Distributed) && job.owner() == Some(NodeIndex::MYSELF) {
        let (unconfirmed, created) = (job.holders().without(job.replicas().acknowledged()), job.ctime);
        for node in unconfirmed.intersection(local.nodes.current_members()).iter() {
            local.store.emit(Event::FanOutUnconfirmed { node, created });
        }
    }
}
