//! Tells a limited queue's requester (`store/queue/requester.rs`) what its workers need, sends its demands, and passes it the
//! grants. `limits.rs` defines the terms.

use std::sync::Arc;

use super::pace::{self, Records};
use crate::bus::{Demand, Grant, Urgency};
use crate::engine::api::Effects;
use crate::engine::api::policy::values::QueueOrder;
use crate::engine::cluster::placement::RendezvousKey;
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::job_table::JobTable;
use crate::engine::store::queue::requester::Load;
use crate::engine::store::queue::rules::cost_of;
use crate::engine::store::{Phase, Queue, Store};
use crate::types::ownership::Stage;
use crate::types::{Meter, Millis, NodeIndex, NodeSet, UnixMillis};

/// How often a node checks whether the leases that it has transferred to other nodes are still running.
const LEASE_CHECK_INTERVAL: Millis = Millis(10);
/// How often the coordinator is told at most that a waiting job has aged.
const AGING_INTERVAL: Millis = Millis(1000);
/// The most jobs whose costs are averaged to estimate the cost of a permit.
const MAX_COST_SAMPLE: u32 = 64;
/// The most jobs of the highest priority that are counted. More would only change the demand with each new job.
const MAX_URGENT_JOBS: u32 = 64;

impl Delivery {
    /// Requests permits for the queue's waiting clients and for `extra_clients` more, and drops any permits beyond that.
    /// Sends nothing if the coordinator already knows this node's demand. Parks or opens the queue.
    #[cold]
    pub(in crate::engine::delivery) fn ask_for_permits(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        extra_clients: u32,
        out: &mut Effects,
    ) {
        let (now, coordinator) = (local.store.now, coordinator_of(local, queue_id));
        let blocked = self.clients_needing_permits(&mut local.store, queue_id);
        let jobs_per_blocked_call = self.jobs_per_call_in_line(&mut local.store, queue_id);
        // A coordinator of 0.13.0 sends no invitation under a shared rate.
        let gets_invitations = !local.nodes.runs_last_release(coordinator);
        let may_try = gets_invitations && blocked == 0 && !is_better_standing(&local.store, queue_id);
        let (leases, transferred) =
            (local.store.queues.in_flight(queue_id), transferred_leases(local, queue_id));
        let Some(queue) = local.store.queues.queue_mut(queue_id) else { return };
        let (claimed, obtainable, known) = (queue.claimed(), queue.obtainable_count(), queue.known_count());
        let Some(requester) = queue.requester_mut() else { return };
        requester.jobs_per_call = jobs_per_blocked_call.unwrap_or(requester.jobs_per_call.max(1));
        // A worker that is expected back counts if there is no other.
        let expected = u32::from(requester.expects_worker_until(now).is_some());
        // A chunk is one call, however many jobs it has. So it asks for those too that a limit holds at other nodes.
        let (is_chunk, per_call) = (requester.jobs_per_call > 1 && obtainable > 0, requester.jobs_per_call);
        let (jobs, claimed) = if is_chunk {
            (known, claimed.div_ceil(per_call).saturating_mul(per_call))
        } else {
            (obtainable, claimed)
        };
        let clients = (blocked + extra_clients).saturating_mul(per_call).saturating_add(claimed);
        let has_rivals = gets_invitations && requester.draws.have_rivals();
        let (urgency, ages_at) = urgency_of(queue, &local.store.jobs, now).unzip();
        let load = Load {
            jobs,
            clients: clients.max(expected),
            may_try,
            has_rivals,
            in_flight: leases + transferred,
            cost_per_job: estimate_cost(queue, clients, &local.store.jobs),
            urgency,
        };
        let Some(requester) = queue.requester_mut() else { return };
        let was_parked = requester.is_parked();
        let demand = requester.review(local.nodes.id(coordinator), load, now);
        let is_parked = requester.is_parked();
        let timers = [
            requester.next_review(coordinator != NodeIndex::MYSELF, now),
            (transferred > 0).then_some(now + LEASE_CHECK_INTERVAL),
            ages_at.flatten().filter(|_| is_parked && has_rivals),
        ];
        if let Some(at) = timers.into_iter().flatten().min() {
            self.review_queue_by(&mut local.store, queue_id, at);
        }
        if is_parked != was_parked {
            local.store.agenda.mark_ready(queue_id);
        }
        if let Some(demand) = demand {
            self.send_demand(local, coordinator, queue_id, demand, out);
        }
    }

    /// Has a demand sent at the end of the step, or handles it at once if this node is the coordinator.
    fn send_demand(
        &mut self,
        local: &mut Local,
        coordinator: NodeIndex,
        queue_id: QueueId,
        demand: Demand,
        out: &mut Effects,
    ) {
        if coordinator == NodeIndex::MYSELF {
            return self.on_demand(local, coordinator, queue_id, demand, out);
        }
        if demand.wanted > 0
            && let Some(requester) = local.store.queues.queue(queue_id).and_then(Queue::requester)
        {
            let draws = Arc::clone(&requester.draws);
            pace::resend(local, &draws, Records::Lasting, NodeSet::only(coordinator), out);
        }
        self.permit_outbox.add_demand(coordinator, local.store.queues.name(queue_id), demand);
    }

    /// Handles a grant from a node, which may be this one. The queue's clients are served at the end of the step.
    pub(super) fn on_grant(&mut self, local: &mut Local, sender: NodeIndex, queue_id: QueueId, grant: Grant) {
        let is_lasting =
            sender != NodeIndex::MYSELF && grant.shortage.is_some() && ranks_first(local, sender, queue_id);
        let Some(queue) = local.store.queues.queue_mut(queue_id) else { return };
        let Some(requester) = queue.requester_mut() else { return };
        let was_parked = requester.is_parked();
        requester.take(grant, local.store.now);
        if is_lasting {
            requester.confirm_demand(local.nodes.id(sender));
        }
        self.asking.openings +=
            u64::from(was_parked && !requester.is_parked() && requester.draws.have_rivals());
        if requester.permits() > 0 {
            queue.traffic.iter_mut().for_each(|traffic| traffic.suppliers.reconsider_held_jobs());
        }
        local.store.agenda.mark_ready(queue_id);
    }
}

/// Returns the coordinator of a queue. A node that is leaving and reaches no other asks itself.
fn coordinator_of(local: &Local, queue_id: QueueId) -> NodeIndex {
    local.coordinator(queue_id).and_then(|id| local.nodes.find_member(&id)).unwrap_or(NodeIndex::MYSELF)
}

/// Whether a node is sure to remember a demand. One that stands in for a member of a higher rank drops it when it hears that
/// member again.
fn ranks_first(local: &Local, node: NodeIndex, queue_id: QueueId) -> bool {
    let all = local.nodes.members().union(NodeSet::only(NodeIndex::MYSELF));
    local.nodes.coordinator_of(RendezvousKey::of_queue(local.coordinated_name(queue_id)), all) == Some(node)
}

/// Whether the requests for a queue stand even if their workers have other jobs to take. Those of a pattern do, since its workers
/// block in no line, and take whichever of many queues gets a permit. But the queue's own slot is best left to the worker that
/// frees it.
fn is_better_standing(store: &Store, queue_id: QueueId) -> bool {
    let queues = &store.queues;
    queues.policy(queue_id).in_flight == 0 && queues.prefixes_of(queues.name(queue_id)).next().is_some()
}

/// Returns how many leases count here although they have gone to other nodes.
fn transferred_leases(local: &mut Local, queue_id: QueueId) -> u32 {
    let Store { queues, jobs, tombstones, now, .. } = &mut local.store;
    let is_running = |id: &_| {
        jobs.by_id(id).is_none_or(|job| job.phase == Phase::Standby && job.stage() == Stage::Leased)
            && !tombstones.removed.contains(id, *now)
    };
    let requester = queues.queue_mut(queue_id).and_then(Queue::requester_mut);
    requester.map_or(0, |requester| requester.leases.transferred(*now, is_running))
}

/// Returns the priorities of a queue's next jobs on any node, raised by their aging, and when they should be looked at again.
fn urgency_of(queue: &Queue, jobs: &JobTable, now: UnixMillis) -> Option<(Urgency, Option<UnixMillis>)> {
    let aging = if queue.policy().order == QueueOrder::Fifo { queue.policy().aging.millis().0 } else { 0 };
    let levels_since = |since: UnixMillis| now.since(since).0.checked_div(aging);
    let aged = |priority: i64, since| priority.saturating_add_unsigned(levels_since(since).unwrap_or(0));
    let local = queue.likely_next(jobs).filter(|_| queue.candidate_count() > 0).map(|job| {
        let (priority, since) = (queue.next_priority(jobs), jobs[job].ctime.millis() + jobs.first_delay(job));
        (aged(priority, since), queue.candidates_from(priority, MAX_URGENT_JOBS, jobs), since)
    });
    let remote = queue.suppliers().iter().filter_map(|supplier| {
        let (count, since) = (supplier.jobs(queue.acknowledged()), supplier.supply.next_created.millis());
        (count > 0).then(|| (aged(supplier.supply.priority, since), count, since))
    });
    let heads = local.into_iter().chain(remote);
    let (first, _, since) = heads.clone().max()?;
    let lower = heads.clone().map(|(priority, ..)| priority).chain(queue.second_priority(jobs));
    let urgency = match lower.filter(|priority| *priority < first).max() {
        Some(rest) => {
            let counts = heads.filter(|(priority, ..)| *priority == first).map(|(_, count, _)| count);
            Urgency { first, jobs: counts.fold(0, u32::saturating_add).min(MAX_URGENT_JOBS), rest }
        }
        None => Urgency { first, jobs: 0, rest: first },
    };
    let next_level_at = levels_since(since).map(|levels| since + Millis((levels + 1) * aging));
    Some((urgency, next_level_at.map(|at| at.max(now + AGING_INTERVAL))))
}

/// Returns the mean cost of the queue's next `wanted_jobs` jobs. It covers at least the jobs of one call, because a request
/// may stand while no client waits. Returns `None` if the queue has no `cost-rate`, or no job on this node.
fn estimate_cost(queue: &Queue, wanted_jobs: u32, jobs: &JobTable) -> Option<u32> {
    let requester = queue.requester().filter(|requester| requester.draws.have(Meter::CostRate))?;
    let cost_of = |job| cost_of(jobs, job, queue.policy().default_cost());
    if queue.has_groups() {
        return queue.likely_next(jobs).map(cost_of);
    }
    let sample =
        queue.iter(jobs).take(wanted_jobs.max(requester.jobs_per_call).min(MAX_COST_SAMPLE) as usize);
    let (count, sum) = sample.fold((0, 0), |(count, sum), job| (count + 1, sum + u64::from(cost_of(job))));
    (count > 0).then(|| sum.div_ceil(count) as u32)
}
