//! The framing of AOF bases and logs: the file header, and the checksummed frame around each record.
//!
//! A file begins with two copies of the header, so that a damaged byte does not cost the file. One copy:
//!
//! | offset | size | field                                                              |
//! |--------|------|--------------------------------------------------------------------|
//! | 0      | 8    | magic: `DQAOF` CR LF, 0x1a                                         |
//! | 8      | 2    | major version: 1; 2 or 3 with segments; 4 with shared bodies too   |
//! | 10     | 2    | minor version, 0: later ones have more kinds of records            |
//! | 12     | 4    | kind of file: 1 a base, 2 a log                                    |
//! | 16     | 8    | its number                                                         |
//! | 24     | 8    | creation time, in Unix milliseconds                                |
//! | 32     | 8    | salt: random and secret                                            |
//! | 40     | 20   | the node that wrote it                                             |
//! | 60     | 4    | CRC-32C of the 60 bytes before                                     |
//!
//! Frames follow without gaps:
//!
//! | offset | size | field                                                              |
//! |--------|------|--------------------------------------------------------------------|
//! | 0      | 4    | CRC-32C of the payload                                             |
//! | 4      | 4    | length of the payload                                              |
//! | 8      | 1    | kind of the record, not 0                                          |
//! | 9      | 3    | low 24 bits of the CRC-32C of the nine bytes before                |
//! | 12     | n    | payload                                                            |
//!
//! Both checksums are seeded with the file's salt and the frame's offset. A frame is therefore valid at only
//! one offset of one file: bytes inside a job body, a stale disk block or a misplaced part of the file are
//! never mistaken for a frame. The frame header has its own checksum for two reasons. The next frame can be
//! found after a damaged payload, and the search for a valid frame after a damaged header costs only one
//! short checksum per byte.
//!
//! A *shared body* is stored once for several jobs (`shared_bodies.rs`).

use std::fmt;

use crate::types::{NodeId, UnixMillis};

/// The length of both copies of the file header, and so the offset of the first frame.
pub const HEADER_LEN: usize = 2 * COPY_LEN;
/// The length of the frame header that precedes each payload.
pub const FRAME_HEADER_LEN: usize = 12;

const COPY_LEN: usize = 64;
const MAGIC: [u8; 8] = *b"DQAOF\r\n\x1a";
const MAJOR: u16 = 1;
/// The version of files whose records may refer to segments. Earlier releases must refuse them, because they
/// would load such a record as a job with an empty body. That includes release 0.2, which wrote version 2 and
/// knows no references with a key.
pub(super) const MAJOR_WITH_REFERENCES: u16 = 3;
/// The version of files with shared bodies. Earlier releases would skip the records of jobs that share a
/// body.
pub(crate) const MAJOR_WITH_SHARED_BODIES: u16 = 4;
const MINOR: u16 = 0;

/// The role of a file in the AOF.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// A snapshot of the node's state. Its last record is `End`.
    Base,
    /// The changes since a snapshot.
    Log,
}

/// The header of a base or a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileHeader {
    /// Whether the file is a base or a log.
    pub kind: FileKind,
    /// The file's number, which is also in its name. A base replaces all files with lower numbers.
    pub number: u64,
    /// When the file was created.
    pub created: UnixMillis,
    /// The random seed of the checksums, which makes the file's frames invalid in any other file.
    pub salt: u64,
    /// The node that wrote it.
    pub node: NodeId,
    /// The minor version of the program that wrote it.
    pub minor: u16,
}

/// Why a file cannot be read at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeaderError {
    /// Both copies of the header are damaged.
    Damaged,
    /// The file is not an AOF file.
    NotOurs,
    /// The file has a major version that this release cannot read.
    Version {
        /// Its major version.
        major: u16,
    },
}

impl fmt::Display for HeaderError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HeaderError::Damaged => f.write_str("both copies of the file's header are damaged"),
            HeaderError::NotOurs => f.write_str("this is no append-only file of Disque"),
            HeaderError::Version { major } => write!(
                f,
                "the file has the format version {major}, and this server reads up to {MAJOR_WITH_SHARED_BODIES}; \
                 use the version of the server that wrote it, or a later one"
            ),
        }
    }
}

impl std::error::Error for HeaderError {}

impl FileHeader {
    /// Creates a header with the current minor version.
    pub fn new(kind: FileKind, number: u64, created: UnixMillis, salt: u64, node: NodeId) -> FileHeader {
        FileHeader { kind, number, created, salt, node, minor: MINOR }
    }

    /// Whether the file may have kinds of records that this version does not know.
    #[cfg(feature = "internals")]
    pub fn is_newer(&self) -> bool {
        self.minor > MINOR
    }

    /// Encodes both copies of the header, with major version 1.
    pub fn encode(&self) -> [u8; HEADER_LEN] {
        self.encode_as(MAJOR)
    }

    /// Encodes both copies of the header, with this major version.
    pub(crate) fn encode_as(&self, major: u16) -> [u8; HEADER_LEN] {
        let mut copy = [0; COPY_LEN];
        copy[..8].copy_from_slice(&MAGIC);
        copy[8..10].copy_from_slice(&major.to_le_bytes());
        copy[10..12].copy_from_slice(&self.minor.to_le_bytes());
        let kind: u32 = if self.kind == FileKind::Base { 1 } else { 2 };
        copy[12..16].copy_from_slice(&kind.to_le_bytes());
        copy[16..24].copy_from_slice(&self.number.to_le_bytes());
        copy[24..32].copy_from_slice(&self.created.0.to_le_bytes());
        copy[32..40].copy_from_slice(&self.salt.to_le_bytes());
        copy[40..60].copy_from_slice(self.node.bytes());
        let sum = crc32c::crc32c(&copy[..60]);
        copy[60..].copy_from_slice(&sum.to_le_bytes());
        let mut both = [0; HEADER_LEN];
        both[..COPY_LEN].copy_from_slice(&copy);
        both[COPY_LEN..].copy_from_slice(&copy);
        both
    }

    /// Returns whether records that refer to new segments may be appended to the file with this header.
    pub(crate) fn allows_references(bytes: &[u8; HEADER_LEN]) -> bool {
        FileHeader::major_version(bytes) >= MAJOR_WITH_REFERENCES
    }

    /// Returns whether the records of the file with this header may share bodies.
    pub(crate) fn shares_bodies(bytes: &[u8; HEADER_LEN]) -> bool {
        FileHeader::major_version(bytes) >= MAJOR_WITH_SHARED_BODIES
    }

    /// Returns the major version in an encoded header, or 1 if both copies are damaged.
    pub(crate) fn major_version(bytes: &[u8; HEADER_LEN]) -> u16 {
        let is_intact = |copy: &&[u8]| crc32c::crc32c(&copy[..60]).to_le_bytes() == copy[60..];
        bytes.chunks(COPY_LEN).find(is_intact).map_or(MAJOR, |copy| u16::from_le_bytes(array_at(copy, 8)))
    }

    /// Decodes the first intact copy of the header. The flag is true if the other copy is damaged.
    pub fn decode(bytes: &[u8; HEADER_LEN]) -> Result<(FileHeader, bool), HeaderError> {
        let copies = [&bytes[..COPY_LEN], &bytes[COPY_LEN..]];
        let intact = copies.map(|copy| crc32c::crc32c(&copy[..60]).to_le_bytes() == copy[60..]);
        let copy = match intact {
            [true, _] => copies[0],
            [false, true] => copies[1],
            [false, false] if copies.iter().any(|copy| copy[..8] == MAGIC) => {
                return Err(HeaderError::Damaged);
            }
            [false, false] => return Err(HeaderError::NotOurs),
        };
        if copy[..8] != MAGIC {
            return Err(HeaderError::NotOurs);
        }
        let major = u16::from_le_bytes(array_at(copy, 8));
        if !(MAJOR..=MAJOR_WITH_SHARED_BODIES).contains(&major) {
            return Err(HeaderError::Version { major });
        }
        let kind = match u32::from_le_bytes(array_at(copy, 12)) {
            1 => FileKind::Base,
            2 => FileKind::Log,
            _ => return Err(HeaderError::NotOurs),
        };
        let header = FileHeader {
            kind,
            number: u64::from_le_bytes(array_at(copy, 16)),
            created: UnixMillis(u64::from_le_bytes(array_at(copy, 24))),
            salt: u64::from_le_bytes(array_at(copy, 32)),
            node: NodeId::from_bytes(array_at(copy, 40)),
            minor: u16::from_le_bytes(array_at(copy, 10)),
        };
        Ok((header, intact != [true, true]))
    }
}

fn array_at<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes[at..at + N].try_into().expect("a slice of N bytes")
}

/// Frames consecutive payloads for one file, and tracks the offset on which the checksums depend.
#[derive(Clone, Debug)]
pub struct Framer {
    salt: u64,
    offset: u64,
}

impl Framer {
    /// Creates a framer for the file with this salt, starting at `offset`.
    pub fn new(salt: u64, offset: u64) -> Framer {
        Framer { salt, offset }
    }

    /// Returns the offset of the next frame.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Appends a frame with this payload to `out`. The payload must not be longer than
    /// [`MAX_PAYLOAD`](super::MAX_PAYLOAD).
    pub fn frame(&mut self, kind: u8, payload: &[u8], out: &mut Vec<u8>) {
        let header = FrameHeader::of(self.salt, self.offset, kind, payload);
        out.extend_from_slice(&header.encode(self.salt, self.offset));
        out.extend_from_slice(payload);
        self.offset += (FRAME_HEADER_LEN + payload.len()) as u64;
    }

    /// Like `frame`, for a payload that is the concatenation of `parts`.
    pub(super) fn frame_parts(&mut self, kind: u8, parts: &[&[u8]], out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&[0; FRAME_HEADER_LEN]);
        parts.iter().for_each(|part| out.extend_from_slice(part));
        let (header, payload) = out[start..].split_at_mut(FRAME_HEADER_LEN);
        header.copy_from_slice(
            &FrameHeader::of(self.salt, self.offset, kind, payload).encode(self.salt, self.offset),
        );
        self.offset += (out.len() - start) as u64;
    }
}

/// The header of a frame: the payload's checksum and length, and the kind of the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FrameHeader {
    pub(crate) sum: u32,
    pub(crate) len: u32,
    pub(crate) kind: u8,
}

impl FrameHeader {
    #[inline(always)]
    fn of(salt: u64, offset: u64, kind: u8, payload: &[u8]) -> FrameHeader {
        assert_ne!(kind, 0);
        assert!(payload.len() <= super::MAX_PAYLOAD);
        let sum = crc32c::crc32c_append(seed(salt, offset) as u32, payload);
        FrameHeader { sum, len: payload.len() as u32, kind }
    }

    #[inline(always)]
    fn encode(self, salt: u64, offset: u64) -> [u8; FRAME_HEADER_LEN] {
        let mut bytes = [0; FRAME_HEADER_LEN];
        bytes[..4].copy_from_slice(&self.sum.to_le_bytes());
        bytes[4..8].copy_from_slice(&self.len.to_le_bytes());
        bytes[8] = self.kind;
        let check = check(salt, offset, &bytes[..9]);
        bytes[9..].copy_from_slice(&check);
        bytes
    }

    /// Decodes the header of the frame at `offset`. Returns `None` if it is invalid.
    pub(crate) fn decode(salt: u64, offset: u64, bytes: &[u8; FRAME_HEADER_LEN]) -> Option<FrameHeader> {
        if bytes[9..] != check(salt, offset, &bytes[..9]) {
            return None;
        }
        let [sum, len] = [array_at(bytes, 0), array_at(bytes, 4)].map(u32::from_le_bytes);
        let header = FrameHeader { sum, len, kind: bytes[8] };
        (header.kind != 0 && len as usize <= super::MAX_PAYLOAD).then_some(header)
    }

    /// Returns whether the payload matches the checksum in this header.
    pub(crate) fn matches_payload(&self, salt: u64, offset: u64, payload: &[u8]) -> bool {
        crc32c::crc32c_append(seed(salt, offset) as u32, payload) == self.sum
    }

    /// Returns the header and the payload that `bytes` would begin with if they were a frame. Verifies no checksum.
    pub(super) fn split_unchecked(bytes: &[u8]) -> Option<(&[u8; FRAME_HEADER_LEN], &[u8])> {
        let (header, rest) = bytes.split_first_chunk::<FRAME_HEADER_LEN>()?;
        let payload = rest.get(..u32::from_le_bytes(array_at(header, 4)) as usize)?;
        (header[8] != 0).then_some((header, payload))
    }

    /// Returns the 256 salts with which this frame is valid at `offset`. The frame stores all but one byte of its
    /// checksums.
    pub(super) fn possible_salts(
        offset: u64,
        header: &[u8; FRAME_HEADER_LEN],
        payload: &[u8],
    ) -> impl Iterator<Item = u64> {
        let low = seed_of_crc(u32::from_le_bytes(array_at(header, 0)), payload);
        (0..=u8::MAX).map(move |missing| {
            let high =
                seed_of_crc(u32::from_le_bytes([header[9], header[10], header[11], missing]), &header[..9]);
            salt_of_seed(u64::from(high) << 32 | u64::from(low), offset)
        })
    }
}

/// Returns the seed with which `bytes` have the CRC-32C `sum`, by running its shift register backwards.
fn seed_of_crc(sum: u32, bytes: &[u8]) -> u32 {
    const POLYNOMIAL: u32 = 0x82f6_3b78;
    // The highest bit shows whether the forward step has added the polynomial.
    let step_back = |state: u32, _| if state >> 31 == 1 { (state ^ POLYNOMIAL) << 1 | 1 } else { state << 1 };
    !bytes.iter().rfold(!sum, |state, byte| (0..8).fold(state, step_back) ^ u32::from(*byte))
}

/// Inverts [`seed`]. The factors are the inverses of its factors, modulo 2^64.
fn salt_of_seed(seed: u64, offset: u64) -> u64 {
    let unshift = |mixed: u64, bits: u32| mixed ^ (mixed >> bits) ^ (mixed >> (2 * bits));
    let mixed = unshift(seed, 31).wrapping_mul(0x3196_42b2_d24d_8ec3);
    let mixed = unshift(mixed, 27).wrapping_mul(0x96de_1b17_3f11_9089);
    unshift(mixed, 30).wrapping_sub(offset.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// Computes the 24-bit checksum of a frame header. It uses the high half of the seed, and the payload's
/// checksum uses the low half.
fn check(salt: u64, offset: u64, bytes: &[u8]) -> [u8; 3] {
    let sum = crc32c::crc32c_append((seed(salt, offset) >> 32) as u32, bytes);
    let [a, b, c, _] = sum.to_le_bytes();
    [a, b, c]
}

/// Derives the checksum seeds for an offset in a file. It uses the SplitMix64 finaliser, so that neighbouring
/// offsets get unrelated seeds.
fn seed(salt: u64, offset: u64) -> u64 {
    let mixed = salt.wrapping_add(offset.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> FileHeader {
        FileHeader::new(FileKind::Log, 3, UnixMillis(1_795_315_000_000), 99, NodeId::from_bytes([7; 20]))
    }

    #[test]
    fn a_header_with_any_byte_damaged_is_read_from_its_other_copy() {
        let intact = header().encode();
        assert_eq!(FileHeader::decode(&intact), Ok((header(), false)));
        for at in 0..HEADER_LEN {
            let mut bytes = intact;
            bytes[at] ^= 1 << (at % 8);
            assert_eq!(FileHeader::decode(&bytes), Ok((header(), true)), "byte {at}");
            bytes[(at + COPY_LEN) % HEADER_LEN] ^= 1;
            assert!(FileHeader::decode(&bytes).is_err(), "byte {at} of both");
        }
    }

    #[test]
    fn a_later_major_version_is_refused_with_its_number() {
        let mut bytes = header().encode();
        for copy in bytes.as_chunks_mut::<COPY_LEN>().0 {
            copy[8] = 5;
            let sum = crc32c::crc32c(&copy[..60]);
            copy[60..].copy_from_slice(&sum.to_le_bytes());
        }
        assert_eq!(FileHeader::decode(&bytes), Err(HeaderError::Version { major: 5 }));
        assert_eq!(FileHeader::decode(&[0; HEADER_LEN]), Err(HeaderError::NotOurs));
    }

    proptest::proptest! {
        #[test]
        fn the_salt_of_a_frame_is_among_its_possible_salts(salt: u64, offset: u32, payload: Vec<u8>) {
            let mut out = Vec::new();
            Framer::new(salt, offset.into()).frame(1, &payload, &mut out);
            let (header, payload) = FrameHeader::split_unchecked(&out).expect("a whole frame");
            assert!(FrameHeader::possible_salts(offset.into(), header, payload).any(|found| found == salt));
        }
    }

    #[test]
    fn a_frame_is_valid_only_at_its_offset_in_its_file() {
        let mut out = Vec::new();
        Framer::new(99, 1000).frame(1, b"payload", &mut out);
        let (bytes, payload) = out.split_first_chunk().expect("a whole frame");
        let header = FrameHeader::decode(99, 1000, bytes).expect("a valid header");
        assert!(header.matches_payload(99, 1000, payload));
        for (salt, offset) in [(99, 1001), (99, 0), (98, 1000), (0, 0)] {
            assert_eq!(FrameHeader::decode(salt, offset, bytes), None);
            assert!(!header.matches_payload(salt, offset, payload));
        }
    }
}
