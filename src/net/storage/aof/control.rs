//! Operator control of the append-only file (AOF): turning it on and off, synchronous rewrites, and shutdown.
//!
//! The AOF consists of a base, which is a snapshot of all jobs, and numbered logs of the later changes. A
//! rewrite replaces them with a new base and log. Segments are the files beside them that hold spilled job
//! bodies.

use std::path::Path;

use super::held_messages::HeldMessages;
use super::{AofError, Load, OpenFile, chain_and_next_number, lock, open_folder, origin, place, policy};
use crate::aof::{BaseFrames, Failure, FileLayer, LoadError, Marker, Names, Origin, Rewriter};
use crate::config::{Configuration, Setting};
use crate::disk::{Lock, Mark, OsFiles, Role};
use crate::engine::{Engine, Persistence, Walk};
use crate::net::reactor::Reactor;
use crate::net::storage::Storage;
use crate::types::{Ended, UnixMillis};

/// How many job slots are visited between two writes of a synchronous rewrite.
const BATCH_SLOTS: usize = 4096;

/// How far the wall clock may drift from the clock used in records before the AOF is rewritten. The engine's time is
/// slewed towards the wall clock by half a millisecond per second, so a large clock change costs a rewrite every five
/// and a half hours.
const MAX_CLOCK_DRIFT_MILLIS: u64 = 10_000;

/// Why the AOF is turned on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::net) enum Purpose {
    /// To log all changes from now on.
    Permanent,
    /// To write one base with all jobs of this process, and then turn off again.
    Once,
    /// Like `Permanent`, but nothing has changed since the AOF was turned off, so its files lack no job.
    Resumed,
}

impl Storage {
    /// Returns the directory and the names of the AOF's files.
    pub(super) fn aof_location(
        &self,
        engine: &Engine,
        config: &Configuration,
    ) -> Result<(OsFiles, Names), AofError> {
        self.spill.fixed_location(engine).map_or_else(|| place(config), Ok)
    }

    /// Checks whether CONFIG SET dir is allowed. Files are not moved, so it is refused while jobs refer to segment
    /// files in another directory.
    pub(in crate::net) fn check_new_dir(&self, engine: &Engine, dir: &Path) -> Result<(), String> {
        let is_other = |files: &OsFiles| dir.canonicalize().is_ok_and(|dir| dir != files.dir());
        if let Some((files, _)) = self.spill.fixed_location(engine).filter(|(files, _)| is_other(files)) {
            return Err(format!(
                "jobs have spilled to {}; stop the node and move its files instead",
                files.dir().display()
            ));
        }
        if let Some(files) =
            self.aof.file.as_ref().map(|file| file.folder.files()).filter(|files| is_other(files))
        {
            tracing::warn!(dir = %files.dir().display(), "the append-only file stays in its directory");
        }
        Ok(())
    }

    /// The configuration for the next start, whose `dir` is where the AOF is.
    pub(in crate::net) fn config_to_keep(&self, config: &Configuration) -> Configuration {
        let mut kept = config.clone();
        if let Some(dir) =
            self.aof.file.as_ref().filter(|file| !file.once).map(|file| file.folder.files().dir())
            && config.path_of(Path::new(".")).canonicalize().ok().as_deref() != Some(dir)
        {
            let _ = kept.set(Setting::Dir.name().as_bytes(), dir.as_os_str().as_encoded_bytes());
        }
        kept
    }

    /// Creates the AOF, and writes the current state to it in the background. Used by CONFIG SET appendonly yes, and by
    /// BGREWRITEAOF while the AOF is off. Returns the engine's new persistence mode, if it changes.
    pub(in crate::net) fn turn_on(
        &mut self,
        purpose: Purpose,
        engine: &mut Engine,
        config: &Configuration,
        reactor: &Reactor,
    ) -> Result<Option<Persistence>, AofError> {
        if let Some(file) = &mut self.aof.file {
            // A file that was to be written only once becomes permanent.
            let stays = purpose == Purpose::Permanent && std::mem::take(&mut file.once);
            if stays {
                file.mark_live();
            }
            return Ok(stays.then_some(Persistence::On));
        }
        let (now, waker) = (reactor.now(), reactor.waker());
        if purpose != Purpose::Resumed {
            self.begin_incomplete_aof(engine, config, now)?;
        }
        let (files, names) = self.aof_location(engine, config)?;
        self.spill.open(files.clone(), names.clone(), engine, waker)?;
        let folder = open_folder(files, names, &self.inventory)?;
        let mut file = OpenFile::turn_on(config, folder, engine, now, waker)?;
        file.once = purpose == Purpose::Once;
        if file.once {
            file.folder.mark_turned_off()
        } else {
            file.mark_live()
        }
        (self.aof.file, self.aof.turned_off) = (Some(Box::new(file)), None);
        Ok(Some(if purpose == Purpose::Once { Persistence::Once } else { Persistence::On }))
    }

    /// Prepares the directory for the jobs of a process that has run without an AOF: sets unknown files aside, and marks the
    /// AOF as incomplete until its next base. Call this before creating a log, which would pass for a whole AOF.
    pub(in crate::net) fn begin_incomplete_aof(
        &mut self,
        engine: &Engine,
        config: &Configuration,
        now: UnixMillis,
    ) -> Result<(), AofError> {
        let (mut files, names, _lock) = self.take_over_files(engine, config, now)?;
        create_marker(&mut files, &names, Marker::Incomplete)
    }

    /// Locks the AOF while it is off, and sets aside the files that this process has not loaded.
    fn take_over_files(
        &mut self,
        engine: &Engine,
        config: &Configuration,
        now: UnixMillis,
    ) -> Result<(OsFiles, Names, Lock), AofError> {
        let (files, names) = self.aof_location(engine, config)?;
        let lock = lock(&files, &names)?;
        self.set_unknown_files_aside(engine, config, now)?;
        Ok((files, names, lock))
    }

    /// Marks a live AOF as turned off, and remembers the jobs that it has. Call this before CONFIG SET turns it off.
    pub(in crate::net) fn watch_for_changes(&mut self, engine: &Engine, config: &Configuration) {
        if let Some(file) = self.aof.file.as_ref().filter(|file| !file.once) {
            let (files, names) = (file.folder.files().clone(), super::names(config));
            file.folder.mark_turned_off();
            self.aof.turned_off = Some(Box::new(TurnedOff { files, names, jobs: job_totals(engine) }));
        }
    }

    /// Marks an AOF that was turned off as stale, once a job has been added or has ended. Until then, it may still be
    /// backed up. A failure is only logged, because a broken disk is a reason to turn the AOF off.
    pub(in crate::net) fn mark_if_stale(&mut self, engine: &Engine) {
        if let Some(mut off) = self.aof.turned_off.take_if(|off| off.jobs != job_totals(engine))
            && let Err(error) = create_marker(&mut off.files, &off.names, Marker::Stale)
        {
            tracing::error!(%error, "the append-only file cannot be marked as stale");
        }
    }

    /// Writes and syncs the pending records and closes the AOF, blocking on the disk. Returns whether all records are
    /// durable, or `None` if the AOF was off. The process may be about to end, so a displaced node table is saved again.
    pub(in crate::net) fn turn_off(&mut self, engine: &Engine, config: &Configuration) -> Option<bool> {
        self.submit_records();
        let all_written = self.aof.file.take().map(|file| file.stop(engine));
        self.inventory.inspect(Role::NodeTable, None);
        if self.inventory.has_displaced(Role::NodeTable) || self.nodes.has_failed() {
            self.nodes.save_whole();
        }
        let all_written = all_written?;
        self.note_known_files(engine, config);
        if !all_written {
            // The held messages would confirm records that are lost.
            self.aof.held_messages = HeldMessages::default();
        }
        Some(all_written)
    }

    /// Synchronously replaces the AOF with a new one that holds the last state of this process. The AOF must be off. Calls
    /// `on_progress` after each write.
    pub(in crate::net) fn rewrite_now(
        &mut self,
        engine: &Engine,
        config: &Configuration,
        now: UnixMillis,
        on_progress: &mut dyn FnMut(),
    ) -> Result<(), AofError> {
        let (mut files, names, _lock) = self.take_over_files(engine, config, now)?;
        let (chain, number) = chain_and_next_number(&mut files, &names)?;
        let mut rewriter = Rewriter::new(files.clone(), names.clone(), &chain);
        // Each file gets its own header, with its own random salt.
        let (log, base) = (origin(engine.me(), now)?, origin(engine.me(), now)?);
        if let Err(failure) = write_all_files(engine, &mut rewriter, number, log, base, on_progress) {
            // Remove the partial file: the disk may be full, and the AOF needs space when it is turned on again.
            rewriter.give_up();
            return Err(AofError::Load(LoadError::Io { file: names.base(number), failure }));
        }
        Mark::Live { newest_log: Some(number) }.write_or_log(&files, &names);
        self.note_known_files(engine, config);
        tracing::info!("append-only file rewritten with all that this node holds");
        Ok(())
    }

    /// Starts reloading the AOF for DEBUG LOADAOF. The AOF must be off.
    pub(in crate::net) fn begin_loading(
        &mut self,
        engine: &Engine,
        config: &Configuration,
        now: UnixMillis,
    ) -> Result<(), AofError> {
        self.aof.load = Load::open(config, self.spill.fixed_location(engine), true, &self.inventory, now)?
            .map(Load::without_spilling)
            .map(Box::new);
        Ok(())
    }

    /// Whether the AOF was just turned on, and does not yet contain the jobs that existed then.
    pub(in crate::net) fn awaits_base(&self) -> bool {
        self.aof.file.as_ref().is_some_and(|file| file.awaits_base)
    }

    /// Detects that the wall clock was set, and if so requests a rewrite and returns true. `ahead` is how
    /// many milliseconds the wall clock is ahead of the engine's time.
    ///
    /// Records use wall-clock times, because the next process starts from the wall clock. With outdated times
    /// it would expire jobs early or keep them too long.
    pub(in crate::net) fn follow_wall_clock(&mut self, ahead: i64) -> bool {
        let moved = ahead.abs_diff(self.aof.wall_ahead);
        if moved < MAX_CLOCK_DRIFT_MILLIS || self.aof.load.is_some() {
            return false;
        }
        self.aof.wall_ahead = ahead;
        let Some(file) = &mut self.aof.file else { return true };
        tracing::info!(
            seconds = moved / 1000,
            "the clock was set; the append-only file is rewritten with its times"
        );
        file.rewrites.ask();
        true
    }

    /// CONFIG SET appendfsync.
    pub(in crate::net) fn change_sync_policy(&mut self, config: &Configuration) {
        let policy = policy(config.appendfsync);
        if let Some(file) = &mut self.aof.file {
            file.set_policy(policy);
        }
    }
}

/// An AOF that was turned off, and still has all jobs.
pub(super) struct TurnedOff {
    files: OsFiles,
    names: Names,
    jobs: (usize, Ended),
}

/// Returns numbers that change when a job is added or ends.
fn job_totals(engine: &Engine) -> (usize, Ended) {
    (engine.job_count(), engine.ended())
}

/// Durably creates a marker with the number of the next log.
fn create_marker(files: &mut OsFiles, names: &Names, marker: Marker) -> Result<(), AofError> {
    let (_, number) = chain_and_next_number(files, names)?;
    files.create(&names.marker(marker, number)).and_then(|_| files.sync_dir()).map_err(AofError::Io)
}

/// Writes an empty log and a base with all of the engine's jobs, both with this `number`.
pub(super) fn write_all_files<L: FileLayer>(
    engine: &Engine,
    rewriter: &mut Rewriter<L>,
    number: u64,
    log: Origin,
    base: Origin,
    on_progress: &mut dyn FnMut(),
) -> Result<(), Failure> {
    let shares_bodies = engine.segments().are_bodies_worth_sharing();
    rewriter.share_bodies(shares_bodies);
    rewriter.make_log(number, log)?;
    rewriter.begin(number, base)?;
    let (mut walk, mut frames, mut bytes) =
        (Walk::Start, BaseFrames::new(base.salt).sharing_bodies(shares_bodies), Vec::new());
    while walk != Walk::Done {
        walk = engine.walk_entries(walk, BATCH_SLOTS, |entry| frames.add_entry(entry, &mut bytes));
        rewriter.write(&bytes)?;
        bytes.clear();
        on_progress();
    }
    frames.end(&mut bytes);
    rewriter.write(&bytes)?;
    rewriter.finish().map(drop)
}
