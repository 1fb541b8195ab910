//! The AOF writer, a state machine that decides when appended records are written and synced, and how to
//! recover from disk errors.
//!
//! The writer has no thread and no clock. Its driver feeds it bytes, calls [`Writer::run`] with the time,
//! performs the sync that it requests, and publishes its [`Progress`].
//!
//! * Group commit: all pending bytes are written together and synced together.
//! * After a failed write, the writer truncates the file to its previous length, keeps the bytes, and retries
//!   with exponential backoff, up to a second. Nothing is lost, and writing resumes when the disk recovers.
//! * A failed sync is not retried, because operating systems drop the pages that they could not write and
//!   then report success. The log is then *lost*: new bytes are dropped and nothing more counts as durable,
//!   until a rewrite has created a new log and a new base from memory.
//! * The log is also lost if writes fail for so long that too many bytes are pending, and if another program
//!   displaces it or a file before it (`FileLayer::is_displaced`).
//! * Logs are synced in order. The next log may be written earlier if it has an overlap mark (`overlap.rs`).
//!
//! A rewrite calls `switch` to start a new log, and `anchored` when the base of that log is finished.

use std::io;

use super::layer::{FileLayer, uninterrupted, write_all};
use super::overlap::Overlap;
use crate::types::Millis;

/// A position in the stream of appended bytes, counted since the writer was started, over all files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Seq(pub u64);

/// When written bytes are synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncPolicy {
    /// Before any reply or message that depends on them is sent.
    Always,
    /// Once a second.
    EverySecond,
    /// When the operating system decides.
    No,
}

/// The writer's positions and health.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The position up to which records survive a crash of the process.
    pub written: Seq,
    /// The position up to which records survive a power loss.
    pub durable: Seq,
    /// Whether the log can be written and trusted.
    pub health: Health,
}

/// The state of the log with respect to disk errors.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Health {
    /// There is no error.
    #[default]
    Good,
    /// Writes are failing, and are being retried.
    Failing(Failure),
    /// The log cannot be trusted. A new log and a new base are needed.
    Lost(Failure),
    /// A new log replaces one whose sync failed, and the base of the new log is not finished.
    Recovering(Failure),
}

impl Health {
    /// Returns the current error, for as long as it affects replies that wait for the AOF.
    pub fn failure(&self) -> Option<&Failure> {
        match self {
            Health::Good => None,
            Health::Failing(failure) | Health::Lost(failure) | Health::Recovering(failure) => Some(failure),
        }
    }

    /// Returns whether the caller must request a rewrite, without which the AOF never recovers. That includes
    /// `Recovering` while no rewrite runs, because the base may have failed before it was known to be needed.
    pub fn needs_rewrite(&self, is_rewriting: bool) -> bool {
        match self {
            Health::Good | Health::Failing(_) => false,
            Health::Lost(_) => true,
            Health::Recovering(_) => !is_rewriting,
        }
    }
}

/// A disk error, in a form that can be shown to users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The name of the failed operation.
    pub call: &'static str,
    /// The operating system's message.
    pub reason: String,
    /// The operating system's error code, if there is one.
    pub code: Option<i32>,
}

impl Failure {
    pub(crate) fn new(call: &'static str, error: &io::Error) -> Failure {
        let text = error.to_string();
        // Removes the suffix, such as ` (os error 28)`, that Rust adds to the message.
        let reason = text.split(" (os error").next().unwrap_or_default().to_owned();
        Failure { call, reason, code: error.raw_os_error() }
    }

    /// The failure of files that a restart would not find.
    pub(crate) fn displaced() -> Failure {
        let reason = "another program has deleted, replaced or truncated a file".to_owned();
        Failure { call: "stat", reason, code: None }
    }

    pub(crate) fn kind(&self) -> Option<io::ErrorKind> {
        self.code.map(|code| io::Error::from_raw_os_error(code).kind())
    }
}

/// A log that can be written to.
#[derive(Clone, Debug)]
pub struct LogFile<F> {
    /// The open file.
    pub file: F,
    /// Its number.
    pub number: u64,
    /// Where its last record ends.
    pub size: u64,
}

/// A sync that is due: the driver performs it on this file and reports to [`Writer::synced`].
#[derive(Clone, Debug)]
pub struct SyncTask<F> {
    file: F,
    number: u64,
    /// The position that is durable once the sync succeeds.
    up_to: Seq,
}

/// A log that the writer will switch to. `from` is its first stream position, and `waiting` its bytes so far.
#[derive(Debug)]
struct NextLog<F> {
    log: LogFile<F>,
    from: Seq,
    waiting: Vec<u8>,
    overlap: Option<Overlap>,
}

/// A log that is completely written, up to the stream position `until`, but not durable yet.
#[derive(Debug)]
struct PreviousLog<F> {
    log: LogFile<F>,
    until: Seq,
}

impl<F> SyncTask<F> {
    /// Returns the number of the log to sync.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// Syncs the file. `layer` can be any layer for the same directory.
    pub fn perform<L: FileLayer<File = F>>(&self, layer: &mut L) -> io::Result<()> {
        uninterrupted(|| layer.sync(&self.file))
    }
}

/// Writes the log, and decides when to sync it. See the module documentation.
#[derive(Debug)]
pub struct Writer<L: FileLayer> {
    layer: L,
    policy: SyncPolicy,
    log: LogFile<L::File>,
    /// Bytes that are not written yet.
    waiting: Vec<u8>,
    /// The log that follows `log`, from `switch` until the writer starts it.
    next: Option<NextLog<L::File>>,
    /// The log before `log`, while it is still being synced.
    previous: Option<PreviousLog<L::File>>,
    /// Set while the current log begins with an overlap mark that must be cleared.
    overlap: Option<Overlap>,
    /// The position after the last byte that was fed.
    fed: Seq,
    written: Seq,
    durable: Seq,
    /// The position up to which a sync was requested, whatever the policy.
    sync_wanted: Seq,
    /// Whether the driver is performing a sync whose result is still awaited.
    syncing: bool,
    last_sync: Millis,
    delayed_syncs: u64,
    health: Health,
    /// The `written` and `durable` positions at the time when the log was lost. They are published until the
    /// new log has its base.
    frozen: Option<(Seq, Seq)>,
    /// The earliest time for the next write, after a failed one.
    retry_at: Millis,
    backoff: Millis,
}

/// The backoff after the first failed write. It doubles up to `MAX_BACKOFF`.
const FIRST_BACKOFF: Millis = Millis(50);
const MAX_BACKOFF: Millis = Millis(1000);
const SECOND: Millis = Millis(1000);

/// The most bytes that are kept while writes fail. Beyond that, it is cheaper to rewrite the AOF once the
/// disk recovers.
const MAX_WAITING: usize = 256 << 20;
/// The capacity to which the buffer shrinks once it is empty.
const IDLE_CAPACITY: usize = 4 << 20;

impl<L: FileLayer> Writer<L> {
    /// Creates a writer that appends to `log`, whose existing content must be durable.
    pub fn new(layer: L, log: LogFile<L::File>, policy: SyncPolicy, now: Millis) -> Writer<L> {
        Writer {
            layer,
            policy,
            log,
            waiting: Vec::new(),
            next: None,
            previous: None,
            overlap: None,
            fed: Seq(0),
            written: Seq(0),
            durable: Seq(0),
            sync_wanted: Seq(0),
            syncing: false,
            last_sync: now,
            delayed_syncs: 0,
            health: Health::Good,
            frozen: None,
            retry_at: Millis(0),
            backoff: FIRST_BACKOFF,
        }
    }

    /// Takes appended frames, and leaves `bytes` empty. If no bytes are pending, it swaps the buffers instead
    /// of copying, so both are reused.
    pub fn feed(&mut self, bytes: &mut Vec<u8>) {
        self.fed.0 += bytes.len() as u64;
        let waiting = self.next.as_mut().map_or(&mut self.waiting, |next| &mut next.waiting);
        if matches!(self.health, Health::Lost(_)) {
            bytes.clear();
        } else if waiting.is_empty() {
            std::mem::swap(waiting, bytes);
            bytes.clear();
        } else {
            waiting.append(bytes);
        }
    }

    /// Requests that everything up to this position be synced soon, whatever the policy.
    pub fn want_sync(&mut self, up_to: Seq) {
        self.sync_wanted = self.sync_wanted.max(up_to);
    }

    /// Changes the policy. Bytes that were fed under `always` are still synced, because their callers did not
    /// have to request it.
    pub fn set_policy(&mut self, policy: SyncPolicy) {
        if self.policy == SyncPolicy::Always {
            self.want_sync(self.fed);
        }
        self.policy = policy;
    }

    /// Directs the frames that are fed from now on to another log. The writer starts that log once all
    /// earlier bytes are written and synced, whatever the policy, so that a later file never holds records
    /// whose predecessors are missing. A lost log is abandoned at once.
    ///
    /// Must not be called while [`Writer::is_switching`] is true.
    #[cfg(feature = "internals")]
    pub fn switch(&mut self, log: LogFile<L::File>) {
        self.switch_with(log, None);
    }

    /// Like `switch`, but a log with an overlap mark is started as soon as all earlier bytes are written.
    /// Their sync follows.
    #[doc(hidden)]
    pub fn switch_with(&mut self, log: LogFile<L::File>, overlap: Option<Overlap>) {
        assert!(self.next.is_none(), "one log after the other");
        self.next = Some(NextLog { log, from: self.fed, waiting: Vec::new(), overlap });
        if matches!(self.health, Health::Lost(_)) {
            let next = self.next.take().expect("it was just put there");
            self.skip_to(next);
        }
    }

    /// Switches to the next log without finishing the current one, whose records a base replaces or will
    /// replace.
    fn skip_to(&mut self, next: NextLog<L::File>) {
        self.release_previous();
        (self.log, self.waiting, self.overlap) = (next.log, next.waiting, next.overlap);
        // If the skipped log was lost, `frozen` keeps these positions from being published too early.
        (self.written, self.durable) = (next.from, next.from);
        self.syncing = false;
        self.retry_at = Millis(0);
        self.health = match std::mem::take(&mut self.health) {
            Health::Failing(failure) | Health::Lost(failure) => Health::Recovering(failure),
            health => health,
        };
    }

    /// Returns whether a log is waiting to be started.
    pub fn is_switching(&self) -> bool {
        self.next.is_some()
    }

    /// Returns whether the previous log is still being synced.
    #[doc(hidden)]
    pub fn is_overlapping(&self) -> bool {
        self.previous.is_some()
    }

    /// Returns whether the next log may be started: all earlier bytes are durable, or they are written and
    /// the next log has an overlap mark. At most two logs overlap.
    fn may_begin(&self, next: &NextLog<L::File>) -> bool {
        let is_written = self.written >= next.from && self.previous.is_none();
        self.durable >= next.from || (is_written && next.overlap.is_some())
    }

    /// Switches to the next log, once `may_begin` allows it.
    fn begin_next(&mut self) {
        let next = self.next.take().expect("there is a next log");
        let log = std::mem::replace(&mut self.log, next.log);
        (self.waiting, self.overlap) = (next.waiting, next.overlap);
        if self.durable < next.from {
            self.previous = Some(PreviousLog { log, until: next.from });
        } else {
            self.syncing = false;
        }
    }

    /// Stops tracking the previous log, because it is durable, or a base replaces it or will replace it.
    fn release_previous(&mut self) {
        if let Some(previous) = self.previous.take() {
            (self.durable, self.syncing) = (previous.until, false);
        }
    }

    /// Reports that the base with this number is finished. The log with the same number can then be trusted,
    /// and the bytes that were pending for earlier logs are no longer needed.
    pub fn anchored(&mut self, number: u64) {
        if let Some(next) = self.next.take_if(|next| next.log.number == number) {
            self.skip_to(next);
        }
        if number != self.log.number {
            return;
        }
        self.release_previous();
        if matches!(self.health, Health::Recovering(_)) {
            self.health = Health::Good;
        }
        if !matches!(self.health, Health::Lost(_)) {
            self.frozen = None;
        }
    }

    /// Writes the pending bytes, unless the writer is backing off. Returns a sync if one is due.
    pub fn run(&mut self, now: Millis) -> Option<SyncTask<L::File>> {
        // The log that takes the place of a lost one may be displaced too.
        while !matches!(self.health, Health::Lost(_)) && self.layer.is_displaced(&self.log.file) {
            self.mark_lost(Failure::displaced());
        }
        if now >= self.retry_at {
            self.write(now);
        }
        self.end_overlap();
        if self.next.as_ref().is_some_and(|next| self.may_begin(next)) {
            self.begin_next();
            self.write(now);
            self.end_overlap();
        }
        self.due_sync(now)
    }

    /// Clears the overlap mark once the previous log is durable, before the first sync of the current log.
    fn end_overlap(&mut self) {
        let is_due = |overlap: &mut Overlap| self.previous.is_none() && overlap.is_within(self.log.size);
        if let Some(overlap) = self.overlap.take_if(is_due) {
            overlap.clear(&mut self.layer, &self.log.file);
        }
    }

    fn write(&mut self, now: Millis) {
        if self.waiting.is_empty() || matches!(self.health, Health::Lost(_)) {
            return;
        }
        match write_all(&mut self.layer, &self.log.file, self.log.size, &self.waiting) {
            Ok(()) => {
                self.log.size += self.waiting.len() as u64;
                self.written.0 += self.waiting.len() as u64;
                self.waiting.clear();
                self.waiting.shrink_to(IDLE_CAPACITY);
                self.backoff = FIRST_BACKOFF;
                self.health = match std::mem::take(&mut self.health) {
                    // Writing works again. If `frozen` is set, an earlier log was lost, and a base is still
                    // needed.
                    Health::Failing(_) if self.frozen.is_none() => Health::Good,
                    Health::Failing(failure) => Health::Recovering(failure),
                    health => health,
                };
            }
            Err(error) => self.write_failed(Failure::new("write", &error), now),
        }
    }

    fn write_failed(&mut self, failure: Failure, now: Millis) {
        // A failed truncation is harmless: the next attempt writes at the same offset, and readers expect a
        // partial record at the end of a log.
        let (layer, log) = (&mut self.layer, &self.log);
        let _ = uninterrupted(|| layer.truncate(&log.file, log.size));
        self.retry_at = Millis(now.0 + self.backoff.0);
        self.backoff = Millis((self.backoff.0 * 2).min(MAX_BACKOFF.0));
        if self.waiting_len() > MAX_WAITING {
            self.mark_lost(failure);
        } else {
            self.health = Health::Failing(failure);
        }
    }

    /// Gives up the current log: drops its pending bytes, and freezes the published positions.
    fn mark_lost(&mut self, failure: Failure) {
        self.frozen.get_or_insert((self.written, self.durable));
        self.release_previous();
        self.waiting = Vec::new();
        self.health = Health::Lost(failure);
        // A pending next log replaces the lost one, whatever it was created for.
        if let Some(next) = self.next.take() {
            self.skip_to(next);
        }
    }

    /// Starts a sync if there are unsynced bytes, and the policy, a switch of logs or a request calls for
    /// one.
    fn due_sync(&mut self, now: Millis) -> Option<SyncTask<L::File>> {
        let nothing_new = self.durable >= self.written || matches!(self.health, Health::Lost(_));
        if nothing_new {
            return None;
        }
        let by_policy = match self.policy {
            SyncPolicy::Always => true,
            SyncPolicy::EverySecond => now.0 >= self.last_sync.0 + SECOND.0,
            SyncPolicy::No => false,
        };
        if self.syncing {
            self.delayed_syncs += u64::from(by_policy);
            return None;
        }
        let due =
            by_policy || self.next.is_some() || self.previous.is_some() || self.sync_wanted > self.durable;
        due.then(|| self.begin_sync(now))
    }

    /// Starts a sync of the previous log if there is one, or else of the current log.
    fn begin_sync(&mut self, now: Millis) -> SyncTask<L::File> {
        self.syncing = true;
        self.last_sync = now;
        let (log, up_to) = self
            .previous
            .as_ref()
            .map_or((&self.log, self.written), |previous| (&previous.log, previous.until));
        SyncTask { file: log.file.clone(), number: log.number, up_to }
    }

    /// Records the result of a sync. Ignores the result for a log that the writer has left meanwhile.
    pub fn synced(&mut self, task: &SyncTask<L::File>, result: io::Result<()>) {
        let previous_end = self.previous.as_ref().map(|previous| previous.until);
        let syncing_log = self.previous.as_ref().map_or(&self.log, |previous| &previous.log);
        if task.number != syncing_log.number {
            return;
        }
        self.syncing = false;
        match result {
            Ok(()) if previous_end == Some(task.up_to) => self.release_previous(),
            Ok(()) => self.durable = self.durable.max(task.up_to),
            // Only the previous log is lost. The current log is intact, but needs its base.
            Err(error) if previous_end.is_some() => {
                self.frozen.get_or_insert((self.written, self.durable));
                self.release_previous();
                self.health = Health::Recovering(Failure::new("fsync", &error));
            }
            Err(error) if matches!(self.health, Health::Lost(_)) => drop(error),
            Err(error) => self.mark_lost(Failure::new("fsync", &error)),
        }
    }

    /// Writes and syncs everything before it returns; called when the process ends.
    pub fn sync_now(&mut self, now: Millis) {
        self.retry_at = now;
        self.want_sync(self.fed);
        // A sync that is in progress may have started before the last write.
        self.syncing = false;
        // Once each for the previous, the current and the next log.
        for _ in 0..3 {
            if let Some(task) = self.run(now) {
                self.perform(&task);
            }
        }
    }

    /// Performs a sync on the driver's own thread.
    pub fn perform(&mut self, task: &SyncTask<L::File>) {
        let result = task.perform(&mut self.layer);
        self.synced(task, result);
    }

    /// Returns how often a sync was due while the previous one was still in progress.
    pub fn delayed_syncs(&self) -> u64 {
        self.delayed_syncs
    }

    /// Returns when [`Writer::run`] must next be called, even if nothing is fed.
    pub fn next_time(&self) -> Option<Millis> {
        if matches!(self.health, Health::Lost(_)) {
            return None;
        }
        let retry = (self.waiting_len() > 0).then_some(self.retry_at);
        let unsynced = self.durable < self.written && self.policy == SyncPolicy::EverySecond && !self.syncing;
        let sync = unsynced.then_some(Millis(self.last_sync.0 + SECOND.0));
        retry.into_iter().chain(sync).min()
    }

    /// Returns the positions and the health. After a log is lost, the positions stay fixed until its
    /// successor has a base.
    pub fn progress(&self) -> Progress {
        let (written, durable) = self.frozen.unwrap_or((self.written, self.durable));
        Progress { written, durable, health: self.health.clone() }
    }

    /// Returns the current log.
    pub fn log(&self) -> &LogFile<L::File> {
        &self.log
    }

    /// Returns the number of bytes that wait to be written.
    pub fn waiting_len(&self) -> usize {
        self.waiting.len() + self.next.as_ref().map_or(0, |next| next.waiting.len())
    }

    /// Returns whether a sync is in progress.
    pub fn is_syncing(&self) -> bool {
        self.syncing
    }
}
