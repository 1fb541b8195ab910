//! Pulls jobs from nodes without workers, for local workers that never block.
//!
//! A worker that always finds a local job reports no demand to the queue's coordinator (`matching.rs`), so jobs on a
//! node without workers could starve. The worker's node therefore sends NEEDJOBS periodically, which is called a pull.
//! Only nodes without workers answer it. `store/queue/pulls.rs` decides when to pull.

use super::rules::{self, Pull};
use crate::bus::MAX_JOBS;
use crate::bus::internal::Message;
use crate::engine::api::Effects;
use crate::engine::api::request::GetJob;
use crate::engine::delivery::Delivery;
use crate::engine::delivery::getjob::claims::intern_if_capacity;
use crate::engine::local::Local;
use crate::engine::replication::ownership::transfer;
use crate::engine::runtime::{Bulk, QueueId};
use crate::engine::store::queue::discipline::Taker;
use crate::engine::store::{Queue, Store};
use crate::types::{NodeIndex, NodeSet};

impl Delivery {
    /// Pulls jobs of a queue from all reachable nodes.
    #[cold]
    pub(in crate::engine::delivery) fn pull(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        out: &mut Effects,
    ) {
        self.pull_among(local, local.coordinators.peers(), queue_id, out);
    }

    /// Sends NEEDJOBS to those of `nodes` that run version 0.4 or later. Sends
    /// nothing if this node cannot use more jobs.
    fn pull_among(&mut self, local: &mut Local, nodes: NodeSet, queue_id: QueueId, out: &mut Effects) {
        let (now, nodes) = (local.store.now, nodes.intersection(local.nodes.with_ownership()));
        let queue = local.store.queues.open(queue_id, now);
        // `begin` schedules the next pull, even if this one is not sent. It returns how many jobs local workers have
        // taken since the previous pull.
        let taken = queue.traffic_mut(now).pulls.begin(now);
        let count = rules::pull_size(Pull {
            has_length_limit: queue.policy().has_length_limit(),
            is_empty: queue.is_empty(),
            taken,
            nodes: nodes.len(),
        });
        if !queue.policy().pause.output && !local.nodes.is_leaving() && !local.store.is_short_of_memory() {
            let queue = local.store.queues.name(queue_id).to_vec().into();
            self.routing.totals.messages += u64::from(nodes.len());
            local.nodes.send_all(nodes, &Message::NeedJobs { queue, count }, out);
        }
    }

    /// Pulls for those queues of a request that are empty here, where a pull is due. Call this after the worker has got
    /// a job from another of its queues, and so has not blocked.
    #[inline(never)]
    pub(in crate::engine::delivery) fn pull_for_empty_queues(
        &mut self,
        local: &mut Local,
        request: &GetJob<'_>,
        out: &mut Effects,
    ) {
        for name in request.queues.iter() {
            let Some(queue_id) = empty_queue(&mut local.store, name) else { continue };
            let now = local.store.now;
            if local.store.queues.open(queue_id, now).traffic_mut(now).pulls.is_due(now) {
                self.pull(local, queue_id, out);
            }
        }
    }

    /// Pulls from `node` for those of the named queues that are empty here. This serves workers that fetch by a pattern
    /// and do not wait for these queues.
    pub(in crate::engine::delivery) fn pull_from(
        &mut self,
        local: &mut Local,
        node: NodeIndex,
        names: &[Box<[u8]>],
        out: &mut Effects,
    ) {
        for name in names {
            if let Some(queue_id) = empty_queue(&mut local.store, name) {
                self.pull_among(local, NodeSet::only(node), queue_id, out);
            }
        }
    }

    /// Pulls from the node that has last sent jobs of a queue, if a worker has taken one since.
    pub(in crate::engine::delivery) fn pull_from_provider(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        out: &mut Effects,
    ) {
        let traffic = local.store.queues.queue(queue_id).and_then(|queue| queue.traffic.as_ref());
        let Some(traffic) = traffic.filter(|traffic| traffic.pulls.was_useful()) else { return };
        if let Some(&(node, _)) = traffic.providers.iter().max_by_key(|(_, at)| *at) {
            self.pull_among(
                local,
                NodeSet::only(node).intersection(local.coordinators.peers()),
                queue_id,
                out,
            );
        }
    }

    /// Answers another node's pull with jobs, if the queue has no workers here.
    pub(super) fn serve_pull(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        name: &[u8],
        count: u32,
        out: &mut Effects,
    ) {
        let now = local.store.now;
        // `line` holds the blocked workers, and `has_workers` tells whether a worker has taken a job lately.
        let has_jobs_but_no_workers = |queue: &Queue| {
            queue.line.is_empty()
                && queue.has_next_for(Taker::Node)
                && queue.traffic.as_ref().is_none_or(|traffic| !traffic.pulls.has_workers(now))
        };
        let found = local.store.queues.find_queue(name);
        let Some((queue_id, queue)) = found.filter(|(_, queue)| has_jobs_but_no_workers(queue)) else {
            return;
        };
        let (count, bytes) = size_of_answer(local, queue, sender, count.clamp(1, MAX_JOBS) as usize);
        if count > 0 {
            local.rt.windows.count(Bulk::Shipment, bytes);
            self.transfer_jobs(local, queue_id, sender, count, out);
            // Have the queue's supply and demand re-evaluated at the end of the step, since it has fewer jobs now.
            local.store.agenda.mark_ready(queue_id);
        }
    }
}

/// Returns how many of the `wanted` jobs a pull of node `to` gets, and their bytes. A MOVE pulls again every few milliseconds, so
/// large jobs wait until the links have written the earlier ones.
fn size_of_answer(local: &Local, queue: &Queue, to: NodeIndex, wanted: usize) -> (usize, u64) {
    /// How many bytes an answer may have although the send window is full.
    const SMALL_ANSWER: u64 = 64 << 10;
    let is_open = local.rt.windows.is_open(Bulk::Shipment);
    let limit = if is_open { local.store.memory.transfer_window() / 4 } else { 0 }.max(SMALL_ANSWER);
    let mut bytes = 0;
    for (count, job) in queue.iter(&local.store.jobs).take(wanted).enumerate() {
        let size = transfer::bytes_to_send(&local.store, job, to);
        // An open window takes one job of any size.
        if bytes + size > limit && !(is_open && count == 0) {
            return (count, bytes);
        }
        bytes += size;
    }
    (wanted, bytes)
}

/// Returns the ID of the named queue if it has no jobs here. Registers an unknown name, or returns `None` if this
/// node has no capacity for another queue.
///
/// The ID may not have a queue yet, so the caller must call `queues.open`, which creates it.
fn empty_queue(store: &mut Store, name: &[u8]) -> Option<QueueId> {
    match store.queues.find_queue(name) {
        Some((queue_id, queue)) => queue.is_empty().then_some(queue_id),
        None => intern_if_capacity(store, name),
    }
}
