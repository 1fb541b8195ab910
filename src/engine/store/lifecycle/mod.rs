//! The state transitions of a job on this node. Only this module changes a job's phase, its due time or its position in
//! a queue.
//!
//! | Method | What it does | File |
//! | --- | --- | --- |
//! | `make` | creates a job from a draft | `create.rs` |
//! | `set_due` | sets a job's due time and timer | `due.rs` |
//! | `queue`, `take_out_of_queue` | adds a job to its queue, or removes it | `mod.rs` |
//! | `deliver`, `take_for_node` | dequeues the next job for a worker or for another node | `deliver.rs` |
//! | `acknowledge`, `end` | ends a job, and counts the reason | `end.rs` |
//! | `follow`, `issue_term`, `assume_ownership` | changes the owner of a job | `ownership.rs` |
//!
//! The layers above handle client requests and peer messages, decide what happens to a job, and then call these
//! methods.
//!
//! `announce` reports a change of a job to its other holders. `JobFlags::ANNOUNCED` means that the job has been queued
//! before.

pub(crate) mod create;
pub(crate) mod deliver;
pub(crate) mod due;
pub(crate) mod end;
mod fan_out_time;
pub(crate) mod losses;
pub(crate) mod ownership;
pub(crate) mod restore;

use super::Store;
use super::job::{Job, JobFlags};
use super::job_table::JobTable;
use super::journal::Change;
use super::phase::Phase;
use super::queue::Queue;
use crate::bus::Counts;
use crate::engine::runtime::{Event, JobIndex, QueueId};
use crate::types::Millis;
use crate::types::extras::{COMMITTED, PREPARED, Pairs, TARGETS};
use due::Due;

impl JobTable {
    /// How many jobs are in a phase.
    pub(crate) fn count_in(&self, phase: Phase) -> u64 {
        self.in_phase[phase as usize]
    }

    /// Whether the job is a prepared job, a topic job, or waits for other jobs. None goes to its queue when it is due.
    pub(crate) fn is_parked_job(&self, index: JobIndex) -> bool {
        Phase::at_rest(self.extras(&self[index])).is_parked()
    }
}

impl Store {
    /// Puts a job into its queue, and returns true if it was queued or reported as a parked job that is due.
    ///
    /// A job is not queued if another node owns it, or if it is already queued, has ended, or is an at-most-once job
    /// that was delivered. The caller must check whether the queue is paused for input.
    pub(crate) fn queue(&mut self, index: JobIndex, cause: Cause) -> bool {
        let job = &self.jobs[index];
        if !may_be_queued(job) {
            return self.report_parked(index);
        }
        let was_queued_before = job.flags.contains(JobFlags::ANNOUNCED);
        let (name, counts) = (job.queue, self.count_queueing(index, cause));
        let is_first = !was_queued_before && matches!(cause, Cause::Timer | Cause::Released);
        if self.enter_queue(index, if is_first { Cause::First } else { cause }) {
            self.agenda.mark_ready(name);
        }
        if was_queued_before || cause == Cause::Nack {
            self.on_requeued(index, cause, counts);
        } else if cause == Cause::Command {
            // The other holders expect the first queueing, so it is announced only if ENQUEUE brings it forward.
            self.announce(index, counts);
        }
        true
    }

    /// Counts that a job has returned to its queue, and notifies the other holders.
    fn on_requeued(&mut self, index: JobIndex, cause: Cause, counts: Counts) {
        self.clear_progress(index);
        if !matches!(cause, Cause::Moved | Cause::First)
            && let Some(queue) = self.queues.queue_mut(self.jobs[index].queue)
        {
            queue.count_queued_again();
        }
        self.announce(index, counts);
    }

    /// Counts a queueing as a further attempt unless it is the job's first, and returns what was counted.
    #[inline(always)]
    fn count_queueing(&mut self, index: JobIndex, cause: Cause) -> Counts {
        let flags = &mut self.jobs.job_mut(index).flags;
        let announced = flags.contains(JobFlags::ANNOUNCED);
        flags.insert(JobFlags::ANNOUNCED);
        let counts = match cause {
            Cause::Nack => Counts::NACK,
            Cause::Released | Cause::First => return Counts::NONE,
            _ if announced => Counts::DELIVERY,
            _ => return Counts::NONE,
        };
        self.count_attempt(index, counts);
        counts
    }

    /// Backs a job off after a failed delivery, so that no node queues it for `pause`. Returns false if the job is
    /// already held back or cannot be queued.
    pub(crate) fn back_off(&mut self, index: JobIndex, cause: Cause, pause: Millis) -> bool {
        let job = &self.jobs[index];
        if !may_be_queued(job) || job.phase.is_held() {
            return false;
        }
        let counts = self.count_queueing(index, cause);
        self.clear_progress(index);
        self.journal.mark_changed(index, Change::Standing);
        self.set_due(index, Due::Backoff(pause));
        self.announce(index, counts);
        true
    }

    /// Puts an active job into its queue without notifying clients or other nodes. Returns true if the queue must be
    /// served, because a client or node may be waiting or the queue is over its capacity.
    ///
    /// Inlined, because every job takes this path.
    #[inline(always)]
    pub(crate) fn enter_queue(&mut self, index: JobIndex, cause: Cause) -> bool {
        let name = self.jobs[index].queue;
        self.set_state(index, Phase::Queued);
        self.set_due(index, Due::Waits);
        let queue = self.queues.open(name, self.now);
        let has_excess = queue.push(&mut self.jobs, index, self.now);
        if has_excess && cause != Cause::First {
            // Only new jobs displace others.
            queue.tolerate_excess();
        }
        if cause == Cause::Moved {
            queue.count_moved_in();
        }
        has_excess || queue.line.has_listeners() || !self.membership.is_alone
    }

    /// Removes a job from its queue and puts it in standby. Returns false if the job was not queued.
    pub(crate) fn take_out_of_queue(&mut self, index: JobIndex) -> bool {
        let job = &self.jobs[index];
        if job.phase != Phase::Queued {
            return false;
        }
        let name = job.queue;
        self.set_state(index, Phase::Standby);
        let queue = self.queues.queue_mut(name).expect("the queue of a queued job exists");
        queue.remove(&mut self.jobs, index);
        if queue.line.has_listeners() {
            // The queue's workers may have been waiting for this job's vote or permit, and must now try the next job.
            self.agenda.mark_ready(name);
        }
        if queue.is_empty() {
            self.queues.watch_idle(name, self.now);
        }
        true
    }

    /// Removes a bounded number of purged jobs from the front of a queue, so that the jobs behind them need not wait
    /// for the purge scan.
    #[cold]
    pub(crate) fn skip_purged(&mut self, name: QueueId) {
        const MAX_PER_CALL: usize = 64;
        for _ in 0..MAX_PER_CALL {
            let Some(job) = self.queues.queue(name).and_then(Queue::purged_next) else { return };
            self.take_out_of_queue(job);
            self.emit(Event::PurgedJobSkipped(self.jobs[job].id));
        }
    }

    /// Changes the phase of a job, and marks the job for the journal.
    #[inline(always)]
    fn set_state(&mut self, index: JobIndex, phase: Phase) {
        if phase == Phase::Ended {
            self.stop_charging(index);
        }
        // A job is not logged while it waits for its replicas, so it now needs its complete record.
        let change =
            if self.jobs[index].phase == Phase::Replicating { Change::New } else { Change::Standing };
        self.set_phase(index, phase);
        self.journal.mark_changed(index, change);
    }

    /// Changes the phase of a job, and updates the phase and in-flight counters.
    #[inline(always)]
    pub(super) fn set_phase(&mut self, index: JobIndex, phase: Phase) {
        let mut job = self.jobs.edit(index);
        let (before, name) = (std::mem::replace(&mut job.phase, phase), job.queue);
        self.jobs.in_phase[before as usize] -= 1;
        self.jobs.in_phase[phase as usize] += 1;
        if let Some(counts) = self.statistics.counts_of(before) {
            counts.remove(name);
            self.statistics.snoozed.remove(index, name);
        }
        if let Some(counts) = self.statistics.counts_of(phase) {
            counts.add(name);
            self.statistics.snoozed.add(&self.jobs, index);
        }
        match (before == Phase::Leased, phase == Phase::Leased) {
            (false, true) => self.queues.begin_in_flight(name),
            (true, false) => self.end_flight(index, name),
            _ => {}
        }
    }

    /// Handles a job that [`Store::queue`] cannot queue. If it is a prepared job or topic job that this node owns,
    /// emits an event for the feature that parked it, and returns true.
    #[cold]
    #[inline(never)]
    fn report_parked(&mut self, index: JobIndex) -> bool {
        let job = &self.jobs[index];
        let is_reported = job.phase.is_parked() && job.is_owned();
        if is_reported {
            // The fan-out will create one job for each target, which counts as work of this step.
            let targets = self.jobs.extras_at(index).get(TARGETS).filter(|_| job.phase != Phase::Prepared);
            self.agenda.effort.add_jobs(Pairs::new(targets.unwrap_or_default()).count());
            self.emit(Event::HeldJobDue(job.id));
        }
        is_reported
    }

    /// Suspends a job that fell due while its queue is paused for input. The attempt is counted now, and the job enters
    /// the queue after the pause.
    pub(crate) fn suspend(&mut self, index: JobIndex, cause: Cause) {
        let counts = if self.jobs[index].flags.contains(JobFlags::ANNOUNCED) {
            self.count_queueing(index, cause)
        } else {
            Counts::NONE
        };
        self.clear_progress(index);
        self.set_due(index, Due::Suspended);
        self.journal.mark_changed(index, Change::Standing);
        self.announce(index, counts);
    }

    /// Keeps all nodes from delivering a job for `pause`, because a successor is about to replace it.
    pub(crate) fn begin_hand_off(&mut self, index: JobIndex, pause: Millis) {
        self.take_out_of_queue(index);
        self.set_due(index, Due::HandOff(pause));
        self.journal.mark_changed(index, Change::Standing);
        self.announce(index, Counts::NONE);
    }

    /// Queues an event for the layers above.
    pub(crate) fn emit(&mut self, event: Event) {
        self.agenda.events.push_back(event);
    }

    /// Records that a job of this queue is no longer in flight. Under an in-flight limit, that may allow another
    /// delivery.
    #[inline]
    fn end_flight(&mut self, index: JobIndex, name: QueueId) {
        self.statistics.timing.time_end_of_lease(&mut self.queues, index, name, self.now);
        if self.queues.end_in_flight(name, index) {
            self.agenda.mark_ready(name);
        }
    }

    /// Commits a prepared job, or releases one that waits for other jobs. The caller sets its due time.
    pub(crate) fn commit(&mut self, index: JobIndex) {
        if self.jobs[index].phase == Phase::AwaitingJobs {
            return self.release_from_wait(index);
        }
        self.report_resolved(index);
        let mut extras = self.jobs.extras_at(index).clone();
        extras.remove(PREPARED);
        extras.set(COMMITTED, b"");
        self.set_phase(index, Phase::at_rest(&extras));
        let mut job = self.jobs.edit(index);
        job.set_counters(job.nacks(), 0);
        self.jobs.set_extras(index, extras);
        self.journal.mark_changed(index, Change::New);
    }

    /// Reports that a prepared job was committed or rolled back, so that its status check, if any, can be cancelled.
    #[cold]
    fn report_resolved(&mut self, index: JobIndex) {
        let job = &self.jobs[index];
        if let Some(first) = self.jobs.extras(job).number(PREPARED).map(Millis) {
            let queue = self.queues.name(job.queue).into();
            let (created, was_owner) = (job.ctime.millis(), job.is_owned());
            self.emit(Event::PreparedJobResolved { job: job.id, queue, created, first, was_owner });
        }
    }

    /// Schedules the queue to be served at the end of the step, if a client or node may be waiting for its jobs or it
    /// is over its capacity.
    pub(crate) fn signal(&mut self, name: QueueId) {
        let concerns = |queue: &Queue| queue.line.has_listeners() || queue.has_excess();
        let waited_for = self.queues.queue(name).is_some_and(concerns);
        if waited_for || !self.membership.is_alone {
            self.agenda.mark_ready(name);
        }
    }
}

/// Whether this node may queue the job: it owns the job, the phase allows it, and the job is not an at-most-once job
/// that was already delivered.
fn may_be_queued(job: &Job) -> bool {
    job.phase.precedes_queueing()
        && job.is_owned()
        && !(job.is_at_most_once() && job.flags.contains(JobFlags::DELIVERED))
}

/// Why a job is queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The job was just added, here or elsewhere, and this node is the first to queue it.
    First,
    /// The job came from the queue of another node.
    Moved,
    /// The job's delay has ended, or its lease has expired.
    Timer,
    /// ENQUEUE.
    Command,
    /// NACK.
    Nack,
    /// The job's backoff has ended. The attempt was already counted when the backoff began.
    Released,
}
