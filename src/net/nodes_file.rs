//! `nodes.conf` on disk: read at start, locked while the server runs, replaced durably when the table changes.
//!
//! Changed policies are appended instead, and synced once per turn, before any reply leaves. The file is replaced when they
//! outgrow the table.

use std::fmt;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use super::client::Closing;
use super::durable;
use super::server::Server;
use crate::bus::{CHANGES_FOLLOW, NodesConf, NodesConfError, change_lines, cluster_name_file};
use crate::config::{Configuration, Setting};
use crate::engine::Engine;
use crate::types::{Millis, PolicyRow, UnixMillis, text};

/// How long after a failure the file is written again.
const RETRY: Millis = Millis(1000);
/// So many bytes of changes may follow a table, however small it is.
const MIN_CHANGES: u64 = 256 << 10;

/// How many ordinary requests or messages a change of a policy or user counts as in the budget of a turn.
pub(super) const CHANGE_COST: usize = 8;

/// The node table's file. Exactly one process has it at a time.
#[derive(Debug)]
pub(crate) struct NodesFile {
    path: PathBuf,
    /// Holds the lock; the file is replaced together with it.
    locked: File,
    /// It lacks something, and is written again then.
    retry_at: Option<UnixMillis>,
    /// The length of the table, and of the file with its changes.
    table_len: u64,
    len: u64,
    /// While changes are not synced, the slots of the clients whose replies depend on them.
    unsynced: Option<Vec<u32>>,
    /// How often something was stored, which tells that a request was expensive.
    pub(super) stores: usize,
}

/// Why the node table could not be taken.
#[derive(Debug)]
pub enum NodesFileError {
    /// Another process holds it.
    InUse(PathBuf),
    /// It cannot be read or written.
    Io(PathBuf, io::Error),
    /// It holds something else.
    Corrupted(PathBuf, NodesConfError),
}

impl fmt::Display for NodesFileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NodesFileError::InUse(path) => write!(
                f,
                "the cluster configuration file {} is already used by a different node; \
                 give each node its own directory with --dir, or its own file with --cluster-config-file",
                path.display()
            ),
            NodesFileError::Io(path, error) => write!(
                f,
                "the cluster configuration file {}: {error}; the node keeps its identity there, \
                 so choose a writable directory with --dir",
                path.display()
            ),
            NodesFileError::Corrupted(path, error) => write!(
                f,
                "the cluster configuration file {} is corrupted: {error}; restore it from a copy, \
                 or move it away to start with a new identity",
                path.display()
            ),
        }
    }
}

impl std::error::Error for NodesFileError {}

impl NodesFile {
    /// Opens and locks the file, and reads the table; `None` if the file is new or empty.
    pub(crate) fn open(path: &Path) -> Result<(NodesFile, Option<NodesConf>), NodesFileError> {
        let io = |error| NodesFileError::Io(path.to_owned(), error);
        let mut locked =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path).map_err(io)?;
        lock(&locked, path)?;
        // The other process may have replaced the file between our opening and our locking it; the lock that
        // counts is then the one on the new file.
        if fs::metadata(path).map_err(io)?.ino() != locked.metadata().map_err(io)?.ino() {
            return Err(NodesFileError::InUse(path.to_owned()));
        }
        let mut text = Vec::new();
        locked.read_to_end(&mut text).map_err(io)?;
        let file = NodesFile {
            path: path.to_owned(),
            locked,
            retry_at: None,
            table_len: 0,
            len: 0,
            unsynced: None,
            stores: 0,
        };
        if text.is_empty() {
            return Ok((file, None));
        }
        match NodesConf::parse(&text) {
            Ok(conf) => Ok((file, Some(conf))),
            Err(error) => Err(NodesFileError::Corrupted(path.to_owned(), error)),
        }
    }

    /// Replaces the file, durably and together with its lock.
    pub(crate) fn save(&mut self, conf: &NodesConf, now: UnixMillis) -> io::Result<()> {
        self.retry_at = Some(now + RETRY);
        self.protect_users(&conf.policies)?;
        let text = format!("{conf}{CHANGES_FOLLOW}\n");
        self.locked = durable::replace(&self.path, text.as_bytes())?;
        (self.table_len, self.len) = (text.len() as u64, text.len() as u64);
        (self.retry_at, self.unsynced) = (None, None);
        Ok(())
    }

    /// Appends changed policies, or replaces the file if that is due or appending fails. [`Server::sync_nodes_file`] must follow.
    pub(super) fn store_changes(
        &mut self,
        rows: &[PolicyRow],
        engine: &Engine,
        now: UnixMillis,
    ) -> io::Result<()> {
        let may_append =
            self.retry_at.is_none() && self.len - self.table_len <= self.table_len.max(MIN_CHANGES);
        if may_append && self.append(rows).is_ok() { Ok(()) } else { self.save(&engine.nodes_conf(), now) }
    }

    fn append(&mut self, rows: &[PolicyRow]) -> io::Result<()> {
        // Somebody may have deleted, replaced or edited it.
        let found = fs::metadata(&self.path)?;
        if found.ino() != self.locked.metadata()?.ino() || found.len() != self.len {
            return Err(io::ErrorKind::NotFound.into());
        }
        self.protect_users(rows)?;
        let text = change_lines(rows);
        self.locked.write_all_at(text.as_bytes(), self.len)?;
        self.len += text.len() as u64;
        self.unsynced.get_or_insert_default();
        Ok(())
    }

    /// Rows of users hold hashes of passwords. A new file takes the mode of the old one.
    fn protect_users(&self, rows: &[PolicyRow]) -> io::Result<()> {
        match rows.iter().any(PolicyRow::is_of_user) {
            true => self.locked.set_permissions(fs::Permissions::from_mode(0o600)),
            false => Ok(()),
        }
    }

    /// The client in this slot is told of a change, and must not hear that unless the change is synced.
    pub(super) fn await_sync(&mut self, slot: u32) {
        self.unsynced.iter_mut().for_each(|slots| slots.push(slot));
    }

    /// When the file is to be written again, if that has failed: a restart would otherwise find the node in the cluster of
    /// before.
    pub(crate) fn next_retry(&self) -> Option<UnixMillis> {
        self.retry_at
    }
}

impl Server {
    /// Syncs the changes that were appended. If they cannot be stored, their clients are closed without a reply.
    #[inline]
    pub(super) fn sync_nodes_file(&mut self) {
        let Some(slots) = self.nodes_file.unsynced.take() else { return };
        if self.nodes_file.locked.sync_data().is_ok() {
            return;
        }
        if let Err(error) = self.nodes_file.save(&self.engine.nodes_conf(), self.now) {
            tracing::error!(%error, "cannot save the node table");
            slots.into_iter().for_each(|slot| self.clients.close(slot, Closing::Now));
        }
    }
}

/// Takes the cluster name that a restore has stored beside the node table. It overrides the configuration, which may be a copy
/// of the original cluster's.
pub(super) fn take_cluster_name(config: &mut Configuration) -> Result<(), String> {
    let path = cluster_name_file(&config.path_of(config.cluster_config_file.path()));
    let name = match fs::read(&path).and_then(|bytes| Ok(text::decode(&bytes)?)) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(());
        }
        name => name.map_err(|error| format!("{}: {error}", path.display()))?,
    };
    let name = name.trim_ascii();
    if name.is_empty() || config.set(Setting::ClusterName.name().as_bytes(), name).is_err() {
        return Err(format!("{}: must hold the name of the cluster", path.display()));
    }
    tracing::info!("cluster-name is {}, from {}", String::from_utf8_lossy(name), path.display());
    Ok(())
}

fn lock(file: &File, path: &Path) -> Result<(), NodesFileError> {
    match file.try_lock() {
        Ok(()) => Ok(()),
        Err(TryLockError::WouldBlock) => Err(NodesFileError::InUse(path.to_owned())),
        Err(TryLockError::Error(error)) => Err(NodesFileError::Io(path.to_owned(), error)),
    }
}
