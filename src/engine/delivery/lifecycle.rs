//! What delivery does when the cluster or this node changes, and its background work.

use super::Delivery;
use super::getjob::Waiters;
use super::groups::Grouping;
use super::patterns::Patterns;
use super::routing::matching::Transfers;
use crate::engine::api::effect::Effects;
use crate::engine::runtime::event::Lifecycle;
use crate::engine::store::Store;
use crate::types::{Millis, UnixMillis};

impl Delivery {
    pub(crate) fn delivery_hears(&mut self, store: &mut Store, event: &Lifecycle, out: &mut Effects) {
        match *event {
            Lifecycle::CoordinatorsChanged => self.routing.review_coordinators(!store.nodes.is_alone()),
            Lifecycle::CatchingUp(nodes) => self.routing.greet(nodes),
            Lifecycle::NodeForgotten(node) => self.routing.forget_node(node),
            Lifecycle::Leaving(true) => self.send_waiters_away(store, out),
            Lifecycle::Flushed => {
                self.waiters = Waiters::default();
                self.grouping = Grouping::default();
                self.patterns = Patterns::default();
                self.asking.clear();
                self.held_lines.clear();
                self.routing.forget_queues();
            }
            Lifecycle::NodeBack(_)
            | Lifecycle::NodeAnswers(_)
            | Lifecycle::NodeMeetsAgain(_)
            | Lifecycle::NodeFailed(_)
            | Lifecycle::Leaving(false)
            | Lifecycle::PolicyChanged
            | Lifecycle::Restored => {}
        }
        if event.may_follow_lost_messages() && !store.nodes.is_alone() {
            self.limits_review = Some(0);
            self.grouping.expect_lost_messages(store);
        }
        if self.routing.has_work() || self.limits_review.is_some() {
            store.rt.work_by(store.rt.now);
        }
    }

    /// When delivery has background work next.
    pub(crate) fn next_delivery_work(&self, store: &Store) -> Option<UnixMillis> {
        let reviews =
            (self.routing.has_work() || self.limits_review.is_some()).then_some(store.rt.now + Millis(1));
        let asking = self.asking.first().map(|(at, _)| *at);
        [reviews, asking, self.grouping.next_deadline(), self.patterns.next_deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    pub(crate) fn do_delivery_work(&mut self, store: &mut Store, out: &mut Effects) {
        self.move_coordinators(store, out);
        self.greet_returned(store, out);
        self.ask_again(store, out);
        self.review_limits(store, out);
        self.look_at_due_votes(store, out);
        self.recheck_refusals(store, out);
        self.patterns.attend_to_due(store, out);
    }

    /// Whether this node has said something to itself, as the coordinator of a queue, that it has not taken in yet.
    #[inline]
    pub(crate) fn has_own_words(&self) -> bool {
        self.routing.has_own_words()
    }

    /// Jobs that came from other nodes and went there, and the messages that it took.
    pub(crate) fn transfers(&self) -> Transfers {
        self.routing.totals
    }

    /// Serves the workers that the start barrier has held back, if it is open.
    pub(crate) fn release_lines(&mut self, store: &mut Store) {
        if !store.rt.is_joining {
            // A queue may be gone by now, if its workers have left.
            let held = std::mem::take(&mut self.held_lines).into_iter();
            store.ready.extend(held.filter(|name| store.queues.slot(name.0 as usize).is_some()));
        }
    }

    /// Compares the lines of all queues with the clients that wait.
    pub(crate) fn audit_waiters(&self, store: &Store) -> Result<(), String> {
        for slot in 0..store.queues.slots() {
            let Some((name, queue)) = store.queues.slot(slot) else { continue };
            let waiting = self.waiters.count_in(name);
            if queue.line.len() != waiting {
                return Err(format!("queue {slot} counts {} waiters, {waiting} wait", queue.line.len()));
            }
            if queue.has_next() && waiting > 0 && !queue.is_purging() && !store.rt.is_joining {
                return Err(format!("queue {slot} has jobs and waiting clients at rest"));
            }
        }
        Ok(())
    }
}
