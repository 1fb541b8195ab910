//! Loads the AOF at startup. Loading runs in time slices, between which the event loop answers clients that the node is
//! still loading.
//!
//! `Load::open` locks the files, the event loop calls `load_slice` until all records are read, and
//! `finish_loading` starts writing. Records may refer to job bodies in segment files, to which bodies spill
//! when memory is short.

use std::sync::Arc;
use std::time::{Duration, Instant};

use mio::Waker;

use super::leftovers::Leftovers;
use super::load_spill::LoadSpill;
use super::{AofError, OpenFile, open_folder, origin, place, policy, segments, unloaded};
use crate::admin::Loading;
use crate::aof::{LoadError, Loader, Names, Origin, Ready, Step};
use crate::config::Configuration;
use crate::disk::{Folder, Inventory, OsFiles, TrackedFiles};
use crate::engine::{Engine, Requeueing, SpillLimits};
use crate::net::reactor::Reactor;
use crate::net::storage::Storage;
use crate::types::{UnixMillis, counted, size_text};

/// The length of one slice, and so the longest that a client waits for its refusal.
const SLICE: Duration = Duration::from_millis(20);
/// How many bytes are read between two checks of the clock and the memory.
const STEP_BYTES: usize = 256 << 10;

/// The interval between progress lines in the log.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// A file that is being loaded.
pub(crate) struct Load {
    /// Spills bodies during the load, if that is enabled. Declared first, so that its files are deleted while the lock is
    /// still held.
    spill: Option<LoadSpill>,
    loader: Loader<TrackedFiles>,
    leftovers: Leftovers,
    files: OsFiles,
    names: Names,
    /// Whether the first slice has run, which reports the existing segments to the engine.
    has_begun: bool,
    /// Whether a segment was found empty without the marker that says that its jobs had ended.
    has_lost_bodies: bool,
    folder: Arc<Folder>,
    started: UnixMillis,
    begin: Instant,
    /// When progress was last logged.
    logged_at: Instant,
}

impl Load {
    /// Opens the files that the configuration names, or those at the location `fixed`. Returns `None` if nothing is to
    /// be loaded. `is_named` says that `appendonly` is not merely the default.
    pub(in crate::net) fn open(
        config: &Configuration,
        fixed: Option<(OsFiles, Names)>,
        is_named: bool,
        inventory: &Arc<Inventory>,
        now: UnixMillis,
    ) -> Result<Option<Load>, AofError> {
        if !config.appendonly && !config.aof_enqueue_jobs_once {
            unloaded::warn_of_unloaded(config);
            return Ok(None);
        }
        let (files, names) = fixed.map_or_else(|| place(config), Ok)?;
        let folder = open_folder(files.clone(), names.clone(), inventory)?;
        let mut loader = Loader::new(TrackedFiles::new(&folder), names.clone()).map_err(AofError::Load)?;
        if !config.appendonly && loader.files().is_empty() {
            return Err(AofError::Nothing { name: names.rc1() });
        }
        let leftovers = Leftovers::find(&folder, &mut loader, is_named || config.aof_enqueue_jobs_once)?;
        if loader.files().is_empty() {
            unloaded::warn_of_unloaded(config);
        }
        let limits =
            SpillLimits::new(config.maxmemory.0, config.spill_max_bytes.0).filter(|_| config.appendonly);
        let spill = limits.map(|limits| LoadSpill::new(files.clone(), names.clone(), limits));
        let begin = Instant::now();
        Ok(Some(Load {
            loader,
            leftovers,
            files,
            names,
            has_begun: false,
            has_lost_bodies: false,
            spill,
            folder,
            started: now,
            begin,
            logged_at: begin,
        }))
    }

    /// Disables spilling during the load. A node that keeps its current jobs if the load fails could not discard the
    /// new segments.
    pub(super) fn without_spilling(self) -> Load {
        Load { spill: None, ..self }
    }

    /// Returns the loading progress for INFO.
    pub(in crate::net) fn stats(&self) -> Loading {
        let summary = self.loader.summary();
        Loading { started: self.started, total_bytes: summary.bytes, loaded_bytes: summary.bytes_read }
    }

    /// Loads records into the engine for one time slice.
    fn slice(&mut self, engine: &mut Engine) -> Result<Step, LoadError> {
        let begin = Instant::now();
        while begin.elapsed() < SLICE {
            let step = self.loader.step_entries(STEP_BYTES, &mut |entry| {
                self.leftovers.note(&entry);
                engine.restore_entry(entry);
            })?;
            if let Some(spill) = &mut self.spill {
                spill.spill_to_limits(engine, self.started);
            }
            if step == Step::Done {
                return Ok(Step::Done);
            }
        }
        self.log_progress();
        Ok(Step::More)
    }

    fn log_progress(&mut self) {
        if self.logged_at.elapsed() < PROGRESS_INTERVAL {
            return;
        }
        self.logged_at = Instant::now();
        let summary = self.loader.summary();
        let (read, all) = (size_text(summary.bytes_read), size_text(summary.bytes));
        tracing::info!("loading the append-only file: {read} of {all}; clients must wait");
    }

    /// Whether records are missing that may already have been confirmed to a client or a node.
    fn has_lost_records(&self) -> bool {
        let summary = self.loader.summary();
        summary.damage_count > 0
            || !summary.tails.is_empty()
            || self.has_lost_bodies
            || self.loader.is_incomplete()
            || self.loader.is_stale()
    }

    /// Fails if a segment to which the loaded jobs refer is missing or wrong.
    fn check_segments(&self, engine: &Engine) -> Result<(), AofError> {
        let is_new = |number| self.spill.as_ref().is_some_and(|spill| spill.has_made(number));
        segments::check(&mut self.files.clone(), &self.names, engine, is_new)
    }

    /// Logs the damage found while loading. Damaged regions are errors, because jobs may be missing.
    fn log_damage(&self) {
        let summary = self.loader.summary();
        for damage in &summary.damages {
            tracing::error!("the append-only file is damaged, and this was skipped: {damage}");
        }
        if summary.damage_count > 0 {
            tracing::error!(
                places = summary.damage_count,
                "jobs of this node may be missing; other nodes are asked for those of which they hold replicas, and \
                 BGREWRITEAOF rewrites the file without the damage"
            );
        }
        if self.loader.is_incomplete() {
            tracing::warn!(
                "the append-only file is incomplete: jobs from before it was turned on may be missing"
            );
        }
        if self.loader.is_stale() {
            tracing::warn!(
                "the append-only file is stale: jobs that were added after it was turned off are missing, and those that \
                 were finished since may run again"
            );
        }
        if summary.unknown > 0 {
            tracing::warn!(records = summary.unknown, "records of a later version were skipped");
        }
        for tail in &summary.tails {
            tracing::warn!(
                file = tail.file,
                at = tail.at,
                bytes = tail.len,
                "!!! Warning: short read while loading the AOF file !!!"
            );
        }
    }
}

impl Storage {
    /// Loads one time slice. Returns true when all records are read, after which the caller must call
    /// [`Storage::finish_loading`].
    pub(in crate::net) fn load_slice(
        &mut self,
        engine: &mut Engine,
        waker: &Arc<Waker>,
    ) -> Result<bool, AofError> {
        let Some(load) = &mut self.aof.load else { return Ok(false) };
        if !std::mem::replace(&mut load.has_begun, true) {
            self.spill.open(load.files.clone(), load.names.clone(), engine, waker)?;
            load.has_lost_bodies =
                segments::note_emptied(&mut load.files, &load.names, engine).map_err(AofError::Io)?;
        }
        let step = load.slice(engine).map_err(AofError::Load)?;
        Ok(step == Step::Done)
    }

    /// Queues the loaded jobs, and resumes writing if the AOF is on. Returns true if records were lost.
    pub(in crate::net) fn finish_loading(
        &mut self,
        engine: &mut Engine,
        config: &Configuration,
        reactor: &mut Reactor,
    ) -> Result<bool, AofError> {
        let load = self.aof.load.take().expect("the last slice was just loaded");
        load.leftovers.check(&load.folder, engine)?;
        load.log_damage();
        load.check_segments(engine)?;
        load.leftovers.hold_back(engine);
        let requeueing = if config.aof_enqueue_jobs_once { Requeueing::All } else { Requeueing::Own };
        reactor.tick();
        let queued = engine.finish_restore(reactor.now(), requeueing);
        if load.loader.files().is_empty() || load.loader.is_incomplete() {
            engine.note_missing_aof();
        }
        tracing::info!(
            "append-only file loaded: {} with {}, {queued} of them queued, in {:.1} s",
            size_text(load.loader.summary().bytes_read),
            counted(engine.job_count(), "job", "jobs"),
            load.begin.elapsed().as_secs_f64()
        );
        let has_lost_records = load.has_lost_records();
        if config.appendonly {
            self.continue_writing(*load, engine, config, reactor)?;
        } else {
            load.folder.mark_turned_off();
            self.note_known_files(engine, config);
        }
        Ok(has_lost_records)
    }

    /// Opens the loaded AOF for appending, and requests a rewrite if the load has made one necessary.
    fn continue_writing(
        &mut self,
        load: Load,
        engine: &mut Engine,
        config: &Configuration,
        reactor: &Reactor,
    ) -> Result<(), AofError> {
        let truncated = load.loader.summary().tails.first().map(|tail| tail.at);
        let is_damaged = load.loader.summary().damage_count > 0;
        let is_incomplete = load.loader.is_incomplete();
        let origin = origin(engine.me(), reactor.now())?;
        let mut ready = load.loader.finish(config.aof_load_truncated, origin).map_err(AofError::Load)?;
        let has_spilled = load.spill.as_ref().is_some_and(LoadSpill::has_segments);
        if has_spilled {
            begin_log_for_references(&mut ready, &load.names, super::origin(engine.me(), reactor.now())?)?;
        }
        load.leftovers.log_held_back(&mut ready).map_err(AofError::Io)?;
        if let Some(at) = truncated {
            tracing::warn!("!!! Truncating the AOF at offset {at} !!!");
            tracing::warn!("AOF loaded anyway because aof-load-truncated is enabled");
        }
        let policy = policy(config.appendfsync);
        let mut file = OpenFile::start(ready, load.folder, policy, reactor.waker())?;
        file.mark_live();
        if is_incomplete {
            file.awaits_base = true;
            file.rewrites.ask();
        }
        // The files may still refer to segments that the engine considers unused. Keep those until a rewrite.
        let has_skipped = engine.segments_mut().take_skipped_references();
        if (has_skipped || is_damaged) && engine.segments().exist() {
            file.keeps_segments = true;
            file.rewrites.ask();
        }
        if let Some(spill) = load.spill.filter(|_| has_spilled) {
            // Until the rewrite, the bodies are on disk twice, and the next start would spill them again.
            file.rewrites.ask();
            let kept = spill.keep();
            self.spill
                .adopt_segments(kept.numbers, kept.written_bytes, reactor.waker())
                .map_err(AofError::Io)?;
        }
        self.aof.file = Some(Box::new(file));
        Ok(())
    }
}

/// Starts a new log, because any record may now refer to a segment and the last log's format may not allow that.
fn begin_log_for_references(
    ready: &mut Ready<TrackedFiles>,
    names: &Names,
    origin: Origin,
) -> Result<(), AofError> {
    let number = ready.log.number + 1;
    let made = ready.rewriter.make_log(number, origin);
    ready.log = made.map_err(|failure| AofError::Load(LoadError::Io { file: names.log(number), failure }))?;
    ready.salt = origin.salt;
    Ok(())
}
