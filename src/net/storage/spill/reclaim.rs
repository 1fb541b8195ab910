//! Deletes the segments that nothing refers to any more, once the AOF records that released them are durable.
//!
//! A segment is a file of spilled job bodies. Deleting one before those records are durable would leave the
//! AOF referring to a missing file after a crash.

use crate::aof::Seq;
use crate::disk::SegmentTask;
use crate::engine::Engine;
use crate::net::storage::Storage;
use crate::types::{Millis, UnixMillis};

/// The delay before retrying when segments could not be freed, for example during a backup.
const RETRY_DELAY: Millis = Millis(1000);

#[derive(Debug, Default)]
pub(super) struct Reclaim {
    /// Segments that were unused when the log had this length.
    unused: Option<(Vec<u32>, Seq)>,
    /// How many segments the thread is freeing.
    in_progress: usize,
    retry_at: Option<UnixMillis>,
}

impl Reclaim {
    /// Drops the saved log position, because positions restart in a newly opened AOF.
    pub(super) fn forget_positions(&mut self) {
        self.unused = None;
    }

    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.retry_at
    }
}

impl Storage {
    /// Hands unused segments to the thread that frees them, one batch at a time.
    pub(in crate::net) fn reclaim_segments(&mut self, engine: &Engine, now: UnixMillis) {
        let reclaim = &mut self.spill.reclaim;
        reclaim.retry_at.take_if(|at| *at <= now);
        if reclaim.in_progress > 0
            || reclaim.retry_at.is_some()
            || engine.segments().unused().next().is_none()
        {
            return;
        }
        // Unless the AOF records every release (`has_all_releases`), segments can at most be emptied.
        let Some(file) =
            self.aof.file.as_mut().filter(|file| file.has_all_releases() || file.must_empty_segments())
        else {
            return;
        };
        let is_idle = |number: &u32| !self.spill.reads.needs(*number);
        let task = if file.must_empty_segments() {
            // The disk is too full to wait for records. Empty the segments whose jobs have all ended.
            SegmentTask::Empty(engine.segments().finished().filter(is_idle).collect())
        } else {
            let (numbers, position) =
                reclaim.unused.get_or_insert_with(|| (engine.segments().unused().collect(), file.position()));
            if !file.await_durable(*position) {
                return;
            }
            let task = SegmentTask::Delete(numbers.iter().copied().filter(is_idle).collect());
            reclaim.unused = None;
            task
        };
        if let (SegmentTask::Delete(numbers) | SegmentTask::Empty(numbers), Some(disk)) =
            (&task, &self.spill.disk)
            && !numbers.is_empty()
        {
            reclaim.in_progress = numbers.len();
            disk.submit(task);
        }
    }

    /// Reports the new sizes of freed segments to the engine, with `None` for a deleted one. Schedules a
    /// retry if some of the batch are missing from `sizes`.
    pub(super) fn segments_freed(
        &mut self,
        sizes: &[(u32, Option<u64>)],
        engine: &mut Engine,
        now: UnixMillis,
    ) {
        sizes.iter().for_each(|(number, size)| engine.segments_mut().set_size(*number, *size));
        if sizes.len() < std::mem::take(&mut self.spill.reclaim.in_progress) {
            self.spill.reclaim.retry_at = Some(now + RETRY_DELAY);
        }
    }
}
