//! The table of all job records on this node, with lookup by slot, lookup by ID, and scans.
//!
//! A slab owns the records. The ID of a job that was added on this node encodes its slot (`slot_code.rs`). Other IDs
//! are found through a hash index, which reads its keys from the records. No operation slows down as the table grows:
//! the slab grows by one page, and the index by splitting one small shard.
//!
//! `audit` checks these invariants:
//! * every record is found by its ID, and the index holds exactly the records whose ID does not encode their slot;
//! * the slab's bookkeeping of free slots and pages agrees with the slots.
//!
//! The slot that an ID encodes is called the *named* slot.

mod common_lists;
pub(crate) mod entry_set;
pub(crate) mod extras;
pub(crate) mod groups;
pub(crate) mod id_index;
pub(super) mod long_errors;
pub(crate) mod slot_code;

use std::ops;

use foldhash::fast::FixedState;

use super::job::Job;
use super::job_fields::{JobMut, Marks, NewJob};
use super::phase::Phase;
use super::profile::Profiles;
use super::slab::{self, Slab};
use crate::engine::runtime::JobIndex;
use crate::types::extras::Tag;
use crate::types::{Extras, JobId, KeyMark, UnixMillis};
use extras::ExtrasTable;
use groups::{GroupEntry, GroupIndex};
use id_index::IdIndex;
use slot_code::SlotCode;

/// Which slot a job is inserted into.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SlotChoice {
    /// Any free slot.
    Any,
    /// The slot that the job's ID encodes, if it is free and near the existing pages. For jobs added here before a
    /// restart.
    Named,
}

/// The records of all jobs.
pub(crate) struct JobTable {
    slab: Slab<Job>,
    index: IdIndex,
    code: SlotCode,
    extras: ExtrasTable,
    profiles: Profiles,
    /// How many jobs are in each phase. `lifecycle/` maintains the counts.
    pub(super) in_phase: [u64; Phase::ALL.len()],
    /// Jobs removed since the allocator was last made to consolidate its free blocks.
    removed: usize,
}

/// After this many removals, the allocator is made to consolidate its free blocks.
///
/// glibc puts small freed blocks on a list, and merges all of them with their neighbours at the next allocation that
/// its caches cannot serve. After five million jobs were acknowledged in random order, that took a full second, as
/// measured. Batches of this size take about 0.1 ms each, and no longer in total.
const REMOVALS_PER_CONSOLIDATION: usize = 512;
/// A size that glibc's per-thread cache, which goes up to 1,032 bytes, does not serve.
const CONSOLIDATION_TRIGGER_BYTES: usize = 4096;

impl JobTable {
    /// Creates an empty table. The seed keys the hash of job IDs. Clients can craft IDs, so the seed must not be
    /// guessable.
    pub(crate) fn new(seed: u64) -> JobTable {
        let mut state = !seed;
        let code = SlotCode::new([(); 2].map(|()| id_index::next_key(&mut state)));
        JobTable {
            slab: Slab::default(),
            index: IdIndex::new(seed),
            code,
            extras: ExtrasTable::new(FixedState::with_seed(seed)),
            profiles: Profiles::new(seed),
            in_phase: [0; Phase::ALL.len()],
            removed: 0,
        }
    }

    /// Returns the key that maps IDs to slots.
    pub(crate) fn key(&self) -> [u64; 2] {
        self.code.keys()
    }

    /// Adopts the key of an earlier run, so that the IDs from that run map to their slots. Does nothing if the table
    /// has jobs.
    pub(super) fn adopt_key(&mut self, key: [u64; 2]) {
        if self.len() == 0 {
            self.code = SlotCode::new(key);
        }
    }

    /// Reserves a slot for a job created on this node, and returns it with the job's ID. `id` must consist of fresh
    /// random bytes, some of which are replaced to encode the slot. [`JobTable::insert_own`] must be called next.
    pub(super) fn take_slot(&mut self, id: &JobId) -> (JobIndex, JobId) {
        let slot = self.slab.take();
        (JobIndex(slot), self.code.name(id, slot))
    }

    /// Returns an ID that encodes an already reserved slot. `id` is as for [`JobTable::take_slot`].
    pub(super) fn id_for_slot(&self, slot: JobIndex, id: &JobId) -> JobId {
        self.code.name(id, slot.0)
    }

    /// Builds a record for this table, sharing a profile with similar jobs.
    #[inline(always)]
    pub(super) fn build(&mut self, job: NewJob, now: UnixMillis) -> Job {
        job.pack(
            now,
            #[inline(always)]
            |fields| self.profiles.for_new_job(fields),
        )
    }

    /// Borrows a job for changes that may need a different profile.
    #[inline(always)]
    pub(super) fn edit(&mut self, job: JobIndex) -> JobMut<'_> {
        JobMut { job: self.slab.get_mut(job.0).unwrap_or_else(|| no_job(job)), profiles: &mut self.profiles }
    }

    /// Puts a job into the slot that was taken for it.
    pub(super) fn insert_own(&mut self, slot: JobIndex, job: Job) {
        self.profiles.retain(&job.profile);
        self.slab.fill(slot.0, job);
    }

    /// Inserts a job that was created on another node or before a restart. Its ID must be new, and it must not be in a
    /// queue or the timer wheel.
    pub(super) fn insert(&mut self, job: Job) -> JobIndex {
        assert!(!job.has_timer(), "{} comes with a timer", job.id);
        assert_eq!(job.ticket, Job::NO_TICKET, "{} comes with a place in a queue", job.id);
        let named = self.code.slot(&job.id);
        self.profiles.retain(&job.profile);
        let slot = self.slab.insert(job);
        if named != slot {
            self.index.insert(slot, &self.slab);
        }
        JobIndex(slot)
    }

    /// Inserts a job like [`JobTable::insert`]. If its ID exists, returns the existing slot and the rejected job
    /// instead. The lookup costs more than the insertion, so it is done only once.
    pub(super) fn try_insert(
        &mut self,
        job: Job,
        place: SlotChoice,
    ) -> Result<JobIndex, Box<(JobIndex, Job)>> {
        let named = self.code.slot(&job.id);
        if self.slab.get(named).is_some_and(|other| other.id == job.id) {
            return Err(Box::new((JobIndex(named), job)));
        }
        self.profiles.retain(&job.profile);
        let slot = if place == SlotChoice::Named && self.slab.can_insert_at(named) {
            self.slab.insert_at(named, job);
            named
        } else {
            self.slab.insert(job)
        };
        // The job needs no index entry. But a job with its ID may be in another slot, which only the index
        // knows.
        if named == slot {
            if self.index.is_empty() {
                return Ok(JobIndex(slot));
            }
            return match self.index.find(&self.slab.get(slot).expect("it was just added").id, &self.slab) {
                Some(other) => Err(Box::new((JobIndex(other), self.vacate(slot)))),
                None => Ok(JobIndex(slot)),
            };
        }
        match self.index.try_insert(slot, &self.slab) {
            Ok(()) => Ok(JobIndex(slot)),
            Err(other) => Err(Box::new((JobIndex(other), self.vacate(slot)))),
        }
    }

    /// Takes a job out of the slab and releases its profile. Does not update the index.
    #[inline(always)]
    fn vacate(&mut self, slot: u32) -> Job {
        let job = self.slab.remove(slot);
        self.profiles.release(&job.profile);
        job
    }

    /// The slot of the job with this ID.
    pub(crate) fn find(&self, id: &JobId) -> Option<JobIndex> {
        let named = self.code.slot(id);
        if self.slab.get(named).is_some_and(|job| job.id == *id) {
            return Some(JobIndex(named));
        }
        if self.index.is_empty() { None } else { self.index.find(id, &self.slab).map(JobIndex) }
    }

    /// Loads these jobs into the processor's cache. Looking up many jobs in a row lets their cache misses overlap, which
    /// they cannot if each job is processed before the next lookup.
    pub(crate) fn prefetch<'a>(&self, ids: impl Iterator<Item = &'a JobId>) {
        for id in ids {
            std::hint::black_box(self.find(id));
        }
    }

    /// Removes a job. It must have left its queue and the timer wheel, because both refer to jobs by slot.
    pub(super) fn remove(&mut self, job: JobIndex) -> Job {
        let record = &self[job];
        assert!(!record.has_timer(), "{} leaves a timer behind", record.id);
        assert_eq!(record.ticket, Job::NO_TICKET, "{} leaves a queue entry behind", record.id);
        self.removed += 1;
        if self.removed >= REMOVALS_PER_CONSOLIDATION {
            self.removed = 0;
            // This allocation makes glibc merge its free blocks.
            drop(std::hint::black_box(Vec::<u8>::with_capacity(CONSOLIDATION_TRIGGER_BYTES)));
        }
        if self.code.slot(&self[job].id) != job.0 {
            self.index.remove(job.0, &self.slab);
        }
        let mut record = self.vacate(job.0);
        if record.has_extras() {
            self.extras.set(&mut record, job, Extras::NONE);
        }
        record
    }

    /// Returns the job's extras (its optional fields). [`JobTable::extras_at`] avoids the lookup of the job's slot.
    #[inline]
    pub(crate) fn extras(&self, job: &Job) -> &Extras<'static> {
        if job.has_extras() { self.extras_by_id(&job.id) } else { &Extras::NONE }
    }

    #[inline(never)]
    fn extras_by_id(&self, id: &JobId) -> &Extras<'static> {
        self.extras.at(self.find(id).expect("a job with extras is in the table"))
    }

    /// The extras of the job in this slot.
    #[inline]
    pub(crate) fn extras_at(&self, job: JobIndex) -> &Extras<'static> {
        if self[job].has_extras() { self.extras.at(job) } else { &Extras::NONE }
    }

    /// Replaces the extras of a job.
    pub(crate) fn set_extras(&mut self, job: JobIndex, extras: Extras<'static>) {
        let record = self.slab.get_mut(job.0).unwrap_or_else(|| no_job(job));
        if record.has_extras() || !extras.is_empty() {
            self.extras.set(record, job, extras);
        }
    }

    /// Sets one of a job's extras.
    pub(crate) fn set_extra(&mut self, job: JobIndex, tag: Tag, value: &[u8]) {
        let record = self.slab.get_mut(job.0).unwrap_or_else(|| no_job(job));
        self.extras.set_one(record, job, tag, value);
    }

    /// Returns the job's entry in the group index, if the job belongs to a group.
    #[inline]
    pub(crate) fn group_entry(&self, job: JobIndex) -> Option<GroupEntry> {
        if self.extras.groups.is_empty() { None } else { self.entry_by_extras(job) }
    }

    fn entry_by_extras(&self, job: JobIndex) -> Option<GroupEntry> {
        let record = &self[job];
        self.extras.groups.entry(record, job, self.extras_at(job))
    }

    /// The unfinished jobs of all groups.
    pub(crate) fn groups(&self) -> &GroupIndex {
        &self.extras.groups
    }

    pub(crate) fn groups_mut(&mut self) -> &mut GroupIndex {
        &mut self.extras.groups
    }

    #[inline]
    pub(super) fn long_errors(&self) -> &long_errors::LongErrors {
        &self.extras.long_errors
    }

    /// Whether any job is a dead letter.
    pub(crate) fn has_dead_letters(&self) -> bool {
        !self.extras.dead_letters.is_empty()
    }

    /// Whether more than half of the jobs are dead letters.
    pub(crate) fn are_mostly_dead_letters(&self) -> bool {
        self.extras.dead_letters.len() > self.len() / 2
    }

    /// Iterates over the dead letters from the slot `first` on.
    pub(super) fn dead_letters_from(&self, first: u32) -> impl Iterator<Item = JobIndex> {
        self.extras.dead_letters.range(JobIndex(first)..).copied()
    }

    /// The jobs that have this key, in the order of their IDs.
    pub(crate) fn with_key(&self, key: KeyMark) -> impl Iterator<Item = JobId> {
        let mut ids: Vec<JobId> = self.extras.with_key(key).map(|job| self[job].id).collect();
        ids.sort_unstable();
        ids.into_iter()
    }

    /// Reserves `bytes` of memory for a job that has extras. The reservation ends when the job has no extras left.
    pub(super) fn reserve(&mut self, job: JobIndex, bytes: usize) {
        assert!(self[job].has_extras(), "only jobs with extras have reservations");
        self.extras.reserve(job, bytes);
    }

    /// What the extras of all jobs count against the memory limit, with their indexes and reservations.
    #[inline]
    pub(crate) fn extras_bytes(&self) -> usize {
        self.extras.bytes()
    }

    /// What the profiles of all jobs count against the memory limit.
    #[inline]
    pub(super) fn profile_bytes(&self) -> usize {
        self.profiles.bytes()
    }

    /// The number of retryable jobs that this node owns, and that have a single replica.
    pub(crate) fn unreplicated(&self) -> u64 {
        self.profiles.unreplicated()
    }

    pub(super) fn reserved_for(&self, job: JobIndex) -> usize {
        self.extras.reserved_for(job)
    }

    pub(super) fn reserved_bytes(&self) -> usize {
        self.extras.reserved_bytes()
    }

    /// The size of the unused slots in the allocated pages.
    #[inline]
    pub(super) fn free_slot_bytes(&self) -> usize {
        self.slab.free_slot_bytes()
    }

    /// How many jobs there are.
    pub(crate) fn len(&self) -> usize {
        self.slab.len()
    }

    /// The job in this slot, if it is in use.
    pub(crate) fn get(&self, job: JobIndex) -> Option<&Job> {
        self.slab.get(job.0)
    }

    /// Calls `visit` for each job from slot `cursor` on, until it returns false or `slots` slots (at least one) were
    /// visited. Returns the next cursor. A scan starts at cursor 0 and is complete when 0 is returned.
    ///
    /// Jobs never move, so a job present throughout a scan is visited exactly once. The job for which `visit` returned
    /// false counts as visited. An unallocated page counts as one slot. Cursors come from clients, so any value is
    /// accepted.
    pub(crate) fn scan(
        &self,
        cursor: u64,
        slots: usize,
        mut visit: impl FnMut(JobIndex, &Job) -> bool,
    ) -> u64 {
        let end = self.slab.slot_count() as u64;
        let mut next = cursor;
        for _ in 0..slots.max(1) {
            if next >= end {
                return 0;
            }
            // `next` is less than the slot count, so it fits in a `u32`.
            let slot = next as u32;
            let Some(record) = self.slab.slot(slot) else {
                next = slab::next_page(slot);
                continue;
            };
            next += 1;
            if let Some(job) = record
                && !visit(JobIndex(slot), job)
            {
                break;
            }
        }
        if next >= end { 0 } else { next }
    }

    /// All jobs in the order of their slots.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (JobIndex, &Job)> {
        self.slab.iter().map(|(slot, job)| (JobIndex(slot), job))
    }

    /// Removes all jobs. The caller must also clear the queues and the timer wheel.
    pub(super) fn clear(&mut self) {
        self.slab = Slab::default();
        self.index.clear();
        self.extras.clear();
        self.profiles.clear();
        self.in_phase = [0; Phase::ALL.len()];
    }

    /// One more than the highest slot that may be in use; for picking slots at random.
    pub(super) fn slot_count(&self) -> usize {
        self.slab.slot_count()
    }

    /// Counts the jobs that are not in the slot that their ID encodes.
    #[cfg(test)]
    pub(crate) fn indexed(&self) -> usize {
        self.iter().filter(|(job, record)| self.code.slot(&record.id) != job.0).count()
    }

    /// Checks the invariants listed in the module comment.
    pub(crate) fn audit(&self) -> Result<(), String> {
        self.slab.audit()?;
        self.profiles.audit(self.iter().map(|(_, job)| &job.profile))?;
        self.extras.audit(self.iter())?;
        self.extras.groups.audit(self.iter().filter_map(|(job, _)| self.entry_by_extras(job)))?;
        let indexed = self.iter().filter(|(job, record)| self.code.slot(&record.id) != job.0).count();
        self.index.audit(indexed)?;
        match self.iter().find(|(job, record)| self.find(&record.id) != Some(*job)) {
            Some((job, record)) => Err(format!("{} in {job:?} is not found under its ID", record.id)),
            None => Ok(()),
        }
    }

    #[inline]
    pub(crate) fn by_id(&self, id: &JobId) -> Option<&Job> {
        self.find(id).map(|index| &self[index])
    }

    /// Finds a job by its ID, unless the job has ended.
    #[inline]
    pub(crate) fn find_live(&self, id: &JobId) -> Option<JobIndex> {
        self.find(id).filter(|index| self[*index].phase != Phase::Ended)
    }

    #[inline]
    pub(crate) fn find_ended(&self, id: &JobId) -> Option<JobIndex> {
        self.find(id).filter(|index| self[*index].phase == Phase::Ended)
    }

    #[inline]
    pub(super) fn job_mut(&mut self, job: JobIndex) -> &mut Job {
        self.slab.get_mut(job.0).unwrap_or_else(|| no_job(job))
    }

    /// Borrows a job for the few changes that the layers above the store may make.
    #[inline(always)]
    pub(crate) fn marks(&mut self, job: JobIndex) -> Marks<'_> {
        Marks(self.edit(job))
    }
}

/// Panics if the slot is empty. The engine never keeps a `JobIndex` after its job is removed.
impl ops::Index<JobIndex> for JobTable {
    type Output = Job;

    fn index(&self, job: JobIndex) -> &Job {
        match self.slab.get(job.0) {
            Some(record) => record,
            None => no_job(job),
        }
    }
}

#[cold]
fn no_job(job: JobIndex) -> ! {
    panic!("there is no job in {job:?}")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;
    use crate::engine::store::job::tests::sample;

    #[test]
    #[should_panic = "is added twice"]
    fn an_id_is_added_once() {
        let mut jobs = JobTable::new(1);
        jobs.insert(sample(1, 1));
        jobs.insert(sample(1, 2));
    }

    #[test]
    #[should_panic = "leaves a timer behind"]
    fn a_job_with_a_timer_cannot_be_removed() {
        let mut jobs = JobTable::new(1);
        let job = jobs.insert(sample(1, 1));
        jobs.edit(job).set_awake_at(UnixMillis(1));
        jobs.remove(job);
    }

    #[test]
    #[should_panic = "there is no job in JobIndex(0)"]
    fn an_index_of_a_removed_job_is_refused() {
        let mut jobs = JobTable::new(1);
        let job = jobs.insert(sample(1, 1));
        jobs.remove(job);
        jobs.job_mut(job).ticket += 1;
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(testkit::budget::tries(256)))]
        #[test]
        fn own_jobs_and_others_are_found_under_their_ids(ops in prop::collection::vec((any::<bool>(), 0usize..40), 1..200)) {
            let mut jobs = JobTable::new(7);
            let mut known: Vec<(JobId, JobIndex)> = Vec::new();
            for (n, (own, pick)) in ops.into_iter().enumerate() {
                let job = sample(n as u32, 1);
                if pick < known.len() {
                    let (id, index) = known.swap_remove(pick);
                    prop_assert_eq!(jobs.remove(index).id, id);
                    prop_assert_eq!(jobs.find(&id), None);
                    continue;
                }
                let index = if own {
                    let (slot, id) = jobs.take_slot(&job.id);
                    jobs.insert_own(slot, Job { id, ..job });
                    slot
                } else {
                    jobs.insert(job)
                };
                known.push((jobs[index].id, index));
                jobs.audit().map_err(TestCaseError::fail)?;
            }
            for (id, index) in known {
                prop_assert_eq!(jobs.find(&id), Some(index));
            }
        }
    }

    #[test]
    fn a_scan_accepts_any_cursor() {
        let mut jobs = JobTable::new(1);
        assert_eq!(jobs.scan(0, 10, |_, _| true), 0, "nothing to show is the end");
        jobs.insert(sample(1, 1));
        for cursor in [1024, 1025, 1 << 32, u64::MAX] {
            assert_eq!(jobs.scan(cursor, 10, |_, _| panic!("no job there")), 0);
        }
        assert_eq!(jobs.scan(0, 0, |_, _| true), 1, "at least one slot, so that a scan ends");
    }

    #[test]
    fn a_scan_stops_when_its_callback_returns_false() {
        let mut jobs = JobTable::new(1);
        for n in 0..5 {
            jobs.insert(sample(n, 1));
        }
        let mut seen = Vec::new();
        let next = jobs.scan(1, 1000, |job, _| {
            seen.push(job.0);
            seen.len() < 2
        });
        assert_eq!((seen, next), (vec![1, 2], 3));
    }

    #[test]
    fn a_cleared_table_is_like_a_new_one() {
        let mut jobs = JobTable::new(1);
        for n in 0..3000 {
            jobs.insert(sample(n, 1));
        }
        jobs.clear();
        jobs.audit().unwrap();
        assert_eq!((jobs.len(), jobs.slot_count()), (0, 0));
        assert_eq!(jobs.insert(sample(5, 1)), JobIndex(0));
    }

    #[derive(Clone, Debug)]
    enum Op {
        Insert(u32),
        /// Removes consecutive jobs in slot order: the position of the first, and the count.
        Remove(usize, usize),
        Find(u32),
        Scan(usize),
    }

    fn op() -> impl Strategy<Value = Op> {
        prop_oneof![
            3 => (1..900u32).prop_map(Op::Insert),
            2 => (any::<usize>(), 1..900usize).prop_map(|(at, n)| Op::Remove(at, n)),
            2 => any::<u32>().prop_map(Op::Find),
            3 => (1..2000usize).prop_map(Op::Scan),
        ]
    }

    #[derive(Default)]
    struct Model {
        by_slot: BTreeMap<u32, u32>,
        inserted: u32,
        cursor: u64,
        /// Jobs that have been present since the scan began and were not visited yet.
        unseen: BTreeSet<u32>,
        shown: BTreeSet<u32>,
    }

    impl Model {
        fn run(&mut self, op: Op, jobs: &mut JobTable) {
            match op {
                Op::Insert(count) => {
                    for _ in 0..count {
                        let slot = jobs.insert(sample(self.inserted, 1)).0;
                        assert_eq!(self.by_slot.insert(slot, self.inserted), None);
                        self.inserted += 1;
                    }
                }
                Op::Remove(at, count) if !self.by_slot.is_empty() => {
                    let at = at % self.by_slot.len();
                    let gone: Vec<u32> = self.by_slot.keys().skip(at).take(count).copied().collect();
                    for slot in gone {
                        let number = self.by_slot.remove(&slot).unwrap();
                        assert_eq!(jobs.remove(JobIndex(slot)).id, sample(number, 1).id);
                        self.unseen.remove(&number);
                    }
                }
                Op::Find(n) => {
                    let number = n % (self.inserted + 1);
                    let slot =
                        self.by_slot.iter().find(|(_, found)| **found == number).map(|(slot, _)| *slot);
                    assert_eq!(jobs.find(&sample(number, 1).id), slot.map(JobIndex));
                }
                Op::Scan(slots) => self.scan(slots, jobs),
                _ => {}
            }
        }

        fn scan(&mut self, slots: usize, jobs: &JobTable) {
            if self.cursor == 0 {
                self.unseen = self.by_slot.values().copied().collect();
                self.shown.clear();
            }
            let mut visited = 0;
            self.cursor = jobs.scan(self.cursor, slots, |job, record| {
                let number = self.by_slot[&job.0];
                assert_eq!(record.id, sample(number, 1).id);
                assert!(self.shown.insert(number), "{number} is shown twice");
                self.unseen.remove(&number);
                visited += 1;
                true
            });
            assert!(visited <= slots);
            assert!(self.cursor != 0 || self.unseen.is_empty(), "{:?} are missed", self.unseen);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(testkit::budget::tries(64)))]
        #[test]
        fn the_table_behaves_like_a_map_and_scans_show_each_lasting_job_once(
            ops in prop::collection::vec(op(), 1..60),
        ) {
            let (mut jobs, mut model) = (JobTable::new(3), Model::default());
            for op in ops {
                model.run(op, &mut jobs);
                prop_assert_eq!(jobs.audit(), Ok(()));
                prop_assert_eq!(jobs.len(), model.by_slot.len());
                prop_assert!(jobs.iter().map(|(job, _)| job.0).eq(model.by_slot.keys().copied()));
            }
        }
    }
}
