//! Parses one base or log of the append-only file into records, even if the file is damaged.
//!
//! The reader is fed bytes in chunks of any size, and returns the next item: a record, a record of a later
//! version, a damaged range, or the end. No input makes it panic.
//!
//! Where there is no valid frame, the reader searches for the next one. If it finds one, the bytes before it
//! are damage. Otherwise they are a torn tail: a record that was being written at a power loss, zeros from
//! the file system, or a stale block. Damage in the middle of a file therefore loses only the damaged
//! records. The exception is a group that was never synced, which is dropped entirely (`group.rs`).
//!
//! A file of RC1 is recognised by its first byte. It has no checksums, and bodies may contain anything, so nothing
//! after a malformed record can be trusted (`rc1.rs`).

use std::fmt;
use std::io;

use super::frame::{FRAME_HEADER_LEN, FileHeader, FileKind, FrameHeader, HEADER_LEN, HeaderError};
use super::group::{Frames, Group};
use super::owner::OwnerRecord;
use super::rc1::{Rc1, Rc1Error};
use super::record::Record;
use super::shared_bodies::RecentBodies;
use super::window::Window;
use crate::types::NodeId;

/// What the reader found next.
#[derive(Debug, PartialEq)]
pub enum Next<'a> {
    /// A record, from `at` up to `end`.
    Record {
        /// Where its frame begins.
        at: u64,
        /// Where its frame ends.
        end: u64,
        /// The decoded record.
        record: Record<'a>,
    },
    /// An intact record of a kind that this version does not know.
    Unknown {
        /// Where its frame begins.
        at: u64,
        /// Its kind.
        kind: u8,
    },
    /// A range of bytes that holds no valid record, and is not a torn tail.
    Damaged {
        /// The offset of the range.
        at: u64,
        /// The length of the range.
        len: u64,
    },
    /// The reader needs more bytes: call [`Reader::fill`].
    NeedMore,
    /// The file has no more records.
    End {
        /// Where the last record ends.
        at: u64,
        /// The length of the torn tail after it, or 0.
        tail: u64,
    },
}

/// Why reading a file cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadError {
    /// The file header is invalid.
    Header(HeaderError),
    /// A file of RC1 is damaged in the middle.
    Rc1(Rc1Error),
}

impl ReadError {
    /// Returns whether the file appears to be damaged. Otherwise it was written in an unsupported version.
    pub fn is_damage(&self) -> bool {
        !matches!(self, ReadError::Header(HeaderError::Version { .. }))
    }
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReadError::Header(error) => error.fmt(f),
            ReadError::Rc1(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for ReadError {}

/// In which format a file is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Framed records, and the contents of the header.
    Framed {
        /// The header.
        header: FileHeader,
        /// Whether one of its two copies is damaged.
        damaged: bool,
    },
    /// LOADJOB and DELJOB as RC1 writes them.
    Rc1,
}

/// An incremental parser for one file.
#[derive(Debug, Default)]
pub struct Reader {
    window: Window,
    format: Option<Format>,
    rc1: Rc1,
    /// The offset at which the current damaged range began.
    damage: Option<u64>,
    /// Whether the frame boundary is lost, so that the reader is searching byte by byte.
    is_searching: bool,
    /// Whether the current damaged range has a hole: zeros in place of a frame header, as a power loss leaves
    /// them (`group.rs`).
    has_hole: bool,
    /// The node IDs of the current record. It is a field so that its allocation is reused.
    nodes: Vec<NodeId>,
    /// The last record of an unknown kind, if it was an ownership record (`owner.rs`).
    owner: Option<OwnerRecord>,
    /// The bodies to which later records may refer (`shared_bodies.rs`). `None` if the file shares no bodies.
    recent_bodies: Option<RecentBodies>,
}

/// What the reader sees at its current offset.
enum Peeked {
    Frame(FrameHeader),
    /// A valid frame header whose payload fails its checksum.
    BadPayload(FrameHeader),
    Invalid,
    /// A possible frame whose remaining bytes are not buffered.
    Incomplete,
}

impl Reader {
    /// Creates a reader at the beginning of a file.
    pub fn new() -> Reader {
        Reader::default()
    }

    /// Creates a reader at the beginning of a file whose header is lost, and was recovered (`lost_header.rs`). The
    /// bytes before the first valid frame are damage.
    pub(crate) fn with_recovered_header(header: FileHeader) -> Reader {
        Reader {
            format: Some(Format::Framed { header, damaged: false }),
            damage: Some(0),
            is_searching: true,
            // The version is lost too, and the latest one includes all kinds of frames.
            recent_bodies: Some(RecentBodies::default()),
            ..Reader::default()
        }
    }

    /// Calls `read` to add bytes to the reader's buffer. As with `Read::read`, 0 means the end of the file.
    pub fn fill(&mut self, read: impl FnOnce(&mut [u8]) -> io::Result<usize>) -> io::Result<usize> {
        self.window.fill(read)
    }

    /// Returns the file's format. It is known once anything but [`Next::NeedMore`] was returned for a file
    /// that is not empty.
    pub fn format(&self) -> Option<Format> {
        self.format
    }

    /// Returns the next item. After [`Next::NeedMore`], call [`Reader::fill`].
    pub fn advance(&mut self) -> Result<Next<'_>, ReadError> {
        if self.format.is_none() {
            match self.recognise().map_err(ReadError::Header)? {
                Some(format) => self.format = Some(format),
                None if self.window.ended() => {
                    return Ok(Next::End { at: 0, tail: self.window.end_offset() });
                }
                None => return Ok(Next::NeedMore),
            }
        }
        match self.format {
            Some(Format::Framed { header, .. }) => Ok(self.next_frame(header.salt, header.kind)),
            _ => self.rc1.advance(&mut self.window).map_err(ReadError::Rc1),
        }
    }

    /// Detects the format from the first bytes. A file that is shorter than a header, or all zeros, counts as
    /// empty, because no write to it was ever confirmed.
    fn recognise(&mut self) -> Result<Option<Format>, HeaderError> {
        let rest = self.window.rest();
        if rest.first() == Some(&b'*') {
            return Ok(Some(Format::Rc1));
        }
        let Some(bytes) = rest.first_chunk::<HEADER_LEN>() else { return Ok(None) };
        if bytes.iter().all(|byte| *byte == 0) {
            return self.recognise_zeros();
        }
        let (header, damaged) = FileHeader::decode(bytes)?;
        self.recent_bodies = FileHeader::shares_bodies(bytes).then(RecentBodies::default);
        self.window.take(HEADER_LEN);
        Ok(Some(Format::Framed { header, damaged }))
    }

    /// Handles a file that begins with zeros: it counts as empty unless other bytes follow.
    fn recognise_zeros(&self) -> Result<Option<Format>, HeaderError> {
        match self.window.rest().iter().any(|byte| *byte != 0) {
            true => Err(HeaderError::NotOurs),
            false => Ok(None),
        }
    }

    /// Returns the next item of a file in this server's own format. Adjacent invalid bytes are reported as
    /// one range, when the next valid frame is found.
    fn next_frame(&mut self, salt: u64, kind: FileKind) -> Next<'_> {
        loop {
            let at = self.window.offset();
            let frames = Frames { salt, at, bytes: self.window.rest() };
            match self.peek(salt) {
                // The hole may have hit a group, whose records load all or none. Skips the rest of that
                // group.
                Peeked::Frame(_) if self.has_hole => {
                    let Some(len) = frames.rest_of_group().or(self.window.ended().then_some(0)) else {
                        return Next::NeedMore;
                    };
                    self.has_hole = false;
                    self.window.take(len);
                }
                Peeked::Frame(header) => {
                    self.is_searching = false;
                    if let Some(from) = self.damage.take() {
                        return Next::Damaged { at: from, len: at - from };
                    }
                    match frames.group(header) {
                        Group::Load => return self.record(header),
                        Group::Incomplete if !self.window.ended() => return Next::NeedMore,
                        Group::Incomplete => return Next::End { at, tail: self.window.end_offset() - at },
                        // Skips the group up to its hole. The next pass of the loop finds the hole.
                        Group::Torn(len) => {
                            self.damage = Some(at);
                            self.window.take(len);
                        }
                    }
                }
                // A header that was reached frame by frame can be trusted. One that was found by searching is
                // a false match once in 16 million, so its length must not be used to skip bytes.
                Peeked::BadPayload(header) if !self.is_searching => {
                    self.damage.get_or_insert(at);
                    self.window.take(FRAME_HEADER_LEN + header.len as usize);
                }
                Peeked::Incomplete if !self.window.ended() => return Next::NeedMore,
                // The file has ended. No valid frame followed the current damage, if any, so that is a torn
                // tail.
                _ if self.window.rest().is_empty() => {
                    let at = self.damage.unwrap_or(at);
                    return Next::End { at, tail: self.window.end_offset() - at };
                }
                Peeked::BadPayload(_) | Peeked::Invalid | Peeked::Incomplete => {
                    self.has_hole |= !self.is_searching && kind == FileKind::Log && frames.is_hole(0);
                    self.damage.get_or_insert(at);
                    self.is_searching = true;
                    self.window.take(1);
                }
            }
        }
    }

    /// Checks the frame at the current offset without consuming it.
    fn peek(&self, salt: u64) -> Peeked {
        let (at, rest) = (self.window.offset(), self.window.rest());
        let Some((bytes, after)) = rest.split_first_chunk::<FRAME_HEADER_LEN>() else {
            return Peeked::Incomplete;
        };
        let Some(header) = FrameHeader::decode(salt, at, bytes) else { return Peeked::Invalid };
        match after.get(..header.len as usize) {
            None => Peeked::Incomplete,
            Some(payload) if header.matches_payload(salt, at, payload) => Peeked::Frame(header),
            Some(_) => Peeked::BadPayload(header),
        }
    }

    /// Returns the ownership record, if the last [`Next::Unknown`] was one.
    pub(crate) fn owner_record(&self) -> Option<OwnerRecord> {
        self.owner
    }

    /// Consumes and decodes the valid frame at the current offset.
    fn record(&mut self, header: FrameHeader) -> Next<'_> {
        let at = self.window.offset();
        let len = FRAME_HEADER_LEN + header.len as usize;
        let payload = &self.window.take(len)[FRAME_HEADER_LEN..];
        let decoded = match &mut self.recent_bodies {
            Some(bodies) => bodies.decode(at, header.kind, payload, &mut self.nodes),
            None => Record::decode(header.kind, payload, &mut self.nodes),
        };
        match decoded {
            Ok(Some(record)) => Next::Record { at, end: at + len as u64, record },
            Ok(None) => {
                // `Record` is a released type and cannot gain variants, so an ownership record counts as
                // unknown.
                self.owner = OwnerRecord::decode(header.kind, payload);
                Next::Unknown { at, kind: header.kind }
            }
            // The checksum matches, so the record was written like this, but its payload is malformed.
            Err(_) => Next::Damaged { at, len: len as u64 },
        }
    }
}
