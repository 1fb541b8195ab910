//! Handles the timer of a job: expiry, the end of a delay, lease or backoff, and protocol retries. Also resumes the
//! jobs that were suspended by a pause or a failing disk.

use super::topics::fan_out;
use super::{dead_letter, retry};
use crate::engine::api::{Effects, JobState, Refusal};
use crate::engine::local::Local;
use crate::engine::replication::ends::collect;
use crate::engine::replication::ends::responsibility::is_counted_here;
use crate::engine::replication::{Replicator, handoff, ownership};
use crate::engine::runtime::JobIndex;
use crate::engine::store::{Cause, Due, JobFlags, JobScan, Phase, Store, Todo};
use crate::types::extras::DEAD_LETTER;
use crate::types::ownership::Stage;
use crate::types::{EndReason, Millis};

/// How many suspended jobs one batch of the scan queues.
const RESUMED_PER_BATCH: usize = 1000;

/// The scan that queues suspended jobs: those that fell due while their queue was paused for input, or while the disk
/// was failing.
#[derive(Debug, Default)]
pub(crate) struct Resumption {
    scan: JobScan,
}

impl Resumption {
    pub(crate) fn has_work(&self) -> bool {
        self.scan.is_running()
    }
}

impl Resumption {
    /// Starts the scan, because a pause or a disk failure may have ended.
    pub(crate) fn scan_for_suspended_jobs(&mut self, store: &mut Store) {
        if store.jobs.count_in(Phase::Suspended) > 0 {
            self.scan = JobScan::START;
            store.agenda.work_by(store.now);
            self.resume_suspended_jobs(store);
        }
    }

    /// Runs one batch of the scan, if it is running.
    pub(super) fn resume_suspended_jobs(&mut self, store: &mut Store) {
        if !self.has_work() {
            return;
        }
        let (slots, mut scan) = (store.agenda.scan_slots.take(), self.scan);
        let mut found = Vec::new();
        scan.visit(&store.jobs, slots, |index, job| {
            let is_held = || {
                if job.is_at_most_once() {
                    store.disk.fails
                } else {
                    store.queues.policy(job.queue).pause.input
                }
            };
            if job.phase == Phase::Suspended && !is_held() {
                found.push(index);
            }
            found.len() < RESUMED_PER_BATCH
        });
        self.scan = scan;
        for index in found {
            if dead_letter::is_dead_letter_awaiting_fan_out(store, index) {
                store.set_due(index, Due::In(Millis(1)));
            } else {
                store.queue(index, Cause::Released);
            }
        }
    }
}

/// Handles a job whose timer has fired.
pub(crate) fn on_timer(local: &mut Local, replicator: &mut Replicator, index: JobIndex, out: &mut Effects) {
    let job = &local.store.jobs[index];
    if job.expires_at() <= local.store.now {
        return expire(local, replicator, index, out);
    }
    match job.state() {
        JobState::WaitReplication => replicator.continue_replication(local, index, out),
        JobState::Active if local.store.is_purged(job) => replicator.end_purged(local, index, out),
        JobState::Active if !job.is_owned() => replicator.on_replica_timer(local, index),
        JobState::Active => on_active_timer(local, replicator, index, out),
        JobState::Queued => {}
        JobState::Acked => collect::on_timer(local, index, out),
    }
    // The job may be gone now, and another job may have its slot.
    if local.store.jobs.get(index).is_some() {
        local.store.wake_in_time(index);
    }
}

/// Removes a job whose time to live has ended, or a delivered at-most-once job without one. Each holder does this on
/// its own, so only a waiting producer is notified.
pub(crate) fn expire(local: &mut Local, replicator: &mut Replicator, index: JobIndex, out: &mut Effects) {
    if local.store.jobs[index].phase == Phase::Replicating {
        return replicator.fail_replication(local, index, Refusal::GoneBeforeReplicated, out);
    }
    if local.store.jobs[index].phase == Phase::Ended {
        let job = &local.store.jobs[index];
        if job.flags.contains(JobFlags::DONE) || job.end_reason() == Some(EndReason::Moved) {
            handoff::refuse_late_dead_letter(local, &{ local.store.jobs[index].id });
        }
        // Leave a tombstone. By the clocks of holders that do not know of the end, the job may still be live, and they
        // may replicate it here.
        return local.store.remove_with_tombstone(index);
    }
    // All holders see the expiry, but only one counts it.
    let is_responsible = is_counted_here(local, index);
    let is_dead = dead_letter::dead_letter_expired(local, replicator, index, is_responsible, out);
    let why = if is_dead { EndReason::Dead } else { EndReason::Expired };
    if local.store.jobs[index].is_shared() && local.store.jobs[index].is_owned() {
        // The tombstone keeps a holder whose replica expires slightly later from taking the job over.
        local.store.note_removed(local.store.jobs[index].id, Some(why));
    }

    if is_responsible {
        local.store.end(index, why);
    } else {
        local.store.record_outcome(index, why);
        local.store.note_hand_off(index, why);
        local.store.drop_record(index);
    }
}

/// Handles the timer of a job that this node owns, and that is neither queued nor ended. Usually queues the job.
fn on_active_timer(local: &mut Local, replicator: &mut Replicator, index: JobIndex, out: &mut Effects) {
    let now = local.store.now;
    let mut job = local.store.jobs.marks(index);
    // The job is not due yet. The timer may have fired to report its state to the other holders.
    if job.requeue_at() > now {
        if job.set_todo(Todo::Announce, false) {
            ownership::report(local, local.store.jobs[index].holders(), index);
        }
        return;
    }
    let (phase, is_at_most_once, holders) = (job.phase, job.is_at_most_once(), job.holders());
    let is_forgotten = job.is_spent() && !job.has_ttl(now);
    let (is_paused, is_topic) = {
        let policy = local.store.policy_of(index);
        (policy.pause.input && !is_at_most_once, policy.is_topic())
    };
    // The calls in the guards act on the job, and return true if that has settled it.
    let cause = match phase {
        Phase::AwaitingJobs => return,
        Phase::Leased if !is_at_most_once => return retry::on_lease_expired(local, replicator, index, out),
        Phase::Leased if is_forgotten => return expire(local, replicator, index, out),
        Phase::BackingOff | Phase::HandingOff if handoff::follow_successor(local, index, out) => return,
        Phase::BackingOff | Phase::HandingOff
            if dead_letter::retry_dead_letter(local, replicator, index, out) =>
        {
            return;
        }
        Phase::BackingOff if retry::dead_letter_if_exhausted(local, replicator, index, out) => return,
        Phase::BackingOff | Phase::HandingOff | Phase::Suspended => Cause::Released,
        // An RC1 holder may have continued the job, and objects only when it is asked.
        Phase::Standby if !is_at_most_once && !holders.intersection(local.nodes.rc1_members()).is_empty() => {
            local.store.mark_ownership_uncertain(index, Stage::Dequeued, now);
            return replicator.watch(local, index);
        }
        // DEQUEUE has removed the job, so the end of the pause must not put it back. A dead letter is exempt, because
        // it may never have been queued.
        Phase::Standby if is_paused && local.store.jobs.extras_at(index).get(DEAD_LETTER).is_none() => {
            return local.store.set_due(index, Due::Dequeued(Some(local.store.jobs[index].retry().millis())));
        }
        Phase::Standby | Phase::Delayed | Phase::Leased | Phase::Prepared | Phase::AwaitingFanOut => {
            Cause::Timer
        }
        Phase::Replicating | Phase::Queued | Phase::Ended => unreachable!("the job is active"),
    };
    if is_paused && phase.precedes_queueing() {
        return local.store.suspend(index, cause);
    }
    // After a restart or a takeover, a dead letter that a pause had suspended is backing off, and one that another
    // holder created is in standby.
    if is_topic
        && (phase == Phase::Delayed
            || matches!(phase, Phase::BackingOff | Phase::Standby)
                && dead_letter::is_dead_letter_awaiting_fan_out(&local.store, index))
        && dead_letter::retry_dead_letter_fan_out(local, replicator, index, out)
    {
        return;
    }
    if is_topic
        && phase.precedes_queueing()
        && fan_out::has_missed_binding(&local.store, &local.store.jobs[index])
        && fan_out::enter_topic_again(local, replicator, index, out)
    {
        return;
    }
    // A parked job gets its next due time from its feature. A delivered at-most-once job must lose its due time, or its
    // timer would fire forever.
    if !local.store.queue(index, cause) || phase.is_parked() {
        local.store.set_due(index, Due::Never);
    }
}
