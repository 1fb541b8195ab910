//! The budgets by name. Each limited queue has one, so the table grows without a long rehash.

use std::hash::BuildHasher as _;

use foldhash::fast::FixedState;

use super::Budget;
use crate::engine::store::sharded::{Hashed, ShardedTable};

#[derive(Debug)]
struct Entry {
    hash: u32,
    name: Box<[u8]>,
    budget: Budget,
}

impl Hashed for Entry {
    fn hash(&self) -> u32 {
        self.hash
    }
}

#[derive(Debug)]
pub(super) struct Table {
    pub(super) hasher: FixedState,
    entries: ShardedTable<Entry>,
}

impl Table {
    pub(super) fn new(hasher: FixedState) -> Table {
        Table { hasher, entries: ShardedTable::default() }
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<&Budget> {
        self.entries.find(self.hash_of(name), |entry| *entry.name == *name).map(|entry| &entry.budget)
    }

    pub(super) fn get_mut(&mut self, name: &[u8]) -> Option<&mut Budget> {
        let hash = self.hash_of(name);
        self.entries.find_mut(hash, |entry| *entry.name == *name).map(|entry| &mut entry.budget)
    }

    pub(super) fn get_or_insert_with(&mut self, name: &[u8], create: impl FnOnce() -> Budget) -> &mut Budget {
        if self.get(name).is_none() {
            let hash = self.hash_of(name);
            self.entries.insert(Entry { hash, name: name.into(), budget: create() });
        }
        self.get_mut(name).expect("it was found or inserted above")
    }

    pub(super) fn remove(&mut self, name: &[u8]) -> Option<Budget> {
        let hash = self.hash_of(name);
        self.entries.remove(hash, |entry| *entry.name == *name).map(|entry| entry.budget)
    }

    fn hash_of(&self, name: &[u8]) -> u32 {
        self.hasher.hash_one(name) as u32
    }
}
