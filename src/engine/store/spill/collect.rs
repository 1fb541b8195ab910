//! Finds the bodies for the next segment file, in bounded batches. The owner of a body is the job or the outcome that
//! has it.
//!
//! A search visits the jobs and then the outcomes, which may retain bodies. It looks either for bodies in memory, to
//! spill them, or for bodies in sparse segments, to compact those. `Spiller` calls `Collector::begin`, then
//! `search_batch` until that returns true, and then `build`.

use std::collections::{BTreeMap, BTreeSet};

use super::owner::{Owner, body_of_job, body_of_outcome};
use crate::aof::{BodySource, NewSegment, segment_key};
use crate::engine::api::spill::SpillLimits;
use crate::engine::runtime::JobIndex;
use crate::engine::store::{Job, Store};
use crate::types::{Ctime, JobId, SpilledBody, UnixMillis};

/// The maximum number of bodies in a segment, which bounds the time to build one.
const MAX_BODIES: u64 = 8192;
/// The maximum number of owners of a segment's bodies. It is higher because jobs can share a body.
const MAX_OWNERS: usize = 4 * MAX_BODIES as usize;
/// A segment that has grown beyond this size takes no further bodies.
const MAX_SEGMENT_BYTES: u64 = 1 << 30;
/// How many slots, and how many outcomes, one batch visits.
const BATCH_SLOTS: u64 = 4096;
const BATCH_OUTCOMES: usize = 1024;
/// New bodies are tracked per range of this many slots.
const RANGE_SLOTS: u64 = 1024;
/// If more outcomes than this are new, the next search visits all of them instead.
const MAX_NEW_OUTCOMES: usize = 1 << 16;

/// Returns how much a body counts towards filling a segment. Small bodies are rounded up, so that a full segment has
/// at most about `MAX_BODIES`.
fn weight(len: usize, limits: &SpillLimits) -> u64 {
    ((SpilledBody::CHECKSUMS + len) as u64).max(limits.segment_bytes / MAX_BODIES)
}

/// The slots and outcomes where bodies have entered memory since a search last visited them.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    /// The numbers of the ranges of `RANGE_SLOTS` job slots that have new bodies.
    ranges: BTreeSet<u64>,
    /// `None` if there are too many to list.
    outcomes: Option<Vec<JobId>>,
    /// The total weight of the bodies that arrived since the last search began. Many of them may be gone again.
    pub(super) weight: u64,
}

impl Arrivals {
    /// Returns arrivals that cover every slot and every outcome.
    pub(super) fn everywhere(store: &Store) -> Arrivals {
        let ranges = (0..(store.jobs.slot_count() as u64).div_ceil(RANGE_SLOTS)).collect();
        Arrivals { ranges, outcomes: None, weight: 0 }
    }

    pub(super) fn note(&mut self, owner: Owner, source: BodySource<'_>, limits: &SpillLimits) {
        if !is_resident(source, limits) {
            return;
        }
        self.weight += weight(source.len(), limits);
        match (owner, &mut self.outcomes) {
            (Owner::Job(slot), _) => _ = self.ranges.insert(u64::from(slot) / RANGE_SLOTS),
            (Owner::Outcome(id), Some(ids)) if ids.len() < MAX_NEW_OUTCOMES => ids.push(id),
            (Owner::Outcome(_), outcomes) => *outcomes = None,
        }
    }
}

/// Whether a body is in memory and long enough to be spilled.
fn is_resident(source: BodySource<'_>, limits: &SpillLimits) -> bool {
    !matches!(source, BodySource::Spilled(_)) && source.len() >= limits.shortest
}

/// Identifies a body that several owners share: its address in memory, or its location on disk. No behaviour depends on
/// the value of an address.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Identity {
    InMemory { address: usize },
    OnDisk(SpilledBody),
}

/// The position of a body in a segment. Workers take the jobs of a queue by age, and so read a segment sequentially.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ReadOrder {
    Job { queue: u32, created: Ctime },
    Outcome { until: UnixMillis },
}

impl ReadOrder {
    fn of(job: &Job) -> ReadOrder {
        ReadOrder::Job { queue: job.queue.0, created: job.ctime }
    }
}

fn identity(source: BodySource<'_>) -> Option<Identity> {
    match source {
        BodySource::Bytes(_) => None,
        BodySource::Shared(bytes) => {
            Some(Identity::InMemory { address: std::sync::Arc::as_ptr(bytes).addr() })
        }
        BodySource::Spilled(at) => Some(Identity::OnDisk(at)),
    }
}

#[derive(Debug, Default)]
enum Stage {
    /// Scanning jobs from this slot on.
    Jobs(u64),
    /// Scanning outcomes from this position on.
    AllOutcomes(u64),
    /// Visiting the outcomes that `Arrivals` has listed.
    ListedOutcomes(Vec<JobId>),
    #[default]
    Idle,
}

/// A search for bodies, and those that it has found for the next segment.
#[derive(Debug, Default)]
pub(super) struct Collector {
    /// The segments to compact. If empty, the search looks for bodies in memory.
    sparse: BTreeSet<u32>,
    stage: Stage,
    /// The owners found, with their sort keys.
    found: Vec<(ReadOrder, Owner)>,
    weight: u64,
    /// The found bodies of derived jobs. Other jobs may share them, and a body's memory is freed only when all its
    /// owners have spilled. A derived job is one that the server has made from another, for example by a topic's
    /// fan-out.
    shared: BTreeSet<Identity>,
    /// Once the segment is full, the slot from which to look for further jobs that share a found body.
    sharers_from: Option<u64>,
}

/// A segment, and the index of each owner's body in it.
pub(super) type Built = (NewSegment, Vec<(Owner, usize)>);

/// The context of a search.
pub(super) struct Search<'a> {
    pub(super) store: &'a Store,
    pub(super) limits: &'a SpillLimits,
    /// The owners whose bodies were already found, or are being written to a segment.
    pub(super) taken: &'a mut BTreeSet<Owner>,
    /// With `None`, every job and outcome is visited.
    pub(super) arrivals: Option<&'a mut Arrivals>,
}

impl Collector {
    pub(super) fn begin(&mut self, sparse: BTreeSet<u32>) {
        (self.sparse, self.stage) = (sparse, Stage::Jobs(0));
    }

    pub(super) fn is_searching(&self) -> bool {
        !matches!(self.stage, Stage::Idle)
    }

    fn wants(&self, source: BodySource<'_>, limits: &SpillLimits) -> bool {
        match source {
            BodySource::Spilled(at) => self.sparse.contains(&at.segment),
            _ => self.sparse.is_empty() && is_resident(source, limits),
        }
    }

    /// Takes a body if the search wants it. Returns false if the segment is full.
    fn offer(
        &mut self,
        owner: Owner,
        order: ReadOrder,
        source: Option<BodySource<'_>>,
        search: &mut Search<'_>,
    ) -> bool {
        if let Some(source) = source.filter(|source| self.wants(*source, search.limits))
            && search.taken.insert(owner)
        {
            // A shared body is stored once, so only its first owner adds its length.
            let is_repeated = owner.id(search.store).may_be_derived()
                && identity(source).is_some_and(|identity| !self.shared.insert(identity));
            self.weight += weight(if is_repeated { 0 } else { source.len() }, search.limits);
            self.found.push((order, owner));
        }
        self.weight < search.limits.segment_bytes
    }

    /// Runs one batch of the search. Returns true if it is time to build a segment.
    pub(super) fn search_batch(&mut self, search: &mut Search<'_>) -> bool {
        if let Some(cursor) = self.sharers_from {
            return self.take_sharers(cursor, search);
        }
        self.stage = match std::mem::take(&mut self.stage) {
            Stage::Jobs(cursor) => self.visit_jobs(cursor, search),
            Stage::AllOutcomes(place) => self.visit_outcomes(place, search),
            Stage::ListedOutcomes(ids) => self.visit_listed(ids, search),
            Stage::Idle => Stage::Idle,
        };
        let is_full = self.weight >= search.limits.segment_bytes;
        match self.stage {
            Stage::Jobs(cursor) if is_full && !self.shared.is_empty() => self.take_sharers(cursor, search),
            _ => is_full || (!self.is_searching() && !self.found.is_empty()),
        }
    }

    /// Takes one batch of jobs that share an already found body. Returns true if there are probably no more, since the
    /// jobs of one fan-out got the lowest free slots.
    fn take_sharers(&mut self, cursor: u64, search: &mut Search<'_>) -> bool {
        let before = self.found.len();
        let next = search.store.jobs.scan(cursor, BATCH_SLOTS as usize, |JobIndex(slot), job| {
            let is_found =
                body_of_job(job).and_then(identity).is_some_and(|body| self.shared.contains(&body));
            if is_found && search.taken.insert(Owner::Job(slot)) {
                self.found.push((ReadOrder::of(job), Owner::Job(slot)));
            }
            true
        });
        // The scan returns the cursor 0 at the end of the table.
        let goes_on = next != 0 && self.found.len() > before && self.found.len() < MAX_OWNERS;
        self.sharers_from = goes_on.then_some(next);
        self.sharers_from.is_none()
    }

    /// Visits one batch of job slots, and returns the stage from which to continue.
    fn visit_jobs(&mut self, mut cursor: u64, search: &mut Search<'_>) -> Stage {
        let jobs = &search.store.jobs;
        for _ in 0..BATCH_SLOTS / RANGE_SLOTS {
            // At the start of a range, skip to the next one that has new bodies.
            if let Some(arrivals) = search.arrivals.as_mut().filter(|_| cursor.is_multiple_of(RANGE_SLOTS)) {
                let Some(range) = arrivals.ranges.range(cursor / RANGE_SLOTS..).next().copied() else {
                    return first_stage_of_outcomes(search);
                };
                arrivals.ranges.remove(&range);
                cursor = range * RANGE_SLOTS;
            }
            let mut has_space = true;
            cursor =
                jobs.scan(cursor, (RANGE_SLOTS - cursor % RANGE_SLOTS) as usize, |JobIndex(slot), job| {
                    has_space = self.offer(Owner::Job(slot), ReadOrder::of(job), body_of_job(job), search);
                    has_space
                });
            // The scan has reached the end of the table.
            if cursor == 0 {
                return first_stage_of_outcomes(search);
            } else if !has_space {
                break;
            }
        }
        Stage::Jobs(cursor)
    }

    fn visit_outcomes(&mut self, from: u64, search: &mut Search<'_>) -> Stage {
        let mut has_space = true;
        for (seen, (place, id, outcome)) in search.store.outcomes.from(from).enumerate() {
            // Stop only beyond `from`, so that every batch makes progress.
            if (seen >= BATCH_OUTCOMES || !has_space) && place > from {
                return Stage::AllOutcomes(place);
            }
            let order = ReadOrder::Outcome { until: outcome.until };
            has_space = self.offer(Owner::Outcome(id), order, body_of_outcome(&outcome.extras), search);
        }
        Stage::Idle
    }

    fn visit_listed(&mut self, mut ids: Vec<JobId>, search: &mut Search<'_>) -> Stage {
        for _ in 0..BATCH_OUTCOMES {
            let Some(id) = ids.pop() else { return Stage::Idle };
            let Some(outcome) = search.store.outcomes.get(&id) else { continue };
            let order = ReadOrder::Outcome { until: outcome.until };
            if !self.offer(Owner::Outcome(id), order, body_of_outcome(&outcome.extras), search) {
                break;
            }
        }
        Stage::ListedOutcomes(ids)
    }

    /// Builds a segment from the found bodies that still exist. If they are too few to justify a file, they wait for
    /// the next segment.
    pub(super) fn build(&mut self, number: u32, search: &mut Search<'_>) -> Option<Built> {
        let (store, limits) = (search.store, search.limits);
        let mut found = std::mem::take(&mut self.found);
        found.sort_unstable();
        self.shared.clear();
        let mut bodies = Vec::with_capacity(found.len());
        for (order, owner) in found {
            match owner.body(store).filter(|source| self.wants(*source, limits)) {
                Some(source) => bodies.push((order, owner, source)),
                None => _ = search.taken.remove(&owner),
            }
        }
        let total: u64 = bodies.iter().map(|(.., source)| weight(source.len(), limits)).sum();
        let is_worth_it = !self.sparse.is_empty() || total >= limits.trigger_bytes / 4;
        // The lengths of the bodies that the segment copies into its own buffer.
        let copied = bodies
            .iter()
            .map(|(.., source)| if let BodySource::Bytes(bytes) = source { bytes.len() } else { 0 });
        let ids = bodies.iter().map(|(_, owner, _)| owner.id(store));
        let key = segment_key(store.membership.me, store.now, ids);
        let mut segment = NewSegment::new(number, key, if is_worth_it { copied.sum() } else { 0 });
        let (mut owners, mut shared) = (Vec::new(), BTreeMap::new());
        self.weight = 0;
        for (order, owner, source) in bodies {
            // A slot may have been reused for a longer body since it was found.
            if !is_worth_it || segment.size() > MAX_SEGMENT_BYTES {
                self.weight += weight(source.len(), limits);
                self.found.push((order, owner));
                continue;
            }
            let index = match identity(source) {
                Some(identity) => *shared.entry(identity).or_insert_with(|| segment.add(source)),
                None => segment.add(source),
            };
            owners.push((owner, index));
        }
        (!owners.is_empty()).then_some((segment, owners))
    }
}

/// Returns the stage that follows the jobs, and starts a new list of arrived outcomes.
fn first_stage_of_outcomes(search: &mut Search<'_>) -> Stage {
    match search.arrivals.as_mut().and_then(|arrivals| arrivals.outcomes.replace(Vec::new())) {
        Some(ids) => Stage::ListedOutcomes(ids),
        None => Stage::AllOutcomes(0),
    }
}
