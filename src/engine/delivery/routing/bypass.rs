//! Keeps a queue's jobs moving while its coordinator stalls, long before another node would replace it, and during a
//! partial partition.
//!
//! A node whose report or poll has had no effect for a moment pings the coordinator. While that ping is late, the node
//! *bypasses* the coordinator: it sends its offers to all other nodes too, and matches its own workers with the offers in its
//! own directory. Any node answers a CALL from any other, so this needs no further message.
//!
//! During a partial partition (`cluster/partial_partitions.rs`), two nodes that reach each other may have no coordinator in
//! common. Both notice that, and bypass the coordinators of all queues until it ends.
//!
//! The coordinator stays the same, because limits depend on it. It still gets all reports, since other nodes may hear it.

use crate::bus::Matching;
use crate::engine::api::Effects;
use crate::engine::delivery::Delivery;
use crate::engine::delivery::limits::awaits_permit;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::demand::Demand;
use crate::engine::store::queue::line::WaiterKey;
use crate::engine::timeouts::MIN_STALL;
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};

/// How often a node with demand calls on all its peers during a partial partition, in case it has missed an offer.
const ASSUMPTION_INTERVAL: Millis = Millis(1000);

impl Delivery {
    /// Pings a queue's coordinator if an answer is late, and begins or ends the bypass. Returns when to check again, unless
    /// no answer is awaited or it is not late yet.
    #[cold]
    pub(super) fn check_coordinator(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        out: &mut Effects,
    ) -> Option<UnixMillis> {
        let now = local.store.now;
        let coordinator = local.coordinator(queue_id).and_then(|id| local.nodes.find_member(&id));
        let is_stalled = coordinator.is_some_and(|node| is_stalled(local, node));
        let bypasses = is_stalled || local.coordinators.is_partially_partitioned();
        if bypasses != demand_of(local, queue_id).bypasses_coordinator {
            self.switch_bypass(local, queue_id, bypasses, out);
        }
        let due = demand_of(local, queue_id).answer_due.take_if(|due| is_stalled || *due <= now)?;
        let node =
            coordinator.filter(|node| !is_stalled && !local.nodes.answered_since(due).contains(*node))?;
        local.in_cluster(out, |nodes, step| nodes.ping_unless_pinged(NodeSet::only(node), step));
        let late_at = local.nodes.ping_late_at(node)?;
        demand_of(local, queue_id).answer_due = Some(due);
        Some(late_at)
    }

    fn switch_bypass(&mut self, local: &mut Local, queue_id: QueueId, is_on: bool, out: &mut Effects) {
        let (me, now) = (local.nodes.me(), local.store.now);
        let demand = demand_of(local, queue_id);
        demand.bypasses_coordinator = is_on;
        demand.directory.seek(me, 0, true, now);
        // The reports are sent again, since their recipients change.
        demand.reset_reports();
        if !is_on {
            return;
        }
        assume_offers(local, queue_id);
        if !applies_to_polls(local, queue_id) {
            return;
        }
        let demand = demand_of(local, queue_id);
        let polls = Vec::from_iter(demand.polls.iter().copied().filter(|key| self.waiters.is_live(*key)));
        polls.into_iter().for_each(|key| self.poll_around_coordinator(local, key, queue_id, 1, out));
    }

    /// Asks the responsive peers for up to `jobs` jobs for a `NOHANG` client. Notes the queue for another poll if a stalled
    /// member may have jobs.
    pub(super) fn poll_around_coordinator(
        &mut self,
        local: &mut Local,
        key: WaiterKey,
        queue_id: QueueId,
        jobs: u32,
        out: &mut Effects,
    ) {
        if let Some(polls) = self.waiters.polls_mut(key).filter(|_| overlooks_jobs(local)) {
            polls.incomplete.push(queue_id);
        }
        // A poll ends when the directory is empty. If each of many overlapping polls refilled it, none would end.
        let (is_lasting, now) = (local.coordinators.is_partially_partitioned(), local.store.now);
        let demand = demand_of(local, queue_id);
        if !is_lasting
            || is_assumption_due(demand, now)
            || demand.polls.len() == 1 && !demand.directory.has_offers(now)
        {
            assume_offers(local, queue_id);
        }
        self.call_for_poll(local, local.nodes.me(), queue_id, jobs, out);
    }

    /// Sends a report to the nodes that act on it in place of the coordinator.
    #[cold]
    pub(super) fn report_around_coordinator(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        report: Matching,
        out: &mut Effects,
    ) {
        let is_offer = matches!(report, Matching::Offer { .. });
        let recipients = if is_offer { responsive_peers(local) } else { NodeSet::only(NodeIndex::MYSELF) };
        if matches!(report, Matching::Seek { .. }) && local.coordinators.is_partially_partitioned() {
            seek_unoffered_jobs(local, queue_id);
        }
        let coordinator = local.coordinator(queue_id);
        for node in recipients.iter() {
            if Some(local.nodes.id(node)) != coordinator {
                self.send_match(local, local.nodes.id(node), queue_id, report, out);
            }
        }
    }

    /// Has the coordinator checked unless it answers the poll that it was just sent.
    pub(super) fn expect_answer_to_poll(&mut self, local: &mut Local, queue_id: QueueId) {
        let now = local.store.now;
        demand_of(local, queue_id).expect_answer(now);
        self.review_queue_by(&mut local.store, queue_id, now + MIN_STALL);
    }
}

/// Whether polls for this queue bypass its coordinator. If a local job lacks only a permit, the poll follows the request for
/// that permit to a coordinator that answers, so that the client does not give up before the permit has come.
pub(super) fn applies_to_polls(local: &Local, queue_id: QueueId) -> bool {
    let coordinator = local.coordinator(queue_id).and_then(|id| local.nodes.find_member(&id));
    coordinator.is_some_and(|node| is_stalled(local, node))
        || local.coordinators.is_partially_partitioned() && !awaits_permit(local, queue_id)
}

/// Whether a member has left a ping unanswered for longer than its distance explains.
fn is_stalled(local: &Local, node: NodeIndex) -> bool {
    !local.nodes.with_late_ping(NodeSet::only(node), local.store.now).is_empty()
}

/// Whether a bypass overlooks the jobs of a stalled member that may answer in a moment. One that lags is not waited for.
pub(super) fn overlooks_jobs(local: &Local) -> bool {
    let awaited = local.coordinators.peers().without(local.nodes.unawaited_peers());
    !local.nodes.with_late_ping(awaited, local.store.now).is_empty()
}

/// Has the next SEEK call on all peers if that is due.
fn seek_unoffered_jobs(local: &mut Local, queue_id: QueueId) {
    let now = local.store.now;
    let demand = demand_of(local, queue_id);
    if is_assumption_due(demand, now) {
        assume_offers(local, queue_id);
    }
}

fn is_assumption_due(demand: &Demand, now: UnixMillis) -> bool {
    now.since(demand.offers_assumed_at) >= ASSUMPTION_INTERVAL
}

/// Lists all responsive peers as suppliers in this node's directory, since only the coordinator knows which have jobs. The
/// others answer the first CALL with MISSING, which removes them.
fn assume_offers(local: &mut Local, queue_id: QueueId) {
    demand_of(local, queue_id).offers_assumed_at = local.store.now;
    for node in responsive_peers(local).iter() {
        let (id, now) = (local.nodes.id(node), local.store.now);
        demand_of(local, queue_id).directory.offer(id, u32::MAX, now);
    }
}

fn responsive_peers(local: &Local) -> NodeSet {
    let peers = local.coordinators.peers();
    peers.without(local.nodes.with_late_ping(peers, local.store.now))
}

fn demand_of(local: &mut Local, queue_id: QueueId) -> &mut Demand {
    let queue = local.store.queues.queue_mut(queue_id).expect("the caller has found it");
    &mut queue.traffic_mut(local.store.now).demand
}
