//! `disque-check-aof --verify`: checks that backups are intact, prints what they hold, and checks that they
//! cover their cluster.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use super::manifest::{Manifest, Role};
use super::{INVALID, Terminal, VALID, files, path_text, print_line, repair_advice};
use crate::bus::NodesConf;
use crate::types::{NodeId, PolicyRow, counted};

/// A backup that was verified.
pub(super) struct Backup {
    pub(super) manifest: Manifest,
    pub(super) nodes_name: String,
    /// `None` if the backup was made without the node table.
    pub(super) nodes: Option<NodesConf>,
    /// The unfinished jobs whose TTL has ended since the backup was made.
    pub(super) expired_jobs: u64,
}

impl Backup {
    /// Verifies the backup in a directory and prints what it holds.
    pub(super) fn open(dir: &Path, terminal: &mut Terminal<'_>) -> io::Result<Backup> {
        let manifest = Manifest::read(dir).map_err(io::Error::other)?;
        manifest.files.iter().try_for_each(|entry| entry.check(dir)).map_err(io::Error::other)?;
        let nodes_name = manifest.file(Role::Nodes).unwrap_or("nodes.conf").to_owned();
        let nodes = manifest.file(Role::Nodes).map(|name| read_nodes(&dir.join(name))).transpose()?;
        let age = files::now().since(manifest.created).0 / 1000;
        print_line(terminal, &format!("{}: made {age} s ago", path_text(dir)))?;
        nodes.iter().try_for_each(|nodes| print_line(terminal, &summary(nodes)))?;
        let expired_jobs = match files::read_with_segments(&dir.join(&manifest.aof_name), terminal)? {
            Some(report) if report.is_valid() => {
                print_line(terminal, &report.summary().join("\n"))?;
                report.jobs.expiring_between(manifest.created, report.now)
            }
            Some(report) if report.error.is_none() => {
                let advice = repair_advice(&dir.join(&manifest.aof_name));
                return Err(io::Error::other(format!("{}\n{advice}", report.text())));
            }
            Some(report) => return Err(io::Error::other(report.text())),
            None => return Err(io::Error::other(format!("{} has no append-only file", path_text(dir)))),
        };
        Ok(Backup { manifest, nodes_name, nodes, expired_jobs })
    }
}

/// Returns the ID of the node that has written a node table.
pub(super) fn own_id(nodes: &NodesConf) -> NodeId {
    nodes.myself().expect("a node table that was parsed names its owner").id
}

pub(super) fn read_nodes(path: &Path) -> io::Result<NodesConf> {
    NodesConf::parse(&std::fs::read(path)?)
        .map_err(|error| io::Error::other(format!("{}: {error}", path_text(path))))
}

/// Summarizes a node table in one line.
pub(super) fn summary(nodes: &NodesConf) -> String {
    // The rows also hold pauses, schedules, bindings, users and purges. A row without a value is deleted.
    let rows = || nodes.policies.iter().filter(|row| row.value.is_some());
    let count = |is: fn(&PolicyRow) -> bool| rows().filter(|row| is(row)).count();
    let is_policy = |row: &PolicyRow| {
        !["pause", "cron", "bind/", "bound-by-writer/", "acl-user", "purged"]
            .iter()
            .any(|other| row.field.starts_with(other.as_bytes()))
    };
    format!(
        "node {} of a cluster of {}: {}, {}, {}, {}, {}",
        nodes.myself().map_or(String::new(), |myself| myself.id.to_string()),
        nodes.nodes.len(),
        counted(count(is_policy), "policy field", "policy fields"),
        counted(
            count(|row| *row.field == *b"pause" && row.value.as_deref() != Some(b"none")),
            "pause",
            "pauses"
        ),
        counted(count(|row| *row.field == *b"cron"), "schedule", "schedules"),
        counted(count(|row| row.field.starts_with(b"bind/")), "binding", "bindings"),
        counted(count(|row| row.is_of_user() && row.stamp.is_some()), "user", "users"),
    )
}

/// Verifies each backup. Several backups must also be those of one cluster, each node once.
pub(super) fn verify(dirs: &[PathBuf], terminal: &mut Terminal<'_>) -> io::Result<u8> {
    let (mut backups, mut problems) = (Vec::new(), Vec::new());
    for dir in dirs {
        match Backup::open(dir, terminal) {
            Ok(Backup { nodes: Some(nodes), .. }) => backups.push(nodes),
            Ok(_) => {
                problems.push(format!("{} is incomplete: it was made without the node table", path_text(dir)))
            }
            Err(error) => problems.push(error.to_string()),
        }
    }
    if dirs.len() > 1 && problems.is_empty() {
        problems = gaps(&backups);
    }
    for problem in &problems {
        print_line(terminal, &format!("ERROR: {problem}"))?;
    }
    print_line(terminal, if problems.is_empty() { "Backup is valid" } else { "Backup is not valid" })?;
    Ok(if problems.is_empty() { VALID } else { INVALID })
}

/// Lists the reasons why the backups with these node tables do not cover exactly one cluster.
fn gaps(backups: &[NodesConf]) -> Vec<String> {
    let members = |backup: &NodesConf| backup.nodes.iter().map(|line| line.id).collect::<BTreeSet<_>>();
    let first = members(&backups[0]);
    let all: BTreeSet<NodeId> = backups.iter().flat_map(members).collect();
    let problem = |id: NodeId| match backups.iter().filter(|backup| own_id(backup) == id).count() {
        0 => Some(format!("node {id} is a member, but its backup is not among these")),
        1 if first.contains(&id) => None,
        1 => Some(format!("node {id} is not in the cluster of node {}", own_id(&backups[0]))),
        count => Some(format!("node {id} has {count} backups among these")),
    };
    all.into_iter().filter_map(problem).collect()
}
