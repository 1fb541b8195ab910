//! Tombstones: the IDs and end reasons of recently removed jobs, so that a late message does not resurrect a job
//! (docs/internals/protocol/jobs.md, "Ends").
//!
//! The set has two generations. New IDs go into the young one. When that is full or has reached its lifetime, it
//! replaces the old one, whose IDs are dropped. Memory is therefore bounded, and an ID is remembered for one to two
//! lifetimes, or for at least one generation's worth of later IDs.

use std::hash::BuildHasher as _;

use foldhash::fast::FixedState;
use hashbrown::HashTable;

use crate::engine::api::{Refusal, Reply};
use crate::types::{Ctime, EndReason, JobId, Millis, UnixMillis};

/// How long a generation takes new IDs.
///
/// Without the tombstone, a late REPLJOB would restore an ended job. One that is later still is refused
/// (`replication/adding/late_replicas.rs`).
const LIFETIME: Millis = Millis(60_000);
/// The lifetime for cancelled jobs, whose workers ask only occasionally whether they may continue.
const LIFETIME_FOR_WORKERS: Millis = Millis(3_600_000);
/// How many IDs a generation takes. At 100,000 jobs per second, an ID is remembered for over half a second. By then,
/// earlier messages on a working link have arrived.
const CAPACITY: usize = 1 << 16;
/// How many IDs are inserted into the table in one batch. Each costs a cache miss, and the misses of one loop overlap.
const BATCH_SIZE: usize = 16;
/// How many past terms of a job are remembered at once. Each term is a move between nodes, and most jobs have only one.
const MAX_PAST_TERMS: u32 = 64;
/// A generation takes one past term for this many bytes of `maxmemory`, so that both use less than 4% of it.
const MEMORY_PER_PAST_TERM: u64 = 1024;

/// A bounded set of the IDs of removed jobs.
#[derive(Debug)]
pub(crate) struct RecentlyRemoved {
    /// Fingerprints of IDs, with the code of the end reason in their low bits.
    young: HashTable<u64>,
    old: HashTable<u64>,
    hasher: FixedState,
    /// Entries of the young generation that are not in its table yet.
    staged: Vec<u64>,
    /// When the young generation began.
    since: UnixMillis,
    /// The IDs that were inserted up to this time may have been dropped with their generation.
    dropped_until: UnixMillis,
    /// How long a generation takes new IDs.
    lifetime: Millis,
    /// The cached size of both tables, which the memory limit reads on every request.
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
            dropped_until: UnixMillis(0),
            lifetime: LIFETIME,
            bytes: 0,
        }
    }

    /// Creates a set with the longer lifetime for jobs that workers may still have.
    pub(super) fn for_workers(seed: u64) -> RecentlyRemoved {
        RecentlyRemoved { lifetime: LIFETIME_FOR_WORKERS, ..RecentlyRemoved::new(seed) }
    }

    /// Remembers that a job is gone.
    pub(crate) fn insert(&mut self, job: JobId, now: UnixMillis) {
        self.insert_with(job, None, now);
    }

    /// Remembers that a job is gone, and why. A reason replaces an earlier one.
    pub(crate) fn insert_with(&mut self, job: JobId, reason: Option<EndReason>, now: UnixMillis) {
        self.insert_entry(fingerprint(&job) | u64::from(EndReason::code(reason)), CAPACITY, now);
    }

    /// Inserts an entry into a generation that takes `capacity` of them.
    fn insert_entry(&mut self, entry: u64, capacity: usize, now: UnixMillis) {
        if self.young.len() >= capacity || now.since(self.since) >= self.lifetime {
            self.dropped_until = self.forgotten_until(now).max(self.since);
            self.unstage();
            std::mem::swap(&mut self.young, &mut self.old);
            self.young.clear();
            // After two lifetimes, the generation that has just become the old one has expired too.
            if now.since(self.since).0 >= 2 * self.lifetime.0 {
                self.old.clear();
            }
            self.since = now;
        }
        self.staged.push(entry);
        // A small table is in the CPU cache anyway, so batching would gain nothing.
        if self.staged.len() >= BATCH_SIZE || self.young.len() < BATCH_SIZE * BATCH_SIZE {
            self.unstage();
            // Each bucket has an entry and one control byte.
            self.bytes = (self.young.capacity() + self.old.capacity()) * (size_of::<u64>() + 1);
        }
    }

    /// Moves the staged entries into the young table. An entry with a reason replaces an earlier one for the same ID.
    fn unstage(&mut self) {
        let hash = |entry: &u64| self.hasher.hash_one(entry & !REASON_MASK);
        for new in self.staged.drain(..) {
            let entry =
                self.young.entry(hash(&new), |entry| (entry ^ new) & !REASON_MASK == 0, hash).or_insert(new);
            if new & REASON_MASK != 0 {
                *entry.into_mut() = new;
            }
        }
    }

    /// The entries with a fingerprint, the latest first.
    #[inline]
    fn entries(&self, fingerprint: u64, now: UnixMillis) -> impl Iterator<Item = u64> {
        let age = now.since(self.since);
        let is_match = move |entry: &u64| entry & !REASON_MASK == fingerprint;
        let hash = self.hasher.hash_one(fingerprint);
        // Generations rotate only on insertion, so expired ones may still be here and must be skipped.
        let is_fresh = age.0 < 2 * self.lifetime.0;
        let staged = self.staged.iter().rev().filter(move |entry| is_fresh && is_match(entry));
        let tables = [(is_fresh, &self.young), (age < self.lifetime, &self.old)].into_iter();
        staged
            .chain(
                tables.filter_map(move |(is_valid, table)| table.find(hash, is_match).filter(|_| is_valid)),
            )
            .copied()
    }

    /// Whether a job is known to be gone.
    pub(crate) fn contains(&self, job: &JobId, now: UnixMillis) -> bool {
        self.entries(fingerprint(job), now).next().is_some()
    }

    /// Returns the time after which every inserted ID is still remembered.
    pub(crate) fn forgotten_until(&self, now: UnixMillis) -> UnixMillis {
        match now.since(self.since).0 / self.lifetime.0 {
            0 => self.dropped_until,
            1 => self.since,
            _ => self.since + self.lifetime,
        }
    }

    /// Returns why the job ended, if that is known.
    pub(crate) fn reason(&self, job: &JobId, now: UnixMillis) -> Option<EndReason> {
        self.entries(fingerprint(job), now)
            .find_map(|entry| EndReason::from_code((entry & REASON_MASK) as u8))
    }

    /// Frees the memory if all IDs have expired.
    pub(super) fn release_expired(&mut self, now: UnixMillis) {
        if self.bytes > 0 && now.since(self.since).0 >= 2 * self.lifetime.0 {
            self.clear();
        }
    }

    /// Removes all IDs and frees their memory.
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
const REASON_MASK: u64 = 15;
const _: () = assert!(EndReason::ALL.len() <= REASON_MASK as usize);

/// Returns a 60-bit fingerprint of an ID. Shorter entries mean fewer cache misses. With 131,072 entries, one in eight
/// trillion new jobs is mistaken for a removed one.
fn fingerprint(job: &JobId) -> u64 {
    fingerprint_of_words(job.words())
}

/// Returns the fingerprint of one term of a job. The creation time distinguishes jobs that get the same derived ID.
fn term_fingerprint(id: JobId, ctime: Ctime, term: u32) -> u64 {
    fingerprint_of_words([fingerprint(&id), ctime.0, u64::from(term)])
}

fn fingerprint_of_words([first, second, third]: [u64; 3]) -> u64 {
    let mix = |word: u64| word.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mix(mix(second ^ first.rotate_left(32)).rotate_left(32) ^ third) & !REASON_MASK
}

/// The sets of tombstones for jobs whose records were removed.
pub(crate) struct Tombstones {
    /// Jobs whose records were removed.
    pub(crate) removed: RecentlyRemoved,
    /// Jobs that an operator has ended while workers may have had them.
    pub(crate) cancelled: RecentlyRemoved,
    /// Unfinished jobs of which this node has recently dropped a replica, or denied having one.
    pub(crate) disowned: RecentlyRemoved,
    /// The past terms of at-most-once jobs that were transferred to this node.
    past_terms: RecentlyRemoved,
}

impl Tombstones {
    pub(super) fn new(seed: u64) -> Tombstones {
        let [removed, disowned, past_terms] = [seed; 3].map(RecentlyRemoved::new);
        Tombstones { removed, cancelled: RecentlyRemoved::for_workers(seed), disowned, past_terms }
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.removed
            .bytes()
            .wrapping_add(self.cancelled.bytes())
            .wrapping_add(self.disowned.bytes())
            .wrapping_add(self.past_terms.bytes())
    }

    pub(super) fn each(&mut self, change: impl FnMut(&mut RecentlyRemoved)) {
        [&mut self.removed, &mut self.cancelled, &mut self.disowned, &mut self.past_terms]
            .into_iter()
            .for_each(change);
    }

    /// Remembers that the terms of a job before `term` are over. The job itself does not count as gone.
    pub(crate) fn insert_terms_before(
        &mut self,
        id: JobId,
        ctime: Ctime,
        term: u32,
        maxmemory: u64,
        now: UnixMillis,
    ) {
        let capacity = match maxmemory {
            0 => CAPACITY,
            _ => (maxmemory / MEMORY_PER_PAST_TERM).min(CAPACITY as u64) as usize,
        };
        for past in term.saturating_sub(MAX_PAST_TERMS)..term {
            self.past_terms.insert_entry(term_fingerprint(id, ctime, past), capacity, now);
        }
    }

    /// Whether a term of a job is known to be over.
    pub(crate) fn contains_term(&self, id: JobId, ctime: Ctime, term: u32, now: UnixMillis) -> bool {
        self.past_terms.entries(term_fingerprint(id, ctime, term), now).next().is_some()
    }

    /// Returns the time after which every past term is still remembered.
    pub(crate) fn terms_forgotten_until(&self, now: UnixMillis) -> UnixMillis {
        self.past_terms.forgotten_until(now)
    }

    /// Handles the CANCELLED message: records that an operator has ended these jobs.
    pub(crate) fn cancel(&mut self, ids: &[JobId], now: UnixMillis) {
        ids.iter().for_each(|id| self.cancelled.insert(*id, now));
    }

    /// Returns the refusal of WORKING for an ended or unknown job: `Cancelled` if an operator ended it, and `otherwise`
    /// if not.
    pub(crate) fn refusal_for_ended(&self, id: Option<JobId>, otherwise: Refusal, now: UnixMillis) -> Reply {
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
