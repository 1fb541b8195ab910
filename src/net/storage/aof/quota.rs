//! Infers the size of a disk quota from the write that it has refused, since the file system's statistics do not show it.
//!
//! With that size as its capacity, the node treats a quota like a full disk: it keeps its ballast until a base fits, and
//! afterwards refuses jobs before the quota does.

use std::time::Instant;

use crate::disk::Capacity;
use crate::types::{Millis, UnixMillis};

/// How often the node tries whether the quota has grown.
const PROBE_INTERVAL: Millis = Millis(2000);
/// A probe that has to write its bytes takes long. The next one waits at least this many times as long.
const PAUSE_FACTOR: u64 = 20;
/// By how much it must have grown to be noticed. A smaller step could be the rounding of the refused write.
const PROBE_STEP: u64 = 8 << 20;

/// What is known about a quota.
#[derive(Debug, Default)]
pub(super) struct Quota {
    /// How many bytes the node's files took when a write was refused.
    limit: Option<u64>,
    probe_at: UnixMillis,
}

impl Quota {
    pub(super) fn is_known(&self) -> bool {
        self.limit.is_some()
    }

    /// Records that a write was refused while the files took `used` bytes.
    pub(super) fn note_refusal(&mut self, used: u64) {
        // The report may come late, when space has been freed.
        self.limit = self.limit.max(Some(used));
    }

    /// Forgets the limit if `can_allocate` shows that more bytes fit than it allows.
    pub(super) fn probe(&mut self, used: u64, now: UnixMillis, can_allocate: impl FnOnce(u64) -> bool) {
        if let Some(limit) = self.limit.filter(|_| now >= self.probe_at) {
            let begin = Instant::now();
            if can_allocate(limit.saturating_sub(used) + PROBE_STEP) {
                self.limit = None;
            }
            self.probe_at =
                now + PROBE_INTERVAL.max(Millis(begin.elapsed().as_millis() as u64 * PAUSE_FACTOR));
        }
    }

    /// Returns the capacity of `disk` within the limit.
    pub(super) fn applied_to(&self, disk: Option<Capacity>, used: u64) -> Option<Capacity> {
        self.limit.map(|limit| Capacity::within(disk, limit, used)).or(disk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DISK: Option<Capacity> = Some(Capacity { total: 1 << 40, free: 1 << 39 });

    #[test]
    fn a_refusal_limits_the_capacity_until_more_can_be_allocated() {
        let mut quota = Quota::default();
        assert_eq!(quota.applied_to(DISK, 900), DISK);
        [1000, 400].into_iter().for_each(|used| quota.note_refusal(used));
        assert_eq!(quota.applied_to(DISK, 900), Some(Capacity { total: 1000, free: 100 }));
        quota.probe(900, UnixMillis(1), |bytes| bytes <= 100);
        quota.probe(900, UnixMillis(2), |_| panic!("the next probe is not due"));
        assert!(quota.is_known());
        quota.probe(900, UnixMillis(1) + PROBE_INTERVAL, |bytes| bytes == 100 + PROBE_STEP);
        assert_eq!(quota.applied_to(DISK, 900), DISK);
    }
}
