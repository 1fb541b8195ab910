//! The review timers. Each queue can have one, which routing, limits and blocked clients share.

use super::Delivery;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::Store;
use crate::types::UnixMillis;

/// The maximum number of review timers that one run of background work fires.
const REVIEWS_PER_RUN: usize = 100;

impl Delivery {
    /// Has a queue served at `at`, unless an earlier review is scheduled.
    pub(super) fn review_queue_by(&mut self, store: &mut Store, queue_id: QueueId, at: UnixMillis) {
        let traffic = store.queues.queue_mut(queue_id).map(|queue| queue.traffic_mut(store.now));
        let Some(traffic) = traffic.filter(|traffic| traffic.review_at.is_none_or(|before| at < before))
        else {
            return;
        };
        if let Some(before) = traffic.review_at.replace(at) {
            self.queue_reviews.remove(&(before, queue_id));
        }
        self.queue_reviews.insert((at, queue_id));
        store.agenda.work_by(at);
    }

    /// Fires the review timers that are due.
    pub(super) fn review_due_queues(&mut self, local: &mut Local, out: &mut Effects) {
        let now = local.store.now;
        for _ in 0..REVIEWS_PER_RUN {
            let Some(&(_, queue_id)) = self.queue_reviews.first().filter(|(at, _)| *at <= now) else {
                return;
            };
            self.queue_reviews.pop_first();
            let queue = local.store.queues.queue_mut(queue_id).expect("a queue with a review timer stays");
            queue.traffic_mut(now).review_at = None;
            if !queue.line.is_empty() {
                self.keep_asking_rc1_nodes(local, queue_id, out);
            }
            local.store.agenda.mark_ready(queue_id);
            local.store.queues.watch_idle(queue_id, now);
        }
    }
}
