//! Rewrites the append-only file (AOF) in the background, in time slices between the event loop's other work.
//!
//! A rewrite first switches to a new log. It then walks all jobs and writes them to a new base, which replaces the
//! older files. A helper thread does the disk I/O.
//!
//! A log holds changes, and a base is a snapshot of all jobs. Records are dead if a new base would not need
//! them. The stages are `begin_rewrite`, `switch` once the helper has created the log, `continue_rewrite` for
//! each slice of the walk, `finish_base_once_log_is_durable`, and `finished`.

use std::time::{Duration, Instant};

use super::{OpenFile, origin};
use crate::admin::AofFacts;
use crate::aof::{BaseFrames, Failure, HEADER_LEN, LogFile, Seq, SyncPolicy};
use crate::config::Configuration;
use crate::disk::{Event, Role, TrackedFile};
use crate::engine::{Engine, Walk};
use crate::net::storage::Storage;
use crate::types::{Millis, UnixMillis, size_text};

/// How long one slice may take.
const SLICE: Duration = Duration::from_micros(800);
/// The loop spends this many times the length of a slice on other work before the next slice.
const OTHER_WORK_FACTOR: u32 = 3;
/// How many job slots are visited between two checks of the clock.
const BATCH_SLOTS: usize = 64;
/// Frames are passed to the helper thread in chunks of this size.
const CHUNK_BYTES: usize = 256 << 10;
/// The walk pauses while the helper thread has more than this many bytes left to write.
const MAX_BACKLOG: usize = 8 << 20;
/// The delay before retrying while the switch to the previous rewrite's log is still pending.
const SWITCH_RETRY_DELAY: Millis = Millis(50);
/// The bounds of the exponential backoff after a failed rewrite.
const MIN_RETRY_DELAY: Millis = Millis(1000);
const MAX_RETRY_DELAY: Millis = Millis(60_000);

/// The AOF is rewritten when its size reaches this percentage of its live records, or when it exceeds them by
/// `auto-aof-rewrite-percentage` if that is more.
const DEAD_PERCENTAGE: u64 = 300;
/// Growth alone causes no rewrite until the AOF has this percentage of the size of its live records. A rewrite would
/// only copy a backlog that is building up.
const WORTHWHILE_PERCENTAGE: u64 = 150;
/// Beside spilled bodies, the AOF may grow to this many times `maxmemory`. That bounds what a restart reads.
const MAX_SIZE_BESIDE_SEGMENTS: u64 = 4;
/// How often an idle node checks whether a large AOF has become mostly dead.
const IDLE_CHECK_INTERVAL: Millis = Millis(1000);

/// The schedule and history of rewrites.
#[derive(Debug)]
pub(super) struct Rewrites {
    /// The number in the names of the next log and base.
    next_number: u64,
    running: Option<Rewrite>,
    /// Whether a rewrite is requested and has not begun.
    asked: bool,
    /// The size of all files after the last rewrite or load, from which growth is measured.
    base_size: u64,
    /// How many seconds the last successful rewrite took.
    last_took: Option<u64>,
    last_failed: bool,
    /// The earliest time at which the next rewrite may begin.
    not_before: UnixMillis,
    retry_delay: Millis,
    /// The size of the last base that this process wrote, and the accounted bytes of the jobs in it.
    calibration: (u64, u64),
    /// Files up to this size are not rewritten automatically.
    min_size: u64,
    /// When a rewrite was last considered.
    checked_at: UnixMillis,
}

/// A rewrite in progress.
#[derive(Debug)]
pub(crate) struct Rewrite {
    log_salt: u64,
    base_salt: u64,
    /// Whether records in its log may refer to segments. Only a log of an earlier release does not allow that.
    pub(super) allows_references: bool,
    /// Whether they have the format in which records share bodies.
    shares_bodies: bool,
    began: UnixMillis,
    /// The size of the files when the rewrite began.
    size_before: u64,
    /// The accounted bytes of the jobs at its start.
    live_before: u64,
    /// `None` until the new log is ready, and again after the walk has finished.
    walk: Option<(Walk, BaseFrames)>,
    /// The end of the log when the walk finished. Set until the log is durable up to there.
    awaits_log: Option<Seq>,
    /// The frames of the base that have not been passed to the helper thread yet.
    bytes: Vec<u8>,
    /// How many bytes of the base were passed to the helper thread.
    handed_over: u64,
    next_slice: Instant,
}

impl Rewrites {
    pub(super) fn new(next_number: u64, base_size: u64) -> Rewrites {
        Rewrites {
            next_number,
            running: None,
            asked: false,
            base_size,
            last_took: None,
            last_failed: false,
            not_before: UnixMillis(0),
            retry_delay: MIN_RETRY_DELAY,
            calibration: (1, 1),
            min_size: 0,
            checked_at: UnixMillis(0),
        }
    }

    /// Requests a rewrite as soon as possible.
    pub(super) fn ask(&mut self) {
        self.asked = true;
    }

    /// Ends the backoff after a failure, so that the next rewrite can start at once.
    pub(super) fn end_backoff(&mut self) {
        self.not_before = UnixMillis(0);
    }

    /// The size of the unfinished base, including what is not written yet.
    pub(super) fn handed_over(&self) -> u64 {
        self.running.as_ref().map_or(0, |running| running.handed_over)
    }

    pub(super) fn next_number(&self) -> u64 {
        self.next_number
    }

    pub(super) fn is_asked(&self) -> bool {
        self.asked
    }

    /// Returns when a rewrite is next considered, given the current size of the files.
    pub(super) fn next_try(&self, size: u64) -> Option<UnixMillis> {
        match self.running {
            Some(_) => None,
            None if self.asked => Some(self.not_before),
            None => (size > self.min_size).then(|| self.checked_at + IDLE_CHECK_INTERVAL),
        }
    }

    pub(super) fn is_backing_off(&self, now: UnixMillis) -> bool {
        self.last_failed && self.running.is_none() && now < self.not_before
    }

    pub(super) fn base_size(&self) -> u64 {
        self.base_size
    }

    pub(super) fn running(&self) -> Option<&Rewrite> {
        self.running.as_ref()
    }

    pub(super) fn stats(&self, now: UnixMillis) -> AofFacts {
        AofFacts {
            rewrite_in_progress: self.running.is_some(),
            rewrite_scheduled: self.asked,
            last_rewrite_secs: self.last_took,
            current_rewrite_secs: self.running.as_ref().map(|running| now.since(running.began).0 / 1000),
            last_rewrite_failed: self.last_failed,
            ..AofFacts::default()
        }
    }

    pub(super) fn has_failed(&self) -> bool {
        self.last_failed
    }

    /// Whether the AOF has grown enough since the last rewrite and has dead records, or is mostly dead. `live` is the
    /// accounted bytes of the jobs.
    fn is_due(&self, size: u64, live: u64, percentage: u64) -> bool {
        let exceeds = |base: u64, percent: u64| size.saturating_mul(100) / base.max(1) >= percent;
        // Records can be larger than jobs in memory, for example when bodies are shared. Scale by the ratio from the
        // last rewrite.
        let (base, live_then) = self.calibration;
        let scaled = u128::from(live) * u128::from(base) / u128::from(live_then.max(1));
        let needed = u64::try_from(scaled).unwrap_or(u64::MAX).max(live);
        let growth = 100 + percentage;
        let has_grown = exceeds(self.base_size, growth) && exceeds(needed, WORTHWHILE_PERCENTAGE.min(growth));
        size > self.min_size && (has_grown || exceeds(needed, DEAD_PERCENTAGE.max(growth)))
    }

    fn failed(&mut self, now: UnixMillis) {
        self.running = None;
        self.last_failed = true;
        self.not_before = now + self.retry_delay;
        self.retry_delay = Millis((self.retry_delay.0 * 2).min(MAX_RETRY_DELAY.0));
    }
}

impl Rewrite {
    /// Returns when the walk continues, or `None` while the rewrite waits for the disk.
    fn next_slice(&self) -> Option<Instant> {
        self.walk.as_ref().map(|_| self.next_slice)
    }
}

/// Returns a slight overestimate of the accounted bytes that a rewrite would store.
fn live_bytes(engine: &Engine) -> u64 {
    let used = engine.memory_use();
    // The buffers of links and the blocked clients are not stored.
    used.total() - used.io - used.waiters
}

/// Returns the size up to which the AOF is not rewritten while `spilled` bytes of bodies are in segments.
///
/// The log's copies of those bodies are dead. But a growing backlog keeps making more of them, and each rewrite copies
/// all that is in memory, so they count as live until the files reach their bound.
fn min_size_beside_segments(spilled: u64, live: u64, maxmemory: u64) -> u64 {
    if spilled == 0 {
        0
    } else {
        (2 * (spilled + live)).min(maxmemory.saturating_mul(MAX_SIZE_BESIDE_SEGMENTS))
    }
}

impl OpenFile {
    /// Starts a rewrite if one is requested or due, and possible.
    fn consider_rewrite(&mut self, config: &Configuration, engine: &Engine, now: UnixMillis) {
        let (size, live) = (self.size(), live_bytes(engine));
        let (rewrites, percentage) = (&mut self.rewrites, u64::from(config.auto_aof_rewrite_percentage));
        let beside_segments =
            min_size_beside_segments(engine.segments().live_bytes(), live, config.maxmemory.0);
        // A percentage of 0 turns automatic rewrites off.
        rewrites.min_size =
            if percentage == 0 { u64::MAX } else { config.auto_aof_rewrite_min_size.0.max(beside_segments) };
        rewrites.checked_at = now;
        // While a rewrite runs, the size still includes the old files and would trigger another one.
        if rewrites.running.is_some() {
            return;
        }
        if !rewrites.asked && rewrites.is_due(size, live, percentage) {
            tracing::debug!(
                size,
                base = rewrites.base_size,
                "the append-only file has grown enough to be rewritten"
            );
            rewrites.asked = true;
        }
        self.ask_for_shared_bodies(config, engine);
        if self.rewrites.asked && now >= self.rewrites.not_before {
            self.begin_rewrite(config, engine, now);
        }
    }

    /// Requests a rewrite to switch to the format with shared bodies, which needs a new log. Until then, a fan-out
    /// writes its body once per queue.
    fn ask_for_shared_bodies(&mut self, config: &Configuration, engine: &Engine) {
        self.rewrites.asked |= !self.journal.shares_bodies()
            && self.rewrites.running.is_none()
            && config.auto_aof_rewrite_percentage > 0
            && self.failure.is_none()
            && engine.segments().are_bodies_worth_sharing();
    }

    /// Starts a rewrite, or postpones it while an earlier log switch is still pending.
    fn begin_rewrite(&mut self, config: &Configuration, engine: &Engine, now: UnixMillis) {
        let (size, live, node) = (self.size(), live_bytes(engine), engine.me());
        let (rewrites, shares_bodies) = (&mut self.rewrites, engine.segments().are_bodies_worth_sharing());
        // A failed rewrite may have left a log switch that waits for the old log. If the old log cannot be written,
        // only a new base completes the switch.
        let reuses_log = self.disk.is_switching();
        if reuses_log && self.failure.is_none() {
            rewrites.not_before = now + SWITCH_RETRY_DELAY;
            return;
        }
        let (Ok(log), Ok(base)) = (origin(node, now), origin(node, now)) else {
            return rewrites.failed(now);
        };
        let number = rewrites.next_number - u64::from(reuses_log);
        rewrites.asked = false;
        self.space.begin_rewrite(engine.segments().footprint().base, self.journal.seq());
        self.disk.share_bodies(shares_bodies);
        rewrites.running = Some(Rewrite {
            allows_references: !reuses_log || self.allows_references,
            shares_bodies,
            log_salt: log.salt,
            base_salt: base.salt,
            began: now,
            size_before: size,
            live_before: live,
            walk: reuses_log.then(|| (Walk::Start, BaseFrames::new(base.salt).sharing_bodies(shares_bodies))),
            awaits_log: None,
            bytes: Vec::new(),
            handed_over: 0,
            next_slice: Instant::now(),
        });
        let incremental = config.aof_rewrite_incremental_fsync && !config.no_appendfsync_on_rewrite;
        if reuses_log {
            self.disk.begin_base_again(number, base);
        } else {
            self.disk.begin_rewrite(number, log, base, incremental);
        }
        tracing::debug!(number, "rewriting the append-only file");
    }

    /// Switches to the new log, and starts the walk.
    fn switch(&mut self, log: LogFile<TrackedFile>) {
        let Some(running) = &mut self.rewrites.running else { return };
        self.rewrites.next_number = log.number + 1;
        self.earlier_bytes += self.journal.log_size();
        self.submitted = self.journal.seq();
        self.disk.write(self.journal.buffer());
        // Under `always`, every reply waits for the sync of the old log anyway.
        if self.policy == SyncPolicy::Always || self.disk.durable() >= self.submitted {
            self.disk.switch(log);
            self.journal.switch(running.log_salt, HEADER_LEN as u64);
        } else {
            // The overlap lets the new log be written before the old one is durable.
            self.disk.switch_with(log, Some(self.journal.switch_with_overlap(running.log_salt)));
        }
        self.journal.share_bodies(running.shares_bodies);
        self.allows_references = running.allows_references;
        running.walk =
            Some((Walk::Start, BaseFrames::new(running.base_salt).sharing_bodies(running.shares_bodies)));
    }

    /// Finishes the base once the log is durable up to the end of the walk.
    ///
    /// The walk misses a job that was replaced meanwhile, and may miss its successor. Only the log has the successor,
    /// so the log must be durable before the base replaces the old files. If the log is failing, the base replaces it
    /// without waiting.
    fn finish_base_once_log_is_durable(&mut self) {
        let Some(running) = &mut self.rewrites.running else { return };
        let Some(end) = running.awaits_log else { return };
        self.disk.await_progress();
        if self.failure.is_some() || self.disk.durable() >= end {
            running.awaits_log = None;
            self.disk.finish_rewrite();
        } else if self.sync_asked < end {
            self.sync_asked = end;
            self.sync_wanted = self.sync_wanted.max(end);
        }
    }

    /// Records that a base of `size` bytes has replaced the old files. `live` is the accounted bytes of the
    /// jobs.
    fn finished(&mut self, size: u64, live: u64, now: UnixMillis) {
        let Some(running) = self.rewrites.running.take() else { return };
        let took = now.since(running.began);
        self.earlier_bytes = size;
        self.space.note_rewrite(size, self.journal.seq());
        (self.awaits_base, self.keeps_segments, self.is_damaged) = (false, false, false);
        let rewrites = &mut self.rewrites;
        rewrites.base_size = size + self.journal.log_size();
        rewrites.calibration = (size, live.max(running.live_before));
        rewrites.last_took = Some(took.0 / 1000);
        rewrites.last_failed = false;
        rewrites.retry_delay = MIN_RETRY_DELAY;
        // The new log may have been displaced meanwhile.
        rewrites.asked |= self.folder.inventory().has_displaced(Role::Records);
        tracing::info!(
            "append-only file rewritten: {} to {} in {:.1} s",
            size_text(running.size_before),
            size_text(rewrites.base_size),
            took.0 as f64 / 1000.0
        );
    }

    fn rewrite_failed(&mut self, failure: &Failure, now: UnixMillis) {
        tracing::error!(call = failure.call, reason = failure.reason, "Background AOF rewrite failed");
        self.rewrites.failed(now);
        // Retry if the AOF depends on a new base: it lacks jobs, keeps unused segments, or cannot be written.
        // If the disk is full, `space.rs` requests the rewrite once a base fits.
        if !self.has_all_releases() || (self.failure.is_some() && !self.is_out_of_space()) {
            self.rewrites.ask();
        }
    }
}

impl Storage {
    /// Handles the helper thread's events. Returns true if a one-time AOF is finished and must be turned off.
    pub(in crate::net) fn take_rewrite_events(&mut self, engine: &Engine, now: UnixMillis) -> bool {
        let Some(file) = &mut self.aof.file else { return false };
        for event in file.disk.events() {
            match event {
                Event::Begun(log) => file.switch(log),
                Event::Finished(finished) => {
                    file.finished(finished.size, live_bytes(engine), now);
                    if file.once {
                        return true;
                    }
                }
                Event::Failed(failure) => file.rewrite_failed(&failure, now),
            }
        }
        false
    }

    /// Starts a rewrite if one is due. Called periodically, and when a rewrite is requested.
    pub(in crate::net) fn consider_rewrite(
        &mut self,
        engine: &Engine,
        config: &Configuration,
        now: UnixMillis,
    ) {
        if let Some(file) = &mut self.aof.file {
            file.consider_rewrite(config, engine, now);
        }
    }

    /// Asks for a rewrite if the log needs another format.
    pub(in crate::net) fn check_format(&mut self, engine: &Engine, config: &Configuration) {
        if let Some(file) = &mut self.aof.file {
            file.ask_for_shared_bodies(config, engine);
        }
    }

    /// Requests a rewrite for BGREWRITEAOF. Returns the error reply if one is already running.
    pub(in crate::net) fn ask_for_rewrite(
        &mut self,
        engine: &Engine,
        config: &Configuration,
        now: UnixMillis,
    ) -> Result<(), &'static [u8]> {
        let Some(file) = &mut self.aof.file else { return Ok(()) };
        if file.rewrites.running.is_some() {
            return Err(b"ERR Background append only file rewriting already in progress");
        }
        file.rewrites.ask();
        file.rewrites.end_backoff();
        self.consider_rewrite(engine, config, now);
        Ok(())
    }

    /// Runs one time slice of the walk, if one is due.
    pub(in crate::net) fn continue_rewrite(&mut self, engine: &Engine) {
        let Some(file) = &mut self.aof.file else { return };
        file.finish_base_once_log_is_durable();
        let Some(running) = &mut file.rewrites.running else { return };
        let begin = Instant::now();
        if running.walk.is_none() || begin < running.next_slice || file.disk.base_backlog() > MAX_BACKLOG {
            return;
        }
        let (mut walk, mut frames) = running.walk.take().expect("it was just there");
        while walk != Walk::Done && begin.elapsed() < SLICE {
            let bytes = &mut running.bytes;
            walk = engine.walk_entries(walk, BATCH_SLOTS, |entry| frames.add_entry(entry, bytes));
            if bytes.len() >= CHUNK_BYTES {
                running.handed_over += bytes.len() as u64;
                file.disk.write_base(std::mem::take(bytes));
            }
        }
        running.next_slice = begin + begin.elapsed() * (OTHER_WORK_FACTOR + 1);
        if walk == Walk::Done {
            frames.end(&mut running.bytes);
            running.handed_over += running.bytes.len() as u64;
            file.disk.write_base(std::mem::take(&mut running.bytes));
            running.awaits_log = Some(file.journal.seq());
            file.finish_base_once_log_is_durable();
        } else {
            running.walk = Some((walk, frames));
        }
    }

    /// Returns how long the loop may sleep before the next slice of the walk.
    pub(in crate::net) fn time_to_rewrite(&self) -> Option<Duration> {
        let file = self.aof.file.as_ref()?;
        let next = file.rewrites.running()?.next_slice()?;
        // The helper wakes the loop when it has written something.
        let waits = file.disk.base_backlog() > MAX_BACKLOG;
        (!waits).then(|| next.saturating_duration_since(Instant::now()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_causes_a_rewrite_only_if_a_third_of_the_aof_is_dead() {
        let rewrites = Rewrites::new(1, 100);
        assert_eq!([1500, 1001, 1000].map(|live| rewrites.is_due(1500, live, 100)), [false, false, true]);
        assert!(rewrites.is_due(1500, 1200, 20), "a low percentage asks for smaller files");
    }

    #[test]
    fn a_rewrite_is_due_when_most_of_the_aof_is_obsolete() {
        let mut rewrites = Rewrites::new(1, 1000);
        assert_eq!([400, 300].map(|live| rewrites.is_due(1000, live, 100)), [false, true]);
        assert!(!rewrites.is_due(1000, 300, 900));
        rewrites.calibration = (1000, 30);
        assert_eq!([30, 11, 9].map(|live| rewrites.is_due(1000, live, 100)), [false, false, true]);
    }
}
