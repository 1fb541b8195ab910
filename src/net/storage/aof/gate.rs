//! Appends the engine's records to the append-only file (AOF), and holds messages to other nodes until those
//! records are safe.
//!
//! A step is the engine's handling of one input, and an iteration of the event loop runs many steps. An `OutputHold`
//! (`hold.rs`) says what the output of a step waits for: a byte position in the AOF (`Seq`), a numbered
//! change to the node table, or both.
//!
//! Records normally go to the writer thread at the end of the iteration. Records that no reply or message
//! follows wait briefly for the next write, because waking the writer costs several system calls.
//!
//! Held messages are in separate queues, so that a message that waits for a sync or for the node table does
//! not block those that wait only for what `appendfsync` requires.

use super::{Aof, OpenFile};
use crate::aof::{Seq, SyncPolicy};
use crate::bus::Message;
use crate::engine::{Effect, Effects, Engine, SendTo};
use crate::net::peers::{LinkContext, Peers};
use crate::net::storage::Storage;
use crate::net::storage::hold::{OutputHold, Progress};
use crate::types::{Millis, UnixMillis};
use std::collections::VecDeque;

/// How long records that no reply or held message follows may wait for the next write, and how many bytes of them.
const MAX_WRITE_DELAY: Millis = Millis(50);
const MAX_DELAYED_BYTES: u64 = 64 << 10;
/// A deadline that has always passed.
const AT_ONCE: UnixMillis = UnixMillis(0);

/// What a held message waits for. Indexes `Aof::held_messages`.
#[derive(Clone, Copy)]
enum HeldFor {
    /// As much durability as `appendfsync` requires.
    Policy,
    /// A sync to disk, whatever `appendfsync` says.
    Sync,
    /// A save of the node table.
    NodeTable,
}

/// A message to another node that waits for a record.
#[derive(Debug)]
pub(crate) struct HeldMessage {
    hold: OutputHold,
    to: SendTo,
    message: Message<'static>,
}

impl Aof {
    /// Holds a message until `hold` allows it. Gossip and requests are not held, so a slow disk delays confirmations to
    /// other nodes but does not make this node look dead.
    pub(in crate::net::storage) fn hold_back(&mut self, hold: OutputHold, to: SendTo, message: &Message<'_>) {
        let held = HeldMessage { hold, to, message: message.to_static() };
        // `table` is the number of the awaited change to the node table, or 0 for none.
        let held_for = if hold.table() > 0 {
            HeldFor::NodeTable
        } else if hold.needs_sync() {
            HeldFor::Sync
        } else {
            HeldFor::Policy
        };
        self.held_messages[held_for as usize].push_back(held);
    }

    /// Drops the messages that wait for node table changes after `saved`. Those changes could not be saved, so no node
    /// may be told that they were.
    pub(in crate::net::storage) fn drop_messages_for_table(&mut self, saved: u64) {
        self.held_messages[HeldFor::NodeTable as usize].retain(|held| held.hold.table() <= saved);
    }

    /// Lets the transfers of at-least-once jobs go when the disk starts failing, since later transfers will
    /// not wait either. If their records are lost, the jobs are only delivered again.
    ///
    /// The transfers move to the front of their queue, with a hold that a failing disk lifts
    /// (`OutputHold::of_ends`). The next `release_messages` sends them, except under `appendfsync always`.
    pub(super) fn release_transfers(&mut self) {
        let is_transfer = |held: &HeldMessage| OutputHold::is_lifted_by_failure(&held.message);
        let (transfers, others): (VecDeque<_>, VecDeque<_>) =
            self.held_messages[HeldFor::Policy as usize].drain(..).partition(is_transfer);
        let released = transfers.into_iter().map(|held| HeldMessage { hold: held.hold.of_ends(), ..held });
        self.held_messages[HeldFor::Policy as usize] = released.chain(others).collect();
    }
}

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
        // A reply such as a delivery does not wait for its records, but a crash should rarely undo it.
        let has_reply = || effects.iter().any(|effect| matches!(effect, Effect::Reply { .. }));
        if position > file.submitted && (!hold.is_none() && effects.iter().len() > 0 || has_reply()) {
            file.submit_by = Some(AT_ONCE);
        }
        if hold.needs_sync() {
            file.sync_wanted = position;
        }
        // Losing the end of a job only causes another delivery, so such a step gets the weaker hold that a
        // failing disk lifts.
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

    /// Whether output with this hold may be sent. A change to the node table is settled once it is saved, or
    /// once the failure to save it has been reported.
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

    /// Keeps a message until its hold allows it.
    pub(in crate::net) fn hold_message(&mut self, hold: OutputHold, to: SendTo, message: &Message<'_>) {
        self.aof.hold_back(hold, to, message);
    }

    /// Whether the last message that waits for the AOF is for this link.
    pub(in crate::net) fn has_just_held(&self, to: SendTo) -> bool {
        self.aof.held_messages[HeldFor::Policy as usize].back().is_some_and(|held| held.to == to)
    }

    pub(in crate::net) fn holds_messages(&self) -> bool {
        self.aof.held_messages.iter().any(|held| !held.is_empty())
    }

    /// Asks the writer to wake the event loop when it makes progress. Call this before checking holds, or a wake-up
    /// could be missed.
    pub(in crate::net) fn await_progress(&self) {
        if let Some(file) = &self.aof.file {
            file.disk.await_progress();
        }
    }

    /// Sends the held messages whose records are safe. Positions only grow, so each queue is released in order.
    pub(in crate::net) fn release_messages(
        &mut self,
        peers: &mut Peers,
        engine: &Engine,
        cx: LinkContext<'_>,
    ) {
        let header = engine.header();
        let progress = self.aof.file.as_deref().map(OpenFile::progress);
        let settled = self.nodes.settled();
        let is_due = |first: &mut HeldMessage| {
            first.hold.table() <= settled && progress.is_none_or(|progress| progress.allows(first.hold))
        };
        for held in &mut self.aof.held_messages {
            while let Some(HeldMessage { to, message, .. }) = held.pop_front_if(is_due) {
                // Drop the confirmation of a replica that this node has given away while the message waited.
                if !engine.is_withdrawn(&message) {
                    peers.send(to, &header, &message, cx);
                }
            }
        }
    }
}
