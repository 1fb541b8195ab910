//! Jobs find their workers: each queue has a coordinator, where nodes with jobs and no workers find those with workers
//! and no jobs. The job then goes directly (docs/internals/protocol/jobs.md).
//!
//! The coordinator is the first node in an order that all nodes compute alike, of those that can be reached: nobody is
//! elected, and while the network is cut each side has its own. What it knows is told again when another node takes its
//! place, and now and then in any case. Nodes of Disque 1.0-rc1 do not take part; they are asked as they ask (`legacy.rs`).

use crate::bus::internal::Message;
use crate::bus::{Features, MAX_JOBS, Matching};
use crate::engine::api::{Effects, Outgoing};
use crate::engine::cluster::placement::RendezvousKey;
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::Queue;
use crate::engine::store::queue::demand::{DeferredCall, DemandMessage, QueueLoad};
use crate::engine::store::queue::limiter::Limiter;
use crate::engine::store::queue::line::WaiterKey;
use crate::types::{JobId, Millis, NodeId, NodeIndex, NodeSet};

/// How many queues are looked at in one call after the reachable nodes have changed.
const QUEUE_SLOTS: usize = 256;

/// How long a client may wait that asked for an answer at once, if none comes from other nodes.
pub(crate) const POLL_TIMEOUT: Millis = Millis(250);

/// What routing remembers between two steps, beside the traffic of each queue.
#[derive(Debug, Default)]
pub(crate) struct Routing {
    /// How long jobs take to come from other nodes, of late.
    fetch_time: Millis,
    /// What this node says to itself.
    own: Vec<(QueueId, Matching)>,
    /// Jobs that came from other nodes and went there, and messages that were sent for it.
    pub(crate) totals: Transfers,
    /// The slot at which the search goes on for queues whose coordinator has changed.
    moved: Option<usize>,
    /// The members that are back, and the slot from which on queues have yet to tell them of waiting workers.
    returned: Option<(NodeSet, usize)>,
}

/// Totals since the start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Transfers {
    pub(crate) came: u64,
    pub(crate) went: u64,
    pub(crate) messages: u64,
}

impl Routing {
    /// There are no queues any more.
    pub(crate) fn forget_queues(&mut self) {
        self.own.clear();
        self.moved = None;
    }

    pub(crate) fn has_work(&self) -> bool {
        self.moved.is_some() || self.returned.is_some()
    }

    /// A job that was asked for came after this time.
    pub(super) fn note_fetch(&mut self, took: Millis) {
        self.fetch_time = Millis((3 * self.fetch_time.0 + took.0) / 4);
    }

    /// Whether this node has said something to itself.
    pub(crate) fn has_messages_to_self(&self) -> bool {
        !self.own.is_empty()
    }

    /// Other nodes can coordinate than before: all queues are looked at, unless this node is alone.
    pub(crate) fn schedule_coordinator_scan(&mut self, has_peers: bool) {
        self.moved = has_peers.then_some(0);
    }

    /// These members are back, and do not know who waits here.
    pub(crate) fn schedule_reminders(&mut self, nodes: NodeSet) {
        self.returned = Some((self.returned.map_or(nodes, |(earlier, _)| earlier.union(nodes)), 0));
    }

    pub(crate) fn forget_node(&mut self, node: NodeIndex) {
        self.returned.iter_mut().for_each(|(nodes, _)| nodes.remove(node));
    }
}

impl Delivery {
    /// Looks whether a queue has jobs for others, or needs some, and says so.
    pub(crate) fn balance(&mut self, local: &mut Local, name: QueueId, out: &mut Effects) {
        if local.nodes.is_alone() || local.nodes.is_leaving() {
            return;
        }
        let now = local.store.now;
        let Some(queue) = local.store.queues.queue_mut(name) else { return };
        if queue.traffic.as_ref().is_some_and(|traffic| traffic.has_askers()) {
            self.notify_askers(local, name, out);
        }
        let Some(queue) = local.store.queues.queue_mut(name) else { return };
        let waiting = queue.line.blocking_count().saturating_sub(queue.open_votes());
        let extra = if waiting > 0 { self.waiters.extra_demand(queue) } else { 0 };
        let mut load = QueueLoad { jobs: queue.transferable_count() as u32, waiting, extra };
        if queue.policy().pause.output {
            load = QueueLoad { jobs: 0, waiting: 0, extra: 0 };
        }
        let demand = &mut queue.traffic_mut(now).demand;
        demand.fetch_time = self.routing.fetch_time;
        if let Some(DeferredCall { from, node, jobs, is_poll }) = demand.next_deferred_call(load) {
            // It comes back here, for the next one or the rest.
            return self.called_for_jobs(local, from, name, node, jobs, is_poll, out);
        }
        let rank = if demand.is_repeat_due(now) { demand.repeat() } else { 0 };
        let review_at = loop {
            let demand =
                &mut local.store.queues.queue_mut(name).expect("it was found above").traffic_mut(now).demand;
            let (message, review_at) = demand.review(load, now);
            let Some(message) = message else { break review_at };
            self.send_to_coordinator(local, name, message, rank, out);
        };
        if let Some(at) = review_at {
            self.review_queue_by(&mut local.store, name, at);
        }
    }

    /// Says something to the coordinator of a queue; if that is silent or it was said before in vain, to one of the next nodes as well.
    fn send_to_coordinator(
        &mut self,
        local: &mut Local,
        name: QueueId,
        message: DemandMessage,
        rank: usize,
        out: &mut Effects,
    ) {
        let word = match message {
            DemandMessage::Seek { jobs, in_all } => Matching::Seek { jobs, in_all },
            DemandMessage::Withdraw(jobs) => Matching::Withdraw { jobs },
            DemandMessage::Offer(jobs) => Matching::Offer { jobs },
        };
        let (coordinator, now) = (local.coordinator(name), local.store.now);
        let is_silent = coordinator
            .is_some_and(|coordinator| !local.coordinators.is_available(&local.nodes, &coordinator, now));
        for place in
            coordinator.into_iter().chain(fallback_coordinator(local, name, rank.max(is_silent.into())))
        {
            self.send_match(local, place, name, word, out);
        }
        if let Some(queue) = local.store.queues.queue_mut(name) {
            queue.traffic_mut(now).demand.reported_to = coordinator;
        }
    }

    /// Says something about a queue to a node, which may be this one. False if it cannot be reached.
    pub(crate) fn send_match(
        &mut self,
        local: &mut Local,
        to: NodeId,
        name: QueueId,
        word: Matching,
        out: &mut Effects,
    ) -> bool {
        if to == local.nodes.me() {
            self.routing.own.push((name, word));
            return true;
        }
        let Some(node) = local.nodes.find_member(&to) else { return false };
        let queue = local.store.queues.name(name).to_vec().into();
        self.routing.totals.messages += 1;
        local.nodes.send(node, Outgoing::Other(Box::new(Message::Match { queue, word })), out)
    }

    /// MATCH: another node says something about a queue.
    pub(crate) fn match_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        queue: &[u8],
        word: Matching,
        out: &mut Effects,
    ) {
        let name = local.store.queues.intern(queue);
        local.store.queues.open(name, local.store.now);
        self.receive_match(local, local.nodes.id(sender), name, word, out);
    }

    /// Takes in what this node has said to itself. False if that was nothing.
    pub(crate) fn receive_messages_to_self(&mut self, local: &mut Local, out: &mut Effects) -> bool {
        if self.routing.own.is_empty() {
            return false;
        }
        let me = local.nodes.me();
        for (name, word) in std::mem::take(&mut self.routing.own) {
            self.receive_match(local, me, name, word, out);
        }
        true
    }

    fn receive_match(
        &mut self,
        local: &mut Local,
        from: NodeId,
        name: QueueId,
        word: Matching,
        out: &mut Effects,
    ) {
        let now = local.store.now;
        let Some(queue) = local.store.queues.queue_mut(name) else { return };
        queue.touch(now);
        if let Matching::AskPermits { .. } | Matching::Permits { .. } = word {
            return self.receive_permit_message(local, from, name, word, out);
        }
        let directory = &mut queue.traffic_mut(now).demand.directory;
        match word {
            Matching::Seek { jobs, in_all } => directory.seek(from, jobs, in_all, now),
            Matching::Withdraw { jobs } => directory.withdraw(from, jobs, now),
            Matching::Offer { jobs } => directory.offer(from, jobs, now),
            Matching::Poll => return self.call_for_poll(local, from, name, 1, out),
            Matching::Call { node, jobs, is_poll } => {
                return self.called_for_jobs(local, from, name, node, jobs, is_poll, out);
            }
            Matching::Missing { node, jobs, is_poll } => {
                directory.offer(from, 0, now);
                if is_poll {
                    return self.call_for_poll(local, node, name, jobs, out);
                }
                directory.seek(node, jobs, false, now);
            }
            // The router has told the subscriptions.
            Matching::InUse => return,
            Matching::Nothing => return self.nothing_for_poll(local, name, out),
            Matching::AskPermits { .. } | Matching::Permits { .. } => unreachable!("they were heard above"),
        }
        self.match_supply_and_demand(local, name, out);
    }

    /// Calls for the jobs that workers elsewhere wait for.
    pub(crate) fn match_supply_and_demand(&mut self, local: &mut Local, name: QueueId, out: &mut Effects) {
        let now = local.store.now;
        while let Some(queue) = local.store.queues.queue_mut(name)
            && let Some(pair) = queue
                .traffic_mut(now)
                .demand
                .directory
                .next_pair(now, |node| local.coordinators.is_available(&local.nodes, node, now))
        {
            let call = Matching::Call { node: pair.seeker, jobs: pair.jobs, is_poll: false };
            if !self.send_match(local, pair.holder, name, call, out) {
                let queue = local.store.queues.queue_mut(name).expect("it was there a moment ago");
                let directory = &mut queue.traffic_mut(now).demand.directory;
                // It says again what it has when it can be reached.
                directory.offer(pair.holder, 0, now);
                directory.seek(pair.seeker, pair.jobs, false, now);
            }
        }
    }

    /// Handles POLLMANY: a client of another node wants up to `jobs` jobs at once.
    pub(crate) fn poll_many_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        queue: &[u8],
        jobs: u32,
        out: &mut Effects,
    ) {
        let name = local.store.queues.intern(queue);
        local.store.queues.open(name, local.store.now).touch(local.store.now);
        self.call_for_poll(local, local.nodes.id(sender), name, jobs, out);
    }

    /// Calls for up to `wanted` jobs for a client at `node` that wants an answer at once.
    fn call_for_poll(
        &mut self,
        local: &mut Local,
        node: NodeId,
        name: QueueId,
        wanted: u32,
        out: &mut Effects,
    ) {
        let now = local.store.now;
        let wanted = if wanted > 1 && has_batch_polls(local) { wanted.min(MAX_JOBS) } else { 1 };
        while let Some(queue) = local.store.queues.queue_mut(name)
            && let Some((holder, jobs)) =
                queue.traffic_mut(now).demand.directory.take_for_poll(wanted, now, |holder| {
                    *holder != node && local.coordinators.is_available(&local.nodes, holder, now)
                })
        {
            if self.send_match(local, holder, name, Matching::Call { node, jobs, is_poll: true }, out) {
                return;
            }
            let queue = local.store.queues.queue_mut(name).expect("it was there a moment ago");
            queue.traffic_mut(now).demand.directory.offer(holder, 0, now);
        }
        self.send_match(local, node, name, Matching::Nothing, out);
    }

    /// The coordinator calls for jobs that this node has offered.
    fn called_for_jobs(
        &mut self,
        local: &mut Local,
        from: NodeId,
        name: QueueId,
        node: NodeId,
        jobs: u32,
        is_poll: bool,
        out: &mut Effects,
    ) {
        let now = local.store.now;
        let Some(queue) = local.store.queues.queue_mut(name) else { return };
        let len = queue.transferable_count() as u32;
        if len == 0 && queue.traffic_mut(now).demand.defer_call(DeferredCall { from, node, jobs, is_poll }) {
            return;
        }
        // One that is just back may not have said yet that it understands all that comes with a job.
        let is_able = local.coordinators.is_available(&local.nodes, &node, now);
        let receiver = local.nodes.find_member(&node).filter(|_| is_able);
        let mut going = 0;
        let demand =
            &mut local.store.queues.queue_mut(name).expect("it was found above").traffic_mut(now).demand;
        if let Some(receiver) = receiver {
            going = demand.called(jobs, len, is_poll, now);
            if going > 0 {
                self.transfer_jobs(local, name, receiver, going as usize, out);
            }
        } else {
            // The jobs are offered again, and the other node repeats its own request.
            demand.called(jobs, 0, is_poll, now);
        }
        // One job answers a poll.
        let is_unanswered = if is_poll { going == 0 } else { going < jobs };
        if is_unanswered && node != local.nodes.me() && (is_able || is_poll) {
            self.send_match(local, from, name, Matching::Missing { node, jobs: jobs - going, is_poll }, out);
        }
        local.store.agenda.ready.push(name);
    }

    /// Asks for a job on behalf of a client that wants an answer at once: the queues one after the other, as in the
    /// request, so that no job travels in vain.
    pub(crate) fn poll_next(&mut self, local: &mut Local, key: WaiterKey, out: &mut Effects) {
        while let Some(name) = self.waiters.next_poll(key) {
            let now = local.store.now;
            let Some(place) = local.coordinator(name) else { continue };
            let queue = local.store.queues.queue_mut(name).expect("a queue with waiting clients stays");
            if queue.open_votes() > 0 {
                // A job of this node may be the client's in a moment.
                return;
            }
            let polls = &mut queue.traffic_mut(now).demand.polls;
            while polls.front().is_some_and(|key| !self.waiters.is_live(*key)) {
                polls.pop_front();
            }
            polls.push_back(key);
            let jobs = self.waiters.batch_size(key, queue);
            if self.send_poll(local, place, name, jobs, out) {
                return;
            }
        }
        self.fail_poll(local, key, out);
    }

    /// Asks a queue's coordinator for up to `jobs` jobs at once. Returns false if the coordinator cannot be reached.
    fn send_poll(
        &mut self,
        local: &mut Local,
        to: NodeId,
        name: QueueId,
        jobs: u32,
        out: &mut Effects,
    ) -> bool {
        if jobs == 1 || !has_batch_polls(local) {
            return self.send_match(local, to, name, Matching::Poll, out);
        }
        if to == local.nodes.me() {
            self.call_for_poll(local, to, name, jobs, out);
            return true;
        }
        let able = local.nodes.members_with(Features::BATCH_POLLS);
        let Some(node) = local.nodes.find_member(&to).filter(|node| able.contains(*node)) else {
            return self.send_match(local, to, name, Matching::Poll, out);
        };
        let queue = local.store.queues.name(name).to_vec().into();
        self.routing.totals.messages += 1;
        local.nodes.send(node, Outgoing::Other(Box::new(Message::PollMany { queue, jobs })), out)
    }

    /// Nobody has a job for the client that asked first.
    fn nothing_for_poll(&mut self, local: &mut Local, name: QueueId, out: &mut Effects) {
        let now = local.store.now;
        while let Some(queue) = local.store.queues.queue_mut(name)
            && let Some(key) = queue.traffic_mut(now).demand.polls.pop_front()
        {
            if self.waiters.is_live(key) {
                return self.poll_next(local, key, out);
            }
        }
    }

    /// Members are back. They may have ignored this node's words, or been paired with it in vain. So the queue in a slot does not
    /// wait for its next repetition.
    pub(super) fn remind_coordinator(&mut self, local: &mut Local, slot: usize, out: &mut Effects) {
        let Some((name, _)) = local.store.queues.slot(slot) else { return };
        let Some(traffic) = local.store.queues.queue_mut(name).and_then(|queue| queue.traffic.as_mut())
        else {
            return;
        };
        if traffic.demand.repeats_late(local.store.now) {
            traffic.demand.reset_reports();
            self.balance(local, name, out);
        }
    }

    /// The coordinator has counted a job against the demand of this node, and the job was over when it arrived.
    pub(crate) fn seek_again(&mut self, local: &mut Local, job: &JobId, out: &mut Effects) {
        let queue = local.store.jobs.find(job).map(|index| local.store.jobs[index].queue);
        let Some(name) = queue.filter(|name| *name != QueueId::NONE) else {
            // Its queue is not known any more.
            self.routing.returned.get_or_insert((NodeSet::EMPTY, 0));
            return local.store.agenda.work_by(local.store.now);
        };
        if let Some(traffic) = local.store.queues.queue_mut(name).and_then(|queue| queue.traffic.as_mut()) {
            traffic.demand.reset_reports();
            self.balance(local, name, out);
        }
    }

    /// Tells the new coordinators of queues what the old ones knew.
    pub(crate) fn continue_coordinator_scan(&mut self, local: &mut Local, out: &mut Effects) {
        let Some(from) = self.routing.moved else { return };
        let end = (from + QUEUE_SLOTS).min(local.store.queues.slots());
        for slot in from..end {
            let Some((name, queue)) = local.store.queues.slot(slot) else { continue };
            if queue.limiter().is_some() {
                local
                    .store
                    .queues
                    .queue_mut(name)
                    .and_then(Queue::limiter_mut)
                    .into_iter()
                    .for_each(Limiter::reset_coordinator);
                local.store.agenda.ready.push(name);
            }
            let queue = local.store.queues.queue(name).expect("it was found above");
            let known = queue.traffic.as_ref().is_some_and(|traffic| traffic.demand.is_known());
            if !known && queue.is_empty() && queue.line.is_empty() {
                continue;
            }
            let reported_to = queue.traffic.as_ref().and_then(|traffic| traffic.demand.reported_to);
            if reported_to.is_none() || reported_to != local.coordinator(name) {
                let now = local.store.now;
                let queue = local.store.queues.queue_mut(name).expect("it was found above");
                queue.traffic_mut(now).demand.reset_reports();
            }
            // Also if the coordinator is the same: a node that was alone meanwhile has stopped repeating its words.
            self.balance(local, name, out);
        }
        self.routing.moved = (end < local.store.queues.slots()).then_some(end);
    }

    /// Lets the next queues tell members that are back about their waiting workers.
    pub(crate) fn continue_reminder_scan(&mut self, local: &mut Local, out: &mut Effects) {
        let Some((nodes, from)) = self.routing.returned else { return };
        let end = (from + QUEUE_SLOTS).min(local.store.queues.slots());
        for slot in from..end {
            self.ask_returned_members(local, slot, nodes, out);
        }
        self.routing.returned = (end < local.store.queues.slots()).then_some((nodes, end));
    }
}

/// Returns whether all members handle polls for several jobs. An older node would report the jobs that it lacks as a failed poll.
fn has_batch_polls(local: &Local) -> bool {
    !local.nodes.has_member_without(Features::BATCH_POLLS)
}

/// The node that hears a word too when it is repeated for the nth time: all others in turn, in the order of the name.
fn fallback_coordinator(local: &Local, name: QueueId, nth: usize) -> Option<NodeId> {
    let nodes = Some(local.coordinators.candidates()).filter(|nodes| nth > 0 && nodes.len() > 1)?;
    let order = local.nodes.ranked(RendezvousKey::of_queue(local.store.queues.name(name)), nodes);
    Some(local.nodes.id(order[1 + (nth - 1) % (order.len() - 1)]))
}
