//! The policy map's tombstones ordered by age, so that dropping the oldest does not visit all rows.

use std::collections::BTreeSet;

use super::Name;
use crate::types::{HybridClock, PolicyRow, Stamp};

/// How many tombstones one round of garbage collection drops, as long as collection keeps up with the deletions.
const PER_ROUND: usize = 1024;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Tombstone {
    clock: HybridClock,
    digest: u64,
    pub(super) name: Name,
    pub(super) field: Name,
}

impl Tombstone {
    /// A tombstone for the name and field of a row.
    pub(super) fn of(row: &PolicyRow, stamp: Stamp, digest: u64) -> Tombstone {
        Tombstone { clock: stamp.clock, digest, name: row.queue.clone(), field: row.field.clone() }
    }
}

#[derive(Debug, Default)]
pub(super) struct Tombstones(BTreeSet<Tombstone>);

impl Tombstones {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn insert(&mut self, tombstone: Tombstone) {
        self.0.insert(tombstone);
    }

    pub(super) fn remove(&mut self, tombstone: &Tombstone) {
        self.0.remove(tombstone);
    }

    /// Removes and returns the oldest tombstone, unless it is later than `until`.
    pub(super) fn pop_until(&mut self, until: HybridClock) -> Option<Tombstone> {
        if self.0.first()?.clock <= until { self.0.pop_first() } else { None }
    }

    /// Returns the time of the last tombstone that the next round drops. A round grows with `excess`, up to half of all
    /// tombstones.
    pub(super) fn end_of_round(&self, excess: usize) -> Option<HybridClock> {
        let last = (self.0.len().checked_sub(1)? / 2).min(PER_ROUND + excess / 8);
        self.0.iter().nth(last).map(|tombstone| tombstone.clock)
    }

    /// Returns the sum of the digests of the tombstones up to `until`.
    pub(super) fn digest(&self, until: HybridClock) -> u64 {
        let older = self.0.iter().take_while(|tombstone| tombstone.clock <= until);
        older.fold(0, |sum, tombstone| sum.wrapping_add(tombstone.digest))
    }
}
