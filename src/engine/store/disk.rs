//! What stored jobs may still log, beside the records that end them.
//!
//! Producers are refused at the disk's reserve, but workers go on, and their jobs grow: by reasons, results, dead letters and
//! their fan-out. Each of these takes its bytes here, so that the room for a rewrite remains. The driver renews the budget
//! whenever it measures the disk.

/// Bytes until only the room for draining and for a rewrite is left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DiskBudget {
    /// Whether only the reserve is left, so that no new jobs and no replicas of them are taken.
    pub(crate) is_low: bool,
    pub(crate) left: u64,
    /// The part that only successors may use. Without them some jobs could never end.
    pub(crate) for_successors: u64,
}

impl DiskBudget {
    pub(crate) const UNLIMITED: DiskBudget = DiskBudget { is_low: false, left: u64::MAX, for_successors: 0 };
}

/// The disk of the append-only file.
pub(crate) struct Disk {
    /// The file cannot be written at the moment.
    pub(crate) fails: bool,
    pub(crate) budget: DiskBudget,
}

impl Disk {
    pub(crate) fn allows_successor(&self, bytes: usize) -> bool {
        bytes as u64 <= self.budget.left
    }

    /// For a dead letter or a fan-out. False if it has to wait.
    pub(crate) fn take_for_successor(&mut self, bytes: usize) -> bool {
        self.take(bytes, 0)
    }

    /// For a reason, a report or a result. False if it has to be dropped.
    pub(super) fn take_for_text(&mut self, bytes: usize) -> bool {
        self.take(bytes, self.budget.for_successors)
    }

    fn take(&mut self, bytes: usize, floor: u64) -> bool {
        let left = self.budget.left.checked_sub(bytes as u64).filter(|left| *left >= floor);
        self.budget.left = left.unwrap_or(self.budget.left);
        left.is_some()
    }
}
