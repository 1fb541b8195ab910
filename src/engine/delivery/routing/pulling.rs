//! Pulls jobs from nodes without workers, for local workers that never block.
//!
//! A busy worker waits only for jobs that come before those of its own node (`watching.rs`). Beside a local backlog, the equal
//! jobs of a node without workers could therefore starve. So the worker's node pulls periodically, and only nodes without workers
//! answer with jobs. `store/queue/pulls.rs` decides when.
//!
//! No worker waits for a slow node, or for one before protocol level 2. Those are sent NEEDJOBS instead, also for the queues that
//! workers pass over.

use super::rules::{self, PeriodicPull};
use super::watching::watchable_nodes;
use crate::bus::MAX_JOBS;
use crate::bus::pulls::Pull;
use crate::engine::api::Effects;
use crate::engine::delivery::Delivery;
use crate::engine::delivery::getjob::charges::intern_if_capacity;
use crate::engine::local::Local;
use crate::engine::replication::ownership::transfer;
use crate::engine::runtime::{Bulk, QueueId};
use crate::engine::store::queue::pulls;
use crate::engine::store::{Queue, Store};
use crate::types::{NodeIndex, NodeSet, UnixMillis};

impl Delivery {
    /// Makes the periodic pull of a queue, and renews its watch if that is due. Workers may wait for the answers of the nodes in
    /// `awaited`.
    #[cold]
    pub(in crate::engine::delivery) fn pull(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        awaited: NodeSet,
        out: &mut Effects,
    ) {
        let (now, watchable) = (local.store.now, watchable_nodes(local));
        let Some(extra) = self.pull_from_unawaited_nodes(local, queue_id, out) else { return };
        let suppliers = &mut local.store.queues.open(queue_id, now).traffic_mut(now).suppliers;
        let (nodes, is_first) = match suppliers.is_renewal_due(watchable, now) {
            true => (watchable, suppliers.renew(watchable, now)),
            false => (watchable.intersection(suppliers.nodes()), false),
        };
        let pull = Pull { extra, min_priority: i64::MIN, is_first, ..Pull::default() };
        self.send_pull(local, queue_id, nodes.without(awaited), pull, out);
        self.send_pull(local, queue_id, nodes.intersection(awaited), Pull { is_awaited: true, ..pull }, out);
    }

    /// Begins a periodic pull, and sends it to the nodes for which no worker waits. Returns the result of [`begin_pull`].
    fn pull_from_unawaited_nodes(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        out: &mut Effects,
    ) -> Option<u32> {
        let peers = local.coordinators.peers();
        let count = begin_pull(local, queue_id, peers)?;
        let unawaited =
            peers.without(self.routing.prompt_nodes(local)).intersection(local.nodes.current_members());
        self.send_need_jobs(local, unawaited, queue_id, count, out);
        Some(count)
    }

    /// Pulls up to `most` jobs from one node, without watching the queue. Returns how many it has requested.
    fn pull_once(
        &mut self,
        local: &mut Local,
        nodes: NodeSet,
        queue_id: QueueId,
        most: u32,
        out: &mut Effects,
    ) -> u32 {
        let Some(count) = begin_pull(local, queue_id, nodes).map(|count| count.min(most)) else { return 0 };
        self.send_need_jobs(local, nodes.intersection(local.nodes.current_members()), queue_id, count, out);
        count
    }

    /// Pulls from slow nodes and renews the watches, as far as that is due, for those queues of a request that have no job
    /// for a worker here. Call this after the worker has got a job from another of its queues, and so has not blocked.
    #[inline(never)]
    pub(in crate::engine::delivery) fn pull_for_dry_queues<'a>(
        &mut self,
        local: &mut Local,
        names: impl Iterator<Item = &'a [u8]>,
        out: &mut Effects,
    ) {
        for name in names {
            let Some(queue_id) = dry_queue(&mut local.store, name) else { continue };
            let now = local.store.now;
            if local.store.queues.open(queue_id, now).traffic_mut(now).pulls.is_due(now)
                && self.pull_from_unawaited_nodes(local, queue_id, out).is_some()
            {
                self.keep_watching(local, queue_id, out);
            }
        }
    }

    /// Pulls from `node` for those of the named queues that have no job for a worker here. This serves workers that fetch by a pattern
    /// and do not wait for these queues. Busy workers have an `allowance` of jobs, which goes to the first queues. Returns how
    /// many jobs were requested.
    pub(in crate::engine::delivery) fn pull_from(
        &mut self,
        local: &mut Local,
        node: NodeIndex,
        names: &[Box<[u8]>],
        allowance: Option<u32>,
        out: &mut Effects,
    ) -> u32 {
        let share =
            |jobs: u32| jobs.div_ceil(names.len().max(1) as u32).min(rules::MAX_PULL_FOR_BUSY_PATTERN);
        let (each, mut requested) = (allowance.map_or(MAX_JOBS, share), 0);
        for name in names {
            if allowance.is_none_or(|jobs| requested < jobs)
                && let Some(queue_id) = dry_queue(&mut local.store, name)
            {
                requested += self.pull_once(local, NodeSet::only(node), queue_id, each, out);
            }
        }
        requested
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
            self.pull_once(
                local,
                NodeSet::only(node).intersection(local.coordinators.peers()),
                queue_id,
                MAX_JOBS,
                out,
            );
        }
    }

    /// Answers NEEDJOBS with jobs, if the queue has no workers here.
    pub(super) fn serve_pull(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        name: &[u8],
        count: u32,
        out: &mut Effects,
    ) {
        let found = local.store.queues.find_queue(name);
        let Some((queue_id, queue)) = found.filter(|(_, queue)| queue.spare_count() > 0) else { return };
        // Idle pattern workers join the lines of few limited queues, and pull the others. They go before the busy ones here,
        // and so do all others if those lag behind.
        let may_be_idle = count > rules::MAX_PULL_FOR_BUSY_PATTERN || queue.policy().has_length_limit();
        let goes_before_patterns =
            may_be_idle && queue.limiter().is_some() || self.patterns.lags_behind(&local.store, queue_id);
        let keeps_jobs = match goes_before_patterns {
            true => has_own_workers(queue, local.store.now),
            false => has_workers(&local.store, queue_id),
        };
        if keeps_jobs {
            return;
        }
        let (count, bytes) = size_of_answer(local, queue, sender, count.clamp(1, MAX_JOBS) as usize);
        if count > 0 {
            local.rt.windows.count(Bulk::Shipment, bytes);
            self.transfer_jobs(local, queue_id, sender, count, out);
            // Have the queue's supply and demand re-evaluated at the end of the step, since it has fewer jobs now.
            local.store.agenda.mark_ready(queue_id);
        }
    }
}

/// Schedules a queue's next periodic pull. Returns how many jobs to request from each of `nodes` now, or `None` if this node
/// cannot use more.
fn begin_pull(local: &mut Local, queue_id: QueueId, nodes: NodeSet) -> Option<u32> {
    let (now, has_room) = (local.store.now, has_room(local));
    let queue = local.store.queues.open(queue_id, now);
    let count = rules::pull_size(PeriodicPull {
        has_length_limit: queue.policy().has_length_limit(),
        is_empty: queue.candidate_count() == 0,
        taken: queue.traffic_mut(now).pulls.begin(now),
        nodes: nodes.len(),
    });
    (has_room && !queue.policy().pause.output).then_some(count)
}

/// Whether this node can use the jobs of other nodes.
pub(in crate::engine::delivery) fn has_room(local: &Local) -> bool {
    !local.nodes.is_leaving() && !local.store.is_short_of_memory()
}

/// Whether a worker waits for a queue, or has taken one of its jobs lately.
pub(super) fn has_own_workers(queue: &Queue, now: UnixMillis) -> bool {
    !queue.line.is_empty() || queue.traffic.as_ref().is_some_and(|traffic| traffic.pulls.has_workers(now))
}

/// Whether the workers of this node will get to a queue's jobs. Pattern workers count for all their queues, although each
/// may have its turn only after a long time.
pub(super) fn has_workers(store: &Store, queue_id: QueueId) -> bool {
    store.queues.queue(queue_id).is_some_and(|queue| has_own_workers(queue, store.now))
        || store.queues.is_wanted_by_pattern(queue_id, store.now - pulls::PERIOD, &store.jobs)
}

/// Returns how many of the `wanted` jobs a pull of node `to` gets, and their bytes. A MOVE pulls again every few milliseconds, so
/// large jobs wait until the links have written the earlier ones.
pub(super) fn size_of_answer(local: &Local, queue: &Queue, to: NodeIndex, wanted: usize) -> (usize, u64) {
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

/// Returns the ID of the named queue if it has no job for a worker here. Registers an unknown name, or returns `None` if this
/// node has no capacity for another queue.
///
/// The ID may not have a queue yet, so the caller must call `queues.open`, which creates it.
fn dry_queue(store: &mut Store, name: &[u8]) -> Option<QueueId> {
    match store.queues.find_queue(name) {
        Some((queue_id, queue)) => (queue.candidate_count() == 0).then_some(queue_id),
        None => intern_if_capacity(store, name),
    }
}
