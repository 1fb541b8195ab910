//! Zones (`cluster-zone`): groups of nodes that can be lost together, such as a rack or an availability zone.
//!
//! There is one rule: the confirmed replicas of a job span two zones, if the cluster has two and the job wants two
//! replicas. A node that announces no zone is a zone of its own, so the rule changes nothing by default.

use super::health::Connection;
use super::{Cluster, Event};
use crate::types::{NodeIndex, NodeSet};

/// Which nodes share a zone.
#[derive(Debug, Default)]
pub(super) struct Zones {
    /// The zone of this node; empty if it has none.
    pub(super) own: Box<[u8]>,
    /// The nodes of each zone that has more than one, including this node.
    shared: Vec<NodeSet>,
    /// Counts the changes of `shared`.
    version: u32,
}

impl Cluster {
    /// Sets the zone of this node.
    pub(in crate::engine) fn set_zone(&mut self, zone: Box<[u8]>) {
        self.zones.own = zone;
        self.announce_soon();
        self.review_zones();
    }

    /// Groups the members by their zones. If a member has other neighbours than before, the replicas of all jobs are
    /// checked, as after its return.
    pub(super) fn review_zones(&mut self) {
        let zone_of =
            |node| if node == NodeIndex::MYSELF { &self.zones.own } else { &self.table[node].about.zone };
        let mut rest =
            self.members().union(NodeSet::only(NodeIndex::MYSELF)).filter(|node| !zone_of(node).is_empty());
        let mut shared = Vec::new();
        while let Some(first) = rest.iter().next() {
            let zone = rest.filter(|node| zone_of(node) == zone_of(first));
            rest = rest.without(zone);
            shared.extend(Some(zone).filter(|zone| zone.len() > 1));
        }
        let changed = shared.iter().filter(|zone| !self.zones.shared.contains(zone));
        let nodes = changed.fold(NodeSet::EMPTY, |nodes, zone| nodes.union(*zone));
        self.events.extend(nodes.intersection(self.with(Connection::Up)).iter().next().map(Event::Back));
        self.zones.version = self.zones.version.wrapping_add(u32::from(shared != self.zones.shared));
        self.zones.shared = shared;
    }

    /// A number that changes when the zones do.
    pub(in crate::engine) fn zones_version(&self) -> u32 {
        self.zones.version
    }

    /// Whether any two nodes share a zone.
    #[inline]
    pub(in crate::engine) fn has_zones(&self) -> bool {
        !self.zones.shared.is_empty()
    }

    /// The zones that have more than one node.
    pub(super) fn shared_zones(&self) -> &[NodeSet] {
        &self.zones.shared
    }

    /// Returns the nodes in the zone of `node`, including itself.
    pub(in crate::engine) fn zone_of(&self, node: NodeIndex) -> NodeSet {
        self.zones.shared.iter().find(|zone| zone.contains(node)).copied().unwrap_or(NodeSet::only(node))
    }

    /// Returns those of `nodes` whose zones have the fewest of `holders`.
    pub(in crate::engine) fn in_emptiest_zones(&self, nodes: NodeSet, holders: NodeSet) -> NodeSet {
        let held = |node| self.zone_of(node).intersection(holders).len();
        let fewest = nodes.iter().map(held).min();
        nodes.filter(|node| Some(held(node)) == fewest)
    }

    /// If all of `replicas` are in one zone that has several nodes, returns those of `nodes` that are outside it.
    #[inline]
    pub(in crate::engine) fn outside_only_zone(&self, replicas: NodeSet, nodes: NodeSet) -> NodeSet {
        let only = self.zones.shared.iter().find(|zone| zone.contains_all(replicas) && !replicas.is_empty());
        only.map_or(NodeSet::EMPTY, |zone| nodes.without(*zone))
    }

    /// Returns how many replicas a job lacks that wants `wanted` and has `replicas`, where `nodes` could take more.
    /// Repair, a drain and the count of jobs with too few replicas all ask this.
    #[inline]
    pub(in crate::engine) fn missing_replicas(&self, wanted: u32, replicas: NodeSet, nodes: NodeSet) -> u32 {
        let lacks_zone = wanted > 1 && !self.outside_only_zone(replicas, nodes).is_empty();
        wanted.saturating_sub(replicas.len()).max(u32::from(lacks_zone))
    }
}
