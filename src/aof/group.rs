//! The mark before records that are loaded all or none, such as the jobs of a batch.
//!
//! A file whose last valid frame lies within such a group has a torn tail from the mark on. Damage within a group costs only the
//! records that it hit, since the others may have been confirmed. An empty mark follows the group, so that damage to its last record
//! is not taken for a torn tail. The marks are `End`s, which all releases skip in a log.
//!
//! A power loss can keep later blocks of a file and leave zeros for earlier ones. A group with such a *hole* in the place of a frame's
//! header was never synced, and is skipped whole.

use super::frame::{FRAME_HEADER_LEN, FrameHeader};
use super::record::{END, Record, SLOTS};

/// Distinguishes the mark from the end of a base and from the mark of an overlap.
const FLAG: u64 = 1 << 63;
/// How far behind a hole the end of a group is looked for. The reader keeps those bytes in memory.
const LOOK_AHEAD: usize = 64 << 20;

/// The mark before so many records.
pub(crate) fn mark(records: usize) -> Record<'static> {
    Record::End { records: FLAG | records as u64 }
}

/// Whether the number of an `End` is that of a mark.
pub(super) fn is_mark(records: u64) -> bool {
    records & FLAG != 0
}

/// What has become of the group that a frame begins, if it begins one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Group {
    /// Its valid records are loaded.
    Kept,
    /// No valid frame follows within or behind it, in the bytes that are there.
    Incomplete,
    /// It has a hole, so many bytes from its mark.
    Torn(usize),
}

/// The bytes of a file from an offset on.
#[derive(Clone, Copy)]
pub(super) struct Frames<'a> {
    pub(super) salt: u64,
    pub(super) at: u64,
    pub(super) bytes: &'a [u8],
}

impl Frames<'_> {
    fn header(self, next: usize) -> Option<FrameHeader> {
        FrameHeader::decode(self.salt, self.at + next as u64, self.bytes.get(next..)?.first_chunk()?)
    }

    fn valid(self, next: usize) -> Option<FrameHeader> {
        self.header(next).filter(|header| {
            let payload = self.bytes[next + FRAME_HEADER_LEN..].get(..header.len as usize);
            payload.is_some_and(|payload| header.fits(self.salt, self.at + next as u64, payload))
        })
    }

    /// How many records a valid frame announces, if it is a mark.
    fn mark(self, next: usize, header: FrameHeader) -> Option<u64> {
        let number = u64::from_le_bytes(*self.bytes[next + FRAME_HEADER_LEN..].first_chunk()?);
        (header.kind == END && header.len == 8 && is_mark(number)).then_some(number & !FLAG)
    }

    /// Whether zeros begin within the header that should stand here. No flipped bit has that effect.
    pub(super) fn is_hole(self, next: usize) -> bool {
        let runs = self.bytes.get(next..).unwrap_or_default().windows(FRAME_HEADER_LEN);
        runs.take(FRAME_HEADER_LEN).any(|run| run == [0; FRAME_HEADER_LEN])
    }

    /// The bytes begin with a valid frame that has this header.
    #[inline]
    pub(super) fn group(self, header: FrameHeader) -> Group {
        if header.kind == END { self.check_group(header) } else { Group::Kept }
    }

    #[cold]
    fn check_group(self, header: FrameHeader) -> Group {
        let Some(records @ 1..) = self.mark(0, header) else { return Group::Kept };
        let is_followed = |next: usize| (next..self.bytes.len()).any(|next| self.valid(next).is_some());
        let (mut last, mut next) = (0, FRAME_HEADER_LEN + 8);
        for _ in 0..records {
            match self.header(next) {
                // A release without marks has loaded a part of the group, and has written on.
                Some(header) if header.kind == SLOTS => return Group::Kept,
                Some(header) => (last, next) = (next, next + FRAME_HEADER_LEN + header.len as usize),
                None if !is_followed(next) => return Group::Incomplete,
                None if self.is_hole(next) => return Group::Torn(next),
                None => return Group::Kept,
            }
        }
        match self.valid(last) {
            Some(_) => Group::Kept,
            None if !is_followed(next) => Group::Incomplete,
            None if self.is_hole(next) => Group::Torn(next),
            None => Group::Kept,
        }
    }

    /// The bytes begin with the first valid frame behind a hole. How many of them belong to a group that began in the hole or
    /// before it. `None` if more bytes are needed to tell.
    pub(super) fn rest_of_group(self) -> Option<usize> {
        let mut next = 0;
        while next < self.bytes.len() {
            match self.valid(next).map(|header| (header, self.mark(next, header))) {
                Some((_, Some(0))) => return Some(next),
                Some((header, mark)) if mark.is_some() || header.kind == SLOTS => return Some(0),
                Some((header, _)) => next += FRAME_HEADER_LEN + header.len as usize,
                None => next += 1,
            }
        }
        (next > LOOK_AHEAD).then_some(0)
    }
}
