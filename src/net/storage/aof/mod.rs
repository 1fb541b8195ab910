//! The event loop's interface to the append-only file (AOF): appending records, holding replies until the records are
//! durable, and reporting the file's state.
//!
//! The loop blocks on the disk only to turn the AOF on or off (BGREWRITEAOF does both while it is off), for DEBUG
//! LOADAOF, and at shutdown.
//!
//! The AOF consists of a base, which is a snapshot of all jobs, and logs of the later changes. A rewrite
//! replaces them with a new base and log. Records may refer to segments, the files that hold spilled job
//! bodies. A position (`Seq`) counts the bytes appended since the AOF was opened.

mod closing;
mod control;
mod gate;
mod gauge;
mod handover;
mod health;
mod held_messages;
mod leftovers;
mod load;
mod load_spill;
mod quota;
mod references;
mod rewrite;
mod segments;
mod space;
mod unloaded;

use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use mio::Waker;
use rand::TryRng as _;
use rand::rngs::SysRng;

use super::Storage;
use crate::admin::{AofDetails, AofFacts, AofState, Loading};
use crate::aof::{
    Chain, Failure, FileHeader, FileLayer as _, HEADER_LEN, Journal, LoadError, Names, Origin, Ready,
    Rewriter, Seq, SyncPolicy,
};
use crate::command::CommandSpec;
use crate::config::{Configuration, Fsync};
use crate::disk::{Disk, Folder, Inventory, Lock, LockError, OsFiles, Role, TrackedFiles, Wake};
use crate::engine::Engine;
use crate::net::process::os_text;
use crate::types::{NodeId, UnixMillis, counted};
use handover::Handover;
use held_messages::HeldMessages;
use rewrite::Rewrites;
use space::Space;

pub(in crate::net) use control::Purpose;
pub(in crate::net) use handover::HeldReply;
pub(in crate::net) use health::Stall;
pub use health::WRITE_TIMEOUT;
pub(super) use leftovers::mark_if_bypassed;
pub(crate) use load::Load;
pub(in crate::net) use references::References;

/// The state of the AOF, which may be off.
#[derive(Default)]
pub(crate) struct Aof {
    pub(super) file: Option<Box<OpenFile>>,
    /// The load in progress, if any.
    pub(super) load: Option<Box<Load>>,
    /// Messages to other nodes that wait for the disk.
    held_messages: HeldMessages,
    /// How many milliseconds the wall clock was ahead of the engine's time when the engine was last updated.
    wall_ahead: i64,
    /// The files that this process has loaded or written, in the state in which it left them.
    known: unloaded::Records,
    turned_off: Option<Box<control::TurnedOff>>,
}

/// An AOF that is open for writing.
pub(in crate::net) struct OpenFile {
    /// The handle to the threads that write the files.
    disk: Disk<TrackedFiles>,
    folder: Arc<Folder>,
    handover: Arc<Handover>,
    /// Encodes records, and buffers them until they are passed to the writer thread.
    journal: Journal,
    policy: SyncPolicy,
    /// The last position that was passed to the writer thread.
    submitted: Seq,
    /// When the records after `submitted` must be passed to the writer thread.
    submit_by: Option<UnixMillis>,
    /// The position up to which a sync is needed, whatever the policy. 0 if none is.
    sync_wanted: Seq,
    /// The position up to which a sync was requested so that segments can be deleted.
    sync_asked: Seq,
    /// Whether the log's format allows references to segments. Earlier releases wrote logs that do not.
    allows_references: bool,
    /// Whether loading has skipped records, so that the files may refer to segments that the engine considers unused.
    keeps_segments: bool,
    /// Why the file cannot currently be written, if it cannot.
    failure: Option<Failure>,
    health: health::WriterHealth,
    write_clock: super::WriteClock,
    rewrites: Rewrites,
    /// Whether the AOF was turned on, by this process or an earlier one, and its first base is not finished yet.
    awaits_base: bool,
    /// Whether BGREWRITEAOF turned the AOF on for a single rewrite, after which it is turned off again.
    once: bool,
    /// The size of all files except the current log.
    earlier_bytes: u64,
    /// The number of damaged regions found when loading, and the bytes cut from truncated files.
    load_damages: u64,
    load_cut_bytes: u64,
    /// Whether those regions are still in the files, because no rewrite has finished since.
    is_damaged: bool,
    /// The free space of the disk, as last measured.
    space: Space,
}

/// Why the append-only file cannot be used.
#[derive(Debug)]
pub enum AofError {
    /// Another process uses the file, or its directory cannot be written.
    Lock(LockError),
    /// The file cannot be read or created.
    Load(LoadError),
    /// Another system call has failed.
    Io(io::Error),
    /// The file was to be loaded, but does not exist.
    Nothing {
        /// The name of the missing file.
        name: String,
    },
    /// The log that the last run wrote to does not exist.
    LogMissing {
        /// The name of the log.
        log: String,
        /// The name of the mark that names it.
        mark: String,
    },
    /// The jobs in the files may have finished since, and the configuration does not ask for them.
    MayBeOutdated {
        /// The common start of the files' paths.
        path: PathBuf,
        /// How many unfinished jobs they have.
        jobs: u64,
        /// Why they may be outdated.
        reason: String,
    },
}

impl fmt::Display for AofError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AofError::Lock(error) => error.fmt(f),
            AofError::Load(error) => error.fmt(f),
            AofError::Io(error) => write!(f, "the append-only file: {}", os_text(error)),
            AofError::Nothing { name } => {
                write!(f, "Fatal error: can't open the append log file for reading: there is no {name}")
            }
            AofError::LogMissing { log, mark } => write!(
                f,
                "the file {log} is missing, to which the last run logged its jobs; put it back or restore a backup, \
                 or delete {mark} to start without those jobs"
            ),
            AofError::MayBeOutdated { path, jobs, reason } => write!(
                f,
                "the append-only file has {} that may have run already: {reason}. To load the file, start once with \
                 --appendonly yes. To start without it, move {}* to another directory",
                counted(*jobs, "job", "jobs"),
                path.display()
            ),
        }
    }
}

impl std::error::Error for AofError {}

/// Returns the directory and the file names that the configuration specifies.
pub(in crate::net) fn place(config: &Configuration) -> Result<(OsFiles, Names), AofError> {
    let dir = config.path_of(Path::new("."));
    Ok((OsFiles::new(&dir).map_err(AofError::Io)?, names(config)))
}

fn names(config: &Configuration) -> Names {
    Names::new(&config.appendfilename.path().to_string_lossy())
}

pub(in crate::net) fn lock(files: &OsFiles, names: &Names) -> Result<Lock, AofError> {
    Lock::take(&files.path(&names.lock())).map_err(AofError::Lock)
}

/// Locks the AOF in a directory.
fn open_folder(files: OsFiles, names: Names, inventory: &Arc<Inventory>) -> Result<Arc<Folder>, AofError> {
    let lock = lock(&files, &names)?;
    Folder::open(files, names, lock, inventory).map_err(AofError::Io)
}

/// Returns the files that make up the AOF in a directory, and the number of the log that follows them.
fn chain_and_next_number(files: &mut OsFiles, names: &Names) -> Result<(Chain, u64), AofError> {
    let listed = files.list().map_err(AofError::Io)?;
    let chain = names.chain(&listed).map_err(|missing| AofError::Load(LoadError::Missing(missing)))?;
    let number = chain.logs.last().map_or(1, |last| last + 1);
    Ok((chain, number))
}

/// Returns the header fields for a new file, with a random salt.
pub(in crate::net) fn origin(node: NodeId, created: UnixMillis) -> Result<Origin, AofError> {
    let mut salt = [0; 8];
    SysRng.try_fill_bytes(&mut salt).map_err(|error| AofError::Io(io::Error::other(error)))?;
    Ok(Origin { created, node, salt: u64::from_le_bytes(salt) })
}

/// Returns the callback with which background threads wake the event loop.
pub(in crate::net) fn wake(waker: &Arc<Waker>) -> Wake {
    let waker = Arc::clone(waker);
    Box::new(move || {
        if let Err(error) = waker.wake() {
            tracing::error!(%error, "cannot wake the event loop");
        }
    })
}

pub(in crate::net) fn policy(fsync: Fsync) -> SyncPolicy {
    match fsync {
        Fsync::Always => SyncPolicy::Always,
        Fsync::EverySecond => SyncPolicy::EverySecond,
        Fsync::No => SyncPolicy::No,
    }
}

impl OpenFile {
    /// Starts the background threads, and continues writing where loading has ended.
    fn start(
        ready: Ready<TrackedFiles>,
        folder: Arc<Folder>,
        policy: SyncPolicy,
        waker: &Arc<Waker>,
    ) -> Result<OpenFile, AofError> {
        let (salt, mut log, rewriter) = (ready.salt, ready.log, ready.rewriter);
        let mut files = TrackedFiles::new(&folder);
        files.track_existing(&mut log).map_err(AofError::Io)?;
        let load_cut_bytes = ready.summary.tails.iter().map(|tail| tail.len).sum::<u64>();
        let total = ready.summary.bytes - load_cut_bytes;
        let (number, size) = (log.number, log.size);
        let mut header = [0; HEADER_LEN];
        log.file.file.read_exact_at(&mut header, 0).map_err(AofError::Io)?;
        let allows_references = FileHeader::allows_references(&header);
        let mut journal = Journal::new(salt, size);
        journal.share_bodies(FileHeader::shares_bodies(&header));
        let space = Space::start(&folder, wake(waker)).map_err(AofError::Io)?;
        let disk = Disk::start(files, log, rewriter, policy, wake(waker)).map_err(AofError::Io)?;
        let handover = Handover::new(wake(waker));
        let for_writer = Arc::clone(&handover);
        disk.on_progress(Box::new(move |written, durable| for_writer.send_allowed(written, durable)));
        Ok(OpenFile {
            disk,
            folder,
            handover,
            journal,
            policy,
            submitted: Seq(0),
            submit_by: None,
            sync_wanted: Seq(0),
            sync_asked: Seq(0),
            allows_references,
            keeps_segments: false,
            failure: None,
            health: health::WriterHealth::default(),
            write_clock: super::WriteClock::default(),
            rewrites: Rewrites::new(number + 1, total.max(1)),
            awaits_base: false,
            once: false,
            earlier_bytes: total.saturating_sub(size),
            load_damages: ready.summary.damage_count,
            load_cut_bytes,
            is_damaged: ready.summary.damage_count > 0,
            space,
        })
    }

    /// Creates a log beside any existing files, and requests a rewrite, because none of the files has the jobs of this
    /// process.
    fn turn_on(
        config: &Configuration,
        folder: Arc<Folder>,
        engine: &Engine,
        now: UnixMillis,
        waker: &Arc<Waker>,
    ) -> Result<OpenFile, AofError> {
        let names = folder.names().clone();
        let (chain, number) = chain_and_next_number(&mut folder.files().clone(), &names)?;
        let mut rewriter = Rewriter::new(TrackedFiles::new(&folder), names.clone(), &chain);
        let origin = origin(engine.me(), now)?;
        let log = rewriter
            .make_log(number, origin)
            .map_err(|failure| AofError::Load(LoadError::Io { file: names.log(number), failure }))?;
        let ready =
            Ready { log, salt: origin.salt, rewriter, summary: Default::default(), chain: Chain::default() };
        let mut file = OpenFile::start(ready, folder, policy(config.appendfsync), waker)?;
        file.awaits_base = true;
        file.rewrites.ask();
        Ok(file)
    }

    /// Marks the files as those that the next start loads.
    fn mark_live(&self) {
        self.folder.mark_live(self.rewrites.next_number() - 1);
    }

    /// Makes the writer notice that its files are displaced. Its failure then causes a rewrite.
    pub(super) fn wake_writer(&self) {
        self.disk.wake_writer();
    }

    /// Changes the sync policy.
    fn set_policy(&mut self, policy: SyncPolicy) {
        if self.policy != policy {
            self.policy = policy;
            self.disk.set_policy(policy);
        }
    }

    /// Returns the total size of the files, including records that are not written yet. The writer thread is not asked,
    /// because it may not have reached the newest log.
    fn size(&self) -> u64 {
        self.earlier_bytes + self.journal.log_size()
    }

    /// Returns the statistics for INFO.
    fn stats(&self, now: UnixMillis) -> AofFacts {
        let status = self.disk.status();
        AofFacts {
            state: if self.awaits_base { AofState::WaitRewrite } else { AofState::On },
            last_write_failed: self.failure.is_some(),
            details: AofDetails {
                current_size: self.size(),
                base_size: self.rewrites.base_size(),
                pending_rewrite: self.rewrites.is_asked(),
                buffer_length: self.journal.seq().0.saturating_sub(self.disk.written().0),
                rewrite_buffer_length: self.disk.base_backlog() as u64,
                pending_fsync: u64::from(status.syncing),
                delayed_fsync: status.delayed_syncs,
                load_damages: self.load_damages,
                load_cut_bytes: self.load_cut_bytes,
            },
            ..self.rewrites.stats(now)
        }
    }
}

impl Aof {
    /// Creates the initial state. Nothing is written until `load`, if any, has finished.
    pub(in crate::net) fn loading(load: Option<Load>) -> Aof {
        Aof { load: load.map(Box::new), ..Aof::default() }
    }

    /// Returns the directory, while the AOF is on.
    pub(super) fn folder(&self) -> Option<&Arc<Folder>> {
        self.file.as_ref().map(|file| &file.folder)
    }
}

impl Storage {
    #[inline]
    pub(in crate::net) fn is_loading(&self) -> bool {
        self.aof.load.is_some()
    }

    /// Returns the loading progress, while the AOF is loading.
    pub(in crate::net) fn loading(&self) -> Option<Loading> {
        self.aof.load.as_ref().map(|load| load.stats())
    }

    /// Whether the AOF is being written.
    pub(in crate::net) fn has_aof(&self) -> bool {
        self.aof.file.is_some()
    }

    /// Returns the AOF's statistics for INFO.
    pub(in crate::net) fn aof_stats(&self, now: UnixMillis) -> AofFacts {
        self.aof.file.as_ref().map_or_else(AofFacts::default, |file| file.stats(now))
    }

    /// Why the AOF cannot be written, if it cannot.
    #[inline]
    pub(in crate::net) fn aof_failure(&self) -> Option<&str> {
        Some(&self.aof.file.as_ref()?.failure.as_ref()?.reason)
    }

    /// Returns the reason for refusing a command with `MISCONF`, if any. When the disk is only low on space, PING
    /// passes, because workers must still be able to connect.
    #[inline]
    pub(in crate::net) fn refusal_of(&self, spec: &CommandSpec) -> Option<&str> {
        if !spec.needs_working_aof() {
            return None;
        }
        self.aof_failure().or_else(|| self.lack_of_space().filter(|_| spec.adds_data()))
    }

    /// Whether the last rewrite of the AOF has failed.
    pub(in crate::net) fn has_rewrite_failed(&self) -> bool {
        self.aof.file.as_ref().is_some_and(|file| file.rewrites.has_failed())
    }

    /// Whether the files still have damage that loading has skipped, or a segment is displaced.
    pub(in crate::net) fn is_aof_damaged(&self) -> bool {
        self.aof.file.as_ref().is_some_and(|file| file.is_damaged)
            || self.inventory.has_displaced(Role::Segment)
    }

    /// Returns when a rewrite is next considered.
    pub(in crate::net) fn next_rewrite(&self) -> Option<UnixMillis> {
        self.aof.file.as_ref().and_then(|file| file.rewrites.next_try(file.size()))
    }
}
