//! An index of the queues in the order of QSCAN GLOBAL. The order depends only on the names, so it is the same on all
//! nodes.
//!
//! The index exists only while clients scan, and is built in bounded batches.

use std::collections::BTreeSet;
use std::ops::Bound;

use super::QueueTable;
use crate::engine::runtime::QueueId;
use crate::engine::store::policy::map::fold;

/// What an entry counts against the memory limit, in a tree that is half full.
const ENTRY_BYTES: usize = 2 * size_of::<(u64, QueueId)>();

#[derive(Debug, Default)]
pub(super) struct ScanOrder {
    queues: BTreeSet<(u64, QueueId)>,
    /// The queues in the slots before this one are indexed.
    indexed_slots: usize,
    /// Whether all slots are indexed, including those added from now on.
    is_complete: bool,
}

impl ScanOrder {
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.queues.len() * ENTRY_BYTES
    }

    pub(super) fn insert(&mut self, id: QueueId, name: &[u8]) {
        if self.covers(id) {
            self.queues.insert((scan_position(name), id));
        }
    }

    pub(super) fn remove(&mut self, id: QueueId, name: &[u8]) {
        if self.covers(id) {
            self.queues.remove(&(scan_position(name), id));
        }
    }

    /// Whether the queue's slot has been indexed. Later slots are picked up when the build reaches them.
    fn covers(&self, id: QueueId) -> bool {
        self.is_complete || (id.0 as usize) < self.indexed_slots
    }
}

impl QueueTable {
    /// Indexes up to `slots` more slots. True if the index is complete.
    pub(crate) fn index_scan_order(&mut self, slots: usize) -> bool {
        if !self.scan_order.is_complete {
            let from = self.scan_order.indexed_slots;
            let end = (from + slots).min(self.slots());
            for slot in from..end {
                let entry = self.slot(slot).map(|(id, _)| (scan_position(self.name(id)), id));
                self.scan_order.queues.extend(entry);
            }
            (self.scan_order.indexed_slots, self.scan_order.is_complete) = (end, end == self.slots());
        }
        self.scan_order.is_complete
    }

    pub(crate) fn forget_scan_order(&mut self) {
        self.scan_order = ScanOrder::default();
    }

    /// Returns the queues after scan position `after`. The index must be complete.
    pub(crate) fn in_scan_order(&self, after: u64) -> impl Iterator<Item = QueueId> {
        // `QueueId::NONE` is the greatest ID, so this excludes every queue at position `after`.
        let behind = (Bound::Excluded((after, QueueId::NONE)), Bound::Unbounded);
        self.scan_order.queues.range(behind).map(|(_, id)| *id)
    }
}

/// Returns a queue's position in the scan order: a hash of its name, which is never 0 or `u64::MAX`.
pub(crate) fn scan_position(name: &[u8]) -> u64 {
    fold(0, name).clamp(1, u64::MAX - 1)
}
