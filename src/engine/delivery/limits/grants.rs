//! Grants the permits of a limited queue, on the node that is its coordinator.
//!
//! The queue's *allocator* keeps an *account* of each node's requests and grants. During a network partition, each side
//! grants only its share of the limits (`budget.rs`).

use super::budget::{self, Allowance, SHARE_GROWTH_DELAY};
use super::{pace, requests};
use crate::bus::{Matching, Message};
use crate::engine::api::Effects;
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::allocator::{AHEAD_MILLIS, Ask, Given};
use crate::engine::store::queue::limiter::{ASK_AGAIN, Limits};
use crate::engine::store::{Queue, Store};
use crate::types::{Millis, NodeId, NodeSet, UnixMillis, extras};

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
        let is_unmet = limiter.is_some_and(|limiter| limiter.refuse_unmet_request(from));
        // Report an unmet request, so that the sender's workers can go on to their other queues at once.
        // A name that is too long for the message is not reported.
        if is_unmet
            && let Some(node) = local.nodes.find_member(&from)
            && store.queues.name(queue_id).len() <= extras::MAX_ENDED_IN
        {
            let queue = store.queues.name(queue_id).to_vec().into();
            let exhausted =
                Message::PermitsExhausted { queue, request: request.finished().saturating_add(1) };
            local.nodes.send_if_supported(NodeSet::only(node), &exhausted, out);
        }
    }

    /// Grants the permits that are requested and allowed, and schedules the next grant. If another node is the queue's
    /// coordinator, resigns instead.
    pub(super) fn grant_permits(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) {
        let (now, me) = (local.store.now, local.nodes.me());
        if local.coordinator(queue_id).is_some_and(|coordinator| coordinator != me) {
            return self.resign(&mut local.store, queue_id);
        }
        let running = local.nodes.permit_holders(now);
        let keeps_account = |node: &NodeId, requested_at| {
            // A restarted node reports its leases only once, and may do so before it has answered a ping.
            let has_restarted = |node| local.nodes.stopped_at(node).is_some_and(|at| at < requested_at);
            *node == me
                || local
                    .nodes
                    .find_member(node)
                    .is_some_and(|node| running.contains(node) || has_restarted(node))
        };
        let (allowance, pace_id) =
            (budget::allowance_of(local, queue_id), pace::record_id(&local.store, queue_id));
        // A share of one node in one is the undivided limit.
        let has_whole_limit =
            allowance == Allowance::Grant(Limits::of(&local.store.queues.policy(queue_id)).share(1, 1));
        let side_changed_at = last_side_change(local);
        let Some(limiter) = local.store.queues.queue_mut(queue_id).and_then(Queue::limiter_mut) else {
            return;
        };
        limiter.allocator.keep_only(keeps_account);
        if let Some(at) = side_changed_at.filter(|_| pace_id.is_none() && !limiter.allocator.has_given()) {
            // A fast rate has no pace record, so assume that the former coordinator granted a permit at its last moment.
            limiter.allocator.resume_pace(at + limiter.interval() + Millis(AHEAD_MILLIS));
        }
        if let Some(record) = pace_id.and_then(|id| local.store.outcomes.get(&id))
            && pace::is_later_than(record, limiter.allocator.pace())
        {
            limiter.allocator.resume_pace(record.until);
        }
        let pace_before = limiter.allocator.pace();
        let (grants, next_grant_at) = match allowance {
            Allowance::Grant(budget) => {
                (limiter.allocator.give(budget, now), limiter.allocator.next_at(budget))
            }
            Allowance::WaitUntil(at) => (Vec::new(), Some(at)),
        };
        // A partial share can grow with time or gossip, and a node without a link can turn out to be gone. No event
        // reports that, so check periodically.
        let is_unlinked = |node: &NodeId| {
            local.nodes.find_member(node).is_some_and(|node| !local.nodes.recipients().contains(node))
        };
        let may_grow = || !has_whole_limit || limiter.allocator.users().any(is_unlinked);
        let recheck_at = (limiter.allocator.has_demand() && may_grow()).then_some(now + ASK_AGAIN);
        let review_at = next_grant_at.into_iter().chain(recheck_at).min();
        let pace = limiter.allocator.pace();
        if let Some(id) = pace_id.filter(|_| pace != pace_before) {
            pace::record(local, id, pace, out);
        }
        grants.into_iter().for_each(|grant| self.send_permits(local, queue_id, grant, out));
        if let Some(at) = review_at {
            self.review_queue_by(&mut local.store, queue_id, at.max(now + Millis(1)));
        }
    }

    /// Drops this node's accounts of a queue that another node coordinates. Recent requests may stay for a while,
    /// because their senders may have learned first that this node is the next coordinator.
    fn resign(&mut self, store: &mut Store, queue_id: QueueId) {
        let now = store.now;
        let Some(limiter) = store.queues.queue_mut(queue_id).and_then(Queue::limiter_mut) else { return };
        limiter.allocator.resign(now - SHARE_GROWTH_DELAY);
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

/// Refunds a permit that a node, which may be this one, has dropped because no worker wanted it any more.
pub(crate) fn permit_unused(local: &mut Local, from: NodeId, queue: &[u8], out: &mut Effects) {
    let Some(queue_id) = local.store.queues.find(queue) else { return };
    let Some(limiter) = local.store.queues.queue_mut(queue_id).and_then(Queue::limiter_mut) else { return };
    let pace = limiter.allocator.pace();
    limiter.allocator.refund(from);
    if limiter.allocator.pace() < pace
        && let Some(id) = pace::record_id(&local.store, queue_id)
    {
        pace::record_refund(local, id, pace, out);
    }
    local.store.agenda.mark_ready(queue_id);
}

/// Returns when the set of possible coordinators last changed, unless this node is alone.
fn last_side_change(local: &Local) -> Option<UnixMillis> {
    local.coordinators.former_sides().last().filter(|_| !local.nodes.is_alone()).map(|side| side.until)
}
