//! The chunks that make up a queue's ring of jobs (`lanes.rs`). There is always at least one, and most queues have no
//! more. The first is stored inline in the queue's record, which saves an allocation and a cache miss.

use std::collections::VecDeque;
use std::iter;
use std::ops::{Index, IndexMut};

/// A run of queued jobs, oldest first.
#[derive(Default)]
pub(super) struct Chunk {
    /// The jobs' slot numbers, with holes where jobs have left.
    pub(super) places: Vec<u32>,
    /// How many of the places hold jobs.
    pub(super) jobs: u32,
}

/// A non-empty double-ended queue of chunks.
#[derive(Default)]
pub(super) struct Chunks {
    first: Chunk,
    /// All chunks but the first. `None` if there has been no other since the ring was last empty.
    #[allow(clippy::box_collection, reason = "8 bytes instead of 32 in the record of every queue")]
    others: Option<Box<VecDeque<Chunk>>>,
}

impl Chunks {
    pub(super) fn len(&self) -> usize {
        1 + self.others.as_ref().map_or(0, |others| others.len())
    }

    /// The newest chunk.
    pub(super) fn last(&self) -> &Chunk {
        self.others.as_ref().and_then(|others| others.back()).unwrap_or(&self.first)
    }

    /// The newest chunk.
    pub(super) fn last_mut(&mut self) -> &mut Chunk {
        self.others.as_mut().and_then(|others| others.back_mut()).unwrap_or(&mut self.first)
    }

    /// Appends a chunk.
    pub(super) fn push(&mut self, chunk: Chunk) {
        self.others.get_or_insert_default().push_back(chunk);
    }

    /// Removes the oldest chunk. Panics if it is the only one.
    pub(super) fn pop_first(&mut self) {
        let second = self.others.as_mut().and_then(|others| others.pop_front());
        self.first = second.expect("a ring keeps one chunk");
    }

    /// Removes the newest chunk. Panics if it is the only one.
    pub(super) fn pop_last(&mut self) {
        let last = self.others.as_mut().and_then(|others| others.pop_back());
        assert!(last.is_some(), "a ring keeps one chunk");
    }

    /// Removes all chunks but the oldest.
    pub(super) fn keep_first(&mut self) {
        self.others = None;
    }

    /// Iterates over all chunks, oldest first.
    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &Chunk> {
        iter::once(&self.first).chain(self.others.iter().flat_map(|others| others.iter()))
    }

    /// The heap bytes of the chunk list, excluding the chunks' contents.
    #[cfg(test)]
    pub(super) fn heap_bytes(&self) -> usize {
        let bytes =
            |others: &VecDeque<Chunk>| size_of::<VecDeque<Chunk>>() + others.capacity() * size_of::<Chunk>();
        self.others.as_ref().map_or(0, |others| bytes(others))
    }
}

impl Index<usize> for Chunks {
    type Output = Chunk;

    fn index(&self, at: usize) -> &Chunk {
        match at {
            0 => &self.first,
            _ => &self.others.as_ref().expect("there are as many chunks")[at - 1],
        }
    }
}

impl IndexMut<usize> for Chunks {
    fn index_mut(&mut self, at: usize) -> &mut Chunk {
        match at {
            0 => &mut self.first,
            _ => &mut self.others.as_mut().expect("there are as many chunks")[at - 1],
        }
    }
}
