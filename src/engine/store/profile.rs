//! What the jobs of one producer have alike, stored once.
//!
//! A record points to an immutable profile. A job that comes to differ gets another one, which it shares with the jobs that
//! differ in the same way. A bounded cache finds equal profiles; where it misses one, that costs memory and nothing else.
//!
//! What `audit` checks: each profile counts the jobs in the table that point to it, and those with any are counted.

use std::collections::BTreeMap;
use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use foldhash::fast::FixedState;
use hashbrown::HashTable;

use super::heap::block_bytes;
use crate::types::{NodeSet, SegmentKey, Span32};

/// The fields of a job that its record has no room for. `job_fields.rs` packs and unpacks them.
///
/// Packed, so that the count of jobs fits into the same heap block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(C, packed(4))]
pub(super) struct Profile {
    /// Milliseconds from the creation to the expiry, modulo 2⁶⁴.
    pub(super) life: u64,
    /// The times from which the record counts its own two.
    pub(super) awake_base: u64,
    pub(super) requeue_base: u64,
    pub(super) holders: NodeSet,
    /// Without the rows that the record has.
    pub(super) confirmed: NodeSet,
    pub(super) delay: Span32,
    pub(super) retry: Span32,
    pub(super) term: u32,
    /// Where the body is, if it is spilled.
    pub(super) segment: u32,
    pub(super) segment_key: SegmentKey,
    /// Without the lowest bit, which the record has.
    pub(super) step: u16,
    pub(super) nacks: u16,
    pub(super) additional_deliveries: u16,
    pub(super) owner: u8,
    pub(super) replicate: u8,
}

/// A pointer to a profile.
#[derive(Clone, Debug)]
pub(super) struct SharedProfile(Arc<Counted>);

#[derive(Debug)]
struct Counted {
    profile: Profile,
    /// The jobs in the table that point here. Atomic only so that the engine is `Send`: one thread reads and writes it.
    jobs: AtomicU32,
}

impl SharedProfile {
    /// What a profile counts against the memory limit while a job has it.
    pub(super) const BYTES: usize = block_bytes(2 * size_of::<usize>() + size_of::<Counted>());

    pub(super) fn new(profile: Profile) -> SharedProfile {
        SharedProfile(Arc::new(Counted { profile, jobs: AtomicU32::new(0) }))
    }

    /// How many jobs in the table have it.
    #[inline(always)]
    pub(super) fn jobs(&self) -> u32 {
        self.0.jobs.load(Relaxed)
    }
}

const _: () = assert!(SharedProfile::BYTES == 96);

impl std::ops::Deref for SharedProfile {
    type Target = Profile;

    #[inline(always)]
    fn deref(&self) -> &Profile {
        &self.0.profile
    }
}

/// The cache starts afresh when it has so many profiles: what 8,192 buckets hold.
const MOST_CACHED: usize = 7168;
/// The cache drops the profiles without a job when it has so many more than twice those in use.
const MOST_SPARE: usize = 256;

/// The cache of profiles, and the account of those that jobs have.
pub(super) struct Profiles {
    cache: HashTable<SharedProfile>,
    hasher: FixedState,
    /// The buckets that served the last new job and the last changed one. They may hold anything by now.
    last_new: usize,
    last_changed: usize,
    /// Bytes of the profiles that have a job, cached or not.
    bytes: usize,
}

impl Profiles {
    pub(super) fn new(seed: u64) -> Profiles {
        let hasher = FixedState::with_seed(seed);
        Profiles { cache: HashTable::new(), hasher, last_new: 0, last_changed: 0, bytes: 0 }
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The profile for a job that is not in the table yet.
    #[inline(always)]
    pub(super) fn for_new_job(&mut self, profile: Profile) -> SharedProfile {
        if let Some(last) = self.cache.get_bucket(self.last_new).filter(|last| ***last == profile) {
            return last.clone();
        }
        let shared;
        (self.last_new, shared) = self.find_or_add(profile);
        shared
    }

    /// Gives a job in the table a changed copy of its profile.
    #[inline(never)]
    pub(super) fn change(&mut self, of_job: &mut SharedProfile, change: impl FnOnce(&mut Profile)) {
        let mut profile = **of_job;
        change(&mut profile);
        self.replace(of_job, &profile);
    }

    fn replace(&mut self, of_job: &mut SharedProfile, profile: &Profile) {
        let next = match self.cache.get_bucket(self.last_changed) {
            Some(last) if **last == *profile => last.clone(),
            _ => {
                let (bucket, shared) = self.find_or_add(*profile);
                self.last_changed = bucket;
                shared
            }
        };
        self.retain(&next);
        self.release(&std::mem::replace(of_job, next));
    }

    #[inline(never)]
    fn find_or_add(&mut self, profile: Profile) -> (usize, SharedProfile) {
        let hash = self.hasher.hash_one(profile);
        if let Ok(found) = self.cache.find_entry(hash, |known| **known == profile) {
            return (found.bucket_index(), found.get().clone());
        }
        if self.cache.len() >= MOST_CACHED {
            self.cache.clear();
        }
        let added = self
            .cache
            .insert_unique(hash, SharedProfile::new(profile), |known| self.hasher.hash_one(**known));
        (added.bucket_index(), added.get().clone())
    }

    /// A job with this profile enters the table. Neither count can overflow: jobs have 32-bit slots.
    #[inline(always)]
    pub(super) fn retain(&mut self, profile: &SharedProfile) {
        let before = profile.jobs();
        profile.0.jobs.store(before.wrapping_add(1), Relaxed);
        if before == 0 {
            self.bytes = self.bytes.wrapping_add(SharedProfile::BYTES);
        }
    }

    /// A job with this profile leaves the table.
    #[inline(always)]
    pub(super) fn release(&mut self, profile: &SharedProfile) {
        let left = profile.jobs().wrapping_sub(1);
        profile.0.jobs.store(left, Relaxed);
        if left == 0 {
            self.note_unused();
        }
    }

    /// Spare profiles are not accounted, and keep the allocator from returning the memory around them, so few may stay.
    #[inline(never)]
    fn note_unused(&mut self) {
        self.bytes -= SharedProfile::BYTES;
        if self.cache.len() > MOST_SPARE
            && self.cache.len() - MOST_SPARE > self.bytes / SharedProfile::BYTES * 2
        {
            self.cache.retain(|profile| profile.jobs() > 0);
        }
    }

    /// All jobs are gone.
    pub(super) fn clear(&mut self) {
        (self.cache, self.bytes) = (HashTable::new(), 0);
    }

    /// Recounts everything; `of_jobs` has the profile of each job in the table.
    pub(super) fn audit<'a>(
        &'a self,
        of_jobs: impl Iterator<Item = &'a SharedProfile>,
    ) -> Result<(), String> {
        let mut counts = BTreeMap::new();
        for profile in of_jobs {
            counts.entry(Arc::as_ptr(&profile.0)).or_insert((profile, 0)).1 += 1;
        }
        let spare = self.cache.iter().filter(|profile| !counts.contains_key(&Arc::as_ptr(&profile.0)));
        let mut all = counts.values().copied().chain(spare.map(|profile| (profile, 0)));
        if let Some((profile, jobs)) = all.find(|(profile, jobs)| profile.jobs() != *jobs) {
            return Err(format!("{jobs} jobs have {profile:?}"));
        }
        if counts.len() * SharedProfile::BYTES != self.bytes {
            return Err(format!("jobs have {} profiles, {} bytes are accounted", counts.len(), self.bytes));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::runtime::handles::JobIndex;
    use crate::engine::store::job::tests::plain;
    use crate::engine::store::job_fields::NewJob;
    use crate::engine::store::job_table::{JobTable, SlotChoice};
    use crate::types::{Ctime, Millis, UnixMillis};

    const NOW: UnixMillis = UnixMillis(1_800_000_000_000);

    /// Adds a job that is created `number` milliseconds after the first.
    fn add(jobs: &mut JobTable, number: u32, ttl: u64) -> JobIndex {
        let now = NOW + Millis(number.into());
        let job =
            jobs.build(NewJob { expires_at: now + Millis(ttl), ..plain(number, Ctime::at(now).0) }, now);
        jobs.insert(job)
    }

    fn in_use(jobs: &JobTable) -> usize {
        jobs.audit().unwrap();
        jobs.profile_bytes() / SharedProfile::BYTES
    }

    #[test]
    fn alike_jobs_share_a_profile_in_any_order() {
        let mut jobs = JobTable::new(1);
        for number in 0..20_000 {
            add(&mut jobs, number, u64::from(number * 7 % 3600));
        }
        assert_eq!(in_use(&jobs), 3600);
    }

    #[test]
    fn a_change_leaves_other_jobs_alone_and_equal_changes_share_again() {
        let mut jobs = JobTable::new(1);
        let [a, b, c] = [0, 1, 2].map(|number| add(&mut jobs, number, 1000));
        jobs.edit(a).set_counters(1, 0);
        assert_eq!((jobs[a].nacks(), jobs[b].nacks(), in_use(&jobs)), (1, 0, 2));
        jobs.edit(b).set_counters(1, 0);
        assert_eq!(in_use(&jobs), 2);
        jobs.edit(c).set_counters(1, 0);
        assert_eq!(in_use(&jobs), 1);
        assert_eq!(jobs[c].expires_at(), NOW + Millis(1002));
    }

    #[test]
    fn distinct_profiles_count_until_their_jobs_leave() {
        let mut jobs = JobTable::new(1);
        let all: Vec<_> = (0..20_000).map(|number| add(&mut jobs, number, number.into())).collect();
        assert_eq!(in_use(&jobs), 20_000, "also those that the cache has dropped");
        for job in &all[1..] {
            jobs.remove(*job);
        }
        assert_eq!(in_use(&jobs), 1);
        jobs.clear();
        assert_eq!(in_use(&jobs), 0);
    }

    #[test]
    fn a_job_that_the_table_refuses_does_not_count() {
        let mut jobs = JobTable::new(1);
        add(&mut jobs, 1, 1000);
        let again = jobs.build(plain(1, 1), NOW);
        assert!(jobs.try_insert(again, SlotChoice::Any).is_err());
        assert_eq!(in_use(&jobs), 1);
    }

    #[test]
    fn the_cache_is_bounded_and_keeps_few_spare_profiles() {
        let (mut profiles, first) = (Profiles::new(1), *plain(1, 1).alone().profile);
        let mut held = Vec::new();
        for life in 0..20_000 {
            held.push(profiles.for_new_job(Profile { life, ..first }));
            profiles.retain(&held[life as usize]);
            assert!(profiles.cache.len() <= MOST_CACHED);
        }
        held.iter().for_each(|profile| profiles.release(profile));
        assert!(profiles.cache.len() <= MOST_SPARE);
        assert_eq!(profiles.audit([].into_iter()), Ok(()));
        assert!(profiles.audit(held[..1].iter()).is_err(), "a job that was not counted");
    }
}
