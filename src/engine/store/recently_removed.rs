//! The IDs of jobs that were removed a moment ago, so that a late message does not bring one back to life
//! (docs/internals/protocol/jobs.md, "Acknowledging").
//!
//! Two generations: the younger takes new IDs; when it is full or old it becomes the elder, whose IDs are forgotten.
//! An ID is remembered for one to two lifetimes, or for at least a generation's number of others. Memory is bounded.

use foldhash::fast::FixedState;
use hashbrown::HashSet;

use crate::types::{JobId, Millis, UnixMillis};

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
    young: HashSet<u64, FixedState>,
    old: HashSet<u64, FixedState>,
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
        let hasher = FixedState::with_seed(seed);
        RecentlyRemoved {
            young: HashSet::with_hasher(hasher.clone()),
            old: HashSet::with_hasher(hasher),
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
        if self.young.len() >= CAPACITY || now.since(self.since) >= self.lifetime {
            self.young.extend(self.staged.drain(..));
            std::mem::swap(&mut self.young, &mut self.old);
            self.young.clear();
            if now.since(self.since).0 >= 2 * self.lifetime.0 {
                self.old.clear();
            }
            self.since = now;
        }
        self.staged.push(mark(&job));
        // A small table is in the cache anyway.
        if self.staged.len() >= STAGED || self.young.len() < STAGED * STAGED {
            self.staged.drain(..).for_each(|mark| _ = self.young.insert(mark));
            self.bytes = (self.young.capacity() + self.old.capacity()) * (size_of::<u64>() + 1);
        }
    }

    /// Whether a job is known to be gone.
    pub(crate) fn contains(&self, job: &JobId, now: UnixMillis) -> bool {
        let (age, mark) = (now.since(self.since), mark(job));
        let fresh =
            age.0 < 2 * self.lifetime.0 && (self.young.contains(&mark) || self.staged.contains(&mark));
        fresh || (age < self.lifetime && self.old.contains(&mark))
    }

    /// Gives the memory back if all IDs have expired.
    pub(super) fn release_expired(&mut self, now: UnixMillis) {
        if self.bytes > 0 && now.since(self.since).0 >= 2 * self.lifetime.0 {
            self.clear();
        }
    }

    /// Forgets all of them, and gives their memory back.
    pub(crate) fn clear(&mut self) {
        let empty = HashSet::with_hasher(self.young.hasher().clone());
        (self.young, self.old, self.bytes) = (empty.clone(), empty, 0);
        self.staged.clear();
    }

    /// Bytes held, as far as they count against the memory limit.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

/// The 64 bits that stand for an ID. A shorter entry means fewer cache misses. Among 131,072 entries, one of a hundred million
/// million new jobs is mistaken for a removed one.
fn mark(job: &JobId) -> u64 {
    let [first, second, third] = job.words();
    (second ^ first.rotate_left(32)).wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ third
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
