//! Removes idle queues, which loses only their counters.
//!
//! Normally the queue table checks each unused queue after [`IDLE_TIME`]. While the node or a tenant is low on memory, a
//! scan of the table removes queues sooner.

use super::MemoryLevel;
use crate::engine::store::Store;
use crate::engine::store::queue_table::IDLE_TIME;
use crate::types::{Millis, UnixMillis};

/// How long a queue may be idle before the scan removes it, at each level of memory pressure.
const IDLE_TIME_HIGH: Millis = Millis(10_000);
const IDLE_TIME_CRITICAL: Millis = Millis(2_000);
/// How often the scan runs, and how many queues it visits each time.
const SCAN_INTERVAL: Millis = Millis(100);
const QUEUES_PER_SCAN: usize = 1000;
/// The most regular checks of idle queues in one call.
const MAX_IDLE_CHECKS: usize = 100;

impl Store {
    /// Returns when [`Store::retire_idle_queues`] is next due. When memory becomes low, that is at once.
    pub(crate) fn next_idle_check(&self) -> Option<UnixMillis> {
        let needs_scan = self.queues.next_idle_check().is_some()
            && (self.memory_level() > MemoryLevel::Normal
                || self.is_crowded_by_queues()
                || self.queues.ledger.has_tenants_over_half_quota());
        let scan_at = needs_scan.then(|| self.memory.idle_scan_at.unwrap_or(self.now));
        [self.queues.next_idle_check(), scan_at].into_iter().flatten().min()
    }

    /// Makes the regular checks that are due, and continues the scan if memory is low.
    pub(crate) fn retire_idle_queues(&mut self) {
        for _ in 0..MAX_IDLE_CHECKS {
            if !self.queues.consider_idle(self.now) {
                break;
            }
        }
        let Some(idle_time) = self.idle_time_for_scan() else {
            self.memory.idle_scan_at = None;
            return;
        };
        if self.memory.idle_scan_at.is_some_and(|at| at > self.now) {
            return;
        }
        self.tombstones.each(|ids| ids.release_expired(self.now));
        for _ in 0..QUEUES_PER_SCAN.min(self.queues.slots()) {
            let slot = (self.memory.idle_scan_cursor + 1) % self.queues.slots();
            self.memory.idle_scan_cursor = slot;
            let idle_time =
                if self.is_of_tenant_over_half_quota(slot) { IDLE_TIME_CRITICAL } else { idle_time };
            self.queues.remove_if_idle(slot, self.now, idle_time);
        }
        self.memory.idle_scan_at = Some(self.now + SCAN_INTERVAL);
    }

    /// Returns how long a queue may be idle before the scan removes it, or `None` if no scan is needed.
    fn idle_time_for_scan(&self) -> Option<Millis> {
        // Without a pending check there is no queue to remove, whatever the memory level.
        let has_idle_queues = self.queues.next_idle_check().is_some();
        if has_idle_queues && self.is_crowded_by_queues() {
            return Some(Millis(0));
        }
        let level = if has_idle_queues { self.memory_level() } else { MemoryLevel::Normal };
        match level {
            MemoryLevel::Normal => self.queues.ledger.has_tenants_over_half_quota().then_some(IDLE_TIME),
            MemoryLevel::High => Some(IDLE_TIME_HIGH),
            MemoryLevel::Critical => Some(IDLE_TIME_CRITICAL),
        }
    }

    /// Whether memory is about to run short, and queues take so much of it that the unused ones must go at once.
    fn is_crowded_by_queues(&self) -> bool {
        const MIN_BYTES: u64 = 512 << 10;
        self.queues.bytes() as u64 > (self.memory.limit / 4).max(MIN_BYTES)
            && self.is_above_reclaim_threshold(0)
    }

    /// Whether the queue in `slot` belongs to a tenant that uses more than half of its quota.
    fn is_of_tenant_over_half_quota(&self, slot: usize) -> bool {
        let (queues, ledger) = (&self.queues, &self.queues.ledger);
        ledger.has_tenants_over_half_quota()
            && queues.slot(slot).is_some_and(|(id, _)| ledger.is_over_half_quota(queues.name(id)))
    }
}
