//! What a driver needs to keep bodies in segment files. One that never sets limits needs none of this.
//!
//! The driver owes the engine three things:
//!
//! 1. It completes the reads of `Effects::pending_bodies` before their replies and messages leave, and hands each `Fetch` back.
//! 2. It reports a segment as written only when it is durable, and the log has the format for references.
//! 3. It deletes an unused segment only when the records so far are durable and no read needs it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::api::spill::SpillLimits;
use super::local::Local;
use super::store::disk::DiskBudget;
use super::store::footprint::Footprint;
use crate::aof::{NewSegment, Unmoved};
use crate::types::{SegmentKey, SpillFacts, SpilledBody, UnixMillis};

/// What the engine knows of segments.
#[derive(Clone, Copy)]
pub struct Segments<'a>(pub(super) &'a Local);

impl<'a> Segments<'a> {
    /// When `SpillInput::Work` has something to do. Any step can change that.
    pub fn next_work(self) -> Option<UnixMillis> {
        self.0.spiller.next_work(&self.0.store)
    }

    /// The segments that are as long as a header.
    pub(crate) fn header_only(self) -> Vec<u32> {
        self.0.store.memory.segments.header_only()
    }

    /// The last body that is referred to in each segment, for each of its keys. Visits all jobs if there are segments.
    pub(crate) fn last_bodies(self) -> impl Iterator<Item = SpilledBody> + use<> {
        let mut last = BTreeMap::new();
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

    /// Those of them that may be emptied even though the records that released them cannot be written.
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

    /// What the jobs take in the append-only file.
    pub(crate) fn footprint(self) -> Footprint {
        self.0.store.footprint()
    }

    /// Whether so many jobs have equal bodies, or may have soon, that the append-only file should store those once.
    pub(crate) fn are_bodies_worth_sharing(self) -> bool {
        self.0.store.are_bodies_worth_sharing()
    }

    /// The disk space that compaction needs at least.
    pub(crate) fn compaction_bytes(self) -> u64 {
        self.0.store.spill.compaction_bytes(&self.0.store.memory.segments)
    }

    /// Whether most memory holds something else than bodies.
    pub(crate) fn is_memory_mostly_records(self) -> bool {
        (self.0.store.memory.resident_body_bytes(self.0.store.jobs.len()) as u64)
            < self.0.store.used_memory() / 2
    }

    /// The size of the spilled bodies that are referred to.
    pub(crate) fn live_bytes(self) -> u64 {
        self.0.store.memory.segments.totals().live
    }

    /// The figures that the engine knows.
    pub(crate) fn facts(self) -> SpillFacts {
        let segments = &self.0.store.memory.segments;
        let totals = segments.totals();
        SpillFacts {
            bodies: totals.bodies,
            live_bytes: totals.live,
            disk_bytes: totals.size,
            segments: segments.len() as u64,
            ..SpillFacts::default()
        }
    }
}

/// What the driver records about segments without a step: none of it has effects, and some of it precedes loading.
pub struct SegmentsMut<'a>(pub(super) &'a mut Local);

impl SegmentsMut<'_> {
    /// Says when bodies move to segments; `None` stops new segments. The engine must be writing records.
    pub fn set_limits(self, limits: Option<SpillLimits>) {
        self.0.store.spill.set_limits(limits);
    }

    /// A segment's file has this size, or is gone. Before loading, the driver tells of all that exist.
    pub fn set_size(self, number: u32, size: Option<u64>) {
        self.0.store.memory.segments.set_size(number, size);
        if size.is_none() {
            self.0.store.spill.suspects.clear(number);
        }
    }

    /// Says what may still be logged, and how much a compaction may write.
    pub(crate) fn set_disk_space(self, budget: DiskBudget, compaction_room: u64) {
        (self.0.store.disk.budget, self.0.spiller.compaction_room) = (budget, Some(compaction_room));
    }

    /// Before loading: the jobs that records place in this segment have ended.
    pub(crate) fn set_emptied(self, number: u32, key: SegmentKey) {
        self.0.store.memory.segments.set_emptied(number, key);
    }

    /// Between restored records: the next segment to write. The driver answers with `set_written`, and asks again.
    pub(crate) fn spill_while_loading(self) -> Option<Arc<NewSegment>> {
        self.0.spiller.spill_while_loading(&mut self.0.store)
    }

    /// What `SpillInput::Written` does.
    pub(crate) fn set_written(self, now: UnixMillis, number: u32, result: Option<Unmoved>) {
        self.0.spiller.segment_was_written(&mut self.0.store, now, number, result);
    }

    /// Makes repair rest while many reads are pending.
    pub(crate) fn set_reads_behind(self, are_behind: bool) {
        self.0.spiller.are_reads_behind = are_behind;
    }

    /// After loading: whether the files have references that the engine has dropped, such as those of expired jobs. Then no segment
    /// may be deleted before the next rewrite is finished.
    pub fn take_skipped_references(self) -> bool {
        self.0.store.memory.segments.take_skipped()
    }
}
