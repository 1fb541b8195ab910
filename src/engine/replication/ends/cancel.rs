//! Ends jobs for CANCEL and for the purge of a queue.
//!
//! CANCEL is an acknowledgement with a different reason, and reaches the holders in the same way (`ends/`). A purge
//! reaches every node as a queue policy, so each holder removes its own replica. Workers learn of both from the reply
//! to WORKING.
//!
//! A *topic job* is never delivered: it fans out into one job for each queue that is bound to its topic.

use super::collect;
use super::responsibility::is_counted_here;
use crate::bus::Message;
use crate::engine::api::{Effects, Hold, Refusal, Reply};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::runtime::JobIndex;
use crate::engine::store::{Job, Phase, Store};
use crate::types::{ArgList, EndReason, JobId, Millis, NodeIndex, NodeSet, UnixMillis};

/// How long before and after a topic job's due time a holder expects the END that reports its fan-out.
const FAN_OUT_END_TIMEOUT: Millis = Millis(1000);

/// What a holder does with a job of a purged queue.
enum PurgeAction {
    /// The job still waits for its replicas, so its producer gets an error.
    RefuseAdd,
    /// The job is the replica of a topic job that may just have fanned out. It is checked again at this time.
    AwaitFanOut(UnixMillis),
    /// Some holder does not support purges, and must be sent the job's end.
    EndAtAllHolders,
    /// Every holder removes the job, and this is the one that counts its end in the statistics.
    RemoveAndCount,
    /// Every holder removes the job, and this one does not count its end.
    RemoveUncounted,
}

impl PurgeAction {
    fn for_job(local: &Local, index: JobIndex) -> PurgeAction {
        let job = &local.store.jobs[index];
        let purging_nodes = local.nodes.current_members().union(NodeSet::only(NodeIndex::MYSELF));
        if job.phase == Phase::Replicating {
            PurgeAction::RefuseAdd
        } else if let Some(until) = awaits_fan_out_until(&local.store, job) {
            PurgeAction::AwaitFanOut(until)
        } else if !purging_nodes.contains_all(job.holders()) && !job.is_at_most_once() {
            PurgeAction::EndAtAllHolders
        } else if is_counted_here(local, index) {
            PurgeAction::RemoveAndCount
        } else {
            PurgeAction::RemoveUncounted
        }
    }
}

impl Replicator {
    /// Ends a job of a purged queue. The other holders get the purge too, and do the same on their own.
    pub(crate) fn end_purged(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) {
        match PurgeAction::for_job(local, index) {
            PurgeAction::RefuseAdd => self.fail_replication(local, index, Refusal::GoneBeforeReplicated, out),
            PurgeAction::AwaitFanOut(until) => local.store.wake_by(index, until),
            PurgeAction::EndAtAllHolders => end_at_all_holders(local, index, out),
            PurgeAction::RemoveAndCount => remove_and_count(local, index, out),
            PurgeAction::RemoveUncounted => remove_uncounted(local, index, out),
        }
    }

    /// Runs CANCEL. Replies with the number of jobs that were known here and had not ended.
    pub(crate) fn cancel_jobs(&mut self, local: &mut Local, ids: ArgList<'_>, out: &mut Effects) -> Reply {
        let ids: Vec<JobId> = ids.iter().filter_map(|text| JobId::parse(text).ok()).collect();
        Reply::Int(self.cancel(local, &ids, out))
    }

    /// Cancels jobs on all nodes. Returns how many were known here and had not ended.
    pub(crate) fn cancel(&mut self, local: &mut Local, ids: &[JobId], out: &mut Effects) -> i64 {
        local.store.journal.hold_replies(Hold::Policy);
        local.store.tombstones.cancel(ids, local.store.now);
        // This precedes the ends, so that the holders know their reason.
        broadcast_cancelled(local, ids, out);

        ids.iter().map(|id| i64::from(self.end_by_id(local, *id, EndReason::Cancelled, out))).sum()
    }

    /// Records that another node has cancelled a job. The job's end follows.
    pub(crate) fn note_cancelled(&mut self, local: &mut Local, id: &JobId, out: &mut Effects) {
        local.store.tombstones.cancel(&[*id], local.store.now);

        // The replica of an at-most-once job does not list its creator, which would miss the end and send the job
        // again.
        if let Some(index) = local.store.jobs.find(id)
            && local.store.jobs[index].phase == Phase::Replicating
            && local.store.jobs[index].is_at_most_once()
        {
            self.fail_replication(local, index, Refusal::GoneBeforeReplicated, out);
        }
    }
}

/// Ends a purged job like an acknowledged one: its record stays until all holders have confirmed the end.
fn end_at_all_holders(local: &mut Local, index: JobIndex, out: &mut Effects) {
    note_purged(local, index, out);
    local.store.acknowledge(index, EndReason::Purged);
    collect::collect(local, index, out);
}

fn remove_and_count(local: &mut Local, index: JobIndex, out: &mut Effects) {
    note_purged(local, index, out);
    local.store.end(index, EndReason::Purged);
}

fn remove_uncounted(local: &mut Local, index: JobIndex, out: &mut Effects) {
    note_purged(local, index, out);
    local.store.record_outcome(index, EndReason::Purged);
    local.store.drop_record(index);
}

/// Leaves the tombstone of a purged job. If a worker has the job, also makes all nodes refuse its next WORKING.
fn note_purged(local: &mut Local, index: JobIndex, out: &mut Effects) {
    let job = &local.store.jobs[index];
    let id = job.id;
    if job.is_in_flight() {
        local.store.tombstones.cancelled.insert(id, local.store.now);
        broadcast_cancelled(local, &[id], out);
    }
    local.store.note_removed(id, Some(EndReason::Purged));
}

/// Returns until when the replica of a topic job must outlast a purge. Its owner may have fanned it out just before,
/// and this node creates its replicas of the resulting jobs from it.
fn awaits_fan_out_until(store: &Store, job: &Job) -> Option<UnixMillis> {
    let (now, due) = (store.now, job.end_of_delay(store.now));
    let is_near = due < now + FAN_OUT_END_TIMEOUT && now < due + FAN_OUT_END_TIMEOUT;
    (job.phase == Phase::AwaitingFanOut && !job.is_owned() && is_near).then_some(due + FAN_OUT_END_TIMEOUT)
}

/// Makes a running job end when its current attempt does, at whichever node owns it then.
pub(crate) fn forbid_retry(local: &mut Local, id: JobId, out: &mut Effects) {
    local.store.tombstones.cancel(&[id], local.store.now);
    broadcast_cancelled(local, &[id], out);
}

/// Notifies all members that jobs are cancelled, because their workers may send WORKING to any node.
fn broadcast_cancelled(local: &mut Local, ids: &[JobId], out: &mut Effects) {
    local.nodes.send_if_supported(local.nodes.members(), &Message::Cancelled { jobs: ids.to_vec() }, out);
}

/// Refuses a job whose queue was purged after the job's creation, and notifies the sender that the job has ended.
pub(crate) fn refuse_purged(local: &mut Local, sender: NodeIndex, id: JobId, out: &mut Effects) {
    local.store.note_removed(id, Some(EndReason::Purged));
    collect::answer_for_removed_job(local, sender, id, out);
}
