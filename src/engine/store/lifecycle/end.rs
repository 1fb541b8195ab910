//! Ends jobs and removes their records.
//!
//! The record of a replicated job remains after the job ends, until every node that may hold a replica has confirmed
//! the end. There are therefore two ways to end a job: `acknowledge` keeps the record for as long as it is needed, and
//! `end` removes it. `drop_record` removes a record without ending the job, which has moved to another node or had
//! already ended.
//!
//! Each end is counted once, with its first reason, by the node whose client or timer caused it.

use crate::engine::api::policy::values::Unmatched;
use crate::engine::api::{JobBody, JobState};
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::Store;
use crate::engine::store::job::JobFlags;
use crate::engine::store::phase::Phase;
use crate::engine::store::recently_removed::RecentlyRemoved;
use crate::types::{Derivation, EndReason, Extras, JobId, UnixMillis};

impl Store {
    /// Marks a job as ended, irreversibly, and counts the end. Returns false if the job had already ended.
    pub(crate) fn acknowledge(&mut self, index: JobIndex, why: EndReason) -> bool {
        self.count_end(index, why);
        self.mark_done(index, Some(why))
    }

    /// Like [`Store::acknowledge`], for a job whose end another node has counted.
    pub(crate) fn acknowledged_elsewhere(&mut self, index: JobIndex, why: Option<EndReason>) -> bool {
        self.mark_done(index, why)
    }

    /// Replaces the reported end reason of a job that ended in two ways. The job's record may already be gone.
    #[cold]
    pub(crate) fn revise_end(&mut self, id: JobId, why: EndReason) {
        match self.jobs.find(&id) {
            Some(index) => {
                self.jobs.edit(index).set_end_reason(Some(why));
                if why == EndReason::Acknowledged {
                    self.jobs.job_mut(index).flags.insert(JobFlags::DONE);
                }
            }
            None => self.note_removed(id, Some(why)),
        }
        self.revise_outcome(id, why);
    }

    /// Removes the record of an ended job, and leaves a short-lived tombstone.
    #[inline]
    pub(crate) fn remove_with_tombstone(&mut self, index: JobIndex) {
        let job = &self.jobs[index];
        let reason = if job.phase == Phase::Ended { job.end_reason() } else { None };
        self.note_removed(job.id, reason);
        self.drop_record(index);
    }

    /// Ends a job and removes its record, without leaving a tombstone.
    pub(crate) fn end(&mut self, index: JobIndex, why: EndReason) {
        self.count_end(index, why);
        self.note_hand_off(index, why);
        if self.jobs[index].phase == Phase::Prepared {
            self.report_resolved(index);
        }
        self.drop_record(index);
    }

    /// Counts the end of a job and records its outcome, unless the job had already ended or is still being replicated.
    pub(crate) fn count_end(&mut self, index: JobIndex, why: EndReason) {
        let job = &self.jobs[index];
        if let JobState::WaitReplication | JobState::Acked = job.state() {
            return;
        }
        if matches!(why, EndReason::Cancelled | EndReason::Expired) && self.is_schedule_record(job) {
            return self.record_outcome(index, why);
        }
        self.statistics.ended.count(why);
        if let Some(queue) = self.queues.queue_mut(job.queue) {
            queue.count_end(why, self.now);
        }
        self.record_outcome(index, why);
        if why == EndReason::Expired {
            let log_at = self.statistics.expiries.add(self.queues.name(self.jobs[index].queue), self.now);
            self.agenda.work_by(log_at);
        }
    }

    /// Counts a job that matched no binding of its topic. Logs it too, unless the topic has filtered it out on purpose.
    #[cold]
    pub(crate) fn count_unmatched(&mut self, topic: &[u8], body_len: usize) {
        self.statistics.unmatched_jobs += 1;
        let is_large = body_len > crate::types::JsonBody::MAX_LEN;
        if !is_large && self.queues.policy_named(topic).unmatched == Unmatched::Drop {
            return;
        }
        let losses =
            if is_large { &mut self.statistics.unmatched_large } else { &mut self.statistics.unmatched };
        let log_at = losses.add(topic, self.now);
        self.agenda.work_by(log_at);
    }

    /// Logs the jobs that ended without reaching a worker, if a log line is due.
    pub(crate) fn report_losses(&mut self) {
        self.statistics.expiries.report_expired(self.now);
        self.statistics.unmatched.report_unmatched(self.now, false);
        self.statistics.unmatched_large.report_unmatched(self.now, true);
    }

    /// Moves a job to the ended phase, and drops its extras and, if it is replicated, its body. Returns false if the
    /// job had already ended.
    fn mark_done(&mut self, index: JobIndex, why: Option<EndReason>) -> bool {
        if self.jobs[index].phase == Phase::Ended {
            return false;
        }
        if self.may_record_outcome(index) {
            self.record_outcome(index, why.unwrap_or(EndReason::Acknowledged));
        }
        why.into_iter().for_each(|why| self.note_hand_off(index, why));
        // An RC1 node would fan out a topic job that is reported as done.
        let is_done = why == Some(EndReason::Distributed)
            || why == Some(EndReason::Acknowledged) && !self.jobs[index].phase.is_parked();
        self.take_out_of_queue(index);
        self.release_parked(index);
        if self.jobs[index].phase == Phase::Prepared {
            self.report_resolved(index);
        }
        self.set_state(index, Phase::Ended);
        // From now on the confirmations are those of the end, and no longer those of the replicas.
        self.jobs.reset_confirmations(index);
        let mut job = self.jobs.edit(index);
        job.flags.set_tries(0);
        job.flags.remove(JobFlags::NUMBERED);
        job.set_end_reason(why);
        if is_done {
            job.flags.insert(JobFlags::DONE);
        }
        // The code that collects confirmations sets the time of the next attempt.
        job.set_requeue_at(UnixMillis::NEVER);
        if job.is_shared() {
            let id = job.id;
            self.replace_body(index, JobBody::copied(b""));
            // If the successor is in a topic, note the jobs that it fans out into. The holders need them
            // before the end.
            match why {
                Some(EndReason::Dead) => {
                    self.outcomes.topic_successors.note(&self.jobs, id, Derivation::DeadLetter)
                }
                Some(EndReason::Moved) => {
                    self.outcomes.topic_successors.note(&self.jobs, id, Derivation::Move)
                }
                _ => {}
            }
        }
        self.jobs.set_extras(index, Extras::NONE);
        true
    }

    /// Removes a job, in any phase, from the job table and from everything that refers to it.
    pub(crate) fn drop_record(&mut self, index: JobIndex) {
        self.stop_charging(index);
        self.release_parked(index);
        self.forget_members(index, None);
        self.journal.log_removal(&self.jobs, index, self.now);
        self.take_out_of_queue(index);
        self.wheel.cancel(&mut self.jobs, index);
        let job = self.jobs.remove(index);
        self.jobs.in_phase[job.phase as usize] -= 1;
        self.memory.sub_job(&job);
        if self.outcomes.dependencies.watches_any() && job.phase != Phase::Ended {
            self.report_to_watchers(job.id);
        }
        self.outcomes.topic_successors.remove(&job.id);
        if job.is_in_flight() {
            self.end_flight(index, job.queue);
        } else if let Some(counts) = self.statistics.counts_of(job.phase) {
            counts.remove(job.queue);
            self.statistics.snoozed.remove(index, job.queue);
        }
        if job.queue != QueueId::NONE {
            self.queues.release(job.queue);
        }
    }

    /// Takes a job that ends or leaves this node out of the usage of its tenants, and off the lists of leftovers.
    #[inline(always)]
    pub(super) fn stop_charging(&mut self, index: JobIndex) {
        if self.tenants.exist() {
            self.tenants.lose(&self.jobs, &self.queues, index);
        }
        self.unlist_job(index);
    }

    /// Removes all jobs and queues.
    pub(crate) fn flush_jobs(&mut self) {
        self.agenda.ready.clear();
        self.agenda.events.clear();
        self.tombstones.each(RecentlyRemoved::clear);
        self.outcomes.clear();
        self.wheel.clear();
        self.jobs.clear();
        self.queues.clear();
        self.memory.forget_jobs();
        self.tenants.forget_jobs();
        self.memory.leftovers.clear();
        self.statistics.timing.forget_leases();
        (self.statistics.delayed, self.statistics.retrying, self.statistics.snoozed) = Default::default();
    }

    /// Ends the wait of a parked job that is ending or leaving this node, and unblocks the group members behind it.
    #[inline]
    pub(super) fn release_parked(&mut self, index: JobIndex) {
        if self.jobs[index].has_extras() {
            self.stop_awaiting(index);
            if !self.jobs.groups().is_empty() {
                self.remove_group_placeholders(index);
            }
        }
    }

    /// Whether the job has a tombstone, because its record was removed recently.
    #[inline]
    pub(crate) fn was_removed(&self, id: &JobId) -> bool {
        self.tombstones.removed.contains(id, self.now)
    }

    /// Leaves a tombstone for a job, with its end reason if that is known.
    #[inline]
    pub(crate) fn note_removed(&mut self, id: JobId, why: Option<EndReason>) {
        self.tombstones.removed.insert_with(id, why, self.now);
    }
}
