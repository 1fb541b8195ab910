//! The header of a segment, a file of spilled job bodies (`segment.rs`). It identifies the segment, and shows
//! whether it was emptied on purpose.
//!
//! | offset | size | field                                                          |
//! |--------|------|----------------------------------------------------------------|
//! | 0      | 8    | magic: `DQAOFSEG`, or `DQAOFEND` if it was emptied             |
//! | 8      | 1    | version: 2, or 1 without a key                                 |
//! | 9      | 3    | the key; zeros in version 1                                    |
//! | 12     | 4    | the number, little-endian                                      |
//!
//! A body that passes its checksums is valid whatever the header says. The header only explains a failure.
//!
//! The *key* is a 24-bit hash that distinguishes segments with the same number, such as those of two nodes.

use std::io;

use super::layer::{FileLayer, uninterrupted, write_all};
use crate::types::{JobId, NodeId, SegmentKey, SpilledBody, UnixMillis};

/// The length of a segment's header.
pub(crate) const SEGMENT_HEADER_LEN: u64 = 16;

type Header = [u8; SEGMENT_HEADER_LEN as usize];

const MAGIC: [u8; 8] = *b"DQAOFSEG";
const MAGIC_EMPTIED: [u8; 8] = *b"DQAOFEND";

/// Why a segment file lacks a body that a record refers to. An operator may still restore the right file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SegmentFault {
    /// The file ends before the body does.
    CutOff,
    /// Another node wrote the file, or this node did at another time.
    Foreign,
}

/// A segment of which only the header is left, and whose jobs count as ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Emptied {
    /// It was emptied to free a full disk.
    Marked(SegmentKey),
    /// The segment has no mark, because release 0.2 wrote none. It may equally have been truncated by
    /// accident.
    Unmarked,
}

/// Computes the key of the segment that a node writes at this time for these jobs.
pub(crate) fn segment_key(node: NodeId, now: UnixMillis, jobs: impl Iterator<Item = JobId>) -> SegmentKey {
    let start = crc32c::crc32c_append(crc32c::crc32c(node.bytes()), &now.0.to_le_bytes());
    let [key @ .., _] = jobs.fold(start, |sum, id| crc32c::crc32c_append(sum, id.bytes())).to_le_bytes();
    SegmentKey(Some(key))
}

/// Encodes the header of a segment.
pub(super) fn header(number: u32, key: SegmentKey) -> Header {
    let mut header = Header::default();
    header[..8].copy_from_slice(&MAGIC);
    header[8] = if key.0.is_some() { 2 } else { 1 };
    header[9..12].copy_from_slice(&key.0.unwrap_or_default());
    header[12..].copy_from_slice(&number.to_le_bytes());
    header
}

/// Fills `bytes` from this offset on. Returns false if the file is too short.
pub(super) fn read_exactly<L: FileLayer>(
    layer: &mut L,
    file: &L::File,
    offset: u64,
    bytes: &mut [u8],
) -> io::Result<bool> {
    let mut read = 0;
    while read < bytes.len() {
        match uninterrupted(|| layer.read(file, offset + read as u64, &mut bytes[read..]))? {
            0 => return Ok(false),
            len => read += len,
        }
    }
    Ok(true)
}

/// Checks the header and the size of a file for a reason why it cannot hold this body.
pub(super) fn fault_of<L: FileLayer>(
    layer: &mut L,
    file: &L::File,
    at: SpilledBody,
) -> io::Result<Option<SegmentFault>> {
    let mut found = Header::default();
    if read_exactly(layer, file, 0, &mut found)? && found != header(at.segment, at.key) {
        return Ok(Some(SegmentFault::Foreign));
    }
    let size = uninterrupted(|| layer.size(file))?;
    Ok((size < u64::from(at.offset) + at.size()).then_some(SegmentFault::CutOff))
}

/// Frees the space of a segment, and marks it so that it is not mistaken for a truncated one.
pub(crate) fn empty_segment<L: FileLayer>(layer: &mut L, name: &str) -> io::Result<()> {
    let file = uninterrupted(|| layer.open(name))?;
    let mark = |layer: &mut L| write_all(layer, &file, 0, &MAGIC_EMPTIED).and_then(|()| layer.sync(&file));
    let marked = mark(layer);
    uninterrupted(|| layer.truncate(&file, SEGMENT_HEADER_LEN))?;
    // A copy-on-write file system needs free space even to overwrite.
    marked.or_else(|_| mark(layer))
}

/// Returns how the file was emptied, or `None` if it is not the emptied segment with this number.
pub(crate) fn emptied<L: FileLayer>(layer: &mut L, name: &str, number: u32) -> io::Result<Option<Emptied>> {
    let (file, mut found) = (uninterrupted(|| layer.open(name))?, Header::default());
    if uninterrupted(|| layer.size(&file))? != SEGMENT_HEADER_LEN
        || !read_exactly(layer, &file, 0, &mut found)?
    {
        return Ok(None);
    }
    if found == header(number, SegmentKey::NONE) {
        return Ok(Some(Emptied::Unmarked));
    }
    // Byte 8 is the version, and version 1 has no key.
    let key = SegmentKey((found[8] != 1).then_some([found[9], found[10], found[11]]));
    let is_marked = found[..8] == MAGIC_EMPTIED && found[8..] == header(number, key)[8..];
    Ok(is_marked.then_some(Emptied::Marked(key)))
}
