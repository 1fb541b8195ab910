//! Requests permits from the coordinator of a limited queue, and receives them. `limits.rs` defines the terms.
//!
//! Each request also reports how many jobs this node's workers have, which the coordinator counts against `in-flight`.

use std::sync::Arc;

use super::pace::Records;
use super::{grants, may_withdraw, pace};
use crate::bus::{Matching, Message, PermitRequest};
use crate::engine::api::Effects;
use crate::engine::cluster::placement::RendezvousKey;
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::job_table::JobTable;
use crate::engine::store::queue::allocator::{Ask, Given};
use crate::engine::store::queue::limiter::{ASK_AGAIN, Load, Review};
use crate::engine::store::queue::rules::cost_of;
use crate::engine::store::{Phase, Queue, Store};
use crate::types::ownership::Stage;
use crate::types::{HeldBy, Meter, Millis, NodeId, NodeIndex, NodeSet, extras};

/// How often a node checks whether the leases that it has transferred to other nodes are still running.
const LEASE_CHECK_INTERVAL: Millis = Millis(10);
/// The most jobs whose costs are averaged to estimate the cost of a permit.
const MAX_COST_SAMPLE: u32 = 64;

impl Delivery {
    /// Requests permits for the queue's blocked clients and for `extra_clients` more, and drops any permits beyond that.
    /// Sends nothing if the coordinator already knows this node's usage and demand. Parks or wakes the queue.
    #[cold]
    pub(in crate::engine::delivery) fn ask_for_permits(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        extra_clients: u32,
        out: &mut Effects,
    ) {
        let (now, me) = (local.store.now, local.nodes.me());
        let coordinator = local.coordinator(queue_id).unwrap_or(me);
        let in_flight = local.store.queues.in_flight(queue_id);
        let has_only_claims = |queue: &Queue| queue.claimed() > 0 && queue.line.len() + extra_clients == 0;
        // The workers with claims can take other jobs instead, so their request may end with its refusal.
        let may_try = coordinator != me
            && local.store.queues.queue(queue_id).is_some_and(has_only_claims)
            && may_withdraw(local, queue_id);
        let jobs_per_blocked_call = self.jobs_per_call_in_line(&mut local.store, queue_id);
        let blocked = self.clients_needing_permits(&mut local.store, queue_id);
        let Some(queue) = local.store.queues.queue_mut(queue_id) else { return };
        let Some(limiter) = queue.limiter_mut() else { return };
        let jobs_per_call = jobs_per_blocked_call.unwrap_or(limiter.jobs_per_call.max(1));
        limiter.jobs_per_call = jobs_per_call;
        let expects_worker_until = limiter.expects_worker_until(now);
        // How many jobs the clients would take now. A worker that is expected back counts if there is no other.
        let wanted_jobs = (blocked + extra_clients)
            .saturating_mul(jobs_per_call)
            .saturating_add(queue.claimed())
            .max(expects_worker_until.is_some().into());
        let jobs = queue.obtainable_count();
        let cost_per_job = estimate_cost(queue, wanted_jobs, &local.store.jobs);
        let Some(limiter) = queue.limiter_mut() else { return };
        let was_parked = limiter.is_parked();
        // A transferred lease counts here until its new owner has had time to report it.
        let transferred = limiter.transferred_leases(now, |id| {
            let job = local.store.jobs.by_id(id);
            job.is_none_or(|job| job.phase == Phase::Standby && job.stage() == Stage::Leased)
                && !local.store.tombstones.removed.contains(id, now)
        });
        let load =
            Load { jobs, clients: wanted_jobs, in_flight: in_flight + transferred, may_try, cost_per_job };
        let Review { request, has_unused, wants_permits, rests_until } =
            limiter.review(coordinator, load, now);
        // A request to this node itself cannot be lost, so it is not repeated.
        let repeat_at = limiter
            .repeat_at(wants_permits)
            .filter(|_| coordinator != me)
            .map(|at| if at > now { at } else { now + ASK_AGAIN });
        let lease_check_at = (transferred > 0).then_some(now + LEASE_CHECK_INTERVAL);
        if let Some(at) =
            [rests_until, repeat_at, lease_check_at, expects_worker_until].into_iter().flatten().min()
        {
            self.review_queue_by(&mut local.store, queue_id, at);
        }
        if let Some(request) = request {
            self.send_permit_request(local, coordinator, queue_id, request, out);
        }
        if has_unused {
            report_unused_permit(local, coordinator, queue_id, out);
        }
        let Some(limiter) = local.store.queues.queue_mut(queue_id).and_then(Queue::limiter_mut) else {
            return;
        };
        if coordinator == me && limiter.refuse_unmet_request(me, now) {
            limiter.note_refusal(None, limiter.held_by(now), now);
        }
        if limiter.is_parked() != was_parked {
            local.store.agenda.mark_ready(queue_id);
        }
    }

    /// Sends ASKPERMITS, TRYPERMITS or ASKBUDGETS, or handles the request at once if this node is the coordinator.
    fn send_permit_request(
        &mut self,
        local: &mut Local,
        coordinator: NodeId,
        queue_id: QueueId,
        request: Ask,
        out: &mut Effects,
    ) {
        if coordinator == local.nodes.me() {
            return self.on_permit_request(local, coordinator, queue_id, request, out);
        }
        let recipient = local.nodes.find_member(&coordinator).map_or(NodeSet::EMPTY, NodeSet::only);
        if request.wanted > 0
            && let Some(limiter) = local.store.queues.queue(queue_id).and_then(Queue::limiter)
        {
            pace::resend(local, &Arc::clone(&limiter.draws), Records::OfSlowRates, recipient, out);
        }
        let Ask { round, received, used, wanted, is_try, spending } = request;
        if is_try || spending.is_some() {
            self.routing.totals.messages += 1;
            let queue = local.store.queues.name(queue_id).to_vec().into();
            let message = match spending {
                Some(_) => Message::AskBudgets { queue, request: Box::new(PermitRequest::from(request)) },
                None => Message::TryPermits { queue, round, received, used, wanted },
            };
            return local.nodes.send_if_supported(recipient, &message, out);
        }
        self.routing.send_match(
            local,
            coordinator,
            queue_id,
            Matching::AskPermits { round, received, used, wanted },
            out,
        );
    }

    /// Handles the coordinator's message that it can grant no more permits at the moment. `finished` is how many of this
    /// node's permits the coordinator knew to be finished, which shows whether the refusal is out of date.
    pub(super) fn permits_exhausted(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        queue: &[u8],
        finished: Option<u64>,
        limit: Option<HeldBy>,
    ) {
        let Some(queue_id) = local.store.queues.find(queue) else { return };
        // Only the member of the highest rank is sure to remember the request. A node that stands in for that member drops
        // the request when it hears the member again.
        let all = local.nodes.members().union(NodeSet::only(NodeIndex::MYSELF));
        let ranks_first =
            local.nodes.coordinator_of(RendezvousKey::of_queue(local.coordinated_name(queue_id)), all)
                == Some(sender);
        if let Some(limiter) = local.store.queues.queue_mut(queue_id).and_then(Queue::limiter_mut) {
            if ranks_first {
                limiter.confirm_request(local.nodes.id(sender));
            }
            limiter.note_refusal(finished, limit, local.store.now);
            local.store.agenda.mark_ready(queue_id);
        }
    }
}

/// Returns the mean cost of the queue's next `wanted_jobs` jobs. It covers at least the jobs of one call, because a request
/// may stand while no client waits. Returns `None` if the queue has no `cost-rate`, or no job on this node.
fn estimate_cost(queue: &Queue, wanted_jobs: u32, jobs: &JobTable) -> Option<u32> {
    let limiter = queue.limiter().filter(|limiter| limiter.draws.have(Meter::CostRate))?;
    if queue.has_groups() {
        return queue.likely_next(jobs).map(|job| cost_of(jobs, job));
    }
    let sample = queue.iter(jobs).take(wanted_jobs.max(limiter.jobs_per_call).min(MAX_COST_SAMPLE) as usize);
    let (count, sum) =
        sample.fold((0, 0), |(count, sum), job| (count + 1, sum + u64::from(cost_of(jobs, job))));
    (count > 0).then(|| sum.div_ceil(count) as u32)
}

/// Takes the permits of a grant. The queue's blocked clients are served at the end of the step.
pub(super) fn on_permits_received(store: &mut Store, queue_id: QueueId, grant: Given) {
    let Some(queue) = store.queues.queue_mut(queue_id) else { return };
    let Some(limiter) = queue.limiter_mut() else { return };
    limiter.take(grant, store.now);
    if limiter.permits() > 0 {
        queue.traffic.iter_mut().for_each(|traffic| traffic.suppliers.reconsider_held_jobs());
    }
    store.agenda.mark_ready(queue_id);
}

/// Reports a dropped permit to the coordinator, so that it does not count against the rate.
fn report_unused_permit(local: &mut Local, coordinator: NodeId, queue_id: QueueId, out: &mut Effects) {
    let (me, queue) = (local.nodes.me(), local.store.queues.name(queue_id).to_vec());
    match local.nodes.find_member(&coordinator).filter(|_| coordinator != me) {
        Some(node) if queue.len() <= extras::MAX_ENDED_IN => local.nodes.send_if_supported(
            NodeSet::only(node),
            &Message::PermitUnused { queue: queue.into() },
            out,
        ),
        // The name is too long for the message.
        Some(_) => {}
        None => grants::permit_unused(&mut local.store, me, &queue),
    }
}
