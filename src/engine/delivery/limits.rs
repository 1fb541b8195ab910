//! Enforces `rate`, `cost-rate` and `in-flight` across the cluster (docs/internals/protocol/routing.md, "Limits").
//!
//! Each delivery from a limited queue needs one permit, however many *budgets* the queue draws on (`store/queue/limits.rs`). The
//! queue's coordinator (`local/coordinators.rs`) grants the permits, to itself as to any other node. A node requests as many as
//! its workers could use at once, and has them one round trip later. Transfers of jobs between nodes need no permit.
//!
//! Read the files in this order:
//!
//! 1. `limits/requests.rs`: a node sends its *demand* for a queue, and receives grants. `limits/ahead.rs` asks for later fetches,
//!    and `limits/workers.rs` reports that a worker has disconnected.
//! 2. `limits/grants.rs`: the coordinator answers with a *grant*.
//! 3. `limits/outbox.rs`: the two messages, DEMANDS and GRANTS. `limits/last_release.rs` translates them for nodes of 0.13.0.
//! 4. `limits/allowance.rs`: how much the coordinator may grant, during and after a network partition.
//! 5. `limits/pace.rs`: keeps the rates across restarts and changes of coordinator.
//! 6. `limits/commands.rs` and `limits/report.rs`: the command LIMIT.
//!
//! These files only connect two pure state machines to the rest of the engine: `store/queue/requester.rs` on each node, and
//! `store/queue/ledger.rs` on the coordinator. `store/budgets/` decides whose turn it is.
//!
//! Invariants:
//!
//! * A node grants permits for a queue only while no other node is the queue's coordinator in its view.
//! * Demands and grants carry cumulative totals, so repeating one is harmless and repairs the loss of an earlier one.

mod ahead;
mod allowance;
mod commands;
mod grants;
mod last_release;
mod outbox;
mod pace;
mod report;
mod requests;
mod workers;

use std::sync::Arc;

pub(super) use self::commands::Caller;
pub(super) use self::outbox::Outbox;
pub(super) use self::pace::is_slow_rate_free;
pub(crate) use self::report::list_limits;
pub(super) use self::workers::Workers;
use super::Delivery;
use super::getjob::charges::intern_if_capacity;
use super::routing::Peers;
use crate::bus::{Demand, Grant, Message};
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::requester::Requester;
use crate::engine::store::{Queue, Store};
use crate::types::NodeIndex;

/// How many slots of the queue table the limits scan visits in one run of background work.
const SLOTS_PER_RUN: usize = 256;

/// A running scan of the queue table that repeats the messages about permits.
#[derive(Clone, Copy, Debug)]
pub(super) struct LimitsScan {
    next_slot: usize,
    /// Whether queues may have other coordinators, or their coordinators may have lost their state.
    has_new_coordinators: bool,
}

impl Delivery {
    /// Grants and requests the permits that a queue's limits allow now. Call this after the queue has changed, or its
    /// review timer has fired.
    #[inline]
    pub(crate) fn apply_limits(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) {
        if local.store.queues.queue(queue_id).is_some_and(|queue| queue.limiter().is_some()) {
            self.review_permits(local, queue_id, out);
        }
    }

    #[inline(never)]
    fn review_permits(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) {
        let permits = |local: &Local| local.store.queues.queue(queue_id)?.requester().map(Requester::permits);
        self.keep_permit_for_quick_workers(local, queue_id);
        let permits_before = permits(local);
        self.grant_permits(local, queue_id, out);
        if permits(local) > permits_before {
            // The grant has marked the queue as ready. A pattern worker must see the permit before it is dropped as unused.
            return;
        }
        self.ask_for_permits(local, queue_id, 0, out);
        local.store.queues.watch_idle(queue_id, local.store.now);
    }

    /// Requests the permits that the claimed jobs of a queue lack, and parks the queue if its coordinator is late. Returns how
    /// many permits were finished according to the request.
    pub(super) fn request_claimed_permits(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        peers: Peers,
        out: &mut Effects,
    ) -> u64 {
        let lacks_permits =
            |queue: &Queue| queue.requester().is_some_and(|requester| requester.permits() < queue.claimed());
        if !local.store.queues.queue(queue_id).is_some_and(lacks_permits) {
            return 0;
        }
        self.ask_for_permits(local, queue_id, 0, out);
        let is_late = local
            .coordinator(queue_id)
            .and_then(|id| local.nodes.find_member(&id))
            .is_some_and(|node| !peers.is_prompt(node));
        let Some(requester) = local.store.queues.queue_mut(queue_id).and_then(Queue::requester_mut) else {
            return 0;
        };
        if is_late {
            requester.await_answer();
        }
        requester.demand().finished()
    }

    /// Requests the permits for a worker's call of up to this many jobs, if this node is the coordinator and so answers at once.
    pub(super) fn try_own_permits(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        jobs: u32,
        out: &mut Effects,
    ) {
        let may_ask = |queue: &Queue| queue.lacks_permit() && !queue.is_parked();
        if local.store.queues.queue(queue_id).is_some_and(may_ask)
            && local.coordinator(queue_id).is_none_or(|node| node == local.nodes.me())
        {
            self.note_asking_worker(&mut local.store, queue_id, jobs);
            self.ask_for_permits(local, queue_id, 1, out);
            // Unless the client blocks, this withdraws the request at the end of the step. Otherwise the next permit would
            // be granted for a client that has left.
            local.store.agenda.mark_ready(queue_id);
        }
    }

    /// Handles a message about permits or budgets.
    pub(crate) fn limit_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        message: Message<'_>,
        out: &mut Effects,
    ) {
        match message {
            Message::Demands { rows } => rows
                .into_iter()
                .for_each(|(queue, demand)| self.demand_row(local, sender, &queue, demand, out)),
            Message::Grants { rows } => {
                rows.into_iter().for_each(|(queue, grant)| self.grant_row(local, sender, &queue, grant))
            }
            Message::AskLimit { request_id, name, act } => {
                self.ask_limit(local, sender, request_id, &name, act, out)
            }
            Message::Limited { request_id, answer } => self.limited(local, request_id, answer, out),
            _ => self.last_release_message(local, sender, message, out),
        }
    }

    fn demand_row(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        name: &[u8],
        demand: Demand,
        out: &mut Effects,
    ) {
        // The queue's record holds the accounts.
        let Some(queue_id) = intern_if_capacity(&mut local.store, name) else { return };
        local.store.queues.open(queue_id, local.store.now).touch(local.store.now);
        self.on_demand(local, sender, queue_id, demand, out);
    }

    fn grant_row(&mut self, local: &mut Local, sender: NodeIndex, name: &[u8], grant: Grant) {
        // A node that has restarted must report that it has none of the granted permits, even if it has lost the queue.
        let queue_id = local.store.queues.intern(name);
        local.store.queues.open(queue_id, local.store.now).touch(local.store.now);
        self.on_grant(local, sender, queue_id, grant);
    }

    /// Restarts the limits scan, because a coordinator may lack this node's requests and reports of leases. It ignores them
    /// while it does not know their limit, and drops them when it has lost this node.
    pub(crate) fn repeat_permit_requests(&mut self, store: &mut Store) {
        self.begin_limits_scan(store, false);
    }

    pub(super) fn begin_limits_scan(&mut self, store: &mut Store, has_new_coordinators: bool) {
        let has_new_coordinators =
            has_new_coordinators || self.limits_scan.is_some_and(|scan| scan.has_new_coordinators);
        self.limits_scan = Some(LimitsScan { next_slot: 0, has_new_coordinators });
        store.agenda.work_by(store.now);
    }

    /// Continues the limits scan, in which each limited queue repeats its requests and grants without backoff. The scan
    /// starts when links or members change, because messages may have been lost.
    pub(super) fn continue_limits_scan(&mut self, local: &mut Local, out: &mut Effects) {
        let Some(scan) = self.limits_scan else { return };
        let end = (scan.next_slot + SLOTS_PER_RUN).min(local.store.queues.slots());
        for slot in scan.next_slot..end {
            let Some((queue_id, _)) = local.store.queues.slot(slot) else { continue };
            let Some(limiter) = local.store.queues.queue_mut(queue_id).and_then(Queue::limiter_mut) else {
                continue;
            };
            limiter.requester.expect_losses(scan.has_new_coordinators);
            limiter.ledger.repeat_grants();
            let (has_granted, draws) = (limiter.ledger.has_given(), Arc::clone(&limiter.requester.draws));
            if has_granted || local.coordinator(queue_id) == Some(local.nodes.me()) {
                pace::resend(local, &draws, pace::Records::All, local.nodes.members(), out);
            }
            local.store.agenda.mark_ready(queue_id);
        }
        self.limits_scan =
            (end < local.store.queues.slots()).then_some(LimitsScan { next_slot: end, ..scan });
    }
}

/// Whether the next job of a queue lacks only a permit, and the coordinator is another node that may grant one at once.
pub(super) fn awaits_permit(local: &Local, queue_id: QueueId) -> bool {
    let queue = local.store.queues.queue(queue_id).filter(|queue| queue.lacks_permit());
    queue.and_then(Queue::requester).is_some_and(|requester| requester.likely_permits(local.store.now) > 0)
        && local.coordinator(queue_id).is_some_and(|node| node != local.nodes.me())
}
