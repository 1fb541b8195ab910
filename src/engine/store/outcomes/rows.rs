//! The outcomes by ID: a hash table that can also be scanned in a stable order.
//!
//! The random part of an ID serves both as its position in a scan and as its hash, so each shard holds one contiguous
//! range of positions.

use std::iter;

use super::Outcome;
use crate::engine::store::sharded::{Hashed, ShardedTable};
use crate::types::JobId;

#[derive(Debug)]
struct Row(JobId, Outcome);

impl Hashed for Row {
    fn hash(&self) -> u32 {
        hash_of(position_of(&self.0))
    }
}

/// Returns the position of a job's outcome in a scan.
pub(super) fn position_of(id: &JobId) -> u64 {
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
pub(super) struct Rows(ShardedTable<Row>);

impl Rows {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    #[inline]
    pub(super) fn get(&self, id: &JobId) -> Option<&Outcome> {
        if self.len() == 0 {
            return None;
        }
        self.0.find(hash_of(position_of(id)), |row| row.0 == *id).map(|row| &row.1)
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

    /// Adds a row. The ID must not have one yet.
    pub(super) fn insert(&mut self, id: JobId, outcome: Outcome) {
        self.0.insert(Row(id, outcome));
    }

    pub(super) fn remove(&mut self, id: &JobId) -> Option<Outcome> {
        self.0.remove(hash_of(position_of(id)), |row| row.0 == *id).map(|row| row.1)
    }

    /// Iterates over all outcomes in no particular order.
    pub(super) fn values(&self) -> impl Iterator<Item = &Outcome> {
        self.0.iter().map(|row| &row.1)
    }

    /// Iterates over the rows from scan position `place` on, ordered by position and ID.
    pub(super) fn from(&self, place: u64) -> impl Iterator<Item = (u64, JobId, &Outcome)> {
        let mut next = Some(place);
        let shards = iter::from_fn(move || {
            let from = next?;
            let (depth, rows) = self.0.shard_with(hash_of(from))?;
            // The shard has all positions that share their highest `depth` bits with `from`. The next shard
            // begins after them.
            next = (from | u64::MAX >> depth).checked_add(1);
            let mut rows: Vec<_> =
                rows.map(|row| (position_of(&row.0), row)).filter(|(place, _)| *place >= from).collect();
            rows.sort_unstable_by_key(|(place, row)| (*place, &row.0));
            Some(rows)
        });
        shards.flatten().map(|(place, row)| (place, row.0, &row.1))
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
