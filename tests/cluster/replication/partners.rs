//! Where the replicas of new jobs go in a cluster with more nodes than replicas.

use std::collections::BTreeSet;

use disque::types::Millis;

use crate::net::{Net, NodeNumber};

/// Adds a pipeline of jobs at a node, and returns the nodes that hold any of them.
fn holders_of_pipeline(net: &mut Net, place: NodeNumber, depth: usize) -> Vec<NodeNumber> {
    net.nodes.iter_mut().for_each(|node| node.is_audited = false);
    let before = Vec::from_iter(net.nodes.iter().map(|node| node.engine.job_count()));
    for job in 0..depth {
        net.send_pipelined(place, &format!("ADDJOB q{job} x 0"));
    }
    net.run(Millis(3));
    (0..before.len()).filter(|node| net.nodes[*node].engine.job_count() > before[*node]).collect()
}

#[test]
fn a_pipeline_goes_to_two_peers_and_twelve_nodes_use_a_quarter_of_their_sets() {
    let mut net = Net::cluster(12);
    let sets = BTreeSet::from_iter((0..600).map(|round| holders_of_pipeline(&mut net, round % 12, 4)));
    assert!(sets.iter().all(|set| set.len() == 3));
    assert!(sets.len() <= 220 / 4, "{}", sets.len());
}

#[test]
fn the_replicas_of_one_busy_node_are_spread_evenly() {
    for nodes in [4, 5, 6, 8] {
        let mut net = Net::cluster(nodes);
        (0..150 * (nodes - 1)).for_each(|_| _ = holders_of_pipeline(&mut net, 0, 1));
        let held = Vec::from_iter(net.nodes[1..].iter().map(|node| node.engine.job_count()));
        assert!(held.iter().all(|jobs| (250..350).contains(jobs)), "{held:?}");
    }
}
