//! Grants the permits of a limited queue, on the node that is its coordinator.
//!
//! The queue's *ledger* keeps an *account* of each node's demands and grants. During a network partition, each side
//! grants only its share of the limits (`allowance.rs`).

use std::sync::Arc;

use super::allowance::{SHARE_GROWTH_DELAY, allowance_of};
use super::pace;
use crate::bus::Demand;
use crate::engine::api::Effects;
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::budgets::Terms;
use crate::engine::store::queue::limits::Share;
use crate::engine::store::queue::series::ASK_AGAIN;
use crate::engine::store::{Queue, Store};
use crate::types::{Millis, NodeId, NodeIndex};

/// How many queues the budgets wake per millisecond. Each can wake the next, so the others get a timer.
const MAX_WOKEN_AT_ONCE: u32 = 256;

impl Delivery {
    /// Handles a demand from a node, which may be this one.
    pub(super) fn on_demand(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        queue_id: QueueId,
        demand: Demand,
        out: &mut Effects,
    ) {
        // A node that has just joined may not know the limit yet. The sender repeats its demand until both nodes have
        // the same policy.
        let Some(limiter) = local.store.queues.queue_mut(queue_id).and_then(Queue::limiter_mut) else {
            return;
        };
        limiter.ledger.record(local.nodes.id(sender), demand, local.store.now);
        self.grant_permits(local, queue_id, out);
        local.store.queues.watch_idle(queue_id, local.store.now);
    }

    /// Grants the permits that are requested and allowed, and schedules the next grant. If another node is the queue's
    /// coordinator, resigns instead.
    pub(super) fn grant_permits(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) {
        if local.coordinator(queue_id).is_some_and(|coordinator| coordinator != local.nodes.me()) {
            self.resign(&mut local.store, queue_id);
        } else {
            self.coordinate(local, queue_id, out);
        }
        self.send_answers(local, queue_id);
        self.wake_queues(&mut local.store);
    }

    fn coordinate(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) {
        let now = local.store.now;
        let Some(limiter) = local.store.queues.queue(queue_id).and_then(Queue::limiter) else { return };
        let (draws, name) = (Arc::clone(&limiter.requester.draws), local.store.queues.name(queue_id));
        let allowance = allowance_of(local, name, &draws, limiter.ledger.has_given());
        close_accounts_of_lost_nodes(local, queue_id);
        let paces = pace::resume(local, &draws);
        let terms = Terms { queue_id, draws: &draws, share: allowance.share, now };
        let (limiter, budgets) =
            local.store.queues.limiter_and_budgets(queue_id).expect("it was there above");
        let ledger = &mut limiter.ledger;
        ledger.settle(budgets, terms);
        let next_grant_at = if now < allowance.from && draws.root().is_some() {
            ledger.stand_back(budgets, terms);
            Some(allowance.from)
        } else {
            ledger.serve(budgets, terms, local.nodes.answer_timeout());
            ledger.next_at(now)
        };
        // A partial share can grow with time or gossip, and a node without a link can turn out to be gone. No event
        // reports that, so check periodically. The leases of such a node can hold back other queues too.
        let is_unlinked = |node: &NodeId| {
            local.nodes.find_member(node).is_some_and(|node| !local.nodes.recipients().contains(node))
        };
        let may_grow =
            (ledger.is_first() && allowance.share != Share::WHOLE) || ledger.users().any(is_unlinked);
        let review_at = next_grant_at.into_iter().chain(may_grow.then_some(now + ASK_AGAIN)).min();
        pace::record_changes(local, &draws, paces, out);
        if let Some(at) = review_at {
            self.review_queue_by(&mut local.store, queue_id, at.max(now + Millis(1)));
        }
    }

    /// Has the queues reviewed whose turn it may be now.
    pub(in crate::engine::delivery) fn wake_queues(&mut self, store: &mut Store) {
        let now = store.now;
        for queue_id in store.queues.budgets.take_woken() {
            let count = if self.woken.0 == now { self.woken.1 + 1 } else { 1 };
            self.woken = (now, count);
            match store.queues.slot(queue_id.0 as usize) {
                Some(_) if count <= MAX_WOKEN_AT_ONCE => store.agenda.mark_ready(queue_id),
                Some(_) => self.review_queue_by(store, queue_id, now + Millis(1)),
                None => {}
            }
        }
        store.queues.budgets.next_deadline().into_iter().for_each(|at| store.agenda.work_by(at));
    }

    /// Drops this node's accounts of a queue that another node coordinates. Recent demands may stay for a while,
    /// because their senders may have learned first that this node is the next coordinator.
    fn resign(&mut self, store: &mut Store, queue_id: QueueId) {
        let now = store.now;
        let Some((limiter, budgets)) = store.queues.limiter_and_budgets(queue_id) else { return };
        let terms = Terms { queue_id, draws: &limiter.requester.draws, share: Share::WHOLE, now };
        limiter.ledger.resign(budgets, terms, now - SHARE_GROWTH_DELAY);
        if limiter.ledger.has_accounts() {
            self.review_queue_by(store, queue_id, now + SHARE_GROWTH_DELAY);
        }
    }

    /// Has the grants that are due sent at the end of the step. This node takes its own at once.
    fn send_answers(&mut self, local: &mut Local, queue_id: QueueId) {
        let Some(limiter) = local.store.queues.queue_mut(queue_id).and_then(Queue::limiter_mut) else {
            return;
        };
        for (node, grant) in limiter.ledger.take_answers(&limiter.requester.draws, local.store.now) {
            if node == local.nodes.me() {
                self.on_grant(local, NodeIndex::MYSELF, queue_id, grant);
            } else if let Some(node) = local.nodes.find_member(&node) {
                self.permit_outbox.add_grant(node, local.store.queues.name(queue_id), grant);
            }
        }
    }
}

fn close_accounts_of_lost_nodes(local: &mut Local, queue_id: QueueId) {
    let (nodes, running) = (&local.nodes, local.nodes.permit_holders(local.store.now));
    let keeps_account = |node: &NodeId, requested_at| {
        // A restarted node reports its leases only once, and may do so before it has answered a ping.
        let has_restarted = |node| nodes.stopped_at(node).is_some_and(|at| at < requested_at);
        *node == nodes.me()
            || nodes.find_member(node).is_some_and(|node| running.contains(node) || has_restarted(node))
    };
    if let Some(limiter) = local.store.queues.queue_mut(queue_id).and_then(Queue::limiter_mut) {
        limiter.ledger.keep_only(keeps_account);
    }
}
