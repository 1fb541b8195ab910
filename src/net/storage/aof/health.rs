//! Detects whether the AOF can be written. An overdue write counts as failed, because a hanging disk reports no error.
//!
//! Replies wait for records until those are overdue, whether the disk hangs or keeps reporting an error. A brief error, such
//! as a full disk that the ballast relieves, therefore fails no command that has already run.

use super::OpenFile;
use crate::aof::{Failure, SyncPolicy};
use crate::net::storage::Storage;
use crate::net::storage::watchdog::Watchdog;
use crate::types::{Millis, UnixMillis};

/// How long records may take to become as durable as `appendfsync` requires. A large backlog gets extra time, computed
/// at the slowest acceptable rate.
pub const WRITE_TIMEOUT: Millis = Millis(3000);
const SLOWEST_BYTES_PER_MILLI: u64 = 20_000;
/// A sync under `appendfsync everysec` is reported as stalled after this time. Jobs are still accepted, because no
/// reply waits for it.
const SYNC_TIMEOUT: Millis = Millis(6000);

/// What is known of the writer's health.
#[derive(Debug, Default)]
pub(super) struct WriterHealth {
    /// The error that the writer has reported.
    error: Option<Failure>,
    /// Times the records until they are as durable as `appendfsync` requires, or during an error until they are synced.
    writes: Watchdog,
    /// Times the background sync of `appendfsync everysec`.
    syncs: Watchdog,
}

/// Which operation is overdue on a disk that reports no error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::net) enum Stall {
    Writes,
    Syncs,
}

impl OpenFile {
    /// Polls the writer's status and checks for stalls. Returns true if the file became writable or unwritable.
    #[inline]
    fn update_health(&mut self, now: UnixMillis) -> bool {
        let status = self.disk.changed_status();
        let has_news = status.is_some();
        if let Some(status) = status {
            if status.health.needs_rewrite(self.rewrites.running().is_some()) {
                self.rewrites.ask();
            }
            let error = status.health.failure().cloned();
            // One error that follows another does not restart the timer.
            let is_lasting = error.is_some() && self.health.error.is_some();
            let writes = if is_lasting { self.health.writes } else { Watchdog::default() };
            self.health = WriterHealth { error, writes, syncs: Watchdog::default() };
        }
        let (was_stalled, progress) = (self.health.writes.is_overdue(), self.progress());
        if self.health.error.is_some() {
            // After a failed sync all records may be written, while replies to SYNC still wait for them.
            self.health.writes.check(self.submitted.0, progress.durable.0, WRITE_TIMEOUT, now);
        } else {
            let (submitted, safe) = (self.submitted.0, progress.safe().0);
            let allowance =
                Millis(WRITE_TIMEOUT.0 + submitted.saturating_sub(safe) / SLOWEST_BYTES_PER_MILLI);
            self.health.writes.check(submitted, safe, allowance, now);
            // Only `everysec` has a background sync. Under the other policies this watchdog sees no backlog.
            let synced =
                if self.policy == SyncPolicy::EverySecond { progress.durable } else { progress.written };
            self.health.syncs.check(progress.written.0, synced.0, SYNC_TIMEOUT, now);
        }
        (has_news || was_stalled != self.health.writes.is_overdue()) && self.adopt_failure()
    }

    /// Sets `failure` from the writer's error or an overdue write. Returns true if failing has begun or
    /// ended.
    #[cold]
    fn adopt_failure(&mut self) -> bool {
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
