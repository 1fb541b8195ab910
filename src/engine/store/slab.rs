//! The slab allocator for job records and outcomes: pages of 1,024 slots, in which a record never moves.
//!
//! A new record takes the lowest free slot of the lowest page that has one, so that higher pages can become empty. An
//! empty page is freed wherever it lies, and its number is reused when all other pages are full. One empty page is
//! kept, so that repeatedly adding and removing one record does not allocate a page each time.

/// Slots of a page: 80 KiB of job records.
const PAGE_SLOTS: usize = 1024;
const PAGE_BITS: u32 = PAGE_SLOTS.ilog2();
/// The length of a page's bitmap, in 64-bit words.
const WORDS: usize = PAGE_SLOTS / 64;
/// One page less than slot numbers allow, because other structures use the highest slot number for "none".
const MAX_PAGES: usize = (1 << (u32::BITS - PAGE_BITS)) - 1;

/// The limit on unallocated pages before a newly allocated one. Jobs from an earlier run are usually loaded in slot
/// order.
const MAX_PAGE_GAP: usize = 64;

type Slots<T> = [Option<T>; PAGE_SLOTS];

#[derive(Debug)]
pub(super) struct Slab<T> {
    /// `None` stands for a page that is not allocated.
    pages: Vec<Option<Box<Slots<T>>>>,
    /// Kept separate from `pages`, which every access to a record reads.
    usage: Vec<PageUse>,
    /// Allocated pages that have a free slot.
    with_free_slot: PageSet,
    /// Pages that are not allocated.
    absent: PageSet,
    /// The one allocated page that is empty, if any.
    spare: Option<usize>,
    /// The number of slots in the allocated pages.
    capacity: usize,
    len: usize,
}

/// The first slot of the page after the one of `slot`.
pub(super) fn next_page(slot: u32) -> u64 {
    (u64::from(slot) | (PAGE_SLOTS as u64 - 1)) + 1
}

impl<T> Default for Slab<T> {
    fn default() -> Slab<T> {
        Slab {
            pages: Vec::new(),
            usage: Vec::new(),
            with_free_slot: PageSet::default(),
            absent: PageSet::default(),
            spare: None,
            capacity: 0,
            len: 0,
        }
    }
}

impl<T> Slab<T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub(super) fn free_slot_bytes(&self) -> usize {
        self.capacity.wrapping_sub(self.len).wrapping_mul(size_of::<T>())
    }

    pub(super) fn slot_count(&self) -> usize {
        self.pages.len() * PAGE_SLOTS
    }

    pub(super) fn get(&self, slot: u32) -> Option<&T> {
        self.slot(slot)?.as_ref()
    }

    pub(super) fn get_mut(&mut self, slot: u32) -> Option<&mut T> {
        let page = self.pages.get_mut((slot >> PAGE_BITS) as usize)?.as_mut()?;
        page[slot as usize % PAGE_SLOTS].as_mut()
    }

    /// The slot, if its page exists.
    pub(super) fn slot(&self, slot: u32) -> Option<&Option<T>> {
        let page = self.pages.get((slot >> PAGE_BITS) as usize)?.as_ref()?;
        Some(&page[slot as usize % PAGE_SLOTS])
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, &T)> {
        let pages = self.pages.iter().zip(0u32..);
        let pages = pages.filter_map(|(page, number)| Some((page.as_ref()?, number << PAGE_BITS)));
        let records = pages.flat_map(|(page, first)| {
            page.iter().zip(first..).filter_map(|(slot, number)| Some((number, slot.as_ref()?)))
        });
        // Stopping at the last record spares the empty slots behind it.
        records.take(self.len)
    }

    /// Puts a record into a free slot.
    pub(super) fn insert(&mut self, record: T) -> u32 {
        let slot = self.take();
        self.fill(slot, record);
        slot
    }

    /// Reserves a free slot. [`Slab::fill`] must be called next.
    pub(super) fn take(&mut self) -> u32 {
        let page = self.with_free_slot.first().unwrap_or_else(|| self.add_page());
        (page << PAGE_BITS | self.usage[page].take()) as u32
    }

    /// Puts a record into a slot that was taken for it.
    pub(super) fn fill(&mut self, slot: u32, record: T) {
        self.put((slot >> PAGE_BITS) as usize, slot as usize % PAGE_SLOTS, record);
    }

    /// Whether the slot is free, and its page either is in range or can be added without leaving a large gap.
    pub(super) fn can_insert_at(&self, slot: u32) -> bool {
        let (page, offset) = ((slot >> PAGE_BITS) as usize, slot as usize % PAGE_SLOTS);
        match self.usage.get(page) {
            Some(usage) => usage.is_free(offset),
            None => page < MAX_PAGES && page - self.pages.len() < MAX_PAGE_GAP,
        }
    }

    /// Puts a record into `slot`, for which [`Slab::can_insert_at`] must be true.
    pub(super) fn insert_at(&mut self, slot: u32, record: T) {
        let (page, offset) = ((slot >> PAGE_BITS) as usize, slot as usize % PAGE_SLOTS);
        while self.pages.len() <= page {
            self.absent.insert(self.pages.len());
            self.pages.push(None);
            self.usage.push(PageUse::EMPTY);
        }
        if self.pages[page].is_none() {
            self.make_page(page);
        }
        self.usage[page].take_at(offset);
        self.put(page, offset, record);
    }

    /// Stores a record in a slot that `usage` already marks as taken. `slot` counts from the start of the page.
    fn put(&mut self, page: usize, slot: usize, record: T) {
        if usize::from(self.usage[page].used) == PAGE_SLOTS {
            self.with_free_slot.remove(page);
        }
        if self.spare == Some(page) {
            self.spare = None;
        }
        self.len += 1;
        let slots = self.pages[page].as_mut().expect("a page with room exists");
        slots[slot] = Some(record);
    }

    pub(super) fn remove(&mut self, slot: u32) -> T {
        let (page, offset) = ((slot >> PAGE_BITS) as usize, slot as usize % PAGE_SLOTS);
        let slots = self.pages[page].as_mut().expect("the page of a record exists");
        let record = slots[offset].take().expect("the slot of a record is not empty");
        self.len -= 1;
        self.usage[page].free_slot(offset);
        match usize::from(self.usage[page].used) {
            0 => self.on_page_emptied(page),
            used if used == PAGE_SLOTS - 1 => self.with_free_slot.insert(page),
            _ => {}
        }
        record
    }

    /// Allocates the lowest page that is not allocated, and returns its number.
    fn add_page(&mut self) -> usize {
        let page = self.absent.first().unwrap_or_else(|| {
            assert!(self.pages.len() < MAX_PAGES, "no slot number is left for another record");
            self.pages.push(None);
            self.usage.push(PageUse::EMPTY);
            self.pages.len() - 1
        });
        self.make_page(page);
        page
    }

    fn make_page(&mut self, page: usize) {
        let slots: Box<[Option<T>]> = (0..PAGE_SLOTS).map(|_| None).collect();
        self.pages[page] = Some(slots.try_into().ok().expect("as many as a page has"));
        self.capacity += PAGE_SLOTS;
        self.absent.remove(page);
        self.with_free_slot.insert(page);
    }

    /// Keeps the page as the spare. Of two empty pages, frees the higher one, because the lower one is filled first.
    fn on_page_emptied(&mut self, page: usize) {
        let Some(other) = self.spare else {
            self.spare = Some(page);
            return;
        };
        self.spare = Some(page.min(other));
        let page = page.max(other);
        self.pages[page] = None;
        self.capacity -= PAGE_SLOTS;
        self.with_free_slot.remove(page);
        self.absent.insert(page);
        while let Some(None) = self.pages.last() {
            self.pages.pop();
            self.usage.pop();
            self.absent.remove(self.pages.len());
        }
    }

    #[cfg(test)]
    pub(super) fn heap_bytes(&self) -> usize {
        let pages = self.pages.iter().flatten().count();
        pages * size_of::<Slots<T>>()
            + self.pages.capacity() * size_of::<Option<Box<Slots<T>>>>()
            + self.usage.capacity() * size_of::<PageUse>()
            + self.with_free_slot.heap_bytes()
            + self.absent.heap_bytes()
    }

    pub(super) fn audit(&self) -> Result<(), String> {
        let mut len = 0;
        for (page, slots) in self.pages.iter().enumerate() {
            let used = |slot: &usize| slots.as_ref().is_some_and(|slots| slots[*slot].is_some());
            let count = (0..PAGE_SLOTS).filter(used).count();
            let usage = &self.usage[page];
            len += count;
            if usize::from(usage.used) != count || (0..PAGE_SLOTS).any(|s| usage.is_free(s) == used(&s)) {
                return Err(format!("page {page}: the notes about its {count} records are wrong"));
            }
            let (exists, has_room) = (slots.is_some(), slots.is_some() && count < PAGE_SLOTS);
            if self.with_free_slot.contains(page) != has_room || self.absent.contains(page) == exists {
                return Err(format!("page {page}: wrong in a set of pages; it has {count} records"));
            }
            if exists && (count == 0) != (self.spare == Some(page)) {
                return Err(format!("page {page}: {count} records, but the spare page is {:?}", self.spare));
            }
        }
        let beyond = self.pages.len();
        if self.with_free_slot.any_from(beyond) || self.absent.any_from(beyond) || self.spare >= Some(beyond)
        {
            return Err(format!("a page from {beyond} on is remembered, but is not there"));
        }
        if len != self.len || self.capacity != self.pages.iter().flatten().count() * PAGE_SLOTS {
            return Err(format!("{len} records, {} counted", self.len));
        }
        Ok(())
    }
}

/// Which slots of a page are free.
#[derive(Debug)]
struct PageUse {
    /// A bitmap in which the bits of the free slots are set.
    free: [u64; WORDS],
    /// Which words of `free` are not zero.
    words: u16,
    used: u16,
}

const _: () = assert!(WORDS == 16, "one bit of `words` for each");

impl PageUse {
    const EMPTY: PageUse = PageUse { free: [u64::MAX; WORDS], words: u16::MAX, used: 0 };

    /// Takes the lowest free slot; there must be one.
    fn take(&mut self) -> usize {
        let word = self.words.trailing_zeros() as usize;
        let bit = self.free[word].trailing_zeros() as usize;
        // Clears the lowest set bit.
        self.free[word] &= self.free[word] - 1;
        if self.free[word] == 0 {
            self.words &= self.words - 1;
        }
        self.used += 1;
        word * 64 + bit
    }

    /// Takes this slot, which must be free.
    fn take_at(&mut self, slot: usize) {
        assert!(self.is_free(slot));
        self.free[slot / 64] &= !(1 << (slot % 64));
        if self.free[slot / 64] == 0 {
            self.words &= !(1 << (slot / 64));
        }
        self.used += 1;
    }

    fn free_slot(&mut self, slot: usize) {
        self.free[slot / 64] |= 1 << (slot % 64);
        self.words |= 1 << (slot / 64);
        self.used -= 1;
    }

    fn is_free(&self, slot: usize) -> bool {
        self.free[slot / 64] & 1 << (slot % 64) != 0 && self.words & 1 << (slot / 64) != 0
    }
}

/// A set of page numbers that finds its minimum quickly. It is a two-level bitmap: `groups` has a bit for each nonzero
/// word of `words`, so one word covers 4 million slots.
#[derive(Debug, Default)]
struct PageSet {
    words: Vec<u64>,
    groups: Vec<u64>,
}

impl PageSet {
    fn first(&self) -> Option<usize> {
        let group = self.groups.iter().position(|group| *group != 0)?;
        let word = group * 64 + self.groups[group].trailing_zeros() as usize;
        Some(word * 64 + self.words[word].trailing_zeros() as usize)
    }

    fn insert(&mut self, page: usize) {
        let word = page / 64;
        if word >= self.words.len() {
            self.words.resize(word + 1, 0);
            self.groups.resize(word / 64 + 1, 0);
        }
        self.words[word] |= 1 << (page % 64);
        self.groups[word / 64] |= 1 << (word % 64);
    }

    fn remove(&mut self, page: usize) {
        let word = page / 64;
        let Some(bits) = self.words.get_mut(word) else { return };
        *bits &= !(1 << (page % 64));
        if *bits == 0 {
            self.groups[word / 64] &= !(1 << (word % 64));
        }
    }

    fn contains(&self, page: usize) -> bool {
        self.words.get(page / 64).is_some_and(|word| word & 1 << (page % 64) != 0)
    }

    fn any_from(&self, page: usize) -> bool {
        (page..self.words.len() * 64).any(|page| self.contains(page))
    }

    #[cfg(test)]
    fn heap_bytes(&self) -> usize {
        (self.words.capacity() + self.groups.capacity()) * size_of::<u64>()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    use super::*;
    use crate::engine::store::job::{Job, tests::sample};

    fn filled(len: u32) -> Slab<Job> {
        let mut slab = Slab::default();
        for n in 0..len {
            assert_eq!(slab.insert(sample(n, 1)), n, "the lowest slot is used first");
        }
        slab
    }

    #[test]
    fn all_but_one_empty_page_are_given_back_while_the_oldest_jobs_leave() {
        let mut slab = filled(10 * 1024);
        let full = slab.heap_bytes();
        for slot in 0..9 * 1024 {
            slab.remove(slot);
        }
        slab.audit().unwrap();
        assert!(slab.heap_bytes() < full / 4, "two pages of ten are left");
        assert_eq!(slab.slot_count(), 10 * 1024, "the last page has kept its place");
        for slot in 9 * 1024..10 * 1024 {
            slab.remove(slot);
        }
        slab.audit().unwrap();
        assert_eq!((slab.len(), slab.slot_count()), (0, 1024));
    }

    #[test]
    fn a_given_back_page_is_used_again_once_the_others_are_full() {
        let mut slab = filled(3 * 1024);
        for slot in (0..2 * 1024).rev() {
            slab.remove(slot);
        }
        let taken: BTreeSet<u32> = (0..2 * 1024).map(|n| slab.insert(sample(n, 1))).collect();
        assert_eq!(taken, (0..2 * 1024).collect());
        assert_eq!(slab.insert(sample(0, 1)), 3 * 1024, "then a new page");
        slab.audit().unwrap();
    }

    #[test]
    fn an_emptied_page_is_kept_as_a_spare() {
        let mut slab = filled(2 * 1024);
        let before = slab.insert(sample(0, 1));
        slab.remove(before);
        assert_eq!(slab.spare, Some(2), "kept for the next job");
        assert_eq!(slab.insert(sample(0, 1)), before);
        assert_eq!(slab.spare, None);
    }

    #[test]
    fn distant_and_occupied_slots_cannot_be_requested() {
        let mut slab = Slab::default();
        let far = (MAX_PAGE_GAP * PAGE_SLOTS) as u32;
        assert!(slab.can_insert_at(far - 1) && !slab.can_insert_at(far) && !slab.can_insert_at(u32::MAX));
        slab.insert_at(far - 1, sample(1, 1));
        slab.audit().unwrap();
        assert!(!slab.can_insert_at(far - 1) && slab.can_insert_at(far) && slab.can_insert_at(0));
        assert_eq!((slab.len(), slab.insert(sample(2, 1))), (1, far - 1024), "a page that is there has room");
        slab.remove(far - 1);
        slab.remove(far - 1024);
        slab.audit().unwrap();
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(testkit::budget::tries(256)))]
        #[test]
        fn jobs_are_put_into_the_slots_that_are_asked_for(slots in prop::collection::vec(0..5000u32, 1..300)) {
            let (mut slab, mut model) = (Slab::default(), BTreeSet::new());
            for (n, slot) in slots.into_iter().enumerate() {
                prop_assert_eq!(slab.can_insert_at(slot), !model.contains(&slot));
                if model.remove(&slot) {
                    slab.remove(slot);
                } else if n % 3 == 0 {
                    prop_assert!(model.insert(slab.insert(sample(0, 1))));
                } else {
                    slab.insert_at(slot, sample(0, 1));
                    model.insert(slot);
                }
                slab.audit().map_err(TestCaseError::fail)?;
            }
            prop_assert!(slab.iter().map(|(slot, _)| slot).eq(model));
        }

        #[test]
        fn the_page_set_behaves_like_a_btree_set(ops in prop::collection::vec((any::<bool>(), 0usize..9000), 1..200)) {
            let (mut set, mut model) = (PageSet::default(), BTreeSet::new());
            for (add, page) in ops {
                if add { set.insert(page); model.insert(page); } else { set.remove(page); model.remove(&page); }
                prop_assert_eq!(set.first(), model.first().copied());
                prop_assert_eq!(set.contains(page), model.contains(&page));
            }
        }
    }
}
