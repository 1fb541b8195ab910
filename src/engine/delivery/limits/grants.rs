//! Grants the permits of a limited queue, on the node that is its coordinator.
//!
//! The queue's *allocator* keeps an *account* of each node's requests and grants. During a network partition, each side
//! grants only its share of the limits (`allowance.rs`).

use std::sync::Arc;

use super::allowance::{SHARE_GROWTH_DELAY, allowance_of};
use super::{pace, requests};
use crate::bus::{Matching, Message};
use crate::engine::api::Effects;
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::budgets::Terms;
use crate::engine::store::queue::allocator::{Ask, Given};
use crate::engine::store::queue::limiter::ASK_AGAIN;
use crate::engine::store::queue::limits::Share;
use crate::engine::store::{Queue, Store};
use crate::types::{Millis, NodeId, NodeSet, extras};

/// How many queues the budgets wake per millisecond. Each can wake the next, so the others get a timer.
const MAX_WOKEN_AT_ONCE: u32 = 256;

impl Delivery {
    /// Handles a request from a node, which may be this one. The node wants permits, or reports that it uses fewer.
    pub(super) fn on_permit_request(
        &mut self,
        local: &mut Local,
        from: NodeId,
        queue_id: QueueId,
        request: Ask,
        out: &mut Effects,
    ) {
        let Some(queue) = local.store.queues.queue_mut(queue_id) else { return };
        // A node that has just joined may not know the limit yet. The sender repeats its request until both nodes have
        // the same policy.
        let Some(limiter) = queue.limiter_mut() else { return };
        // A request of an earlier round gets an empty grant. If the node has left that round, it then repeats its current
        // request. Otherwise the outdated usage would count against `in-flight` until the node's next request.
        let empty_grant = Given { node: from, round: request.round, total: request.received };
        let empty_grant = limiter.allocator.is_of_earlier_round(from, request).then_some(empty_grant);
        limiter.allocator.record_request(from, request, local.store.now);
        // The previous grant may have been lost.
        if let Some(grant) = limiter.allocator.unconfirmed_for(from).or(empty_grant) {
            self.send_permits(local, queue_id, grant, out);
        }
        self.grant_permits(local, queue_id, out);
        let store = &mut local.store;
        store.queues.watch_idle(queue_id, store.now);
        let limiter = store.queues.queue_mut(queue_id).and_then(Queue::limiter_mut);
        let limit = limiter.and_then(|limiter| {
            limiter.refuse_unmet_request(from, store.now).then(|| limiter.held_by(store.now))
        });
        // Report an unmet request, so that the sender's workers can go on to their other queues at once.
        // A name that is too long for the message is not reported.
        if let Some(limit) = limit
            && let Some(node) = local.nodes.find_member(&from)
            && store.queues.name(queue_id).len() <= extras::MAX_ENDED_IN
        {
            let queue = store.queues.name(queue_id).to_vec().into();
            let exhausted =
                Message::PermitsExhausted { queue, request: request.finished().saturating_add(1), limit };
            local.nodes.send_if_supported(NodeSet::only(node), &exhausted, out);
        }
    }

    /// Grants the permits that are requested and allowed, and schedules the next grant. If another node is the queue's
    /// coordinator, resigns instead.
    pub(super) fn grant_permits(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) {
        if local.coordinator(queue_id).is_some_and(|coordinator| coordinator != local.nodes.me()) {
            self.resign(&mut local.store, queue_id);
        } else {
            self.coordinate(local, queue_id, out);
        }
        self.wake_queues(&mut local.store);
    }

    fn coordinate(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) {
        let now = local.store.now;
        let Some(limiter) = local.store.queues.queue(queue_id).and_then(Queue::limiter) else { return };
        let draws = Arc::clone(&limiter.draws);
        let allowance =
            allowance_of(local, local.store.queues.name(queue_id), &draws, limiter.allocator.has_given());
        close_accounts_of_lost_nodes(local, queue_id);
        let paces = pace::resume(local, &draws);
        let terms = Terms { queue_id, draws: &draws, share: allowance.share, now };
        let (limiter, budgets) =
            local.store.queues.limiter_and_budgets(queue_id).expect("it was there above");
        let allocator = &mut limiter.allocator;
        allocator.settle(budgets, terms);
        let (grants, next_grant_at) = if now < allowance.from && draws.root().is_some() {
            allocator.stand_back(budgets, terms);
            (Vec::new(), Some(allowance.from))
        } else {
            (allocator.give(budgets, terms), allocator.next_at())
        };
        // A partial share can grow with time or gossip, and a node without a link can turn out to be gone. No event
        // reports that, so check periodically. The leases of such a node can hold back other queues too.
        let is_unlinked = |node: &NodeId| {
            local.nodes.find_member(node).is_some_and(|node| !local.nodes.recipients().contains(node))
        };
        let is_first = allocator.has_demand() && allocator.hold().is_none_or(|hold| !hold.is_behind);
        let may_grow = (is_first && allowance.share != Share::WHOLE) || allocator.users().any(is_unlinked);
        let review_at = next_grant_at.into_iter().chain(may_grow.then_some(now + ASK_AGAIN)).min();
        pace::record_changes(local, &draws, paces, out);
        grants.into_iter().for_each(|grant| self.send_permits(local, queue_id, grant, out));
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

    /// Drops this node's accounts of a queue that another node coordinates. Recent requests may stay for a while,
    /// because their senders may have learned first that this node is the next coordinator.
    fn resign(&mut self, store: &mut Store, queue_id: QueueId) {
        let now = store.now;
        let Some((limiter, budgets)) = store.queues.limiter_and_budgets(queue_id) else { return };
        let terms = Terms { queue_id, draws: &limiter.draws, share: Share::WHOLE, now };
        limiter.allocator.resign(budgets, terms, now - SHARE_GROWTH_DELAY);
        if limiter.allocator.has_accounts() {
            self.review_queue_by(store, queue_id, now + SHARE_GROWTH_DELAY);
        }
    }

    /// Sends PERMITS, or takes the permits at once if they are for this node.
    pub(super) fn send_permits(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        grant: Given,
        out: &mut Effects,
    ) {
        if grant.node == local.nodes.me() {
            return requests::on_permits_received(&mut local.store, queue_id, grant);
        }
        let Given { node, round, total } = grant;
        self.routing.send_match(local, node, queue_id, Matching::Permits { round, total }, out);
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
        limiter.allocator.keep_only(keeps_account);
    }
}

/// Refunds a permit that a node, which may be this one, has dropped because no worker wanted it any more.
pub(super) fn permit_unused(store: &mut Store, from: NodeId, queue: &[u8]) {
    let Some(queue_id) = store.queues.find(queue) else { return };
    let Some(limiter) = store.queues.queue_mut(queue_id).and_then(Queue::limiter_mut) else { return };
    limiter.allocator.refund(from);
    store.agenda.mark_ready(queue_id);
}
