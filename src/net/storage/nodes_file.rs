//! The file `nodes.conf`, which stores the node table. It is read at startup, locked while the server runs, and
//! replaced atomically when the nodes change. Changed policies are appended instead.
//!
//! Every method blocks on the disk, so after startup only the thread of `nodes_saver.rs` calls them.
//!
//! The file has three parts: the lines about nodes, the rows of policies and users, and the appended changes
//! to those rows. The first two are called the table.

use std::fmt;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt as _, PermissionsExt};
use std::path::{Path, PathBuf};

use crate::bus::{CHANGES_FOLLOW, NodesConf, NodesConfError, cluster_name_file};
use crate::config::{Configuration, Setting};
use crate::disk::{Inventory, Role};
use crate::net::durable;
use crate::types::{PolicyRow, text};

/// The node table's file. Exactly one process has it at a time.
#[derive(Debug)]
pub(crate) struct NodesFile {
    path: PathBuf,
    /// The open file, which holds the lock. It is replaced along with the file on disk.
    locked: File,
    /// Where the lines about nodes end.
    nodes_len: u64,
    sizes: Sizes,
    /// Whether the table that was read has other nodes.
    has_peers: bool,
}

/// The offset at which the table ends, and the length of the file with the appended changes. Both are 0 until this
/// process has written the file.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sizes {
    pub(super) table: u64,
    pub(super) file: u64,
}

/// One durable update of the file.
#[derive(Debug, Default)]
pub(super) struct Update {
    /// The lines that are appended first.
    pub(super) changes: String,
    /// Whether the file has users. Their rows contain password hashes, so the file is then made private.
    pub(super) has_users: bool,
    pub(super) replacement: Option<Replacement>,
}

/// The part of the file that an update replaces.
#[derive(Debug)]
pub(super) enum Replacement {
    /// The lines about nodes.
    Nodes(String),
    /// The whole table. Only the last `kept` bytes of the file remain, which are changes that `rows` may
    /// lack.
    Table { nodes: String, rows: String, kept: u64 },
}

/// Why the node table could not be opened.
#[derive(Debug)]
pub enum NodesFileError {
    /// Another process has locked the file.
    InUse(PathBuf),
    /// The file cannot be read or written.
    Io(PathBuf, io::Error),
    /// The file is not a valid node table.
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
            NodesFileError::Io(path, error) if error.kind() == io::ErrorKind::ResourceBusy => write!(
                f,
                "the cluster configuration file {} is mounted as a single file, so the node cannot replace it safely; \
                 mount its directory instead",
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
        // The file holds the bodies of schedules, so a new one is private.
        let mut locked = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path)
            .map_err(io)?;
        lock(&locked, path)?;
        // Another process may have replaced the file between our opening and locking it. The lock that counts is then
        // the one on the new file.
        if fs::metadata(path).map_err(io)?.ino() != locked.metadata().map_err(io)?.ino() {
            return Err(NodesFileError::InUse(path.to_owned()));
        }
        let mut text = Vec::new();
        locked.read_to_end(&mut text).map_err(io)?;
        let conf = parse(&text, path)?;
        let has_peers = conf.as_ref().is_some_and(|conf| conf.nodes.len() > 1);
        let file =
            NodesFile { path: path.to_owned(), locked, nodes_len: 0, sizes: Sizes::default(), has_peers };
        Ok((file, conf))
    }

    /// Replaces the file with the table that was read from it.
    pub(in crate::net) fn save_loaded(&mut self, conf: &NodesConf) -> io::Result<()> {
        let rows = format!("{}{CHANGES_FOLLOW}\n", conf.policy_lines());
        self.apply(&Update {
            changes: String::new(),
            has_users: conf.policies.iter().any(PolicyRow::is_of_user),
            replacement: Some(Replacement::Table { nodes: conf.node_lines(), rows, kept: 0 }),
        })
    }

    pub(super) fn sizes(&self) -> Sizes {
        self.sizes
    }

    pub(super) fn has_peers(&self) -> bool {
        self.has_peers
    }

    /// Adds the file to the inventory, as it is now.
    pub(super) fn track(&self, inventory: &Inventory) -> io::Result<()> {
        inventory.add(Role::NodeTable, &self.path, &self.locked).map(drop)
    }

    /// Like `apply`, and keeps the inventory up to date.
    pub(super) fn apply_tracked(&mut self, update: &Update, inventory: &Inventory) -> io::Result<()> {
        inventory.remove(Role::NodeTable, &self.path);
        self.apply(update).and_then(|()| self.track(inventory))
    }

    /// Applies an update durably. After an error, the next update must replace the whole file, because a sync that
    /// follows a failed one may succeed without having written anything.
    fn apply(&mut self, update: &Update) -> io::Result<()> {
        // An update that builds on the old file needs that file to be as this process left it.
        if !update.changes.is_empty()
            || !matches!(update.replacement, Some(Replacement::Table { kept: 0, .. }))
        {
            self.check_untouched()?;
        } else {
            self.check_not_taken()?;
        }
        if update.has_users {
            // A new file takes the mode of the old one.
            crate::disk::set_mode(&self.locked, fs::Permissions::from_mode(0o600))?;
        }
        self.locked.write_all_at(update.changes.as_bytes(), self.sizes.file)?;
        self.sizes.file += update.changes.len() as u64;
        match &update.replacement {
            None => self.locked.sync_data(),
            Some(Replacement::Table { nodes, rows, kept }) => self.replace(nodes, rows, *kept),
            Some(Replacement::Nodes(nodes)) => {
                // `replace` copies the old rows along with the changes, so count them as part of the table
                // again.
                let rows_len = self.sizes.table - self.nodes_len;
                self.replace(nodes, "", self.sizes.file - self.nodes_len)?;
                self.sizes.table += rows_len;
                Ok(())
            }
        }
    }

    /// Atomically replaces the file with these lines followed by its own last `kept` bytes, and moves the lock to the
    /// new file.
    fn replace(&mut self, nodes: &str, rows: &str, kept: u64) -> io::Result<()> {
        let mut old = &self.locked;
        old.seek(SeekFrom::Start(self.sizes.file - kept))?;
        self.locked = durable::replace(&self.path, |file| {
            file.write_all(nodes.as_bytes())?;
            file.write_all(rows.as_bytes())?;
            let is_whole = io::copy(&mut old.take(kept), file)? == kept;
            if is_whole { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
        })?;
        self.nodes_len = nodes.len() as u64;
        let table = self.nodes_len + rows.len() as u64;
        self.sizes = Sizes { table, file: table + kept };
        Ok(())
    }

    /// Fails if another node has put its own file in the place of this one.
    fn check_not_taken(&self) -> io::Result<()> {
        let Ok(found) = File::open(&self.path) else { return Ok(()) };
        let is_other = found.metadata()?.ino() != self.locked.metadata()?.ino();
        match is_other && matches!(found.try_lock(), Err(TryLockError::WouldBlock)) {
            true => Err(io::Error::other("another node uses the file")),
            false => Ok(()),
        }
    }

    /// Fails if another process has deleted, replaced or resized the file.
    fn check_untouched(&self) -> io::Result<()> {
        let found = fs::metadata(&self.path)?;
        let is_same = found.ino() == self.locked.metadata()?.ino() && found.len() == self.sizes.file;
        if is_same { Ok(()) } else { Err(io::ErrorKind::NotFound.into()) }
    }
}

/// Reads the table without locking the file; `None` if the file is missing or empty.
pub(in crate::net) fn read_nodes_file(path: &Path) -> Result<Option<NodesConf>, NodesFileError> {
    match fs::read(path) {
        Ok(text) => parse(&text, path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(NodesFileError::Io(path.to_owned(), error)),
    }
}

fn parse(text: &[u8], path: &Path) -> Result<Option<NodesConf>, NodesFileError> {
    if text.is_empty() {
        return Ok(None);
    }
    NodesConf::parse(text).map(Some).map_err(|error| NodesFileError::Corrupted(path.to_owned(), error))
}

/// Applies the cluster name that a restore has stored beside the node table. It overrides the configuration, which may
/// be a copy of the original cluster's.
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
