//! Stores the outcomes in a slab, and finds them by ID and by deduplication key.
//!
//! Only the slab has the IDs. The indexes here and in `expiry.rs` hold row numbers, which are reused after a removal.
//!
//! The random part of an ID serves both as its position in a scan and as its hash, so each shard of the index holds one
//! contiguous range of positions.

use std::hash::BuildHasher as _;
use std::iter;

use foldhash::fast::FixedState;

use super::Outcome;
use crate::engine::store::derived::mark_of;
use crate::engine::store::heap::table_entry_bytes;
use crate::engine::store::sharded::{Hashed, ShardedTable};
use crate::engine::store::slab::Slab;
use crate::types::{JobId, KeyMark};

/// The memory of a row with its entry in the index of IDs.
pub(super) const ROW_BYTES: usize = size_of::<Option<(JobId, Outcome)>>() + table_entry_bytes::<Entry>();
/// The memory of an entry in the index of keys.
pub(in crate::engine::store) const KEY_ENTRY_BYTES: usize = table_entry_bytes::<Entry>();

/// The number of an outcome's slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Row(pub(super) u32);

#[derive(Debug)]
struct Entry {
    hash: u32,
    row: Row,
}

impl Hashed for Entry {
    fn hash(&self) -> u32 {
        self.hash
    }
}

/// Returns the position of a job's outcome in a scan.
fn position_of(id: &JobId) -> u64 {
    // The first four bytes identify the node that created the job.
    let [_, _, _, _, random @ ..] = id.bytes();
    u64::from_be_bytes(*random.first_chunk().expect("20 bytes are left"))
}

/// Reverses the bits, so that the lowest bits of the hash, which select the shard, are the highest bits of the
/// position.
fn hash_of(place: u64) -> u32 {
    place.reverse_bits() as u32
}

#[derive(Debug, Default)]
pub(super) struct Rows {
    slab: Slab<(JobId, Outcome)>,
    by_id: ShardedTable<Entry>,
    /// Two jobs have the same key if the window of one has passed, or after a network partition.
    by_key: ShardedTable<Entry>,
    hasher: FixedState,
}

impl Rows {
    pub(super) fn new(seed: u64) -> Rows {
        Rows { hasher: FixedState::with_seed(seed), ..Rows::default() }
    }

    /// Returns an empty table with the same seed.
    pub(super) fn emptied(&self) -> Rows {
        Rows { hasher: self.hasher.clone(), ..Rows::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.slab.len()
    }

    /// How many of the outcomes have a key.
    pub(super) fn key_count(&self) -> usize {
        self.by_key.len()
    }

    #[inline]
    pub(super) fn at(&self, row: Row) -> (JobId, &Outcome) {
        let (id, outcome) = self.slab.get(row.0).expect("the indexes hold rows in use");
        (*id, outcome)
    }

    #[inline]
    pub(super) fn get(&self, id: &JobId) -> Option<&Outcome> {
        if self.len() == 0 {
            return None;
        }
        let hash = hash_of(position_of(id));
        let entry = self.by_id.find(hash, |entry| entry.hash == hash && self.at(entry.row).0 == *id)?;
        Some(self.at(entry.row).1)
    }

    /// Looks up the rows of `ids`, skipping missing ones. The lookups are batched so that their cache misses overlap.
    pub(super) fn get_each(
        &self,
        mut ids: impl Iterator<Item = JobId>,
    ) -> impl Iterator<Item = (JobId, &Outcome)> {
        let batches = iter::from_fn(move || {
            let ids: Vec<JobId> = ids.by_ref().take(32).collect();
            let rows: Vec<_> = ids.iter().filter_map(|id| Some((*id, self.get(id)?))).collect();
            (!ids.is_empty()).then_some(rows)
        });
        batches.flatten()
    }

    /// Returns the outcomes that have this key, in an order that depends on the platform.
    pub(super) fn with_key(&self, key: KeyMark) -> impl Iterator<Item = (JobId, &Outcome)> {
        let alike = self.by_key.with_hash(self.hash_of_key(key)).map(|entry| self.at(entry.row));
        alike.filter(move |(_, outcome)| mark_of(&outcome.extras) == Some(key))
    }

    fn hash_of_key(&self, key: KeyMark) -> u32 {
        self.hasher.hash_one(u128::from_le_bytes(key.0)) as u32
    }

    /// Adds a row. The ID must not have one yet.
    pub(super) fn insert(&mut self, id: JobId, outcome: Outcome) -> Row {
        let key = mark_of(&outcome.extras);
        let row = Row(self.slab.insert((id, outcome)));
        self.by_id.insert(Entry { hash: hash_of(position_of(&id)), row });
        if let Some(key) = key {
            self.by_key.insert(Entry { hash: self.hash_of_key(key), row });
        }
        row
    }

    pub(super) fn remove(&mut self, id: &JobId) -> Option<(Row, Outcome)> {
        let (hash, slab) = (hash_of(position_of(id)), &self.slab);
        let is_it =
            |entry: &Entry| entry.hash == hash && slab.get(entry.row.0).is_some_and(|row| row.0 == *id);
        let row = self.by_id.remove(hash, is_it)?.row;
        let (_, outcome) = self.slab.remove(row.0);
        if let Some(key) = mark_of(&outcome.extras) {
            self.by_key.remove(self.hash_of_key(key), |entry| entry.row == row);
        }
        Some((row, outcome))
    }

    /// Iterates over all outcomes in no particular order.
    pub(super) fn values(&self) -> impl Iterator<Item = &Outcome> {
        self.slab.iter().map(|(_, (_, outcome))| outcome)
    }

    /// Iterates over the rows from scan position `place` on, ordered by position and ID.
    pub(super) fn from(&self, place: u64) -> impl Iterator<Item = (u64, JobId, &Outcome)> {
        let mut next = Some(place);
        let shards = iter::from_fn(move || {
            let from = next?;
            let (depth, entries) = self.by_id.shard_with(hash_of(from))?;
            // The shard has all positions that share their highest `depth` bits with `from`. The next shard
            // begins after them.
            next = (from | u64::MAX >> depth).checked_add(1);
            let rows =
                entries.map(|entry| self.at(entry.row)).map(|(id, outcome)| (position_of(&id), id, outcome));
            let mut rows: Vec<_> = rows.filter(|(place, ..)| *place >= from).collect();
            rows.sort_unstable_by_key(|(place, id, _)| (*place, *id));
            Some(rows)
        });
        shards.flatten()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::types::{Extras, UnixMillis};

    proptest! {
        #[test]
        fn a_scan_is_in_order_from_any_place(ids in prop::collection::vec(any::<[u8; 24]>(), 0..300), from: u64) {
            let (mut rows, mut model) = (Rows::default(), BTreeSet::new());
            for (number, id) in ids.into_iter().map(JobId::from_bytes).enumerate() {
                rows.insert(id, Outcome { until: UnixMillis(0), extras: Extras::NONE });
                model.insert((position_of(&id), id));
                if number % 3 == 2 && let Some((_, id)) = model.pop_first() {
                    prop_assert!(rows.remove(&id).is_some() && rows.get(&id).is_none());
                }
            }
            for from in [0, from, model.last().map_or(u64::MAX, |(place, _)| *place)] {
                let expected = model.iter().copied().filter(|(place, _)| *place >= from);
                prop_assert!(rows.from(from).map(|(place, id, _)| (place, id)).eq(expected));
            }
        }
    }
}
