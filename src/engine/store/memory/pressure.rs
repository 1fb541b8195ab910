//! Says how close this node is to `maxmemory`.

use super::MIN_HEADROOM;
use crate::engine::store::Store;
use crate::engine::store::disk::DiskBudget;

/// The percentages of `maxmemory` above which the level is `High` and `Critical`.
const HIGH_PERCENT: u64 = 75;
const CRITICAL_PERCENT: u64 = 95;
/// The last part before either level, which a queue that has filled the node leaves to the others (`crowding.rs`).
const KEPT_PERCENT: u64 = 4;

/// How much of `maxmemory` is in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemoryLevel {
    /// Up to 75 %, or no limit.
    Normal,
    /// Above 75 %: this node stores no new replicas.
    High,
    /// Above 95 %: jobs are evicted, and new jobs are refused if that is not enough.
    Critical,
}

impl Store {
    /// How much of `maxmemory` is in use.
    pub(crate) fn memory_level(&self) -> MemoryLevel {
        let max = self.memory.limit;
        if max == 0 {
            return MemoryLevel::Normal;
        }
        match self.used_memory() {
            used if used <= max / 100 * HIGH_PERCENT => MemoryLevel::Normal,
            used if used <= max / 100 * CRITICAL_PERCENT => MemoryLevel::High,
            _ => MemoryLevel::Critical,
        }
    }

    /// Whether this node may store the replicas of other nodes' jobs, which it does up to 75 % of `maxmemory`.
    ///
    /// Blocked requests, and new jobs that wait for their own replicas, do not count towards the 75 %. Workers cannot free
    /// their memory, so nodes that are filled with them would wait for each other for ever. They do count towards
    /// `maxmemory` itself.
    #[inline]
    pub(crate) fn has_memory_for_replicas(&self) -> bool {
        let (max, used) = (self.memory.limit, self.used_memory());
        let is_normal = |bytes: u64| bytes <= max / 100 * HIGH_PERCENT;
        let waiting = || (self.memory.unconfirmed + self.memory.waiters) as u64;
        max == 0 || is_normal(used) || (used <= max && is_normal(used.saturating_sub(waiting())))
    }

    /// Whether more than 95 % of `maxmemory` is in use, so that the level is `Critical`.
    #[inline(always)]
    pub(crate) fn is_short_of_memory(&self) -> bool {
        self.may_be_short_of_memory() && self.is_memory_above(CRITICAL_PERCENT)
    }

    /// Whether this node will soon refuse replicas, or new jobs if it is alone.
    #[inline(always)]
    pub(crate) fn is_nearly_full(&self) -> bool {
        let DiskBudget { is_low, is_nearly_low, .. } = self.disk.budget;
        let percent = || if self.membership.is_alone { CRITICAL_PERCENT } else { HIGH_PERCENT };
        (self.may_be_short_of_memory() && self.stays_near(percent())) || is_low || is_nearly_low
    }

    /// Whether this node will soon refuse new jobs, even if other nodes have room for them.
    pub(crate) fn will_refuse_jobs(&self) -> bool {
        self.disk.budget.is_nearly_low || self.memory.limit > 0 && self.stays_near(CRITICAL_PERCENT)
    }

    /// Whether less than the kept part is left below a level, and spilling will not change that.
    #[inline(never)]
    fn stays_near(&self, percent: u64) -> bool {
        let is_near = |percent| self.used_memory() > self.memory.limit / 100 * percent;
        // At the last level, even a node that is spilling must check each job.
        is_near(percent - KEPT_PERCENT) && (!self.spill.is_making_room || is_near(CRITICAL_PERCENT))
    }

    /// This runs for every request, so it only checks whether an estimate is above a quarter of `maxmemory`. The estimate
    /// leaves out the most recently changed queue, which is slow to measure. That queue cannot make up the difference:
    /// apart from a small constant, a queue's structures are smaller than the records of its jobs.
    #[inline(always)]
    fn may_be_short_of_memory(&self) -> bool {
        let max = self.memory.limit;
        max > 0
            && self.used_memory_with(self.queues.bytes_without_changing()).saturating_add(MIN_HEADROOM)
                > max / 4
    }

    #[inline(never)]
    fn is_memory_above(&self, percent: u64) -> bool {
        self.used_memory() > self.memory.limit / 100 * percent
    }
}
