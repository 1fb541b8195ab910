//! Keeps the priority of a worker's queues when one of them has a limit.
//!
//! A job of a limited queue needs a permit from the queue's coordinator (`delivery/limits.rs`), which may take a round
//! trip. The order of a worker's queues is a priority, so the worker must not take from a later queue meanwhile. It waits
//! in the line of the limited queue alone, until it gets the job, the coordinator reports that the limit is reached, or
//! [`PERMIT_TIMEOUT`] passes. Only then does it fetch from all of its queues.

use super::claims::claim_for;
use super::waiters::{Continuation, PermitWait, Waiter};
use crate::engine::api::request::{GetJob, Wait, With};
use crate::engine::api::{ClientId, Effects};
use crate::engine::delivery::Delivery;
use crate::engine::delivery::patterns::PatternWait;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::Queue;
use crate::types::Millis;

/// How long a client waits for the coordinator's answer before it goes on to its other queues.
const PERMIT_TIMEOUT: Millis = Millis(100);

impl Delivery {
    /// Blocks a client that has named several queues until the coordinator of one of them has answered.
    #[cold]
    pub(super) fn wait_for_permit(
        &mut self,
        local: &mut Local,
        client: ClientId,
        queue_id: QueueId,
        request: &GetJob<'_>,
        out: &mut Effects,
    ) {
        debug_assert_ne!(request.wait, Wait::No, "a transaction cannot block");
        let continuation = Continuation::Named {
            queues: request.queues.iter().map(Into::into).collect(),
            count: request.count,
            wait: request.wait,
        };
        self.join_line_for_permit(local, client, queue_id, request.with, request.lease, continuation, out);
    }

    /// Blocks a client that fetches by a pattern until the coordinator of a matching queue has answered.
    pub(in crate::engine::delivery) fn wait_for_permit_by_pattern(
        &mut self,
        local: &mut Local,
        client: ClientId,
        queue_id: QueueId,
        wait: PatternWait,
        out: &mut Effects,
    ) {
        let (with, lease) = (wait.with, wait.lease);
        self.join_line_for_permit(local, client, queue_id, with, lease, Continuation::Pattern(wait), out);
    }

    /// Blocks a client in the line (the list of blocked clients) of one queue. `continuation` runs if it gets no job
    /// there.
    fn join_line_for_permit(
        &mut self,
        local: &mut Local,
        client: ClientId,
        queue_id: QueueId,
        with: With,
        lease: Option<Millis>,
        continuation: Continuation,
        out: &mut Effects,
    ) {
        debug_assert!(awaits_permit(local, queue_id), "{queue_id:?} needs no permit from another node");
        let reservation = local.store.grant(claim_for(&local.store, &[queue_id], &continuation));
        let waiter = Waiter {
            client,
            queues: [queue_id].into(),
            deadline: local.store.now + PERMIT_TIMEOUT,
            with,
            batch_size: 1,
            lease,
            polls: None,
            continuation: Some(Box::new(continuation)),
            reservation,
        };
        let key = self.join_lines(local, waiter, out);
        self.waiters.permit_waits.push(PermitWait { queue_id, key });
    }

    /// Lets the clients that wait for a permit of this queue go on to their other queues, because none is expected now.
    pub(in crate::engine::delivery) fn stop_waiting_for_permits(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        out: &mut Effects,
    ) {
        let waits: Vec<_> =
            self.waiters.permit_waits.extract_if(.., |wait| wait.queue_id == queue_id).collect();
        for PermitWait { key, .. } in waits {
            if self.waiters.is_live(key) {
                self.end_wait(local, key.slot, out);
            }
        }
    }
}

/// Returns the first of `queues` that has a job, if that job lacks only a permit from another node. Skips the queues whose
/// limits are known to allow no permit yet.
#[inline(never)]
pub(super) fn first_awaiting_permit(local: &Local, queues: &[QueueId]) -> Option<QueueId> {
    let mut queues =
        queues.iter().filter_map(|queue_id| Some((*queue_id, local.store.queues.queue(*queue_id)?)));
    let is_exhausted =
        |queue: &Queue| queue.limiter().is_some_and(|limiter| limiter.is_exhausted(local.store.now));
    // Stop at the first queue that could deliver. If its job is deliverable already, there is nothing to wait for.
    let (queue_id, _) =
        queues.find(|(_, queue)| queue.has_next() || queue.lacks_permit() && !is_exhausted(queue))?;
    awaits_permit(local, queue_id).then_some(queue_id)
}

/// Whether the next job of a queue lacks only a permit, and the coordinator is another node that may grant one at once.
pub(in crate::engine::delivery) fn awaits_permit(local: &Local, queue_id: QueueId) -> bool {
    let Some(queue) = local.store.queues.queue(queue_id).filter(|queue| queue.lacks_permit()) else {
        return false;
    };
    queue.limiter().is_some_and(|limiter| {
        limiter.expects_answers(local.store.now) && !limiter.is_exhausted(local.store.now)
    }) && local.coordinator(queue_id).is_some_and(|node| node != local.nodes.me())
}
