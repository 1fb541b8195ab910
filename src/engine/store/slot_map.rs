//! A sparse map from job slots (indexes in the job table) to values.
//!
//! A page is allocated with its first value and freed with its last, so the map grows without moving any value, and a
//! lookup needs no hash.

use super::heap::block_bytes;
use crate::engine::runtime::JobIndex;

/// Small pages waste little when few jobs have a value.
const PAGE_SLOTS: usize = 64;

#[derive(Debug)]
struct Page<T> {
    values: [Option<T>; PAGE_SLOTS],
    used: u32,
}

#[derive(Debug)]
pub(crate) struct SlotMap<T> {
    pages: Vec<Option<Box<Page<T>>>>,
    /// A spare empty page, so that repeatedly adding and removing one job does not allocate.
    spare: Option<Box<Page<T>>>,
    pages_in_use: usize,
}

impl<T> Default for SlotMap<T> {
    fn default() -> SlotMap<T> {
        SlotMap { pages: Vec::new(), spare: None, pages_in_use: 0 }
    }
}

impl<T> SlotMap<T> {
    #[inline]
    pub(crate) fn get(&self, JobIndex(slot): JobIndex) -> Option<&T> {
        self.pages.get(slot as usize / PAGE_SLOTS)?.as_ref()?.values[slot as usize % PAGE_SLOTS].as_ref()
    }

    pub(crate) fn get_mut(&mut self, JobIndex(slot): JobIndex) -> Option<&mut T> {
        self.pages.get_mut(slot as usize / PAGE_SLOTS)?.as_mut()?.values[slot as usize % PAGE_SLOTS].as_mut()
    }

    /// Sets a job's value, and returns the previous one.
    pub(crate) fn insert(&mut self, JobIndex(slot): JobIndex, value: T) -> Option<T> {
        let number = slot as usize / PAGE_SLOTS;
        if self.pages.len() <= number {
            self.pages.resize_with(number + 1, || None);
        }
        let page = self.pages[number].get_or_insert_with(|| {
            self.pages_in_use += 1;
            self.spare.take().unwrap_or_else(empty_page)
        });
        let old = page.values[slot as usize % PAGE_SLOTS].replace(value);
        page.used += u32::from(old.is_none());
        old
    }

    pub(crate) fn remove(&mut self, JobIndex(slot): JobIndex) -> Option<T> {
        let place = self.pages.get_mut(slot as usize / PAGE_SLOTS)?;
        let page = place.as_mut()?;
        let value = page.values[slot as usize % PAGE_SLOTS].take()?;
        page.used -= 1;
        if page.used == 0 {
            self.spare = place.take();
            self.pages_in_use -= 1;
        }
        Some(value)
    }

    /// All values, in the order of their slots.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (JobIndex, &T)> {
        let pages = self.pages.iter().zip((0u32..).step_by(PAGE_SLOTS));
        let slots = pages.filter_map(|(page, first)| Some(page.as_ref()?.values.iter().zip(first..)));
        slots.flatten().filter_map(|(value, slot)| Some((JobIndex(slot), value.as_ref()?)))
    }

    /// Bytes of the pages, without what the values own.
    pub(crate) fn bytes(&self) -> usize {
        self.pages_in_use * (block_bytes(size_of::<Page<T>>()) + size_of::<usize>())
    }
}

#[cold]
fn empty_page<T>() -> Box<Page<T>> {
    Box::new(Page { values: [const { None }; PAGE_SLOTS], used: 0 })
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_slot_map_behaves_like_a_map_and_frees_empty_pages(
            ops in prop::collection::vec((any::<bool>(), 0..6u32, 0..3u32), 1..100),
        ) {
            let (mut map, mut model) = (SlotMap::default(), BTreeMap::new());
            for (value, (inserts, page, offset)) in ops.into_iter().enumerate() {
                let slot = page * 63 + offset;
                if inserts {
                    prop_assert_eq!(map.insert(JobIndex(slot), value), model.insert(slot, value));
                } else {
                    prop_assert_eq!(map.remove(JobIndex(slot)), model.remove(&slot));
                }
                prop_assert_eq!(map.get(JobIndex(slot)), model.get(&slot));
                prop_assert!(map.iter().map(|(job, value)| (job.0, *value)).eq(model.clone()));
                let pages: BTreeSet<usize> = model.keys().map(|slot| *slot as usize / PAGE_SLOTS).collect();
                prop_assert_eq!((map.pages_in_use, map.pages.iter().flatten().count()), (pages.len(), pages.len()));
            }
        }
    }
}
