//! Detects whether the AOF can be written. There are two signs of trouble, with different effects:
//!
//! * The AOF is *failing* while the writer reports an error, or while records are overdue. New jobs are then refused.
//! * Records are *overdue* if they are not safe after [`WRITE_TIMEOUT`], because the disk hangs or keeps reporting an
//!   error. Only then do the replies that wait for them fail.
//!
//! So a brief error, such as a full disk on which space is freed at once, fails no command that has already run.

use super::OpenFile;
use crate::aof::{Failure, SyncPolicy};
use crate::net::storage::Storage;
use crate::net::storage::watchdog::Watchdog;
use crate::types::{Millis, UnixMillis};

/// How long records may take to become as durable as `appendfsync` requires.
pub const WRITE_TIMEOUT: Millis = Millis(3000);
/// A backlog of records gets the extra time that a disk needs at this rate, 20 MB a second.
const SLOWEST_BYTES_PER_MILLI: u64 = 20_000;
/// A sync under `appendfsync everysec` is reported as stalled after this time. Jobs are still accepted, because no
/// reply waits for it.
const SYNC_TIMEOUT: Millis = Millis(6000);

/// What is known of the writer's health.
#[derive(Debug, Default)]
pub(super) struct WriterHealth {
    /// The error that the writer has reported.
    error: Option<Failure>,
    /// Detects overdue records.
    writes: Watchdog,
    /// Detects an overdue background sync under `appendfsync everysec`.
    syncs: Watchdog,
}

/// Which operation is overdue on a disk that reports no error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::net) enum Stall {
    Writes,
    Syncs,
}

impl OpenFile {
    /// Polls the writer's status and checks for stalls. Returns true if failing has begun or ended.
    #[inline]
    fn update_health(&mut self, now: UnixMillis) -> bool {
        let has_new_status = self.poll_writer();
        let was_overdue = self.health.writes.is_overdue();
        self.check_watchdogs(now);
        let has_changed = has_new_status || was_overdue != self.health.writes.is_overdue();
        has_changed && self.update_failure()
    }

    /// Adopts the writer's status if that has changed, and restarts the watchdogs. Returns whether it has changed.
    #[inline]
    fn poll_writer(&mut self) -> bool {
        let Some(status) = self.disk.changed_status() else { return false };
        if status.health.needs_rewrite(self.rewrites.running().is_some()) {
            self.rewrites.ask();
        }
        let error = status.health.failure().cloned();
        // If one error follows another, keep the timer running, or the records would never become overdue.
        let is_lasting = error.is_some() && self.health.error.is_some();
        let writes = if is_lasting { self.health.writes } else { Watchdog::default() };
        self.health = WriterHealth { error, writes, syncs: Watchdog::default() };
        true
    }

    /// Tells the watchdogs how far the writer has got.
    #[inline]
    fn check_watchdogs(&mut self, now: UnixMillis) {
        let (submitted, progress) = (self.submitted.0, self.progress());
        if self.health.error.is_some() {
            // Time the records until they are synced. If only the sync has failed, all of them are written, but the
            // replies to `ADDJOB … SYNC` still wait.
            return self.health.writes.check(submitted, progress.durable.0, WRITE_TIMEOUT, now);
        }
        let safe = progress.safe().0;
        let time_for_backlog = submitted.saturating_sub(safe) / SLOWEST_BYTES_PER_MILLI;
        self.health.writes.check(submitted, safe, Millis(WRITE_TIMEOUT.0 + time_for_backlog), now);
        // Only `everysec` syncs in the background. Under the other policies, nothing that is written awaits such a sync.
        let synced = if self.policy == SyncPolicy::EverySecond { progress.durable } else { progress.written };
        self.health.syncs.check(progress.written.0, synced.0, SYNC_TIMEOUT, now);
    }

    /// Sets `failure` from the writer's error or an overdue write. Returns true if failing has begun or
    /// ended.
    #[cold]
    fn update_failure(&mut self) -> bool {
        let timed_out =
            || Failure { call: "write", reason: "the disk does not answer".to_owned(), code: None };
        let failure = self.health.error.clone().or_else(|| self.health.writes.is_overdue().then(timed_out));
        match (&self.failure, &failure) {
            (None, Some(Failure { call, reason, .. })) => {
                tracing::error!(
                    call,
                    reason,
                    "Error writing to the AOF file; new jobs are refused until it can be written"
                );
            }
            (Some(_), None) => tracing::warn!("AOF write error looks solved, new jobs are accepted again"),
            _ => {}
        }
        let changed = self.failure.is_some() != failure.is_some();
        self.failure = failure;
        changed
    }
}

impl Storage {
    /// Polls the writer's status. If the AOF became writable or unwritable, returns whether it is now failing.
    #[inline]
    pub(in crate::net) fn update_health(&mut self, now: UnixMillis) -> Option<bool> {
        self.repair_files(now);
        let file = self.aof.file.as_mut()?;
        if !file.update_health(now) {
            return None;
        }
        let is_failing = file.failure.is_some();
        if is_failing {
            self.aof.release_transfers();
        }
        Some(is_failing)
    }

    /// Whether records are overdue, because the disk hangs or keeps failing.
    #[inline]
    pub(in crate::net) fn has_overdue_records(&self) -> bool {
        self.aof.file.as_ref().is_some_and(|file| file.health.writes.is_overdue())
    }

    /// Returns the overdue operation of a disk that reports no error, if any.
    pub(in crate::net) fn stall(&self) -> Option<Stall> {
        let health = &self.aof.file.as_ref().filter(|file| file.health.error.is_none())?.health;
        if health.writes.is_overdue() {
            Some(Stall::Writes)
        } else {
            health.syncs.is_overdue().then_some(Stall::Syncs)
        }
    }

    pub(in crate::net::storage) fn next_writer_check(&self) -> Option<UnixMillis> {
        let health = &self.aof.file.as_ref()?.health;
        health.writes.next_check().into_iter().chain(health.syncs.next_check()).min()
    }
}
