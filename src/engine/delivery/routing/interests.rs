//! The queues and prefixes that other nodes watch here.
//!
//! A worker may name thousands of queues that this node has never seen. So the table keeps only a hash of each name, and creates no
//! queue. A collision causes at most a needless report.
//!
//! The entries expire by generations. The current one becomes the previous one after [`WATCH_LIFETIME`], and is dropped after
//! as long again.

use std::collections::BTreeMap;
use std::hash::BuildHasher as _;

use foldhash::quality::FixedState;

use crate::engine::api::request::Source;
use crate::engine::store::Store;
use crate::engine::store::queue::suppliers::WATCH_LIFETIME;
use crate::types::{NodeIndex, NodeSet, UnixMillis};

/// The memory of an entry. One generation may take a quarter of the transfer window.
const ENTRY_BYTES: u64 = 32;

#[derive(Debug, Default)]
struct Generation {
    by_hash: BTreeMap<u64, NodeSet>,
    /// The nodes whose names did not fit. They get the reports about all queues.
    watch_all: NodeSet,
}

#[derive(Debug, Default)]
pub(super) struct Interests {
    /// The current one first.
    generations: [Generation; 2],
    pub(super) expires_at: Option<UnixMillis>,
    /// Rises whenever the watchers of some queue may have changed.
    pub(super) version: u64,
}

impl Interests {
    /// Begins or renews a node's watch. A pattern is given by its prefix.
    pub(super) fn insert(&mut self, store: &mut Store, source: Source<&[u8]>, node: NodeIndex) {
        self.version += u64::from(!self.watchers_of(source).contains(node));
        let current = &mut self.generations[0];
        let has_room = (current.by_hash.len() as u64) < store.memory.transfer_window() / 4 / ENTRY_BYTES;
        match current.by_hash.get_mut(&hash_of(source)) {
            Some(nodes) => nodes.insert(node),
            None if has_room => _ = current.by_hash.insert(hash_of(source), NodeSet::only(node)),
            None => current.watch_all.insert(node),
        }
        store.agenda.work_by(*self.expires_at.get_or_insert(store.now + WATCH_LIFETIME));
    }

    pub(super) fn watchers_of(&self, source: Source<&[u8]>) -> NodeSet {
        let hash = hash_of(source);
        self.generations.iter().fold(NodeSet::EMPTY, |nodes, generation| {
            nodes
                .union(generation.watch_all)
                .union(generation.by_hash.get(&hash).copied().unwrap_or_default())
        })
    }

    /// Drops the previous generation if that is due.
    pub(super) fn expire(&mut self, now: UnixMillis) {
        if self.expires_at.is_some_and(|at| at <= now) {
            self.generations[1] = std::mem::take(&mut self.generations[0]);
            self.expires_at = (!self.generations[1].by_hash.is_empty()).then_some(now + WATCH_LIFETIME);
            self.version += 1;
        }
    }
}

fn hash_of(source: Source<&[u8]>) -> u64 {
    FixedState::with_seed(source.queue().is_some().into()).hash_one(source.text())
}
