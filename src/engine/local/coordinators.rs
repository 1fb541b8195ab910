//! Which node coordinates a queue: the first reachable one in the rendezvous order of its name.
//!
//! Nobody is elected, and each side of a partition has its own coordinator.

use super::Local;
use crate::bus::Features;
use crate::engine::cluster::Cluster;
use crate::engine::cluster::placement::PlaceName;
use crate::engine::runtime::{Event, Lifecycle, QueueId};
use crate::engine::store::JobFlags;
use crate::types::{Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// A node that leaves a ping unanswered for so long is sent no jobs for its workers.
const LATE: Millis = Millis(1500);

/// The other nodes that could be reached until some time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Side {
    pub(crate) nodes: NodeSet,
    pub(crate) until: UnixMillis,
    /// By when the nodes that were lost then know it, and give no more than their share of a limit.
    pub(crate) loss_is_mutual_at: UnixMillis,
}

/// Which nodes can coordinate queues.
#[derive(Debug, Default)]
pub(crate) struct Coordinators {
    /// The other nodes that can, and whether this node can.
    able: (NodeSet, bool),
    /// The reachable nodes and the leaving state from which that was computed.
    seen: (NodeSet, bool),
    /// The members that know no coordinators.
    old: NodeSet,
    /// Who could before, the latest last.
    former_sides: Vec<Side>,
}

impl Coordinators {
    /// The other nodes that can coordinate.
    pub(crate) fn peers(&self) -> NodeSet {
        self.able.0
    }

    /// All nodes that can take part, this one included.
    pub(crate) fn side(&self) -> NodeSet {
        self.able.0.union(NodeSet::only(NodeIndex::MYSELF))
    }

    /// Whether a node, which may be this one, is reachable, answers its pings and does not leave.
    pub(crate) fn takes_part(&self, nodes: &Cluster, node: &NodeId, now: UnixMillis) -> bool {
        let (others, myself) = self.able;
        if *node == nodes.me() {
            myself
        } else {
            nodes
                .find_member(node)
                .is_some_and(|node| others.contains(node) && nodes.silent_since(node, LATE, now).is_none())
        }
    }

    /// Who could be reached lately, before the nodes that can be reached now.
    pub(crate) fn former_sides(&self) -> &[Side] {
        &self.former_sides
    }

    /// The nodes that can be coordinators.
    pub(crate) fn possible_places(&self) -> NodeSet {
        let (others, myself) = self.able;
        if myself { self.side() } else { others }
    }

    /// Whether there are other nodes that can be asked for a job.
    pub(crate) fn can_poll(&self, nodes: &Cluster) -> bool {
        !self.able.0.is_empty() && !nodes.is_leaving()
    }

    /// Whether a job comes with the word that nobody waits for it at the sender. To old nodes the flag means nothing.
    pub(crate) fn can_offer(&self, sender: NodeIndex, flags: u8) -> bool {
        self.able.0.contains(sender) && JobFlags::from_wire(flags).contains(JobFlags::OFFERED)
    }

    /// The members that know no coordinators.
    pub(crate) fn old_members(&self) -> NodeSet {
        self.old
    }
}

impl Local {
    /// The home of a queue's name. A leaving node that reaches nobody knows none.
    pub(crate) fn coordinator(&self, name: QueueId) -> Option<NodeId> {
        let name = PlaceName::of_queue(self.store.queues.name(name));
        self.nodes.home_of(name, self.coordinators.possible_places()).map(|node| self.nodes.id(node))
    }

    /// Something has happened to nodes. Notes which can take part; if they are others than before, queues may have another
    /// coordinator.
    pub(super) fn note_able_nodes(&mut self) {
        let others = self
            .nodes
            .acquainted()
            .intersection(self.nodes.reachable())
            .without(self.nodes.silent_coordinators());
        self.coordinators.old = self.nodes.those_known_without(Features::MATCHES);
        // What a node can do changes with its link only.
        let seen = (others.intersection(self.nodes.extended()), !self.nodes.is_leaving());
        if seen != self.coordinators.seen {
            self.coordinators.seen = seen;
            let (now, sides) = (self.store.now, &mut self.coordinators.former_sides);
            sides.retain(|side| now.since(side.until) < self.rt.settings.node_timeout);
            let nodes = self.coordinators.able.0;
            let loss_is_mutual_at =
                self.nodes.loss_is_mutual_at(nodes.without(seen.0), now, self.rt.settings.node_timeout);
            sides.push(Side { nodes, until: now, loss_is_mutual_at });
            self.coordinators.able = (seen.0.intersection(self.nodes.those_with(Features::MATCHES)), seen.1);
            self.store.emit(Event::Lifecycle(Lifecycle::CoordinatorsChanged));
        }
        // A forgotten node has no share of any limit, and its row will be freed.
        for side in &mut self.coordinators.former_sides {
            side.nodes = side.nodes.intersection(self.nodes.members());
        }
    }
}
