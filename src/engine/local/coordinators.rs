//! Selects each queue's coordinator: the first reachable node in the rendezvous hashing order of the queue's
//! name, or of the name of its outermost budget.
//!
//! The coordinator grants the permits of the queue's limits (`delivery/limits.rs`). There is no election, so each side of a network partition has its own
//! coordinator. This file therefore also tracks this node's *side*: the nodes whose shares of each limit it may grant.

use std::ops::Range;

use super::Local;
use crate::engine::cluster::Cluster;
use crate::engine::cluster::placement::RendezvousKey;
use crate::engine::runtime::{Event, Lifecycle, QueueId};
use crate::engine::store::Queue;
use crate::engine::timeouts::STOP_TRANSFERS_AFTER;
use crate::types::{Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// A side that this node was on until recently.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FormerSide {
    /// The other nodes that were on the side.
    pub(crate) nodes: NodeSet,
    /// When the side changed.
    pub(crate) until: UnixMillis,
    /// The time by which the nodes that were lost have noticed the loss too, and use only their share of each
    /// limit.
    pub(crate) loss_is_mutual_at: UnixMillis,
    /// Whether this node was unstable. A peer that is cut off just then does not learn that this has ended.
    pub(crate) was_unstable: bool,
}

/// The nodes that are reachable, not silent and not leaving.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct ActiveNodes {
    peers: NodeSet,
    includes_me: bool,
}

/// Which nodes can coordinate queues.
#[derive(Debug, Default)]
pub(crate) struct Coordinators {
    /// The active nodes as of the last update, without those of Disque 1.0-rc1.
    active: ActiveNodes,
    /// The nodes in a crash loop, which may include this one. They coordinate only if no other node can.
    unstable: NodeSet,
    /// Oldest first. An entry is dropped at the first change that comes a node timeout or more after it.
    former_sides: Vec<FormerSide>,
    is_partially_partitioned: bool,
    /// From the end of this node's last long stall until all members know of it.
    unnoticed_return: Range<UnixMillis>,
}

impl Coordinators {
    /// Returns the other nodes that are active, including unstable ones.
    pub(crate) fn peers(&self) -> NodeSet {
        self.active.peers
    }

    /// Returns this node's side of a possible partition: the nodes whose shares of each limit it may grant.
    pub(crate) fn side(&self) -> NodeSet {
        self.others_on_side().union(NodeSet::only(NodeIndex::MYSELF))
    }

    /// Returns the other nodes on this node's side. An unstable node (in a crash loop, or catching up) is a side of its own, so
    /// that its crashes and restarts change nothing for the others.
    pub(crate) fn others_on_side(&self) -> NodeSet {
        if self.unstable.contains(NodeIndex::MYSELF) {
            NodeSet::EMPTY
        } else {
            self.active.peers.without(self.unstable)
        }
    }

    /// Whether another node is reachable, answers its pings and is not leaving.
    pub(crate) fn is_available(&self, nodes: &Cluster, node: NodeIndex, now: UnixMillis) -> bool {
        self.active.peers.contains(node) && nodes.silent_since(node, STOP_TRANSFERS_AFTER, now).is_none()
    }

    /// Whether a member may still take this node for silent after a stall. It stops when its ping is answered.
    pub(crate) fn may_be_replaced(&self, nodes: &Cluster, now: UnixMillis) -> bool {
        self.unnoticed_return.contains(&now)
            && !nodes.pinged_since(self.unnoticed_return.start).contains_all(self.others_on_side())
    }

    /// Returns the sides that this node was recently on, oldest first.
    pub(crate) fn former_sides(&self) -> &[FormerSide] {
        &self.former_sides
    }

    /// Returns the nodes among which coordinators are selected: the stable active nodes, or all active nodes if
    /// none is stable.
    pub(crate) fn candidates(&self) -> NodeSet {
        let ActiveNodes { peers, includes_me, .. } = self.active;
        let all = if includes_me { peers.union(NodeSet::only(NodeIndex::MYSELF)) } else { peers };
        Some(all.without(self.unstable)).filter(|stable| !stable.is_empty()).unwrap_or(all)
    }

    /// Whether there are other nodes that can be asked for a job.
    #[inline]
    pub(crate) fn can_ask(&self, nodes: &Cluster) -> bool {
        !self.active.peers.is_empty() && !nodes.is_leaving()
    }

    /// Whether nodes that reach each other may have different coordinators, or one that does not reach them both.
    #[inline]
    pub(crate) fn is_partially_partitioned(&self) -> bool {
        self.is_partially_partitioned
    }
}

impl Local {
    /// Returns the coordinator of a queue, or `None` if this node is leaving and reaches no other.
    pub(crate) fn coordinator(&self, queue_id: QueueId) -> Option<NodeId> {
        match self.store.queues.queue(queue_id).and_then(Queue::requester) {
            // Its `limit` or its task's limits are not in force, so there is nothing to ask for.
            Some(requester) if requester.draws.root().is_none() => Some(self.nodes.me()),
            _ => self.coordinator_of_name(self.coordinated_name(queue_id)).map(|node| self.nodes.id(node)),
        }
    }

    /// Returns the name that decides a queue's coordinator: that of its outermost budget, or else its own.
    pub(crate) fn coordinated_name(&self, queue_id: QueueId) -> &[u8] {
        let requester = self.store.queues.queue(queue_id).and_then(Queue::requester);
        requester.and_then(|requester| requester.draws.root()).unwrap_or(self.store.queues.name(queue_id))
    }

    pub(crate) fn coordinator_of_name(&self, name: &[u8]) -> Option<NodeIndex> {
        self.nodes.coordinator_of(RendezvousKey::of_queue(name), self.coordinators.candidates())
    }

    /// Recomputes which nodes can coordinate, and emits `CoordinatorsChanged` if the active or the unstable nodes
    /// have changed. Call this after any change to the cluster.
    pub(super) fn update_coordinators(&mut self) {
        let others = self.nodes.coordinator_candidates();
        let peers = others.intersection(self.nodes.current_members());
        let active = ActiveNodes { peers, includes_me: !self.nodes.is_leaving() };
        let unstable = self.nodes.unstable_coordinators();
        if active != self.coordinators.active || unstable != self.coordinators.unstable {
            let (former_active, former_side) = (self.coordinators.active, self.coordinators.others_on_side());
            let was_unstable = self.coordinators.unstable.contains(NodeIndex::MYSELF);
            // The crashes and restarts of a node that stays unstable do not change this node's side.
            let concerns_limits = unstable != self.coordinators.unstable
                || former_active.peers.without(unstable) != active.peers.without(unstable)
                || former_active.includes_me != active.includes_me;
            (self.coordinators.active, self.coordinators.unstable) = (active, unstable);
            if concerns_limits {
                self.record_former_side(former_side, was_unstable);
            }
            self.store.emit(Event::Lifecycle(Lifecycle::CoordinatorsChanged));
        }
        if self.coordinators.is_partially_partitioned != self.nodes.is_partially_partitioned() {
            self.coordinators.is_partially_partitioned = self.nodes.is_partially_partitioned();
            self.store.emit(Event::PartialPartitionChanged);
        }
        // A forgotten node has no share of any limit, and its row will be freed.
        for side in &mut self.coordinators.former_sides {
            side.nodes = side.nodes.intersection(self.nodes.members());
        }
    }

    /// Records that this node has stalled for so long that it was a side of its own. The others may not have noticed its return yet.
    pub(crate) fn note_absence(&mut self, time: Millis) {
        // TCP repeats the pings that a paused machine has missed, after up to as long again.
        let (now, delay) = (self.store.now, time.min(self.rt.settings.node_timeout));
        self.coordinators.unnoticed_return = now..now + delay;
        self.record_former_side(NodeSet::EMPTY, false);
    }

    /// Records that `nodes` were the other nodes on this node's side until now. Call this after updating `active`.
    fn record_former_side(&mut self, nodes: NodeSet, was_unstable: bool) {
        let (now, node_timeout) = (self.store.now, self.rt.settings.node_timeout);
        let lost = nodes.without(self.coordinators.active.peers);
        let loss_is_mutual_at = self.nodes.loss_is_mutual_at(lost, now, node_timeout);
        let sides = &mut self.coordinators.former_sides;
        sides.retain(|side| now.since(side.until) < node_timeout);
        sides.push(FormerSide { nodes, until: now, loss_is_mutual_at, was_unstable });
    }
}
