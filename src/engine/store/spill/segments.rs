//! Reference counts and sizes of this node's segment files, which hold spilled bodies.
//!
//! A *reference* is a job, or the outcome of an ended job, whose body is in a segment. Bytes with a reference are
//! live, and the others are dead. Compaction copies the live bodies into a new segment, so that the old file
//! can be deleted.

use std::collections::{BTreeMap, BTreeSet};

use crate::aof::SEGMENT_HEADER_LEN;
use crate::types::{SegmentKey, SpilledBody};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Segment {
    /// The size of the file, or `None` if records refer to it but it does not exist.
    size: Option<u64>,
    references: u64,
    /// The sizes of the referenced bodies. A shared body counts once for each reference.
    referenced_bytes: u64,
    /// Whether the segment is being written, or its bodies are being assigned to their owners.
    is_new: bool,
    /// Whether some of its bodies were moved to other segments, or back into memory.
    was_compacted: bool,
    /// The key of the segment, if its file was emptied to free space on a full disk.
    emptied: Option<SegmentKey>,
}

impl Segment {
    fn is_in_use(&self) -> bool {
        self.references > 0 || self.is_new
    }

    /// The bytes that are referred to, and those that only compaction can free.
    fn live_and_dead(&self) -> (u64, u64) {
        let bodies = self.size.unwrap_or(0).saturating_sub(SEGMENT_HEADER_LEN);
        let live = self.referenced_bytes.min(bodies);
        (live, if self.references == 0 || self.is_new { 0 } else { bodies - live })
    }
}

/// Sums over all segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) bodies: u64,
    pub(crate) size: u64,
    pub(crate) live: u64,
    pub(crate) dead: u64,
}

impl Totals {
    fn count(&mut self, segment: &Segment, change: impl Fn(&mut u64, u64)) {
        let (live, dead) = segment.live_and_dead();
        change(&mut self.bodies, segment.references);
        change(&mut self.size, segment.size.unwrap_or(0));
        change(&mut self.live, live);
        change(&mut self.dead, dead);
    }
}

#[derive(Debug, Default)]
pub(crate) struct Segments {
    rows: BTreeMap<u32, Segment>,
    /// The files that nothing refers to.
    unused: BTreeSet<u32>,
    totals: Totals,
    /// The highest segment number in any file or record. Numbers are never reused, so that a stale record cannot
    /// resolve to another body.
    last_number: u32,
    /// Whether loading has skipped a reference that the AOF still contains.
    has_skipped_references: bool,
}

impl Segments {
    /// Applies `change` to a segment's row, creating it if necessary, and updates `totals` and `unused`. Removes a
    /// row that has neither a use nor a file.
    fn change(&mut self, number: u32, change: impl FnOnce(&mut Segment)) {
        self.last_number = self.last_number.max(number);
        let segment = self.rows.entry(number).or_default();
        let before = *segment;
        change(segment);
        self.totals.count(&before, |sum, part| *sum -= part);
        self.totals.count(segment, |sum, part| *sum += part);
        match (segment.is_in_use(), segment.size) {
            (true, _) if before.is_in_use() => {}
            (true, _) => _ = self.unused.remove(&number),
            (false, Some(_)) => _ = self.unused.insert(number),
            (false, None) => {
                self.rows.remove(&number);
                self.unused.remove(&number);
            }
        }
    }

    /// Counts a reference to the body at `at`.
    #[cold]
    #[inline(never)]
    pub(crate) fn retain(&mut self, at: SpilledBody) {
        self.change(at.segment, |segment| {
            segment.references += 1;
            segment.referenced_bytes += at.size();
        });
    }

    /// Uncounts a reference to the body at `at`.
    #[cold]
    #[inline(never)]
    pub(crate) fn release(&mut self, at: SpilledBody) {
        self.change(at.segment, |segment| {
            segment.references -= 1;
            segment.referenced_bytes -= at.size();
        });
    }

    pub(crate) fn release_all(&mut self) {
        for number in self.rows.keys().copied().collect::<Vec<_>>() {
            self.change(number, |segment| (segment.references, segment.referenced_bytes) = (0, 0));
        }
    }

    /// Records the size of a segment's file, or with `None` that the file is gone.
    pub(crate) fn set_size(&mut self, number: u32, size: Option<u64>) {
        self.change(number, |segment| segment.size = size);
    }

    pub(super) fn next_number(&self) -> Option<u32> {
        self.last_number.checked_add(1)
    }

    pub(super) fn set_new(&mut self, number: u32, is_new: bool) {
        self.change(number, |segment| segment.is_new = is_new);
    }

    /// Records that a body has moved out of the segment. If the record of that move is lost in a crash, the body is
    /// needed here again, so `finished` leaves the segment out.
    pub(super) fn note_compacted(&mut self, number: u32) {
        self.rows.entry(number).and_modify(|segment| segment.was_compacted = true);
    }

    /// Whether the body at `at` was discarded when its segment was emptied.
    pub(crate) fn is_emptied(&self, at: SpilledBody) -> bool {
        self.rows.get(&at.segment).is_some_and(|segment| segment.emptied == Some(at.key))
    }

    pub(crate) fn set_emptied(&mut self, number: u32, key: SegmentKey) {
        self.change(number, |segment| segment.emptied = Some(key));
    }

    /// Returns the segments whose files contain only a header.
    pub(crate) fn header_only(&self) -> Vec<u32> {
        let rows = self.rows.iter().filter(|(_, segment)| segment.size == Some(SEGMENT_HEADER_LEN));
        rows.map(|(number, _)| *number).collect()
    }

    /// Records that loading drops a record with this reference. No later record will release it.
    pub(crate) fn skip(&mut self, at: SpilledBody) {
        self.last_number = self.last_number.max(at.segment);
        self.has_skipped_references = true;
    }

    /// Returns and clears whether `skip` was called. If so, no segment may be deleted before the next AOF rewrite.
    pub(crate) fn take_skipped(&mut self) -> bool {
        std::mem::take(&mut self.has_skipped_references)
    }

    pub(crate) fn totals(&self) -> Totals {
        self.totals
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn contains(&self, number: u32) -> bool {
        self.rows.contains_key(&number)
    }

    pub(crate) fn unused(&self) -> impl Iterator<Item = u32> {
        self.unused.iter().copied()
    }

    /// Returns the unused segments that still take space, and whose bodies are not needed even if the records that
    /// released them are lost.
    pub(crate) fn finished(&self) -> impl Iterator<Item = u32> {
        self.unused().filter(|number| {
            let segment = &self.rows[number];
            !segment.was_compacted && segment.size > Some(SEGMENT_HEADER_LEN)
        })
    }

    /// The segments that are referred to and do not exist.
    pub(crate) fn missing(&self) -> impl Iterator<Item = u32> {
        self.rows.iter().filter(|(_, segment)| segment.size.is_none()).map(|(number, _)| *number)
    }

    /// Selects segments for compaction: those that are less than half live, emptiest first, as long as their live bytes
    /// fit into `budget`. The first is always taken.
    pub(super) fn sparse(&self, budget: u64) -> BTreeSet<u32> {
        let rows = self.rows.iter().map(|(number, segment)| (segment.live_and_dead(), *number));
        let mut sparse: Vec<_> = rows.filter(|((live, dead), _)| dead > live).collect();
        sparse.sort_unstable();
        let mut taken = 0;
        let fits = |((live, _), _): &((u64, u64), u32)| {
            let is_first = taken == 0;
            taken += live;
            is_first || taken <= budget
        };
        sparse.into_iter().take_while(fits).map(|(_, number)| number).collect()
    }

    /// Checks the reference counts. `all` must yield all references.
    pub(crate) fn audit(&self, all: impl Iterator<Item = SpilledBody>) -> Result<(), String> {
        let mut recount = Segments::default();
        for (number, segment) in &self.rows {
            recount.change(*number, |row| *row = Segment { references: 0, referenced_bytes: 0, ..*segment });
        }
        all.for_each(|at| recount.retain(at));
        if (&recount.rows, &recount.unused, recount.totals) != (&self.rows, &self.unused, self.totals) {
            return Err(format!(
                "segments: {:?} are referred to, {:?} are counted",
                recount.totals, self.totals
            ));
        }
        Ok(())
    }
}
