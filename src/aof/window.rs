//! The read buffer of the AOF reader: a sliding window over a file, filled at its end and consumed from its
//! start.

use std::io;

/// The usual size of a read. It is small enough that the bytes stay in the CPU cache until they are parsed.
const CHUNK: usize = 256 << 10;

/// The buffered bytes of a file.
#[derive(Debug, Default)]
pub(super) struct Window {
    bytes: Vec<u8>,
    /// `bytes[start..end]` is unread, and the space after `end` is free.
    start: usize,
    end: usize,
    /// The file offset of `bytes[start]`.
    offset: u64,
    ended: bool,
}

impl Window {
    /// Calls `read` with a non-empty buffer, and returns its result. 0 means the end of the file.
    pub(super) fn fill(&mut self, read: impl FnOnce(&mut [u8]) -> io::Result<usize>) -> io::Result<usize> {
        // Makes room by moving the unread bytes to the front, and grows the buffer only if that is not
        // enough.
        if self.start > 0 && self.bytes.len() - self.end < CHUNK {
            self.bytes.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
        if self.bytes.len() - self.end < CHUNK {
            // Doubles the buffer, so that a record of half a gibibyte is not copied over and over.
            let more = CHUNK.max(self.end);
            self.bytes.resize(self.end + more, 0);
        }
        let read = read(&mut self.bytes[self.end..])?;
        self.end += read;
        self.ended |= read == 0;
        Ok(read)
    }

    /// Returns the buffered bytes that have not been consumed.
    pub(super) fn rest(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }

    /// Returns whether the end of the file has been buffered.
    pub(super) fn ended(&self) -> bool {
        self.ended
    }

    /// Returns the file offset of the first unconsumed byte.
    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the file offset at which the buffered bytes end. Once the file has ended, that is its size.
    pub(super) fn end_offset(&self) -> u64 {
        self.offset + (self.end - self.start) as u64
    }

    /// Consumes and returns the next `len` bytes.
    pub(super) fn take(&mut self, len: usize) -> &[u8] {
        assert!(len <= self.end - self.start);
        let from = self.start;
        self.start += len;
        self.offset += len as u64;
        &self.bytes[from..from + len]
    }
}
