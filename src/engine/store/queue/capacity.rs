//! How many jobs may wait in a queue, and what becomes of those for which there is no room.

use crate::engine::api::Policy;
use crate::engine::api::policy::values::Overflow;

/// The room of a queue on one node. A maximum of zero is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Capacity {
    max_jobs: u64,
    max_bytes: u64,
    pub(crate) overflow: Overflow,
}

impl Capacity {
    pub(crate) fn of(policy: &Policy) -> Capacity {
        let (max_jobs, max_bytes) = (u64::from(policy.max_length), policy.max_bytes.0);
        match (max_jobs, max_bytes) {
            (0, 0) => Capacity::default(),
            _ => Capacity { max_jobs, max_bytes, overflow: policy.overflow },
        }
    }

    /// Whether the bytes of the bodies matter, which are counted only then.
    pub(super) fn counts_bytes(self) -> bool {
        self.max_bytes > 0
    }

    /// Whether a queue with so many jobs and bytes takes no new job.
    pub(crate) fn is_full(self, jobs: u64, bytes: u64) -> bool {
        (self.max_jobs > 0 && jobs >= self.max_jobs) || (self.max_bytes > 0 && bytes >= self.max_bytes)
    }

    /// Whether so many jobs and bytes are more than may wait.
    pub(crate) fn is_exceeded(self, jobs: u64, bytes: u64) -> bool {
        (self.max_jobs > 0 && jobs > self.max_jobs) || (self.max_bytes > 0 && bytes > self.max_bytes)
    }
}
