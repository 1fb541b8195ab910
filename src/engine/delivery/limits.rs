//! Limits on the jobs that workers get: `rate` and `in-flight` of QCONF, over the whole cluster.
//!
//! Each job of a limited queue that goes to a worker needs a permit. The home of the queue gives them, to itself as to other
//! nodes; it is the queue's coordinator (`matching.rs`). A node asks for as many as its workers could use at once, and has
//! them a round trip later. Jobs go from node to node without.
//!
//! While the network is cut, each side has a home, and a share of the limits that follows from the number of its nodes. Since
//! nodes do not learn of a cut at the same moment:
//!
//! * a node that becomes the home after others have gone waits for a node timeout. The former one may be alive;
//! * a home whose side grows keeps its smaller share for [`SETTLING`]. The other side may have a home still.
//!
//! A node that reaches two homes counts for the one that comes first in the queue's order, which is the one that it asks.

use super::Delivery;
use crate::bus::Matching;
use crate::bus::internal::Message;
use crate::engine::api::effect::Effects;
use crate::engine::runtime::handles::QueueId;
use crate::engine::store::Store;
use crate::engine::store::coordinators::Side;
use crate::engine::store::queue::Queue;
use crate::engine::store::queue::allocator::{Ask, Budget, Given};
use crate::engine::store::queue::limiter::{ASK_AGAIN, Limits};
use crate::types::extras::{self, PLACE};
use crate::types::value::Value as _;
use crate::types::{Extras, JobId, Millis, NodeId, NodeSet, UnixMillis};

/// How long it takes until all nodes that can talk to each other know it.
const SETTLING: Millis = Millis(2000);

/// From this distance between two permits on, a restart would let noticeably more jobs through.
const SLOW_RATE_NANOS: u64 = 1_000_000_000;

/// How many slots of the queue table one step of a review looks at.
const REVIEWED_SLOTS: usize = 256;

impl Delivery {
    /// Something has changed at a queue, or its time has come: sees to it that workers get what the limits allow.
    #[inline]
    pub(crate) fn see_to_limits(&mut self, store: &mut Store, name: QueueId, out: &mut Effects) {
        if store.queues.queue(name).is_some_and(|queue| queue.limiter().is_some()) {
            self.give_permits(store, name, out);
            self.ask_for_permits(store, name, 0, out);
            if !store.queues.queue(name).is_some_and(Queue::lacks_permit) {
                self.stop_waiting_for_permits(store, name, out);
            }
            store.queues.watch_idle(name, store.rt.now);
        }
    }

    /// Asks the queue's home for permits for the clients that wait, and for so many others.
    #[cold]
    pub(super) fn ask_for_permits(
        &mut self,
        store: &mut Store,
        name: QueueId,
        others: u32,
        out: &mut Effects,
    ) {
        let (now, me) = (store.rt.now, store.nodes.me());
        let home = store.coordinator(name).unwrap_or(me);
        let in_flight = store.queues.in_flight(name);
        let Some(queue) = store.queues.queue_mut(name) else { return };
        let usable = (queue.may_go() as u32).min(queue.line.len() + others);
        let Some(limiter) = queue.limiter_mut() else { return };
        let ask = limiter.next_ask(home, usable, in_flight, now);
        let again = now + limiter.repeat_after();
        if let Some(ask) = ask {
            if home == me {
                return self.permits_asked(store, me, name, ask, out);
            }
            repeat_pace(store, name, home, out);
            let Ask { round, received, used, wanted } = ask;
            self.say_about(store, home, name, Matching::AskPermits { round, received, used, wanted }, out);
        }
        // Nothing that a node asks of itself can be lost.
        if usable > 0 && home != me {
            self.look_at_limits_by(store, name, again);
        }
    }

    /// After links or members have changed, the next limited queues repeat their requests and grants without backoff.
    pub(super) fn review_limits(&mut self, store: &mut Store, out: &mut Effects) {
        let Some(from) = self.limits_review else { return };
        let end = (from + REVIEWED_SLOTS).min(store.queues.slots());
        for slot in from..end {
            let Some((name, _)) = store.queues.slot(slot) else { continue };
            let Some(limiter) = store.queues.queue_mut(name).and_then(Queue::limiter_mut) else { continue };
            limiter.reset_backoff();
            for given in limiter.allocator.under_way() {
                self.tell_permits(store, name, given, out);
            }
            store.ready.push(name);
        }
        self.limits_review = (end < store.queues.slots()).then_some(end);
    }

    /// A node wants permits, or has jobs no more for which it had some.
    fn permits_asked(&mut self, store: &mut Store, from: NodeId, name: QueueId, ask: Ask, out: &mut Effects) {
        let Some(queue) = store.queues.queue_mut(name) else { return };
        // A node that has just joined may not know the limit yet. The other node asks again until both have the same policy.
        let Some(limiter) = queue.limiter_mut() else { return };
        limiter.allocator.hear(from, ask);
        // It may not have come.
        if let Some(given) = limiter.allocator.under_way_to(from) {
            self.tell_permits(store, name, given, out);
        }
        self.give_permits(store, name, out);
        store.queues.watch_idle(name, store.rt.now);
        let is_wanting = store
            .queues
            .queue(name)
            .and_then(Queue::limiter)
            .is_some_and(|limiter| limiter.allocator.is_wanting(from));
        if is_wanting
            && let Some(node) = store.nodes.find_member(&from)
            && store.queues.name(name).len() <= extras::MAX_ENDED_IN
        {
            let exhausted = Message::PermitsExhausted { queue: store.queues.name(name).to_vec().into() };
            store.send_if_supported(NodeSet::only(node), &exhausted, out);
        }
    }

    /// The coordinator of a queue has no more permits at the moment.
    pub(crate) fn permits_exhausted(&mut self, store: &mut Store, queue: &[u8], out: &mut Effects) {
        if let Some(name) = store.queues.find(queue) {
            self.stop_waiting_for_permits(store, name, out);
        }
    }

    /// Gives the permits that are wanted and allowed, if this node is the queue's home.
    fn give_permits(&mut self, store: &mut Store, name: QueueId, out: &mut Effects) {
        let (now, me) = (store.rt.now, store.nodes.me());
        if store.coordinator(name).is_some_and(|home| home != me) {
            // What it has noted would be wrong when it is the home again.
            let limiter = store.queues.queue_mut(name).and_then(Queue::limiter_mut);
            return limiter.into_iter().for_each(|limiter| limiter.allocator.keep_only(|_| false));
        }
        let here = store.nodes.reachable();
        let is_here = |node: &NodeId| {
            *node == me || store.nodes.find_member(node).is_some_and(|node| here.contains(node))
        };
        let (budget, record) = (budget_of(store, name), pace_record_id(store, name));
        let is_whole = budget == Ok(Limits::of(&store.policy(name)).share(1, 1));
        let Some(limiter) = store.queues.queue_mut(name).and_then(Queue::limiter_mut) else { return };
        limiter.allocator.keep_only(is_here);
        if let Some(pace) = record.and_then(|id| store.outcomes.get(&id)) {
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
            record_pace(store, id, busy_until, out);
        }
        given.into_iter().for_each(|given| self.tell_permits(store, name, given, out));
        if let Some(at) = next {
            self.look_at_limits_by(store, name, at.max(now + Millis(1)));
        }
    }

    fn tell_permits(&mut self, store: &mut Store, name: QueueId, given: Given, out: &mut Effects) {
        if given.node == store.nodes.me() {
            return permits_came(store, name, given);
        }
        let Given { node, round, total } = given;
        self.say_about(store, node, name, Matching::Permits { round, total }, out);
    }

    /// What nodes say to each other about permits.
    pub(super) fn hear_of_permits(
        &mut self,
        store: &mut Store,
        from: NodeId,
        name: QueueId,
        word: Matching,
        out: &mut Effects,
    ) {
        match word {
            Matching::AskPermits { round, received, used, wanted } => {
                self.permits_asked(store, from, name, Ask { round, received, used, wanted }, out);
            }
            Matching::Permits { round, total } => {
                permits_came(store, name, Given { node: store.nodes.me(), round, total });
            }
            _ => {}
        }
    }

    fn look_at_limits_by(&mut self, store: &mut Store, name: QueueId, at: UnixMillis) {
        let now = store.rt.now;
        if let Some(queue) = store.queues.queue_mut(name) {
            queue.traffic_mut(now);
            self.look_by(store, name, at);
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
fn record_pace(store: &mut Store, id: JobId, until: UnixMillis, out: &mut Effects) {
    let extras = Extras::NONE.with(PLACE, &until.0.to_le_bytes());
    store.put_outcome(id, until, extras.clone());
    store.send_if_supported(
        store.nodes.members(),
        &Message::Outcome { job: id, left: until.since(store.rt.now), extras },
        out,
    );
}

/// Tells the coordinator what this node knows of the pace, which it lacks after a join or a restart without an AOF.
fn repeat_pace(store: &mut Store, name: QueueId, home: NodeId, out: &mut Effects) {
    if let Some(id) = pace_record_id(store, name)
        && let Some(pace) = store.outcomes.get(&id)
        && let Some(home) = store.nodes.find_member(&home)
    {
        let pace =
            Message::Outcome { job: id, left: pace.until.since(store.rt.now), extras: pace.extras.clone() };
        store.send_if_supported(NodeSet::only(home), &pace, out);
    }
}

fn permits_came(store: &mut Store, name: QueueId, given: Given) {
    if let Some(limiter) = store.queues.queue_mut(name).and_then(Queue::limiter_mut) {
        limiter.take(given);
        store.ready.push(name);
    }
}

/// What this node, the queue's home, may give in all; or when it may give anything.
fn budget_of(store: &Store, name: QueueId) -> Result<Budget, UnixMillis> {
    let limits = store.queues.queue(name).map_or(Limits::default(), |queue| Limits::of(&queue.policy));
    let all = store.nodes.members().len() + 1;
    let now = store.coordinators.side();
    let better_homes =
        store.nodes.out_of_reach().filter(|node| !store.is_home_among(name, NodeSet::only(*node)));
    let mut here =
        better_homes.fold(now, |side, home| side.intersection(store.nodes.cut_off_from(home))).len();
    for Side { nodes, until } in store.coordinators.former_sides() {
        let age = store.rt.now.since(*until);
        if age < SETTLING {
            here = here.min(nodes.len() + 1);
        }
        let has_lost_some = !now.contains_all(*nodes);
        if has_lost_some && age < store.rt.settings.node_timeout && !store.is_home_among(name, *nodes) {
            return Err(*until + store.rt.settings.node_timeout);
        }
    }
    Ok(limits.share(here, all))
}
