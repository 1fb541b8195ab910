//! Measures the AOF's disk and carries out the decisions of `reserve.rs`: refusing jobs, starting rewrites, and freeing
//! the ballast.
//!
//! The ballast is space that is preallocated in the lock file. If another program fills the disk, freeing it makes
//! space for the small base of a drained node.
//!
//! A base is the snapshot of all jobs that a rewrite writes, and the log holds the later changes. `measure`
//! asks the gauge thread for the free space, `take_reading` collects its answer, and `act_on` decides what
//! follows.

use std::io;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use super::OpenFile;
use super::gauge::{self, Ballast, BallastChange, Gauge, Reading, Request};
use crate::admin::ReserveStats;
use crate::aof::{Failure, NewSegment, Seq, SyncPolicy};
use crate::command::DISK_LOW;
use crate::disk::{Capacity, Folder, Wake};
use crate::engine::{DiskBudget, Engine};
use crate::net::storage::Storage;
use crate::net::storage::reserve::{Level, Usage};
use crate::types::{Millis, UnixMillis, size_text};

/// How often the disk is measured: while there is enough space and the loop is awake anyway, and while space is low.
const PERIOD: Millis = Millis(1000);
const PERIOD_WHEN_LOW: Millis = Millis(100);
/// How much longer a measurement waits while the node has enough space, logs nothing and serves no client.
const DELAY_WHEN_IDLE: Millis = Millis(4000);

/// From this length on, a spilled body shrinks the reserve by clearly more than it takes with its reference.
const LONG_BODY: u64 = 512;

/// Replaces `DISK_LOW` if workers cannot help, because the space is taken by what finished jobs have left.
const RESULTS_FILL_DISK: &str = "No space left on device, except for the reserve that rewriting the results of finished \
                                 jobs needs. Free some space, or use a shorter KEEP; QPURGE deletes a queue's results and jobs";

/// The state of the disk that holds an open AOF.
#[derive(Debug)]
pub(super) struct Space {
    gauge: Gauge,
    /// The first reading, which is taken when the file is opened.
    first: Option<Reading>,
    /// The progress of the files when the latest measurement began.
    written: Written,
    /// How many rewrites have finished.
    rewrites: u64,
    level: Level,
    /// Whether the results of finished jobs are the cause of a `Low` level.
    is_filled_by_results: bool,
    /// How many bytes must stay free, as of the last measurement.
    reserve: u64,
    /// The part of `reserve` that finishing all jobs and one rewrite need.
    essential: u64,
    /// `None` before the first measurement, and if the file system does not report it.
    free: Option<u64>,
    /// The next measurement is due at this time, or at this position of the log.
    measure_at: UnixMillis,
    measure_from: Seq,
    ballast: Ballast,
    /// What the next measurement does with the ballast.
    ballast_change: Option<BallastChange>,

    /// The measurement that last caused a rewrite request. Cleared when a rewrite succeeds.
    asked_at: Option<Usage>,
    /// The highest estimate of the base since just before the running rewrite.
    highest_estimate: u64,
    /// The position of the log when the running rewrite began.
    rewrite_from: Seq,
    /// By how much the last base exceeded its estimate, and that estimate. Without this correction, rewrites that free
    /// nothing would follow one another.
    underestimate: (u64, u64),
}

/// How much the log and the running rewrite had written when a measurement began.
#[derive(Clone, Copy, Debug, Default)]
struct Written {
    log: Seq,
    base: u64,
    /// How many rewrites had finished. A measurement that spans the end of a rewrite is discarded.
    rewrites: u64,
}

impl Space {
    pub(super) fn start(folder: &Arc<Folder>, wake: Wake) -> io::Result<Space> {
        Ok(Space {
            first: Some(Reading { capacity: folder.files().capacity(), ballast: Ballast::Unknown }),
            gauge: gauge::start(Arc::clone(folder), wake)?,
            written: Written::default(),
            rewrites: 0,
            level: Level::Ample,
            is_filled_by_results: false,
            reserve: 0,
            essential: 0,
            free: None,
            measure_at: UnixMillis(0),
            measure_from: Seq(0),
            ballast: Ballast::Unknown,
            ballast_change: None,
            asked_at: None,
            highest_estimate: 0,
            rewrite_from: Seq(0),
            underestimate: (0, 1),
        })
    }

    /// Stops the measuring thread, which releases the lock. Blocks on the disk.
    pub(super) fn stop(self) {
        self.gauge.stop();
    }

    /// Like [`Space::stop`], but does not wait for a disk that hangs.
    pub(super) fn release_lock(self) {
        self.gauge.stop_unless_hung();
    }

    /// Records the estimate of the base and the position of the log at the start of a rewrite.
    pub(super) fn begin_rewrite(&mut self, estimate: u64, position: Seq) {
        (self.highest_estimate, self.rewrite_from) = (estimate, position);
    }

    /// Records an estimate of the base, and returns it corrected by the error of the last rewrite.
    fn corrected(&mut self, estimate: u64, is_rewriting: bool) -> u64 {
        self.highest_estimate = if is_rewriting { self.highest_estimate.max(estimate) } else { estimate };
        // Add the last excess, scaled down if the estimate has shrunk since then.
        let (excess, last_estimate) = self.underestimate;
        let scaled = u128::from(excess) * u128::from(estimate.min(last_estimate)) / u128::from(last_estimate);
        estimate + scaled as u64
    }

    /// Records the size of a finished base, and schedules a measurement.
    pub(super) fn note_rewrite(&mut self, size: u64, position: Seq) {
        // A base also has bodies that arrived during the rewrite, and have spilled or ended since. If they counted as
        // an error, the next base could seem too large for the disk, and no rewrite would ever correct that.
        let explained = self.highest_estimate + position.0.saturating_sub(self.rewrite_from.0);
        self.underestimate = (size.saturating_sub(explained), self.highest_estimate.max(1));
        (self.measure_at, self.asked_at, self.rewrites) = (UnixMillis(0), None, self.rewrites + 1);
    }
}

impl OpenFile {
    /// Whether the log cannot grow, because of the disk, a quota or a limit on the size of files.
    fn cannot_grow(&self) -> bool {
        self.is_out_of_space()
            || self.failure.as_ref().and_then(Failure::kind) == Some(ErrorKind::FileTooLarge)
    }

    /// Whether the disk, or a quota, refuses the log's writes.
    pub(in crate::net::storage) fn is_out_of_space(&self) -> bool {
        matches!(
            self.failure.as_ref().and_then(Failure::kind),
            Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
        )
    }

    pub(in crate::net::storage) fn is_low_on_space(&self) -> bool {
        self.space.level == Level::Low
    }

    /// Combines a measurement with the pending writes and the engine's estimates. A file system that reports
    /// no capacity counts as unlimited (`u64::MAX`).
    fn usage(&mut self, engine: &Engine, capacity: Option<Capacity>) -> Usage {
        // A failing log will not be written any further, because a new base replaces the records that it lacks.
        let unwritten = if self.failure.is_some() {
            0
        } else {
            self.journal.seq().0.saturating_sub(self.space.written.log.0)
        };
        let disk = capacity.unwrap_or(Capacity { total: u64::MAX, free: u64::MAX });
        let segments = engine.segments();
        let mut jobs = segments.footprint();
        jobs.base = self.space.corrected(jobs.base, self.rewrites.running().is_some());
        // The reserve covers an unfinished base only up to its estimated size.
        let unfinished = self.space.written.base.min(jobs.base);
        let free = disk.free.saturating_add(unfinished).saturating_sub(unwritten);
        Usage {
            disk: Capacity { free, ..disk },
            files: self.size(),
            jobs,
            compaction: segments.compaction_bytes(),
        }
    }

    /// Begins a measurement, unless one is running.
    #[cold]
    fn measure(&mut self, now: UnixMillis) {
        if !self.space.gauge.is_busy() {
            let base = self.rewrites.handed_over().saturating_sub(self.disk.base_backlog() as u64);
            self.space.written = Written { log: self.disk.written(), base, rewrites: self.space.rewrites };
            let is_over_quota =
                self.failure.as_ref().and_then(Failure::kind) == Some(ErrorKind::QuotaExceeded);
            let (ballast_change, is_low) = (self.space.ballast_change.take(), self.is_low_on_space());
            self.space.gauge.submit(Request { ballast_change, is_over_quota, is_low, now });
        }
    }

    /// Acts on a finished measurement, if there is one.
    #[inline]
    fn take_reading(&mut self, engine: &mut Engine, now: UnixMillis) {
        if let Some(reading) = self.space.first.take().or_else(|| self.space.gauge.report(Duration::ZERO)) {
            self.space.ballast = reading.ballast;
            if self.space.written.rewrites == self.space.rewrites {
                self.act_on(reading.capacity, engine, now);
            }
        }
    }

    /// Applies a measurement: updates the level and the engine's disk budget, schedules the next measurement,
    /// and decides on the ballast and on a rewrite.
    #[cold]
    fn act_on(&mut self, capacity: Option<Capacity>, engine: &mut Engine, now: UnixMillis) {
        let usage = self.usage(engine, capacity);
        let (level, is_first) = (usage.level(self.space.level), self.space.measure_from == Seq(0));
        match (self.space.level == Level::Low, level == Level::Low) {
            (false, true) => tracing::warn!(
                free = size_text(usage.disk.free),
                reserve = size_text(usage.reserve()),
                "the disk is nearly full; new jobs are refused until there is free space"
            ),
            (true, false) => tracing::info!("the disk has free space again, new jobs are accepted"),
            _ => {}
        }
        (self.space.level, self.space.reserve) = (level, usage.reserve());
        self.space.essential = usage.essential();
        self.space.is_filled_by_results = level == Level::Low && usage.is_filled_by_outcomes();
        self.space.free = (usage.disk.total < u64::MAX).then_some(usage.disk.free);
        let urgency = if self.cannot_grow() { Level::Low } else { level };
        self.space.measure_at = now + if urgency == Level::Low { PERIOD_WHEN_LOW } else { PERIOD };
        self.space.measure_from = Seq(self.journal.seq().0.saturating_add(usage.unmeasured_bytes()));
        let budget = if self.once { DiskBudget::UNLIMITED } else { usage.budget(level) };
        engine.segments_mut().set_disk_space(budget, usage.compaction_budget());
        if self.rewrites.running().is_none() {
            // A new log helps against a limit on the size of files even if no record is dead.
            let is_useful = usage.is_rewrite_useful(urgency) || self.cannot_grow();
            self.space.ballast_change = self.ballast_change(&usage, is_useful || self.rewrites.is_asked());
            // The ballast changes only with a measurement, so take the next one at once.
            if self.space.ballast_change == Some(BallastChange::Free) || is_first {
                self.space.measure_at = now;
            }
            // If the ballast is about to be freed, the next measurement requests the rewrite.
            if self.space.ballast_change != Some(BallastChange::Free)
                && (is_useful || self.keeps_segments)
                && usage.fits_base(0)
            {
                self.request_rewrite_for_space(usage);
            }
        }
    }

    /// Frees the ballast if that lets a wanted base fit or unblocks workers. Allocates it when there is ample
    /// space.
    fn ballast_change(&self, usage: &Usage, wants_rewrite: bool) -> Option<BallastChange> {
        let is_lacking = !usage.fits_base(0) || self.is_out_of_space();
        let completes_base = wants_rewrite && is_lacking && usage.fits_base(usage.ballast());
        // With `appendfsync always`, workers are blocked until the log can be written.
        let blocks_workers = self.is_out_of_space() && self.policy == SyncPolicy::Always;
        if self.space.ballast != Ballast::Freed && (completes_base || blocks_workers) {
            return Some(BallastChange::Free);
        }
        let has_room = usage.disk.free >= usage.reserve().saturating_add(2 * usage.ballast());
        let is_wanted = self.space.ballast != Ballast::Held && has_room && self.failure.is_none();
        is_wanted.then(|| BallastChange::Allocate(usage.ballast()))
    }

    /// Requests a rewrite to free space. Ends the backoff after a failed rewrite early if success has become much more
    /// likely.
    fn request_rewrite_for_space(&mut self, usage: Usage) {
        let is_better =
            |last: Usage| usage.jobs.base < last.jobs.base / 2 || usage.disk.free / 2 > last.disk.free;
        if self.space.asked_at.is_none_or(is_better) {
            self.space.asked_at = Some(usage);
            self.rewrites.end_backoff();
        }
        self.rewrites.ask();
    }
}

impl Storage {
    /// Measures the disk if enough was logged since the last time. Called after each step.
    #[inline]
    pub(in crate::net) fn measure_disk_after_records(&mut self, engine: &mut Engine, now: UnixMillis) {
        if let Some(file) =
            self.aof.file.as_mut().filter(|file| file.journal.seq() >= file.space.measure_from)
        {
            file.take_reading(engine, now);
            if file.journal.seq() >= file.space.measure_from {
                file.measure(now);
            }
        }
    }

    /// Measures the disk if it is time to. `has_requests` says that more than timers and other nodes have woken the loop.
    pub(in crate::net) fn measure_disk(&mut self, engine: &mut Engine, has_requests: bool, now: UnixMillis) {
        if let Some(file) = &mut self.aof.file {
            file.take_reading(engine, now);
            let is_in_order = file.space.level == Level::Ample && file.failure.is_none();
            let is_idle = is_in_order && !has_requests && file.journal.seq() == file.space.written.log;
            if file.space.measure_at + if is_idle { DELAY_WHEN_IDLE } else { Millis(0) } <= now {
                file.measure(now);
            }
        }
    }

    /// Returns when the disk is next measured, but only while space is low. An idle node with enough space does not
    /// wake up to measure.
    pub(in crate::net::storage) fn next_measurement(&self) -> Option<UnixMillis> {
        let file = self.aof.file.as_ref()?;
        ((file.is_low_on_space() || file.cannot_grow()) && !file.space.gauge.is_busy())
            .then_some(file.space.measure_at)
    }

    /// Returns the reason for refusing new jobs when the disk is low on space, even though the AOF may be writable.
    #[inline]
    pub(in crate::net) fn lack_of_space(&self) -> Option<&'static str> {
        let file = self.aof.file.as_ref().filter(|file| file.is_low_on_space() && !file.once)?;
        Some(if file.space.is_filled_by_results { RESULTS_FILL_DISK } else { DISK_LOW })
    }

    /// Whether the disk is low on space because of the results of finished jobs.
    pub(in crate::net) fn do_results_fill_disk(&self) -> bool {
        self.aof.file.as_ref().is_some_and(|file| file.space.is_filled_by_results)
    }

    /// Returns the disk reserve's statistics for INFO and the metrics.
    pub(in crate::net) fn reserve_stats(&self) -> Option<ReserveStats> {
        let space = &self.aof.file.as_ref()?.space;
        let is_low = self.lack_of_space().is_some();
        Some(ReserveStats { free_bytes: space.free?, reserve_bytes: space.reserve, is_low })
    }

    /// Returns how much of the disk must stay free after `segment` is written.
    pub(in crate::net::storage) fn reserve_beside(&self, segment: &NewSegment) -> u64 {
        // A compaction is already part of the reserve.
        let Some(file) = self.aof.file.as_ref().filter(|_| !segment.is_compaction()) else { return 0 };
        // The reserve counts a body in memory twice, so spilling long bodies relieves a disk that is low. Otherwise
        // the successors of spilled jobs would pile up in memory until no job could end.
        let reserve =
            if segment.bytes_per_body() >= LONG_BODY { file.space.essential } else { file.space.reserve };
        // The bodies leave the base.
        reserve.saturating_sub(segment.size())
    }
}
