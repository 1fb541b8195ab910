//! GETJOB: delivers the available jobs of the named queues, or blocks the client until there is one.
//!
//! Read the files in this order:
//!
//! 1. This file: takes the jobs that are available now.
//! 2. `getjob/waiters.rs`: the table of blocked clients.
//! 3. `getjob/blocking.rs`: blocks clients, and serves them or times them out.
//! 4. `getjob/gathering.rs`, `getjob/shares.rs` and `getjob/remote_jobs.rs`: give a busy worker the jobs that it would get from a
//!    single node. `getjob/gatherers.rs` lists the workers that wait for them.
//! 5. `getjob/batches.rs`: fills the `COUNT` of a blocked client.
//! 6. `getjob/charges.rs`: the memory that a blocked client reserves.
//!
//! Every job passes through this file, so the rare cases are in functions that are marked as cold or never inlined.
//!
//! A queue with a `rate` or `in-flight` limit needs a permit from its coordinator for each delivery.

mod batches;
mod blocking;
pub(super) mod charges;
mod gatherers;
pub(super) mod gathering;
mod remote_jobs;
pub(super) mod shares;
pub(super) mod waiters;

use super::Delivery;
use super::limits::awaits_permit;
use super::routing::rc1::Need;
use crate::engine::api::request::{GetJob, Wait};
use crate::engine::api::{ClientId, Effects, Refusal, Reply};
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::limiter::Limiter;
use crate::engine::store::{Queue, Store};
use crate::types::{Millis, NodeSet, UnixMillis};
use blocking::FetchOptions;
use charges::intern_if_capacity;
use gathering::{Choice, GATHER_TIMEOUT};
use waiters::Continuation;

/// The terms on which a worker gets a job.
#[derive(Clone, Copy, Debug)]
pub(super) struct Terms<'a> {
    pub(super) lease: Option<Millis>,
    /// The prefix of its pattern, from which dead letters and status checks may be hidden.
    pub(super) prefix: Option<&'a [u8]>,
}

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
        let options = FetchOptions { with: request.with, lease: request.lease, count: request.count };
        self.fetch(local, client, || request.queues.iter(), (request.wait, UnixMillis::NEVER), options, out);
    }

    /// Runs a GETJOB from the queues that `names` returns. It may gather until the given time, which is NEVER at first.
    #[inline(always)]
    fn fetch<'a, Names: ExactSizeIterator<Item = &'a [u8]>>(
        &mut self,
        local: &mut Local,
        client: ClientId,
        names: impl Fn() -> Names,
        (wait, gathers_until): (Wait, UnixMillis),
        options @ FetchOptions { with, lease, count }: FetchOptions,
        out: &mut Effects,
    ) {
        let mut queues = std::mem::take(&mut self.queue_buffer);
        queues.clear();
        queues.extend(names().filter_map(|name| local.store.queues.find(name)));
        let mut has_choice = names().len() > 1;
        // Every named queue counts as in use for `idle-delete`, even if the client gets its jobs from another one.
        for queue_id in &queues {
            if let Some(queue) = local.store.queues.queue_mut(*queue_id) {
                queue.note_worker_activity();
                has_choice |= !queue.suppliers().is_empty();
            }
        }
        if has_choice && !local.nodes.is_alone() && wait != Wait::No && local.store.now < gathers_until && {
            open_missing(&mut local.store, &mut queues, names());
            let choice =
                if names().len() == 1 && wait != Wait::Moment { Choice::Single } else { Choice::Named };
            self.gather_named(local, &queues, (count, choice), out)
        } {
            let gathers_until = gathers_until.min(local.store.now + GATHER_TIMEOUT);
            let continuation =
                Continuation::Named { queues: names().map(Into::into).collect(), count, wait, gathers_until };
            self.wait_for_shares(local, client, (with, lease), continuation, out);
        } else {
            // Each delivered job is appended to `out` as a row, and the reply refers to the rows after this mark.
            let mark = out.rows_mark();
            self.take_round_robin(local, &queues, count, Terms { lease, prefix: None }, out);
            let rows = out.rows_since(mark);
            if !local.nodes.rc1_members().is_empty() {
                self.ask_rc1_nodes_for_empty_queues(local, names(), out);
            }
            if rows.is_empty()
                && wait == Wait::No
                && queues.iter().any(|queue_id| awaits_permit(local, *queue_id))
            {
                // A transaction cannot wait for a permit, and it would be wrong to reply that there is no job.
                out.reply(client, Reply::Refused(Refusal::PermitInTransaction));
            } else if rows.is_empty() {
                self.block(local, client, names(), wait, options, out);
            } else {
                if names().len() > 1 && local.coordinators.can_poll(&local.nodes) {
                    self.pull_for_dry_queues(local, names(), out);
                }
                out.reply(client, Reply::Jobs { rows, with });
            }
        }
        self.queue_buffer = queues;
    }

    /// Asks the nodes that know no coordinators (`routing/rc1.rs`) for jobs of the requested queues that have none here.
    fn ask_rc1_nodes_for_empty_queues<'a>(
        &mut self,
        local: &mut Local,
        names: impl Iterator<Item = &'a [u8]>,
        out: &mut Effects,
    ) {
        for name in names {
            let found = local.store.queues.find_queue(name);
            if found.is_some_and(|(_, queue)| queue.has_next()) {
                continue;
            }
            let Some(queue_id) = intern_if_capacity(&mut local.store, name) else { continue };
            local.store.queues.open(queue_id, local.store.now);
            self.ask_rc1_nodes(local, queue_id, Need::Clients, out);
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
        terms: Terms<'_>,
        out: &mut Effects,
    ) {
        loop {
            let wanted_before = wanted;
            for queue_id in queues {
                if wanted > 0 && self.deliver_one(local, *queue_id, wanted, terms, out) {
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
        Terms { lease, prefix }: Terms<'_>,
        out: &mut Effects,
    ) -> bool {
        debug_assert!(wanted > 0, "the client wants a job");
        let deliver = |store: &mut Store, out: &mut Effects| match prefix {
            None => store.deliver(queue_id, lease, out),
            Some(prefix) => store.deliver_by_pattern(queue_id, prefix, lease, out),
        };
        let is_delivered = deliver(&mut local.store, out)
            || (self.try_to_make_deliverable(local, queue_id, wanted, out) && deliver(&mut local.store, out));
        if !is_delivered {
            return false;
        }
        if !local.nodes.is_alone() {
            prefix.into_iter().for_each(|prefix| self.patterns.note_delivery(prefix));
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
        let may_ask =
            |queue: &Queue| queue.lacks_permit() && !queue.limiter().is_some_and(Limiter::awaits_notice);
        if local.store.queues.queue(queue_id).is_some_and(may_ask) {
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
            self.ask_rc1_nodes(local, queue_id, Need::ReachedZero, out);
        }
        if is_pull_due {
            self.pull(local, queue_id, NodeSet::EMPTY, out);
        }
        // Have the queue's supply and demand re-evaluated at the end of the step.
        local.store.agenda.mark_ready(queue_id);
    }
}

/// Creates the named queues that do not exist here, so that they can be watched, and lists all in `queues`. Does nothing if the
/// client will block, which creates them only if they all fit.
fn open_missing<'a>(
    store: &mut Store,
    queues: &mut Vec<QueueId>,
    names: impl ExactSizeIterator<Item = &'a [u8]>,
) {
    let has_jobs = |id: &QueueId| store.queues.queue(*id).is_some_and(|queue| !queue.is_empty());
    if (queues.len() < names.len() || queues.iter().any(|id| store.queues.queue(*id).is_none()))
        && queues.iter().any(has_jobs)
    {
        queues.clear();
        for name in names {
            if let Some(queue_id) = intern_if_capacity(store, name) {
                store.queues.open(queue_id, store.now);
                queues.push(queue_id);
            }
        }
    }
}
