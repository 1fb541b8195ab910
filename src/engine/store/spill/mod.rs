//! Spills job bodies to segment files when memory is low, and compacts segments that are mostly dead.
//!
//! A search finds the bodies, and the driver (the I/O layer) writes them. When the segment is durable, each owner (a
//! job or an outcome) whose body is unchanged gets a reference to it and a new AOF record. The driver triggers each
//! batch of this work, because the pace depends on the disk.
//!
//! Bytes in a segment are *dead* when no owner refers to them. *Arrivals* are the bodies that have entered memory since
//! the last search. The driver calls `Spiller::spill_some` when `next_work` is due, writes the segment that it returns,
//! and reports the result to `segment_was_written`.

mod collect;
pub(crate) mod for_filters;
mod owner;
pub(crate) mod reads;
pub(crate) mod segments;
mod suspects;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Store;
use crate::aof::{BodySource, NewSegment, Unmoved};
use crate::engine::api::spill::SpillLimits;
use crate::engine::runtime::JobIndex;
use crate::types::{Extras, JobId, Millis, ReadFailure, SpilledBody, UnixMillis};
use collect::{Arrivals, Collector, Search};
use owner::{Owner, refer_to};
use segments::Segments;
use suspects::Suspects;

/// How many segments are written at a time.
const MAX_PENDING_SEGMENTS: usize = 2;
/// How many owners get their references in one batch.
const ASSIGNMENT_BATCH: usize = 1024;
/// The delay before retrying after a segment could not be written.
const RETRY_DELAY: Millis = Millis(1000);
/// The minimum time between two compactions, each of which visits all jobs.
const COMPACTION_INTERVAL: Millis = Millis(5000);
const COMPACTION_INTERVAL_ON_LOW_DISK: Millis = Millis(250);

/// A segment that is being written, or whose bodies are being assigned.
#[derive(Debug)]
struct PendingSegment {
    segment: Arc<NewSegment>,
    /// The owners that have no reference yet, in reverse order, with the index of each one's body.
    owners: Vec<(Owner, usize)>,
    /// Set once the segment is durable: the bodies that could not be copied into it.
    unmoved: Option<BTreeMap<SpilledBody, ReadFailure>>,
}

/// The store's state for bodies that may spill or have spilled.
#[derive(Debug, Default)]
pub(crate) struct Spill {
    limits: Option<SpillLimits>,
    /// `None` until memory is first low, so that tracking costs nothing before then.
    arrivals: Option<Arrivals>,
    /// Whether bodies are on their way to disk, so that the memory in use is about to shrink.
    pub(super) is_making_room: bool,
    pub(crate) suspects: Suspects,
    pub(crate) for_filters: for_filters::FilterBodies,
}

/// Runs the searches for bodies, and tracks the segments that are being written.
#[derive(Debug, Default)]
pub(crate) struct Spiller {
    spilling: Collector,
    compacting: Collector,
    /// The owners whose bodies a search has found or a pending segment contains. No other search takes them.
    taken: BTreeSet<Owner>,
    pending: Vec<PendingSegment>,
    /// When to retry. Set after a failure, until the next success.
    retry_at: Option<UnixMillis>,
    /// Whether the last segment was abandoned because it would have exceeded the total size limit for segments.
    has_hit_limit: bool,
    last_compaction: UnixMillis,
    /// How much one compaction may write before it frees anything. `None` means no limit.
    pub(crate) compaction_budget: Option<u64>,
    /// Whether the driver has a backlog of reads, in which case background work should add none.
    pub(crate) are_reads_behind: bool,
    /// Dead letters and moved jobs that were sent with spilled bodies, and the jobs that they replace.
    pub(crate) sources: BTreeMap<JobId, JobId>,
}

/// The result of one batch of work.
#[derive(Debug, Default)]
pub(crate) struct Spilled {
    pub(crate) to_write: Option<Arc<NewSegment>>,
    /// Bodies that compaction has found corrupt.
    pub(crate) corrupt: Vec<(JobId, SpilledBody)>,
}

impl Spill {
    /// Sets the limits for spilling. `None` stops the creation of segments.
    pub(crate) fn set_limits(&mut self, limits: Option<SpillLimits>) {
        if self.limits != limits {
            (self.limits, self.arrivals, self.is_making_room) = (limits, None, false);
        }
    }

    /// Records that the body which an outcome retains may be spilled.
    pub(super) fn note_retained_body(&mut self, id: JobId, extras: &Extras<'_>) {
        if let (Some(arrivals), Some(limits)) = (&mut self.arrivals, &self.limits)
            && let Some(source) = owner::body_of_outcome(extras)
        {
            arrivals.note(Owner::Outcome(id), source, limits);
        }
    }

    /// Whether memory has been short since the limits were set.
    pub(super) fn has_begun(&self) -> bool {
        self.arrivals.is_some()
    }

    /// Whether another segment would exceed the limit for all of them.
    fn are_segments_full(&self, segments: &Segments) -> bool {
        let size = segments.totals().size;
        self.limits.is_some_and(|limits| size.saturating_add(limits.segment_bytes) > limits.max_bytes)
    }

    /// The most that a compaction writes for one segment; 0 without segments.
    pub(crate) fn compaction_bytes(&self, segments: &Segments) -> u64 {
        self.limits.filter(|_| segments.len() > 0).map_or(0, |limits| limits.segment_bytes)
    }
}

impl Spiller {
    /// Whether the total size limit for segments keeps bodies in memory. A long body can hit the limit before the
    /// segments are full.
    pub(crate) fn is_at_limit(&self, store: &Store) -> bool {
        store.spill.are_segments_full(&store.memory.segments)
            || (self.has_hit_limit
                && store.spill.limits.is_some_and(|limits| self.wants_to_spill(store, &limits)))
    }

    /// Whether memory is running low because bodies arrive faster than the disk takes them.
    pub(crate) fn is_behind(&self, store: &Store) -> bool {
        let (Some(limits), None) = (&store.spill.limits, self.retry_at) else { return false };
        if store.used_memory() > limits.wait_above {
            return self.wants_to_spill(store, limits)
                || self.pending.iter().any(|new| !new.segment.is_compaction());
        }
        store.spill.arrivals.as_ref().is_some_and(|arrivals| arrivals.weight >= 2 * limits.trigger_bytes)
            && store.used_memory() > limits.throttle_above
            && !store.spill.are_segments_full(&store.memory.segments)
    }

    /// Whether memory is low, a search is running or worth starting, and there is space for another segment.
    fn wants_to_spill(&self, store: &Store, limits: &SpillLimits) -> bool {
        let has_arrivals =
            store.spill.arrivals.as_ref().is_none_or(|arrivals| arrivals.weight >= limits.trigger_bytes);
        (has_arrivals || self.spilling.is_searching())
            && store.used_memory() > limits.above
            && !store.spill.are_segments_full(&store.memory.segments)
    }

    /// Returns when compaction next runs. It is due when over half of the bytes in the referenced segments are dead.
    fn next_compaction(&self, store: &Store, limits: &SpillLimits) -> Option<UnixMillis> {
        let totals = store.memory.segments.totals();
        if self.pending.iter().any(|new| new.segment.is_compaction()) {
            None
        } else if self.compacting.is_searching() {
            Some(UnixMillis(0))
        } else {
            let pause =
                if store.disk.budget.is_low { COMPACTION_INTERVAL_ON_LOW_DISK } else { COMPACTION_INTERVAL };
            (totals.dead > totals.live.max(limits.trigger_bytes)).then_some(self.last_compaction + pause)
        }
    }

    /// When [`Spiller::spill_some`] has something to do. Time 0 means at once.
    pub(crate) fn next_work(&self, store: &Store) -> Option<UnixMillis> {
        if self.pending.iter().any(|new| new.unmoved.is_some()) || store.spill.suspects.has_probes() {
            return Some(UnixMillis(0));
        }
        let limits = store.spill.limits.as_ref().filter(|_| self.pending.len() < MAX_PENDING_SEGMENTS)?;
        let spilling = self.wants_to_spill(store, limits).then(|| self.retry_at.unwrap_or_default());
        spilling.into_iter().chain(self.next_compaction(store, limits)).min()
    }

    /// Runs one bounded batch of the work that is due.
    pub(crate) fn spill_some(&mut self, store: &mut Store) -> Spilled {
        let spilled = self.run_batch(store);
        self.note_progress(store);
        spilled
    }

    fn note_progress(&self, store: &mut Store) {
        let is_searching = store.spill.limits.is_some_and(|limits| self.wants_to_spill(store, &limits));
        let is_writing = self.pending.iter().any(|new| !new.segment.is_compaction());
        store.spill.is_making_room = self.retry_at.is_none() && (is_searching || is_writing);
    }

    fn run_batch(&mut self, store: &mut Store) -> Spilled {
        if let Some(at) = self.pending.iter().position(|new| new.unmoved.is_some()) {
            return Spilled { corrupt: self.assign_bodies(store, at), to_write: None };
        }
        let now = store.now;
        let to_write = match store.spill.limits.filter(|_| self.pending.len() < MAX_PENDING_SEGMENTS) {
            Some(limits)
                if self.wants_to_spill(store, &limits) && self.retry_at.is_none_or(|at| at <= now) =>
            {
                self.search(store, &limits, false)
            }
            Some(limits) if self.next_compaction(store, &limits).is_some_and(|at| at <= now) => {
                self.search(store, &limits, true)
            }
            _ => None,
        };
        Spilled { to_write, corrupt: Vec::new() }
    }

    /// Returns the next segment to write if memory is low while the AOF is loading. Nothing is compacted, because more
    /// references may follow.
    pub(crate) fn spill_while_loading(&mut self, store: &mut Store) -> Option<Arc<NewSegment>> {
        while let Some(at) = self.pending.iter().position(|new| new.unmoved.is_some()) {
            self.assign_bodies(store, at);
        }
        let limits = store.spill.limits?;
        while self.retry_at.is_none() && self.wants_to_spill(store, &limits) {
            if let Some(segment) = self.search(store, &limits, false) {
                return Some(segment);
            }
        }
        None
    }

    /// Runs one batch of the search for spilling, or with `compacts` of that for compaction. Returns a segment once
    /// one is ready to be written.
    fn search(&mut self, store: &mut Store, limits: &SpillLimits, compacts: bool) -> Option<Arc<NewSegment>> {
        // Take the arrivals out while the search borrows the store. They are put back below.
        let mut noted = store.spill.arrivals.take();
        let (collector, arrivals) = if compacts {
            if !self.compacting.is_searching() {
                self.compacting
                    .begin(store.memory.segments.sparse(self.compaction_budget.unwrap_or(u64::MAX)));
            }
            self.last_compaction = store.now;
            (&mut self.compacting, None)
        } else {
            let begins = !self.spilling.is_searching() || noted.is_none();
            let arrivals = noted.get_or_insert_with(|| Arrivals::everywhere(store));
            if begins {
                arrivals.weight = 0;
                self.spilling.begin(BTreeSet::new());
            }
            (&mut self.spilling, Some(arrivals))
        };
        let mut search = Search { store, limits, taken: &mut self.taken, arrivals };
        let is_ready = collector.search_batch(&mut search);
        let number = store.memory.segments.next_number().filter(|_| is_ready);
        let built = number.and_then(|number| collector.build(number, &mut search));
        store.spill.arrivals = noted;
        let (segment, mut owners) = built?;
        let segment = Arc::new(segment);
        store.memory.segments.set_new(segment.number(), true);
        store.memory.segments.set_size(segment.number(), Some(segment.size()));
        owners.reverse();
        self.pending.push(PendingSegment { segment: Arc::clone(&segment), owners, unmoved: None });
        if !compacts && store.memory.segments.totals().size > limits.max_bytes {
            // The segment's last body is too long for the remaining space. Abandon the segment as if its write had
            // failed.
            self.segment_was_written(store, store.now, segment.number(), None);
            self.has_hit_limit = true;
            return None;
        }
        Some(segment)
    }

    /// Handles the result of writing a segment: `Some` if it is durable, `None` if the write failed.
    pub(crate) fn segment_was_written(
        &mut self,
        store: &mut Store,
        now: UnixMillis,
        number: u32,
        result: Option<Unmoved>,
    ) {
        let pending = &mut self.pending;
        let Some(at) = pending.iter().position(|new| new.segment.number() == number) else { return };
        let is_compaction = pending[at].segment.is_compaction();
        if !is_compaction {
            self.has_hit_limit = false;
            self.retry_at = result.is_none().then(|| store.now.max(now) + RETRY_DELAY);
        }
        if let Some(unmoved) = result {
            pending[at].unmoved = Some(unmoved.into_iter().collect());
            return;
        }
        // The write has failed. Let a later search find the bodies again.
        for (owner, _) in pending.remove(at).owners {
            self.taken.remove(&owner);
            store.note_arrival(owner);
        }
        store.memory.segments.set_size(number, None);
        store.memory.segments.set_new(number, false);
        self.note_progress(store);
    }

    /// Gives one batch of owners their references into a durable segment. Returns the bodies found to be corrupt.
    fn assign_bodies(&mut self, store: &mut Store, at: usize) -> Vec<(JobId, SpilledBody)> {
        let (mut new, mut corrupt) = (self.pending.remove(at), Vec::new());
        let unmoved = new.unmoved.as_ref().expect("the segment is durable");
        for (owner, index) in std::iter::from_fn(|| new.owners.pop()).take(ASSIGNMENT_BATCH) {
            self.taken.remove(&owner);
            let Some(source) = owner.body(store) else { continue };
            // If the owner has another body by now, leave that to a later search.
            let Some(place) = new.segment.place_of(index, source) else {
                store.note_arrival(owner);
                continue;
            };
            // In a compaction, a body that could not be copied keeps its old location.
            if let BodySource::Spilled(old) = source {
                match unmoved.get(&old) {
                    Some(ReadFailure::Corrupt) => corrupt.push((owner.id(store), old)),
                    Some(ReadFailure::Unreadable) => {}
                    None => {
                        store.memory.segments.note_compacted(old.segment);
                        refer_to(store, owner, place);
                    }
                }
            } else {
                refer_to(store, owner, place);
            }
        }
        if new.owners.is_empty() {
            store.memory.segments.set_new(new.segment.number(), false);
        } else {
            self.pending.insert(at, new);
        }
        corrupt
    }
}

impl Store {
    /// Records that a job's body may be spilled. Called whenever a job gets a complete AOF record, as every new job
    /// does.
    #[inline]
    pub(super) fn note_job_body(&mut self, index: JobIndex) {
        if self.spill.arrivals.is_some() {
            self.note_arrival(Owner::Job(index.0));
        }
    }

    /// Records that the next search must visit this owner.
    #[inline(never)]
    fn note_arrival(&mut self, owner: Owner) {
        let mut arrivals = self.spill.arrivals.take();
        if let (Some(arrivals), Some(source), Some(limits)) =
            (&mut arrivals, owner.body(self), &self.spill.limits)
        {
            arrivals.note(owner, source, limits);
        }
        self.spill.arrivals = arrivals;
    }
}
