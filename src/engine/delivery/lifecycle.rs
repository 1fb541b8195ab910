//! Connects delivery to the rest of the engine: handles changes of the cluster and of this node, runs the background work,
//! and audits the blocked clients.
//!
//! The start barrier (`features/joining.rs`) holds deliveries back while a node that has just started or stalled
//! catches up.

use super::Delivery;
use super::getjob::asking::Asking;
use super::getjob::waiters::Waiters;
use super::groups::Grouping;
use super::limits::Workers;
use super::patterns::Patterns;
use super::routing::TransferTotals;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::runtime::Lifecycle;
use crate::engine::store::Store;
use crate::types::{Millis, UnixMillis};

impl Delivery {
    /// Handles a change of the cluster or of this node. Work that visits all queues is only scheduled here.
    pub(crate) fn on_lifecycle(&mut self, local: &mut Local, event: &Lifecycle, out: &mut Effects) {
        match *event {
            Lifecycle::NodeForgotten(node) => self.routing.forget_node(node),
            Lifecycle::Leaving(true) => self.redirect_waiters(local, out),
            Lifecycle::Flushed => {
                self.waiters = Waiters::default();
                self.asking = Asking::default();
                self.grouping = Grouping::default();
                self.patterns = Patterns::default();
                self.limit_workers = Workers::default();
                self.queue_reviews.clear();
                self.held_by_start_barrier.clear();
                self.routing.forget_queues(local, out);
            }
            Lifecycle::CoordinatorsChanged
            | Lifecycle::NodeBack(_)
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
            self.begin_limits_scan(&mut local.store, matches!(event, Lifecycle::CoordinatorsChanged));
            self.grouping.expect_lost_messages(&mut local.store);
            let returned = match *event {
                Lifecycle::NodeBack(node)
                | Lifecycle::NodeAnswers(node)
                | Lifecycle::NodeMeetsAgain(node) => Some(node),
                _ => None,
            };
            self.routing.expect_lost_messages(local, returned, out);
            self.asking.has_reports = true;
        }
    }

    /// Returns when [`Delivery::do_delivery_work`] is next due.
    pub(crate) fn next_delivery_work(&self, store: &Store) -> Option<UnixMillis> {
        let batches =
            (self.limits_scan.is_some() || self.asking.has_backlog).then_some(store.now + Millis(1));
        let reviews = self.queue_reviews.first().map(|(at, _)| *at);
        let timers = [
            self.routing.next_deadline(store.now),
            self.grouping.next_deadline(),
            self.patterns.next_deadline(),
            self.limit_commands.next_deadline(),
            store.queues.budgets.next_deadline().map(|at| at.max(store.now)),
        ];
        [batches, reviews].into_iter().chain(timers).flatten().min()
    }

    /// Runs one bounded round of each kind of background work.
    pub(crate) fn do_delivery_work(&mut self, local: &mut Local, out: &mut Effects) {
        self.continue_limits_scan(local, out);
        self.review_due_queues(local, out);
        local.store.queues.budgets.remove_idle(local.store.now);
        self.wake_queues(&mut local.store);
        self.time_out_limit_commands(local, out);
        self.review_due_votes(local, out);
        self.recheck_refusals(local, out);
        self.patterns.review_due_prefixes(&mut local.store);
        self.do_routing_work(local, out);
        self.continue_resuming();
    }

    /// Returns how many jobs were transferred from and to other nodes, and how many messages that took.
    pub(crate) fn transfers(&self) -> TransferTotals {
        self.routing.totals
    }

    /// If the start barrier is open, has the workers that it held back served at the end of the step.
    pub(crate) fn release_waiters(&mut self, local: &mut Local) {
        let store = &mut local.store;
        if !local.rt.is_joining {
            // A queue may have been removed meanwhile, if its workers have left.
            let held = std::mem::take(&mut self.held_by_start_barrier).into_iter();
            for queue_id in held.filter(|queue_id| store.queues.slot(queue_id.0 as usize).is_some()) {
                store.agenda.mark_ready(queue_id);
            }
        }
    }

    /// Checks that each queue's line matches the blocked clients, and that none of them could be served.
    pub(crate) fn audit_waiters(&self, local: &Local) -> Result<(), String> {
        for slot in 0..local.store.queues.slots() {
            let Some((queue_id, queue)) = local.store.queues.slot(slot) else { continue };
            let waiting = self.waiters.count_in(queue_id);
            if queue.line.len() != waiting {
                return Err(format!("queue {slot} counts {} waiters, {waiting} wait", queue.line.len()));
            }
            if queue.claimed() != self.asking.claimed_of(queue_id) {
                return Err(format!("queue {slot} counts {} claimed jobs", queue.claimed()));
            }
            if queue.has_unclaimed_job() && waiting > 0 && !queue.is_purging() && !local.rt.is_joining {
                return Err(format!("queue {slot} has jobs and waiting clients at rest"));
            }
        }
        Ok(())
    }
}
