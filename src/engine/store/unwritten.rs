//! Lists the queues from which jobs were fanned out, dead-lettered or moved, until the AOF has those records.
//!
//! A restart before then puts the jobs back into these queues, so a purge must not pass
//! (`features/bulk/purge_guard.rs`).

use std::collections::BTreeMap;
use std::ops::{Bound, RangeInclusive};

use super::Store;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::types::{EndReason, UnixMillis};

/// The hand-offs whose records may be unwritten.
#[derive(Debug, Default)]
pub(crate) struct UnwrittenHandOffs {
    /// Whether the driver reports its writes. Otherwise no entry would ever be removed.
    is_reported: bool,
    /// For each queue, the times of the first and the last of them.
    by_queue: BTreeMap<Box<[u8]>, RangeInclusive<UnixMillis>>,
}

impl UnwrittenHandOffs {
    /// Whether [`UnwrittenHandOffs::note_written`] may change anything.
    #[inline]
    pub(crate) fn awaits_writes(&self) -> bool {
        !self.is_reported || !self.by_queue.is_empty()
    }

    /// Records that the AOF has the records of all steps before `time`.
    pub(crate) fn note_written(&mut self, time: UnixMillis) {
        self.is_reported = true;
        self.by_queue.retain(|_, times| {
            *times = time.max(*times.start())..=*times.end();
            !times.is_empty()
        });
    }

    /// Returns the time of the oldest one from a queue, or from the queues of a prefix pattern.
    pub(crate) fn oldest_from(&self, name: &[u8]) -> Option<UnixMillis> {
        let Some(prefix) = name.strip_suffix(b"*") else {
            return self.by_queue.get(name).map(|times| *times.start());
        };
        let queues = self.by_queue.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        queues.take_while(|(queue, _)| queue.starts_with(prefix)).map(|(_, times)| *times.start()).min()
    }
}

impl Store {
    /// Lists the queue of a job that ends for the reason `why`, if other jobs replace it.
    #[inline]
    pub(crate) fn note_hand_off(&mut self, index: JobIndex, why: EndReason) {
        if matches!(why, EndReason::Distributed | EndReason::Dead | EndReason::Moved) {
            self.list_unwritten(self.jobs[index].queue);
        }
    }

    #[inline(never)]
    fn list_unwritten(&mut self, queue: QueueId) {
        let unwritten = &mut self.journal.unwritten;
        if !unwritten.is_reported || queue == QueueId::NONE {
            return;
        }
        let name = self.queues.name(queue);
        match unwritten.by_queue.get_mut(name) {
            Some(times) => *times = *times.start()..=self.now,
            None => _ = unwritten.by_queue.insert(name.into(), self.now..=self.now),
        }
    }
}
