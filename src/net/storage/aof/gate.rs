//! Appends the engine's records to the append-only file (AOF), and says whether the output that depends on them may be
//! sent. `hold.rs` has the rule, and `held_messages.rs` keeps the messages that must wait.
//!
//! A record passes three stages:
//!
//! 1. `append` encodes it into a buffer, after the engine has handled one input (a *step*).
//! 2. `submit_due_records` hands the buffer to the writer thread, at the end of the event loop's iteration. If no reply or
//!    message follows the records, they first wait briefly for others, because waking the writer costs several system
//!    calls.
//! 3. The writer writes and syncs it, and reports its `Progress`. `allows` then lets the step's output go.

use super::OpenFile;
use crate::aof::{Seq, SyncPolicy};
use crate::engine::{Effect, Effects, Engine};
use crate::net::storage::Storage;
use crate::net::storage::hold::{OutputHold, Progress};
use crate::types::{Millis, UnixMillis};

/// Records that no output follows wait for the next write for at most this time, and up to this many bytes.
const MAX_WRITE_DELAY: Millis = Millis(50);
const MAX_DELAYED_BYTES: u64 = 64 << 10;
/// A deadline that has always passed.
const AT_ONCE: UnixMillis = UnixMillis(0);

impl OpenFile {
    /// Passes the records encoded since the last call to the writer thread.
    fn submit(&mut self) {
        self.submit_by = None;
        if self.journal.seq() > self.submitted {
            self.submitted = self.journal.seq();
            self.disk.write(self.journal.buffer());
        }
        let wanted = std::mem::take(&mut self.sync_wanted);
        // Under `always` the writer syncs without being asked.
        if wanted > self.disk.durable() && self.policy != SyncPolicy::Always {
            self.disk.want_sync(wanted);
        }
    }

    /// Unlocks the AOF without waiting for its records to be written.
    pub(in crate::net::storage) fn release_lock(self) {
        self.space.release_lock();
    }

    pub(super) fn progress(&self) -> Progress {
        Progress {
            policy: self.policy,
            written: self.disk.written(),
            durable: self.disk.durable(),
            is_failing: self.failure.is_some(),
        }
    }
}

impl Storage {
    /// Appends the records of a step. Returns what its replies and confirmations must wait for.
    #[inline]
    pub(in crate::net) fn append(&mut self, effects: &Effects) -> OutputHold {
        let Some(file) = self.aof.file.as_mut() else { return OutputHold::NONE };
        file.journal.append_step(effects.appended_parts());
        let position = file.journal.seq();
        let hold = OutputHold::of_step(effects.hold(), position, file.policy, file.failure.is_some());
        let has_new_records = position > file.submitted;
        let has_waiting_output = !hold.is_none() && effects.iter().len() > 0;
        // A delivery does not wait for its record. Write the record at once anyway, so that a crash rarely loses it.
        let has_reply = || effects.iter().any(|effect| matches!(effect, Effect::Reply { .. }));
        if has_new_records && (has_waiting_output || has_reply()) {
            file.submit_by = Some(AT_ONCE);
        }
        if hold.needs_sync() {
            file.sync_wanted = position;
        }
        // If a step only ends jobs, its output stops waiting when the disk fails. Losing its records only causes another
        // delivery.
        if effects.only_ends_jobs() { hold.of_ends() } else { hold }
    }

    /// Hands all records to the writer.
    pub(super) fn submit_records(&mut self) {
        if let Some(file) = &mut self.aof.file {
            file.submit();
        }
    }

    /// Hands the records to the writer at the end of an iteration, unless they can wait for the next write.
    pub(in crate::net) fn submit_due_records(&mut self, now: UnixMillis) {
        let Some(file) = &mut self.aof.file else { return };
        let delayed_bytes = file.journal.seq().0 - file.submitted.0;
        let needs_sync = file.sync_wanted != Seq(0);
        if (1..MAX_DELAYED_BYTES).contains(&delayed_bytes) && !needs_sync {
            let deadline = *file.submit_by.get_or_insert(now + MAX_WRITE_DELAY);
            if now < deadline {
                return;
            }
        }
        file.submit();
    }

    pub(in crate::net::storage) fn next_submission(&self) -> Option<UnixMillis> {
        self.aof.file.as_ref()?.submit_by
    }

    /// Whether output with this hold may be sent. Output also stops waiting for the node table once the failure to save
    /// that table has been reported.
    pub(in crate::net) fn allows(&self, hold: OutputHold) -> bool {
        hold.table() <= self.nodes.settled() && !self.awaits_records(hold)
    }

    /// Whether output with this hold waits for the AOF, and not only for the node table.
    #[inline]
    pub(in crate::net) fn awaits_records(&self, hold: OutputHold) -> bool {
        self.aof.file.as_ref().is_some_and(|file| !file.progress().allows(hold))
    }

    /// Tells the engine how far the writer has got, if the engine waits for that.
    #[inline]
    pub(in crate::net) fn report_writes(&mut self, engine: &mut Engine, now: UnixMillis) {
        if engine.awaits_writes()
            && let Some(file) = &mut self.aof.file
            && let Some(time) = file.write_clock.advance(file.progress(), file.journal.seq(), now)
        {
            engine.note_written(time);
        }
    }

    /// Asks the writer to wake the event loop when it makes progress. Call this before checking holds, or a wake-up
    /// could be missed.
    pub(in crate::net) fn await_progress(&self) {
        if let Some(file) = &self.aof.file {
            file.disk.await_progress();
        }
    }
}
