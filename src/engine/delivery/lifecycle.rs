//! What delivery does when the cluster or this node changes, and its background work.

use super::Delivery;
use super::getjob::waiters::Waiters;
use super::groups::Grouping;
use super::patterns::prefixes::Patterns;
use super::routing::TransferTotals;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::runtime::Lifecycle;
use crate::engine::store::Store;
use crate::types::{Millis, UnixMillis};

impl Delivery {
    pub(crate) fn on_lifecycle(&mut self, local: &mut Local, event: &Lifecycle, out: &mut Effects) {
        match *event {
            Lifecycle::CoordinatorsChanged => self.routing.schedule_coordinator_scan(!local.nodes.is_alone()),
            Lifecycle::CatchingUp(nodes) => self.routing.schedule_reminders(nodes),
            Lifecycle::NodeForgotten(node) => self.routing.forget_node(node),
            Lifecycle::Leaving(true) => self.redirect_waiters(local, out),
            Lifecycle::Flushed => {
                self.waiters = Waiters::default();
                self.grouping = Grouping::default();
                self.patterns = Patterns::default();
                self.queue_reviews.clear();
                self.held_by_start_barrier.clear();
                self.routing.forget_queues();
            }
            Lifecycle::NodeBack(_)
            | Lifecycle::NodeAnswers(_)
            | Lifecycle::NodeMeetsAgain(_)
            | Lifecycle::NodeSuspected(_)
            | Lifecycle::Removed
            | Lifecycle::NodeFailed(_)
            | Lifecycle::Leaving(false)
            | Lifecycle::PolicyChanged
            | Lifecycle::Restored => {}
        }
        if event.may_follow_lost_messages() && !local.nodes.is_alone() {
            self.limits_scan = Some(0);
            self.grouping.expect_lost_messages(&mut local.store);
        }
        if self.routing.has_work() || self.limits_scan.is_some() {
            local.store.agenda.work_by(local.store.now);
        }
    }

    /// When delivery has background work next.
    pub(crate) fn next_delivery_work(&self, store: &Store) -> Option<UnixMillis> {
        let reviews =
            (self.routing.has_work() || self.limits_scan.is_some()).then_some(store.now + Millis(1));
        let asking = self.queue_reviews.first().map(|(at, _)| *at);
        [reviews, asking, self.grouping.next_deadline(), self.patterns.next_deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    pub(crate) fn do_delivery_work(&mut self, local: &mut Local, out: &mut Effects) {
        self.continue_coordinator_scan(local, out);
        self.continue_reminder_scan(local, out);
        self.review_due_queues(local, out);
        self.continue_limits_scan(local, out);
        self.review_due_votes(local, out);
        self.recheck_refusals(local, out);
        self.patterns.review_due_prefixes(local, out);
    }

    /// Whether this node has said something to itself, as the coordinator of a queue, that it has not taken in yet.
    #[inline]
    pub(crate) fn has_messages_to_self(&self) -> bool {
        self.routing.has_messages_to_self()
    }

    /// Jobs that came from other nodes and went there, and the messages that it took.
    pub(crate) fn transfers(&self) -> TransferTotals {
        self.routing.totals
    }

    /// Serves the workers that the start barrier has held back, if it is open.
    pub(crate) fn release_waiters(&mut self, local: &mut Local) {
        let store = &mut local.store;
        if !local.rt.is_joining {
            // A queue may be gone by now, if its workers have left.
            let held = std::mem::take(&mut self.held_by_start_barrier).into_iter();
            store.agenda.ready.extend(held.filter(|name| store.queues.slot(name.0 as usize).is_some()));
        }
    }

    /// Compares the lines of all queues with the clients that wait.
    pub(crate) fn audit_waiters(&self, local: &Local) -> Result<(), String> {
        for slot in 0..local.store.queues.slots() {
            let Some((name, queue)) = local.store.queues.slot(slot) else { continue };
            let waiting = self.waiters.count_in(name);
            if queue.line.len() != waiting {
                return Err(format!("queue {slot} counts {} waiters, {waiting} wait", queue.line.len()));
            }
            if queue.has_next() && waiting > 0 && !queue.is_purging() && !local.rt.is_joining {
                return Err(format!("queue {slot} has jobs and waiting clients at rest"));
            }
        }
        Ok(())
    }
}
