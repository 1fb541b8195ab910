//! Bounds the bytes that wait for a member, so that its link cannot fill this node's memory.
//!
//! The bound is a tenth of `maxmemory`, and every kind of message counts. At the bound, `send.rs` closes the link. No kind
//! is dropped singly, because the protocol recovers from a lost link but not from a gap in one: the engine repeats all ends
//! and states on the next link.
//!
//! Jobs that a client waits for do not count while the member keeps reading. Their clients slow down by themselves, and a
//! large job needs time on a slow link. Nor do dead letters: many may fall due at once, but each replaces a job that has
//! crossed the links before. Bulk work stays below the bound by itself (`flow_control.rs`).

use crate::bus::Message;
use crate::config::Configuration;
use crate::engine::JobState;
use crate::types::extras::DEAD_LETTER;
use crate::types::{Millis, UnixMillis};

/// The least bound, whatever `maxmemory` is.
const MIN_BOUND: u64 = 1 << 20;
/// How long a burst may exceed the bound. A healthy member may have to wait that long for a processor.
const BURST_TIME: Millis = Millis(50);
/// A member that takes no byte for this long has stopped reading. This covers a long round trip and a retransmission.
const READ_TIMEOUT: Millis = Millis(500);
/// For how long bulk work waits for such a member. That costs no memory, so it can outlast a stall of the member's process or disk.
const BULK_TIMEOUT: Millis = Millis(3000);

/// Returns how many bytes may wait for a member. There is no bound without `maxmemory`, or if the operator has turned the
/// links' limit off.
#[inline]
pub(super) fn bound(config: &Configuration) -> usize {
    if config.maxmemory.0 == 0 || config.cluster_link_sendbuf_limit.0 == 0 {
        return usize::MAX;
    }
    usize::try_from((config.maxmemory.0 / 10).max(MIN_BOUND)).unwrap_or(usize::MAX)
}

/// How far a member is behind with reading its link.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The bytes of the messages that no client waits for, less the bytes that the member has taken since.
    unawaited: usize,
    /// Since when the link has been at the bound.
    full_since: Option<UnixMillis>,
    /// Since when it has been at the bound, or has held up bulk work, without the member taking a byte.
    unread_since: Option<UnixMillis>,
    /// How many more bytes it must write before bulk work continues.
    pub(super) ahead_of_bulk: usize,
}

impl Backlog {
    /// Counts a message of `len` bytes. It counts for at most half of the bound, so that any single one can cross the link.
    #[inline]
    pub(super) fn add(&mut self, message: &Message<'_>, len: usize, bound: usize) {
        if !is_exempt(message) {
            self.unawaited += len.min(bound / 2);
        }
    }

    /// Records that the socket has taken `len` bytes.
    pub(super) fn note_written(&mut self, len: usize) {
        if len > 0 {
            (self.unawaited, self.unread_since) = (self.unawaited.saturating_sub(len), None);
            self.ahead_of_bulk = self.ahead_of_bulk.saturating_sub(len);
        }
    }

    /// Returns when bulk work stops waiting for the member, unless it takes a byte before. Call this only while bytes wait.
    pub(super) fn bulk_deadline(&mut self, now: UnixMillis) -> UnixMillis {
        *self.unread_since.get_or_insert(now) + BULK_TIMEOUT
    }

    /// Whether the member has stopped reading. Call this only while bytes wait.
    pub(super) fn is_unread(&mut self, now: UnixMillis) -> bool {
        now >= *self.unread_since.get_or_insert(now) + READ_TIMEOUT
    }

    /// Whether a link with `pending` unsent bytes must be closed. Call this before each message.
    #[inline]
    pub(super) fn overflows(&mut self, pending: usize, bound: usize, now: UnixMillis) -> bool {
        if pending < bound {
            self.full_since = None;
            return false;
        }
        let is_lasting = now.since(*self.full_since.get_or_insert(now)) >= BURST_TIME;
        self.is_unread(now) || is_lasting && self.unawaited >= bound
    }
}

/// Whether a message carries a dead letter, or jobs for which a producer or a worker waits.
#[inline]
fn is_exempt(message: &Message<'_>) -> bool {
    let is_new = |state| state == JobState::WaitReplication as u8;
    match message {
        Message::ReplJob { job, .. } | Message::SyncJob { job } => {
            is_new(job.state) || job.extras.get(DEAD_LETTER).is_some()
        }
        Message::ReplJobs { first, .. } => is_new(first.state),
        Message::YourJobs { .. } => true,
        _ => false,
    }
}
