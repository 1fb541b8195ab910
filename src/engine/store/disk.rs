//! The budget of disk space for what existing jobs may still write to the AOF, apart from the records that end them.
//!
//! When only the disk's reserve is left, producers are refused but workers continue. Their jobs still add error texts,
//! results, dead letters and fan-out jobs to the AOF. Each of these is charged to the budget, so that enough space for
//! an AOF rewrite remains. The driver renews the budget whenever it measures the disk.

/// The bytes that may be written before only the space for finishing all jobs and for a rewrite is left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskBudget {
    /// Whether only the reserve is left, in which case new jobs and their replicas are refused.
    pub is_low: bool,
    /// Whether jobs have nearly filled the disk, so that those of the largest tasks are refused.
    pub is_nearly_low: bool,
    /// The bytes that are left.
    pub left: u64,
    /// The part of `left` that only successors (jobs derived from a job that ends) may use. Some jobs cannot end
    /// without creating one.
    pub for_successors: u64,
}

impl DiskBudget {
    /// The budget of a disk with ample space.
    pub const UNLIMITED: DiskBudget =
        DiskBudget { is_low: false, is_nearly_low: false, left: u64::MAX, for_successors: 0 };
}

/// The state of the disk that holds the AOF.
pub(crate) struct Disk {
    /// Whether writes to the AOF are currently failing.
    pub(crate) fails: bool,
    pub(crate) budget: DiskBudget,
}

impl Disk {
    /// Whether `take_for_successor` would succeed. Charges nothing.
    pub(crate) fn allows_successor(&self, bytes: usize) -> bool {
        bytes as u64 <= self.budget.left
    }

    /// Charges a dead letter or a fan-out to the budget. Returns false if it does not fit and must wait.
    pub(crate) fn take_for_successor(&mut self, bytes: usize) -> bool {
        self.take(bytes, 0)
    }

    /// Charges an error text, a progress report or a result to the budget. Returns false if it does not fit and must be
    /// dropped.
    pub(super) fn take_for_text(&mut self, bytes: usize) -> bool {
        self.take(bytes, self.budget.for_successors)
    }

    /// Charges `bytes` if at least `floor` remains afterwards. Returns whether it did.
    fn take(&mut self, bytes: usize, floor: u64) -> bool {
        let left = self.budget.left.checked_sub(bytes as u64).filter(|left| *left >= floor);
        self.budget.left = left.unwrap_or(self.budget.left);
        left.is_some()
    }
}
