//! Pulls the jobs that quick workers will take next, so that they spend little of their time waiting for pulls.
//!
//! A queue's *stock* is the jobs that are here or on their way, and that no fetch has claimed. Prefetching raises it to what the
//! workers take in a few round trips (`Peers::pull_period`). Workers that empty one short queue after another need a stock
//! in their next queues too.

use super::{Peers, Routing, rules};
use crate::bus::routing::Pull;
use crate::engine::delivery::Delivery;
use crate::engine::delivery::shares::divide;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::requester::{Prospect, Requester};
use crate::engine::store::queue::suppliers::Supplier;
use crate::engine::store::{Queue, Store};

/// The most jobs of one queue that are prefetched, and the most queues of a pattern or of a list of names.
const MAX_JOBS: u32 = 1000;
const MAX_QUEUES: u32 = 256;
/// Prefetched jobs take at most this fraction of a `max-length`.
const MAX_LENGTH_DIVISOR: u32 = 10;

impl Delivery {
    /// Prefetches from the queues whose turn in a pattern comes next.
    pub(in crate::engine::delivery) fn prefetch_by_pattern(
        &mut self,
        store: &mut Store,
        prefix: &[u8],
        peers: Peers,
    ) {
        let ahead = self.patterns.get(prefix).taken.within(peers.pull_period, store.now);
        // The first queue is the one that the fetch has claimed. Each of the others may have the turn for one job only.
        let queues = Vec::from_iter(store.queues.with_jobs(prefix).take(1 + ahead.min(MAX_QUEUES) as usize));
        self.routing.stock_in_order(store, &queues, ahead, queues.len(), peers);
    }

    /// Like [`Delivery::prefetch_by_pattern`], but with other jobs still here: once in a pull period, and equally from each queue.
    pub(in crate::engine::delivery) fn prefetch_evenly(
        &mut self,
        store: &mut Store,
        prefix: &[u8],
        peers: Peers,
    ) {
        let pattern = self.patterns.get(prefix);
        if store.now < pattern.prefetches_from {
            return;
        }
        pattern.prefetches_from = store.now + peers.pull_period;
        let ahead = pattern.taken.within(peers.pull_period, store.now);
        let queues = Vec::from_iter(store.queues.with_jobs(prefix).take(ahead.min(MAX_QUEUES) as usize));
        let share = ahead.div_ceil(queues.len().max(1) as u32);
        queues.into_iter().for_each(|queue_id| _ = self.routing.raise_stock(store, queue_id, share, peers));
    }

    /// Prefetches from the queues that a fetch of `count` jobs names.
    pub(in crate::engine::delivery) fn prefetch_by_name(
        &mut self,
        store: &mut Store,
        named: &[Option<QueueId>],
        count: u64,
        peers: Peers,
    ) {
        // Nobody knows how many jobs a limit will let through.
        let queues = named.iter().flatten().filter_map(|id| Some((*id, store.queues.queue(*id)?)));
        let queues = queues.filter(|(_, queue)| queue.limiter().is_none());
        let meters = queues.clone().filter_map(|(_, queue)| Some(&queue.traffic.as_ref()?.taken));
        let ahead =
            meters.map(|meter| meter.during_last(peers.pull_period, store.now)).fold(0, u32::saturating_add);
        let mut with_jobs = queues.filter(|(_, queue)| queue.obtainable_count() > 0).peekable();
        // `pull_for` stocks a queue that outlasts the prefetch, by what the workers take from that one. They may rotate the list.
        if count == 1 && with_jobs.peek().is_some_and(|(_, first)| first.obtainable_count() > ahead) {
            return;
        }
        let queues = Vec::from_iter(with_jobs.map(|(id, _)| id).take(1 + ahead.min(MAX_QUEUES) as usize));
        if queues.len() > 1 {
            self.routing.stock_in_order(store, &queues, ahead, queues.len().min(count as usize), peers);
        }
    }
}

impl Routing {
    /// Stocks queues for the next `ahead` jobs. Those may all come from the first queues, or in turns from the first `in_turn`.
    fn stock_in_order(
        &mut self,
        store: &mut Store,
        queues: &[QueueId],
        ahead: u32,
        in_turn: usize,
        peers: Peers,
    ) {
        let (mut left, share) = (ahead, ahead.div_ceil(in_turn.max(1) as u32));
        for (at, &queue_id) in queues.iter().enumerate() {
            let target = if at < in_turn { left.max(share) } else { left };
            left = left.saturating_sub(self.raise_stock(store, queue_id, target, peers));
        }
    }

    /// Pulls what a queue's stock lacks of `target`, from all nodes that have its next jobs. Returns the new stock.
    pub(super) fn raise_stock(
        &mut self,
        store: &mut Store,
        queue_id: QueueId,
        target: u32,
        peers: Peers,
    ) -> u32 {
        let is_contested = |requester: &Requester| requester.prospect(0, store.now) == Prospect::Contested;
        let is_usable = |queue: &&Queue| !queue.requester().is_some_and(is_contested);
        let Some(queue) = store.queues.queue(queue_id).filter(is_usable) else { return 0 };
        // The workers go on to other queues after one job of a slow rate.
        let usable =
            if queue.requester().is_some_and(|it| it.draws.are_paced_alone()) { 1 } else { u32::MAX };
        let (target, stock) = (target.min(usable), stock_of(queue).min(usable));
        // The next job of a queue is taken soon, so it may come even if the queue has no room to spare.
        let room =
            max_prefetch(store, queue).max((queue.incoming() == 0 && !store.is_short_of_memory()).into());
        let lacking = target.min(room).saturating_sub(stock);
        if lacking == 0 {
            return stock;
        }
        // Nodes that work off one backlog would otherwise keep exchanging jobs.
        let mut suppliers = next_suppliers(store, queue, peers);
        suppliers.retain(|supplier| !supplier.supply.has_workers || (queue.is_empty() && stock == 0));
        let mut shares = Vec::from_iter(suppliers.iter().map(|supplier| supplier.jobs(queue.acknowledged())));
        divide(&mut shares, lacking);
        for (supplier, &extra) in suppliers.iter().zip(&shares).filter(|(_, extra)| **extra > 0) {
            self.pull(store, queue_id, supplier.node, Pull { extra, ..Pull::default() }, peers);
        }
        stock + shares.iter().sum::<u32>()
    }
}

fn stock_of(queue: &Queue) -> u32 {
    queue.candidate_count().saturating_add(queue.expected()).saturating_sub(queue.claimed())
}

/// Returns the prompt node that has the next job of a queue, and after it those whose jobs come at about the same time.
pub(super) fn next_suppliers(store: &Store, queue: &Queue, peers: Peers) -> Vec<Supplier> {
    let mut suppliers = Vec::from_iter(peers.suppliers(queue).copied());
    suppliers.sort_by_key(|supplier| rules::rank(supplier, store.now));
    if let Some(&best) = suppliers.first() {
        suppliers.retain(|other| other.node == best.node || rules::is_level_with(other, &best, store.now));
    }
    suppliers
}

/// Returns how many jobs this node may import that no worker waits for. They are never refused, and must leave a queue with a
/// length limit room for its producers.
pub(super) fn max_prefetch(store: &Store, queue: &Queue) -> u32 {
    match queue.policy() {
        _ if store.is_short_of_memory() => 0,
        policy if policy.max_bytes.0 > 0 => 0,
        policy if policy.max_length > 0 => (policy.max_length / MAX_LENGTH_DIVISOR).min(MAX_JOBS),
        _ => MAX_JOBS,
    }
}
