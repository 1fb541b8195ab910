//! `check`: compares the nodes' views of each other, and reports every problem with its remedy.
//!
//! A *fault* is a problem that makes the check fail, and a *note* is only printed. (The type `Fault` is
//! something else: an error that ends the check early.) A *condition* is a problem that a node reports about
//! itself in INFO. `missing` lists the members that could not be reached, each with the reason.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use serde_json::json;

use super::health::{
    Condition, announced_address_advice, count_staying, replacement_advice, stranded_jobs_warning,
    too_few_stay_warning,
};
use super::node::{self, Member, Node, short};
use super::{Cluster, Exit, Fault};
use crate::types::counted;

/// The largest tolerated clock skew. With more, jobs are queued in the wrong order and expire early.
const CLOCKS_APART_MAX_MS: i64 = 1000;

/// How long a check waits for nodes that are counting their replicas.
const COUNTING_TIMEOUT: Duration = Duration::from_secs(3);

/// Compares the views of all nodes that can be found from one.
pub(super) fn check(cluster: &Cluster, address: Option<&String>) -> Result<Exit, Fault> {
    let (mut nodes, missing) = node::all(cluster, cluster.node(address)?);
    if !missing.is_empty() {
        // Waiting for a frozen node takes seconds, during which the others begin to report it.
        nodes.iter_mut().try_for_each(Node::refresh)?;
    }
    let mut faults = find_faults(&mut nodes, &missing)?;
    let schedules = super::trouble::refused_schedules(&mut nodes[0])?;
    let mut unfinished = Vec::from_iter(nodes.iter().flat_map(handshakes));
    // A member keeps trying a seed that has been retired, which is no fault. A lone node has failed to join.
    if nodes.len() == 1 {
        faults.append(&mut unfinished);
    }
    let mut stdout = io::stdout().lock();
    let noted = nodes.iter().flat_map(Node::conditions).filter(Condition::is_note).map(|found| found.text());
    let notes = versions(&nodes).into_iter().chain(translated(&nodes)).chain(some_full(&nodes)).chain(noted);
    // A node that is alone has nowhere to drain to.
    let notes = notes.chain(nodes.iter().filter(|_| nodes.len() > 1).filter_map(Node::unreplicated_note));
    let notes = notes.chain(super::zones::notes(&nodes)).chain(unfinished);
    let notes = notes.chain(nodes.iter().filter_map(Node::leaving_note)).chain(schedules);
    if cluster.json {
        let leaving = nodes.iter().filter(|node| node.is_leaving());
        let found = json!({
            "well": faults.is_empty(),
            "nodes": nodes.len() + missing.len(),
            "faults": faults,
            "leaving": leaving.map(|node| node.id.clone()).collect::<Vec<_>>(),
            "note": versions(&nodes),
            "notes": notes.collect::<Vec<_>>(),
            "conditions": nodes.iter().flat_map(Node::conditions).map(|found| found.json()).collect::<Vec<_>>(),
            "under_replicated_jobs": nodes.iter().map(Node::under_replicated_jobs).sum::<u64>(),
            "unreplicated_jobs": nodes.iter().map(Node::unreplicated_jobs).sum::<u64>(),
        });
        writeln!(stdout, "{found}")?;
        return Ok(if faults.is_empty() { Exit::Success } else { Exit::Refused });
    }
    notes.into_iter().try_for_each(|note| writeln!(stdout, "Note: {note}"))?;
    faults.iter().try_for_each(|fault| writeln!(stdout, "Wrong: {fault}"))?;
    if faults.is_empty() {
        match count_staying(&nodes) {
            0 | 1 => writeln!(stdout, "All is well: the node is alone.")?,
            nodes => writeln!(
                stdout,
                "All is well: {nodes} nodes that know each other, all links up, clocks together."
            )?,
        }
        return Ok(Exit::Success);
    }
    let faults = counted(faults.len(), "fault", "faults");
    let nodes = counted(nodes.len() + missing.len(), "node", "nodes");
    writeln!(stdout, "{faults} found at {nodes}.")?;
    Ok(Exit::Refused)
}

/// Returns the text of each fault, with its remedy.
fn find_faults(nodes: &mut [Node], missing: &[(Member, String)]) -> Result<Vec<String>, Fault> {
    await_replica_counts(nodes)?;
    let mut faults =
        Vec::from_iter(missing.iter().map(|(member, reason)| unreachable(nodes, member, reason)));
    faults.extend(stranded_jobs_warning(nodes, missing));
    faults.extend(too_few_stay_warning(nodes));
    nodes.iter().for_each(|node| views(node, nodes, &mut faults));
    // Absent nodes are listed above, once each.
    let conditions = nodes
        .iter()
        .flat_map(Node::conditions)
        .filter(|found| !found.is_about_absent_peer() && !found.is_note());
    faults.extend(conditions.map(|found| found.text()));
    faults.extend(nodes.iter().filter(|node| node.is_counting_replicas() && node.under_replicated_jobs() == 0).map(|node| {
        format!("{} is still counting its replicas after a node has come or gone. Use disque --cluster wait", node.name())
    }));
    faults.extend(nodes.iter().filter_map(refused));
    faults.extend(nodes.iter().filter_map(unmet_seeds));
    faults.extend(nodes.iter().filter(|node| !node.reports_health()).filter_map(disk_trouble));
    faults.extend(too_many_full(nodes));
    clocks(nodes, &mut faults)?;
    Ok(faults)
}

/// Gives the nodes a moment to finish counting their replicas, so that a check just after a restart can be clean.
fn await_replica_counts(nodes: &mut [Node]) -> Result<(), Fault> {
    let deadline = Instant::now() + COUNTING_TIMEOUT;
    for node in nodes {
        while node.is_counting_replicas() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(50));
            node.refresh()?;
        }
    }
    Ok(())
}

fn unreachable(nodes: &[Node], member: &Member, reason: &str) -> String {
    let id = short(&member.id);
    let fault = match replacement_advice(nodes, member) {
        Some(advice) => format!("{id} cannot be reached: another node has its address. {advice}"),
        None => format!("{} ({id}) cannot be reached: {reason}", member.address),
    };
    let remedy = announced_address_advice(nodes, member).unwrap_or_else(|| {
        let removal = node::removal(nodes[0].address(), &member.id);
        format!("Start it with its directory, or, if it is gone for good: {removal}")
    });
    format!("{fault}. {remedy}")
}

/// Adds to `faults` each problem in the view that `node` has of the other nodes.
fn views(node: &Node, nodes: &[Node], faults: &mut Vec<String>) {
    for other in nodes.iter().filter(|other| other.id != node.id) {
        let Some(row) = node.members.iter().find(|row| row.id == other.id) else {
            faults.push(format!(
                "{} does not know {}. On the first: {}",
                node.name(),
                other.name(),
                other.meet_command().map_or_else(|fault| fault.to_string(), |words| words.join(" "))
            ));
            continue;
        };
        if let Some(flag) = row.flags.iter().find(|flag| flag.starts_with("fail")) {
            faults.push(format!(
                "{} says {flag} about {}, which answers here. Is the network between them open, also for the port \
                 for nodes ({})?",
                node.name(),
                other.name(),
                match other.bus_port() {
                    0 => "10000 above the port".to_string(),
                    port => port.to_string(),
                }
            ));
        } else if !row.connected && !row.has("handshake") {
            faults.push(format!(
                "{} has no link to {}. If this lasts, look at the network, and at the log of both",
                node.name(),
                other.name()
            ));
        }
    }
}

/// Describes each unfinished handshake.
fn handshakes(node: &Node) -> impl Iterator<Item = String> {
    node.members.iter().filter(|row| row.has("handshake")).map(|row| {
        let remedy = "If this lasts, nothing answers there on the port for nodes. Take a retired node out of cluster-seeds";
        format!("{} has an unfinished handshake with {}. {remedy}", node.name(), row.address)
    })
}

/// Reports a node that the others do not accept as a member.
fn refused(node: &Node) -> Option<String> {
    (node.field("cluster_state") == Some("fail")).then(|| {
        format!(
            "{} takes no jobs, since no other node accepts it as a member. There are 64 nodes already, the others were \
             told to forget it, or they cannot reach its port for nodes ({})",
            node.name(),
            node.bus_port()
        )
    })
}

/// Reports a node older than 0.6 that returns MISCONF. Later versions report this as a health condition.
fn disk_trouble(node: &Node) -> Option<String> {
    let (why, remedy) = if node.field("aof_last_write_status") == Some("err") {
        ("it cannot write its AOF", "Its log says why")
    } else if node.number("aof_disk_low") == 1 {
        ("its disk is nearly full", "Free some space, or add workers")
    } else {
        return None;
    };
    Some(format!("{} takes no jobs, since {why}. {remedy}", node.name()))
}

/// Whether the node has a `maxmemory` and uses about 75% of it or more, at which point it takes no replicas.
fn is_full(node: &Node) -> bool {
    let limit = node.number("maxmemory");
    limit > 0 && limit <= node.number("used_memory") / 3 * 4
}

/// Reports the nodes older than 0.6 that are too full to take replicas, unless all nodes are.
fn some_full(nodes: &[Node]) -> impl Iterator<Item = String> {
    nodes.iter().filter(|node| !node.reports_health() && is_full(node) && !nodes.iter().all(is_full)).map(
        |node| {
            format!(
                "{} uses over 75% of maxmemory and takes no replicas, so new jobs may get fewer",
                node.name()
            )
        },
    )
}

/// Reports a cluster in which fewer than two nodes take replicas, so that some nodes cannot replicate new jobs.
fn too_many_full(nodes: &[Node]) -> Option<String> {
    let full = nodes.iter().filter(|node| !node.is_leaving() && is_full(node)).count();
    let which = match count_staying(nodes) - full {
        0 if full > 1 => "every node",
        1 if full > 0 => "every node but one",
        _ => return None,
    };
    Some(format!(
        "{which} uses over 75% of maxmemory and takes no replicas, so ADDJOB returns NOREPL. Add workers or \
         nodes, or raise maxmemory"
    ))
}

/// Reports a new node whose jobs lack replicas, or are refused, until more of its seeds answer.
fn unmet_seeds(node: &Node) -> Option<String> {
    let unmet = node.number("cluster_unmet_seeds");
    (unmet > 0).then(|| {
        let nodes = counted(unmet, "node", "nodes");
        format!("{} has not met {nodes} of its cluster-seeds. Start them, or correct the names", node.name())
    })
}

/// Suggests the settings for NAT if a node sees members connect from translated addresses.
fn translated(nodes: &[Node]) -> Option<String> {
    let node = nodes.iter().find(|node| node.number("cluster_translated_nodes") > 0)?;
    Some(format!(
        "{} hears {} from other addresses than they are known by, as behind a translation of addresses. Set \
         cluster-announce-ip at each node, or list in cluster-seeds the addresses that their links come from",
        node.name(),
        counted(node.number("cluster_translated_nodes"), "node", "nodes")
    ))
}

/// Adds a fault for each node whose clock differs too much from the first node's, beyond the margins of
/// error.
fn clocks(nodes: &mut [Node], faults: &mut Vec<String>) -> Result<(), Fault> {
    let mut first: Option<(String, i64, i64)> = None;
    for node in nodes {
        let (ahead, margin) = node.clock_ahead()?;
        let (name, base_ahead, base_margin) = first.get_or_insert_with(|| (node.name(), ahead, margin));
        let apart = (ahead - *base_ahead).abs() - margin - *base_margin;
        if apart > CLOCKS_APART_MAX_MS {
            faults.push(format!(
                "the clocks of {name} and {} are {apart} ms apart at least. Let both follow a time server (NTP), and restart a node that started with a wrong clock",
                node.name()
            ));
        }
    }
    Ok(())
}

/// Returns a note if the nodes run different versions.
fn versions(nodes: &[Node]) -> Option<String> {
    let mut versions: BTreeMap<&str, usize> = BTreeMap::new();
    for node in nodes {
        *versions.entry(node.field("disque_version").unwrap_or("unknown")).or_default() += 1;
    }
    let mut versions = Vec::from_iter(versions);
    versions
        .sort_by_key(|(version, _)| Vec::from_iter(version.split('.').map(|part| part.parse::<u32>().ok())));
    let shown: Vec<_> =
        versions.iter().map(|(version, n)| format!("{version} ({})", counted(*n, "node", "nodes"))).collect();
    (shown.len() > 1).then(|| format!("several versions: {}; finish the upgrade", shown.join(", ")))
}
