//! GETJOB: delivers the available jobs of the named queues, or blocks the client until there is one.
//!
//! Read the files in this order:
//!
//! 1. This file: takes the jobs that are available now.
//! 2. `getjob/waiters.rs`: the table of blocked clients.
//! 3. `getjob/blocking.rs`: blocks clients, and serves them or times them out.
//! 4. `getjob/permit_waits.rs`: keeps the priority of a client's queues when one of them has a limit.
//! 5. `getjob/batches.rs`: fills the `COUNT` of a blocked client.
//! 6. `getjob/claims.rs`: the memory that a blocked client reserves.
//!
//! Every job passes through this file, so the rare cases are in functions that are marked as cold or never inlined.
//!
//! A queue with a `rate` or `in-flight` limit needs a permit from its coordinator for each delivery.

mod batches;
mod blocking;
pub(super) mod claims;
pub(super) mod permit_waits;
pub(super) mod waiters;

use super::Delivery;
use super::routing::legacy::Need;
use crate::engine::api::request::{GetJob, Wait};
use crate::engine::api::{ClientId, Effects, Refusal, Reply};
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::Queue;
use crate::types::Millis;
use blocking::FetchOptions;
use claims::intern_if_capacity;
use permit_waits::first_awaiting_permit;

impl Delivery {
    /// Handles GETJOB: replies with the available jobs, or blocks the client.
    #[inline]
    pub(crate) fn get_job(
        &mut self,
        local: &mut Local,
        client: ClientId,
        request: &GetJob<'_>,
        out: &mut Effects,
    ) {
        let mut queues = std::mem::take(&mut self.queue_buffer);
        queues.clear();
        queues.extend(request.queues.iter().filter_map(|name| local.store.queues.find(name)));
        // Every named queue counts as in use for `idle-delete`, even if the client gets its jobs from another one.
        for queue_id in &queues {
            if let Some(queue) = local.store.queues.queue_mut(*queue_id) {
                queue.note_worker_activity();
            }
        }
        // The order of the queues is a priority, so the client must not skip a queue whose job only lacks a permit.
        if request.queues.len() > 1
            && request.wait != Wait::No
            && let Some(queue_id) = first_awaiting_permit(local, &queues)
        {
            self.wait_for_permit(local, client, queue_id, request, out);
        } else {
            // Each delivered job is appended to `out` as a row, and the reply refers to the rows after this mark.
            let mark = out.rows_mark();
            self.take_round_robin(local, &queues, request.count, request.lease, out);
            let rows = out.rows_since(mark);
            if !local.coordinators.old_members().is_empty() {
                self.ask_legacy_nodes_for_empty_queues(local, request, out);
            }
            if rows.is_empty() && request.wait == Wait::No && first_awaiting_permit(local, &queues).is_some()
            {
                // A transaction cannot wait for a permit, and it would be wrong to reply that there is no job.
                out.reply(client, Reply::Refused(Refusal::PermitInTransaction));
            } else if rows.is_empty() {
                let options = FetchOptions { with: request.with, lease: request.lease, count: request.count };
                self.block(local, client, request.queues.iter(), request.wait, options, out);
            } else {
                if request.queues.len() > 1 && local.coordinators.can_poll(&local.nodes) {
                    self.pull_for_empty_queues(local, request, out);
                }
                out.reply(client, Reply::Jobs { rows, with: request.with });
            }
        }
        self.queue_buffer = queues;
    }

    /// Asks the nodes that know no coordinators (`routing/legacy.rs`) for jobs of the requested queues that have none here.
    fn ask_legacy_nodes_for_empty_queues(
        &mut self,
        local: &mut Local,
        request: &GetJob<'_>,
        out: &mut Effects,
    ) {
        for name in request.queues.iter() {
            let found = local.store.queues.find_queue(name);
            if found.is_some_and(|(_, queue)| queue.has_next()) {
                continue;
            }
            let Some(queue_id) = intern_if_capacity(&mut local.store, name) else { continue };
            local.store.queues.open(queue_id, local.store.now);
            self.ask_legacy_nodes(local, queue_id, Need::Clients, out);
        }
    }

    /// Adds up to `wanted` jobs to the reply, one from each queue in turn. Always inlined, so that GETJOB pays nothing for
    /// sharing this function with pattern fetches.
    #[inline(always)]
    pub(super) fn take_round_robin(
        &mut self,
        local: &mut Local,
        queues: &[QueueId],
        mut wanted: u64,
        lease: Option<Millis>,
        out: &mut Effects,
    ) {
        loop {
            let wanted_before = wanted;
            for queue_id in queues {
                if wanted > 0 && self.deliver_one(local, *queue_id, wanted, lease, out) {
                    wanted = if out.is_reply_full() { 0 } else { wanted - 1 };
                }
            }
            if wanted == 0 || wanted == wanted_before {
                return;
            }
        }
    }

    /// Adds the next job of a queue to the reply. Returns false if no job is deliverable. `wanted` is the number of jobs
    /// that the client still wants, including this one.
    pub(super) fn deliver_one(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        wanted: u64,
        lease: Option<Millis>,
        out: &mut Effects,
    ) -> bool {
        debug_assert!(wanted > 0, "the client wants a job");
        let is_delivered = local.store.deliver(queue_id, lease, out)
            || (self.try_to_make_deliverable(local, queue_id, wanted, out)
                && local.store.deliver(queue_id, lease, out));
        if !is_delivered {
            return false;
        }
        if !local.nodes.is_alone() {
            self.on_job_delivered(local, queue_id, out);
        }
        true
    }

    /// Skips purged jobs, and requests the vote (`groups`) and the permit (`limits.rs`) that the queue's next job lacks.
    /// Returns true if a job is deliverable now, which happens if no other node had to be asked.
    #[cold]
    fn try_to_make_deliverable(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        wanted: u64,
        out: &mut Effects,
    ) -> bool {
        if local.store.queues.queue(queue_id).is_some_and(Queue::is_purging) {
            local.store.skip_purged(queue_id);
            local.store.signal(queue_id);
        }
        if local.store.queues.queue(queue_id).is_some_and(Queue::has_groups) {
            self.call_votes(local, queue_id, wanted, out);
        }
        if local.store.queues.queue(queue_id).is_some_and(Queue::lacks_permit) {
            self.ask_for_permits(local, queue_id, 1, out);
            // Unless the client blocks, this withdraws the request at the end of the step. Otherwise the next permit would
            // be granted for a client that has left.
            local.store.agenda.mark_ready(queue_id);
        }
        local.store.queues.queue(queue_id).is_some_and(Queue::has_next)
    }

    /// Updates routing after a delivery: other nodes may have more jobs, or need to know that this one has fewer.
    fn on_job_delivered(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) {
        let now = local.store.now;
        let Some(queue) = local.store.queues.queue_mut(queue_id) else { return };
        let is_empty = queue.is_empty();
        let is_pull_due = queue.traffic.as_mut().is_some_and(|traffic| {
            traffic.demand.job_taken(now);
            traffic.pulls.job_taken(is_empty, now)
        });
        if is_empty {
            self.ask_legacy_nodes(local, queue_id, Need::ReachedZero, out);
        }
        if is_pull_due {
            self.pull(local, queue_id, out);
        }
        // Have the queue's supply and demand re-evaluated at the end of the step.
        local.store.agenda.mark_ready(queue_id);
    }
}
