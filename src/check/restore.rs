//! `disque-check-aof --restore`: creates the data directory of a node from its backup.
//!
//! With `--separate`, the restored cluster keeps the node IDs, because jobs name their holders by ID. It
//! cannot reach the original cluster: its node table has no addresses, and its cluster name is exclusive
//! (`bus/cluster_mark.rs`).

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, chown};
use std::path::Path;

use super::extend::extend_ttls;
use super::manifest::Role;
use super::unfinished::Unfinished;
use super::verify::{Backup, own_id};
use super::{Terminal, VALID, path_text, print_line};
use crate::aof::{FileLayer as _, Names};
use crate::bus::{EXCLUSIVE_NAME_PREFIX, NodeFlags, NodesConf, cluster_name_file, restored_file};
use crate::disk::OsFiles;
use crate::types::{UnixMillis, counted};

/// The directory inside the target in which the files are prepared.
const STAGING: &str = "restore.tmp";

/// How the restored node is to differ from its backup.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Changes {
    /// The name of the new, separate cluster that the node is to belong to.
    pub(super) separate: Option<String>,
    /// The time since the backup does not count against the limits of its jobs.
    pub(super) extends_ttl: bool,
}

/// Verifies a backup and restores it into `to`.
pub(super) fn restore(
    from: &Path,
    to: &Path,
    changes: &Changes,
    terminal: &mut Terminal<'_>,
) -> io::Result<u8> {
    let backup = Backup::open(from, terminal)?;
    let name_file = path_text(&cluster_name_file(Path::new(&backup.nodes_name)));
    let cluster_name = changes.separate.as_ref().map(|name| format!("{EXCLUSIVE_NAME_PREFIX}{name}"));
    if cluster_name.is_some()
        && fs::read_to_string(from.join(&name_file)).ok().as_deref().map(str::trim) == cluster_name.as_deref()
    {
        return Err(io::Error::other(
            "the backup is of a cluster with this name; choose another one for --separate",
        ));
    }
    super::files::create_dir_durably(to, 0o777)?;
    check_unused(from, to, &backup, &name_file)?;
    let staging = to.join(STAGING);
    // An interrupted restore may have left it.
    let _ = fs::remove_dir_all(&staging);
    let now = super::files::now();
    let age = now.since(backup.manifest.created);
    prepare(from, &staging, &backup, cluster_name.as_deref(), changes.extends_ttl.then_some(now))
        .inspect_err(|_| _ = fs::remove_dir_all(&staging))?;
    install(&staging, to, &backup.nodes_name)?;
    print_line(terminal, &advice(&backup, to, cluster_name.as_deref()))?;
    let expired = counted(backup.expired_jobs, "job", "jobs");
    if changes.extends_ttl {
        print_line(
            terminal,
            &format!(
                "All TTLs are extended by {} s, which saves {expired} from expiring at once.",
                age.0 / 1000
            ),
        )?;
    } else if backup.expired_jobs > 0 {
        let remedy = format!("To keep them, empty {} and restore again with --extend-ttl", path_text(to));
        print_line(
            terminal,
            &format!(
                "WARNING: {expired} will expire when the node starts, since their TTL has ended. {remedy}."
            ),
        )?;
    }
    Ok(VALID)
}

/// Creates the directory `staging` with the files of the restored node. `extend_until` is the end of the time in the
/// backup, if that is not to count.
fn prepare(
    from: &Path,
    staging: &Path,
    backup: &Backup,
    cluster_name: Option<&str>,
    extend_until: Option<UnixMillis>,
) -> io::Result<()> {
    fs::create_dir(staging)?;
    let mut copies = Unfinished::default();
    for entry in &backup.manifest.files {
        copies.copy(&File::open(from.join(&entry.name))?, u64::MAX, &staging.join(&entry.name))?;
        entry.check(staging).map_err(io::Error::other)?;
    }
    copies.keep();
    write(&staging.join(Names::new(&backup.manifest.aof_name).live_mark()), "")?;
    let nodes_path = staging.join(&backup.nodes_name);
    if let Some(name) = cluster_name {
        backup
            .nodes
            .iter()
            .try_for_each(|nodes| write(&nodes_path, &without_addresses(nodes).to_string()))?;
        write(&cluster_name_file(&nodes_path), &format!("{name}\n"))?;
    } else if backup.nodes.as_ref().is_some_and(|nodes| nodes.nodes.len() > 1) {
        // Marks the node as restored from a backup, until its cluster has accepted it.
        write(&restored_file(&nodes_path), "")?;
    }
    let Some(now) = extend_until else { return Ok(()) };
    extend_ttls(staging, &backup.manifest.aof_name, now.since(backup.manifest.created), now)
}

/// Refuses a directory that holds the data of a node. An ACL file that equals the backup's may be there.
fn check_unused(from: &Path, to: &Path, backup: &Backup, name_file: &str) -> io::Result<()> {
    let listed = OsFiles::new(to)?.list()?;
    let mut used = Names::new(&backup.manifest.aof_name).all(&listed);
    let is_same = |name: &str| fs::read(from.join(name)).ok() == fs::read(to.join(name)).ok();
    // The name of the ACL file, unless the target already has the same file.
    let acl = backup.manifest.file(Role::Acl).filter(|name| !is_same(name));
    used.extend(
        listed
            .into_iter()
            .filter(|name| *name == backup.nodes_name || name == name_file || acl == Some(name)),
    );
    match used.first() {
        Some(name) => Err(io::Error::other(format!(
            "{} already has {name}; restore into an empty directory",
            path_text(to)
        ))),
        None => Ok(()),
    }
}

/// Returns the node table without any address, so that the node cannot contact the original cluster.
fn without_addresses(nodes: &NodesConf) -> NodesConf {
    let mut nodes = nodes.clone();
    for line in &mut nodes.nodes {
        (line.ip, line.port, line.bus_port) = (None, 0, None);
        line.flags.set(NodeFlags::NOADDR, !line.flags.has(NodeFlags::MYSELF));
    }
    nodes
}

/// Replaces a file with one that only its owner can read, and syncs it.
fn write(path: &Path, text: &str) -> io::Result<()> {
    let _ = fs::remove_file(path);
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

/// Moves the prepared files into place. The node table goes last, because without the other files the node
/// could join the original cluster.
fn install(staging: &Path, to: &Path, nodes_name: &str) -> io::Result<()> {
    let owner = fs::metadata(to)?;
    let mut names = OsFiles::new(staging)?.list()?;
    names.sort_by_key(|name| name == nodes_name);
    for name in names {
        // Lets root restore into the directory of the server's user. Other users cannot change the owner, and
        // need not.
        let _ = chown(staging.join(&name), Some(owner.uid()), Some(owner.gid()));
        fs::rename(staging.join(&name), to.join(&name))?;
        crate::disk::sync_directory(&File::open(to)?)?;
    }
    fs::remove_dir(staging)
}

/// Returns the closing message, which says how to start the restored node.
fn advice(backup: &Backup, to: &Path, cluster_name: Option<&str>) -> String {
    let word = |text: &str| crate::types::quoting::shell_word(text.as_bytes()).into_owned();
    let mut options = format!("--dir {} --appendonly yes", word(&path_text(to)));
    if backup.manifest.aof_name != "disque.aof" {
        options += &format!(" --appendfilename {}", word(&backup.manifest.aof_name));
    }
    if backup.nodes_name != "nodes.conf" {
        options += &format!(" --cluster-config-file {}", word(&backup.nodes_name));
    }
    let acl = backup.manifest.file(Role::Acl);
    options.extend(acl.map(|name| format!(" --aclfile {}", word(name))));
    let Some(nodes) = &backup.nodes else {
        return format!(
            "Restored the jobs. Start the node with: {options}\nWARNING: the backup has no node table, so the node gets a \
             new ID, and has no policies, pauses, schedules, bindings or users."
        );
    };
    let mut notes = vec![match cluster_name {
        Some(name) => format!(
            "It belongs to the separate cluster {name}. Restore the other nodes with the same name, and connect them with \
             cluster-seeds or disque --cluster create before you start workers."
        ),
        None => {
            "It rejoins its cluster, so the original node must be stopped. At a new address, running members need a CLUSTER MEET \
             with it. For a copy, use --separate NAME."
                .to_owned()
        }
    }];
    if acl.is_none() && nodes.policies.iter().any(|row| row.is_of_user() && row.stamp.is_none()) {
        notes.push(
            "The node had an aclfile, which the backup lacks. Start it with that file or with none: an empty one deletes its users.".to_owned(),
        );
    }
    format!("Restored node {}. Start it with: {options}\n{}", own_id(nodes), notes.join("\n"))
}
