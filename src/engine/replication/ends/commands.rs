//! Ends jobs at this node, for ACKJOB, FASTACK and DELJOB, and for the features that end a job.
//!
//! A job is *shared* if another node may hold a replica of it.

use super::super::{Replicator, handoff, rc1, send};
use super::outcome::known_end;
use super::rules::SecondEnd;
use super::{collect, receive};
use crate::bus::Notice;
use crate::engine::api::{Effects, Refusal, Reply};
use crate::engine::local::Local;
use crate::engine::runtime::JobIndex;
use crate::engine::store::details::job_ids;
use crate::engine::store::outcomes::{default_keep, end_at};
use crate::engine::store::{JobFlags, Phase};
use crate::types::extras::{CANCELLED_WITH_BATCH, REPLACED_BY, RESULT, SUCCESSOR, Tag};
use crate::types::{ArgList, EndReason, JobId, Millis, NodeSet};

impl Replicator {
    /// Runs ACKJOB. Replies with the number of jobs that were known here and had not ended.
    #[inline]
    pub(crate) fn ack_jobs(
        &mut self,
        local: &mut Local,
        ids: ArgList<'_>,
        result: Option<&[u8]>,
        out: &mut Effects,
    ) -> Reply {
        let store = &mut local.store;
        if result.is_some_and(|result| store.journal.exceeds_limit(&store.memory, ids.len() * result.len())) {
            return Reply::Refused(Refusal::RecordsTooLarge);
        }
        let mut count = 0;
        // Wait for the AOF even if the jobs had already ended, since that may not be durable yet.
        store.journal.hold_replies_to_ends();
        for text in ids.iter() {
            let Ok(id) = JobId::parse(text) else { continue };
            count += i64::from(self.ack_job(local, id, result, out));
        }
        Reply::Int(count)
    }

    /// Ends a job that a worker has completed. Returns whether it was known here and had not ended.
    pub(crate) fn ack_job(
        &mut self,
        local: &mut Local,
        id: JobId,
        result: Option<&[u8]>,
        out: &mut Effects,
    ) -> bool {
        // The job may have been dead-lettered while its worker was still running it.
        self.withdraw_dead_letter(local, &id, out);
        if let Some(result) = result {
            add_to_outcome(local, id, EndReason::Acknowledged, RESULT, result);
        }
        self.end_by_id(local, id, EndReason::Acknowledged, out)
    }

    /// Records the successor of a job that is about to be acknowledged.
    pub(crate) fn note_successor(local: &mut Local, id: JobId, successor: JobId) {
        add_to_outcome(local, id, EndReason::Acknowledged, SUCCESSOR, &successor.text());
    }

    /// Cancels a job because the job `new` replaces it.
    pub(crate) fn cancel_replaced(&mut self, local: &mut Local, id: JobId, new: JobId, out: &mut Effects) {
        add_to_outcome(local, id, EndReason::Cancelled, REPLACED_BY, &new.text());
        self.cancel(local, &[id], out);
    }

    /// Cancels jobs of a batch for a user with these permissions, under which a successor that one of them still gets is cancelled too.
    pub(crate) fn cancel_with_batch(
        &mut self,
        local: &mut Local,
        ids: &[JobId],
        user: &[u8],
        out: &mut Effects,
    ) {
        ids.iter()
            .for_each(|id| add_to_outcome(local, *id, EndReason::Cancelled, CANCELLED_WITH_BATCH, user));
        self.cancel(local, ids, out);
    }

    /// Ends a job, whether or not this node has a record of it. Returns whether it was known here and had not ended.
    pub(crate) fn end_by_id(
        &mut self,
        local: &mut Local,
        id: JobId,
        why: EndReason,
        out: &mut Effects,
    ) -> bool {
        let Some(index) = local.store.jobs.find(&id) else {
            end_unknown(local, id, why, out);
            return false;
        };
        self.end_known(local, index, why, out)
    }

    /// Ends a job of which this node has a record, and notifies its holders. Returns false if it had already ended.
    pub(crate) fn end_known(
        &mut self,
        local: &mut Local,
        index: JobIndex,
        why: EndReason,
        out: &mut Effects,
    ) -> bool {
        let id = local.store.jobs[index].id;
        if local.store.jobs[index].phase == Phase::Replicating {
            self.ended_while_replicating(local, index, why == EndReason::Acknowledged, out);
            // A node that was to keep no replica has given the job away.
            if local.store.jobs.find(&id) != Some(index) {
                end_unknown(local, id, why, out);
                return true;
            }
        }
        let job = &local.store.jobs[index];
        if job.phase == Phase::Ended {
            // If the reason changes, all holders must confirm the end again.
            if receive::revise_reason(&mut local.store, id, why, SecondEnd::Later) {
                local.store.jobs.reset_confirmations(index);
            }
            collect::collect(local, index, out);
            return false;
        }
        if job.is_shared() {
            local.store.acknowledge(index, why);
            // This node may be bidding to become the job's owner, which is pointless now.
            self.bids.settle(&mut local.store, &id);
            self.broadcast_end(local, index, out);
        } else {
            local.store.end(index, why);
        }
        true
    }

    /// Runs FASTACK: deletes jobs on all nodes with one message each, without waiting for confirmations.
    pub(crate) fn fast_ack_jobs(&mut self, local: &mut Local, ids: ArgList<'_>, out: &mut Effects) -> Reply {
        let mut count = 0;
        local.store.journal.hold_replies_to_ends();
        for id in job_ids(ids) {
            self.withdraw_dead_letter(local, &id, out);
            let found = local.store.jobs.find(&id);
            if found
                .map(|index| &local.store.jobs[index])
                .is_none_or(|job| job.phase == Phase::Ended || job.is_held())
            {
                // Other nodes may have a dead letter of the job to withdraw, and DELJOB does not say that a worker has
                // completed it.
                collect::send_end_as_non_holder(
                    local,
                    local.nodes.members(),
                    id,
                    Some(EndReason::Acknowledged),
                    out,
                );
            }
            count += i64::from(found.is_some());
            match found {
                // The job's outcome is to be kept, so all holders must learn how it ended.
                Some(index) if local.store.jobs.keep_of(index, local.store.now).is_some() => {
                    _ = self.end_known(local, index, EndReason::Acknowledged, out)
                }
                Some(index) if local.store.jobs[index].phase == Phase::Replicating => {
                    self.fail_replication(local, index, Refusal::GoneBeforeReplicated, out)
                }
                Some(index) => {
                    local.store.count_end(index, EndReason::Acknowledged);
                    collect::delete_everywhere(local, index, out);
                }
                None if local.nodes.is_alone() => {}
                None => {
                    // Leave a tombstone, because a replica may be on its way here.
                    let why = known_end(&local.store, &id).unwrap_or(EndReason::Acknowledged);
                    local.store.note_removed(id, Some(why));
                    send::send_notice_to_all(local, local.nodes.members(), id, Notice::DelJob, out);
                }
            }
        }
        Reply::Int(count)
    }

    /// Runs DELJOB: deletes jobs from this node only.
    pub(crate) fn delete_jobs(&mut self, local: &mut Local, ids: ArgList<'_>, out: &mut Effects) -> Reply {
        local.store.journal.hold_replies_to_ends();
        let mut count = 0;
        for id in job_ids(ids) {
            let Some(index) = local.store.jobs.find(&id) else { continue };
            count += 1;
            match local.store.jobs[index].phase {
                Phase::Replicating => self.fail_replication(local, index, Refusal::GoneBeforeReplicated, out),
                // The tombstone keeps a holder that has missed the end from bringing the job back.
                Phase::Ended => local.store.remove_with_tombstone(index),
                _ => {
                    let job = &local.store.jobs[index];
                    // The other holders continue the job after its retry time, as they would if this node fell silent.
                    let notified = if job.is_owned() { job.holders() } else { NodeSet::EMPTY };
                    notified
                        .intersection(local.nodes.current_members())
                        .iter()
                        .for_each(|node| _ = rc1::send_no_replica(local, node, id, out));
                    local.store.end(index, EndReason::Deleted)
                }
            }
        }
        Reply::Int(count)
    }
}

/// Stores a field of the outcome of a job that is about to end for the reason `why`. If this node does not know the job,
/// it records an outcome, which is sent to the holders ahead of the END.
fn add_to_outcome(local: &mut Local, id: JobId, why: EndReason, tag: Tag, value: &[u8]) {
    let store = &mut local.store;
    let is_foreign = match store.jobs.find(&id) {
        Some(index) if store.jobs[index].phase != Phase::Ended => {
            return store.jobs.set_extra(index, tag, value);
        }
        // A successor may meet the cancellation of its predecessor's batch in either order.
        _ if [SUCCESSOR, CANCELLED_WITH_BATCH].contains(&tag) && store.outcomes.get(&id).is_some() => true,
        _ if known_end(store, &id) == Some(EndReason::Dead) => why == EndReason::Acknowledged,
        Some(_) => false,
        None => !local.nodes.is_alone() && !store.was_removed(&id),
    };
    if is_foreign {
        let outcome = end_at(store.now, why, None).with(tag, value);
        store.keep_outcome(id, store.now + default_keep(&outcome), outcome);
    }
}

/// Ends a job of which this node has no record. Other nodes may have it, now or when they return, so this node keeps a
/// placeholder until they have answered. A leaving node does so too, since no other node would.
fn end_unknown(local: &mut Local, id: JobId, why: EndReason, out: &mut Effects) {
    receive::revise_reason(&mut local.store, id, why, SecondEnd::Later);
    // No node delivers an acknowledged at-most-once job again, so one message suffices. A cancelled one needs the
    // placeholder, because its only holder may miss the message and deliver it.
    if !id.is_at_least_once() && why == EndReason::Acknowledged {
        if !local.nodes.current_members().is_empty() {
            handoff::refuse_late_dead_letter(local, &id);
        }
        return collect::broadcast_at_most_once_ack(local, id, out);
    }
    // Only a node that is alone can stop here. A tombstone does not prove that all holders know of the end.
    if local.nodes.is_alone() && collect::knows_all_members(local) {
        return;
    }
    // The ID has the time to live in whole minutes, rounded down.
    let life = Millis::from_secs((u64::from(id.ttl_minutes()) + 1) * 60);
    let index = local.store.remember_unknown_ack(id, Some(why), life);
    if why == EndReason::Acknowledged {
        local.store.jobs.marks(index).flags_mut().insert(JobFlags::DONE);
    }
    collect::collect(local, index, out);
}
