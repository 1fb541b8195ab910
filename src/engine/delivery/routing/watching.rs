//! Lets a node with busy workers know which other nodes have jobs, and fetch them when a worker asks.
//!
//! A busy worker is in no line, so the queue's coordinator knows nothing of it (`matching.rs`). Its node therefore *watches* the
//! queue: it sends PULL to all nodes, and each then reports every change of its supply with SUPPLY, for 30 seconds. A worker that
//! would pass over the queue, or take a job of lower priority, first waits for a PULL to the best supplier
//! (`getjob/gathering.rs`).
//!
//! Jobs thus stay where they are until a worker asks. If they moved ahead of the workers, they would wait at the node of a worker
//! that has just begun a long job, or has left for good.

use super::pulling::{has_own_workers, has_workers, size_of_answer};
use super::transfer::Transferred;
use super::{Routing, rules};
use crate::bus::pulls::{Availability, Pull, Supply};
use crate::bus::{MAX_JOBS, Message};
use crate::engine::api::Effects;
use crate::engine::delivery::Delivery;
use crate::engine::delivery::getjob::charges::intern_if_capacity;
use crate::engine::local::Local;
use crate::engine::runtime::{Bulk, QueueId};
use crate::engine::store::Store;
use crate::engine::store::queue::watchers::HEAD_START;
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};

/// For how many round trips a pull brings jobs, so that quick workers spend little of their time waiting for pulls.
const ROUND_TRIPS_PER_PULL: u64 = 8;
const MAX_PULL_PERIOD: Millis = Millis(100);
/// For how long no worker waits for a node that has answered too late. A node that has stalled once often stalls again.
const SLOW_PERIOD: Millis = Millis(2000);

impl Routing {
    /// Returns for how long the jobs of one pull should keep the workers busy: eight round trips, but between 10 and
    /// 100 ms.
    pub(in crate::engine::delivery) fn pull_period(&self) -> Millis {
        Millis(ROUND_TRIPS_PER_PULL * self.pull_quarters / 4).clamp(HEAD_START, MAX_PULL_PERIOD)
    }

    /// Returns the nodes whose answers a worker may wait for.
    pub(in crate::engine::delivery) fn prompt_nodes(&self, local: &Local) -> NodeSet {
        let nodes = watchable_nodes(local).without(self.silent).without(self.slow_nodes(local.store.now));
        nodes.without(local.nodes.with_late_ping(nodes, local.store.now))
    }

    fn slow_nodes(&self, now: UnixMillis) -> NodeSet {
        if now < self.slow.1 { self.slow.0 } else { NodeSet::EMPTY }
    }

    /// Records that a worker has waited in vain for the answers of these nodes.
    pub(in crate::engine::delivery) fn note_silence(&mut self, nodes: NodeSet, now: UnixMillis) {
        if !nodes.is_empty() {
            self.silent = self.silent.union(nodes);
            self.slow = (self.slow_nodes(now).union(nodes), now + SLOW_PERIOD);
        }
    }

    /// Lets workers try the silent nodes again, because their answers may have been lost.
    pub(in crate::engine::delivery) fn forget_silence(&mut self) {
        self.silent = NodeSet::EMPTY;
    }
}

impl Delivery {
    /// Begins or renews the watch of a queue. Workers may wait for the answers of the nodes in `awaited`.
    pub(in crate::engine::delivery) fn watch(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        awaited: NodeSet,
        out: &mut Effects,
    ) {
        let (now, nodes) = (local.store.now, watchable_nodes(local));
        let is_first = local.store.queues.open(queue_id, now).traffic_mut(now).suppliers.renew(nodes, now);
        let pull = Pull { is_first, ..Pull::default() };
        self.send_pull(local, queue_id, nodes.without(awaited), pull, out);
        self.send_pull(local, queue_id, awaited, Pull { is_awaited: true, ..pull }, out);
    }

    /// Begins or renews the watch of a queue if that is due.
    pub(in crate::engine::delivery) fn keep_watching(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        out: &mut Effects,
    ) {
        let (now, nodes) = (local.store.now, watchable_nodes(local));
        if local.store.queues.open(queue_id, now).traffic_mut(now).suppliers.is_renewal_due(nodes, now) {
            self.watch(local, queue_id, NodeSet::EMPTY, out);
        }
    }

    /// Sends PULL to `nodes`, and records the answers that are awaited.
    pub(in crate::engine::delivery) fn send_pull(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        nodes: NodeSet,
        pull: Pull,
        out: &mut Effects,
    ) {
        if nodes.is_empty() {
            return;
        }
        let (now, period) = (local.store.now, self.routing.pull_period());
        let traffic = local.store.queues.open(queue_id, now).traffic_mut(now);
        if pull.is_awaited {
            nodes.iter().for_each(|node| traffic.suppliers.expect_answer(node, pull.needed, now));
        }
        if pull.needed > 0 && pull.extra > 0 {
            traffic.watchers.stock_until = now + period;
        }
        self.routing.totals.messages += u64::from(nodes.len());
        let queue = local.store.queues.name(queue_id).to_vec().into();
        local.nodes.send_if_supported(nodes, &Message::Pull { queue, pull }, out);
    }

    /// Handles PULL: sends the jobs that the queue can spare, and subscribes the sender.
    pub(crate) fn pull_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        name: &[u8],
        pull: Pull,
        out: &mut Effects,
    ) {
        let (now, mut answer) = (local.store.now, (Supply::default(), 0));
        if let Some(queue_id) = intern_if_capacity(&mut local.store, name) {
            local.store.queues.open(queue_id, now);
            answer = self.send_pulled_jobs(local, queue_id, sender, pull, out);
            // What the sender will believe this node's supply to be: what the answer says, or no jobs after its first
            // PULL. Otherwise its belief does not change.
            let known = if pull.is_awaited { Some(answer.0) } else { pull.is_first.then(Supply::default) };
            local.store.queues.open(queue_id, now).traffic_mut(now).watchers.subscribe(sender, known, now);
            local.store.agenda.mark_ready(queue_id);
        }
        if pull.is_awaited {
            let (supply, following) = answer;
            self.routing.totals.messages += 1;
            let message = Message::Supply { queue: name.to_vec().into(), supply, is_answer: true, following };
            local.nodes.send_if_supported(NodeSet::only(sender), &message, out);
        }
    }

    /// Transfers jobs for a pull. Returns the supply that is left, and how many of the jobs will arrive after the answer.
    fn send_pulled_jobs(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        to: NodeIndex,
        pull: Pull,
        out: &mut Effects,
    ) -> (Supply, u32) {
        let Store { queues, jobs, now, .. } = &local.store;
        let queue = queues.queue(queue_id).expect("the caller has opened it");
        let useful = queue.candidates_from(pull.min_priority, 2 * MAX_JOBS, jobs);
        // Pattern workers skip a queue that was refused a permit, and may never get one.
        let keeps_jobs = if queue.is_parked() {
            has_own_workers(queue, *now)
        } else {
            has_workers(&local.store, queue_id)
        };
        let wanted = rules::answer_size(pull, useful.min(queue.spare_count()), keeps_jobs);
        let (count, bytes) = size_of_answer(local, queue, to, wanted as usize);
        let mut moved = Transferred::default();
        if count > 0 && local.coordinators.is_available(&local.nodes, &local.nodes.id(to), *now) {
            local.rt.windows.count(Bulk::Shipment, bytes);
            moved = self.transfer_jobs(local, queue_id, to, count, out);
        }
        let queue = local.store.queues.queue(queue_id).expect("the caller has opened it");
        let mut supply = queue.supply(&local.store.jobs);
        if moved.jobs == 0 && pull.needed > 0 {
            // Otherwise the other node would pull again at once.
            supply.availability = supply.availability.min(Availability::Held);
        }
        (supply, moved.at_most_once)
    }

    /// Handles SUPPLY. If the message answers a pull, `following` is the number of pulled jobs that will arrive after
    /// it.
    pub(crate) fn supply_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        name: &[u8],
        supply: Supply,
        following: Option<u32>,
    ) {
        self.routing.silent.remove(sender);
        let Store { queues, jobs, now, .. } = &mut local.store;
        let (Some(queue_id), now) = (queues.find(name), *now) else { return };
        let Some(queue) = queues.queue_mut(queue_id) else { return };
        let yields = following.is_some() && supply.priority < queue.next_priority(jobs);
        let yields_until = if yields { now + self.routing.pull_period() } else { UnixMillis(0) };
        let (acknowledged, traffic) = (queue.acknowledged(), queue.traffic_mut(now));
        if traffic.suppliers.record(sender, supply, acknowledged, yields_until) && following.is_none() {
            // That node may have no workers, and the job may belong to a group that has had no turn yet.
            traffic.pulls.expedite(now);
        }
        if let Some(took) =
            following.and_then(|following| traffic.suppliers.note_answer(sender, following, now))
        {
            // The new sample has a weight of a quarter.
            self.routing.pull_quarters = self.routing.pull_quarters * 3 / 4 + took.0;
        }
        if supply.availability != Availability::NoJobs {
            self.patterns.note_supply(&local.store, queue_id);
        }
        local.store.agenda.mark_ready(queue_id);
    }

    /// Reports a queue's supply to the nodes that watch it, if it has changed.
    #[inline(never)]
    pub(super) fn report_supply(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) {
        let Store { queues, jobs, now, .. } = &mut local.store;
        let Some(queue) = queues.queue_mut(queue_id) else { return };
        let (supply, has_workers) = (queue.supply(jobs), has_own_workers(queue, *now));
        let (nodes, review_at) = queue.traffic_mut(*now).watchers.review(supply, has_workers, *now);
        if !nodes.is_empty() {
            let queue = local.store.queues.name(queue_id).to_vec().into();
            self.routing.totals.messages += u64::from(nodes.len());
            local.nodes.send_if_supported(
                nodes,
                &Message::Supply { queue, supply, is_answer: false, following: 0 },
                out,
            );
        }
        // The timer also keeps the queue, and with it the subscriptions, from being removed.
        if let Some(at) = review_at {
            self.review_queue_by(&mut local.store, queue_id, at);
        }
    }
}

/// Returns the reachable nodes that handle PULL.
pub(in crate::engine::delivery) fn watchable_nodes(local: &Local) -> NodeSet {
    local.coordinators.peers()
}

/// Has a queue renew its watch and repeat its reports, because messages may have been lost.
pub(in crate::engine::delivery) fn repeat_supply_reports(store: &mut Store, queue_id: QueueId) {
    let Some(traffic) = store.queues.queue_mut(queue_id).and_then(|queue| queue.traffic.as_mut()) else {
        return;
    };
    traffic.suppliers.expect_lost_messages();
    traffic.pulls.expedite(store.now);
    traffic.watchers.expect_lost_messages();
    if traffic.has_followers() {
        store.agenda.mark_ready(queue_id);
    }
}
