//! The driver's interface for managing the segment files of spilled bodies. A driver that never sets spill
//! limits needs none of it.
//!
//! The driver must follow three rules:
//!
//! 1. It completes the reads of `Effects::pending_bodies` before it sends their replies and messages, and
//!    returns each `Fetch` to the engine.
//! 2. It reports a segment as written only when it is durable, and the AOF format supports references.
//! 3. It deletes an unused segment only when the records so far are durable and no read needs it.
//!
//! AOF records refer to a spilled body by its location in a segment.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::api::spill::SpillLimits;
use super::local::Local;
use super::store::disk::DiskBudget;
use super::store::footprint::Footprint;
use crate::aof::{NewSegment, Unmoved};
use crate::types::{SegmentKey, SpillStats, SpilledBody, UnixMillis};

/// A read-only view of the engine's segments.
#[derive(Clone, Copy)]
pub struct Segments<'a>(pub(super) &'a Local);

impl<'a> Segments<'a> {
    /// Returns when `SpillInput::Work` is next due. Any step can change that.
    pub fn next_work(self) -> Option<UnixMillis> {
        self.0.spiller.next_work(&self.0.store)
    }

    /// Returns the segments whose files are only as long as a header.
    pub(crate) fn header_only(self) -> Vec<u32> {
        self.0.store.memory.segments.header_only()
    }

    /// Returns the last referenced body in each segment, for each of its keys. Visits all jobs if there are
    /// segments.
    pub(crate) fn last_bodies(self) -> impl Iterator<Item = SpilledBody> + use<> {
        let mut last = BTreeMap::new();
        // `take` ends the search once all spilled bodies are found, and at once if there are none.
        for at in self.0.store.spilled_bodies().take(self.0.store.memory.segments.totals().bodies as usize) {
            last.entry((at.segment, at.key)).and_modify(|known| *known = at.max(*known)).or_insert(at);
        }
        last.into_values()
    }

    /// After loading: the segments that jobs refer to and that do not exist.
    pub fn missing(self) -> impl Iterator<Item = u32> + use<'a> {
        self.0.store.memory.segments.missing()
    }

    /// The segments that nothing refers to any more.
    pub fn unused(self) -> impl Iterator<Item = u32> + use<'a> {
        self.0.store.memory.segments.unused()
    }

    /// Returns the unused segments that may be emptied even though the records that released them cannot be
    /// written.
    pub(crate) fn finished(self) -> impl Iterator<Item = u32> + use<'a> {
        self.0.store.memory.segments.finished()
    }

    /// Whether any segment exists or is being written.
    pub(crate) fn exist(self) -> bool {
        self.0.store.memory.segments.len() > 0
    }

    pub(crate) fn contains(self, number: u32) -> bool {
        self.0.store.memory.segments.contains(number)
    }

    /// Whether jobs take nearly all of `maxmemory`.
    pub(crate) fn is_memory_short(self) -> bool {
        self.0.store.is_short_of_memory()
    }

    /// Whether new jobs should wait for the disk.
    pub(crate) fn is_behind(self) -> bool {
        self.0.spiller.is_behind(&self.0.store)
    }

    /// Whether the segments have reached their limit.
    pub(crate) fn is_full(self) -> bool {
        self.0.spiller.is_at_limit(&self.0.store)
    }

    /// Returns the space that the jobs take in the AOF.
    pub(crate) fn footprint(self) -> Footprint {
        self.0.store.footprint()
    }

    /// Whether enough jobs have equal bodies, or may have soon, that the AOF should store each such body
    /// once.
    pub(crate) fn are_bodies_worth_sharing(self) -> bool {
        self.0.store.are_bodies_worth_sharing()
    }

    /// The minimum disk space that compaction needs.
    pub(crate) fn compaction_bytes(self) -> u64 {
        self.0.store.spill.compaction_bytes(&self.0.store.memory.segments)
    }

    /// Whether bodies take less than half of the used memory.
    pub(crate) fn is_memory_mostly_records(self) -> bool {
        (self.0.store.memory.resident_body_bytes(self.0.store.jobs.len()) as u64)
            < self.0.store.used_memory() / 2
    }

    /// The size of the spilled bodies that are referred to.
    pub(crate) fn live_bytes(self) -> u64 {
        self.0.store.memory.segments.totals().live
    }

    /// Returns the spill statistics that the engine knows. The driver fills in the rest.
    pub(crate) fn stats(self) -> SpillStats {
        let segments = &self.0.store.memory.segments;
        let totals = segments.totals();
        SpillStats {
            bodies: totals.bodies,
            live_bytes: totals.live,
            disk_bytes: totals.size,
            segments: segments.len() as u64,
            ..SpillStats::default()
        }
    }
}

/// Lets the driver update the engine's segments outside a step. These calls produce no effects, and some
/// precede loading.
pub struct SegmentsMut<'a>(pub(super) &'a mut Local);

impl SegmentsMut<'_> {
    /// Sets when bodies are spilled. `None` stops new segments. The engine must be producing AOF records.
    pub fn set_limits(self, limits: Option<SpillLimits>) {
        self.0.store.spill.set_limits(limits);
    }

    /// Records the size of a segment's file, or `None` if it is gone. Before loading, the driver must report
    /// all existing files.
    pub fn set_size(self, number: u32, size: Option<u64>) {
        self.0.store.memory.segments.set_size(number, size);
        if size.is_none() {
            self.0.store.spill.suspects.clear(number);
        }
    }

    /// Sets how much may still be appended to the AOF, and how much a compaction may write.
    pub fn set_disk_space(self, budget: DiskBudget, compaction_budget: u64) {
        (self.0.store.disk.budget, self.0.spiller.compaction_budget) = (budget, Some(compaction_budget));
    }

    /// Before loading: records that all jobs with bodies in this segment have ended.
    pub(crate) fn set_emptied(self, number: u32, key: SegmentKey) {
        self.0.store.memory.segments.set_emptied(number, key);
    }

    /// Between restored records: returns the next segment to write. The driver reports the result with
    /// `set_written`, and calls this again.
    pub(crate) fn spill_while_loading(self) -> Option<Arc<NewSegment>> {
        self.0.spiller.spill_while_loading(&mut self.0.store)
    }

    /// Records the result of writing a segment, like `SpillInput::Written`.
    pub(crate) fn set_written(self, now: UnixMillis, number: u32, result: Option<Unmoved>) {
        self.0.spiller.segment_was_written(&mut self.0.store, now, number, result);
    }

    /// Suspends repair while many reads are pending.
    pub(crate) fn set_reads_behind(self, are_behind: bool) {
        self.0.spiller.are_reads_behind = are_behind;
    }

    /// After loading: whether the files have references that the engine has dropped, such as those of expired jobs. Then no segment
    /// may be deleted before the next rewrite is finished.
    pub fn take_skipped_references(self) -> bool {
        self.0.store.memory.segments.take_skipped()
    }
}
