//! Gives the permit of a shared `in-flight` to the queue that a busy worker prefers.
//!
//! *Rivals* are the queues that one fetch names and that share such a limit. If their requests stood (`store/queue/parking.rs`),
//! they would take turns, whereas one node serves the first. So their requests are withdrawn, and the worker that frees a permit
//! asks for all of them again.

use crate::engine::runtime::QueueId;
use crate::engine::store::queue::limiter::Limiter;
use crate::engine::store::{Queue, Store};

/// The requests of more rivals than this stand, since asking again costs two messages for each.
const MAX_RIVALS: usize = 4;

/// Prepares the rivals among the queues of a new fetch.
pub(in crate::engine::delivery) fn review_rivals(store: &mut Store, queues: &[Option<QueueId>]) {
    let now = store.now;
    let limiter = |queue_id: &QueueId| store.queues.queue(*queue_id).and_then(Queue::limiter);
    let is_rival = |queue_id: &QueueId| limiter(queue_id).is_some_and(|it| it.draws.share_in_flight());
    let rivals = Vec::from_iter(queues.iter().flatten().copied().filter(is_rival).take(MAX_RIVALS + 1));
    let are_few = rivals.len() <= MAX_RIVALS;
    let is_freed = are_few && rivals.iter().filter_map(limiter).any(|it| it.has_just_freed(now));
    for queue_id in rivals {
        let queue = store.queues.open(queue_id, now);
        queue.limiter_mut().into_iter().for_each(|limiter| limiter.has_few_rivals = are_few);
        if is_freed {
            queue.limiter_mut().into_iter().for_each(Limiter::note_shared_limit_freed);
            queue.traffic_mut(now).suppliers.reconsider_held_jobs();
            store.agenda.mark_ready(queue_id);
        }
    }
}
