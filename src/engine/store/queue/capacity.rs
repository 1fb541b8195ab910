//! The length limits of a queue (`max-length` and `max-bytes`), and the policy for jobs that exceed them.

use crate::engine::api::Policy;
use crate::engine::api::policy::values::Overflow;

/// The capacity of a queue on one node. A maximum of zero means no limit.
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

    /// Whether there is a byte limit. Body sizes are summed only if there is.
    pub(super) fn counts_bytes(self) -> bool {
        self.max_bytes > 0
    }

    /// Whether a queue with this many jobs and bytes has reached a limit.
    pub(crate) fn is_full(self, jobs: u64, bytes: u64) -> bool {
        (self.max_jobs > 0 && jobs >= self.max_jobs) || (self.max_bytes > 0 && bytes >= self.max_bytes)
    }

    /// Whether this many jobs and bytes exceed a limit.
    pub(crate) fn is_exceeded(self, jobs: u64, bytes: u64) -> bool {
        (self.max_jobs > 0 && jobs > self.max_jobs) || (self.max_bytes > 0 && bytes > self.max_bytes)
    }
}
