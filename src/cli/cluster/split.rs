//! `split`: separates two clusters that were merged by mistake.

use std::io::{self, IsTerminal, Write};

use super::health::announced_address_advice;
use super::node::{self, Node, short};
use super::progress::{Progress, wait};
use super::{Cluster, Exit, Fault};
use crate::types::counted;

/// Splits the cluster into the named nodes and the rest. It can be run again after a failure, and then resumes.
pub(super) fn split(cluster: &Cluster, words: &[String]) -> Result<Exit, Fault> {
    let mut named: Vec<Node> = Vec::new();
    for word in words {
        let node = cluster.node(Some(word))?;
        if named.iter().all(|earlier| earlier.id != node.id) {
            named.push(node);
        }
    }
    let side: Vec<String> = named.iter().map(|node| node.id.clone()).collect();
    let nodes = reachable(cluster, named)?;
    let (mut first, mut second): (Vec<Node>, Vec<Node>) =
        nodes.into_iter().partition(|node| side.contains(&node.id));
    if second.is_empty() {
        let text = match first.iter().all(|node| node.agrees(&side)) {
            true => "are a cluster of their own already. To split it, name the nodes of one side only",
            false => "know no other nodes, but not yet each other: see disque --cluster check",
        };
        return Err(Fault::Refused(format!("These {} {text}", counted(first.len(), "node", "nodes"))));
    }
    if !announce(&first, &second)? {
        return Ok(Exit::Refused);
    }
    wait(Some(cluster.wait_timeout_or_default()), || {
        let mut open = forget_other_side(&mut first, &mut second)?;
        open += forget_other_side(&mut second, &mut first)?;
        let all = counted(first.len() + second.len(), "node", "nodes");
        Ok(if open == 0 {
            Progress::Done
        } else {
            Progress::Waiting(format!("{open} of {all} do not know their side yet"))
        })
    })?;
    let mut stdout = io::stdout();
    for side in [&first, &second] {
        let names: Vec<_> = side.iter().map(Node::name).collect();
        writeln!(stdout, "A cluster of {}: {}", counted(side.len(), "node", "nodes"), names.join(", "))?;
    }
    writeln!(stdout, "Take the nodes of the other side out of cluster-seeds, if they are named there.")?;
    Ok(Exit::Success)
}

/// Connects to the named nodes and all that they know. Fails if one is unreachable, because a node that misses the
/// split would merge the two sides again.
fn reachable(cluster: &Cluster, named: Vec<Node>) -> Result<Vec<Node>, Fault> {
    let (nodes, missing) = node::all_of(cluster, named);
    let Some((member, reason)) = missing.first() else { return Ok(nodes) };
    let remedy = announced_address_advice(&nodes, member).unwrap_or_else(|| {
        format!("Start it, or, if it is gone for good: {}", node::removal(nodes[0].address(), &member.id))
    });
    Err(Fault::Unreachable(format!(
        "{} ({}) cannot be told which side it belongs to: {reason}. {remedy}",
        member.address,
        short(&member.id)
    )))
}

/// Describes the split, and returns whether to proceed. Asks for confirmation if standard input is a terminal.
fn announce(first: &[Node], second: &[Node]) -> Result<bool, Fault> {
    let jobs: u64 = first.iter().chain(second).map(|node| node.number("registered_jobs")).sum();
    let mut stdout = io::stdout();
    writeln!(
        stdout,
        "{} and {} part. No job is lost, but a job that has replicas on both sides will be delivered on both.\n\
         The nodes hold {}, replicas included. To avoid double deliveries, stop producers and let workers empty the queues first.",
        counted(first.len(), "node", "nodes"),
        counted(second.len(), "other", "others"),
        counted(jobs, "job", "jobs"),
    )?;
    if !io::stdin().is_terminal() {
        return Ok(true);
    }
    write!(stdout, "Go on? (yes/no) ")?;
    stdout.flush()?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(answer.trim().eq_ignore_ascii_case("yes"))
}

/// Makes `side` forget `others`. Returns how many nodes of `side` do not yet know exactly their own side.
fn forget_other_side(side: &mut [Node], others: &mut [Node]) -> Result<usize, Fault> {
    let ids: Vec<String> = side.iter().map(|node| node.id.clone()).collect();
    let mut unsettled = 0;
    for node in side {
        node.refresh()?;
        for other in others.iter() {
            if node.members.iter().any(|member| member.id == other.id) {
                node.request(&["CLUSTER", "FORGET", &other.id])?;
            }
        }
        unsettled += usize::from(!node.agrees(&ids));
    }
    Ok(unsettled)
}
