//! The event loop's side of the AOF. It frames records into a buffer for the writer thread, and gives each
//! record a position in the stream, which callers compare with the writer's progress.
//!
//! A frame's checksums depend on the file's random *salt* and on the frame's offset. A *stream position*
//! (`Seq`) counts the bytes appended to all logs so far.

use super::frame::{Framer, HEADER_LEN};
use super::overlap::Overlap;
use super::shared_bodies::{BodySharing, Framed};
use super::writer::Seq;

/// Buffers the frames for the current log until the writer takes them.
#[derive(Debug)]
pub struct Journal {
    framer: Framer,
    /// Set if the current log may store equal bodies only once (`shared_bodies.rs`).
    sharing: Option<Box<BodySharing>>,
    buffer: Vec<u8>,
    seq: Seq,
}

impl Journal {
    /// Creates a journal that appends to the log with this salt, starting at `offset`.
    pub fn new(salt: u64, offset: u64) -> Journal {
        Journal { framer: Framer::new(salt, offset), sharing: None, buffer: Vec::new(), seq: Seq(0) }
    }

    /// Frames a record, and returns the stream position after it.
    #[inline]
    pub fn append(&mut self, kind: u8, payload: &[u8]) -> Seq {
        let before = self.framer.offset();
        match &mut self.sharing {
            Some(sharing) => sharing.frame(&mut self.framer, kind, payload, &mut self.buffer),
            None => self.framer.frame(kind, payload, &mut self.buffer),
        }
        self.seq.0 += self.framer.offset() - before;
        self.seq
    }

    /// Frames the records of one engine step, which handles one input such as a request or a message. Each
    /// record is a kind and a payload in two parts, of which the second is a job's body or empty.
    #[inline]
    pub(crate) fn append_step<'a>(&mut self, records: impl Iterator<Item = (u8, &'a [u8], &'a [u8])>) {
        let mut last = None;
        for (kind, head, body) in records {
            match body {
                [] => _ = self.append(kind, head),
                _ => self.append_with_body(kind, [head, body], &mut last),
            }
        }
    }

    /// Frames a job's record. `last` remembers the previous body of this step, so that a repeated body is
    /// recognised without comparing its bytes.
    fn append_with_body<'a>(&mut self, kind: u8, parts: [&'a [u8]; 2], last: &mut Option<Framed<'a>>) {
        let before = self.framer.offset();
        match &mut self.sharing {
            Some(sharing) => {
                *last = sharing.frame_with_body(&mut self.framer, kind, parts, *last, &mut self.buffer)
            }
            None => self.framer.frame_parts(kind, &parts, &mut self.buffer),
        }
        self.seq.0 += self.framer.offset() - before;
    }

    /// Returns the size of the current log, including the records that are not written yet.
    pub fn log_size(&self) -> u64 {
        self.framer.offset()
    }

    /// Returns the stream position after the last record.
    pub fn seq(&self) -> Seq {
        self.seq
    }

    /// Returns the frames that have not been taken yet. The caller that takes them must leave the buffer
    /// empty.
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.buffer
    }

    /// Directs further records to another log, without shared bodies until `share_bodies` is called. The
    /// buffer must be empty.
    pub fn switch(&mut self, salt: u64, offset: u64) {
        assert!(self.buffer.is_empty(), "frames of the log before were not taken");
        (self.framer, self.sharing) = (Framer::new(salt, offset), None);
    }

    /// Like `switch`, for an empty log that may be written before the current one is durable. The new log
    /// begins with a mark that holds the current log's length (`overlap.rs`). Pass the result to the writer,
    /// which uses it to clear that mark.
    #[doc(hidden)]
    pub fn switch_with_overlap(&mut self, salt: u64) -> Overlap {
        let (kind, payload) = Overlap::mark(self.log_size());
        self.switch(salt, HEADER_LEN as u64);
        self.append(kind, &payload);
        Overlap::new(salt)
    }

    /// Sets whether the current log has the format that allows shared bodies.
    pub(crate) fn share_bodies(&mut self, shares: bool) {
        self.sharing = shares.then(Box::default);
    }

    pub(crate) fn shares_bodies(&self) -> bool {
        self.sharing.is_some()
    }
}
