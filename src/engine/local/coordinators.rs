//! Selects each queue's coordinator: the first reachable node in the rendezvous hashing order of the queue's
//! name.
//!
//! There is no election, so each side of a network partition has its own coordinator.

use super::Local;
use crate::bus::Features;
use crate::engine::cluster::Cluster;
use crate::engine::cluster::placement::RendezvousKey;
use crate::engine::runtime::{Event, Lifecycle, QueueId};
use crate::engine::store::JobFlags;
use crate::types::{Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// A node that leaves a ping unanswered for this long is sent no jobs for its workers.
const PING_TIMEOUT: Millis = Millis(1500);

/// A former side of a possible network partition: the other nodes that were reachable until `until`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Side {
    pub(crate) nodes: NodeSet,
    pub(crate) until: UnixMillis,
    /// The time by which the nodes that were lost have noticed the loss too, and use only their share of each
    /// limit.
    pub(crate) loss_is_mutual_at: UnixMillis,
}

/// Which nodes can coordinate queues.
#[derive(Debug, Default)]
pub(crate) struct Coordinators {
    /// The other nodes that can coordinate, and whether this node can.
    eligible: (NodeSet, bool),
    /// The inputs of the last update of `eligible`: the reachable nodes, and whether this node was not
    /// leaving.
    inputs: (NodeSet, bool),
    /// The nodes in a crash loop, which may include this one. They coordinate only if no other node can.
    unstable: NodeSet,
    /// The members that are too old to support coordinators.
    legacy: NodeSet,
    /// The recent former sets of eligible peers, oldest first.
    former_sides: Vec<Side>,
}

impl Coordinators {
    /// The other nodes that can coordinate.
    pub(crate) fn peers(&self) -> NodeSet {
        self.eligible.0
    }

    /// Returns this node's side of a possible partition: the nodes whose shares of each limit it may grant.
    pub(crate) fn side(&self) -> NodeSet {
        self.others_on_side().union(NodeSet::only(NodeIndex::MYSELF))
    }

    /// Returns the other nodes on this node's side. An unstable node is a side of its own, so that its crashes and
    /// restarts change nothing for the others.
    pub(crate) fn others_on_side(&self) -> NodeSet {
        if self.unstable.contains(NodeIndex::MYSELF) {
            NodeSet::EMPTY
        } else {
            self.eligible.0.without(self.unstable)
        }
    }

    /// Whether a node, which may be this one, is reachable, answers its pings and is not leaving.
    pub(crate) fn is_available(&self, nodes: &Cluster, node: &NodeId, now: UnixMillis) -> bool {
        let (others, myself) = self.eligible;
        if *node == nodes.me() {
            myself
        } else {
            nodes.find_member(node).is_some_and(|node| {
                others.contains(node) && nodes.silent_since(node, PING_TIMEOUT, now).is_none()
            })
        }
    }

    /// Returns the recent former sets of eligible peers, oldest first.
    pub(crate) fn former_sides(&self) -> &[Side] {
        &self.former_sides
    }

    /// The nodes that can be coordinators.
    pub(crate) fn candidates(&self) -> NodeSet {
        let (others, myself) = self.eligible;
        let all = if myself { others.union(NodeSet::only(NodeIndex::MYSELF)) } else { others };
        Some(all.without(self.unstable)).filter(|stable| !stable.is_empty()).unwrap_or(all)
    }

    /// Whether there are other nodes that can be asked for a job.
    pub(crate) fn can_poll(&self, nodes: &Cluster) -> bool {
        !self.eligible.0.is_empty() && !nodes.is_leaving()
    }

    /// Whether a replica is flagged as having no waiting worker at its sender. The flag means nothing on old
    /// nodes.
    pub(crate) fn can_offer(&self, sender: NodeIndex, flags: u8) -> bool {
        self.eligible.0.contains(sender) && JobFlags::from_wire(flags).contains(JobFlags::OFFERED)
    }

    /// The members that are too old to support coordinators.
    pub(crate) fn old_members(&self) -> NodeSet {
        self.legacy
    }
}

impl Local {
    /// Returns the coordinator of a queue, or `None` if this node is leaving and reaches no other.
    pub(crate) fn coordinator(&self, name: QueueId) -> Option<NodeId> {
        let name = RendezvousKey::of_queue(self.store.queues.name(name));
        self.nodes.coordinator_of(name, self.coordinators.candidates()).map(|node| self.nodes.id(node))
    }

    /// Recomputes which nodes can coordinate, and emits `CoordinatorsChanged` if its inputs have changed.
    /// Call this after any change to the cluster.
    pub(super) fn update_coordinators(&mut self) {
        let others = self
            .nodes
            .mutual_members()
            .intersection(self.nodes.reachable())
            .without(self.nodes.silent_coordinators());
        self.coordinators.legacy = self.nodes.members_known_without(Features::MATCHES);
        // A node's other features change only together with its link, so they need not be part of the comparison.
        let inputs = (others.intersection(self.nodes.extended()), !self.nodes.is_leaving());
        let unstable = self.nodes.unstable_coordinators();
        if inputs != self.coordinators.inputs || unstable != self.coordinators.unstable {
            let (former_inputs, former_side) = (self.coordinators.inputs, self.coordinators.others_on_side());
            let concerns_limits = unstable != self.coordinators.unstable
                || former_inputs.0.without(unstable) != inputs.0.without(unstable)
                || former_inputs.1 != inputs.1;
            (self.coordinators.inputs, self.coordinators.unstable) = (inputs, unstable);
            self.coordinators.eligible =
                (inputs.0.intersection(self.nodes.members_with(Features::MATCHES)), inputs.1);
            if concerns_limits {
                self.record_former_side(former_side);
            }
            self.store.emit(Event::Lifecycle(Lifecycle::CoordinatorsChanged));
        }
        // A forgotten node has no share of any limit, and its row will be freed.
        for side in &mut self.coordinators.former_sides {
            side.nodes = side.nodes.intersection(self.nodes.members());
        }
    }

    /// Records that `nodes` were this node's side until now.
    fn record_former_side(&mut self, nodes: NodeSet) {
        let (now, node_timeout) = (self.store.now, self.rt.settings.node_timeout);
        let lost = nodes.without(self.coordinators.inputs.0);
        let loss_is_mutual_at = self.nodes.loss_is_mutual_at(lost, now, node_timeout);
        let sides = &mut self.coordinators.former_sides;
        sides.retain(|side| now.since(side.until) < node_timeout);
        sides.push(Side { nodes, until: now, loss_is_mutual_at });
    }
}
