//! `create` and `add`: joins nodes with CLUSTER MEET, and waits until they all know each other.

use std::io::{self, Write};

use super::node::{self, Node};
use super::progress::{Progress, wait};
use super::{Cluster, Exit, Fault, hint};
use crate::types::counted;

/// Joins standalone nodes into one cluster. It can be run again after a failure, and then resumes.
pub(super) fn create(cluster: &Cluster, words: &[String]) -> Result<Exit, Fault> {
    let mut nodes = words.iter().map(|word| cluster.node(Some(word))).collect::<Result<Vec<_>, _>>()?;
    for (n, node) in nodes.iter().enumerate() {
        if let Some(same) = nodes[..n].iter().find(|other| other.id == node.id) {
            let text = format!("{} and {} are the same node", same.address(), node.address());
            return Err(Fault::Refused(text));
        }
    }
    let ids: Vec<_> = nodes.iter().map(|node| node.id.clone()).collect();
    nodes.iter().try_for_each(|node| knows_no_others(node, &ids))?;
    let (first, rest) = nodes.split_first_mut().expect("there are two at least");
    rest.iter().try_for_each(|other| first.meet(other))?;
    agree(cluster, &mut nodes, &ids)?;
    writeln!(io::stdout(), "A cluster of {}.", counted(ids.len(), "node", "nodes"))?;
    Ok(Exit::Success)
}

/// Adds the standalone node `new` to the cluster of `existing`.
pub(super) fn add(cluster: &Cluster, new: &String, existing: &String) -> Result<Exit, Fault> {
    let new = cluster.node(Some(new))?;
    let (mut nodes, missing) = node::all(cluster, cluster.node(Some(existing))?);
    if nodes.iter().any(|node| node.id == new.id) {
        return Err(Fault::Refused(format!("{} belongs to that cluster already", new.name())));
    }
    let is_listed = nodes.iter().flat_map(Node::others).any(|member| member.id == new.id);
    if !is_listed && nodes.iter().any(|member| new.others().any(|known| known.id == member.id)) {
        return Err(was_removed(&new));
    }
    knows_no_others(&new, std::slice::from_ref(&new.id))?;
    for (member, reason) in &missing {
        writeln!(io::stdout(), "Not waiting for {} ({}): {reason}", member.address, node::short(&member.id))?;
    }
    nodes[0].meet(&new)?;
    nodes.push(new);
    let size = counted(nodes.len() + missing.len(), "node", "nodes");
    agree_on_the_last(cluster, &mut nodes)?;
    writeln!(io::stdout(), "{} belongs to a cluster of {size} now.", nodes[nodes.len() - 1].name())?;
    Ok(Exit::Success)
}

/// Fails if the node knows a node that is not in `ids`, because meeting it would merge two clusters.
fn knows_no_others(node: &Node, ids: &[String]) -> Result<(), Fault> {
    match node.others().find(|member| !ids.contains(&member.id)) {
        None => Ok(()),
        Some(_) if node.conditions().any(|condition| condition.is_removal()) => Err(was_removed(node)),
        Some(member) => Err(Fault::Refused(format!(
            "{} belongs to a cluster already: it knows {} ({}). Two clusters that meet become one. Add nodes to that \
             cluster with --cluster add, or take the node out of it with CLUSTER RESET, which deletes its jobs",
            node.name(),
            member.address,
            node::short(&member.id)
        ))),
    }
}

/// The refusal of a node that still lists the members that have forgotten it.
fn was_removed(node: &Node) -> Fault {
    let reset = hint::for_shell(node.address(), &[b"CLUSTER", b"RESET", b"HARD"]);
    let stay = if node.is_leaving() { format!("; {}", node.command_to_stay()) } else { String::new() };
    Fault::Refused(format!(
        "{} was removed from its cluster. Reset it, which deletes its jobs, and then repeat this command: {reset}{stay}",
        node.name()
    ))
}

/// Waits until every node knows exactly the nodes in `ids`.
fn agree(cluster: &Cluster, nodes: &mut [Node], ids: &[String]) -> Result<(), Fault> {
    wait_for_agreement(cluster, nodes, |node| node.agrees(ids))
}

/// Waits until the last of `nodes` is linked to all the others, and they to it.
fn agree_on_the_last(cluster: &Cluster, nodes: &mut [Node]) -> Result<(), Fault> {
    let ids: Vec<_> = nodes.iter().map(|node| node.id.clone()).collect();
    let newest = &ids[ids.len() - 1];
    wait_for_agreement(cluster, nodes, |node| {
        let wanted = if node.id == *newest { &ids[..] } else { std::slice::from_ref(newest) };
        wanted.iter().all(|id| {
            node.members.iter().any(|member| member.id == *id && member.connected && !member.has("handshake"))
        })
    })
}

/// Waits until all nodes agree, and now and then introduces those that do not know each other.
///
/// Gossip spreads a new member, except to nodes that were told to forget it, as by `split` or `remove`.
fn wait_for_agreement(
    cluster: &Cluster,
    nodes: &mut [Node],
    agrees: impl Fn(&Node) -> bool,
) -> Result<(), Fault> {
    const LOOKS_PER_INTRODUCTION: usize = 20;
    let mut looks = 0;
    wait(Some(cluster.wait_timeout_or_default()), || {
        nodes.iter_mut().try_for_each(|node| node.refresh())?;
        looks += 1;
        if looks % LOOKS_PER_INTRODUCTION == 0 {
            meet_unknown_nodes(nodes);
        }
        Ok(done_or_waiting(nodes.len(), nodes.iter().filter(|node| !agrees(node)).count()))
    })
}

/// Sends each node a CLUSTER MEET for each of `nodes` that it does not list.
fn meet_unknown_nodes(nodes: &mut [Node]) {
    let meet_commands: Vec<_> =
        nodes.iter().filter_map(|node| Some((node.id.clone(), node.meet_command().ok()?))).collect();
    for node in nodes {
        for (id, meet_command) in &meet_commands {
            if node.members.iter().all(|member| member.id != *id) {
                // Ignore errors: a node with too many open handshakes refuses, and is asked again later.
                let _ = node.request(meet_command);
            }
        }
    }
}

fn done_or_waiting(nodes: usize, missing: usize) -> Progress {
    match missing {
        0 => Progress::Done,
        missing => Progress::Waiting(format!(
            "{} of {} know all others",
            nodes - missing,
            counted(nodes, "node", "nodes")
        )),
    }
}
