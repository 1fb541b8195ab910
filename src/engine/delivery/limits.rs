//! Enforces `rate`, `cost-rate` and `in-flight` across the cluster (docs/internals/protocol/routing.md, "Limits").
//!
//! Each delivery from a limited queue needs one permit, however many *budgets* the queue draws on (`store/queue/limits.rs`). The
//! queue's coordinator (`local/coordinators.rs`) grants the permits, to itself as to any other node. A node requests as many as
//! its workers could use at once, and has them one round trip later. Transfers of jobs between nodes need no permit.
//!
//! Read the files in this order:
//!
//! 1. `limits/requests.rs`: a node requests permits, and reports those that it uses. `limits/ahead.rs` does so for later fetches,
//!    and `limits/rivals.rs` decides between the queues of a fetch that share an `in-flight`.
//! 2. `limits/grants.rs`: the coordinator grants them.
//! 3. `limits/allowance.rs`: how much the coordinator may grant, during and after a network partition.
//! 4. `limits/pace.rs`: keeps the rates across restarts and changes of coordinator.
//! 5. `limits/commands.rs`: LIMIT TAKE and LIMIT CHARGE.
//!
//! The counting is in `store/queue/limiter.rs` for the requesting node, and in `store/queue/allocator.rs` and `store/budgets/`
//! for the coordinator. A queue that gets no permit is *parked* until a timer or a permit wakes it (`store/queue/parking.rs`).
//!
//! Invariants:
//!
//! * A node grants permits for a queue only while no other node is the queue's coordinator in its view.
//! * Requests and grants carry cumulative totals, so repeating one is harmless and repairs the loss of an earlier one.

mod ahead;
mod allowance;
mod commands;
mod grants;
mod pace;
mod requests;
mod rivals;

use std::sync::Arc;

pub(super) use self::pace::is_slow_rate_free;
pub(super) use self::rivals::review_rivals;
use super::Delivery;
use super::getjob::charges::intern_if_capacity;
use super::routing::Peers;
use crate::bus::{Matching, Message, PermitRequest};
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::allocator::{Ask, Given};
use crate::engine::store::queue::limiter::Limiter;
use crate::engine::store::queue::limits::Amount;
use crate::engine::store::queue::spending::Spending;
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
        let permits = |local: &Local| local.store.queues.queue(queue_id)?.limiter().map(Limiter::permits);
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
            |queue: &Queue| queue.limiter().is_some_and(|limiter| limiter.permits() < queue.claimed());
        if !local.store.queues.queue(queue_id).is_some_and(lacks_permits) {
            return 0;
        }
        self.ask_for_permits(local, queue_id, 0, out);
        let (now, coordinator) = (local.store.now, local.coordinator(queue_id));
        let is_late = coordinator
            .and_then(|id| local.nodes.find_member(&id))
            .is_some_and(|node| !peers.is_prompt(node));
        let Some(limiter) = local.store.queues.queue_mut(queue_id).and_then(Queue::limiter_mut) else {
            return 0;
        };
        if is_late {
            limiter.await_answer(now);
        }
        limiter.finished()
    }

    /// Requests the permits for a worker's call of up to this many jobs, if this node is the coordinator and so answers at once.
    pub(super) fn try_own_permits(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        jobs: u32,
        out: &mut Effects,
    ) {
        let may_ask =
            |queue: &Queue| queue.lacks_permit() && !queue.limiter().is_some_and(Limiter::awaits_notice);
        if local.store.queues.queue(queue_id).is_some_and(may_ask)
            && local.coordinator(queue_id).is_none_or(|node| node == local.nodes.me())
        {
            expect_calls_of(&mut local.store, queue_id, jobs);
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
            Message::Match { queue, word } => self.permit_message(local, sender, &queue, word, out),
            Message::TryPermits { queue, round, received, used, wanted } => {
                let request = Ask { round, received, used, wanted, is_try: true, spending: None };
                self.try_permits(local, sender, &queue, request, out)
            }
            Message::AskBudgets { queue, request } => {
                self.try_permits(local, sender, &queue, (*request).into(), out)
            }
            Message::PermitsExhausted { queue, request, limit } => {
                self.permits_exhausted(local, sender, &queue, request.checked_sub(1), limit)
            }
            Message::PermitUnused { queue } => {
                grants::permit_unused(&mut local.store, local.nodes.id(sender), &queue)
            }
            Message::AskLimit { request_id, name, act } => {
                self.ask_limit(local, sender, request_id, &name, act, out)
            }
            Message::Limited { request_id, answer } => self.limited(local, request_id, answer, out),
            _ => unreachable!("{} is not about limits", message.name()),
        }
    }

    /// Handles ASKPERMITS and PERMITS. Creates the queue if necessary, since its record holds the accounts.
    fn permit_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        name: &[u8],
        message: Matching,
        out: &mut Effects,
    ) {
        let (from, queue_id) = (local.nodes.id(sender), local.store.queues.intern(name));
        local.store.queues.open(queue_id, local.store.now).touch(local.store.now);
        match message {
            Matching::AskPermits { round, received, used, wanted } => {
                self.on_permit_request(
                    local,
                    from,
                    queue_id,
                    Ask { round, received, used, wanted, is_try: false, spending: None },
                    out,
                );
            }
            Matching::Permits { round, total } => {
                let grant = Given { node: local.nodes.me(), round, total };
                requests::on_permits_received(&mut local.store, queue_id, grant);
            }
            _ => {}
        }
    }

    /// Handles TRYPERMITS and ASKBUDGETS.
    fn try_permits(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        name: &[u8],
        request: Ask,
        out: &mut Effects,
    ) {
        let Some(queue_id) = intern_if_capacity(&mut local.store, name) else { return };
        local.store.queues.open(queue_id, local.store.now).touch(local.store.now);
        self.on_permit_request(local, local.nodes.id(sender), queue_id, request, out);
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
            if scan.has_new_coordinators {
                limiter.reset_coordinator();
            }
            limiter.reset_backoff();
            let (has_granted, draws) = (limiter.allocator.has_given(), Arc::clone(&limiter.draws));
            for grant in limiter.allocator.grants_in_use() {
                self.send_permits(local, queue_id, grant, out);
            }
            if has_granted || local.coordinator(queue_id) == Some(local.nodes.me()) {
                pace::resend(local, &draws, pace::Records::All, local.nodes.members(), out);
            }
            local.store.agenda.mark_ready(queue_id);
        }
        self.limits_scan =
            (end < local.store.queues.slots()).then_some(LimitsScan { next_slot: end, ..scan });
    }
}

/// Records how many jobs the worker that is about to request permits takes in one call.
pub(super) fn expect_calls_of(store: &mut Store, queue_id: QueueId, jobs: u32) {
    if let Some(limiter) = store.queues.queue_mut(queue_id).and_then(Queue::limiter_mut) {
        limiter.jobs_per_call = jobs;
    }
}

/// Whether the next job of a queue lacks only a permit, and the coordinator is another node that may grant one at once.
pub(super) fn awaits_permit(local: &Local, queue_id: QueueId) -> bool {
    let queue = local.store.queues.queue(queue_id).filter(|queue| queue.lacks_permit());
    queue.and_then(Queue::limiter).is_some_and(|limiter| limiter.likely_permits(local.store.now) > 0)
        && local.coordinator(queue_id).is_some_and(|node| node != local.nodes.me())
}

/// Records that a worker which has waited for a permit of this queue has taken other jobs.
pub(super) fn note_worker_left(local: &mut Local, queue_id: QueueId) {
    if may_withdraw(local, queue_id)
        && let Some(limiter) = local.store.queues.queue_mut(queue_id).and_then(Queue::limiter_mut)
    {
        limiter.note_worker_left();
    }
}

/// Whether a busy worker's request for a permit may end with its refusal (`store/queue/parking.rs`). Under a rate, the requests of
/// a pattern stand, since its workers take whichever of many queues gets a permit.
fn may_withdraw(local: &Local, queue_id: QueueId) -> bool {
    let queues = &local.store.queues;
    queues.policy(queue_id).in_flight > 0 || queues.prefixes_of(queues.name(queue_id)).next().is_none()
}

impl From<Ask> for PermitRequest {
    fn from(ask: Ask) -> PermitRequest {
        let Ask { round, received, used, wanted, is_try, spending } = ask;
        let Spending { spent, held, calls, jobs_per_call, cost_per_job } = spending.unwrap_or_default();
        let spent = [spent.jobs, spent.calls, spent.cost];
        PermitRequest {
            round,
            received,
            used,
            wanted,
            is_try,
            spent,
            held,
            calls,
            jobs_per_call,
            cost_per_job,
        }
    }
}

impl From<PermitRequest> for Ask {
    fn from(request: PermitRequest) -> Ask {
        let PermitRequest {
            round,
            received,
            used,
            wanted,
            is_try,
            held,
            calls,
            jobs_per_call,
            cost_per_job,
            ..
        } = request;
        let spent = Amount { jobs: request.spent[0], calls: request.spent[1], cost: request.spent[2] };
        let spending = Some(Spending { spent, held, calls, jobs_per_call, cost_per_job });
        Ask { round, received, used, wanted, is_try, spending }
    }
}
