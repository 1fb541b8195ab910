//! Ending jobs on the word of an operator.
//!
//! CANCEL is an acknowledgement with another reason, and reaches all holders the same way. Each holder of a purged job
//! removes its own replica. Workers learn of both from the reply to WORKING.

use super::Replicator;
use super::ends::collect;
use crate::bus::Features;
use crate::bus::internal::Message;
use crate::engine::api::effect::{Effects, Hold};
use crate::engine::api::reply::{Refusal, Reply};
use crate::engine::runtime::handles::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::job::Job;
use crate::engine::store::outcomes::successor_of;
use crate::engine::store::phase::Phase;
use crate::types::{ArgList, Derivation, EndReason, JobId, Millis, NodeIndex, NodeSet, UnixMillis};

/// The longest time for which a holder expects the end of a job that fans out.
const FAN_OUT_NEWS: Millis = Millis(1000);

impl Replicator {
    /// Removes the record of a job. The other holders do the same for themselves, but for those that know of no purge.
    pub(crate) fn end_purged(&mut self, store: &mut Store, index: JobIndex, out: &mut Effects) {
        let job = &store.jobs[index];
        let id = job.id;
        if job.phase == Phase::Replicating {
            return self.give_up(store, index, Refusal::GoneBeforeReplicated, out);
        }
        if let Some(until) = awaits_fan_out_until(store, job) {
            return store.wake_by(index, until);
        }
        if job.is_in_flight() {
            store.cancelled.insert(id, store.rt.now);
            tell_cancelled(store, &[id], out);
        }
        store.recently_removed.insert_with(id, Some(EndReason::Purged), store.rt.now);
        let job = &store.jobs[index];
        let able = store.nodes.those_with(Features::SKIPS).union(NodeSet::only(NodeIndex::MYSELF));
        if !able.contains_all(job.holders()) && !job.is_at_most_once() {
            store.acknowledge(index, EndReason::Purged);
            collect::collect(store, index, out);
        } else if store.is_counted_here(index) {
            store.end(index, EndReason::Purged);
        } else {
            store.record_outcome(index, EndReason::Purged);
            store.drop_record(index);
        }
    }

    /// CANCEL: how many of the jobs were known here and not over yet.
    pub(crate) fn cancel_jobs(&mut self, store: &mut Store, ids: ArgList<'_>, out: &mut Effects) -> Reply {
        let ids: Vec<JobId> = ids.iter().filter_map(|text| JobId::parse(text).ok()).collect();
        Reply::Int(self.cancel(store, &ids, out))
    }

    /// Ends these jobs everywhere. Returns how many were known here and not over yet.
    pub(crate) fn cancel(&mut self, store: &mut Store, ids: &[JobId], out: &mut Effects) -> i64 {
        store.hold_replies(Hold::Policy);
        store.jobs_were_cancelled(ids);
        // First, so that the holders know why the jobs end.
        tell_cancelled(store, ids, out);
        ids.iter().for_each(|id| self.abandon_successor(store, id, out));
        ids.iter().map(|id| i64::from(self.end_by_id(store, *id, EndReason::Cancelled, out))).sum()
    }

    /// Another node has cancelled a job, whose end follows.
    pub(crate) fn note_cancelled(&mut self, store: &mut Store, id: &JobId, out: &mut Effects) {
        store.jobs_were_cancelled(&[*id]);
        self.abandon_successor(store, id, out);
        // The replica of an at-most-once job does not list its creator, which would send the job again.
        if let Some(index) = store.jobs.find(id)
            && store.jobs[index].phase == Phase::Replicating
            && store.jobs[index].is_at_most_once()
        {
            self.give_up(store, index, Refusal::GoneBeforeReplicated, out);
        }
    }

    /// Ends a hand-off of a cancelled job whose successor still waits for its replicas.
    fn abandon_successor(&mut self, store: &mut Store, id: &JobId, out: &mut Effects) {
        // An at-most-once job has ended before its successor is made, so there is nothing left to cancel.
        if store.jobs.find(id).is_none_or(|index| store.jobs[index].phase == Phase::Ended) {
            return;
        }
        for why in [Derivation::DeadLetter, Derivation::Move] {
            let next = store.jobs.find(&successor_of(id, why));
            if let Some(next) = next.filter(|next| store.jobs[*next].phase == Phase::Replicating) {
                self.abandon(store, next, out);
            }
        }
    }
}

/// Until when a replica of a topic's job outlasts a purge. Its owner may have fanned it out just before, and this node makes its
/// replicas of the bound jobs from it.
fn awaits_fan_out_until(store: &Store, job: &Job) -> Option<UnixMillis> {
    let (now, due) = (store.rt.now, job.end_of_delay(store.rt.now));
    let is_near = due < now + FAN_OUT_NEWS && now < due + FAN_OUT_NEWS;
    (job.phase == Phase::AwaitingFanOut && !job.is_owned() && is_near).then_some(due + FAN_OUT_NEWS)
}

/// A running job ends when its attempt does, at whichever node owns it then.
pub(crate) fn forbid_retry(store: &mut Store, id: JobId, out: &mut Effects) {
    store.jobs_were_cancelled(&[id]);
    tell_cancelled(store, &[id], out);
}

/// Tells all nodes that these jobs are cancelled, since their workers may ask any of them.
fn tell_cancelled(store: &mut Store, ids: &[JobId], out: &mut Effects) {
    store.nodes.send_if_supported(store.nodes.members(), &Message::Cancelled { jobs: ids.to_vec() }, out);
}

/// A node sends a job of a queue that was purged after the job was created: it is over, and the sender shall know.
pub(crate) fn refuse_purged(store: &mut Store, sender: NodeIndex, id: JobId, out: &mut Effects) {
    store.recently_removed.insert_with(id, Some(EndReason::Purged), store.rt.now);
    collect::answer_for_the_gone(store, sender, id, out);
}
