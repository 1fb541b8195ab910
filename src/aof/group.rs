//! The mark before records that are loaded all or none, such as the jobs of a batch.
//!
//! A file whose last valid frame lies within such a group has a torn tail from the mark on. Damage within a group costs only the
//! records that it hit, since the others may have been confirmed. An empty mark follows the group, so that damage to its last record
//! is not taken for a torn tail. The marks are `End`s, which all releases skip in a log.

use super::frame::{FRAME_HEADER_LEN, FrameHeader};
use super::record::{END, Record, SLOTS};

/// Distinguishes the mark from the end of a base and from the mark of an overlap.
const FLAG: u64 = 1 << 63;

/// The mark before so many records.
pub(crate) fn mark(records: usize) -> Record<'static> {
    Record::End { records: FLAG | records as u64 }
}

/// Whether the number of an `End` is that of a mark.
pub(super) fn is_mark(records: u64) -> bool {
    records & FLAG != 0
}

/// Whether these bytes, which begin with a valid frame at offset `at`, are a mark and less than its group.
#[inline]
pub(super) fn is_incomplete(salt: u64, at: u64, header: FrameHeader, bytes: &[u8]) -> bool {
    header.kind == END && lacks_frames(salt, at, header, bytes)
}

#[cold]
fn lacks_frames(salt: u64, at: u64, header: FrameHeader, bytes: &[u8]) -> bool {
    let number = bytes[FRAME_HEADER_LEN..].first_chunk().map(|number| u64::from_le_bytes(*number));
    let Some(records) = number.filter(|records| header.len == 8 && is_mark(*records)) else { return false };
    let header_at =
        |next: usize| FrameHeader::decode(salt, at + next as u64, bytes.get(next..)?.first_chunk()?);
    let is_valid = |next: usize| {
        header_at(next).is_some_and(|header| {
            let payload = bytes[next + FRAME_HEADER_LEN..].get(..header.len as usize);
            payload.is_some_and(|payload| header.fits(salt, at + next as u64, payload))
        })
    };
    let (mut last, mut next) = (0, FRAME_HEADER_LEN + 8);
    for _ in 0..records & !FLAG {
        match header_at(next) {
            // A release without marks has loaded a part of the group, and has written on.
            Some(header) if header.kind == SLOTS => return false,
            Some(header) => (last, next) = (next, next + FRAME_HEADER_LEN + header.len as usize),
            None => return !(next..bytes.len()).any(is_valid),
        }
    }
    !is_valid(last) && !(next..bytes.len()).any(is_valid)
}
