//! Finding the bodies for the next segment, a bounded piece at a time.

use std::collections::{BTreeMap, BTreeSet};

use super::owner::{Owner, body_of_job, body_of_outcome};
use crate::aof::{BodySource, NewSegment, segment_key};
use crate::engine::api::spill::SpillLimits;
use crate::engine::runtime::JobIndex;
use crate::engine::store::Store;
use crate::types::{Ctime, JobId, SpilledBody};

/// The most bodies in a segment. It bounds the time for building one.
const MOST_BODIES: u64 = 8192;
/// The most owners of them, when jobs share their bodies.
const MOST_OWNERS: usize = 4 * MOST_BODIES as usize;
/// How many slots, and how many outcomes, one piece looks at.
const SLOTS_AT_ONCE: u64 = 4096;
const OUTCOMES_AT_ONCE: usize = 1024;
/// Slots are noted in ranges of this length.
const RANGE: u64 = 1024;
/// If more outcomes than this are new, the next search visits all of them instead.
const MOST_NEW_OUTCOMES: usize = 1 << 16;

/// What a body counts towards a full segment.
fn weight(len: usize, limits: &SpillLimits) -> u64 {
    ((SpilledBody::CHECKSUMS + len) as u64).max(limits.segment_bytes / MOST_BODIES)
}

/// Where bodies have entered memory since a search last passed.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    ranges: BTreeSet<u64>,
    /// `None`: too many to list.
    outcomes: Option<Vec<JobId>>,
    /// Their weight since the last search began. Many of them may be gone.
    pub(super) weight: u64,
}

impl Arrivals {
    /// Any slot and any outcome may have a body.
    pub(super) fn everywhere(store: &Store) -> Arrivals {
        let ranges = (0..(store.jobs.slot_count() as u64).div_ceil(RANGE)).collect();
        Arrivals { ranges, outcomes: None, weight: 0 }
    }

    pub(super) fn note(&mut self, owner: Owner, source: BodySource<'_>, limits: &SpillLimits) {
        if !is_resident(source, limits) {
            return;
        }
        self.weight += weight(source.len(), limits);
        match (owner, &mut self.outcomes) {
            (Owner::Job(slot), _) => _ = self.ranges.insert(u64::from(slot) / RANGE),
            (Owner::Outcome(id), Some(ids)) if ids.len() < MOST_NEW_OUTCOMES => ids.push(id),
            (Owner::Outcome(_), outcomes) => *outcomes = None,
        }
    }
}

fn is_resident(source: BodySource<'_>, limits: &SpillLimits) -> bool {
    !matches!(source, BodySource::Spilled(_)) && source.len() >= limits.shortest
}

/// What is equal for the owners of one body: its address or its place. Nothing depends on the value of an address.
type Identity = Result<usize, SpilledBody>;

fn identity(source: BodySource<'_>) -> Option<Identity> {
    match source {
        BodySource::Bytes(_) => None,
        BodySource::Shared(bytes) => Some(Ok(std::sync::Arc::as_ptr(bytes).addr())),
        BodySource::Spilled(at) => Some(Err(at)),
    }
}

#[derive(Debug, Default)]
enum Stage {
    /// From this slot on.
    Jobs(u64),
    /// From this place on.
    AllOutcomes(u64),
    ListedOutcomes(Vec<JobId>),
    #[default]
    Idle,
}

/// A search for bodies, and those that it has found for the next segment.
#[derive(Debug, Default)]
pub(super) struct Collector {
    /// The segments to compact. Without any, it looks for bodies in memory.
    sparse: BTreeSet<u32>,
    stage: Stage,
    /// With queue and creation time, so that workers read a segment from front to back.
    found: Vec<((u32, Ctime), Owner)>,
    weight: u64,
    /// The found bodies of derived jobs. Other jobs may share them, and a body frees its memory only when all have spilled.
    shared: BTreeSet<Identity>,
    /// The segment is full, and such jobs are looked for from this slot on.
    sharers_from: Option<u64>,
}

/// A segment, and the index of each owner's body in it.
pub(super) type Built = (NewSegment, Vec<(Owner, usize)>);

/// What a search works with.
pub(super) struct Search<'a> {
    pub(super) store: &'a Store,
    pub(super) limits: &'a SpillLimits,
    /// The owners whose bodies are found already, or on their way to a segment.
    pub(super) taken: &'a mut BTreeSet<Owner>,
    /// `None`: every job and outcome is visited.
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

    /// Takes a body if it is wanted. False if the segment is full.
    fn offer(
        &mut self,
        owner: Owner,
        order: (u32, Ctime),
        source: Option<BodySource<'_>>,
        search: &mut Search<'_>,
    ) -> bool {
        if let Some(source) = source.filter(|source| self.wants(*source, search.limits))
            && search.taken.insert(owner)
        {
            let is_repeated = owner.id(search.store).may_be_derived()
                && identity(source).is_some_and(|identity| !self.shared.insert(identity));
            self.weight += weight(if is_repeated { 0 } else { source.len() }, search.limits);
            self.found.push((order, owner));
        }
        self.weight < search.limits.segment_bytes
    }

    /// Does a piece of the search. True if it is time to build a segment.
    pub(super) fn go_on(&mut self, search: &mut Search<'_>) -> bool {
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

    /// Takes the jobs of one piece whose bodies are found already. True if there are probably no more: those of one fan-out got the
    /// lowest free slots.
    fn take_sharers(&mut self, cursor: u64, search: &mut Search<'_>) -> bool {
        let before = self.found.len();
        let next = search.store.jobs.scan(cursor, SLOTS_AT_ONCE as usize, |JobIndex(slot), job| {
            let is_found =
                body_of_job(job).and_then(identity).is_some_and(|body| self.shared.contains(&body));
            if is_found && search.taken.insert(Owner::Job(slot)) {
                self.found.push(((job.queue.0, job.ctime), Owner::Job(slot)));
            }
            true
        });
        self.sharers_from =
            (next != 0 && (before + 1..MOST_OWNERS).contains(&self.found.len())).then_some(next);
        self.sharers_from.is_none()
    }

    fn visit_jobs(&mut self, mut cursor: u64, search: &mut Search<'_>) -> Stage {
        let jobs = &search.store.jobs;
        for _ in 0..SLOTS_AT_ONCE / RANGE {
            if let Some(arrivals) = search.arrivals.as_mut().filter(|_| cursor.is_multiple_of(RANGE)) {
                let Some(range) = arrivals.ranges.range(cursor / RANGE..).next().copied() else {
                    return first_stage_of_outcomes(search);
                };
                arrivals.ranges.remove(&range);
                cursor = range * RANGE;
            }
            let mut has_room = true;
            cursor = jobs.scan(cursor, (RANGE - cursor % RANGE) as usize, |JobIndex(slot), job| {
                has_room = self.offer(Owner::Job(slot), (job.queue.0, job.ctime), body_of_job(job), search);
                has_room
            });
            if cursor == 0 {
                return first_stage_of_outcomes(search);
            } else if !has_room {
                break;
            }
        }
        Stage::Jobs(cursor)
    }

    fn visit_outcomes(&mut self, from: u64, search: &mut Search<'_>) -> Stage {
        let mut has_room = true;
        for (seen, (place, id, outcome)) in search.store.outcomes.from(from).enumerate() {
            if (seen >= OUTCOMES_AT_ONCE || !has_room) && place > from {
                return Stage::AllOutcomes(place);
            }
            let order = (u32::MAX, Ctime::at(outcome.until));
            has_room = self.offer(Owner::Outcome(id), order, body_of_outcome(&outcome.extras), search);
        }
        Stage::Idle
    }

    fn visit_listed(&mut self, mut ids: Vec<JobId>, search: &mut Search<'_>) -> Stage {
        for _ in 0..OUTCOMES_AT_ONCE {
            let Some(id) = ids.pop() else { return Stage::Idle };
            let Some(outcome) = search.store.outcomes.get(&id) else { continue };
            let order = (u32::MAX, Ctime::at(outcome.until));
            if !self.offer(Owner::Outcome(id), order, body_of_outcome(&outcome.extras), search) {
                break;
            }
        }
        Stage::ListedOutcomes(ids)
    }

    /// Builds a segment of the found bodies that still exist. If they are too few for a file of their own, they wait for the next.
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
        let copied = bodies
            .iter()
            .map(|(.., source)| if let BodySource::Bytes(bytes) = source { bytes.len() } else { 0 });
        let ids = bodies.iter().map(|(_, owner, _)| owner.id(store));
        let key = segment_key(store.membership.me, store.now, ids);
        let mut segment = NewSegment::new(number, key, if is_worth_it { copied.sum() } else { 0 });
        let (mut owners, mut shared) = (Vec::new(), BTreeMap::new());
        self.weight = 0;
        for (order, owner, source) in bodies {
            // Slots can have got longer bodies since they were found.
            if !is_worth_it || segment.size() > 1 << 30 {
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

fn first_stage_of_outcomes(search: &mut Search<'_>) -> Stage {
    match search.arrivals.as_mut().and_then(|arrivals| arrivals.outcomes.replace(Vec::new())) {
        Some(ids) => Stage::ListedOutcomes(ids),
        None => Stage::AllOutcomes(0),
    }
}
