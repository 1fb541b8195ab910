//! What `check` says about the zones of the nodes (`cluster-zone`).

use std::collections::BTreeMap;

use super::node::Node;

/// Returns a note on the nodes without a zone among nodes that have one, and on each zone with half of the nodes.
pub(super) fn notes(nodes: &[Node]) -> Vec<String> {
    let mut zones: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for node in nodes {
        zones.entry(node.field("cluster_zone").unwrap_or_default()).or_default().push(node.name());
    }
    let unlabelled = zones.remove("").filter(|_| !zones.is_empty());
    let unlabelled = unlabelled.map(|names| {
        format!(
            "{} set no cluster-zone, so each counts as a zone of its own, unlike the other nodes",
            names.join(" and ")
        )
    });
    let large = zones.iter().filter(|(_, names)| names.len() > 1 && 2 * names.len() >= nodes.len());
    let large = large.map(|(zone, names)| match names.len() == nodes.len() {
        true => format!("all nodes are in the zone {zone}, so its loss can lose jobs"),
        false => format!(
            "the zone {zone} has {} of {} nodes. If it vanishes, the others are no majority, and take over its jobs \
             only after their RETRY time",
            names.len(),
            nodes.len()
        ),
    });
    unlabelled.into_iter().chain(large).collect()
}
