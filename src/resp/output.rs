//! The output buffer of a client connection. It holds encoded replies, and refers to large job bodies instead
//! of copying them.
//!
//! Invariants:
//! * `sent` is at most the length of the first block, or of `tail` if there are no blocks;
//! * no block is empty, and nothing is sent beyond a spilled body that has not been read from disk;
//! * nothing of `tail` has been sent while there are blocks.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::sync::Arc;

use crate::types::PendingBody;

/// The largest capacity that a drained buffer keeps for the next reply. Most replies are far smaller, and ten
/// thousand idle connections must not each hold their peak memory.
const IDLE_CAPACITY: usize = 64 * 1024;

/// How many sent bytes may accumulate at the start of `tail` before it is compacted. Otherwise a client that
/// never quite catches up would make `tail` grow without bound.
const COMPACT_THRESHOLD: usize = 16 * 1024;

/// The largest capacity that the drained list of blocks keeps.
const IDLE_BLOCKS: usize = 32;

/// Encoded replies that wait to be sent, in order.
#[derive(Debug, Default)]
pub struct Output {
    /// Closed blocks, oldest first; all of them precede `tail`.
    blocks: VecDeque<Block>,
    /// The total length of `blocks`, including the bytes that were sent.
    blocks_len: usize,
    /// Where new bytes go.
    tail: Vec<u8>,
    /// How much of the first block, or of the tail, has been sent.
    sent: usize,
}

#[derive(Debug)]
enum Block {
    Own(Vec<u8>),
    Shared(Arc<Vec<u8>>),
    /// A body that is read from disk. Its length is known in advance.
    Spilled(PendingBody),
}

impl Block {
    fn bytes(&self) -> Option<&[u8]> {
        match self {
            Block::Own(bytes) => Some(bytes),
            Block::Shared(bytes) => Some(bytes),
            Block::Spilled(body) => body.bytes(),
        }
    }

    fn len(&self) -> usize {
        match self {
            Block::Own(bytes) => bytes.len(),
            Block::Shared(bytes) => bytes.len(),
            Block::Spilled(body) => body.wanted(),
        }
    }
}

impl Output {
    /// Creates an empty buffer, without allocating.
    pub const fn new() -> Output {
        Output { blocks: VecDeque::new(), blocks_len: 0, tail: Vec::new(), sent: 0 }
    }

    /// Returns the buffer to append replies to. The caller must not change the bytes that are already in it.
    pub fn bytes_mut(&mut self) -> &mut Vec<u8> {
        &mut self.tail
    }

    /// Appends a shared block without copying it.
    pub fn push_shared(&mut self, block: Arc<Vec<u8>>) {
        if block.is_empty() {
            return;
        }
        self.close_tail();
        self.blocks_len += block.len();
        self.blocks.push_back(Block::Shared(block));
    }

    /// Appends a spilled body, which may not have been read yet. Later output waits until it has been read.
    pub(crate) fn push_spilled(&mut self, body: PendingBody) {
        self.close_tail();
        self.blocks_len += body.wanted();
        self.blocks.push_back(Block::Spilled(body));
    }

    /// Returns the first block if it is a spilled body, whether or not it has been read.
    pub(crate) fn next_spilled(&self) -> Option<&PendingBody> {
        if let Some(Block::Spilled(body)) = self.blocks.front() { Some(body) } else { None }
    }

    /// Returns the spilled bodies that could not be read.
    pub(crate) fn failed_bodies(&self) -> impl Iterator<Item = &PendingBody> {
        self.blocks.iter().filter_map(|block| match block {
            Block::Spilled(body) if body.failure().is_some() => Some(body),
            _ => None,
        })
    }

    /// Returns whether sending is blocked by a body that has not been read.
    pub(crate) fn awaits_read(&self) -> bool {
        self.next_spilled().is_some_and(|body| !body.is_complete())
    }

    /// Number of bytes still to be sent.
    pub fn len(&self) -> usize {
        self.blocks_len + self.tail.len() - self.sent
    }

    /// Memory held, in bytes; blocks shared with jobs count in full.
    pub fn heap_bytes(&self) -> usize {
        self.blocks_len + self.tail.capacity()
    }

    /// Whether everything has been sent.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Number of blocks still to be sent, the one being appended to included.
    pub fn blocks(&self) -> usize {
        self.blocks.len() + usize::from(!self.tail.is_empty())
    }

    /// Fills `into` with the next output to send and returns how many slices it used.
    pub fn slices<'a>(&'a self, into: &mut [IoSlice<'a>]) -> usize {
        // Stop at the first spilled body that has not been read, for which `bytes` is `None`.
        let blocks =
            self.blocks.iter().map(Block::bytes).chain([Some(&self.tail[..])]).map_while(|bytes| bytes);
        // Only the first block is partly sent. `take` leaves 0 to skip in the others.
        let mut skip = self.sent;
        let pending =
            blocks.map(|bytes| &bytes[std::mem::take(&mut skip)..]).filter(|bytes| !bytes.is_empty());
        let mut used = 0;
        for (slot, bytes) in into.iter_mut().zip(pending) {
            *slot = IoSlice::new(bytes);
            used += 1;
        }
        used
    }

    /// Returns all unsent bytes, unless large or spilled bodies are among them.
    pub(crate) fn as_slice(&self) -> Option<&[u8]> {
        self.blocks.is_empty().then(|| &self.tail[self.sent..])
    }

    /// Discards the first `len` bytes after they have been sent. `len` must not exceed [`Output::len`].
    pub fn consume(&mut self, len: usize) {
        assert!(len <= self.len(), "more bytes sent than there were");
        self.sent += len;
        while let Some(first) = self.blocks.front() {
            let first_len = first.len();
            if self.sent < first_len {
                return;
            }
            self.sent -= first_len;
            self.blocks_len -= first_len;
            if let Some(Block::Own(bytes)) = self.blocks.pop_front() {
                self.reuse(bytes);
            }
        }
        if self.sent == self.tail.len() {
            self.rewind();
        } else if self.sent >= COMPACT_THRESHOLD && self.sent >= self.tail.len() / 2 {
            self.tail.drain(..self.sent);
            self.sent = 0;
        }
    }

    /// Concatenates all unsent bytes. All spilled bodies must have been read.
    pub fn into_bytes(self) -> Vec<u8> {
        if self.blocks.is_empty() && self.sent == 0 {
            return self.tail;
        }
        let blocks = self
            .blocks
            .iter()
            .map(|block| block.bytes().expect("its bodies are read"))
            .chain([&self.tail[..]]);
        blocks.flatten().skip(self.sent).copied().collect()
    }

    /// Returns whether the last write may have ended in the middle of a reply.
    pub(crate) fn may_be_partly_sent(&self) -> bool {
        self.sent > 0 || !self.blocks.is_empty()
    }

    /// Replaces a range of the unsent bytes. Returns false, and changes nothing, unless the range lies after
    /// all large bodies.
    pub(crate) fn replace(&mut self, range: std::ops::Range<usize>, bytes: &[u8]) -> bool {
        // `range` counts from the first unsent byte. Its distance from the end locates it in `tail`.
        let from_end = self.len().saturating_sub(range.start);
        if from_end > self.tail.len() || range.len() > from_end {
            return false;
        }
        let start = self.tail.len() - from_end;
        drop(self.tail.splice(start..start + range.len(), bytes.iter().copied()));
        true
    }

    /// Discards all output, including unsent bytes.
    pub fn clear(&mut self) {
        *self = Output::new();
    }

    /// Frees the memory kept for the next reply, if there is nothing to send.
    pub fn shrink(&mut self) {
        if self.is_empty() {
            self.clear();
        }
    }

    /// Turns `tail` into a block, so that another block can follow it.
    fn close_tail(&mut self) {
        if self.tail.is_empty() {
            return;
        }
        self.blocks_len += self.tail.len();
        self.blocks.push_back(Block::Own(std::mem::take(&mut self.tail)));
    }

    /// Reuses the buffer of a sent block as `tail`, if `tail` has no allocation.
    fn reuse(&mut self, mut bytes: Vec<u8>) {
        if self.tail.capacity() == 0 && bytes.capacity() <= IDLE_CAPACITY {
            bytes.clear();
            self.tail = bytes;
        }
    }

    /// Resets the buffer after everything has been sent, and frees oversized allocations.
    fn rewind(&mut self) {
        self.sent = 0;
        self.tail.clear();
        if self.tail.capacity() > IDLE_CAPACITY {
            self.tail = Vec::new();
        }
        if self.blocks.capacity() > IDLE_BLOCKS {
            self.blocks = VecDeque::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn pending(output: &Output, slots: usize) -> Vec<u8> {
        let mut slices = vec![IoSlice::new(&[]); slots];
        let used = output.slices(&mut slices);
        slices[..used].iter().flat_map(|slice| slice.iter().copied()).collect()
    }

    #[test]
    fn shared_blocks_keep_their_place() {
        let mut output = Output::new();
        output.bytes_mut().extend_from_slice(b"one");
        let block = Arc::new(b"two".to_vec());
        output.push_shared(block.clone());
        output.bytes_mut().extend_from_slice(b"three");
        assert_eq!((output.len(), output.blocks()), (11, 3));
        assert_eq!(pending(&output, 8), b"onetwothree");
        assert_eq!(pending(&output, 2), b"onetwo");
        assert_eq!(Arc::strong_count(&block), 2, "not copied");
        output.consume(4);
        assert_eq!(pending(&output, 8), b"wothree");
        output.consume(7);
        assert_eq!((output.is_empty(), output.blocks(), Arc::strong_count(&block)), (true, 0, 1));
    }

    #[test]
    fn an_unread_body_blocks_later_output() {
        let at =
            crate::types::SpilledBody { segment: 1, offset: 16, len: 3, key: crate::types::SegmentKey::NONE };
        let body = PendingBody::whole(crate::types::JobId::from_bytes([0; 24]), at);
        let mut output = Output::new();
        output.bytes_mut().extend_from_slice(b"one");
        output.push_spilled(body.clone());
        output.bytes_mut().extend_from_slice(b"three");
        assert_eq!((output.len(), pending(&output, 8)), (11, b"one".to_vec()));
        output.consume(3);
        assert!(output.awaits_read() && pending(&output, 8).is_empty());
        body.complete(Ok(b"two".to_vec()));
        assert_eq!((output.awaits_read(), pending(&output, 8)), (false, b"twothree".to_vec()));
    }

    #[test]
    fn empty_shared_blocks_are_ignored() {
        let mut output = Output::new();
        output.push_shared(Arc::new(Vec::new()));
        assert_eq!((output.blocks(), output.is_empty()), (0, true));
    }

    #[test]
    fn drained_outputs_keep_small_buffers_only() {
        let mut output = Output::new();
        output.bytes_mut().resize(IDLE_CAPACITY + 1, 0);
        output.consume(IDLE_CAPACITY + 1);
        assert_eq!(output.tail.capacity(), 0);
        output.bytes_mut().extend_from_slice(b"small");
        output.consume(5);
        assert_ne!(output.tail.capacity(), 0, "kept for the next reply");
        output.shrink();
        assert_eq!(output.tail.capacity(), 0);
    }

    #[test]
    fn shrink_leaves_what_is_to_be_sent() {
        let mut output = Output::new();
        output.bytes_mut().extend_from_slice(b"x");
        output.shrink();
        assert_eq!(output.len(), 1);
        output.clear();
        assert!(output.is_empty());
    }

    #[test]
    fn buffer_of_a_sent_block_is_used_again() {
        let mut output = Output::new();
        output.bytes_mut().reserve(1000);
        output.bytes_mut().push(b'x');
        output.push_shared(Arc::new(vec![b'y']));
        output.consume(2);
        assert!(output.tail.capacity() >= 1000);
    }

    #[test]
    fn a_lagging_reader_does_not_grow_the_buffer() {
        let mut output = Output::new();
        output.bytes_mut().extend_from_slice(&[0; 100]);
        for _ in 0..10_000 {
            output.bytes_mut().extend_from_slice(&[0; 1000]);
            output.consume(1000);
        }
        assert_eq!(output.len(), 100);
        assert!(output.tail.capacity() < 4 * COMPACT_THRESHOLD, "{}", output.tail.capacity());
    }

    #[derive(Clone, Debug)]
    enum Op {
        Append(usize),
        Share(usize),
        Consume(usize),
        Clear,
        Shrink,
    }

    fn op() -> impl Strategy<Value = Op> {
        prop_oneof![
            4 => (0..40_000usize).prop_map(Op::Append),
            3 => (0..3000usize).prop_map(Op::Share),
            6 => (0..60_000usize).prop_map(Op::Consume),
            1 => Just(Op::Clear),
            1 => Just(Op::Shrink),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(testkit::budget::tries(128)))]
        #[test]
        fn output_is_a_queue_of_bytes(ops in prop::collection::vec(op(), 0..40)) {
            let (mut output, mut model) = (Output::new(), Vec::new());
            let mut next = 0u8;
            let mut fresh = |len: usize| -> Vec<u8> {
                (0..len).map(|_| { next = next.wrapping_mul(5).wrapping_add(17); next }).collect()
            };
            for op in ops {
                match op {
                    Op::Append(len) => {
                        let bytes = fresh(len);
                        output.bytes_mut().extend_from_slice(&bytes);
                        model.extend(bytes);
                    }
                    Op::Share(len) => {
                        let bytes = fresh(len);
                        output.push_shared(Arc::new(bytes.clone()));
                        model.extend(bytes);
                    }
                    Op::Consume(len) => {
                        let len = len.min(output.len());
                        output.consume(len);
                        model.drain(..len);
                    }
                    Op::Clear => {
                        output.clear();
                        model.clear();
                    }
                    Op::Shrink => output.shrink(),
                }
                prop_assert_eq!(output.len(), model.len());
                prop_assert_eq!(output.is_empty(), model.is_empty());
                prop_assert_eq!(output.blocks() == 0, model.is_empty());
                prop_assert!(pending(&output, 100) == model);
            }
        }
    }
}
