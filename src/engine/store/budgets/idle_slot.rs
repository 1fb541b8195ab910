//! Bounds the time for which the only slot of `in-flight 1` waits for busy workers.
//!
//! After each wait the slot works for as long, so it is idle for at most half of the time. While it works off a long wait, it still
//! waits a moment for workers that come quickly. Otherwise their queues would starve between a slow worker and an idle one.

use super::admission::RESERVE;
use crate::types::{Millis, UnixMillis};

#[derive(Debug, Default)]
pub(super) struct IdleSlot {
    /// Since when the slot waits.
    since: Option<UnixMillis>,
    /// From when it may wait for any worker, and from when for a quick one.
    waits_from: UnixMillis,
    waits_briefly_from: UnixMillis,
}

impl IdleSlot {
    pub(super) fn may_wait(&self, now: UnixMillis) -> bool {
        self.waits_from <= now
    }

    pub(super) fn wait(&mut self, now: UnixMillis) -> UnixMillis {
        *self.since.get_or_insert(now)
    }

    /// Lets the slot wait for a quick worker, if it may. Returns until when.
    pub(super) fn wait_briefly(&mut self, now: UnixMillis) -> Option<UnixMillis> {
        (self.waits_briefly_from <= now).then(|| self.wait(now) + RESERVE).filter(|until| *until > now)
    }

    pub(super) fn end_wait(&mut self, now: UnixMillis) {
        let Some(since) = self.since.take() else { return };
        let waited = now.since(since);
        self.waits_from = now + self.waits_from.since(since) + waited;
        // Half of this work makes up for the brief wait, and half for the long one.
        self.waits_briefly_from = now + Millis(2 * waited.min(RESERVE).0);
    }
}
