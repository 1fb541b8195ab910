//! An ordered set of entries of one job group.
//!
//! Most groups are short, and gain entries at the back and lose them at the front, which a ring buffer does without
//! searching. Long groups use a B-tree, so that no operation moves more than a few kilobytes.

use std::collections::{BTreeSet, VecDeque};

use crate::engine::runtime::JobIndex;
use crate::engine::store::heap::tree_entry_bytes;

/// The maximum number of entries in a ring buffer.
const MAX_RING_LEN: usize = if cfg!(test) { 4 } else { 512 };

/// What each entry counts against the memory limit.
pub(crate) const ENTRY_BYTES: usize = tree_entry_bytes::<Position>();

/// An entry's sequence number, a tie-breaker for equal sequence numbers, and its job.
pub(crate) type Position = (u64, u64, JobIndex);

#[derive(Debug)]
pub(crate) enum EntrySet {
    One(Position),
    Few(VecDeque<Position>),
    Many(BTreeSet<Position>),
}

impl EntrySet {
    pub(crate) fn first(&self) -> Option<Position> {
        match self {
            EntrySet::One(only) => Some(*only),
            EntrySet::Few(ring) => ring.front().copied(),
            EntrySet::Many(tree) => tree.first().copied(),
        }
    }

    /// Adds an entry that is not in the set. Returns whether it sorts last.
    pub(crate) fn insert(&mut self, new: Position) -> bool {
        match self {
            EntrySet::One(only) => {
                let only = *only;
                *self = EntrySet::Few([only.min(new), only.max(new)].into());
                only < new
            }
            EntrySet::Few(ring) if ring.len() == MAX_RING_LEN => {
                *self = EntrySet::Many(ring.iter().copied().collect());
                self.insert(new)
            }
            EntrySet::Few(ring) => {
                let is_last = ring.back().is_none_or(|last| *last < new);
                match is_last {
                    true => ring.push_back(new),
                    false => ring.insert(ring.partition_point(|other| *other < new), new),
                }
                is_last
            }
            EntrySet::Many(tree) => {
                tree.insert(new);
                tree.last() == Some(&new)
            }
        }
    }

    /// Removes an entry that is in the set.
    pub(crate) fn remove(&mut self, old: Position) {
        match self {
            EntrySet::One(only) => {
                assert_eq!(*only, old, "only entries are removed");
                *self = EntrySet::Few(VecDeque::new());
            }
            EntrySet::Few(ring) => {
                if ring.pop_front_if(|first| *first == old).is_none() {
                    ring.remove(ring.binary_search(&old).expect("only entries are removed"));
                }
                if ring.len() < ring.capacity() / 4 {
                    ring.shrink_to(2 * ring.len());
                }
            }
            EntrySet::Many(tree) => {
                assert!(tree.remove(&old), "only entries are removed");
                if tree.len() <= MAX_RING_LEN / 4 {
                    *self = EntrySet::Few(tree.iter().copied().collect());
                }
            }
        }
    }

    pub(crate) fn iter(&self) -> Entries<'_> {
        match self {
            EntrySet::One(only) => Entries::One(Some(only)),
            EntrySet::Few(ring) => Entries::Few(ring.iter()),
            EntrySet::Many(tree) => Entries::Many(tree.iter()),
        }
    }
}

/// An iterator over the entries of a set, in order.
pub(crate) enum Entries<'a> {
    One(Option<&'a Position>),
    Few(std::collections::vec_deque::Iter<'a, Position>),
    Many(std::collections::btree_set::Iter<'a, Position>),
}

impl Iterator for Entries<'_> {
    type Item = Position;

    #[inline]
    fn next(&mut self) -> Option<Position> {
        match self {
            Entries::One(only) => only.take().copied(),
            Entries::Few(ring) => ring.next().copied(),
            Entries::Many(tree) => tree.next().copied(),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_entry_set_behaves_like_a_btree_set(first in 0..9u64, places in prop::collection::vec(0..9u64, 1..80)) {
            let at = |place| (place, 0, JobIndex(0));
            let (mut set, mut model) = (EntrySet::One(at(first)), BTreeSet::from([at(first)]));
            for position in places.into_iter().map(at) {
                if model.remove(&position) {
                    set.remove(position);
                } else {
                    model.insert(position);
                    prop_assert_eq!(set.insert(position), model.last() == Some(&position));
                }
                prop_assert_eq!(set.first(), model.first().copied());
                prop_assert!(set.iter().eq(model.iter().copied()));
            }
        }
    }
}
