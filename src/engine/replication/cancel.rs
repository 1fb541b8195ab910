//! Ending jobs on the word of an operator.
//!
//! CANCEL is an acknowledgement with another reason, and reaches all holders the same way. Each holder of a purged job
//! removes its own replica. Workers learn of both from the reply to WORKING.

use super::Replicator;
use super::ends::collect;
use super::responsibility::is_counted_here;
use crate::bus::Features;
use crate::bus::internal::Message;
use crate::engine::api::{Effects, Hold, Refusal, Reply};
use crate::engine::local::Local;
use crate::engine::runtime::JobIndex;
use crate::engine::store::{Job, Phase, Store};
use crate::types::{ArgList, EndReason, JobId, Millis, NodeIndex, NodeSet, UnixMillis};

/// The longest time for which a holder expects the end of a job that fans out.
const FAN_OUT_END_TIMEOUT: Millis = Millis(1000);

impl Replicator {
    /// Removes the record of a job. The other holders do the same for themselves, but for those that know of no purge.
    pub(crate) fn end_purged(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) {
        let job = &local.store.jobs[index];
        let id = job.id;
        if job.phase == Phase::Replicating {
            return self.fail_replication(local, index, Refusal::GoneBeforeReplicated, out);
        }
        if let Some(until) = awaits_fan_out_until(&local.store, job) {
            return local.store.wake_by(index, until);
        }
        if job.is_in_flight() {
            local.store.tombstones.cancelled.insert(id, local.store.now);
            broadcast_cancelled(local, &[id], out);
        }
        local.store.note_removed(id, Some(EndReason::Purged));
        let job = &local.store.jobs[index];
        let purging_nodes = local.nodes.members_with(Features::SKIPS).union(NodeSet::only(NodeIndex::MYSELF));
        if !purging_nodes.contains_all(job.holders()) && !job.is_at_most_once() {
            local.store.acknowledge(index, EndReason::Purged);
            collect::collect(local, index, out);
        } else if is_counted_here(local, index) {
            local.store.end(index, EndReason::Purged);
        } else {
            local.store.record_outcome(index, EndReason::Purged);
            local.store.drop_record(index);
        }
    }

    /// CANCEL: how many of the jobs were known here and not over yet.
    pub(crate) fn cancel_jobs(&mut self, local: &mut Local, ids: ArgList<'_>, out: &mut Effects) -> Reply {
        let ids: Vec<JobId> = ids.iter().filter_map(|text| JobId::parse(text).ok()).collect();
        Reply::Int(self.cancel(local, &ids, out))
    }

    /// Ends these jobs everywhere. Returns how many were known here and not over yet.
    pub(crate) fn cancel(&mut self, local: &mut Local, ids: &[JobId], out: &mut Effects) -> i64 {
        local.store.journal.hold_replies(Hold::Policy);
        local.store.tombstones.cancel(ids, local.store.now);
        // First, so that the holders know why the jobs end.
        broadcast_cancelled(local, ids, out);

        ids.iter().map(|id| i64::from(self.end_by_id(local, *id, EndReason::Cancelled, out))).sum()
    }

    /// Another node has cancelled a job, whose end follows.
    pub(crate) fn note_cancelled(&mut self, local: &mut Local, id: &JobId, out: &mut Effects) {
        local.store.tombstones.cancel(&[*id], local.store.now);

        // The replica of an at-most-once job does not list its creator, which would send the job again.
        if let Some(index) = local.store.jobs.find(id)
            && local.store.jobs[index].phase == Phase::Replicating
            && local.store.jobs[index].is_at_most_once()
        {
            self.fail_replication(local, index, Refusal::GoneBeforeReplicated, out);
        }
    }
}

/// Until when a replica of a topic's job outlasts a purge. Its owner may have fanned it out just before, and this node makes its
/// replicas of the bound jobs from it.
fn awaits_fan_out_until(store: &Store, job: &Job) -> Option<UnixMillis> {
    let (now, due) = (store.now, job.end_of_delay(store.now));
    let is_near = due < now + FAN_OUT_END_TIMEOUT && now < due + FAN_OUT_END_TIMEOUT;
    (job.phase == Phase::AwaitingFanOut && !job.is_owned() && is_near).then_some(due + FAN_OUT_END_TIMEOUT)
}

/// A running job ends when its attempt does, at whichever node owns it then.
pub(crate) fn forbid_retry(local: &mut Local, id: JobId, out: &mut Effects) {
    local.store.tombstones.cancel(&[id], local.store.now);
    broadcast_cancelled(local, &[id], out);
}

/// Tells all nodes that these jobs are cancelled, since their workers may ask any of them.
fn broadcast_cancelled(local: &mut Local, ids: &[JobId], out: &mut Effects) {
    local.nodes.send_if_supported(local.nodes.members(), &Message::Cancelled { jobs: ids.to_vec() }, out);
}

/// A node sends a job of a queue that was purged after the job was created: it is over, and the sender shall know.
pub(crate) fn refuse_purged(local: &mut Local, sender: NodeIndex, id: JobId, out: &mut Effects) {
    local.store.note_removed(id, Some(EndReason::Purged));
    collect::answer_for_removed_job(local, sender, id, out);
}
