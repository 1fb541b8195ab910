//! Interns the lists of extras (optional job fields) that many jobs have in common, such as a priority or the bound
//! queues of a topic. Each list is stored once, with a reference count.

use std::hash::BuildHasher as _;
use std::num::NonZeroU16;

use foldhash::fast::FixedState;
use hashbrown::HashTable;

use crate::engine::store::heap::{block_bytes, table_entry_bytes};
use crate::types::Extras;

/// The maximum number of interned lists, which bounds the time that the index takes to grow. Jobs with further lists
/// keep their own copies.
const MAX_LISTS: usize = if cfg!(test) { 4 } else { 4096 };

/// One more than the position of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ListId(NonZeroU16);

impl ListId {
    fn position(self) -> usize {
        usize::from(self.0.get()) - 1
    }
}

#[derive(Debug, Default)]
struct Row {
    extras: Extras<'static>,
    hash: u64,
    /// The reference count. A row with 0 is free.
    jobs: usize,
}

#[derive(Debug)]
pub(super) struct CommonLists {
    rows: Vec<Row>,
    free: Vec<ListId>,
    index: HashTable<ListId>,
    hasher: FixedState,
    bytes: usize,
}

impl CommonLists {
    pub(super) fn new(hasher: FixedState) -> CommonLists {
        CommonLists { rows: Vec::new(), free: Vec::new(), index: HashTable::new(), hasher, bytes: 0 }
    }

    #[inline]
    pub(super) fn get(&self, id: ListId) -> &Extras<'static> {
        &self.rows[id.position()].extras
    }

    /// Interns `extras` and adds a reference. Returns `extras` as the error if the list is new and the table is full.
    pub(super) fn retain(&mut self, extras: Extras<'static>) -> Result<ListId, Extras<'static>> {
        let hash = self.hasher.hash_one(extras.bytes());
        if let Some(&id) = self.index.find(hash, |id| self.rows[id.position()].extras == extras) {
            self.rows[id.position()].jobs += 1;
            return Ok(id);
        }
        if self.index.len() == MAX_LISTS {
            return Err(extras);
        }
        let id = self.free.pop().unwrap_or_else(|| {
            self.rows.push(Row::default());
            ListId(NonZeroU16::new(self.rows.len() as u16).expect("there are at most MOST_LISTS rows"))
        });
        self.bytes += row_bytes(&extras);
        self.rows[id.position()] = Row { extras, hash, jobs: 1 };
        self.index.insert_unique(hash, id, |id| self.rows[id.position()].hash);
        Ok(id)
    }

    /// Removes a reference, and frees the list if it was the last.
    pub(super) fn release(&mut self, id: ListId) {
        let row = &mut self.rows[id.position()];
        row.jobs -= 1;
        if row.jobs == 0 {
            self.bytes -= row_bytes(&std::mem::take(&mut row.extras));
            self.index.find_entry(row.hash, |other| *other == id).expect("a list in use is indexed").remove();
            self.free.push(id);
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Checks the reference counts against the lists that jobs use.
    pub(super) fn audit(&self, in_use: impl Iterator<Item = ListId>) -> Result<(), String> {
        let mut jobs = vec![0; self.rows.len()];
        in_use.for_each(|id| jobs[id.position()] += 1);
        let bytes: usize =
            self.rows.iter().filter(|row| row.jobs > 0).map(|row| row_bytes(&row.extras)).sum();
        if bytes != self.bytes || !self.rows.iter().map(|row| row.jobs).eq(jobs) {
            return Err("the common lists of extras are miscounted".into());
        }
        Ok(())
    }
}

fn row_bytes(extras: &Extras<'_>) -> usize {
    size_of::<Row>() + table_entry_bytes::<ListId>() + block_bytes(extras.bytes().len())
}
