//! `wait`: blocks until one more node can be stopped or replaced without risk to jobs.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use super::health::{
    Condition, count_staying, has_unverified_nodes, stranded_jobs_warning, too_few_stay_warning,
};
use super::node::{self, Member, Node, short};
use super::progress::{self, Progress};
use super::{Cluster, Exit, Fault};
use crate::types::counted;
use crate::types::limits::{DEFAULT_REPLICATE_MAX, TIME_TO_CONFIRM};

/// The cluster must look safe for this long. A node that has just returned may not have said yet which replicas it has lost,
/// and a job that has just been created is not reported yet.
const STEADY_FOR: Duration = Duration::from_secs(1);
const _: () = assert!(STEADY_FOR.as_millis() > TIME_TO_CONFIRM.0 as u128);
/// An empty node that has replaced a member looks like a single server until a member connects to it, which takes up to five
/// seconds.
const CONTACT_TIME: Duration = Duration::from_secs(7);

/// Waits, without limit unless one is given, until all members are linked and can store jobs, and every job has its replicas.
pub(super) fn wait(cluster: &Cluster, address: Option<&String>) -> Result<Exit, Fault> {
    let (mut safe_since, mut nodes, mut missing) = (None, Vec::new(), Vec::new());
    progress::wait(cluster.wait_timeout, || {
        let obstacle = match cluster.node(address) {
            Ok(first) => {
                (nodes, missing) = node::all(cluster, first);
                replacement_obstacle(cluster, &nodes).or_else(|| obstacle(&nodes, &missing))
            }
            // A script may have started that node a moment ago.
            Err(Fault::Unreachable(text)) => Some(text.lines().next().unwrap_or_default().to_owned()),
            Err(Fault::Refused(text)) if text.contains("LOADING") => Some(text),
            Err(fault) => return Err(fault),
        };
        if let Some(text) = obstacle {
            safe_since = None;
            return Ok(Progress::Waiting(text));
        }
        let is_steady = safe_since.get_or_insert_with(Instant::now).elapsed() >= STEADY_FOR;
        Ok(if is_steady {
            Progress::Done
        } else {
            Progress::Waiting("Making sure that nothing changes".to_owned())
        })
    })?;
    let mut stdout = io::stdout();
    let mut caveats = caveats(&nodes);
    caveats.extend(stranded_jobs_warning(&nodes, &missing));
    if !missing.is_empty() {
        let down = counted(missing.len(), "member is", "members are");
        writeln!(
            stdout,
            "Note: {down} down. Jobs that were added there with a single replica are not counted"
        )?;
    }
    nodes.iter().filter_map(Node::leaving_note).try_for_each(|note| writeln!(stdout, "Note: {note}"))?;
    caveats.iter().try_for_each(|caveat| writeln!(stdout, "Note: {caveat}"))?;
    let conclusion = if caveats.is_empty() { " One node can be taken away." } else { "" };
    writeln!(
        stdout,
        "{} up, and every job has its replicas.{conclusion}",
        counted(count_staying(&nodes), "node is", "nodes are")
    )?;
    Ok(Exit::Success)
}

/// Returns the reasons why stopping a node may do harm, although waiting longer would not change them.
fn caveats(nodes: &[Node]) -> Vec<String> {
    let about_node = |node: &Node| {
        if !node.reports_health() {
            Some(format!(
                "{} is older than 0.6 and cannot say whether its own jobs have their replicas",
                node.name()
            ))
        } else if !node.counts_unreplicated_jobs() {
            Some(format!(
                "{} is older than 0.7 and cannot say whether some jobs exist only there",
                node.name()
            ))
        } else {
            // A single node has nowhere to drain to.
            node.unreplicated_note().filter(|_| nodes.len() > 1)
        }
    };
    let too_few = match count_staying(nodes) {
        1 => Some("only one node stays, so no job has a second replica. Do not take that node away"),
        2 => Some(
            "while one of two nodes is away, the other refuses new jobs, unless default-replicate-min is 1",
        ),
        _ => None,
    };
    nodes.iter().filter_map(about_node).chain(too_few.map(str::to_owned)).collect()
}

/// Returns the reason why it is not yet safe to stop a node, if there is one.
fn obstacle(nodes: &[Node], missing: &[(Member, String)]) -> Option<String> {
    if let Some((member, reason)) = missing.iter().find(|(member, _)| !is_written_off(member, nodes)) {
        return Some(format!("{} ({}) cannot be reached: {reason}", member.address, short(&member.id)));
    }
    if let [only] = nodes
        && !stays_alone(only)
    {
        return Some(format!("{} is alone", only.name()));
    }
    if let Some(warning) = too_few_stay_warning(nodes) {
        return Some(warning);
    }
    for node in nodes {
        if node.number("loading") == 1 {
            return Some(format!("{} is loading its AOF", node.name()));
        }
        let is_linked = |other: &Node| {
            other.id == node.id
                || node.others().any(|row| row.id == other.id && row.connected && !row.is_failing())
        };
        if let Some(other) = nodes.iter().find(|other| !is_linked(other)) {
            return Some(format!("{} has no link to {} yet", node.name(), other.name()));
        }
        if let Some(condition) = node.conditions().find(Condition::keeps_node_from_storing) {
            return Some(condition.text());
        }
        if node.field("cluster_state") == Some("fail") {
            return Some(format!("no other node accepts {} as a member", node.name()));
        }
    }
    replica_obstacle(nodes, missing)
}

/// Whether a node is a single server, rather than one that has yet to join its cluster.
fn stays_alone(node: &Node) -> bool {
    node.others().next().is_none()
        && node.field("cluster_unmet_seeds") == Some("0")
        && node.number("uptime_in_seconds") >= CONTACT_TIME.as_secs()
        && !node.conditions().any(|condition| condition.is_not_joined())
}

/// Returns the advice of a node that has found a non-member at the address of a member, unless that one is meant to stay alone.
fn replacement_obstacle(cluster: &Cluster, nodes: &[Node]) -> Option<String> {
    nodes.iter().find_map(|node| {
        let must_join = |address: &str| match super::parse(address).and_then(|at| cluster.open_from(node, at))
        {
            Ok(new) => new.is_bootstrapping() || new.conditions().any(|found| found.is_not_joined()),
            // It may be restarting, so it counts like a member that is down.
            Err(_) => count_staying(nodes) < DEFAULT_REPLICATE_MAX.into(),
        };
        node.conditions().find(|found| found.replacements().any(must_join)).map(|found| found.text())
    })
}

/// Returns the reason why the jobs are not known to have their replicas, if there is one.
fn replica_obstacle(nodes: &[Node], missing: &[(Member, String)]) -> Option<String> {
    let jobs: u64 = nodes.iter().map(Node::under_replicated_jobs).sum();
    if jobs > 0 {
        let shortage = format!("{} too few replicas", counted(jobs, "job has", "jobs have"));
        let causes = nodes.iter().filter_map(Node::leaving_note);
        return Some(Vec::from_iter([shortage].into_iter().chain(causes)).join(". "));
    }
    if let Some(node) = nodes.iter().find(|node| node.is_counting_replicas()) {
        return Some(format!("{} is counting its replicas", node.name()));
    }
    if has_unverified_nodes(nodes) {
        let otherwise = || "not all members have reported on their jobs since a node was lost".to_owned();
        return Some(stranded_jobs_warning(nodes, missing).unwrap_or_else(otherwise));
    }
    let node = nodes.iter().find(|node| node.is_bootstrapping())?;
    Some(format!("{} waits for its replicas", node.name()))
}

/// Whether the cluster has stopped counting on a member that cannot be reached, and has enough nodes without it.
fn is_written_off(member: &Member, nodes: &[Node]) -> bool {
    let rows = || nodes.iter().flat_map(Node::others).filter(|row| row.id == member.id);
    // Enough nodes remain if they can hold the default number of replicas. A member without an address does
    // not count in any case.
    rows().all(Member::is_failing)
        && (count_staying(nodes) >= DEFAULT_REPLICATE_MAX.into() || rows().all(|row| row.has("noaddr")))
}
