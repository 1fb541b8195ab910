//! A pool that interns immutable values, and counts the memory of those in use.
//!
//! A bounded cache finds equal values. A miss only costs memory, because the value is then stored twice.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::{BuildHasher as _, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use foldhash::fast::FixedState;
use hashbrown::HashTable;

use super::heap::block_bytes;

/// The cache is cleared when it has this many values, which is what 8,192 buckets hold.
const MAX_CACHED: usize = 7168;
/// The cache drops its unused values when its length exceeds twice the number in use by this much.
const MAX_UNUSED: usize = 256;

/// The number of users of a value. It is a field of the value, where it fills padding, and comparisons ignore it.
///
/// It is atomic only so that the engine is `Send`: one thread reads and writes it. It cannot overflow, because jobs
/// have 32-bit slots.
#[derive(Debug, Default)]
pub(super) struct Users(AtomicU32);

impl PartialEq for Users {
    fn eq(&self, _: &Users) -> bool {
        true
    }
}

impl Eq for Users {}

impl Hash for Users {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// A value that a pool can intern. Its *users* are whatever the caller counts with `retain` and `release`.
pub(super) trait Pooled: Eq + Hash + Debug + Sized {
    /// What a value counts against the memory limit while it has a user.
    const BYTES: usize = block_bytes(2 * size_of::<usize>() + size_of::<Self>());

    fn users(&self) -> &Users;
}

fn users_of(value: &impl Pooled) -> u32 {
    value.users().0.load(Relaxed)
}

/// The index of a cache bucket that matched before. The bucket may hold any value by now.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Hint(usize);

pub(super) struct Pool<T> {
    cache: HashTable<Arc<T>>,
    hasher: FixedState,
    /// Bytes of the values that have a user, cached or not.
    bytes: usize,
}

impl<T: Pooled> Pool<T> {
    pub(super) fn new(seed: u64) -> Pool<T> {
        Pool { cache: HashTable::new(), hasher: FixedState::with_seed(seed), bytes: 0 }
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the value that is now in the bucket of `hint`. The caller must check that it is the wanted
    /// one.
    #[inline(always)]
    pub(super) fn at(&self, hint: Hint) -> Option<&Arc<T>> {
        self.cache.get_bucket(hint.0)
    }

    /// Returns an equal value from the cache, or else interns `value`. Points `hint` at the value's bucket.
    pub(super) fn share(&mut self, value: T, hint: &mut Hint) -> Arc<T> {
        let hash = self.hasher.hash_one(&value);
        if let Ok(found) = self.cache.find_entry(hash, |known| **known == value) {
            hint.0 = found.bucket_index();
            return found.get().clone();
        }
        if self.cache.len() >= MAX_CACHED {
            self.cache.clear();
        }
        let added = self.cache.insert_unique(hash, Arc::new(value), |known| self.hasher.hash_one(known));
        hint.0 = added.bucket_index();
        added.get().clone()
    }

    /// Adds a user. Returns true if it is the first.
    #[inline(always)]
    pub(super) fn retain(&mut self, value: &T) -> bool {
        let before = users_of(value);
        value.users().0.store(before.wrapping_add(1), Relaxed);
        if before == 0 {
            self.bytes = self.bytes.wrapping_add(T::BYTES);
        }
        before == 0
    }

    /// Removes a user. Returns true if it was the last.
    #[inline(always)]
    pub(super) fn release(&mut self, value: &T) -> bool {
        let left = users_of(value).wrapping_sub(1);
        value.users().0.store(left, Relaxed);
        if left == 0 {
            self.note_unused();
        }
        left == 0
    }

    /// Accounts for a value that has lost its last user, and prunes the cache if many are unused. Unused values are not
    /// accounted and keep the allocator from returning the memory around them, so only a few may stay.
    #[inline(never)]
    fn note_unused(&mut self) {
        self.bytes -= T::BYTES;
        if self.cache.len() > MAX_UNUSED && self.cache.len() - MAX_UNUSED > self.bytes / T::BYTES * 2 {
            self.cache.retain(|value| users_of(&**value) > 0);
        }
    }

    /// Empties the pool. No value may have a user any more.
    pub(super) fn clear(&mut self) {
        (self.cache, self.bytes) = (HashTable::new(), 0);
    }

    /// Checks the user counts against `of_users`, which yields each user's value. Returns the distinct values in use.
    pub(super) fn audit<'a>(&'a self, of_users: impl Iterator<Item = &'a T>) -> Result<Vec<&'a T>, String> {
        let mut counts = BTreeMap::new();
        for value in of_users {
            counts.entry(std::ptr::from_ref(value)).or_insert((value, 0)).1 += 1;
        }
        let spare = self.cache.iter().filter(|value| !counts.contains_key(&Arc::as_ptr(value)));
        let mut all = counts.values().copied().chain(spare.map(|value| (&**value, 0)));
        if let Some((value, users)) = all.find(|(value, users)| users_of(*value) != *users) {
            return Err(format!("{users} use {value:?}"));
        }
        if counts.len() * T::BYTES != self.bytes {
            return Err(format!("{} values are in use, {} bytes are accounted", counts.len(), self.bytes));
        }
        Ok(counts.into_values().map(|(value, _)| value).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Pooled for (u32, Users) {
        fn users(&self) -> &Users {
            &self.1
        }
    }

    #[test]
    fn the_cache_is_bounded_and_keeps_few_spare_values() {
        let (mut pool, mut held) = (Pool::new(1), Vec::new());
        for number in 0..20_000 {
            held.push(pool.share((number, Users::default()), &mut Hint::default()));
            assert!(pool.retain(&held[number as usize]));
            assert!(pool.cache.len() <= MAX_CACHED);
        }
        assert!(held.iter().all(|value| pool.release(value)));
        assert!(pool.cache.len() <= MAX_UNUSED);
        assert_eq!(pool.audit([].into_iter()), Ok(Vec::new()));
        assert!(pool.audit([&*held[0]].into_iter()).is_err(), "a user that was not counted");
    }
}
