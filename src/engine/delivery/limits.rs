//! Limits on the jobs that workers get: `rate` and `in-flight` of QCONF, over the whole cluster.
//!
//! Each job of a limited queue that goes to a worker needs a permit. The home of the queue gives them, to itself as to other
//! nodes; it is the queue's coordinator (`matching.rs`). A node asks for as many as its workers could use at once, and has
//! them a round trip later. Jobs go from node to node without.
//!
//! While the network is cut, each side has a home, and a share of the limits that follows from the number of its nodes. Since
//! nodes do not learn of a cut at the same moment:
//!
//! * a node that becomes the home after others have fallen silent waits until they have noticed that too. The former home
//!   may be alive;
//! * a home whose side grows keeps its smaller share for [`SHARE_GROWTH_DELAY`]. The other side may have a home still.
//!
//! A node that leaves or stops gives no more permits, so the next home goes on as soon as it can know the leases of all nodes.
//!
//! A node that reaches two homes counts for the one that comes first in the queue's order, which is the one that it asks.

use super::Delivery;
use crate::bus::Matching;
use crate::bus::internal::Message;
use crate::engine::api::Effects;
use crate::engine::cluster::placement::RendezvousKey;
use crate::engine::local::Local;
use crate::engine::local::coordinators::FormerSide;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::allocator::{AHEAD_MILLIS, Ask, Budget, Given};
use crate::engine::store::queue::limiter::{ASK_AGAIN, Limits, REPORT_TIME};
use crate::engine::store::{Phase, Queue, Store};
use crate::types::extras::{self, PLACE};
use crate::types::ownership::Stage;
use crate::types::value::Value as _;
use crate::types::{Extras, JobId, Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// How long it takes until all nodes that can talk to each other know it.
const SHARE_GROWTH_DELAY: Millis = Millis(2000);

/// How often a node looks whether the leases that it has handed over are still running.
const LOOK_AT_LEASES: Millis = Millis(10);

/// From this distance between two permits on, a restart would let noticeably more jobs through.
const SLOW_RATE_NANOS: u64 = 1_000_000_000;

/// How many slots of the queue table one step of a review looks at.
const REVIEWED_SLOTS: usize = 256;

impl Delivery {
    /// Something has changed at a queue, or its time has come: sees to it that workers get what the limits allow.
    #[inline]
    pub(crate) fn apply_limits(&mut self, local: &mut Local, name: QueueId, out: &mut Effects) {
        if local.store.queues.queue(name).is_some_and(|queue| queue.limiter().is_some()) {
            self.give_permits(local, name, out);
            self.ask_for_permits(local, name, 0, out);
            if !local.store.queues.queue(name).is_some_and(Queue::lacks_permit) {
                self.stop_waiting_for_permits(local, name, out);
            }
            local.store.queues.watch_idle(name, local.store.now);
        }
    }

    /// Asks the queue's home for permits for the clients that wait, and for so many others.
    #[cold]
    pub(super) fn ask_for_permits(
        &mut self,
        local: &mut Local,
        name: QueueId,
        others: u32,
        out: &mut Effects,
    ) {
        let (now, me) = (local.store.now, local.nodes.me());
        let coordinator = local.coordinator(name).unwrap_or(me);
        let in_flight = local.store.queues.in_flight(name);
        let Some(queue) = local.store.queues.queue_mut(name) else { return };
        let wanted = (queue.transferable_count() as u32).min(queue.line.len() + others);
        let Some(limiter) = queue.limiter_mut() else { return };
        let transferred = limiter.transferred_leases(now, |id| {
            let job = local.store.jobs.by_id(id);
            job.is_none_or(|job| job.phase == Phase::Standby && job.stage() == Stage::Leased)
                && !local.store.tombstones.removed.contains(id, now)
        });
        let rest = limiter.rests_until(now).filter(|_| wanted > 0);
        let usable = if rest.is_some() { 0 } else { wanted };
        let ask = limiter.next_ask(coordinator, usable, in_flight + transferred, now);
        let has_unused = limiter.take_unused();
        // Nothing that a node asks of itself can be lost.
        let again = limiter
            .repeat_at(usable > 0)
            .filter(|_| coordinator != me)
            .map(|at| if at > now { at } else { now + ASK_AGAIN });
        if let Some(at) =
            [rest, again, (transferred > 0).then_some(now + LOOK_AT_LEASES)].into_iter().flatten().min()
        {
            self.review_limits_by(&mut local.store, name, at);
        }
        if let Some(ask) = ask {
            if coordinator == me {
                self.permits_asked(local, me, name, ask, out);
            } else {
                repeat_pace(
                    local,
                    name,
                    local.nodes.find_member(&coordinator).map_or(NodeSet::EMPTY, NodeSet::only),
                    out,
                );
                let Ask { round, received, used, wanted } = ask;
                self.send_match(
                    local,
                    coordinator,
                    name,
                    Matching::AskPermits { round, received, used, wanted },
                    out,
                );
            }
        }
        if has_unused {
            let queue = local.store.queues.name(name).to_vec();
            match local.nodes.find_member(&coordinator).filter(|_| coordinator != me) {
                Some(node) if queue.len() <= extras::MAX_ENDED_IN => local.nodes.send_if_supported(
                    NodeSet::only(node),
                    &Message::PermitUnused { queue: queue.into() },
                    out,
                ),
                Some(_) => {}
                None => permit_unused(&mut local.store, me, &queue),
            }
        }
    }

    /// A coordinator may have ignored the leases of this node so far, since it did not know their limit.
    pub(crate) fn repeat_lease_reports(&mut self, store: &mut Store) {
        self.limits_scan = Some(0);
        store.agenda.work_by(store.now);
    }

    /// After links or members have changed, the next limited queues repeat their requests and grants without backoff.
    pub(super) fn continue_limits_scan(&mut self, local: &mut Local, out: &mut Effects) {
        let Some(from) = self.limits_scan else { return };
        let end = (from + REVIEWED_SLOTS).min(local.store.queues.slots());
        for slot in from..end {
            let Some((name, _)) = local.store.queues.slot(slot) else { continue };
            let Some(limiter) = local.store.queues.queue_mut(name).and_then(Queue::limiter_mut) else {
                continue;
            };
            limiter.reset_backoff();
            let has_given = limiter.allocator.has_given();
            for given in limiter.allocator.unconfirmed() {
                self.send_permits(local, name, given, out);
            }
            if has_given || local.coordinator(name) == Some(local.nodes.me()) {
                repeat_pace(local, name, local.nodes.members(), out);
            }
            local.store.agenda.ready.push(name);
        }
        self.limits_scan = (end < local.store.queues.slots()).then_some(end);
    }

    /// A node wants permits, or has jobs no more for which it had some.
    fn permits_asked(&mut self, local: &mut Local, from: NodeId, name: QueueId, ask: Ask, out: &mut Effects) {
        let Some(queue) = local.store.queues.queue_mut(name) else { return };
        // A node that has just joined may not know the limit yet. The other node asks again until both have the same policy.
        let Some(limiter) = queue.limiter_mut() else { return };
        limiter.allocator.record_request(from, ask, local.store.now);
        // It may not have come.
        if let Some(given) = limiter.allocator.unconfirmed_for(from) {
            self.send_permits(local, name, given, out);
        }
        self.give_permits(local, name, out);
        let store = &mut local.store;
        store.queues.watch_idle(name, store.now);
        let has_demand_from = store
            .queues
            .queue(name)
            .and_then(Queue::limiter)
            .is_some_and(|limiter| limiter.allocator.has_demand_from(from));
        if has_demand_from
            && let Some(node) = local.nodes.find_member(&from)
            && store.queues.name(name).len() <= extras::MAX_ENDED_IN
        {
            let exhausted = Message::PermitsExhausted { queue: store.queues.name(name).to_vec().into() };
            local.nodes.send_if_supported(NodeSet::only(node), &exhausted, out);
        }
    }

    /// The coordinator of a queue has no more permits at the moment.
    pub(crate) fn permits_exhausted(&mut self, local: &mut Local, queue: &[u8], out: &mut Effects) {
        if let Some(name) = local.store.queues.find(queue) {
            let limiter = local.store.queues.queue_mut(name).and_then(Queue::limiter_mut);
            limiter.into_iter().for_each(|limiter| limiter.note_exhausted(local.store.now));
            self.stop_waiting_for_permits(local, name, out);
        }
    }

    /// Gives the permits that are wanted and allowed, if this node is the queue's home.
    fn give_permits(&mut self, local: &mut Local, name: QueueId, out: &mut Effects) {
        let (now, me) = (local.store.now, local.nodes.me());
        if local.coordinator(name).is_some_and(|coordinator| coordinator != me) {
            let Some(limiter) = local.store.queues.queue_mut(name).and_then(Queue::limiter_mut) else {
                return;
            };
            limiter.allocator.resign(now - SHARE_GROWTH_DELAY);
            if limiter.allocator.has_accounts() {
                self.review_limits_by(&mut local.store, name, now + SHARE_GROWTH_DELAY);
            }
            return;
        }
        // A leaving node keeps its leases.
        let here = local
            .nodes
            .members()
            .without(suspects(local))
            .without(local.nodes.exited(now))
            .without(local.nodes.down());
        let is_here = |node: &NodeId, said_at| {
            // A node that has restarted reports its leases once, perhaps before it has answered a ping.
            let is_back = |node| local.nodes.stopped_at(node).is_some_and(|at| at < said_at);
            *node == me
                || local.nodes.find_member(node).is_some_and(|node| here.contains(node) || is_back(node))
        };
        let (budget, record) = (budget_of(local, name), pace_record_id(&local.store, name));
        let is_whole = budget == Ok(Limits::of(&local.store.queues.policy(name)).share(1, 1));
        let changed_at = last_change(local);
        let Some(limiter) = local.store.queues.queue_mut(name).and_then(Queue::limiter_mut) else { return };
        limiter.allocator.keep_only(is_here);
        if let Some(at) = changed_at.filter(|_| record.is_none() && !limiter.allocator.has_given()) {
            // The former home may have given a permit at its last moment.
            limiter.allocator.resume_pace(at + limiter.interval() + Millis(AHEAD_MILLIS));
        }
        if let Some(pace) = record.and_then(|id| local.store.outcomes.get(&id)) {
            limiter.allocator.resume_pace(pace.until);
        }
        let (given, next) = match budget {
            Ok(budget) => (limiter.allocator.give(budget, now), limiter.allocator.next_at(budget)),
            Err(later) => (Vec::new(), Some(later)),
        };
        // A share of the limits grows with time and gossip, which no event reports.
        let recheck = (!is_whole && limiter.allocator.has_demand()).then_some(now + ASK_AGAIN);
        let next = next.into_iter().chain(recheck).min();
        let busy_until = limiter.busy_until();
        if let Some(id) = record.filter(|_| !given.is_empty()) {
            record_pace(local, id, busy_until, out);
        }
        given.into_iter().for_each(|given| self.send_permits(local, name, given, out));
        if let Some(at) = next {
            self.review_limits_by(&mut local.store, name, at.max(now + Millis(1)));
        }
    }

    fn send_permits(&mut self, local: &mut Local, name: QueueId, given: Given, out: &mut Effects) {
        if given.node == local.nodes.me() {
            return on_permits_received(&mut local.store, name, given);
        }
        let Given { node, round, total } = given;
        self.send_match(local, node, name, Matching::Permits { round, total }, out);
    }

    /// What nodes say to each other about permits.
    pub(super) fn receive_permit_message(
        &mut self,
        local: &mut Local,
        from: NodeId,
        name: QueueId,
        word: Matching,
        out: &mut Effects,
    ) {
        match word {
            Matching::AskPermits { round, received, used, wanted } => {
                self.permits_asked(local, from, name, Ask { round, received, used, wanted }, out);
            }
            Matching::Permits { round, total } => {
                on_permits_received(&mut local.store, name, Given { node: local.nodes.me(), round, total });
            }
            _ => {}
        }
    }

    fn review_limits_by(&mut self, store: &mut Store, name: QueueId, at: UnixMillis) {
        let now = store.now;
        if let Some(queue) = store.queues.queue_mut(name) {
            queue.traffic_mut(now);
            self.review_queue_by(store, name, at);
        }
    }
}

/// The ID of the record that tells until when a slow rate is used up. Faster rates need none.
fn pace_record_id(store: &Store, name: QueueId) -> Option<JobId> {
    let rate =
        store.queues.queue(name)?.limiter()?.rate().filter(|rate| rate.nanos_for(1) >= SLOW_RATE_NANOS)?;
    Some(JobId::with_key(store.queues.name(name), &rate.show(), u64::MAX - 2, true))
}

/// Keeps the pace of a slow rate as an outcome is kept, on the disk and on all nodes. So it outlasts a restart, and a change of
/// the coordinator.
fn record_pace(local: &mut Local, id: JobId, until: UnixMillis, out: &mut Effects) {
    let extras = Extras::NONE.with(PLACE, &until.0.to_le_bytes());
    local.store.put_outcome(id, until, extras.clone());
    local.nodes.send_if_supported(
        local.nodes.members(),
        &Message::Outcome { job: id, left: until.since(local.store.now), extras },
        out,
    );
}

/// Tells nodes what this one knows of the pace, which they lack after a join or a restart without an AOF.
fn repeat_pace(local: &mut Local, name: QueueId, nodes: NodeSet, out: &mut Effects) {
    let store = &local.store;
    if let Some(id) = pace_record_id(store, name)
        && let Some(pace) = store.outcomes.get(&id)
    {
        let pace =
            Message::Outcome { job: id, left: pace.until.since(store.now), extras: pace.extras.clone() };
        local.nodes.send_if_supported(nodes, &pace, out);
    }
}

fn on_permits_received(store: &mut Store, name: QueueId, given: Given) {
    if let Some(limiter) = store.queues.queue_mut(name).and_then(Queue::limiter_mut) {
        limiter.take(given);
        store.agenda.ready.push(name);
    }
}

/// A node, which may be this one, has dropped a permit that no worker wanted any more.
pub(crate) fn permit_unused(store: &mut Store, from: NodeId, queue: &[u8]) {
    if let Some(name) = store.queues.find(queue)
        && let Some(limiter) = store.queues.queue_mut(name).and_then(Queue::limiter_mut)
    {
        limiter.allocator.refund(from);
        store.agenda.ready.push(name);
    }
}

fn suspects(local: &Local) -> NodeSet {
    local.nodes.suspected_or_failed().fold(NodeSet::EMPTY, |nodes, node| nodes.union(NodeSet::only(node)))
}

/// When the nodes that can be a queue's home last changed.
fn last_change(local: &Local) -> Option<UnixMillis> {
    local.coordinators.former_sides().last().filter(|_| !local.nodes.is_alone()).map(|side| side.until)
}

/// What this node, the queue's home, may give in all; or when it may give anything.
fn budget_of(local: &Local, name: QueueId) -> Result<Budget, UnixMillis> {
    let queue = local.store.queues.queue(name);
    let limits = queue.map_or(Limits::default(), |queue| Limits::of(queue.policy()));
    let (now, side, members) = (local.store.now, local.coordinators.side(), local.nodes.members());
    let (leaving, exited) = (members.without(local.nodes.without_leaving(members)), local.nodes.exited(now));
    // A firewall can refuse connections too, so only a node that has said so needs no share.
    let retired = members.iter().filter(|node| leaving.contains(*node) || local.nodes.has_stopped(*node));
    let all = members.len() + 1
        - retired.filter(|node| !side.union(suspects(local)).contains(*node)).count() as u32;
    let lost = suspects(local).union(local.nodes.silent_coordinators());
    let better_coordinators =
        lost.iter().filter(|node| !is_coordinator_among(local, name, NodeSet::only(*node)));
    let mut here = better_coordinators
        .fold(side, |side, coordinator| side.intersection(local.nodes.unable_to_reach(coordinator)))
        .len();
    let is_new = !queue.and_then(Queue::limiter).is_some_and(|limiter| limiter.allocator.has_given());
    let needs_pace = is_new || pace_record_id(&local.store, name).is_some();
    // A node that has become unstable has restarted, so its former process grants nothing.
    let unstable = local.nodes.unstable_coordinators();
    let mut waits_until = UnixMillis(0);
    for FormerSide { nodes, until, loss_is_mutual_at } in
        local.coordinators.former_sides().iter().filter(|_| !members.is_empty())
    {
        if now.since(*until) < SHARE_GROWTH_DELAY {
            here = here.min(nodes.len() + 1);
        }
        let has_lost_some = !side.union(leaving).union(exited).union(unstable).contains_all(*nodes);
        // The home before may not know yet of a node that has come.
        let has_gained_some = !nodes.contains_all(local.coordinators.others_on_side());
        if has_lost_some && !is_coordinator_among(local, name, *nodes) {
            waits_until = waits_until.max(*loss_is_mutual_at);
        }
        if limits.limits_in_flight() || needs_pace && has_gained_some {
            waits_until = waits_until.max(*until + REPORT_TIME);
        }
    }
    if limits.limits_in_flight() {
        // The leases of a node that is gone are yet to be taken over, and the others are reported behind the policies.
        let joined_at = if local.rt.is_joining { Some(now) } else { local.rt.joined_at };
        let unsure_at = local.nodes.last_exit(now).max(joined_at);
        waits_until = waits_until.max(unsure_at.map_or(UnixMillis(0), |at| at + REPORT_TIME));
    }
    if now < waits_until { Err(waits_until) } else { Ok(limits.share(here, all)) }
}

/// Whether this node was the home of a queue when these others could be reached.
fn is_coordinator_among(local: &Local, name: QueueId, others: NodeSet) -> bool {
    let name = RendezvousKey::of_queue(local.store.queues.name(name));
    local.nodes.coordinator_of(name, others.union(NodeSet::only(NodeIndex::MYSELF)))
        == Some(NodeIndex::MYSELF)
}
