//! `drain` and `remove`: moves a node's jobs to the other nodes, and makes them forget it.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use super::health::{announced_address_advice, stranded_jobs_warning};
use super::node::{self, Member, Node, short};
use super::progress::{Progress, wait};
use super::{Cluster, Exit, Fault};
use crate::types::counted;

/// A node ID is 40 hexadecimal digits.
const ID_LEN: usize = 40;
/// How long an empty node may still receive jobs that other nodes sent before they learned that it is leaving.
const IN_TRANSIT: Duration = Duration::from_millis(300);

/// Marks a node as leaving, and waits until it holds no jobs. There is no timeout unless `--wait` sets one.
pub(super) fn drain(cluster: &Cluster, address: Option<&String>) -> Result<Exit, Fault> {
    let mut node = cluster.node(address)?;
    if node.others().next().is_none() {
        let text = "is alone: its jobs have nowhere to go. Add a node first (--cluster add)";
        return Err(Fault::Refused(format!("{} {text}", node.name())));
    }
    let again = super::hint::action("drain", node.address());
    drain_node(cluster, &mut node, &again)?;
    let undo = node.command_to_stay();
    writeln!(io::stdout(), "Note: the node keeps leaving, also after a restart. To use it again: {undo}")?;
    writeln!(io::stdout(), "{} holds no jobs. It can be stopped now.", node.name())?;
    let other = node.others().filter(|other| other.connected).find_map(Member::dial);
    let removal = node::removal(other.as_ref().unwrap_or(node.address()), &node.id);
    writeln!(io::stdout(), "So that the others forget it: {removal}")?;
    Ok(Exit::Success)
}

/// Drains a node if it can be reached, and makes all others forget it.
pub(super) fn remove(cluster: &Cluster, which: &str) -> Result<Exit, Fault> {
    let is_id = which.len() == ID_LEN && which.bytes().all(|byte| byte.is_ascii_hexdigit());
    // An ID says nothing about where to connect, so the connection options choose the first node.
    let first = cluster.node((!is_id).then(|| which.to_string()).as_ref()).map_err(|fault| match fault {
        Fault::Unreachable(text) if !is_id => Fault::Unreachable(format!(
            "{text}\nA node that is gone is removed by its ID, which --cluster check of another node tells"
        )),
        other => other,
    })?;
    let id = if is_id { which.to_ascii_lowercase() } else { first.id.clone() };
    let (mut nodes, missing) = node::all(cluster, first);
    let at = nodes.iter().position(|node| node.id == id);
    let is_missing = missing.iter().any(|(member, _)| member.id == id);
    if at.is_none() && !is_missing {
        return Err(Fault::Refused(format!("no node of the cluster of {} is {id}", nodes[0].address())));
    }
    // Every other member must be reachable to be sent FORGET, unless it has failed. Without that exception, two
    // failed nodes would block each other's removal. A suspicion counts as a failure, because without a
    // majority no node is ever marked as failed.
    let is_lost = |member: &Member| member.is_failing() || member.has("noaddr");
    if let Some((member, reason)) = missing.iter().find(|(member, _)| member.id != id && !is_lost(member)) {
        let remedy = announced_address_advice(&nodes, member)
            .unwrap_or_else(|| "Start it, or wait until it is marked as failed".to_owned());
        return Err(Fault::Unreachable(format!(
            "{} ({}) cannot be told to forget: {reason}. {remedy}",
            member.address,
            short(&member.id)
        )));
    }
    let gone = at.map(|at| nodes.swap_remove(at));
    if nodes.is_empty() {
        return Err(Fault::Refused(format!("{which} is alone: there is no other node to forget it")));
    }
    match gone {
        Some(mut gone) => {
            let again = super::hint::action("remove", gone.address());
            drain_node(cluster, &mut gone, &again)?;
            forget(cluster, &mut nodes, &id)?;
            let others = counted(nodes.len(), "node", "nodes");
            let left = gone.refresh().map_or(0, |()| held_jobs(&gone));
            if left > 0 {
                let (name, jobs) = (gone.name(), counted(left, "job", "jobs"));
                return Err(Fault::Refused(format!(
                    "{name} is forgotten by {others}, but got {jobs} meanwhile. The others deliver those with replicas. Let workers empty its queues before you stop it"
                )));
            }
            writeln!(io::stdout(), "{} is forgotten by {others}. Stop it now.", gone.name())?;
        }
        None => {
            let (member, reason) =
                missing.iter().find(|(member, _)| member.id == id).expect("it was not reached");
            make_sure_is_down(cluster, &mut nodes, member, reason)?;
            if let Some(warning) = stranded_jobs_warning(&nodes, &missing) {
                writeln!(io::stderr(), "Warning: {warning}")?;
            }
            forget(cluster, &mut nodes, &id)?;
            let others = counted(nodes.len(), "node", "nodes");
            writeln!(io::stdout(), "{} was down; {others} forgot it.", short(&id))?;
        }
    }
    Ok(Exit::Success)
}

/// Fails if a member that this program cannot use is running, since removing it would skip its drain. A member to which
/// a link is still open is watched until it answers or is suspected.
fn make_sure_is_down(
    cluster: &Cluster,
    nodes: &mut [Node],
    member: &Member,
    reason: &str,
) -> Result<(), Fault> {
    let name = format!("{} ({})", member.address, short(&member.id));
    let running = || {
        Fault::Refused(format!(
            "{name} is running, but cannot be drained from here: {reason}\n\
             Run --cluster drain with its own address and password, stop it, and then remove it"
        ))
    };
    let reopened = member.dial().map(|address| cluster.open_from(&nodes[0], address));
    if let Some(Err(Fault::Refused(_))) = reopened {
        return Err(running());
    }
    let row_at = |node: &Node| node.others().find(|row| row.id == member.id).cloned();
    let last_pong = |node: &Node| row_at(node).map(|row| row.pong_received);
    let before = Vec::from_iter(nodes.iter().map(last_pong));
    wait(cluster.wait_timeout, || {
        nodes.iter_mut().try_for_each(Node::refresh)?;
        if nodes.iter().zip(&before).any(|(node, before)| last_pong(node) > *before) {
            return Err(running());
        }
        Ok(match nodes.iter().filter_map(row_at).find(|row| row.connected && !row.is_failing()) {
            Some(_) => Progress::Waiting(format!("Making sure that {name} is down")),
            None => Progress::Done,
        })
    })
}

/// Makes a node move its jobs to the others, and waits until it holds none. `again` is the shell command to suggest for
/// resuming the wait.
fn drain_node(cluster: &Cluster, node: &mut Node, again: &str) -> Result<(), Fault> {
    node.change(&["CLUSTER", "LEAVING", "yes"])?;
    let name = node.name();
    let undo = node.command_to_stay();
    let result = wait_until_empty(cluster, node);
    let state = format!(
        "{name} is still leaving: it gives its jobs to the others and keeps no new ones.\nTo wait again: {again}\n\
         To take it back: {undo}"
    );
    result.map_err(|fault| match fault {
        Fault::Late(text) => Fault::Late(format!("{text}\n{state}")),
        Fault::Interrupted(text) => Fault::Interrupted(format!("{text}\n{state}")),
        other => other,
    })
}

/// Waits until the node has no jobs, and has received none in the `IN_TRANSIT` after that.
fn wait_until_empty(cluster: &Cluster, node: &mut Node) -> Result<(), Fault> {
    loop {
        let mut departure = Departure { fewest: u64::MAX, since: Instant::now() };
        wait(cluster.wait_timeout, || {
            node.refresh()?;
            Ok(departure.progress(node))
        })?;
        std::thread::sleep(IN_TRANSIT);
        node.refresh()?;
        if held_jobs(node) == 0 {
            return Ok(());
        }
    }
}

/// The progress of a drain: the lowest job count so far, and when it was reached.
struct Departure {
    fewest: u64,
    since: Instant,
}

impl Departure {
    /// After this long without progress, the status line explains what the node is waiting for.
    const STUCK: Duration = Duration::from_secs(2);

    fn progress(&mut self, node: &Node) -> Progress {
        let jobs = node.number("registered_jobs");
        if jobs == 0 {
            return Progress::Done;
        }
        if jobs < self.fewest {
            *self = Departure { fewest: jobs, since: Instant::now() };
        }
        let mut text = format!("{} is leaving and holds {}", node.address(), counted(jobs, "job", "jobs"));
        if self.since.elapsed() >= Departure::STUCK {
            text = format!("{text}. {}", obstacle(node, jobs));
        }
        Progress::Waiting(text)
    }
}

/// Counts the jobs that a node is responsible for. Jobs that producers still add through a leaving node only pass
/// through it, and are not counted.
fn held_jobs(node: &Node) -> u64 {
    node.number("jobs_active") + node.number("jobs_queued")
}

/// Explains why a leaving node still holds its last jobs.
fn obstacle(node: &Node, jobs: u64) -> String {
    let away = node.others().find(|member| !member.answers_pings());
    match away {
        _ if node.number("cluster_reachable_nodes") == 0 => {
            "It waits for another node that can be reached: start one, or add one".to_string()
        }
        Some(member) if node.number("jobs_acked") == jobs => format!(
            "They are done, which {} ({}) must hear: start it, or, if it is gone for good: {}",
            member.address,
            short(&member.id),
            node::removal(node.address(), &member.id)
        ),
        _ if node.number("jobs_wait_repl") == jobs => {
            "Their producers wait for replicas on other nodes".to_string()
        }
        _ if held_jobs(node) + node.number("jobs_wait_repl") + node.number("jobs_acked") == 0 => {
            "It runs a REPLAY (see REPLAY queue STATE), or the others are too short of memory for its results"
                .to_string()
        }
        _ if node.number("jobs_active") > 0 || node.number("jobs_queued") == 0 && away.is_some() => {
            "It waits for its workers or an absent node, unless the others are short of memory (disque --cluster info)"
                .to_string()
        }
        _ => "The others do not take them: look for short memory there (disque --cluster info)".to_string(),
    }
}

/// Sends CLUSTER FORGET repeatedly until no node lists `id`. One round is not enough: a node of an old version forgets
/// for only a minute, and may relearn the ID from a node that received FORGET later.
fn forget(cluster: &Cluster, nodes: &mut [Node], id: &str) -> Result<(), Fault> {
    wait(Some(cluster.wait_timeout_or_default()), || {
        let mut knowing = 0;
        for node in nodes.iter_mut() {
            node.refresh()?;
            if node.members.iter().any(|member| member.id == id) {
                node.change(&["CLUSTER", "FORGET", id])?;
                knowing += 1;
            }
        }
        Ok(match knowing {
            0 => Progress::Done,
            knowing => {
                let all = counted(nodes.len(), "node", "nodes");
                Progress::Waiting(format!("{knowing} of {all} knew it and had to be told"))
            }
        })
    })
}
