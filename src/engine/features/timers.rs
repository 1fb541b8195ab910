//! What happens when the timer of a job fires.

use super::topics::fan_out;
use super::{dead_letter, retry};
use crate::bus::{Counts, Notice};
use crate::engine::api::effect::Effects;
use crate::engine::api::reply::Refusal;
use crate::engine::api::request::states::JobState;
use crate::engine::replication::{Replicator, ack, handoff};
use crate::engine::runtime::handles::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::job::JobFlags;
use crate::engine::store::job_scan::JobScan;
use crate::engine::store::lifecycle::Cause;
use crate::engine::store::lifecycle::due::{Due, warning_at};
use crate::engine::store::phase::Phase;
use crate::types::EndReason;

/// How many jobs one piece of the pass over suspended jobs queues.
const RESUMED_AT_ONCE: usize = 1000;

/// The pass that queues the jobs which fell due while their queue was paused for input.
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
    /// A pause may have ended, or a failure of the disk.
    pub(crate) fn look_for_suspended_jobs(&mut self, store: &mut Store, out: &mut Effects) {
        if store.count_in(Phase::Suspended) > 0 || store.claims.any_awaits_resumption() {
            self.scan = JobScan::START;
            store.rt.work_by(store.rt.now);
            self.resume_suspended_jobs(store, out);
        }
    }

    pub(super) fn resume_suspended_jobs(&mut self, store: &mut Store, out: &mut Effects) {
        if !self.has_work() {
            return;
        }
        let (slots, mut scan) = (store.scan_slots.take(), self.scan);
        let mut found = Vec::new();
        scan.visit(&store.jobs, slots, |index, job| {
            let is_held =
                || if job.is_at_most_once() { store.disk_fails } else { store.policy(job.queue).pause.input };
            if (job.phase == Phase::Suspended || store.claims.awaits_resumption(index)) && !is_held() {
                found.push(index);
            }
            found.len() < RESUMED_AT_ONCE
        });
        self.scan = scan;
        for index in found {
            store.end_awaiting_resumption(index);
            if store.jobs[index].phase == Phase::Suspended {
                store.queue(index, Cause::Released, out);
            }
        }
    }
}

/// Does what a job's time asks for.
pub(crate) fn on_timer(store: &mut Store, replicator: &mut Replicator, index: JobIndex, out: &mut Effects) {
    let job = &store.jobs[index];
    if job.expires_at <= store.rt.now {
        return expire(store, replicator, index, out);
    }
    match job.state() {
        JobState::WaitReplication => replicator.go_on_copying(store, index, out),
        JobState::Active if store.is_purged(job) => replicator.end_purged(store, index, out),
        JobState::Active if replicator.has_live_primary(store, index) => return store.make_dormant(index),
        JobState::Active if is_kept_out_by_pause(store, index) => return store.await_resumption(index),
        JobState::Active => on_active_timer(store, replicator, index, out),
        JobState::Queued => return store.claim_in_time(index),
        JobState::Acked => ack::on_acked_timer(store, index, out),
    }
    // It may be gone now, and another job may have its slot. Queueing sees to the wheel itself.
    match store.jobs.get(index) {
        Some(job) if job.phase != Phase::Queued => store.wake_in_time(index),
        Some(job) if job.is_shared() => store.claim_in_time(index),
        _ => {}
    }
}

/// Whether the job is a replica that is due, and whose queue is paused for input.
fn is_kept_out_by_pause(store: &Store, index: JobIndex) -> bool {
    let job = &store.jobs[index];
    job.phase == Phase::Standby
        && job.requeue_at <= store.rt.now
        && job.is_shared()
        && !job.is_at_most_once()
        && !store.claims.is_restored(index)
        && store.policy(job.queue).pause.input
}

/// A job's life is over. Everybody finds out alone; only a producer that waits must be told.
pub(crate) fn expire(store: &mut Store, replicator: &mut Replicator, index: JobIndex, out: &mut Effects) {
    if store.jobs[index].phase == Phase::Replicating {
        return replicator.give_up(store, index, Refusal::GoneBeforeReplicated, out);
    }
    if store.jobs[index].phase == Phase::Ended {
        // By the clocks of others, who have not been told yet, it may live on, and they may want copies here.
        store.recently_removed.insert(store.jobs[index].id, store.rt.now);
        if store.jobs[index].flags.contains(JobFlags::DONE) {
            handoff::refuse_late_letter(store, &{ store.jobs[index].id });
        }
        return store.drop_record(index);
    }
    let is_responsible = store.is_counted_here(index);
    let is_dead = dead_letter::dead_letter_expired(store, replicator, index, is_responsible, out);
    let why = if is_dead { EndReason::Dead } else { EndReason::Expired };
    if is_responsible {
        store.end(index, why);
    } else {
        store.record_outcome(index, why);
        store.drop_record(index);
    }
}

fn on_active_timer(store: &mut Store, replicator: &mut Replicator, index: JobIndex, out: &mut Effects) {
    let now = store.rt.now;
    let job = &mut store.jobs[index];
    if job.requeue_at > now {
        if job.flags.contains(JobFlags::WARNS) && warning_at(job) <= now {
            job.flags.remove(JobFlags::WARNS);
            let (id, holders) = (job.id, job.holders());
            store.tell_all(holders, id, Notice::WillQueue, out);
        }
        return;
    }
    let (phase, is_at_most_once) = (job.phase, job.is_at_most_once());
    // It was admitted before the restart, so a pause of its queue does not keep it out.
    let is_restored = phase == Phase::Standby && store.claims.is_restored(index);
    let (is_paused, is_topic) = {
        let policy = store.policy(store.jobs[index].queue);
        (policy.pause.input && !is_at_most_once && !is_restored, policy.is_topic())
    };
    let cause = match phase {
        Phase::Leased if !is_at_most_once => return retry::lease_ran_out(store, replicator, index, out),
        Phase::BackingOff | Phase::HandingOff if handoff::follow_successor(store, index, out) => return,
        Phase::BackingOff if retry::give_up_if_exhausted(store, replicator, index, out) => return,
        Phase::BackingOff | Phase::HandingOff | Phase::Suspended => Cause::Released,
        Phase::Standby if is_restored => Cause::Released,
        // It is another holder's turn, who may have the job in its queue.
        Phase::Standby if is_paused => return store.set_due(index, Due::Elsewhere),
        Phase::Standby
        | Phase::Delayed
        | Phase::Leased
        | Phase::Prepared
        | Phase::AwaitingFanOut
        | Phase::Reserved => Cause::Timer,
        Phase::Replicating | Phase::Queued | Phase::Ended => unreachable!("the job is active"),
    };
    if is_paused && phase.precedes_queueing() {
        return store.suspend(index, cause);
    }
    if is_topic
        && phase.precedes_queueing()
        && fan_out::has_missed_binding(store, &store.jobs[index])
        && fan_out::enter_topic_again(store, replicator, index, out)
    {
        return;
    }
    // A parked job gets its next time from its feature. One that was delivered once must not be looked at for ever.
    if !store.queue(index, cause, out) || phase.is_parked() {
        store.set_due(index, Due::Never);
    } else if phase == Phase::Delayed && store.claims.set_restored(index, false) {
        // The other holders expected this earlier, and may have asked in vain a moment ago.
        store.tell_that_queued(index, Counts::NONE, out);
    }
}
