//! The IDs of jobs that were removed a moment ago and why they ended, so that a late message does not bring one back to life
//! (docs/internals/protocol/jobs.md, "Ends").
//!
//! Two generations: the younger takes new IDs; when it is full or old it becomes the elder, whose IDs are forgotten.
//! An ID is remembered for one to two lifetimes, or for at least a generation's number of others. Memory is bounded.

use std::hash::BuildHasher as _;

use foldhash::fast::FixedState;
use hashbrown::HashTable;

use crate::engine::api::{Refusal, Reply};
use crate::types::{EndReason, JobId, Millis, UnixMillis};

/// How long a generation takes new IDs: longer than any message is under way.
const LIFETIME: Millis = Millis(60_000);
/// The same for jobs that workers have, who ask now and then whether they may go on.
const LIFETIME_FOR_WORKERS: Millis = Millis(3_600_000);
/// How many IDs a generation takes: 100,000 jobs per second are remembered for over half a second, by which time
/// what was sent before on a link that works has arrived.
const CAPACITY: usize = 1 << 16;
/// How many IDs enter the table together. Each costs a cache miss, and those of one loop overlap.
const STAGED: usize = 16;

/// IDs of jobs that are gone.
#[derive(Debug)]
pub(crate) struct RecentlyRemoved {
    /// Marks, with the code of the reason in their low bits.
    young: HashTable<u64>,
    old: HashTable<u64>,
    hasher: FixedState,
    /// IDs of the younger generation that are not in its table yet.
    staged: Vec<u64>,
    /// When the younger generation began.
    since: UnixMillis,
    /// How long a generation takes new IDs.
    lifetime: Millis,
    /// What both hold. The memory limit asks for it with every request.
    bytes: usize,
}

impl RecentlyRemoved {
    pub(crate) fn new(seed: u64) -> RecentlyRemoved {
        RecentlyRemoved {
            young: HashTable::new(),
            old: HashTable::new(),
            hasher: FixedState::with_seed(seed),
            staged: Vec::new(),
            since: UnixMillis(0),
            lifetime: LIFETIME,
            bytes: 0,
        }
    }

    /// For jobs that workers may have.
    pub(super) fn for_workers(seed: u64) -> RecentlyRemoved {
        RecentlyRemoved { lifetime: LIFETIME_FOR_WORKERS, ..RecentlyRemoved::new(seed) }
    }

    /// Remembers that a job is gone.
    pub(crate) fn insert(&mut self, job: JobId, now: UnixMillis) {
        self.insert_with(job, None, now);
    }

    /// The same with the reason, which replaces an earlier one.
    pub(crate) fn insert_with(&mut self, job: JobId, reason: Option<EndReason>, now: UnixMillis) {
        if self.young.len() >= CAPACITY || now.since(self.since) >= self.lifetime {
            self.unstage();
            std::mem::swap(&mut self.young, &mut self.old);
            self.young.clear();
            if now.since(self.since).0 >= 2 * self.lifetime.0 {
                self.old.clear();
            }
            self.since = now;
        }
        self.staged.push(mark(&job) | u64::from(EndReason::code(reason)));
        // A small table is in the cache anyway.
        if self.staged.len() >= STAGED || self.young.len() < STAGED * STAGED {
            self.unstage();
            self.bytes = (self.young.capacity() + self.old.capacity()) * (size_of::<u64>() + 1);
        }
    }

    fn unstage(&mut self) {
        let hash = |entry: &u64| self.hasher.hash_one(entry & !REASON);
        for new in self.staged.drain(..) {
            let entry =
                self.young.entry(hash(&new), |entry| (entry ^ new) & !REASON == 0, hash).or_insert(new);
            if new & REASON != 0 {
                *entry.into_mut() = new;
            }
        }
    }

    /// The entries of a job, the latest first.
    #[inline]
    fn entries(&self, job: &JobId, now: UnixMillis) -> impl Iterator<Item = u64> {
        let (age, mark) = (now.since(self.since), mark(job));
        let (is_its, hash) = (move |entry: &u64| entry & !REASON == mark, self.hasher.hash_one(mark));
        let is_fresh = age.0 < 2 * self.lifetime.0;
        let staged = self.staged.iter().rev().filter(move |entry| is_fresh && is_its(entry));
        let tables = [(is_fresh, &self.young), (age < self.lifetime, &self.old)].into_iter();
        staged
            .chain(tables.filter_map(move |(counts, table)| table.find(hash, is_its).filter(|_| counts)))
            .copied()
    }

    /// Whether a job is known to be gone.
    pub(crate) fn contains(&self, job: &JobId, now: UnixMillis) -> bool {
        self.entries(job, now).next().is_some()
    }

    /// Why it is gone, if that is known.
    pub(crate) fn reason(&self, job: &JobId, now: UnixMillis) -> Option<EndReason> {
        self.entries(job, now).find_map(|entry| EndReason::from_code((entry & REASON) as u8))
    }

    /// Gives the memory back if all IDs have expired.
    pub(super) fn release_expired(&mut self, now: UnixMillis) {
        if self.bytes > 0 && now.since(self.since).0 >= 2 * self.lifetime.0 {
            self.clear();
        }
    }

    /// Forgets all of them, and gives their memory back.
    pub(crate) fn clear(&mut self) {
        (self.young, self.old, self.bytes) = (HashTable::new(), HashTable::new(), 0);
        self.staged.clear();
    }

    /// Bytes held, as far as they count against the memory limit.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

/// The bits of an entry that hold the reason.
const REASON: u64 = 15;
const _: () = assert!(EndReason::ALL.len() <= REASON as usize);

/// The 60 bits that stand for an ID. A shorter entry means fewer cache misses. Among 131,072 entries, one of eight million
/// million new jobs is mistaken for a removed one.
fn mark(job: &JobId) -> u64 {
    let [first, second, third] = job.words();
    let mix = |word: u64| word.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mix(mix(second ^ first.rotate_left(32)).rotate_left(32) ^ third) & !REASON
}

/// What this node remembers for a while of jobs whose records are gone.
pub(crate) struct Tombstones {
    pub(crate) removed: RecentlyRemoved,
    /// Jobs that an operator has ended while workers may have had them.
    pub(crate) cancelled: RecentlyRemoved,
    /// Jobs that are not over, and of which this node has recently given up a replica or denied having one.
    pub(crate) disowned: RecentlyRemoved,
}

impl Tombstones {
    pub(super) fn new(seed: u64) -> Tombstones {
        let (removed, disowned) = (RecentlyRemoved::new(seed), RecentlyRemoved::new(seed));
        Tombstones { removed, cancelled: RecentlyRemoved::for_workers(seed), disowned }
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.removed.bytes().wrapping_add(self.cancelled.bytes()).wrapping_add(self.disowned.bytes())
    }

    pub(super) fn each(&mut self, change: impl FnMut(&mut RecentlyRemoved)) {
        [&mut self.removed, &mut self.cancelled, &mut self.disowned].into_iter().for_each(change);
    }

    /// CANCELLED: an operator has ended these jobs.
    pub(crate) fn cancel(&mut self, ids: &[JobId], now: UnixMillis) {
        ids.iter().for_each(|id| self.cancelled.insert(*id, now));
    }

    /// Why WORKING is refused for a job that is over, or not known.
    pub(crate) fn why_over(&self, id: Option<JobId>, otherwise: Refusal, now: UnixMillis) -> Reply {
        let cancelled = id.is_some_and(|id| self.cancelled.contains(&id, now));
        Reply::Refused(if cancelled { Refusal::Cancelled } else { otherwise })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u32) -> JobId {
        let mut random = [0; 18];
        random[..4].copy_from_slice(&number.to_be_bytes());
        JobId::new([1, 2, 3, 4], random, Millis(60_000), true)
    }

    #[test]
    fn a_job_is_remembered_for_a_lifetime_and_forgotten_after_two() {
        let mut recently_removed = RecentlyRemoved::new(1);
        let start = UnixMillis(1_000_000);
        recently_removed.insert(id(1), start);
        assert!(
            recently_removed.contains(&id(1), start + Millis(119_999))
                && !recently_removed.contains(&id(2), start)
        );
        assert!(!recently_removed.contains(&id(1), start + Millis(120_000)));
        recently_removed.insert(id(2), start + Millis(60_000));
        assert!(recently_removed.contains(&id(1), start + Millis(119_999)));
        assert!(!recently_removed.contains(&id(1), start + Millis(120_000)));
        assert!(recently_removed.contains(&id(2), start + Millis(120_000)));
    }

    #[test]
    fn memory_is_bounded_and_the_latest_are_remembered() {
        let mut recently_removed = RecentlyRemoved::new(1);
        let now = UnixMillis(1_000_000);
        (0..200_000).for_each(|number| recently_removed.insert(id(number), now));
        assert!((140_000..200_000).all(|number| recently_removed.contains(&id(number), now)));
        assert!(recently_removed.bytes() < 8 << 20, "{} bytes", recently_removed.bytes());
        recently_removed.clear();
        assert_eq!(recently_removed.bytes(), 0);
    }
}
