//! Estimates the heap usage of data structures, for accounting against `maxmemory`.
//!
//! The estimates depend only on lengths and types, so they are deterministic. They model glibc's allocator and the
//! B-trees of the standard library. `tests/server/limits/resident_memory.rs` compares them with the resident size of a real server.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// The maximum number of entries in a B-tree node.
const NODE_ENTRIES: usize = 11;

/// Returns the size of a heap allocation of `len` bytes, including its header. An empty allocation costs nothing.
pub(crate) const fn block_bytes(len: usize) -> usize {
    match len {
        0 => 0,
        // glibc adds a header of 8 bytes, rounds up to 16, and allocates at least 32.
        1..=24 => 32,
        _ => (len + 8).next_multiple_of(16),
    }
}

/// Returns the cost of one entry in a large B-tree. Inserting in order leaves the nodes about half full.
pub(crate) const fn tree_entry_bytes<T>() -> usize {
    2 * size_of::<T>() + 4
}

/// Returns the cost of a B-tree with `len` entries. A tree that has had entries keeps its root node when it is empty.
pub(crate) const fn tree_bytes<T>(len: usize) -> usize {
    // The 12 bytes are the node's parent pointer, its index in the parent and its length.
    let root = block_bytes(NODE_ENTRIES * size_of::<T>() + 12);
    if len <= NODE_ENTRIES { root } else { root + len * tree_entry_bytes::<T>() }
}

/// Returns the cost of one entry in a hash table, which fills 44 to 87 % of its buckets.
pub(crate) const fn table_entry_bytes<T>() -> usize {
    2 * (size_of::<T>() + 1)
}

/// Counts each reference-counted block once, however many owners it has.
///
/// The block's own reference count cannot be used, because replies and messages also hold references. Addresses serve
/// only to identify blocks, so no behaviour depends on their values.
#[derive(Debug, Default)]
pub(crate) struct SharedBlocks {
    by_address: BTreeMap<usize, Block>,
    bytes: usize,
}

#[derive(Debug)]
struct Block {
    owners: usize,
    bytes: usize,
}

impl SharedBlocks {
    /// Adds an owner of `block`. The owner must keep the block alive until it calls [`SharedBlocks::release`].
    pub(crate) fn retain<T>(&mut self, block: &T, bytes: impl FnOnce() -> usize) {
        let entry = self.by_address.entry(std::ptr::from_ref(block).addr()).or_insert_with(|| {
            let bytes = bytes() + tree_entry_bytes::<(usize, Block)>();
            self.bytes += bytes;
            Block { owners: 0, bytes }
        });
        entry.owners += 1;
    }

    /// Removes an owner of `block`. The block stops counting when it has none left.
    pub(crate) fn release<T>(&mut self, block: &T) {
        let Entry::Occupied(mut entry) = self.by_address.entry(std::ptr::from_ref(block).addr()) else {
            unreachable!("a block is retained before it is released")
        };
        entry.get_mut().owners -= 1;
        if entry.get().owners == 0 {
            self.bytes -= entry.remove().bytes;
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}
