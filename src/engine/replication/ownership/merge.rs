//! Merges another node's report into this node's ownership record. `mod.rs` defines reports, records and terms.
//!
//! For each job in a STATE message, this node:
//!
//! 1. compares the two versions with [`rules::merge`], which returns a decision;
//! 2. adds the holders that the report names;
//! 3. applies the decision: it adopts the record, takes the job, or answers with its own record;
//! 4. drops its replica if that has become useless.
//!
//! Versions do not settle everything. A commit of a prepared job is never undone, even by a higher version. And two sides
//! of a network partition may have put the same job into different queues.

use super::super::{Replicator, repair, send};
use super::reports::{live_job, report, report_back};
use super::rules::{self, Merge, Role};
use crate::bus::{Counts, JobReport};
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::replication::adding::holders;
use crate::engine::replication::adding::images::{ownership_of, queue_checksum};
use crate::engine::replication::ends::cancel;
use crate::engine::runtime::{Event, JobIndex};
use crate::engine::store::{Change, Job, Phase, Store};
use crate::types::extras::{AFTER, COMMITTED, PROGRESS, QUEUE_CHECKSUM, TOKEN};
use crate::types::ownership::{Ownership, Stage, Version};
use crate::types::{NodeIndex, NodeSet, UnixMillis};

impl Replicator {
    /// Handles STATE, which has the reports of one or more jobs.
    pub(crate) fn state_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        jobs: &[JobReport],
        out: &mut Effects,
    ) {
        for received in jobs {
            let mut live = live_job(local, sender, received.job, out);
            // A job that a purge covers is refused, and from here on treated as not live.
            if live.take_if(|index| local.store.is_purged(&local.store.jobs[*index])).is_some() {
                cancel::refuse_purged(local, sender, received.job, out);
            }
            match live {
                Some(index) => self.merge_and_prune(local, sender, index, received, out),
                None => note_transfer_of_ended_job(local, sender, received),
            }
        }
    }

    /// Merges the report of a live job, and then drops this node's record of the job if it is no longer needed.
    fn merge_and_prune(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        index: JobIndex,
        received: &JobReport,
        out: &mut Effects,
    ) {
        let job = &local.store.jobs[index];
        let (was_stub, was_owned) = (job.is_stub(), job.is_owned());
        let merged = self.merge_report(local, sender, index, received);
        let job = &local.store.jobs[index];
        // A stub is what remains of an at-most-once job during its transfer. A newer record shows that the job has arrived.
        let is_finished_stub = was_stub && merged == Merge::Follow;
        // An at-most-once job is never taken over, so a replica serves only to receive a transfer. None will come if this
        // node has just lost the job, or if it is leaving and has waited long enough.
        let is_useless_replica = job.is_at_most_once()
            && !job.is_owned()
            && !job.is_stub()
            && (was_owned || self.drain.has_waited_for_terms(local.store.now));
        if is_finished_stub || is_useless_replica {
            local.store.drop_record(index);
        } else if is_in_other_queue(local, index, received) {
            self.yield_to_other_queue(local, sender, index, received, out);
        }
    }

    /// Drops a replica because its owner has the job in another queue. First passes the owner's report on to the holders
    /// that this node knows.
    #[cold]
    fn yield_to_other_queue(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        index: JobIndex,
        received: &JobReport,
        out: &mut Effects,
    ) {
        let others = local.store.jobs[index].holders().intersection(local.nodes.current_members());
        others
            .without(NodeSet::only(sender))
            .iter()
            .for_each(|node| local.rt.outbox.report(node, received.clone()));
        send::flush_outbox(local, out);
        holders::give_up_replica(local, index, out);
        self.bids.settle(&mut local.store, &received.job);
    }

    /// Merges another node's report of a job that is live here. Returns the decision that it applied.
    pub(in crate::engine::replication) fn merge_report(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        index: JobIndex,
        received: &JobReport,
    ) -> Merge {
        debug_assert_ne!(local.store.jobs[index].phase, Phase::Ended);
        let (me, record, job) = (local.nodes.me(), &received.record, &local.store.jobs[index]);
        // This node is still adding the job. If the report names another owner, remember to bid once the add is complete.
        if job.phase == Phase::Replicating {
            let has_rival = record.version.owner != me && record.version.owner != Version::UNKNOWN_OWNER;
            if has_rival && !job.is_at_most_once() {
                local.store.jobs.contest(index);
            }
            return Merge::Ignore;
        }
        if record.stage == Stage::Prepared && job.stage() != Stage::Prepared && !job.is_owned() {
            return self.merge_uncommitted(local, sender, index, received);
        }
        if record.stage == Stage::Prepared {
            merge_commit_of_waiting_job(local, sender, index, received);
        }
        let job = &local.store.jobs[index];
        // After a power loss, a node may have restored an outdated record, so its version cannot be trusted (`restored.rs`).
        let may_be_restored = [job.step(), record.version.step].contains(&Version::RESTORED_STEP);
        if may_be_restored && let Some(merged) = self.merge_restored(local, sender, index, received) {
            return merged;
        }
        let role = role(&local.store.jobs[index], record, local.store.now);
        let merged = rules::merge(me, role, &ownership_of(local, index).version, &record.version);
        self.apply_merge(local, sender, index, received, merged);
        merged
    }

    /// Adds the holders of a report, and carries out the decision `merged`.
    fn apply_merge(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        index: JobIndex,
        received: &JobReport,
        merged: Merge,
    ) {
        let confirmed = merge_holders(local, sender, index, received);
        let (record, job) = (&received.record, &local.store.jobs[index]);
        let missed_commit = job.is_owned() && job.phase.is_uncommitted() && record.stage != Stage::Prepared;
        match merged {
            // This node keeps its prepared job, but the report shows that the job has been committed.
            Merge::Ignore | Merge::Correct | Merge::Reassert if missed_commit => {
                adopt_commit(local, index, received)
            }
            Merge::Ignore => {}
            Merge::Correct => {
                merge_counters(&mut local.store, index, received);
                report_back(local, sender, index);
            }
            Merge::Reassert => local.store.reassert(index, rules::term_after_bid(record.version.term)),
            // Doubt leads to a bid, and nobody bids for an at-most-once job.
            Merge::Doubt if local.store.jobs[index].is_at_most_once() => {}
            Merge::Doubt => {
                let job = &local.store.jobs[index];
                local.store.mark_ownership_uncertain(index, job.stage(), job.requeue_at());
                self.record_changed(local, sender, index);
            }
            // A record that no owner has issued, and that names none, says nothing new.
            Merge::Follow
                if record.version.owner == Version::UNKNOWN_OWNER && record.version.is_implied() => {}
            Merge::Follow => {
                follow(local, index, received);
                self.record_changed(local, sender, index);
            }
            Merge::Assume => {
                follow(local, index, received);
                let unconfirmed = local.store.jobs[index].holders().without(confirmed);
                local.store.jobs.reset_confirmation(index, unconfirmed);
                self.take_transfer(local, sender, index, record);
            }
        }
    }

    /// Merges a report in which a job is still prepared, although this replica knows that it is committed. The replica keeps
    /// its stage, and notifies the sender.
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

    /// Makes this node the owner, in the term that the former owner has issued to it.
    fn take_transfer(&mut self, local: &mut Local, sender: NodeIndex, index: JobIndex, record: &Ownership) {
        debug_assert_eq!(record.version.owner, local.nodes.me());
        local.store.assume_ownership(index, record.version.term, record.stage);
        let job = &local.store.jobs[index];
        let id = job.id;
        if job.is_at_most_once() {
            // Replicas from earlier terms may still be under way. A tombstone makes this node refuse them
            // (`replica_receiver::is_outdated`), so that the job is not delivered twice.
            if local.nodes.rc1_members().is_empty() {
                let (ctime, limit, now) = (job.ctime, local.store.memory.limit, local.store.now);
                local.store.tombstones.insert_terms_before(id, ctime, record.version.term, limit, now);
            }
            // Confirm the transfer, so that the sender drops its stub.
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

    /// Withdraws any bid for a replica whose record has changed, and plans the next bid by the new record.
    pub(super) fn record_changed(&mut self, local: &mut Local, sender: NodeIndex, index: JobIndex) {
        let job = &local.store.jobs[index];
        if self.bids.withdraw(&job.id)
            && let Some(owner) = job.owner().filter(|owner| *owner != sender)
        {
            // This node may have bid because the owner said that it lacks the job. Send the owner a report. If the owner
            // still lacks the job, it says so again, and this node bids again.
            report(local, NodeSet::only(owner), index);
        }
        self.watch(local, index);
    }
}

/// Tells routing if a report transfers a job to this node's queue although the job has ended here.
fn note_transfer_of_ended_job(local: &mut Local, sender: NodeIndex, received: &JobReport) {
    let Ownership { version, stage, .. } = received.record;
    if version.owner == local.nodes.me() && stage == Stage::Waiting && local.store.has_ended(&received.job) {
        local.store.emit(Event::TransferredJobEnded { job: received.job, from: sender });
    }
}

/// Returns this node's role in a job, for merging the record `received`.
fn role(job: &Job, received: &Ownership, now: UnixMillis) -> Role {
    if job.is_owned() {
        // A rival may have taken the job over while our worker still runs it. Our lease prevails, unless the rival has
        // delivered the job too, or has seen it fail. The takeover itself counts one additional delivery, so allow that.
        let lease_prevails = !matches!(received.stage, Stage::Leased | Stage::HandingOff)
            && received.nacks <= job.nacks()
            && received.additional_deliveries <= job.additional_deliveries().saturating_add(1);
        let undoes_commit = received.stage == Stage::Prepared && !job.phase.is_uncommitted();
        Role::Owner { defends: (job.is_leased(now) && lease_prevails) || undoes_commit }
    } else if job.has_announcing_owner() || job.is_at_most_once() {
        Role::Replica { contested: job.is_contested() && !job.is_at_most_once() }
    } else {
        Role::Timed { knows_owner: job.owner().is_some() }
    }
}

/// Passes on the commit of a prepared job with members, in either direction. The stage does not show it, since the job still waits.
fn merge_commit_of_waiting_job(local: &mut Local, sender: NodeIndex, index: JobIndex, received: &JobReport) {
    let extras = local.store.jobs.extras_at(index);
    match [extras.get(AFTER), extras.get(COMMITTED), received.extras.get(COMMITTED)] {
        [Some(_), None, Some(_)] if local.store.jobs[index].phase == Phase::Prepared => {
            local.store.commit_and_await(index)
        }
        [Some(_), Some(_), None] => report_back(local, sender, index),
        _ => {}
    }
}

/// Commits a prepared job that this node owns, because the report shows a commit: by a rival owner, or by this node before
/// it lost records. This node keeps the job, in a term above both records, so that neither can undo the commit.
fn adopt_commit(local: &mut Local, index: JobIndex, received: &JobReport) {
    let term = rules::term_after_bid(received.record.version.term.max(local.store.jobs[index].term()));
    follow(local, index, received);
    local.store.assume_ownership(index, term, received.record.stage);
    local.store.announce(index, Counts::NONE);
}

/// Reports to routing that a job has arrived from another node's queue.
pub(super) fn note_arrival(store: &mut Store, from: NodeIndex, index: JobIndex) {
    let job = &store.jobs[index];
    store.emit(Event::JobArrived { queue: job.queue, from });
}

/// Whether this node follows an owner that has the job in a different queue. That happens if both sides of a network partition
/// have moved or dead-lettered the same job.
fn is_in_other_queue(local: &Local, index: JobIndex, received: &JobReport) -> bool {
    received.extras.get(QUEUE_CHECKSUM).is_some_and(|theirs| {
        let job = &local.store.jobs[index];
        job.phase != Phase::Replicating
            && job.owner().is_some_and(|owner| owner != NodeIndex::MYSELF)
            && ownership_of(local, index).version == received.record.version
            && queue_checksum(&local.store, index).is_some_and(|own| own != theirs)
    })
}

/// Adopts the record of a report, with the failures, progress, fencing token and conclusions about members in its extras.
pub(super) fn follow(local: &mut Local, index: JobIndex, received: &JobReport) {
    local.follow(index, &received.record);
    if !received.extras.is_empty() || local.store.jobs[index].has_extras() {
        local.store.adopt_failures(index, &received.extras);
        local.store.adopt_conclusions(index, &received.extras);
        local.store.set_progress(index, received.extras.get(PROGRESS).unwrap_or_default());
        if let Some(token) = received.extras.get(TOKEN)
            && received.extras.number(TOKEN) > local.store.jobs.extras_at(index).number(TOKEN)
        {
            local.store.jobs.set_extra(index, TOKEN, token);
        }
    }
}

/// Takes the higher attempt counters from an outdated report, because the loser of a conflict between two owners may
/// have counted more attempts than the winner.
fn merge_counters(store: &mut Store, index: JobIndex, received: &JobReport) {
    let (mut job, record) = (store.jobs.marks(index), &received.record);
    // The fencing token of a running lease derives from the counters, so they must not change under it.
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

/// Adds the holders that a report names. Returns those that it lists as confirmed, and this node.
fn merge_holders(local: &mut Local, sender: NodeIndex, index: JobIndex, received: &JobReport) -> NodeSet {
    let (job, myself) = (&local.store.jobs[index], NodeSet::only(NodeIndex::MYSELF));
    if job.is_at_most_once() {
        return myself;
    }
    let (known, is_owned) = (job.holders(), job.is_owned());
    let confirmed = match received.holders.len() {
        // To save bytes, a report omits the list if the job has the requested number of holders and all have confirmed.
        0 if known.len() <= u32::from(job.replicate()) => known,
        // This node knows more holders than were requested, so it cannot tell which are meant.
        0 => NodeSet::only(sender),
        // A list begins with the confirmed holders.
        len => local.rows_of(&received.holders[..len.min(received.confirmed.into())]),
    };
    let version = received.record.version;
    let owner = local.nodes.find_member(&version.owner).filter(|_| version.term > 0);
    let mut named = local.rows_of(&received.holders).union(owner.map_or(NodeSet::EMPTY, NodeSet::only));
    // The sender counts more holders than this node knows, and may be one of the unknown ones.
    if received.holders.is_empty() && known.len() < u32::from(received.confirmed) {
        named = named.union(NodeSet::only(sender));
    }
    local.store.add_holders(index, named);
    if !is_owned {
        local.store.confirm_replicas(index, confirmed.without(known));
    }
    confirmed.union(myself)
}
