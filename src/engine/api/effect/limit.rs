//! The limit on the size of one reply.
//!
//! A short request can ask for the same stored bytes many times, or for more bodies than fit into memory.
//! Commands that can produce such a reply check its size before they build it.

use super::Effects;
use crate::engine::api::{Refusal, Reply};

/// The lower bound of the limit. Socket buffers hold a few megabytes, so smaller replies can be sent whatever
/// `maxmemory-clients` is.
const MIN_LIMIT: u64 = 16 << 20;
/// The upper bound of the limit, because the jobs of a reply have 32-bit offsets into the buffer of
/// `Effects`.
const MAX_LIMIT: u64 = 2 << 30;
/// The approximate size of a job's ID and RESP framing in a reply.
const ROW_BYTES: usize = 64;

/// The limit, and the size of the jobs that were added for the next reply.
#[derive(Debug)]
pub(super) struct ReplySize {
    limit: usize,
    /// The bytes of all jobs that were added since the last reply.
    rows: usize,
    /// The bytes of the job that was added last.
    last_row: usize,
}

impl Default for ReplySize {
    fn default() -> ReplySize {
        ReplySize { limit: MAX_LIMIT as usize, rows: 0, last_row: 0 }
    }
}

impl ReplySize {
    #[inline]
    pub(super) fn add_row(&mut self, queue: &[u8], body_len: usize) {
        self.last_row = Effects::row_bytes(queue, body_len);
        self.rows += self.last_row;
    }

    #[inline]
    pub(super) fn reset(&mut self) {
        self.rows = 0;
    }
}

/// The bytes that are left for a reply that is built incrementally, or `None` once a part did not fit.
pub(crate) struct ReplyBudget(Option<usize>);

impl ReplyBudget {
    /// Reserves `bytes`, and returns false if they do not fit. Call this before allocating that part of the
    /// reply.
    pub(crate) fn take(&mut self, bytes: usize) -> bool {
        self.0 = self.0.and_then(|left| left.checked_sub(bytes));
        self.0.is_some()
    }

    /// Returns `reply`, or a refusal if any part did not fit.
    pub(crate) fn finish(self, reply: Reply) -> Reply {
        if self.0.is_some() { reply } else { Reply::Refused(Refusal::ReplyTooLarge) }
    }
}

impl Effects {
    /// Sets the limit from `client_memory`, which is what all connections may hold together.
    pub(crate) fn set_reply_limit(&mut self, client_memory: u64) {
        self.reply_size.limit = client_memory.clamp(MIN_LIMIT, MAX_LIMIT) as usize;
    }

    pub(crate) fn with_reply_limit(mut self, client_memory: u64) -> Effects {
        self.set_reply_limit(client_memory);
        self
    }

    pub(crate) fn reply_limit(&self) -> usize {
        self.reply_size.limit
    }

    /// Estimates how many bytes a job takes in a reply.
    #[inline]
    pub(crate) fn row_bytes(queue: &[u8], body_len: usize) -> usize {
        ROW_BYTES + queue.len() + body_len
    }

    /// Whether another job of the size of the last one would exceed the limit. A sixteenth of the limit is
    /// left for the connection's other buffers.
    #[inline]
    pub(crate) fn is_reply_full(&self) -> bool {
        let ReplySize { limit, rows, last_row } = self.reply_size;
        rows + last_row > limit - limit / 16
    }

    /// Returns the budget for a reply that is built incrementally.
    pub(crate) fn reply_budget(&self) -> ReplyBudget {
        ReplyBudget(Some(self.reply_size.limit))
    }

    /// Whether parts of these sizes fit into one reply.
    pub(crate) fn fits_reply(&self, mut sizes: impl Iterator<Item = usize>) -> bool {
        sizes.try_fold(self.reply_size.limit, usize::checked_sub).is_some()
    }
}
