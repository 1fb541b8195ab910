//! Keeps `nodes.conf` up to date from a thread, so that only the replies that depend on the file wait for the disk.
//!
//! Each change gets a sequence number. The changes that accumulate while the thread is busy are written and synced
//! together (group commit). The file is compacted when the appended changes outgrow the table.
//!
//! Formatting many policies takes too long for one iteration of the event loop. A large file is therefore compacted in
//! batches, and its policies are copied from the old file when only the nodes have changed.
//!
//! The file holds the node table: the nodes, followed by rows of policies and users. `note` queues a change,
//! `submit` hands the queued changes to the thread, and `collect` takes its result. A change is settled once
//! its success or failure has been reported to those who wait for it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::nodes_file::{NodesFile, Replacement, Sizes, Update};
use super::watchdog::Watchdog;
use super::worker::Worker;
use super::{OutputHold, Storage};
use crate::bus::{CHANGES_FOLLOW, NodesConf, change_lines};
use crate::disk::{Inventory, Wake};
use crate::engine::{Engine, RowWalk};
use crate::net::process::os_text;
use crate::types::{Millis, PolicyRow, UnixMillis};

/// How long after a failure the file is written again.
const RETRY_DELAY: Millis = Millis(1000);
/// After this time, the replies and messages that wait for an update treat it as failed.
const TIMEOUT: Millis = Millis(4000);
const TIMED_OUT: &str = "the disk does not answer";
/// The appended changes may always reach this size before compaction, however small the table is.
const MIN_CHANGES: u64 = 256 << 10;
/// A file of this size or more is not rewritten in one step. It has about a thousand rows, which is what one iteration
/// may format.
const LARGE_FILE_BYTES: u64 = MIN_CHANGES / 2;

#[derive(Debug)]
pub(super) struct NodesSaver {
    worker: Worker<Update, io::Result<Sizes>>,
    sizes: Sizes,
    /// What has changed since the last update began.
    next: Update,
    /// The next update must replace the whole file.
    needs_whole: bool,
    /// The running update replaces the whole file.
    is_writing_whole: bool,
    /// The running update replaces the table, so `sizes` is out of date.
    is_replacing_table: bool,
    /// The sequence number of the last change.
    changed: u64,
    /// The last change that was passed to the thread.
    submitted: u64,
    /// The last change that the thread has finished.
    finished: u64,
    /// The last change whose result was reported. A timeout moves this ahead of `finished`.
    settled: u64,
    /// Why the file could not be written, and when that is tried again.
    failure: Option<(String, UnixMillis)>,
    watchdog: Watchdog,
    /// The value of `Stored::replacements` when the rows were last written. The engine advances that counter
    /// when the rows must be rewritten in full.
    replacements: u64,
    compaction: Option<Compaction>,
}

/// A compaction in progress: the rows collected so far for the next file.
#[derive(Debug, Default)]
struct Compaction {
    walk: RowWalk,
    rows: String,
    /// The size of the changes since the walk began. They form the end of the current file.
    changes: u64,
    is_complete: bool,
}

impl NodesSaver {
    pub(super) fn start(
        mut file: NodesFile,
        inventory: Arc<Inventory>,
        wake: Wake,
        now: UnixMillis,
    ) -> io::Result<NodesSaver> {
        let sizes = file.sizes();
        file.track(&inventory)?;
        // The size is 0 if a full disk has prevented the save at startup. Begin as after a failed update
        // then.
        let is_unwritten = sizes.file == 0;
        Ok(NodesSaver {
            worker: Worker::start("nodes-file", wake, move |update| {
                file.apply_tracked(&update, &inventory).map(|()| file.sizes())
            })?,
            sizes,
            next: Update::default(),
            needs_whole: is_unwritten,
            is_writing_whole: false,
            is_replacing_table: false,
            changed: 0,
            submitted: 0,
            finished: 0,
            settled: 0,
            failure: is_unwritten.then(|| ("the disk is full".to_owned(), now + RETRY_DELAY)),
            watchdog: Watchdog::default(),
            replacements: 0,
            compaction: None,
        })
    }

    /// Ends the thread, which releases the lock.
    pub(super) fn release_lock(self) {
        self.worker.stop_unless_hung();
    }

    /// The number of the last change for which nothing has to wait any more.
    #[inline]
    pub(super) fn settled(&self) -> u64 {
        self.settled
    }

    /// Returns the next deadline for work that the thread will not wake the loop for.
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        let is_walking = self.compaction.as_ref().is_some_and(|compaction| !compaction.is_complete);
        let can_submit = !self.worker.is_busy() && self.changed > self.submitted;
        if is_walking || can_submit {
            // Time 0 means at once.
            return Some(UnixMillis(0));
        }
        if self.worker.is_busy() {
            self.watchdog.next_check()
        } else {
            self.failure.as_ref().map(|(_, at)| *at)
        }
    }

    /// Adds changes to the next update, or decides that it replaces the whole file. Starts a compaction if
    /// one is due.
    fn note(&mut self, changes: &NodesConf, engine: &Engine) {
        self.changed += 1;
        let max_changes = self.sizes.table.max(MIN_CHANGES);
        self.needs_whole |= self.replacements != engine.stored().replacements()
            || !changes.nodes.is_empty() && self.sizes.file < LARGE_FILE_BYTES
            // Changes must not pile up in memory behind a disk that hangs.
            || self.watchdog.is_overdue();
        if self.needs_whole {
            (self.next, self.compaction) = (Update::default(), None);
            return;
        }
        let text = change_lines(&changes.policies);
        self.next.changes.push_str(&text);
        self.next.has_users |= changes.policies.iter().any(PolicyRow::is_of_user);
        if !changes.nodes.is_empty() {
            self.next.replacement = Some(Replacement::Nodes(changes.node_lines()));
        }
        match &mut self.compaction {
            Some(compaction) => compaction.changes += text.len() as u64,
            None if self.sizes.file - self.sizes.table > max_changes && !self.is_replacing_table => {
                self.compaction = Some(Compaction::default())
            }
            None => {}
        }
    }

    /// Has the whole file written again, although nothing has changed.
    pub(super) fn save_whole(&mut self) {
        self.changed += 1;
        (self.needs_whole, self.next, self.compaction) = (true, Update::default(), None);
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    /// Formats the next batch of rows, if a compaction is still collecting them.
    fn continue_compaction(&mut self, engine: &Engine) {
        if let Some(Compaction { walk, rows, is_complete: is_complete @ false, .. }) = &mut self.compaction {
            *is_complete = !walk.next_batch(engine.stored(), |row| NodesConf::write_row(rows, &row));
        }
    }

    /// Hands the next update to the thread, if there is one and the thread is idle.
    fn submit(&mut self, engine: &Engine, now: UnixMillis) {
        if self.worker.is_busy() {
            return;
        }
        let compacted = self.compaction.take_if(|compaction| compaction.is_complete);
        let is_retry_due = self.failure.as_ref().is_some_and(|(_, at)| *at <= now);
        if self.changed == self.submitted && compacted.is_none() && !is_retry_due {
            return;
        }
        let mut update = std::mem::take(&mut self.next);
        self.is_writing_whole = std::mem::take(&mut self.needs_whole);
        // If the table is replaced: its rows, and how many bytes of changes to keep from the end of the file.
        let new_rows = match self.is_writing_whole {
            true => {
                self.replacements = engine.stored().replacements();
                Some((engine.stored().row_lines(), 0))
            }
            false => compacted.map(|compaction| (compaction.rows, compaction.changes)),
        };
        self.is_replacing_table = new_rows.is_some();
        if let Some((mut rows, kept)) = new_rows {
            let (stored, table) = (engine.stored(), engine.stored().node_table());
            rows.extend([&table.policy_lines(), CHANGES_FOLLOW, "\n"]);
            update.has_users = stored.knows_users() || !stored.users_in_file().is_empty();
            update.replacement = Some(Replacement::Table { nodes: table.node_lines(), rows, kept });
        }
        // An update without a change needs a number too, so that the watchdog can time it.
        self.changed = self.changed.max(self.submitted + 1);
        self.submitted = self.changed;
        self.worker.submit(update);
    }

    /// Takes the thread's report if it arrives within `timeout`. Returns the result for the waiting replies.
    fn collect(&mut self, timeout: Duration, now: UnixMillis) -> Option<Result<(), String>> {
        let report = self.worker.report(timeout)?;
        (self.finished, self.is_replacing_table) = (self.submitted, false);
        match report {
            Ok(sizes) => {
                if self.failure.take().is_some() {
                    tracing::info!("the node table is saved now");
                }
                (self.sizes, self.settled) = (sizes, self.settled.max(self.submitted));
                Some(Ok(()))
            }
            Err(error) => {
                (self.needs_whole, self.next, self.compaction) = (true, Update::default(), None);
                // Before reporting a failure, try a new file, which may succeed where the old one was deleted
                // or cannot be synced. Counting a change makes `submit` do that at once.
                if !self.is_writing_whole {
                    self.changed += 1;
                    return None;
                }
                if self.failure.replace((os_text(&error), now + RETRY_DELAY)).is_none() {
                    tracing::error!(%error, "cannot save the node table");
                }
                (self.settled, self.submitted, self.finished) = (self.changed, self.changed, self.changed);
                Some(Err(os_text(&error)))
            }
        }
    }

    /// Collects the running update and submits the next. Returns the result for the waiting replies, if there
    /// is one.
    fn advance(&mut self, engine: &Engine, timeout: Duration, now: UnixMillis) -> Option<Result<(), String>> {
        let result = self.collect(timeout, now);
        self.submit(engine, now);
        self.watchdog.check(self.submitted, self.finished, TIMEOUT, now);
        if result.is_none() && self.watchdog.is_overdue() && self.settled < self.changed {
            self.settled = self.changed;
            return Some(Err(TIMED_OUT.to_owned()));
        }
        result
    }
}

impl Storage {
    /// Queues changes to the node table for saving. Returns the hold for output that depends on them.
    pub(in crate::net) fn store_nodes(&mut self, changes: &NodesConf, engine: &Engine) -> OutputHold {
        self.nodes.note(changes, engine);
        self.nodes_hold()
    }

    /// Returns the hold that waits for all changes to the node table so far.
    pub(in crate::net) fn nodes_hold(&self) -> OutputHold {
        if self.nodes.settled < self.nodes.changed {
            OutputHold::of_table(self.nodes.changed)
        } else {
            OutputHold::NONE
        }
    }

    /// Does one step of the compaction of the node table, if one is running.
    pub(in crate::net) fn compact_nodes_file(&mut self, engine: &Engine) {
        self.nodes.continue_compaction(engine);
    }

    /// Continues saving the node table, waiting up to `timeout` for the running update. Returns a result if changes
    /// have settled. An error applies to all changes so far.
    #[inline]
    pub(in crate::net) fn save_nodes(
        &mut self,
        engine: &Engine,
        timeout: Duration,
        now: UnixMillis,
    ) -> Option<Result<(), String>> {
        let nodes = &mut self.nodes;
        if nodes.finished == nodes.changed && nodes.failure.is_none() && nodes.compaction.is_none() {
            return None;
        }
        let settled = nodes.settled;
        let result = nodes.advance(engine, timeout, now);
        if let Some(Err(_)) = result {
            self.aof.drop_messages_for_table(settled);
        }
        result
    }

    /// Whether the thread has changes to the node table left to write.
    pub(in crate::net) fn is_saving_nodes(&self) -> bool {
        self.nodes.finished < self.nodes.changed
    }

    /// Returns whether all changes to the node table are saved, or `None` while that is undecided.
    pub(in crate::net) fn has_saved_nodes(&self) -> Option<bool> {
        match self.nodes_file_failure() {
            Some(_) => self.nodes_hold().is_none().then_some(false),
            None => (!self.is_saving_nodes()).then_some(true),
        }
    }

    /// Returns why the node table on disk is out of date, if saving it has failed or stalled.
    pub(in crate::net) fn nodes_file_failure(&self) -> Option<&str> {
        let failure = self.nodes.failure.as_ref().map(|(why, _)| why.as_str());
        self.nodes.watchdog.is_overdue().then_some(TIMED_OUT).or(failure)
    }
}
