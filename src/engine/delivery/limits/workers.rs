//! Ends the hold of a queue whose worker has disconnected, so that no slot of a shared `in-flight` waits for it.
//!
//! Only the last worker that has asked is known. If the queue has others, their next fetch asks again.

use std::collections::BTreeSet;

use crate::engine::api::ClientId;
use crate::engine::delivery::Delivery;
use crate::engine::runtime::QueueId;
use crate::engine::store::{Queue, Store};
use crate::types::Meter;

#[derive(Debug, Default)]
pub(in crate::engine::delivery) struct Workers {
    /// The connection of the fetch that is running.
    pub(in crate::engine::delivery) current: u32,
    /// Each connection with the queues for which it was the last to ask.
    queues: BTreeSet<(u32, QueueId)>,
}

impl Delivery {
    /// Records that the running fetch is about to request permits, and how many jobs it takes in one call.
    pub(in crate::engine::delivery) fn note_asking_worker(
        &mut self,
        store: &mut Store,
        queue_id: QueueId,
        jobs: u32,
    ) {
        let Some(requester) = store.queues.queue_mut(queue_id).and_then(Queue::requester_mut) else { return };
        let Workers { current, queues } = &mut self.limit_workers;
        requester.jobs_per_call = jobs;
        if requester.worker != Some(*current)
            && requester.draws.have_rivals()
            && requester.draws.have(Meter::InFlight)
        {
            requester
                .worker
                .replace(*current)
                .into_iter()
                .for_each(|earlier| _ = queues.remove(&(earlier, queue_id)));
            queues.insert((*current, queue_id));
        }
    }

    pub(crate) fn connection_closed(&mut self, store: &mut Store, client: ClientId) {
        let connection = client.connection();
        let range = (connection, QueueId(0))..(connection + 1, QueueId(0));
        for (_, queue_id) in Vec::from_iter(self.limit_workers.queues.extract_if(range, |_| true)) {
            // The queue may have been removed, and its ID may belong to another.
            let queue =
                store.queues.slot(queue_id.0 as usize).is_some().then(|| store.queues.queue_mut(queue_id));
            if let Some(requester) = queue.flatten().and_then(Queue::requester_mut)
                && requester.worker.take_if(|worker| *worker == connection).is_some()
                && requester.note_worker_left()
            {
                let now = store.now;
                self.review_queue_by(store, queue_id, now);
            }
        }
    }
}
