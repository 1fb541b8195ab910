//! Handing the next job of a queue over, to a worker or to another node.
//!
//! A spilled body does not hold this up: the reply or message gets a read in its place, and waits for the driver.

use super::Cause;
use super::due::Due;
use crate::bus::{Counts, Features};
use crate::engine::api::effect::Effects;
use crate::engine::api::input::HandedJob;
use crate::engine::runtime::event::Event;
use crate::engine::runtime::handles::{JobIndex, QueueId};
use crate::engine::store::Store;
use crate::engine::store::job::{JobFlags, SHORTEST_PATIENCE};
use crate::engine::store::journal::Change;
use crate::engine::store::phase::Phase;
use crate::engine::store::queue::discipline::Taker;
use crate::types::{JobId, Millis, NodeIndex, NodeSet, Span32};

/// How long an at-most-once job waits for the node that it is handed to.
const RESERVATION_TIMEOUT: Millis = Millis(2000);
/// How long a job waits whose body could not be read.
const UNREAD_PAUSE: Millis = Millis(1000);
/// How many at-most-once jobs one fetch sets aside while the disk fails.
const MOST_SUSPENDED_AT_ONCE: usize = 1000;

impl Store {
    /// Adds the next job of a queue that exists to the rows of a worker's reply. False if none may go. Without a `lease` the
    /// worker has the retry time of the job.
    #[inline]
    pub(crate) fn deliver(&mut self, queue: QueueId, lease: Option<Millis>, out: &mut Effects) -> bool {
        let Some(job) = self.claim(queue, Taker::Worker) else { return false };
        self.hand_to_worker(job, lease, out);
        true
    }

    /// Hands up to `count` jobs of a queue to another node. Returns the IDs of the first jobs, as long as that node has
    /// their copies, the number of the jobs that go to the images of `out`, and the number of all.
    pub(crate) fn deliver_to_node(
        &mut self,
        queue: QueueId,
        to: NodeIndex,
        count: usize,
        out: &mut Effects,
    ) -> (Vec<JobId>, usize, usize) {
        let takes_ids = self.coordinators.side().contains(to);
        let (mut ids, mut images, mut all) = (Vec::new(), 0, 0);
        while all < count
            && let Some(index) = self.claim(queue, Taker::Node)
        {
            let job = &self.jobs[index];
            all += 1;
            if takes_ids && images == 0 && job.is_known_in_full_at(to) {
                ids.push(job.id);
                self.set_state(index, Phase::Standby);
                self.watch_from_afar(index);
            } else {
                images += usize::from(self.hand_to_node(index, to, out));
            }
        }
        (ids, images, all)
    }

    /// Hands a job that waits to another node, whatever its place in its queue. True if it went to the images of `out`.
    pub(crate) fn deliver_out_of_turn(&mut self, job: JobIndex, to: NodeIndex, out: &mut Effects) -> bool {
        self.take_out_of_queue(job);
        !self.suspend_if_unrecordable(job) && self.hand_to_node(job, to, out)
    }

    /// Takes the next job out of its queue.
    #[inline]
    fn claim(&mut self, name: QueueId, taker: Taker) -> Option<JobIndex> {
        if self.disk_fails || self.queues.sweep.is_some() {
            self.claim_with_checks(name, taker)
        } else {
            self.claim_any(name, taker)
        }
    }

    #[cold]
    #[inline(never)]
    fn claim_with_checks(&mut self, name: QueueId, taker: Taker) -> Option<JobIndex> {
        self.update_policy_now(name);
        for _ in 0..MOST_SUSPENDED_AT_ONCE {
            let job = self.claim_any(name, taker)?;
            if !self.suspend_if_unrecordable(job) {
                return Some(job);
            }
        }
        None
    }

    /// An at-most-once job that has left its queue waits while the disk fails: a restart would not know of its delivery.
    fn suspend_if_unrecordable(&mut self, index: JobIndex) -> bool {
        let waits = self.disk_fails && self.jobs[index].is_at_most_once();
        if waits {
            self.set_state(index, Phase::Standby);
            self.suspend(index, Cause::Released);
        }
        waits
    }

    #[inline(always)]
    fn claim_any(&mut self, name: QueueId, taker: Taker) -> Option<JobIndex> {
        let queue = self.queues.queue_mut(name)?;
        let job = queue.take_next(&mut self.jobs, self.rt.now, taker)?;
        if queue.is_empty() {
            self.queues.watch_idle(name, self.rt.now);
        }
        Some(job)
    }

    /// The lease starts now, so that the job is not queued again before its whole retry period has passed, however long
    /// it had waited.
    fn hand_to_worker(&mut self, index: JobIndex, lease: Option<Millis>, out: &mut Effects) {
        if self.timing.is_on {
            self.time_delivery(index);
        }
        self.set_state(index, Phase::Leased);
        let job = &mut self.jobs[index];
        job.flags.insert(JobFlags::DELIVERED);
        if !job.is_at_most_once() {
            if job.has_extras() {
                self.count_delivery(index, out);
            }
            self.set_due(index, Due::Leased(lease));
            if lease.is_some() {
                self.tell_long_lease(self.jobs[index].holders(), index, out);
            }
        }
        let job = &self.jobs[index];
        let counters = (job.nacks, job.additional_deliveries);
        out.add_row(job.id, self.queues.name(job.queue), &job.body, counters, self.jobs.extras_at(index));
    }

    /// The job of a delivery, unless something has happened to it since.
    pub(crate) fn still_handed(&self, handed: &HandedJob) -> Option<JobIndex> {
        self.jobs.find(&handed.id).filter(|index| {
            let job = &self.jobs[*index];
            job.is_in_flight()
                && (job.nacks, job.additional_deliveries) == (handed.nacks, handed.additional_deliveries)
        })
    }

    /// The reply with a job waits for the disk. Its worker is to have the retry time from when it gets the job.
    pub(crate) fn renew_unsent(&mut self, handed: &HandedJob) {
        let Some(index) = self.still_handed(handed) else { return };
        let job = &self.jobs[index];
        let lease = job.retry.millis().max(SHORTEST_PATIENCE);
        if !job.is_at_most_once() && job.requeue_at < self.rt.now + lease {
            self.set_due(index, Due::Leased(Some(lease)));
        }
    }

    fn undo_delivery(&mut self, handed: &HandedJob, out: &mut Effects) -> Option<JobIndex> {
        let index = self.still_handed(handed)?;
        if self.jobs[index].is_at_most_once() {
            self.jobs[index].flags.remove(JobFlags::DELIVERED);
        } else {
            self.uncount_delivery(index, out);
        }
        Some(index)
    }

    /// The body of a job could not be read for its worker. The delivery does not count, and the job waits a moment: at the head
    /// of its queue it would hold up all others.
    pub(crate) fn postpone_unread(&mut self, handed: &HandedJob, out: &mut Effects) {
        if let Some(index) = self.undo_delivery(handed, out) {
            self.set_due(index, Due::HeldBack(UNREAD_PAUSE));
            self.mark_changed(index, Change::Standing);
            self.tell_that_held_to(self.jobs[index].holders(), index, UNREAD_PAUSE, Counts::NONE, out);
        }
    }

    /// A job did not reach the worker that it was handed to: it goes back to its place in its queue, and the delivery does
    /// not count. Unless something has happened to it since.
    pub(crate) fn take_back(&mut self, handed: &HandedJob, out: &mut Effects) {
        let Some(index) = self.undo_delivery(handed, out) else { return };
        let name = self.jobs[index].queue;
        if self.enter_queue(index, Cause::Moved) {
            self.ready.push(name);
        }
        if self.jobs[index].is_shared() {
            self.tell_that_queued(index, Counts::NONE, out);
        }
    }

    /// The job will be in the other node's queue. This node's copy only takes care that it is not forgotten; of an
    /// at-most-once job there must be no copy. True if the job went to the images of `out`.
    fn hand_to_node(&mut self, index: JobIndex, node: NodeIndex, out: &mut Effects) -> bool {
        self.set_state(index, Phase::Standby);
        self.add_holders(index, NodeSet::only(node));
        let is_at_most_once = self.jobs[index].is_at_most_once();
        if is_at_most_once && self.nodes.those_with(Features::EXTENSIONS).contains(node) {
            // It goes in two phases, and is queued here again if the first one fails.
            self.set_due(index, Due::In(RESERVATION_TIMEOUT));
            self.jobs[index].flags.remove(JobFlags::ANNOUNCED);
            self.jobs[index].flags.insert(JobFlags::HANDED_ON);
            self.emit(Event::ReservationWanted { job: self.jobs[index].id, node });
            return false;
        }
        self.image_of(index, Span32::ZERO, out);
        if is_at_most_once {
            self.drop_record(index);
        } else {
            self.watch_from_afar(index);
        }
        true
    }

    /// Another node queues the job now. This node queues it again if it hears nothing more of it.
    fn watch_from_afar(&mut self, index: JobIndex) {
        self.jobs[index].flags.insert(JobFlags::ANNOUNCED);
        self.claims.set_restored(index, false);
        self.set_due(index, Due::Restarted);
        self.jobs[index].flags.insert(JobFlags::HANDED_ON);
    }
}
