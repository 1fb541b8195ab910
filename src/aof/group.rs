//! Groups of log records that are loaded atomically, such as the jobs of a batch.
//!
//! A *mark* with the number of records precedes a group. If the last valid frame of a file lies within a
//! group, everything from the mark on is a torn tail. Damage within a group loses only the damaged records,
//! because the others may have been confirmed. An empty mark follows the group, so that damage to its last
//! record is not mistaken for a torn tail. Marks are `End` records, which all releases skip in a log.
//!
//! A power loss can persist later blocks of a file and leave zeros in earlier ones. A group with such a
//! *hole* in place of a frame header was never synced, and is skipped entirely.
//!
//! `reader.rs` calls `group` at each valid frame, `is_hole` where it first finds no valid frame, and
//! `rest_of_group` after a hole.

use super::frame::{FRAME_HEADER_LEN, FrameHeader};
use super::record::{END, Record, SLOTS};

/// The bit in an `End` record's count that makes it a group mark. `End` also ends a base, and serves as the
/// mark of `overlap.rs`.
const FLAG: u64 = 1 << 63;
/// How far after a hole the reader searches for the end of a group. It keeps those bytes in memory.
const LOOK_AHEAD: usize = 64 << 20;

/// Returns the mark that precedes a group of this many records.
pub(crate) fn mark(records: usize) -> Record<'static> {
    Record::End { records: FLAG | records as u64 }
}

/// Returns whether an `End` record with this count is a group mark.
pub(super) fn is_mark(records: u64) -> bool {
    records & FLAG != 0
}

/// The state of the group that begins at a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Group {
    /// The group's valid records are loaded. A frame that begins no group also has this state.
    Load,
    /// The buffered bytes end within the group, or no valid frame follows its damaged part.
    Incomplete,
    /// The group has a hole, at this distance from its mark.
    Torn(usize),
}

/// The buffered bytes of a file, which begin at the offset `at`. In the methods, `next` is an index into
/// `bytes`.
#[derive(Clone, Copy)]
pub(super) struct Frames<'a> {
    pub(super) salt: u64,
    pub(super) at: u64,
    pub(super) bytes: &'a [u8],
}

impl Frames<'_> {
    /// Returns the header of the frame at `next`, if it is buffered and its checksum matches.
    fn header(self, next: usize) -> Option<FrameHeader> {
        FrameHeader::decode(self.salt, self.at + next as u64, self.bytes.get(next..)?.first_chunk()?)
    }

    /// Returns the header of the frame at `next`, if the frame is complete and both its checksums match.
    pub(super) fn valid(self, next: usize) -> Option<FrameHeader> {
        self.header(next).filter(|header| {
            let payload = self.bytes[next + FRAME_HEADER_LEN..].get(..header.len as usize);
            payload.is_some_and(|payload| header.matches_payload(self.salt, self.at + next as u64, payload))
        })
    }

    /// Returns the number of records that a valid frame announces, if that frame is a mark.
    fn mark(self, next: usize, header: FrameHeader) -> Option<u64> {
        let number = u64::from_le_bytes(*self.bytes[next + FRAME_HEADER_LEN..].first_chunk()?);
        (header.kind == END && header.len == 8 && is_mark(number)).then_some(number & !FLAG)
    }

    /// Returns whether a run of zeros begins within the frame header at `next`. A flipped bit cannot cause
    /// that.
    pub(super) fn is_hole(self, next: usize) -> bool {
        let runs = self.bytes.get(next..).unwrap_or_default().windows(FRAME_HEADER_LEN);
        runs.take(FRAME_HEADER_LEN).any(|run| run == [0; FRAME_HEADER_LEN])
    }

    /// Checks the group that the first frame begins. That frame must be valid and have this header.
    #[inline]
    pub(super) fn group(self, header: FrameHeader) -> Group {
        if header.kind == END { self.check_group(header) } else { Group::Load }
    }

    /// Follows the frame headers from the mark to the end of its group, to see whether the group is complete.
    #[cold]
    fn check_group(self, header: FrameHeader) -> Group {
        // Other `End` records, and the empty mark after a group, begin no group.
        let Some(records @ 1..) = self.mark(0, header) else { return Group::Load };
        // Whether any valid frame begins at or after this index.
        let is_followed = |next: usize| (next..self.bytes.len()).any(|next| self.valid(next).is_some());
        // The latest frame seen, and the one after it. The first is the mark, whose payload has 8 bytes.
        let (mut last, mut next) = (0, FRAME_HEADER_LEN + 8);
        for _ in 0..records {
            match self.header(next) {
                // A server logs `Slots` when it starts logging. So a release without marks has loaded part of
                // the group, and then appended to the file.
                Some(header) if header.kind == SLOTS => return Group::Load,
                Some(header) => (last, next) = (next, next + FRAME_HEADER_LEN + header.len as usize),
                None if !is_followed(next) => return Group::Incomplete,
                None if self.is_hole(next) => return Group::Torn(next),
                None => return Group::Load,
            }
        }
        // All headers are there, but the last payload may still be incomplete.
        match self.valid(last) {
            Some(_) => Group::Load,
            None if !is_followed(next) => Group::Incomplete,
            None if self.is_hole(next) => Group::Torn(next),
            None => Group::Load,
        }
    }

    /// Returns how many leading bytes belong to a group that began in or before a hole, or `None` if more
    /// bytes are needed to decide. `bytes` must begin with the first valid frame after the hole.
    pub(super) fn rest_of_group(self) -> Option<usize> {
        let mut next = 0;
        while next < self.bytes.len() {
            match self.valid(next).map(|header| (header, self.mark(next, header))) {
                // The empty mark ends a group, so the frames before it belong to that group.
                Some((_, Some(0))) => return Some(next),
                // A new group or a restart comes first, so no frame needs to be skipped.
                Some((header, mark)) if mark.is_some() || header.kind == SLOTS => return Some(0),
                Some((header, _)) => next += FRAME_HEADER_LEN + header.len as usize,
                None => next += 1,
            }
        }
        (next > LOOK_AHEAD).then_some(0)
    }
}
