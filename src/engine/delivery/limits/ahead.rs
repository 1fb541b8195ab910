//! Gets and keeps the permits that quick workers will use next, when their pattern has many queues with a slow rate.
//!
//! Each job then needs the permit of another queue, for which its fetch would wait a round trip. A permit that no worker uses in
//! time is refunded.

use crate::engine::api::Effects;
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::Queue;
use crate::engine::store::queue::requester::Requester;
use crate::types::{Millis, UnixMillis};

/// For how many queues of a pattern a permit may be requested before a fetch claims their jobs.
const MAX_QUEUES: usize = 32;
/// Workers of other nodes ask for the same queues, so each expected job needs this many requests.
const REQUESTS_PER_JOB: usize = 2;
/// For how many pull periods a permit waits for its worker.
const PERIODS_KEPT: u64 = 4;

impl Delivery {
    /// Requests a permit of the queues whose turn in a pattern comes next.
    pub(in crate::engine::delivery) fn request_permits_ahead(
        &mut self,
        local: &mut Local,
        prefix: &[u8],
        out: &mut Effects,
    ) {
        let Some((jobs, until)) = self.expected_jobs(local, prefix) else { return };
        // The first queue is the one that the fetch has claimed.
        let queues = local.store.queues.with_jobs(prefix).take(1 + (REQUESTS_PER_JOB * jobs).min(MAX_QUEUES));
        let now = local.store.now;
        let is_due = |requester: &&mut Requester| {
            requester.draws.are_paced_alone() && requester.expects_worker_until(now).is_none()
        };
        for queue_id in Vec::from_iter(queues) {
            let queue = local.store.queues.queue_mut(queue_id).filter(|queue| queue.claimed() == 0);
            if let Some(requester) = queue.and_then(Queue::requester_mut).filter(is_due) {
                requester.expect_worker(until);
                self.ask_for_permits(local, queue_id, 0, out);
            }
        }
    }

    /// Keeps a permit that has come for a standing request, although the workers are away for a moment.
    pub(super) fn keep_permit_for_quick_workers(&mut self, local: &mut Local, queue_id: QueueId) {
        let queues = &local.store.queues;
        let requester = queues.queue(queue_id).and_then(Queue::requester);
        if !requester.is_some_and(|requester| requester.is_woken() && requester.draws.are_paced_alone()) {
            return;
        }
        let expected =
            queues.prefixes_of(queues.name(queue_id)).find_map(|prefix| self.expected_jobs(local, prefix));
        if let Some((_, until)) = expected
            && let Some(requester) = local.store.queues.queue_mut(queue_id).and_then(Queue::requester_mut)
        {
            requester.expect_worker(until);
        }
    }

    /// Returns how many jobs the workers of a pattern take in a pull period, and until when a permit should wait for them.
    /// Returns `None` unless they are quick.
    fn expected_jobs(&self, local: &Local, prefix: &[u8]) -> Option<(usize, UnixMillis)> {
        let (now, period) = (local.store.now, self.routing.peers(local).pull_period());
        let jobs = self.patterns.by_prefix.get(prefix)?.taken.during_last(period, now);
        // A worker that has taken a single job may be slow.
        (jobs > 1).then_some((jobs as usize, now + Millis(PERIODS_KEPT * period.0)))
    }
}
