//! Spaces out the offers of a line that come to nothing: invitations that no worker answers, and permits that return unused.
//!
//! Say that 1,000 queues wait, and that all workers are busy for a moment. Without a pause, each queue would get its turn at once,
//! and the workers would have to ask for all of them again. So the offers follow each other at the pace of the limit.

use super::admission::RESERVE;
use super::bucket::NANOS_PER_MS;
use crate::types::{Millis, UnixMillis};

/// Each time that so many more offers have come to nothing, the longest pause shrinks. So thousands of queues whose workers have
/// left delay the next one by a few seconds at most.
const MISSES_PER_SPEEDUP: u64 = 8;

#[derive(Debug, Default)]
pub(super) struct Pause {
    /// No offer is made before this time.
    pub(super) until: UnixMillis,
    /// The part of the earlier pauses that was below a millisecond.
    nanos: u64,
    /// How many offers have come to nothing lately.
    pub(super) misses: u64,
}

impl Pause {
    /// Returns a time as shortened by the misses.
    pub(super) fn shorten(&self, nanos: u64) -> u64 {
        nanos / (1 + self.misses / MISSES_PER_SPEEDUP)
    }

    /// Returns the longest pause.
    pub(super) fn longest(&self) -> Millis {
        Millis(self.shorten(RESERVE.0))
    }

    /// Begins a pause of up to so many nanoseconds.
    pub(super) fn begin(&mut self, nanos: u64, now: UnixMillis) {
        let nanos = self.nanos + nanos.min(self.shorten(RESERVE.0 * NANOS_PER_MS));
        (self.until, self.nanos) = (now + Millis(nanos / NANOS_PER_MS), nanos % NANOS_PER_MS);
    }
}
