//! Rendezvous hashing, which selects the node that coordinates a queue, key, group or schedule.
//!
//! Every node ranks the nodes in the same order, computed only from the name and the node IDs. The first reachable
//! node is the name's coordinator. Nodes therefore agree on it without exchanging messages, and when a node joins or
//! leaves, only the names for which it ranks first move.

use super::Cluster;
use crate::types::{NodeId, NodeIndex, NodeSet};

/// The hash of a name for which a coordinator is selected.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RendezvousKey(u64);

impl RendezvousKey {
    /// Hashes the name of a queue.
    pub(crate) fn of_queue(queue: &[u8]) -> RendezvousKey {
        RendezvousKey(hash(FNV_START, queue))
    }

    /// Hashes a name that is scoped to a queue: a key or a group.
    pub(crate) fn within_queue(queue: &[u8], name: &[u8]) -> RendezvousKey {
        RendezvousKey(hash(hash(hash(FNV_START, queue), b"\0"), name))
    }

    /// Hashes the name of a schedule.
    pub(crate) fn of_schedule(name: &[u8]) -> RendezvousKey {
        RendezvousKey(hash(hash(FNV_START, b"schedule\0"), name))
    }

    /// Returns a node's rendezvous weight for this name. The highest weight ranks first.
    fn weight(self, node: NodeId) -> u64 {
        let start = *node.bytes().first_chunk().expect("an ID has 20 bytes");
        let mut mixed = self.0 ^ u64::from_be_bytes(start);
        // The last steps of SplitMix64.
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

const FNV_START: u64 = 0xcbf2_9ce4_8422_2325;

/// Computes FNV-1a, which gives the same result on all nodes and platforms.
fn hash(start: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(start, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3))
}

impl Cluster {
    /// Returns the coordinator of `name`: the highest-ranked of `nodes`, which may include this node.
    pub(crate) fn coordinator_of(&self, name: RendezvousKey, nodes: NodeSet) -> Option<NodeIndex> {
        nodes.iter().max_by_key(|node| self.rank(name, *node))
    }

    /// Returns `nodes`, which may include this node, sorted by their rank for `name`, coordinator first.
    pub(crate) fn ranked(&self, name: RendezvousKey, nodes: NodeSet) -> Vec<NodeIndex> {
        let mut order: Vec<NodeIndex> = nodes.iter().collect();
        order.sort_by_cached_key(|node| std::cmp::Reverse(self.rank(name, *node)));
        order
    }

    /// Returns the `count` highest-ranked of `nodes` for `name`.
    pub(crate) fn top_ranked(&self, name: RendezvousKey, nodes: NodeSet, count: usize) -> NodeSet {
        let mut nearest = NodeSet::EMPTY;
        self.ranked(name, nodes).into_iter().take(count).for_each(|node| nearest.insert(node));
        nearest
    }

    /// Returns a node's sort key for `name`. The ID breaks a tie between equal weights.
    fn rank(&self, name: RendezvousKey, node: NodeIndex) -> (u64, NodeId) {
        let id = self.id(node);
        (name.weight(id), id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u64) -> NodeId {
        let mut bytes = [0; 20];
        bytes[..8].copy_from_slice(&number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes());
        NodeId::from_bytes(bytes)
    }

    /// Counts how many of 10,000 names each node coordinates.
    fn shares(nodes: &[NodeId]) -> Vec<usize> {
        let mut shares = vec![0; nodes.len()];
        for number in 0..10_000 {
            let name = RendezvousKey::within_queue(b"mails", format!("order-{number}").as_bytes());
            let coordinator = (0..nodes.len()).max_by_key(|node| name.weight(nodes[*node]));
            shares[coordinator.expect("there are nodes")] += 1;
        }
        shares
    }

    #[test]
    fn names_are_spread_evenly_and_only_those_of_a_lost_node_move() {
        let nodes = [node(1), node(2), node(3), node(4)];
        let (all, without_last) = (shares(&nodes), shares(&nodes[..3]));
        assert!(all.iter().all(|share| (2300..2700).contains(share)), "{all:?}");
        assert!((0..3).all(|node| without_last[node] > all[node]), "{all:?}, {without_last:?}");
    }

    #[test]
    fn a_name_has_the_same_weight_in_every_version() {
        assert_eq!(RendezvousKey::of_queue(b"mails").weight(node(1)), 0x75bd_b0d2_bdc0_ee9d);
        assert_eq!(RendezvousKey::within_queue(b"mails", b"order-17").weight(node(1)), 0xd186_1b93_7428_550e);
    }
}
