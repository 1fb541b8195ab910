//! Answers pulls with queued jobs, and counts the jobs that leave and arrive.
//!
//! `replication/ownership/transfer.rs` changes the jobs' owner.

use super::reporting::{Occasion, supply_of, watchers_mut};
use super::rules;
use crate::bus::MAX_JOBS;
use crate::bus::routing::{Availability, Pull, Report, Supply};
use crate::engine::api::Effects;
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::replication::ownership::transfer;
use crate::engine::runtime::{Bulk, QueueId};
use crate::engine::store::{Queue, Store};
use crate::engine::timeouts::LAG_TIMEOUT;
use crate::types::{JobId, NodeIndex, UnixMillis};

/// How many bytes an answer may have although the send window is full.
const SMALL_ANSWER: u64 = 64 << 10;

impl Delivery {
    /// Handles a pull in WANTJOBS.
    pub(super) fn pull_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        name: Box<[u8]>,
        pull: Pull,
        out: &mut Effects,
    ) {
        let Some((queue_id, queue)) = local.store.queues.find_queue(&name) else {
            let report =
                Report { queue: name, supply: Supply::default(), missing: pull.jobs(), is_offer: false };
            return self.routing.outbox.report(sender, report);
        };
        let (has_jobs, watchers) = (queue.spare_count() > 0, watchers_mut(&mut local.store, queue_id));
        if !has_jobs && watchers.promised.is_some() && watchers.deferred_pull.is_none() {
            watchers.deferred_pull = Some((sender, pull));
        } else {
            self.serve_pull(local, sender, queue_id, pull, out);
        }
    }

    /// Sends the jobs that a queue can spare for a pull, and reports what is left.
    pub(super) fn serve_pull(
        &mut self,
        local: &mut Local,
        to: NodeIndex,
        queue_id: QueueId,
        pull: Pull,
        out: &mut Effects,
    ) {
        let sent = self.send_pulled_jobs(local, queue_id, to, pull, out);
        let (mut supply, missing) = (supply_of(local, queue_id), pull.jobs() - sent);
        if sent == 0 && pull.needed > 0 && (pull.min_priority, pull.created_before) == (None, None) {
            // Otherwise the other node would pull again at once. The review reports the true supply.
            supply = Supply { availability: supply.availability.min(Availability::Held), jobs: 0, ..supply };
            let at = local.store.now + LAG_TIMEOUT;
            self.review_queue_by(&mut local.store, queue_id, at);
        }
        watchers_mut(&mut local.store, queue_id).offered_to.remove(to);
        if pull.is_last && missing == 0 && supply.availability == Availability::NoJobs {
            watchers_mut(&mut local.store, queue_id).note_told(to, supply);
        } else {
            self.routing.tell(&mut local.store, to, queue_id, supply, Occasion::Pull { missing });
        }
    }

    /// Transfers jobs for a pull, and returns how many.
    pub(super) fn send_pulled_jobs(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        to: NodeIndex,
        pull: Pull,
        out: &mut Effects,
    ) -> u32 {
        let Store { queues, jobs, now, .. } = &local.store;
        let is_available = local.coordinators.is_available(&local.nodes, to, *now);
        let Some(queue) = queues.queue(queue_id).filter(|_| is_available) else { return 0 };
        let is_too_new = |before| queue.likely_next(jobs).is_none_or(|job| jobs[job].ctime >= before);
        let useful = match pull.min_priority {
            _ if pull.created_before.is_some_and(is_too_new) => 0,
            Some(priority) => queue.candidates_from(priority, pull.jobs().saturating_mul(2), jobs),
            None => u32::MAX,
        };
        let wanted = rules::answer_size(pull, useful.min(queue.spare_count()), has_workers(queue, *now));
        let (count, bytes) = size_of_answer(local, queue, to, wanted as usize, pull.needed > 0);
        local.store.agenda.mark_ready(queue_id);
        local.rt.windows.count(Bulk::Shipment, bytes);
        self.transfer_jobs(local, queue_id, to, count, out)
    }

    /// Handles NEEDJOBS, with which a MOVE gets the jobs of nodes without workers. An RC1 node sends it for its workers
    /// (`rc1.rs`).
    pub(crate) fn need_jobs(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        name: &[u8],
        count: u32,
        out: &mut Effects,
    ) {
        if !local.nodes.current_members().contains(sender) {
            return self.serve_rc1(local, sender, name, count, out);
        }
        let found = local.store.queues.find_queue(name);
        if let Some((queue_id, _)) = found.filter(|(_, queue)| !has_workers(queue, local.store.now)) {
            self.send_pulled_jobs(
                local,
                queue_id,
                sender,
                Pull { extra: count.clamp(1, MAX_JOBS), ..Pull::default() },
                out,
            );
        }
    }

    /// Transfers up to `count` jobs from the front of a queue to another node, and returns how many.
    ///
    /// Transfers nothing if the link is down; Disque 1.0-rc1 dequeues the jobs first, and then loses them. Also transfers
    /// nothing while the receiver may not understand the jobs' extras.
    pub(super) fn transfer_jobs(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        to: NodeIndex,
        count: usize,
        out: &mut Effects,
    ) -> u32 {
        let may_lose_extras =
            local.store.jobs.extras_bytes() > 0 && local.nodes.unknown_members().contains(to);
        if count == 0 || local.nodes.link_up(to).is_none() || may_lose_extras {
            return 0;
        }
        let jobs: Vec<_> = std::iter::from_fn(|| local.store.take_for_node(queue_id)).take(count).collect();
        self.routing.totals.messages += transfer::send_to_queue(local, &jobs, to, out);
        let (now, exported) = (local.store.now, jobs.len() as u64);
        local.store.queues.open(queue_id, now).traffic_mut(now).moved.went += exported;
        self.routing.totals.exported += exported;
        local.store.agenda.mark_ready(queue_id);
        exported as u32
    }

    /// Records that a job has arrived from the queue of another node.
    pub(crate) fn job_arrived(&mut self, store: &mut Store, queue_id: QueueId, from: NodeIndex) {
        let now = store.now;
        let Some(queue) = store.queues.queue_mut(queue_id) else { return };
        let traffic = queue.traffic_mut(now);
        traffic.add_provider(from, now);
        traffic.count_import(now);
        traffic.suppliers.settle(from, 1);
        self.routing.totals.imported += 1;
        store.agenda.mark_ready(queue_id);
    }

    /// Stops waiting for a transferred job that had already ended on arrival.
    pub(crate) fn transferred_job_ended(&mut self, store: &mut Store, job: &JobId, from: NodeIndex) {
        let queue_id =
            store.jobs.find(job).map(|index| store.jobs[index].queue).filter(|id| *id != QueueId::NONE);
        if let Some((queue_id, queue)) = queue_id.and_then(|id| Some((id, store.queues.queue_mut(id)?))) {
            queue.traffic_mut(store.now).suppliers.settle(from, 1);
            store.agenda.mark_ready(queue_id);
        }
    }
}

/// Whether a worker waits for a queue, or has taken one of its jobs lately.
fn has_workers(queue: &Queue, now: UnixMillis) -> bool {
    !queue.line.is_empty()
        || queue.traffic.as_ref().is_some_and(|traffic| rules::has_taken_lately(traffic.taken.last_at, now))
}

/// Returns how many of the `wanted` jobs node `to` gets, and their bytes. Large jobs wait until the links have written the earlier
/// ones, but a worker that `is_awaiting` them gets one of any size.
fn size_of_answer(
    local: &Local,
    queue: &Queue,
    to: NodeIndex,
    wanted: usize,
    is_awaiting: bool,
) -> (usize, u64) {
    let is_open = local.rt.windows.is_open(Bulk::Shipment);
    let limit = if is_open { local.store.memory.transfer_window() / 4 } else { 0 }.max(SMALL_ANSWER);
    let mut bytes = 0;
    for (count, job) in queue.iter(&local.store.jobs).take(wanted).enumerate() {
        let size = transfer::bytes_to_send(&local.store, job, to);
        if bytes + size > limit && !((is_open || is_awaiting) && count == 0) {
            return (count, bytes);
        }
        bytes += size;
    }
    (wanted, bytes)
}
