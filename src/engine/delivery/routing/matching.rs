//! Matches jobs with blocked workers on other nodes, through the queue's coordinator (`local/coordinators.rs`).
//!
//! 1. Each node reports its demand (SEEK, WITHDRAW) or its supply (OFFER) to the coordinator: [`Delivery::balance`].
//! 2. The coordinator pairs a supplier with a node that has demand, and sends the supplier a CALL:
//!    [`Delivery::match_supply_and_demand`].
//! 3. The supplier transfers the jobs directly to that node. If it has too few, it answers MISSING, and the coordinator
//!    looks for another supplier: `Delivery::on_call`.
//!
//! The coordinator is not elected, so each side of a network partition has its own. Nodes repeat their reports when the
//! coordinator changes, and periodically in any case (`reviews.rs`). RC1 nodes do not take part (`rc1.rs`).
//!
//! The coordinator records demand and supply in the queue's *directory*.

use super::MessageToSelf;
use super::rules::{self, Call, Receiver};
use crate::bus::{Matching, Message};
use crate::engine::api::{Effects, Outgoing};
use crate::engine::cluster::placement::RendezvousKey;
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::demand::{DemandUpdate, QueueLoad};
use crate::engine::store::queue::limiter::Limiter;
use crate::engine::store::queue::traffic::Traffic;
use crate::types::{NodeId, NodeIndex};

impl Delivery {
    /// Re-evaluates a queue's supply and demand on this node, and reports any change to its coordinator.
    pub(crate) fn balance(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) {
        if local.nodes.is_alone() || local.nodes.is_leaving() {
            return;
        }
        let now = local.store.now;
        let Some(queue) = local.store.queues.queue_mut(queue_id) else { return };
        let is_partially_partitioned = local.coordinators.is_partially_partitioned();
        let doubts_coordinator = is_partially_partitioned
            || queue.traffic.as_ref().is_some_and(|traffic| traffic.demand.doubts_coordinator(now));
        if queue.traffic.as_deref().is_some_and(Traffic::has_followers) {
            self.serve_followers(local, queue_id, out);
        }
        let check_at = if doubts_coordinator { self.check_coordinator(local, queue_id, out) } else { None };
        let Some(queue) = local.store.queues.queue_mut(queue_id) else { return };
        // Each running vote on a grouped job is likely to serve one worker, which then needs no job from elsewhere.
        let waiting = queue.line.blocking_count().saturating_sub(queue.open_votes());
        let extra = if waiting > 0 { self.waiters.extra_demand(queue) } else { 0 };
        let mut load = QueueLoad { jobs: queue.transferable_count() as u32, waiting, extra };
        if queue.policy().pause.output {
            load = QueueLoad { jobs: 0, waiting: 0, extra: 0 };
        }
        let keeps_jobs = queue.limiter().is_some_and(Limiter::keeps_jobs);
        let demand = &mut queue.traffic_mut(now).demand;
        demand.fetch_time = self.routing.fetch_time;
        if let Some(call) = demand.next_deferred_call(load) {
            // `on_call` marks the queue as ready, so this function runs again for the next call or the report.
            return self.on_call(local, queue_id, call, out);
        }
        if keeps_jobs && !is_partially_partitioned {
            // Neither these jobs nor further ones could be delivered. The reports go on when the queue wakes.
            return;
        }
        let repetition = if demand.is_repeat_due(now) { demand.repeat() } else { 0 };
        let review_at = loop {
            let queue = local.store.queues.queue_mut(queue_id).expect("it was found above");
            let demand = &mut queue.traffic_mut(now).demand;
            let (report, review_at) = demand.review(load, now);
            let Some(report) = report else {
                break review_at.into_iter().chain(check_at.or(demand.answer_due)).min();
            };
            self.send_to_coordinator(local, queue_id, report, repetition, out);
        };
        if let Some(at) = review_at {
            self.review_queue_by(&mut local.store, queue_id, at);
        }
    }

    /// Serves the clients and the nodes that follow a queue from outside its line.
    #[inline(never)]
    fn serve_followers(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) {
        let Some(traffic) = local.store.queues.queue(queue_id).and_then(|queue| queue.traffic.as_ref())
        else {
            return;
        };
        let (has_earmarks, has_watchers) = (traffic.earmarks > 0, !traffic.watchers.is_empty());
        if !traffic.held_polls.is_empty() {
            self.resume_polls(local, queue_id, out);
        }
        if has_earmarks {
            self.resume_gatherers(local, queue_id, out);
        }
        if has_watchers {
            self.report_supply(local, queue_id, out);
        }
    }

    /// Sends a report to a queue's coordinator. A fallback coordinator gets it too if the coordinator is unavailable to
    /// this node or another, or if `repetition` is above zero because earlier reports had no effect.
    fn send_to_coordinator(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        report: DemandUpdate,
        repetition: usize,
        out: &mut Effects,
    ) {
        let message = match report {
            DemandUpdate::Seek { jobs, in_all } => Matching::Seek { jobs, in_all },
            DemandUpdate::Withdraw(jobs) => Matching::Withdraw { jobs },
            DemandUpdate::Offer(jobs) => Matching::Offer { jobs },
        };
        let (coordinator, now) = (local.coordinator(queue_id), local.store.now);
        let is_silent_for_others = |node| !local.nodes.reporters_of_silence(node).is_empty();
        let is_unavailable = coordinator.is_some_and(|coordinator| {
            !local.coordinators.is_available(&local.nodes, &coordinator, now)
                || local.nodes.find_member(&coordinator).is_some_and(is_silent_for_others)
        });
        let mut fallback = fallback_coordinator(local, queue_id, repetition.max(is_unavailable.into()));
        let Some(queue) = local.store.queues.queue_mut(queue_id) else { return };
        let demand = &mut queue.traffic_mut(now).demand;
        demand.reported_to = coordinator;
        if demand.bypasses_coordinator {
            // The bypass reaches every other node with an offer, and this one with the other reports.
            fallback = fallback
                .filter(|node| (*node == local.nodes.me()) == matches!(report, DemandUpdate::Offer(_)));
            self.report_around_coordinator(local, queue_id, message, out);
        } else if repetition == 0 && coordinator != Some(local.nodes.me()) {
            demand.note_report(report, now);
        }
        for recipient in coordinator.into_iter().chain(fallback) {
            let is_repeated =
                repetition > 0 && !matches!(report, DemandUpdate::Withdraw(_) | DemandUpdate::Offer(0));
            if !(is_repeated && self.routing.repeats.defer(local, recipient, queue_id)) {
                self.send_match(local, recipient, queue_id, message, out);
            }
        }
    }

    /// Sends a MATCH message about a queue to a node, which may be this one. Returns false if the node is unreachable.
    pub(in crate::engine::delivery) fn send_match(
        &mut self,
        local: &mut Local,
        to: NodeId,
        queue_id: QueueId,
        message: Matching,
        out: &mut Effects,
    ) -> bool {
        if to == local.nodes.me() {
            self.routing.messages_to_self.push(MessageToSelf { queue_id, message });
            return true;
        }
        let Some(node) = local.nodes.find_member(&to) else { return false };
        let queue = local.store.queues.name(queue_id).to_vec().into();
        self.routing.totals.messages += 1;
        local.nodes.send(node, Outgoing::Other(Box::new(Message::Match { queue, word: message })), out)
    }

    /// Handles MATCH from another node. Creates the queue if necessary, since its record holds the directory.
    pub(crate) fn match_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        queue: &[u8],
        message: Matching,
        out: &mut Effects,
    ) {
        let queue_id = local.store.queues.intern(queue);
        local.store.queues.open(queue_id, local.store.now);
        self.receive_match(local, local.nodes.id(sender), queue_id, message, out);
    }

    /// Handles the messages that this node has sent to itself. Returns false if there were none.
    pub(crate) fn receive_messages_to_self(&mut self, local: &mut Local, out: &mut Effects) -> bool {
        if self.routing.messages_to_self.is_empty() {
            return false;
        }
        let me = local.nodes.me();
        for MessageToSelf { queue_id, message } in std::mem::take(&mut self.routing.messages_to_self) {
            self.receive_match(local, me, queue_id, message, out);
        }
        true
    }

    /// Dispatches a MATCH message. The arms that do not return have changed the directory, which may allow new matches.
    fn receive_match(
        &mut self,
        local: &mut Local,
        from: NodeId,
        queue_id: QueueId,
        message: Matching,
        out: &mut Effects,
    ) {
        let now = local.store.now;
        let Some(queue) = local.store.queues.queue_mut(queue_id) else { return };
        queue.touch(now);
        if let Matching::AskPermits { .. } | Matching::Permits { .. } = message {
            return self.receive_permit_message(local, from, queue_id, message, out);
        }
        let demand = &mut queue.traffic_mut(now).demand;
        match message {
            Matching::Call { .. } | Matching::Nothing => demand.answer_due = None,
            // The sender may be bypassing the coordinator, which has left this node's workers waiting too.
            Matching::Offer { jobs: 1.. } if demand.seeks_at_other_than(local.nodes.me()) => {
                demand.answer_due = Some(now);
                local.store.agenda.mark_ready(queue_id);
            }
            _ => {}
        }
        let directory = &mut demand.directory;
        match message {
            Matching::Seek { jobs, in_all } => directory.seek(from, jobs, in_all, now),
            Matching::Withdraw { jobs } => directory.withdraw(from, jobs, now),
            Matching::Offer { jobs } => directory.offer(from, jobs, now),
            Matching::Poll => return self.call_for_poll(local, from, queue_id, 1, out),
            Matching::Call { node, jobs, is_poll } => {
                return self.on_call(local, queue_id, Call { from, node, jobs, is_poll }, out);
            }
            Matching::Missing { node, jobs, is_poll } => {
                // The supplier has run out. Drop its offer, and put the unmet demand back.
                directory.offer(from, 0, now);
                if is_poll {
                    return self.call_for_poll(local, node, queue_id, jobs, out);
                }
                directory.seek(node, jobs, false, now);
            }
            // The router has already passed this message to the topic subscriptions.
            Matching::InUse => return,
            Matching::Nothing => return self.on_empty_poll(local, queue_id, out),
            Matching::AskPermits { .. } | Matching::Permits { .. } => unreachable!("they were handled above"),
        }
        self.match_supply_and_demand(local, queue_id, out);
    }

    /// As the coordinator, sends a CALL for each pair of a supplier and a node with demand in the queue's directory.
    pub(crate) fn match_supply_and_demand(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        out: &mut Effects,
    ) {
        let now = local.store.now;
        while let Some(queue) = local.store.queues.queue_mut(queue_id)
            && let Some(pair) = queue
                .traffic_mut(now)
                .demand
                .directory
                .next_pair(now, |node| local.coordinators.is_available(&local.nodes, node, now))
        {
            let call = Matching::Call { node: pair.seeker, jobs: pair.jobs, is_poll: false };
            if !self.send_match(local, pair.holder, queue_id, call, out) {
                let queue = local.store.queues.queue_mut(queue_id).expect("it was found above");
                let directory = &mut queue.traffic_mut(now).demand.directory;
                // Drop the offer and restore the demand. The supplier offers again when it is reachable.
                directory.offer(pair.holder, 0, now);
                directory.seek(pair.seeker, pair.jobs, false, now);
            }
        }
    }

    /// Handles a coordinator's CALL for jobs that this node has offered: transfers those that it can spare, and reports
    /// the rest as MISSING. Defers the call if the offered jobs still wait for their replicas.
    fn on_call(&mut self, local: &mut Local, queue_id: QueueId, call: Call, out: &mut Effects) {
        let (now, Call { from: coordinator, node, jobs, is_poll }) = (local.store.now, call);
        let Some(queue) = local.store.queues.queue_mut(queue_id) else { return };
        let transferable = queue.transferable_count() as u32;
        let demand = &mut queue.traffic_mut(now).demand;
        if transferable == 0 && demand.defer_call(call) {
            return;
        }
        // A node that has just reconnected may not have announced yet that it understands all fields of a job.
        let is_available = local.coordinators.is_available(&local.nodes, &node, now);
        let mut sent = 0;
        if let Some(member) = local.nodes.find_member(&node).filter(|_| is_available) {
            sent = demand.called(jobs, transferable, is_poll, now);
            if sent > 0 {
                self.transfer_jobs(local, queue_id, member, sent as usize, out);
            }
        } else {
            // Use up the offer, so that the jobs are offered again. The other node repeats its own request.
            demand.called(jobs, 0, is_poll, now);
        }
        let receiver = match is_available {
            _ if node == local.nodes.me() => Receiver::Myself,
            true => Receiver::Available,
            false => Receiver::Unavailable,
        };
        if let Some(jobs) = rules::missing_jobs(call, sent, receiver) {
            self.send_match(local, coordinator, queue_id, Matching::Missing { node, jobs, is_poll }, out);
        }
        local.store.agenda.mark_ready(queue_id);
    }
}

/// Returns the node that also gets the given repetition of a report, or `None` for repetition 0.
///
/// The repetitions cycle through the other candidates in the queue's rendezvous order. Two nodes that disagree about
/// the coordinator therefore still meet at some node.
fn fallback_coordinator(local: &Local, queue_id: QueueId, repetition: usize) -> Option<NodeId> {
    let nodes = Some(local.coordinators.candidates()).filter(|nodes| repetition > 0 && nodes.len() > 1)?;
    let ranked = local.nodes.ranked(RendezvousKey::of_queue(local.store.queues.name(queue_id)), nodes);
    // Index 0 is the coordinator itself.
    Some(local.nodes.id(ranked[1 + (repetition - 1) % (ranked.len() - 1)]))
}
