//! Moving bodies to segments when memory is short, and out of segments that are mostly dead.
//!
//! A search finds the bodies, and the driver writes them. When the segment is durable, each owner whose body is still the same
//! gets the reference and a new record. The driver calls for each piece of this work, since it depends on the disk.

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
use crate::engine::runtime::handles::JobIndex;
use crate::types::{Extras, JobId, Millis, ReadFailure, SpilledBody, UnixMillis};
use collect::{Arrivals, Collector, Search};
use owner::Owner;
use suspects::Suspects;

/// How many segments are written at a time.
const MOST_UNDER_WAY: usize = 2;
/// How many owners get their references in one piece.
const ASSIGNED_AT_ONCE: usize = 1024;
/// The pause after a segment that could not be written.
const RETRY_PAUSE: Millis = Millis(1000);
/// The least time between two compactions, each of which visits all jobs.
const COMPACTION_PAUSE: Millis = Millis(5000);
const COMPACTION_PAUSE_ON_LOW_DISK: Millis = Millis(250);

/// A segment that is being written, or whose bodies are being assigned.
#[derive(Debug)]
struct UnderWay {
    segment: Arc<NewSegment>,
    /// Who has not got its reference yet, the next one last.
    owners: Vec<(Owner, usize)>,
    /// Once the segment is durable: the bodies that it lacks.
    unmoved: Option<BTreeMap<SpilledBody, ReadFailure>>,
}

#[derive(Debug, Default)]
pub(crate) struct Spiller {
    limits: Option<SpillLimits>,
    /// `None` until memory is short for the first time, so that it costs nothing before.
    arrivals: Option<Arrivals>,
    spilling: Collector,
    compacting: Collector,
    taken: BTreeSet<Owner>,
    under_way: Vec<UnderWay>,
    /// After a failure, until the next success: when to try again.
    retry_at: Option<UnixMillis>,
    /// The last segment was given up because it would have exceeded the limit for all segments.
    has_hit_limit: bool,
    last_compaction: UnixMillis,
    /// How much one compaction may write before it frees anything. `None`: any amount.
    pub(crate) compaction_room: Option<u64>,
    suspects: Suspects,
    /// The driver has many reads to do, so background work should add none.
    pub(crate) are_reads_behind: bool,
    /// Dead letters and moved jobs that were sent with spilled bodies, and the jobs that they replace.
    pub(crate) sources: BTreeMap<JobId, JobId>,
    pub(crate) for_filters: for_filters::FilterBodies,
}

/// What a piece of work has led to.
#[derive(Debug, Default)]
pub(crate) struct Spilled {
    pub(crate) to_write: Option<Arc<NewSegment>>,
    /// Bodies that compaction has found corrupt.
    pub(crate) corrupt: Vec<(JobId, SpilledBody)>,
}

impl Store {
    /// `None` stops new segments.
    pub(crate) fn set_spill_limits(&mut self, limits: Option<SpillLimits>) {
        if self.spiller.limits != limits {
            (self.spiller.limits, self.spiller.arrivals) = (limits, None);
        }
    }

    /// A job has got a whole record, as every job does when it comes into being here.
    #[inline]
    pub(super) fn note_job_body(&mut self, index: JobIndex) {
        if self.spiller.arrivals.is_some() {
            self.note_arrival(Owner::Job(index.0));
        }
    }

    pub(super) fn note_retained_body(&mut self, id: JobId, extras: &Extras<'_>) {
        if let (Some(arrivals), Some(limits)) = (&mut self.spiller.arrivals, &self.spiller.limits)
            && let Some(source) = owner::body_of_outcome(extras)
        {
            arrivals.note(Owner::Outcome(id), source, limits);
        }
    }

    #[inline(never)]
    fn note_arrival(&mut self, owner: Owner) {
        let mut arrivals = self.spiller.arrivals.take();
        if let (Some(arrivals), Some(source), Some(limits)) =
            (&mut arrivals, self.body_of(owner), &self.spiller.limits)
        {
            arrivals.note(owner, source, limits);
        }
        self.spiller.arrivals = arrivals;
    }

    /// Whether another segment would exceed the limit for all of them.
    pub(crate) fn are_segments_full(&self) -> bool {
        let size = self.memory.segments.totals().size;
        self.spiller.limits.is_some_and(|limits| size.saturating_add(limits.segment_bytes) > limits.max_bytes)
    }

    /// Whether the limit for all segments keeps bodies in memory. A long body can hit it before the segments are full.
    pub(crate) fn is_spill_limit_reached(&self) -> bool {
        let Spiller { limits, has_hit_limit, .. } = &self.spiller;
        self.are_segments_full()
            || (*has_hit_limit && limits.is_some_and(|limits| self.wants_to_spill(&limits)))
    }

    /// The most that a compaction writes for one segment; 0 without segments.
    pub(crate) fn compaction_bytes(&self) -> u64 {
        self.spiller
            .limits
            .filter(|_| self.memory.segments.len() > 0)
            .map_or(0, |limits| limits.segment_bytes)
    }

    /// Whether bodies come faster than the disk takes them, and memory runs short for that reason.
    pub(crate) fn is_spilling_behind(&self) -> bool {
        let Spiller { limits: Some(limits), arrivals, retry_at: None, under_way, .. } = &self.spiller else {
            return false;
        };
        if self.used_memory() > limits.wait_above {
            return self.wants_to_spill(limits) || under_way.iter().any(|new| !new.segment.is_compaction());
        }
        arrivals.as_ref().is_some_and(|arrivals| arrivals.weight >= 2 * limits.trigger_bytes)
            && self.used_memory() > limits.throttle_above
            && !self.are_segments_full()
    }

    fn wants_to_spill(&self, limits: &SpillLimits) -> bool {
        let spiller = &self.spiller;
        let has_arrivals =
            spiller.arrivals.as_ref().is_none_or(|arrivals| arrivals.weight >= limits.trigger_bytes);
        (has_arrivals || spiller.spilling.is_searching())
            && self.used_memory() > limits.above
            && !self.are_segments_full()
    }

    /// When compaction goes on. It is due when over half of the bytes in the referenced segments are dead.
    fn next_compaction(&self, limits: &SpillLimits) -> Option<UnixMillis> {
        let (spiller, totals) = (&self.spiller, self.memory.segments.totals());
        if spiller.under_way.iter().any(|new| new.segment.is_compaction()) {
            None
        } else if spiller.compacting.is_searching() {
            Some(UnixMillis(0))
        } else {
            let pause = if self.disk.is_low { COMPACTION_PAUSE_ON_LOW_DISK } else { COMPACTION_PAUSE };
            (totals.dead > totals.live.max(limits.trigger_bytes)).then_some(spiller.last_compaction + pause)
        }
    }

    /// When [`Store::spill_some`] has something to do.
    pub(crate) fn next_spill_work(&self) -> Option<UnixMillis> {
        let spiller = &self.spiller;
        if spiller.under_way.iter().any(|new| new.unmoved.is_some()) || spiller.suspects.has_probes() {
            return Some(UnixMillis(0));
        }
        let limits = spiller.limits.as_ref().filter(|_| spiller.under_way.len() < MOST_UNDER_WAY)?;
        let spilling = self.wants_to_spill(limits).then(|| spiller.retry_at.unwrap_or_default());
        spilling.into_iter().chain(self.next_compaction(limits)).min()
    }

    /// Does one bounded piece of what is due.
    pub(crate) fn spill_some(&mut self) -> Spilled {
        if let Some(at) = self.spiller.under_way.iter().position(|new| new.unmoved.is_some()) {
            return Spilled { corrupt: self.assign_bodies(at), to_write: None };
        }
        let (now, spiller) = (self.rt.now, &self.spiller);
        let to_write = match spiller.limits.filter(|_| spiller.under_way.len() < MOST_UNDER_WAY) {
            Some(limits) if self.wants_to_spill(&limits) && spiller.retry_at.is_none_or(|at| at <= now) => {
                self.search(&limits, false)
            }
            Some(limits) if self.next_compaction(&limits).is_some_and(|at| at <= now) => {
                self.search(&limits, true)
            }
            _ => None,
        };
        Spilled { to_write, corrupt: Vec::new() }
    }

    /// While records are restored: the next segment to write, if memory is short. Nothing is compacted, since references are still
    /// to come.
    pub(crate) fn spill_while_loading(&mut self) -> Option<Arc<NewSegment>> {
        while let Some(at) = self.spiller.under_way.iter().position(|new| new.unmoved.is_some()) {
            self.assign_bodies(at);
        }
        let limits = self.spiller.limits?;
        while self.spiller.retry_at.is_none() && self.wants_to_spill(&limits) {
            if let Some(segment) = self.search(&limits, false) {
                return Some(segment);
            }
        }
        None
    }

    /// Whether memory has been short since the limits were set.
    pub(super) fn has_begun_to_spill(&self) -> bool {
        self.spiller.arrivals.is_some()
    }

    fn search(&mut self, limits: &SpillLimits, compacts: bool) -> Option<Arc<NewSegment>> {
        let mut spiller = std::mem::take(&mut self.spiller);
        let (collector, arrivals) = if compacts {
            if !spiller.compacting.is_searching() {
                spiller
                    .compacting
                    .begin(self.memory.segments.sparse(spiller.compaction_room.unwrap_or(u64::MAX)));
            }
            spiller.last_compaction = self.rt.now;
            (&mut spiller.compacting, None)
        } else {
            let begins = !spiller.spilling.is_searching() || spiller.arrivals.is_none();
            let arrivals = spiller.arrivals.get_or_insert_with(|| Arrivals::everywhere(self));
            if begins {
                arrivals.weight = 0;
                spiller.spilling.begin(BTreeSet::new());
            }
            (&mut spiller.spilling, Some(arrivals))
        };
        let mut search = Search { store: self, limits, taken: &mut spiller.taken, arrivals };
        let is_ready = collector.go_on(&mut search);
        let number = self.memory.segments.next_number().filter(|_| is_ready);
        let built = number.and_then(|number| collector.build(number, &mut search));
        self.spiller = spiller;
        let (segment, mut owners) = built?;
        let segment = Arc::new(segment);
        self.memory.segments.set_new(segment.number(), true);
        self.memory.segments.set_size(segment.number(), Some(segment.size()));
        owners.reverse();
        self.spiller.under_way.push(UnderWay { segment: Arc::clone(&segment), owners, unmoved: None });
        if !compacts && self.memory.segments.totals().size > limits.max_bytes {
            // Its last body is too long for what is left.
            self.segment_was_written(self.rt.now, segment.number(), None);
            self.spiller.has_hit_limit = true;
            return None;
        }
        Some(segment)
    }

    /// The driver has made a segment durable, or has failed to.
    pub(crate) fn segment_was_written(&mut self, now: UnixMillis, number: u32, result: Option<Unmoved>) {
        let under_way = &mut self.spiller.under_way;
        let Some(at) = under_way.iter().position(|new| new.segment.number() == number) else { return };
        let is_compaction = under_way[at].segment.is_compaction();
        if !is_compaction {
            self.spiller.has_hit_limit = false;
            self.spiller.retry_at = result.is_none().then(|| self.rt.now.max(now) + RETRY_PAUSE);
        }
        if let Some(unmoved) = result {
            under_way[at].unmoved = Some(unmoved.into_iter().collect());
            return;
        }
        for (owner, _) in under_way.remove(at).owners {
            self.spiller.taken.remove(&owner);
            self.note_arrival(owner);
        }
        self.memory.segments.set_size(number, None);
        self.memory.segments.set_new(number, false);
    }

    /// Gives some owners their references into a durable segment.
    fn assign_bodies(&mut self, at: usize) -> Vec<(JobId, SpilledBody)> {
        let (mut new, mut corrupt) = (self.spiller.under_way.remove(at), Vec::new());
        let unmoved = new.unmoved.as_ref().expect("the segment is durable");
        for (owner, index) in std::iter::from_fn(|| new.owners.pop()).take(ASSIGNED_AT_ONCE) {
            self.spiller.taken.remove(&owner);
            let Some(source) = self.body_of(owner) else { continue };
            let Some(place) = new.segment.place_of(index, source) else {
                self.note_arrival(owner);
                continue;
            };
            if let BodySource::Spilled(old) = source {
                match unmoved.get(&old) {
                    Some(ReadFailure::Corrupt) => corrupt.push((self.id_of(owner), old)),
                    Some(ReadFailure::Unreadable) => {}
                    None => {
                        self.memory.segments.note_compacted(old.segment);
                        self.refer_to(owner, place);
                    }
                }
            } else {
                self.refer_to(owner, place);
            }
        }
        if new.owners.is_empty() {
            self.memory.segments.set_new(new.segment.number(), false);
        } else {
            self.spiller.under_way.insert(at, new);
        }
        corrupt
    }
}
