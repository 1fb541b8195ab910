//! Finds a blocked pattern worker for a queue that has got a job or a permit, or whose rest has ended (`patterns.rs`).

use super::{MAX_LIMITED_QUEUES, has_enough_takers};
use crate::engine::api::Effects;
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::line::WaiterKey;
use crate::engine::store::queue::pulls;
use crate::engine::store::{Queue, Store};

/// The maximum length to which pattern workers fill the line of a queue whose jobs need a permit or a vote.
const MAX_WORKERS_PER_HELD_QUEUE: usize = 16;

impl Delivery {
    /// Adds the longest-waiting matching pattern worker to a queue's line, if the queue has more jobs than blocked
    /// clients. Returns true if a worker has joined. Call this after a queue that matches a prefix has served its line.
    #[cold]
    pub(in crate::engine::delivery) fn add_pattern_worker_to_line(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        out: &mut Effects,
    ) -> bool {
        let is_news = update_indexes(&mut local.store, queue_id);
        let store = &local.store;
        let Some(queue) = store.queues.queue(queue_id) else { return false };
        if queue.limiter().is_some()
            && queue.is_empty()
            && store.queues.is_wanted_among(queue_id, MAX_LIMITED_QUEUES, store.now - pulls::PERIOD)
        {
            // The workers will not join this line, and the queue's next job may be due before it is named again.
            self.pull_from_provider(local, queue_id, out);
            return false;
        }
        if queue.line.len() as usize >= queue.transferable_count().min(MAX_WORKERS_PER_HELD_QUEUE) {
            return false;
        }
        match self
            .first_pattern_worker(store, queue_id)
            .or_else(|| self.worker_awaiting_permit(store, queue_id))
        {
            Some(key) if !queue.lacks_permit() || queue.has_groups() => {
                return self.join_another_line(local, key, queue_id, out);
            }
            Some(key) if !has_enough_takers(queue) => self.fetch_again(local, key, queue_id, out),
            None if is_news && queue.line.is_empty() => self.announce_queue(local, queue_id, out),
            _ => {}
        }
        false
    }

    /// Returns the longest-waiting pattern worker that may get a job of a queue, and is not in its line.
    fn first_pattern_worker(&self, store: &Store, queue_id: QueueId) -> Option<WaiterKey> {
        let first_under = |prefix: &[u8]| {
            let mut waiters = self.patterns.by_prefix.get(prefix)?.waiters.iter();
            waiters.find(|(_, key)| !self.waiters.is_in_line(**key, queue_id))
        };
        let firsts = store.queues.prefixes_with_job(queue_id).filter_map(first_under);
        firsts.min_by_key(|(ticket, _)| **ticket).map(|(_, key)| *key)
    }

    /// If a queue has a permit, returns a matching worker that waits for the permit of another queue. Otherwise two nodes
    /// could keep refunding the permits that the other's worker has just been refused.
    fn worker_awaiting_permit(&self, store: &Store, queue_id: QueueId) -> Option<WaiterKey> {
        store
            .queues
            .queue(queue_id)
            .filter(|queue| queue.limiter().is_some_and(|limiter| limiter.is_woken()))
            .filter(|queue| queue.has_next())?;
        let matches = |prefix: &[u8]| store.queues.prefixes_with_job(queue_id).any(|other| other == prefix);
        let mut workers = self.waiters.gathering_patterns();
        workers
            .find(|(key, prefix)| matches(prefix) && !self.waiters.is_in_line(*key, queue_id))
            .map(|(key, _)| key)
    }

    /// Makes a blocked worker fetch again, which requests one permit at a time. In the lines of all queues that wake
    /// together, it would request a permit of each and use only one.
    fn fetch_again(&mut self, local: &mut Local, key: WaiterKey, queue_id: QueueId, out: &mut Effects) {
        self.end_wait(local, key.slot, out);
        if self.first_pattern_worker(&local.store, queue_id).is_none_or(|next| next.slot != key.slot) {
            // The worker has left, perhaps for an older queue. The next one may be needed too.
            local.store.agenda.mark_ready(queue_id);
        }
    }
}

/// Updates a queue's index entries. Returns true if other nodes' workers may not be waiting for the queue, because it was
/// parked, or has a limit and had no job.
fn update_indexes(store: &mut Store, queue_id: QueueId) -> bool {
    let jobs = store.queues.queue(queue_id).map_or(0, Queue::transferable_count) as u32;
    let is_watched = store
        .queues
        .queue(queue_id)
        .and_then(|queue| queue.traffic.as_ref())
        .is_some_and(|traffic| !traffic.watchers.is_empty());
    let is_news = match store.queues.queue_mut(queue_id).and_then(Queue::limiter_mut) {
        Some(limiter) => {
            // `apply_limits` follows, and sets the timer.
            limiter.review_rest(jobs, store.now);
            store.queues.prefixes_with_job(queue_id).next().is_none()
        }
        None => {
            jobs > 0
                && (store.queues.was_parked(queue_id)
                    || !is_watched && store.queues.prefixes_with_job(queue_id).next().is_none())
        }
    };
    store.queues.update_prefixes(queue_id, &store.jobs);
    is_news
}
