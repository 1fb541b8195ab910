//! Each job has one owner, which alone queues, delivers and times it (docs/internals/protocol/jobs.md, "Ownership").
//!
//! This file spreads and merges ownership records. `transfer.rs` hands a job to another node, `bids.rs` takes one, and
//! `takeover.rs` decides when.

pub(super) mod bids;
#[cfg(test)]
mod model;
mod recheck;
pub(super) mod resign;
mod restored;
mod resume;
pub(crate) mod rules;
pub(super) mod takeover;
pub(crate) mod transfer;

use super::ends::collect;
use super::images::{ownership_of, queue_checksum, report_of};
use super::{Replicator, cancel, holders, legacy, repair};
use crate::bus::Counts;
use crate::bus::internal::{JobReport, Message};
use crate::engine::api::{Effects, Hold};
use crate::engine::local::Local;
use crate::engine::replication::send;
use crate::engine::runtime::{Event, JobIndex};
use crate::engine::store::{Change, Job, Phase, Store};
use crate::types::extras::{PROGRESS, QUEUE_CHECKSUM, TOKEN};
use crate::types::ownership::{Ownership, Stage, Version};
use crate::types::{JobId, NodeIndex, NodeSet, UnixMillis};
use bids::Approval;
use rules::{Merge, Role};

/// Tells those of these nodes that speak the protocol what this node knows of a job.
pub(crate) fn report(local: &mut Local, nodes: NodeSet, index: JobIndex) {
    let nodes = nodes.intersection(local.nodes.current());
    if !nodes.is_empty() {
        let report = issue_report(local, index);
        nodes.iter().for_each(|node| local.rt.outbox.report(node, report.clone()));
    }
}

/// The same for a node that has just spoken the protocol, whatever this node's link to it has heard so far.
fn report_back(local: &mut Local, node: NodeIndex, index: JobIndex) {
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
    let is_recent = |at: UnixMillis| store.now.since(at) < bids::BID_TIMEOUT;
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
pub(crate) fn report_no_replica(local: &mut Local, node: NodeIndex, id: JobId, out: &mut Effects) {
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

fn role(job: &Job, received: &Ownership, now: UnixMillis) -> Role {
    if job.is_owned() {
        // A takeover counts one attempt. Anything more means that the worker has given the job back, or has a successor.
        let outlasts = !matches!(received.stage, Stage::Leased | Stage::HandingOff)
            && received.nacks <= job.nacks()
            && received.additional_deliveries <= job.additional_deliveries().saturating_add(1);
        let is_undone = received.stage == Stage::Prepared && job.phase != Phase::Prepared;
        Role::Owner { defends: job.is_leased(now) && outlasts || is_undone }
    } else if job.has_announcing_owner() || job.is_at_most_once() {
        Role::Replica { contested: job.is_contested() && !job.is_at_most_once() }
    } else {
        Role::Timed { knows_owner: job.owner().is_some() }
    }
}

impl Replicator {
    /// STATE.
    pub(crate) fn state_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        jobs: &[JobReport],
        out: &mut Effects,
    ) {
        for received in jobs {
            let mut live = live_job(local, sender, received.job, out);
            if live.take_if(|index| local.store.is_purged(&local.store.jobs[*index])).is_some() {
                cancel::refuse_purged(local, sender, received.job, out);
            }
            let Some(index) = live else {
                let Ownership { version, stage, .. } = received.record;
                if version.owner == local.nodes.me()
                    && stage == Stage::Waiting
                    && local.store.has_ended(&received.job)
                {
                    local.store.emit(Event::TransferredJobEnded(received.job));
                }
                continue;
            };
            let (was_stub, was_owned) =
                (local.store.jobs[index].is_stub(), local.store.jobs[index].is_owned());
            let merged = self.merge_report(local, sender, index, received);
            let job = &local.store.jobs[index];
            let is_needless = job.is_at_most_once()
                && !job.is_owned()
                && !job.is_stub()
                && (was_owned || self.drain.has_waited_for_terms(local.store.now));
            if was_stub && merged == Merge::Follow || is_needless {
                local.store.drop_record(index);
            } else if is_in_other_queue(local, index, received) {
                self.yield_to_other_queue(local, sender, index, received, out);
            }
        }
    }

    /// The owner's queue counts. This node passes its report on to the holders that it knows, and drops its own replica.
    #[cold]
    fn yield_to_other_queue(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        index: JobIndex,
        received: &JobReport,
        out: &mut Effects,
    ) {
        let others = local.store.jobs[index].holders().intersection(local.nodes.current());
        others
            .without(NodeSet::only(sender))
            .iter()
            .for_each(|node| local.rt.outbox.report(node, received.clone()));
        send::flush_outbox(local, out);
        holders::give_up_replica(local, index, out);
        self.bids.settle(&mut local.store, &received.job);
    }

    /// Takes in what another node knows of a job that is not over here.
    pub(super) fn merge_report(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        index: JobIndex,
        received: &JobReport,
    ) -> Merge {
        let (me, record, job) = (local.nodes.me(), &received.record, &local.store.jobs[index]);
        if job.phase == Phase::Replicating {
            if ![me, Version::UNKNOWN_OWNER].contains(&record.version.owner) && !job.is_at_most_once() {
                local.store.jobs.contest(index);
            }
            return Merge::Ignore;
        }
        if record.stage == Stage::Prepared && job.stage() != Stage::Prepared && !job.is_owned() {
            return self.merge_uncommitted(local, sender, index, received);
        }
        let may_be_restored = [job.step(), record.version.step].contains(&Version::RESTORED_STEP);
        if may_be_restored && let Some(merged) = self.merge_restored(local, sender, index, received) {
            return merged;
        }
        let job = &local.store.jobs[index];
        let merged = rules::merge(
            me,
            role(job, record, local.store.now),
            &ownership_of(local, index).version,
            &record.version,
        );
        let confirmed = learn_holders(local, sender, index, received);
        let job = &local.store.jobs[index];
        let missed_commit = job.is_owned() && job.phase == Phase::Prepared && record.stage != Stage::Prepared;
        match merged {
            // A rival owner has committed the job, or this node before it lost records. No later term undoes that.
            Merge::Ignore | Merge::Correct | Merge::Reassert if missed_commit => {
                let term = rules::term_after_bid(record.version.term.max(job.term()));
                follow(local, index, received);
                local.store.assume_ownership(index, term, record.stage);
                local.store.announce(index, Counts::NONE);
            }
            Merge::Ignore => {}
            Merge::Correct => {
                merge_counters(&mut local.store, index, received);
                report_back(local, sender, index);
            }
            Merge::Reassert => local.store.reassert(index, rules::term_after_bid(record.version.term)),
            Merge::Doubt if local.store.jobs[index].is_at_most_once() => {}
            Merge::Doubt => {
                let job = &local.store.jobs[index];
                local.store.mark_ownership_uncertain(index, job.stage(), job.requeue_at());
                self.record_changed(local, sender, index);
            }
            Merge::Follow
                if record.version.owner == Version::UNKNOWN_OWNER && record.version.is_implied() => {}
            Merge::Follow => {
                follow(local, index, received);
                if record.version.owner == me && record.version.step == 0 && record.stage == Stage::Waiting {
                    // A transfer that needs a bid first. The coordinator has counted it against this node's demand.
                    note_arrival(&mut local.store, sender, index);
                }
                self.record_changed(local, sender, index);
            }
            Merge::Assume => {
                follow(local, index, received);
                let unconfirmed = local.store.jobs[index].holders().without(confirmed);
                local.store.jobs.reset_confirmation(index, unconfirmed);
                self.take_transfer(local, sender, index, record);
            }
        }
        merged
    }

    /// A record lacks the commit that this replica knows of. The replica keeps its stage, and tells the sender.
    #[cold]
    fn merge_uncommitted(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        index: JobIndex,
        received: &JobReport,
    ) -> Merge {
        let Ownership { stage, due, .. } = ownership_of(local, index);
        let amended = JobReport { record: Ownership { stage, due, ..received.record }, ..received.clone() };
        let merged = self.merge_report(local, sender, index, &amended);
        if matches!(merged, Merge::Follow | Merge::Assume) {
            report_back(local, sender, index);
        }
        merged
    }

    /// The owner has issued a term to this node.
    fn take_transfer(&mut self, local: &mut Local, sender: NodeIndex, index: JobIndex, record: &Ownership) {
        local.store.assume_ownership(index, record.version.term, record.stage);
        let job = &local.store.jobs[index];
        let id = job.id;
        if job.is_at_most_once() {
            // The sender drops its stub when it sees the first step of this term.
            local.store.jobs.remove_holders(index, NodeSet::only(sender));
            report_back(local, sender, index);
        } else if record.stage != Stage::Waiting {
            local.store.announce(index, Counts::NONE);
        }
        if local.store.jobs[index].phase == Phase::Queued {
            note_arrival(&mut local.store, sender, index);
        }
        repair::check_replicas(local, index);
        self.bids.settle(&mut local.store, &id);
    }

    /// A replica has a new record, so an open bid is out of date.
    fn record_changed(&mut self, local: &mut Local, sender: NodeIndex, index: JobIndex) {
        let job = &local.store.jobs[index];
        if self.bids.withdraw(&job.id)
            && let Some(owner) = job.owner().filter(|owner| *owner != sender)
        {
            // The reason for the bid may have been that this very owner lacks the job.
            report(local, NodeSet::only(owner), index);
        }
        self.watch(local, index);
    }

    /// A holder has dropped its replica without a successor. True if it was the owner: the job then waits for its retry time.
    pub(super) fn owner_has_deleted(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        index: JobIndex,
    ) -> bool {
        let job = &local.store.jobs[index];
        let was_owner = job.phase != Phase::Ended
            && job.owner() == Some(sender)
            && job.has_announcing_owner()
            && !job.is_at_most_once();
        if was_owner {
            local.store.follow_legacy(
                index,
                None,
                job.stage(),
                job.requeue_at().max(local.store.now + job.holder_timeout()),
            );
            self.watch(local, index);
        }
        was_owner
    }

    /// LACKJOBS: a node has no replica of a job.
    pub(crate) fn lack_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        id: JobId,
        out: &mut Effects,
    ) {
        let Some(index) = local.store.jobs.find_live(&id) else {
            return;
        };
        let job = &local.store.jobs[index];
        if job.phase == Phase::Replicating
            && self.pending.is_waited_for(index)
            && !job.replicas().confirmed().contains(sender)
        {
            return self.on_replica_refused(local, sender, index, out);
        }
        let is_owner = job.owner() == Some(sender);
        if job.is_at_most_once() && is_owner {
            // It may have delivered the job.
            return local.store.drop_record(index);
        }
        if is_owner && transfer::repeat_with_job(local, index, sender, out) {
            return;
        }
        local.store.jobs.reset_confirmation(index, NodeSet::only(sender));
        if is_owner
            && local.store.jobs[index].has_announcing_owner()
            && local.nodes.current().contains(sender)
        {
            local.store.jobs.forget_owner(index);
            self.watch(local, index);
        }
        repair::check_replicas(local, index);
        self.count_approval(local, index, sender, Approval::NoReplica);
    }
}

fn note_arrival(store: &mut Store, from: NodeIndex, index: JobIndex) {
    let job = &store.jobs[index];
    store.emit(Event::JobArrived { queue: job.queue, created: job.ctime.millis(), from });
}

/// Whether this node follows an owner that has the job in another queue.
fn is_in_other_queue(local: &Local, index: JobIndex, received: &JobReport) -> bool {
    received.extras.get(QUEUE_CHECKSUM).is_some_and(|theirs| {
        let job = &local.store.jobs[index];
        job.phase != Phase::Replicating
            && job.owner().is_some_and(|owner| owner != NodeIndex::MYSELF)
            && ownership_of(local, index).version == received.record.version
            && queue_checksum(&local.store, index).is_some_and(|own| own != theirs)
    })
}

fn follow(local: &mut Local, index: JobIndex, received: &JobReport) {
    local.follow(index, &received.record);
    if !received.extras.is_empty() || local.store.jobs[index].has_extras() {
        local.store.adopt_failures(index, &received.extras);
        local.store.set_progress(index, received.extras.get(PROGRESS).unwrap_or_default());
        if let Some(token) = received
            .extras
            .get(TOKEN)
            .filter(|_| received.extras.number(TOKEN) > local.store.jobs.extras_at(index).number(TOKEN))
        {
            local.store.jobs.set_extra(index, TOKEN, token);
        }
    }
}

/// The loser of a conflict between two owners may have counted more attempts than the winner.
fn merge_counters(store: &mut Store, index: JobIndex, received: &JobReport) {
    let (mut job, record) = (store.jobs.marks(index), &received.record);
    if job.stage() == Stage::Leased || record.stage == Stage::Prepared {
        return;
    }
    if record.nacks > job.nacks() || record.additional_deliveries > job.additional_deliveries() {
        let nacks = job.nacks().max(record.nacks);
        job.set_counters(nacks, job.additional_deliveries().max(record.additional_deliveries));
        store.journal.mark_changed(index, Change::Standing);
    }
    store.merge_failures(index, &received.extras);
}

/// Adds the holders that a report names. Returns those that it says have confirmed their replicas, and this node.
fn learn_holders(local: &mut Local, sender: NodeIndex, index: JobIndex, received: &JobReport) -> NodeSet {
    let (job, myself) = (&local.store.jobs[index], NodeSet::only(NodeIndex::MYSELF));
    if job.is_at_most_once() {
        return myself;
    }
    let (known, is_owned) = (job.holders(), job.is_owned());
    let confirmed = match received.holders.len() {
        0 if known.len() <= u32::from(job.replicate()) => known,
        0 => NodeSet::only(sender),
        len => local.rows_of(&received.holders[..len.min(received.confirmed.into())]),
    };
    let version = received.record.version;
    let owner = local.nodes.find_member(&version.owner).filter(|_| version.term > 0);
    let mut named = local.rows_of(&received.holders).union(owner.map_or(NodeSet::EMPTY, NodeSet::only));
    // The sender counts more holders than this node knows, and may be one of those.
    if received.holders.is_empty() && known.len() < u32::from(received.confirmed) {
        named = named.union(NodeSet::only(sender));
    }
    local.store.add_holders(index, named);
    if !is_owned {
        local.store.confirm_replicas(index, confirmed.without(known));
    }
    confirmed.union(myself)
}
