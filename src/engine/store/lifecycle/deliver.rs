//! Takes jobs out of their queues for workers or for other nodes, and reverts deliveries that fail.
//!
//! A body that is spilled to disk does not block a delivery. The reply or message gets a read request in place of the
//! body, and waits for the driver to complete the read.
//!
//! A body is *suspect* if a read from its file has failed.

use super::Cause;
use super::due::Due;
use crate::bus::Counts;
use crate::engine::api::Effects;
use crate::engine::api::input::HandedJob;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::Store;
use crate::engine::store::derived::is_derived;
use crate::engine::store::job::JobFlags;
use crate::engine::store::job_table::JobTable;
use crate::engine::store::journal::Change;
use crate::engine::store::lifecycle::ownership::Todo;
use crate::engine::store::phase::Phase;
use crate::engine::store::queue::discipline::Taker;
use crate::engine::timeouts::{LEASE_ANNOUNCEMENT_DELAY, MIN_HOLDER_TIMEOUT};
use crate::types::Millis;

/// The backoff for a job whose body could not be read.
const READ_FAILURE_BACKOFF: Millis = Millis(1000);
/// The maximum number of at-most-once jobs that one fetch suspends while the disk is failing.
const MAX_SUSPENDED_PER_FETCH: usize = 1000;
/// The maximum number of jobs that one fetch skips for any reason. It is more than a segment file holds.
const MAX_SKIPPED_PER_FETCH: usize = 10_000;

impl JobTable {
    /// Finds the job of a delivery, unless the job has ended or been requeued since.
    pub(crate) fn find_in_flight(&self, handed: &HandedJob) -> Option<JobIndex> {
        self.find(&handed.id).filter(|index| {
            let job = &self[*index];
            job.is_in_flight()
                && (job.nacks(), job.additional_deliveries()) == (handed.nacks, handed.additional_deliveries)
        })
    }
}

impl Store {
    /// Delivers the next job of an existing queue by adding it to a worker's reply. Returns false if no job can be
    /// delivered. `lease` defaults to the job's retry time.
    #[inline]
    pub(crate) fn deliver(&mut self, queue: QueueId, lease: Option<Millis>, out: &mut Effects) -> bool {
        let Some(job) = self.dequeue(queue, Taker::Worker) else { return false };
        self.hand_to_worker(job, lease, out);
        true
    }

    /// Like [`Store::deliver`], for a worker that fetches by a pattern. Stops at a job that is hidden from its prefix.
    pub(crate) fn deliver_by_pattern(
        &mut self,
        queue: QueueId,
        prefix: &[u8],
        lease: Option<Millis>,
        out: &mut Effects,
    ) -> bool {
        let Some(job) = self.dequeue_with_checks(queue, Taker::Worker, Some(prefix)) else { return false };
        self.hand_to_worker(job, lease, out);
        true
    }

    /// Dequeues the next job for another node. The caller must transfer it in the same step.
    pub(crate) fn take_for_node(&mut self, queue: QueueId) -> Option<JobIndex> {
        let index = self.dequeue(queue, Taker::Node)?;
        self.set_state(index, Phase::Standby);
        Some(index)
    }

    /// Dequeues a specific job for another node, regardless of its position. Returns false if the job must stay here
    /// for now.
    pub(crate) fn take_specific_for_node(&mut self, job: JobIndex) -> bool {
        self.take_out_of_queue(job)
            && !self.suspend_if_unrecordable(job)
            && !self.set_aside_if_expired(job)
            && !self.postpone_if_suspect(job)
    }

    /// Takes the next job out of its queue.
    #[inline]
    fn dequeue(&mut self, name: QueueId, taker: Taker) -> Option<JobIndex> {
        // Rare states in which a job may have to be skipped, or the queue's cached policy may be outdated.
        if self.disk.fails
            || self.queues.sweep.is_some()
            || self.spill.suspects.exist()
            || self.crashes.may_hold_back()
        {
            return self.dequeue_with_checks(name, taker, None);
        }
        let job = self.dequeue_unchecked(name, taker)?;
        if self.set_aside_if_expired(job) { self.dequeue_with_checks(name, taker, None) } else { Some(job) }
    }

    /// Like `dequeue`, but skips the jobs that cannot be delivered now, up to a limit. Takes no job that is hidden
    /// from the pattern with `prefix`.
    #[inline(never)]
    fn dequeue_with_checks(
        &mut self,
        name: QueueId,
        taker: Taker,
        prefix: Option<&[u8]>,
    ) -> Option<JobIndex> {
        self.update_policy_now(name);
        let mut suspended = 0;
        for _ in 0..MAX_SKIPPED_PER_FETCH {
            if prefix.is_some_and(|prefix| self.queues.hides_next_job(prefix, name, &self.jobs)) {
                break;
            }
            if taker == Taker::Worker && self.crashes.may_hold_back() && self.hold_back_suspect(name) {
                continue;
            }
            let job = self.dequeue_unchecked(name, taker)?;
            if self.suspend_if_unrecordable(job) {
                suspended += 1;
                if suspended == MAX_SUSPENDED_PER_FETCH {
                    break;
                }
            } else if !self.set_aside_if_expired(job) && !self.postpone_if_suspect(job) {
                return Some(job);
            }
        }
        None
    }

    /// Moves a just-dequeued job to standby if it has expired, and returns whether it has. Its timer will remove it.
    /// Timers can fire late after a stall, or when many are due.
    #[inline]
    fn set_aside_if_expired(&mut self, index: JobIndex) -> bool {
        let is_expired = self.jobs[index].expires_at() <= self.now;
        if is_expired {
            self.set_state(index, Phase::Standby);
        }
        is_expired
    }

    /// Postpones a just-dequeued job if its body may be unreadable, and returns whether it did.
    fn postpone_if_suspect(&mut self, index: JobIndex) -> bool {
        let waits = self.spill.suspects.needs_probe(&self.jobs, index);
        if waits {
            self.set_state(index, Phase::Standby);
            self.back_off_unreadable(index);
        }
        waits
    }

    /// Suspends a just-dequeued at-most-once job if the disk is failing, and returns whether it did. The delivery could
    /// not be logged, so a restart would repeat it.
    fn suspend_if_unrecordable(&mut self, index: JobIndex) -> bool {
        let waits = self.disk.fails && self.jobs[index].is_at_most_once();
        if waits {
            self.set_state(index, Phase::Standby);
            self.suspend(index, Cause::Released);
        }
        waits
    }

    /// Takes the next job out of its queue, without checking whether it can be delivered.
    #[inline(always)]
    fn dequeue_unchecked(&mut self, name: QueueId, taker: Taker) -> Option<JobIndex> {
        let queue = self.queues.queue_mut(name)?;
        let job = queue.take_next(&mut self.jobs, self.now, taker)?;
        if queue.is_empty() {
            self.queues.watch_idle(name, self.now);
        } else if queue.line.matches_pattern && is_derived(self.jobs.extras_at(job)) {
            // The job may have hidden those behind it from a pattern.
            self.agenda.mark_ready(name);
        }
        Some(job)
    }

    /// Leases the job to a worker and adds it to the reply. The lease starts now, so that the job is not requeued
    /// before its whole retry period has passed, however long it waited in the queue.
    fn hand_to_worker(&mut self, index: JobIndex, mut lease: Option<Millis>, out: &mut Effects) {
        if self.queues.policies.has_had_declaration {
            lease = lease.or_else(|| self.declared_lease(index));
        }
        if self.statistics.timing.is_on {
            self.statistics.timing.time_delivery(&self.jobs, &mut self.queues, index, self.now);
        }
        self.set_state(index, Phase::Leased);
        let job = self.jobs.job_mut(index);
        job.flags.insert(JobFlags::DELIVERED);
        if job.is_at_most_once() {
            self.spend(index);
        } else {
            let is_counted = job.has_extras() && self.count_delivery(index);
            self.set_due(index, Due::Leased(lease));
            if self.jobs[index].is_shared() {
                self.plan_lease_announcement(index, lease, is_counted);
            }
        }
        let job = &self.jobs[index];
        let (nacks, additional) = (job.nacks(), job.additional_deliveries());
        out.add_row(
            job.id,
            self.queues.name(job.queue),
            job.body(),
            nacks,
            additional,
            self.jobs.extras_at(index),
        );
    }

    /// Arranges the removal of a delivered at-most-once job, in case its worker does not acknowledge it.
    #[inline(never)]
    fn spend(&mut self, index: JobIndex) {
        self.list_job(index);
        self.set_due(index, Due::Attempt(self.jobs[index].forgotten_at(self.now)));
    }

    /// Announces a lease to the other holders after a delay, by which time most jobs have ended. Announces it at once
    /// if it outlasts the retry time, or if the delivery counts against a limit.
    #[inline]
    fn plan_lease_announcement(&mut self, index: JobIndex, lease: Option<Millis>, is_counted: bool) {
        if is_counted || lease.is_some_and(|lease| lease > self.jobs[index].holder_timeout()) {
            return self.announce(index, Counts::NONE);
        }
        self.next_step(index);
        self.jobs.job_mut(index).set_todo(Todo::Announce, true);
        self.wake_by(index, self.now + LEASE_ANNOUNCEMENT_DELAY);
    }

    /// Extends the lease of a job whose reply is still waiting for the disk, so that the worker has the full retry time
    /// from when it receives the job.
    pub(crate) fn renew_unsent(&mut self, handed: &HandedJob) {
        let Some(index) = self.jobs.find_in_flight(handed) else { return };
        let job = &self.jobs[index];
        let lease = job.retry().millis().max(MIN_HOLDER_TIMEOUT);
        if !job.is_at_most_once() && job.requeue_at() < self.now + lease {
            self.set_due(index, Due::Leased(Some(lease)));
            self.plan_lease_announcement(index, None, false);
        }
    }

    /// Takes back the count of a delivery, and returns its job. Returns `None` if the job has ended or been
    /// requeued since.
    fn undo_delivery(&mut self, handed: &HandedJob) -> Option<JobIndex> {
        let index = self.jobs.find_in_flight(handed)?;
        if self.jobs[index].is_at_most_once() {
            self.unlist_job(index);
            self.jobs.job_mut(index).flags.remove(JobFlags::DELIVERED);
        } else {
            self.uncount_delivery(index);
        }
        Some(index)
    }

    /// Reverts a delivery whose body could not be read, and backs the job off briefly. At the head of its queue, the
    /// job would block all others.
    pub(crate) fn postpone_unread(&mut self, handed: &HandedJob) {
        if let Some(index) = self.undo_delivery(handed) {
            self.back_off_unreadable(index);
        }
    }

    fn back_off_unreadable(&mut self, index: JobIndex) {
        self.set_due(index, Due::Backoff(READ_FAILURE_BACKOFF));
        self.journal.mark_changed(index, Change::Standing);
        self.announce(index, Counts::NONE);
    }

    /// Reverts a delivery that did not reach its worker: the job returns to its position in the queue, and the delivery
    /// is not counted. Does nothing if the job has ended or been requeued since.
    pub(crate) fn take_back(&mut self, handed: &HandedJob) {
        let Some(index) = self.undo_delivery(handed) else { return };
        let name = self.jobs[index].queue;
        // `Moved` counts the job as neither new nor retried.
        if self.enter_queue(index, Cause::Moved) {
            self.agenda.mark_ready(name);
        }
        self.announce(index, Counts::NONE);
    }
}
