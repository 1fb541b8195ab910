//! `nodes.conf` on disk: read at start, locked while the server runs, replaced durably when the table changes.
//!
//! Changed policies are appended instead, and synced once per turn, before any reply leaves. The file is compacted when they
//! outgrow the table.
//!
//! The text of many policies takes too long for one turn. So a large file is compacted in pieces, and its policies are copied
//! when only the nodes have changed.

use std::fmt;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use super::Storage;
use crate::bus::internal::{CHANGES_FOLLOW, change_lines};
use crate::bus::{NodesConf, NodesConfError, cluster_name_file};
use crate::config::{Configuration, Setting};
use crate::engine::RowWalk;
use crate::engine::internal::Engine;
use crate::net::durable;
use crate::net::process::os_text;
use crate::types::{Millis, PolicyRow, UnixMillis, text};

/// How long after a failure the file is written again.
const RETRY: Millis = Millis(1000);
/// So many bytes of changes may follow a table, however small it is.
const MIN_CHANGES: u64 = 256 << 10;
/// The length from which a file is large: about a thousand rows, which is what one turn may format.
const LARGE: u64 = MIN_CHANGES / 2;

/// The node table's file. Exactly one process has it at a time.
#[derive(Debug)]
pub(crate) struct NodesFile {
    path: PathBuf,
    /// Holds the lock; the file is replaced together with it.
    locked: File,
    /// It lacks something, and is written again then.
    retry_at: Option<UnixMillis>,
    /// Where the lines about nodes end, where the table ends, and where its changes end.
    nodes_len: u64,
    table_len: u64,
    len: u64,
    /// What `Stored::replacements` said when the rows were written.
    replacements: u64,
    compaction: Option<Compaction>,
    /// While changes are not synced, the slots of the clients whose replies depend on them.
    unsynced: Option<Vec<u32>>,
}

/// The rows of the next file, as far as they are collected.
#[derive(Debug, Default)]
struct Compaction {
    walk: RowWalk,
    rows: String,
    /// Bytes of the changes since the walk began, which are the end of the file.
    changes: u64,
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
    pub(in crate::net) fn open(path: &Path) -> Result<(NodesFile, Option<NodesConf>), NodesFileError> {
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
            nodes_len: 0,
            table_len: 0,
            len: 0,
            replacements: 0,
            compaction: None,
            unsynced: None,
        };
        if text.is_empty() {
            return Ok((file, None));
        }
        match NodesConf::parse(&text) {
            Ok(conf) => Ok((file, Some(conf))),
            Err(error) => Err(NodesFileError::Corrupted(path.to_owned(), error)),
        }
    }

    /// Replaces the file with what the engine has.
    fn save(&mut self, engine: &Engine, now: UnixMillis) -> io::Result<()> {
        let rows = engine.stored().row_lines();
        self.replacements = engine.stored().replacements();
        self.replace_table(engine, rows, 0, now)
    }

    /// Replaces the file with the table that was read from it.
    pub(in crate::net) fn save_loaded(&mut self, conf: &NodesConf, now: UnixMillis) -> io::Result<()> {
        self.protect_users(conf.policies.iter().any(PolicyRow::is_of_user))?;
        self.replace(&conf.node_lines(), &format!("{}{CHANGES_FOLLOW}\n", conf.policy_lines()), 0, now)
    }

    /// Replaces the table, and keeps the last `changes` bytes behind it.
    fn replace_table(
        &mut self,
        engine: &Engine,
        mut rows: String,
        changes: u64,
        now: UnixMillis,
    ) -> io::Result<()> {
        (self.retry_at, self.compaction) = (Some(now + RETRY), None);
        self.protect_users(engine.stored().knows_users() || !engine.stored().users_in_file().is_empty())?;
        let table = engine.stored().node_table();
        rows.extend([&table.policy_lines(), CHANGES_FOLLOW, "\n"]);
        self.replace(&table.node_lines(), &rows, changes, now)
    }

    /// Replaces the file, durably and together with its lock, by these lines and its own last `kept` bytes.
    fn replace(&mut self, nodes: &str, rows: &str, kept: u64, now: UnixMillis) -> io::Result<()> {
        self.retry_at = Some(now + RETRY);
        let mut old = &self.locked;
        old.seek(SeekFrom::Start(self.len - kept))?;
        self.locked = durable::replace(&self.path, |file| {
            file.write_all(nodes.as_bytes())?;
            file.write_all(rows.as_bytes())?;
            let is_whole = io::copy(&mut old.take(kept), file)? == kept;
            if is_whole { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
        })?;
        self.nodes_len = nodes.len() as u64;
        self.table_len = self.nodes_len + rows.len() as u64;
        self.len = self.table_len + kept;
        (self.retry_at, self.unsynced) = (None, None);
        Ok(())
    }

    /// Stores changed policies, and the nodes if there are any. [`Storage::sync_nodes_file`] must follow.
    fn store(&mut self, changes: &NodesConf, engine: &Engine, now: UnixMillis) -> io::Result<()> {
        let is_due = self.len - self.table_len > self.table_len.max(MIN_CHANGES);
        let is_valid = self.retry_at.is_none() && self.replacements == engine.stored().replacements();
        let is_kept = is_valid && (self.len >= LARGE || changes.nodes.is_empty());
        if !is_kept || self.append(&changes.policies).is_err() {
            return self.save(engine, now);
        }
        if is_due {
            self.compaction.get_or_insert_default();
        }
        if changes.nodes.is_empty() { Ok(()) } else { self.replace_nodes(changes, now) }
    }

    fn replace_nodes(&mut self, table: &NodesConf, now: UnixMillis) -> io::Result<()> {
        let rows_len = self.table_len - self.nodes_len;
        self.replace(&table.node_lines(), "", self.len - self.nodes_len, now)?;
        self.table_len += rows_len;
        Ok(())
    }

    fn append(&mut self, rows: &[PolicyRow]) -> io::Result<()> {
        self.check_untouched()?;
        self.protect_users(rows.iter().any(PolicyRow::is_of_user))?;
        let text = change_lines(rows);
        self.locked.write_all_at(text.as_bytes(), self.len)?;
        self.len += text.len() as u64;
        self.compaction.iter_mut().for_each(|compaction| compaction.changes += text.len() as u64);
        self.unsynced.get_or_insert_default();
        Ok(())
    }

    /// Somebody may have deleted, replaced or edited the file.
    fn check_untouched(&self) -> io::Result<()> {
        let found = fs::metadata(&self.path)?;
        let is_same = found.ino() == self.locked.metadata()?.ino() && found.len() == self.len;
        if is_same { Ok(()) } else { Err(io::ErrorKind::NotFound.into()) }
    }

    /// Writes the file again if that has failed, or goes on with its compaction.
    #[cold]
    pub(in crate::net) fn go_on(&mut self, engine: &Engine, now: UnixMillis) {
        if self.retry_at.is_some() {
            match self.save(engine, now) {
                Ok(()) => tracing::info!("the node table is saved now"),
                Err(error) => tracing::debug!(%error, "still cannot save the node table"),
            }
        } else if let Err(error) = self.compact(engine, now) {
            tracing::error!(%error, "cannot save the node table");
        }
    }

    fn compact(&mut self, engine: &Engine, now: UnixMillis) -> io::Result<()> {
        let Some(mut compaction) = self.compaction.take() else { return Ok(()) };
        if compaction.walk.go_on(engine.stored(), |row| NodesConf::write_row(&mut compaction.rows, &row)) {
            self.compaction = Some(compaction);
            Ok(())
        } else if self.check_untouched().is_ok() {
            self.replace_table(engine, compaction.rows, compaction.changes, now)
        } else {
            self.save(engine, now)
        }
    }

    /// When [`NodesFile::go_on`] has something to do.
    pub(in crate::net) fn next_work(&self) -> Option<UnixMillis> {
        self.retry_at.or(self.compaction.as_ref().map(|_| UnixMillis(0)))
    }

    /// Rows of users hold hashes of passwords. A new file takes the mode of the old one.
    fn protect_users(&self, has_users: bool) -> io::Result<()> {
        match has_users {
            true => self.locked.set_permissions(fs::Permissions::from_mode(0o600)),
            false => Ok(()),
        }
    }

    /// Makes the appended changes durable, by replacing the file if nothing else helps.
    fn sync(&mut self, engine: &Engine, now: UnixMillis) -> io::Result<()> {
        // After a failed sync, another one may succeed without having written anything.
        if self.unsynced.is_none() || (self.retry_at.is_none() && self.locked.sync_data().is_ok()) {
            self.unsynced = None;
            return Ok(());
        }
        self.save(engine, now)
    }
}

impl Storage {
    /// Stores changes to the node table. An error is the reply for those who would be told OK.
    pub(in crate::net) fn store_nodes(
        &mut self,
        changes: &NodesConf,
        engine: &Engine,
        now: UnixMillis,
    ) -> Result<(), String> {
        self.nodes_file.store(changes, engine, now).map_err(|error| {
            tracing::error!(%error, "cannot save the node table");
            format!("ERR error saving the cluster node config: {}", os_text(&error))
        })
    }

    /// The client in this slot is told of a change, and must not hear that unless the change is synced.
    pub(in crate::net) fn await_nodes_sync(&mut self, slot: u32) {
        self.nodes_file.unsynced.iter_mut().for_each(|slots| slots.push(slot));
    }

    /// Syncs the appended changes at once. False if they cannot be stored.
    pub(in crate::net) fn try_sync_nodes_file(&mut self, engine: &Engine, now: UnixMillis) -> bool {
        self.nodes_file.sync(engine, now).is_ok()
    }

    /// Syncs the appended changes. If they cannot be stored, returns the clients that must be closed without a reply.
    #[inline]
    pub(in crate::net) fn sync_nodes_file(
        &mut self,
        engine: &Engine,
        now: UnixMillis,
    ) -> Result<(), Vec<u32>> {
        if self.nodes_file.unsynced.is_none() {
            return Ok(());
        }
        self.nodes_file.sync(engine, now).map_err(|error| {
            tracing::error!(%error, "cannot save the node table");
            self.nodes_file.unsynced.take().unwrap_or_default()
        })
    }

    /// Repeats a failed write of the node table, or continues its compaction, if that is due.
    pub(in crate::net) fn maintain_nodes_file(&mut self, engine: &Engine, now: UnixMillis) {
        if self.nodes_file.next_work().is_some_and(|at| at <= now) {
            self.nodes_file.go_on(engine, now);
        }
    }

    /// Whether the node table on disk lacks something, because writing it has failed.
    pub(in crate::net) fn is_nodes_file_behind(&self) -> bool {
        self.nodes_file.retry_at.is_some()
    }
}

/// Takes the cluster name that a restore has stored beside the node table. It overrides the configuration, which may be a copy
/// of the original cluster's.
pub(in crate::net) fn take_cluster_name(config: &mut Configuration) -> Result<(), String> {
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
