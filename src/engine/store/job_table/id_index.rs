//! The hash index from job IDs to slots of the job table.
//!
//! The index uses extendible hashing. Some bits of the hash address a directory of shards, and each shard is a small
//! hash table of slot numbers. A full shard is split in two by one more bit, and the directory doubles when a shard
//! needs more bits than the directory uses. Growing therefore costs 0.1 to 0.3 ms, mostly in cache misses, however many
//! jobs there are, whereas rehashing one big table would stall the node for a tenth of a second. The keys are stored
//! only in the job records, so a split reads the records of one shard.

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

use crate::engine::store::job::Job;
use crate::engine::store::slab::Slab;
use crate::types::JobId;

/// How many jobs a shard holds before it is split: as many as fit into 512 buckets. Larger shards make splits slower
/// and smaller ones make the directory larger, but between 256 and 4,096 neither matters much. Tests split more often.
const SHARD_CAPACITY: usize = if cfg!(test) { 28 } else { 448 };

/// The hash bits from this one upwards address the directory. A shard selects buckets by the lowest bits and tags
/// entries with the highest seven, so it would perform badly if all its entries agreed in those.
const DIRECTORY_SHIFT: u32 = 32;

/// The maximum number of bits that the directory uses. A shard at this depth grows instead of splitting.
const MAX_DEPTH: u8 = 24;

/// A shard with at least this many buckets shrinks when it is nearly empty.
const SHRINK_FROM_BUCKETS: usize = 32;

pub(super) struct IdIndex {
    keys: [u64; 3],
    /// The shard number for each value of the directory bits. Has 2^depth entries.
    directory: Vec<u32>,
    shards: Vec<Shard>,
    len: usize,
}

struct Shard {
    slots: HashTable<u32>,
    /// The local depth: how many directory bits all entries have in common.
    depth: u8,
}

impl IdIndex {
    pub(super) fn new(seed: u64) -> IdIndex {
        let mut state = seed;
        let keys = [(); 3].map(|()| next_key(&mut state));
        IdIndex { keys, directory: vec![0], shards: vec![Shard::default()], len: 0 }
    }

    pub(super) fn clear(&mut self) {
        self.directory = vec![0];
        self.shards = vec![Shard::default()];
        self.len = 0;
    }

    pub(super) fn find(&self, id: &JobId, slab: &Slab<Job>) -> Option<u32> {
        let hash = hash(&self.keys, id);
        let shard = &self.shards[self.shard_of(hash)];
        shard.slots.find(hash, |slot| id_at(slab, *slot) == id).copied()
    }

    /// Adds the record in `slot`, whose ID must be new.
    pub(super) fn insert(&mut self, slot: u32, slab: &Slab<Job>) {
        if let Err(other) = self.try_insert(slot, slab) {
            panic!("{} is added twice, first in slot {other}", id_at(slab, slot));
        }
    }

    /// Adds the record in `slot`. If its ID is already indexed, returns the existing slot as the error.
    pub(super) fn try_insert(&mut self, slot: u32, slab: &Slab<Job>) -> Result<(), u32> {
        let id = id_at(slab, slot);
        let keys = self.keys;
        let hash = hash(&keys, id);
        let mut shard = self.shard_of(hash);
        while self.shards[shard].slots.len() >= SHARD_CAPACITY && self.shards[shard].depth < MAX_DEPTH {
            self.split(shard, slab);
            shard = self.shard_of(hash);
        }
        let rehash = |slot: &u32| self::hash(&keys, id_at(slab, *slot));
        match self.shards[shard].slots.entry(hash, |other| id_at(slab, *other) == id, rehash) {
            Entry::Vacant(entry) => drop(entry.insert(slot)),
            Entry::Occupied(entry) => return Err(*entry.get()),
        }
        self.len += 1;
        Ok(())
    }

    /// Removes the entry for `slot`. The record must still be in the slab.
    pub(super) fn remove(&mut self, slot: u32, slab: &Slab<Job>) {
        self.len -= 1;
        let keys = self.keys;
        let hash = hash(&keys, id_at(slab, slot));
        let shard = self.shard_of(hash);
        let slots = &mut self.shards[shard].slots;
        // Comparing slots instead of IDs avoids reading other records.
        let entry = slots.find_entry(hash, |other| *other == slot).expect("every record is indexed");
        entry.remove();
        let buckets = slots.num_buckets();
        if buckets >= SHRINK_FROM_BUCKETS && slots.len() < buckets / 8 {
            slots.shrink_to(buckets / 4, |slot| self::hash(&keys, id_at(slab, *slot)));
        }
    }

    fn shard_of(&self, hash: u64) -> usize {
        self.directory[directory_bits(hash) & (self.directory.len() - 1)] as usize
    }

    /// Splits a full shard in two by the next directory bit.
    fn split(&mut self, shard: usize, slab: &Slab<Job>) {
        let Shard { slots, depth } = std::mem::take(&mut self.shards[shard]);
        // The hashes are computed in a separate loop. Each one waits for a cache miss, and a shorter loop lets the
        // processor overlap more of them.
        let hash_of = |slot: u32| hash(&self.keys, id_at(slab, slot));
        let entries: Vec<(u64, u32)> = slots.into_iter().map(|slot| (hash_of(slot), slot)).collect();
        let bit = 1 << depth;
        let mut halves = [(); 2].map(|()| HashTable::with_capacity(SHARD_CAPACITY));
        for (hash, slot) in &entries {
            let half = usize::from(directory_bits(*hash) & bit != 0);
            halves[half].insert_unique(*hash, *slot, |slot| hash_of(*slot));
        }
        // The shard already uses all bits of the directory, so the directory doubles.
        if self.directory.len() == bit {
            self.directory.extend_from_within(..);
        }
        // All entries agree in the bits below `bit`. The directory entries with those bits and with `bit` set
        // now point to the new shard.
        let (common, _) = entries.first().expect("only full shards are split");
        let first = directory_bits(*common) & (bit - 1) | bit;
        let number = self.shards.len() as u32;
        for entry in self.directory.iter_mut().skip(first).step_by(2 * bit) {
            *entry = number;
        }
        let [low, high] = halves.map(|slots| Shard { slots, depth: depth + 1 });
        self.shards[shard] = low;
        self.shards.push(high);
    }

    #[cfg(test)]
    pub(super) fn heap_bytes(&self) -> usize {
        self.directory.capacity() * size_of::<u32>()
            + self.shards.capacity() * size_of::<Shard>()
            + self.shards.iter().map(|shard| shard.slots.allocation_size()).sum::<usize>()
    }

    /// Whether no job is in the index.
    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Checks the directory, and that the index has `indexed` entries. Together with the job table's check that every
    /// record is found, this rules out stale entries.
    pub(super) fn audit(&self, indexed: usize) -> Result<(), String> {
        let len: usize = self.shards.iter().map(|shard| shard.slots.len()).sum();
        if len != indexed || len != self.len {
            return Err(format!("{len} entries in the index, {} counted, {indexed} records", self.len));
        }
        let mut seen = vec![0; self.shards.len()];
        self.directory.iter().for_each(|shard| seen[*shard as usize] += 1);
        match (0..seen.len()).find(|i| seen[*i] << self.shards[*i].depth != self.directory.len()) {
            Some(shard) => {
                Err(format!("shard {shard} of the index is {} times in the directory", seen[shard]))
            }
            None => Ok(()),
        }
    }
}

impl Default for Shard {
    fn default() -> Shard {
        Shard { slots: HashTable::new(), depth: 0 }
    }
}

fn id_at(slab: &Slab<Job>, slot: u32) -> &JobId {
    &slab.get(slot).expect("the index holds slots in use").id
}

fn directory_bits(hash: u64) -> usize {
    (hash >> DIRECTORY_SHIFT) as usize
}

/// Hashes an ID with two folded 64-by-64-bit multiplications, using secret keys.
///
/// The function is not cryptographic. It resists hash flooding by an attacker who chooses IDs without seeing their
/// hashes, which is all that a client can do.
fn hash(keys: &[u64; 3], id: &JobId) -> u64 {
    let [a, b, c] = id.words();
    fold(fold(a ^ keys[0], b ^ keys[1]) ^ c, keys[2])
}

/// Multiplies to 128 bits, and combines the two halves by XOR.
pub(super) fn fold(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    product as u64 ^ (product >> 64) as u64
}

/// Derives the next key from the seed with SplitMix64.
pub(super) fn next_key(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut key = *state;
    key = (key ^ key >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    key = (key ^ key >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    key ^ key >> 31
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::store::job::tests::sample;

    #[test]
    fn shards_stay_small_and_shrink_when_they_run_empty() {
        let (mut slab, mut index) = (Slab::default(), IdIndex::new(7));
        let small = index.heap_bytes();
        for n in 0..20_000 {
            let slot = slab.insert(sample(n, 1));
            index.insert(slot, &slab);
        }
        index.audit(slab.len()).unwrap();
        assert!(index.shards.iter().all(|shard| shard.slots.len() <= SHARD_CAPACITY));
        assert!(index.shards.len() < 2 * 20_000 / (SHARD_CAPACITY / 2), "{} shards", index.shards.len());
        let full = index.heap_bytes();
        for slot in 0..20_000 {
            assert_eq!(index.find(&sample(slot, 1).id, &slab), Some(slot));
            index.remove(slot, &slab);
            slab.remove(slot);
        }
        index.audit(slab.len()).unwrap();
        assert!(index.shards.iter().all(|shard| shard.slots.num_buckets() < SHRINK_FROM_BUCKETS));
        assert!(index.heap_bytes() < full && full > small);
    }

    #[test]
    fn every_part_of_an_id_and_of_the_seed_changes_the_hash() {
        let keys = IdIndex::new(1).keys;
        let id = |random: [u8; 18]| JobId::new([0; 4], random, crate::types::Millis(0), false);
        let plain = hash(&keys, &id([0; 18]));
        for i in 0..18 {
            let mut random = [0; 18];
            random[i] = 1;
            let changed = (hash(&keys, &id(random)) ^ plain).count_ones();
            assert!((10..=54).contains(&changed), "byte {i} changes {changed} bits of 64");
        }
        assert_ne!(hash(&IdIndex::new(2).keys, &id([0; 18])), plain);
    }
}
