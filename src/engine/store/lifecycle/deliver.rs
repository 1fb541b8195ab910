//! Handing the next job of a queue over, to a worker or to another node.
//!
//! A spilled body does not hold this up: the reply or message gets a read in its place, and waits for the driver.

use super::Cause;
use super::due::Due;
use crate::bus::Counts;
use crate::engine::api::Effects;
use crate::engine::api::input::HandedJob;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::Store;
use crate::engine::store::job::{JobFlags, SHORTEST_PATIENCE};
use crate::engine::store::job_table::JobTable;
use crate::engine::store::journal::Change;
use crate::engine::store::lifecycle::ownership::Todo;
use crate::engine::store::phase::Phase;
use crate::engine::store::queue::discipline::Taker;
use crate::types::Millis;

/// How long a lease lasts before the other holders are told of it.
const SILENT_LEASE: Millis = Millis(1000);
/// How long a job waits whose body could not be read.
const UNREAD_PAUSE: Millis = Millis(1000);
/// How many at-most-once jobs one fetch sets aside while the disk fails.
const MOST_SUSPENDED_AT_ONCE: usize = 1000;
/// How many jobs it passes over in all: more than a segment holds.
const MOST_SKIPPED_AT_ONCE: usize = 10_000;

impl JobTable {
    /// The job of a delivery, unless something has happened to it since.
    pub(crate) fn still_handed(&self, handed: &HandedJob) -> Option<JobIndex> {
        self.find(&handed.id).filter(|index| {
            let job = &self[*index];
            job.is_in_flight()
                && (job.nacks(), job.additional_deliveries()) == (handed.nacks, handed.additional_deliveries)
        })
    }
}

impl Store {
    /// Adds the next job of a queue that exists to the rows of a worker's reply. False if none may go. Without a `lease` the
    /// worker has the retry time of the job.
    #[inline]
    pub(crate) fn deliver(&mut self, queue: QueueId, lease: Option<Millis>, out: &mut Effects) -> bool {
        let Some(job) = self.claim(queue, Taker::Worker) else { return false };
        self.hand_to_worker(job, lease, out);
        true
    }

    /// Takes the next job of a queue out for another node. The caller hands it over in the same step.
    pub(crate) fn take_for_node(&mut self, queue: QueueId) -> Option<JobIndex> {
        let index = self.claim(queue, Taker::Node)?;
        self.set_state(index, Phase::Standby);
        Some(index)
    }

    /// The same for a job that waits, whatever its place in its queue. False if it must stay here for now.
    pub(crate) fn take_out_of_turn(&mut self, job: JobIndex) -> bool {
        self.take_out_of_queue(job)
            && !self.suspend_if_unrecordable(job)
            && !self.set_aside_if_expired(job)
            && !self.postpone_if_suspect(job)
    }

    /// Takes the next job out of its queue.
    #[inline]
    fn claim(&mut self, name: QueueId, taker: Taker) -> Option<JobIndex> {
        if self.disk.fails || self.queues.sweep.is_some() || self.spill.suspects.exist() {
            return self.claim_with_checks(name, taker);
        }
        let job = self.claim_any(name, taker)?;
        if self.set_aside_if_expired(job) { self.claim_with_checks(name, taker) } else { Some(job) }
    }

    #[cold]
    #[inline(never)]
    fn claim_with_checks(&mut self, name: QueueId, taker: Taker) -> Option<JobIndex> {
        self.update_policy_now(name);
        let mut suspended = 0;
        for _ in 0..MOST_SKIPPED_AT_ONCE {
            let job = self.claim_any(name, taker)?;
            if self.suspend_if_unrecordable(job) {
                suspended += 1;
                if suspended == MOST_SUSPENDED_AT_ONCE {
                    break;
                }
            } else if !self.set_aside_if_expired(job) && !self.postpone_if_suspect(job) {
                return Some(job);
            }
        }
        None
    }

    /// Timers run late after a stall, or when many are due. An expired job that has left its queue waits for its own.
    #[inline]
    fn set_aside_if_expired(&mut self, index: JobIndex) -> bool {
        let is_expired = self.jobs[index].expires_at() <= self.now;
        if is_expired {
            self.set_state(index, Phase::Standby);
        }
        is_expired
    }

    /// A job that has left its queue waits while its body may be unreadable.
    fn postpone_if_suspect(&mut self, index: JobIndex) -> bool {
        let waits = self.spill.suspects.needs_probe(&self.jobs, index);
        if waits {
            self.set_state(index, Phase::Standby);
            self.hold_back_unread(index);
        }
        waits
    }

    /// An at-most-once job that has left its queue waits while the disk fails: a restart would not know of its delivery.
    fn suspend_if_unrecordable(&mut self, index: JobIndex) -> bool {
        let waits = self.disk.fails && self.jobs[index].is_at_most_once();
        if waits {
            self.set_state(index, Phase::Standby);
            self.suspend(index, Cause::Released);
        }
        waits
    }

    #[inline(always)]
    fn claim_any(&mut self, name: QueueId, taker: Taker) -> Option<JobIndex> {
        let queue = self.queues.queue_mut(name)?;
        let job = queue.take_next(&mut self.jobs, self.now, taker)?;
        if queue.is_empty() {
            self.queues.watch_idle(name, self.now);
        }
        Some(job)
    }

    /// The lease starts now, so that the job is not queued again before its whole retry period has passed, however long
    /// it had waited.
    fn hand_to_worker(&mut self, index: JobIndex, lease: Option<Millis>, out: &mut Effects) {
        if self.statistics.timing.is_on {
            self.statistics.timing.time_delivery(&self.jobs, &mut self.queues, index, self.now);
        }
        self.set_state(index, Phase::Leased);
        let job = self.jobs.job_mut(index);
        job.flags.insert(JobFlags::DELIVERED);
        if !job.is_at_most_once() {
            let is_counted = job.has_extras() && self.count_delivery(index);
            self.set_due(index, Due::Leased(lease));
            if self.jobs[index].is_shared() {
                self.plan_lease_announcement(index, lease, is_counted);
            }
        }
        let job = &self.jobs[index];
        let counters = (job.nacks(), job.additional_deliveries());
        out.add_row(job.id, self.queues.name(job.queue), job.body(), counters, self.jobs.extras_at(index));
    }

    /// Most jobs end before their lease is announced. The other holders must know at once of one that outlasts the retry time,
    /// and of a delivery that counts against a limit.
    #[inline]
    fn plan_lease_announcement(&mut self, index: JobIndex, lease: Option<Millis>, is_counted: bool) {
        if is_counted || lease.is_some_and(|lease| lease > self.jobs[index].patience()) {
            return self.announce(index, Counts::NONE);
        }
        self.next_step(index);
        self.jobs.job_mut(index).set_todo(Todo::Announce, true);
        self.wake_by(index, self.now + SILENT_LEASE);
    }

    /// The reply with a job waits for the disk. Its worker is to have the retry time from when it gets the job.
    pub(crate) fn renew_unsent(&mut self, handed: &HandedJob) {
        let Some(index) = self.jobs.still_handed(handed) else { return };
        let job = &self.jobs[index];
        let lease = job.retry().millis().max(SHORTEST_PATIENCE);
        if !job.is_at_most_once() && job.requeue_at() < self.now + lease {
            self.set_due(index, Due::Leased(Some(lease)));
            self.plan_lease_announcement(index, None, false);
        }
    }

    fn undo_delivery(&mut self, handed: &HandedJob) -> Option<JobIndex> {
        let index = self.jobs.still_handed(handed)?;
        if self.jobs[index].is_at_most_once() {
            self.jobs.job_mut(index).flags.remove(JobFlags::DELIVERED);
        } else {
            self.uncount_delivery(index);
        }
        Some(index)
    }

    /// The body of a job could not be read for its worker. The delivery does not count, and the job waits a moment: at the head
    /// of its queue it would hold up all others.
    pub(crate) fn postpone_unread(&mut self, handed: &HandedJob) {
        if let Some(index) = self.undo_delivery(handed) {
            self.hold_back_unread(index);
        }
    }

    fn hold_back_unread(&mut self, index: JobIndex) {
        self.set_due(index, Due::HeldBack(UNREAD_PAUSE));
        self.journal.mark_changed(index, Change::Standing);
        self.announce(index, Counts::NONE);
    }

    /// A job did not reach the worker that it was handed to: it goes back to its place in its queue, and the delivery does
    /// not count. Unless something has happened to it since.
    pub(crate) fn take_back(&mut self, handed: &HandedJob) {
        let Some(index) = self.undo_delivery(handed) else { return };
        let name = self.jobs[index].queue;
        if self.enter_queue(index, Cause::Moved) {
            self.agenda.ready.push(name);
        }
        self.announce(index, Counts::NONE);
    }
}
