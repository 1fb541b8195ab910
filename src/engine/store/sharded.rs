//! A hash table that grows by splitting one small shard at a time (extendible hashing), so that no insertion rehashes more than
//! a few hundred entries.
//!
//! Entries carry their hashes, and several may have the same one. The order of entries depends on the platform: callers sort
//! whatever can reach a client or a peer.

use hashbrown::HashTable;

/// How many entries a shard holds before it is split: as many as fit into 512 buckets.
const SHARD_CAPACITY: usize = if cfg!(test) { 14 } else { 448 };
/// The maximum number of hash bits that address the directory. A shard at this depth grows instead of splitting.
const MAX_DEPTH: u8 = 20;
/// A shard with at least this many buckets shrinks when most are empty.
const SHRINK_FROM_BUCKETS: usize = 16;

/// An entry of a [`ShardedTable`].
pub(crate) trait Hashed {
    /// A keyed hash, which clients cannot predict.
    fn hash(&self) -> u32;
}

#[derive(Debug)]
pub(crate) struct ShardedTable<T> {
    /// The number of a shard for each value of the lowest bits of a hash. Empty before the first split.
    directory: Vec<u32>,
    shards: Vec<Shard<T>>,
    len: usize,
}

#[derive(Debug)]
struct Shard<T> {
    entries: HashTable<T>,
    /// The local depth: how many of the lowest hash bits all entries have in common.
    depth: u8,
}

impl<T> Default for ShardedTable<T> {
    fn default() -> ShardedTable<T> {
        ShardedTable { directory: Vec::new(), shards: Vec::new(), len: 0 }
    }
}

impl<T: Hashed> ShardedTable<T> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Whether the table has had entries, and so holds memory.
    pub(crate) fn is_allocated(&self) -> bool {
        !self.shards.is_empty()
    }

    #[inline]
    pub(crate) fn find(&self, hash: u32, is_it: impl FnMut(&T) -> bool) -> Option<&T> {
        self.shards.get(self.shard_of(hash))?.entries.find(spread(hash), is_it)
    }

    #[inline]
    pub(crate) fn find_mut(&mut self, hash: u32, is_it: impl FnMut(&T) -> bool) -> Option<&mut T> {
        let shard = self.shard_of(hash);
        self.shards.get_mut(shard)?.entries.find_mut(spread(hash), is_it)
    }

    /// All entries with this hash.
    pub(crate) fn with_hash(&self, hash: u32) -> impl Iterator<Item = &T> {
        let shard = self.shards.get(self.shard_of(hash));
        let near = shard.into_iter().flat_map(move |shard| shard.entries.iter_hash(spread(hash)));
        near.filter(move |entry| entry.hash() == hash)
    }

    /// Returns the local depth and the entries of the shard that `hash` belongs to.
    pub(crate) fn shard_with(&self, hash: u32) -> Option<(u8, impl Iterator<Item = &T>)> {
        self.shards.get(self.shard_of(hash)).map(|shard| (shard.depth, shard.entries.iter()))
    }

    /// Adds an entry, even if an equal one exists.
    pub(crate) fn insert(&mut self, entry: T) {
        if self.shards.is_empty() {
            self.shards = vec![Shard { entries: HashTable::new(), depth: 0 }];
        }
        let hash = entry.hash();
        let shard = &self.shards[self.shard_of(hash)];
        if shard.entries.len() >= SHARD_CAPACITY && shard.depth < MAX_DEPTH {
            self.split(hash);
        }
        let shard = self.shard_of(hash);
        self.shards[shard].entries.insert_unique(spread(hash), entry, rehash);
        self.len += 1;
    }

    pub(crate) fn remove(&mut self, hash: u32, is_it: impl FnMut(&T) -> bool) -> Option<T> {
        let shard = self.shard_of(hash);
        let Shard { entries, depth } = self.shards.get_mut(shard)?;
        let (entry, _) = entries.find_entry(spread(hash), is_it).ok()?.remove();
        let buckets = entries.num_buckets();
        // Empty shards are freed one by one, so that the last removal does not free thousands.
        if (buckets >= SHRINK_FROM_BUCKETS && entries.len() < buckets / 6)
            || (entries.is_empty() && *depth > 0)
        {
            entries.shrink_to(2 * entries.len(), rehash);
        }
        self.len -= 1;
        if self.len == 0 && self.shards.len() > 1 {
            *self = ShardedTable::default();
        }
        Some(entry)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.shards.iter().flat_map(|shard| &shard.entries)
    }

    #[inline]
    fn shard_of(&self, hash: u32) -> usize {
        // The directory's length is a power of two. While it is empty, the lookup fails and shard 0 is used.
        let mask = self.directory.len().wrapping_sub(1);
        self.directory.get(hash as usize & mask).map_or(0, |shard| *shard as usize)
    }

    /// Splits the shard of this hash by one more bit.
    #[cold]
    fn split(&mut self, hash: u32) {
        let (number, new_number) = (self.shard_of(hash), self.shards.len() as u32);
        let shard = &mut self.shards[number];
        let bit = 1usize << shard.depth;
        let mut halves = [(); 2].map(|()| HashTable::with_capacity(SHARD_CAPACITY));
        for entry in std::mem::take(&mut shard.entries) {
            halves[usize::from(entry.hash() as usize & bit != 0)].insert_unique(
                rehash(&entry),
                entry,
                rehash,
            );
        }
        let [low, high] = halves;
        let depth = shard.depth + 1;
        *shard = Shard { entries: low, depth };
        self.shards.push(Shard { entries: high, depth });
        if self.directory.is_empty() {
            self.directory.push(0);
        }
        // Double the directory if it does not use the new bit yet.
        if self.directory.len() == bit {
            self.directory.extend_from_within(..);
        }
        // Redirect the entries that agree with `hash` in the old bits and have the new bit set.
        let first = (hash as usize & (bit - 1)) | bit;
        self.directory.iter_mut().skip(first).step_by(2 * bit).for_each(|shard| *shard = new_number);
    }
}

/// Mixes a hash for use within a shard. The entries of a shard agree in their lowest bits, but the shard's table uses
/// both the lowest and the highest bits.
#[inline]
fn spread(hash: u32) -> u64 {
    let product = u64::from(hash).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    product ^ product >> 32
}

fn rehash<T: Hashed>(entry: &T) -> u64 {
    spread(entry.hash())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    /// Three numbers share each hash.
    impl Hashed for u32 {
        fn hash(&self) -> u32 {
            (spread(self / 3) >> 20) as u32
        }
    }

    #[test]
    fn no_shard_grows_with_the_table() {
        let mut table = ShardedTable::default();
        (0..30_000u32).for_each(|number| table.insert(number));
        assert!(table.shards.iter().all(|shard| shard.entries.len() <= 2 * SHARD_CAPACITY));
        assert!((0..30_000u32).all(|number| table.remove(number.hash(), |it| *it == number).is_some()));
        assert!(!table.is_allocated());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn the_sharded_table_behaves_like_a_set(numbers in prop::collection::vec(0..300u32, 1..600)) {
            let (mut table, mut model) = (ShardedTable::default(), BTreeSet::new());
            for number in numbers {
                let hash = number.hash();
                if model.remove(&number) {
                    prop_assert_eq!(table.remove(hash, |it| *it == number), Some(number));
                } else {
                    prop_assert_eq!(table.find(hash, |it| *it == number), None);
                    table.insert(number);
                    model.insert(number);
                }
                let alike: BTreeSet<u32> = table.with_hash(hash).copied().collect();
                prop_assert!(alike.iter().eq(model.iter().filter(|it| it.hash() == hash)));
            }
            prop_assert_eq!(table.len(), model.len());
            prop_assert_eq!(table.iter().copied().collect::<BTreeSet<_>>(), model);
        }
    }
}
