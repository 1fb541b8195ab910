//! Background work that re-evaluates the supply and demand of queues, and repeats their reports (`matching.rs`).
//!
//! * Each queue can have one *review* timer, which routing and limits share.
//! * The *coordinator scan* visits all queues after the set of possible coordinators has changed.
//! * The *reminder scan* visits all queues after members have become reachable, and when a partial partition begins or ends.
//!
//! `Traffic` is the routing state of one queue, and `balance` sends the reports.

use super::ReminderScan;
use crate::engine::api::Effects;
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::{Queue, Store};
use crate::types::{JobId, NodeSet, UnixMillis};

/// The maximum number of review timers that one round of background work fires.
const REVIEWS_PER_ROUND: usize = 100;

/// How many slots of the queue table a scan visits in one round of background work.
const SLOTS_PER_ROUND: usize = 256;

impl Delivery {
    /// Schedules a review of a queue for `at`, unless an earlier one is scheduled. Does nothing if the queue has no
    /// `Traffic`.
    pub(in crate::engine::delivery) fn review_queue_by(
        &mut self,
        store: &mut Store,
        queue_id: QueueId,
        at: UnixMillis,
    ) {
        let traffic = store.queues.queue_mut(queue_id).and_then(|queue| queue.traffic.as_mut());
        let Some(traffic) = traffic.filter(|traffic| traffic.ask_at.is_none_or(|before| at < before)) else {
            return;
        };
        if let Some(before) = traffic.ask_at.replace(at) {
            self.queue_reviews.remove(&(before, queue_id));
        }
        self.queue_reviews.insert((at, queue_id));
        store.agenda.work_by(at);
    }

    /// Fires the review timers that are due.
    pub(in crate::engine::delivery) fn review_due_queues(&mut self, local: &mut Local, out: &mut Effects) {
        for _ in 0..REVIEWS_PER_ROUND {
            let Some(&(at, queue_id)) = self.queue_reviews.first() else { return };
            if at > local.store.now {
                return;
            }
            self.queue_reviews.pop_first();
            let queue = local.store.queues.queue_mut(queue_id).expect("a queue with a review timer stays");
            let traffic = queue.traffic.as_mut().expect("a queue with a review timer has traffic");
            traffic.ask_at = None;
            if queue.line.blocking_count() > 0 {
                self.keep_asking_rc1_nodes(local, queue_id, out);
            }
            self.balance(local, queue_id, out);
            // The queue's limits may allow another delivery now.
            local.store.agenda.mark_ready(queue_id);
            local.store.queues.watch_idle(queue_id, local.store.now);
        }
    }

    /// Continues the coordinator scan, in which each queue reports to its new coordinator what the old one knew.
    pub(in crate::engine::delivery) fn continue_coordinator_scan(
        &mut self,
        local: &mut Local,
        out: &mut Effects,
    ) {
        let Some(start) = self.routing.coordinator_scan else { return };
        let end = (start + SLOTS_PER_ROUND).min(local.store.queues.slots());
        for slot in start..end {
            if let Some((queue_id, _)) = local.store.queues.slot(slot) {
                self.report_to_new_coordinator(local, queue_id, out);
            }
        }
        self.routing.coordinator_scan = (end < local.store.queues.slots()).then_some(end);
    }

    /// Repeats a queue's request for permits. Also repeats its supply and demand if its coordinator has changed.
    fn report_to_new_coordinator(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) {
        if local.store.queues.queue(queue_id).is_some_and(|queue| queue.limiter().is_some()) {
            if let Some(limiter) = local.store.queues.queue_mut(queue_id).and_then(Queue::limiter_mut) {
                limiter.reset_coordinator();
            }
            local.store.agenda.mark_ready(queue_id);
        }
        let queue = local.store.queues.queue(queue_id).expect("the caller has found it");
        let has_reported = queue.traffic.as_ref().is_some_and(|traffic| traffic.demand.is_known());
        if !has_reported && queue.is_empty() && queue.line.is_empty() {
            return;
        }
        let reported_to = queue.traffic.as_ref().and_then(|traffic| traffic.demand.reported_to);
        if reported_to.is_none() || reported_to != local.coordinator(queue_id) {
            let now = local.store.now;
            let queue = local.store.queues.queue_mut(queue_id).expect("the caller has found it");
            queue.traffic_mut(now).demand.reset_reports();
        }
        // This is needed even with the same coordinator: a node that was alone meanwhile has stopped its timers.
        self.balance(local, queue_id, out);
    }

    /// Continues the reminder scan, in which each queue reports its waiting workers to the members that have returned.
    pub(in crate::engine::delivery) fn continue_reminder_scan(
        &mut self,
        local: &mut Local,
        out: &mut Effects,
    ) {
        let Some(ReminderScan { returned, next_slot }) = self.routing.reminder_scan else { return };
        let end = (next_slot + SLOTS_PER_ROUND).min(local.store.queues.slots());
        for slot in next_slot..end {
            self.remind_coordinator(local, slot, out);
            self.remind_rc1_nodes(local, slot, returned, out);
        }
        self.routing.reminder_scan =
            (end < local.store.queues.slots()).then_some(ReminderScan { returned, next_slot: end });
    }

    /// Repeats the report of the queue in `slot` now, if its next repetition is far off. A returned member may have
    /// ignored the report, or the coordinator may have matched the report with that member to no effect. Also begins or
    /// ends the queue's bypass.
    fn remind_coordinator(&mut self, local: &mut Local, slot: usize, out: &mut Effects) {
        let Some((queue_id, _)) = local.store.queues.slot(slot) else { return };
        let Some(traffic) = local.store.queues.queue_mut(queue_id).and_then(|queue| queue.traffic.as_mut())
        else {
            return;
        };
        if traffic.demand.repeats_late(local.store.now) {
            traffic.demand.reset_reports();
        } else if traffic.demand.bypasses_coordinator == local.coordinators.is_partially_partitioned() {
            return;
        }
        self.balance(local, queue_id, out);
    }

    /// Restarts the reminder scan.
    pub(crate) fn review_all_reports(&mut self, store: &mut Store) {
        self.routing.schedule_reminders(NodeSet::EMPTY);
        store.agenda.work_by(store.now);
    }

    /// Reports a queue's demand again after a transferred job had already ended on arrival. The coordinator has counted
    /// that job against the demand, although no worker got it.
    pub(crate) fn seek_again(&mut self, local: &mut Local, job: &JobId, out: &mut Effects) {
        let queue_id = local.store.jobs.find(job).map(|index| local.store.jobs[index].queue);
        let Some(queue_id) = queue_id.filter(|queue_id| *queue_id != QueueId::NONE) else {
            // The job's queue is no longer known, so scan all queues.
            self.routing.reminder_scan.get_or_insert(ReminderScan { returned: NodeSet::EMPTY, next_slot: 0 });
            return local.store.agenda.work_by(local.store.now);
        };
        if let Some(traffic) = local.store.queues.queue_mut(queue_id).and_then(|queue| queue.traffic.as_mut())
        {
            traffic.demand.reset_reports();
            self.balance(local, queue_id, out);
        }
    }
}
