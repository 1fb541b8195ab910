//! Segments: immutable files with the bodies that do not fit in memory.
//!
//! Bodies follow the header (`segment_header.rs`) without gaps:
//!
//! | offset | size | field                               |
//! |--------|------|-------------------------------------|
//! | 0      | 4    | CRC-32C of the first 256 bytes      |
//! | 4      | 4    | CRC-32C of the whole body           |
//! | 8      | n    | body                                |
//!
//! The job's AOF record holds the segment number, the offset, the length and the segment's key, which is a
//! hash of the node, the time and the jobs. Both checksums cover these four values too, so a body is valid at
//! only one offset of one file. The reader takes the key from the record, so jobs can share a body, and a
//! node with another ID can load the files.
//!
//! No record names a segment before it is durable, so a segment needs no temporary name.
//!
//! A `SpilledBody` is the location of a body in a segment. The engine plans a segment with `NewSegment::add`,
//! another thread calls `write`, and the engine then gets each location from `place_of`. A body's *head* is
//! its first 256 bytes, which a search reads and verifies without the rest.

use std::io;
use std::sync::Arc;

use super::chain::Names;
use super::layer::{FileLayer, uninterrupted, write_all};
use super::segment_header::{SEGMENT_HEADER_LEN, SegmentFault, fault_of, header, read_exactly};
use super::writer::Failure;
use crate::types::{ReadFailure, SegmentKey, SpilledBody};

/// The size of the write buffer. Bodies of at least this size are written directly.
const WRITE_BUFFER_LEN: usize = 256 << 10;

/// A body that is to go into a segment.
#[derive(Clone, Copy, Debug)]
pub(crate) enum BodySource<'a> {
    /// A body in memory, which the segment copies.
    Bytes(&'a [u8]),
    /// A reference-counted body in memory, which needs no copy.
    Shared(&'a Arc<Vec<u8>>),
    /// A body that is moved from another segment.
    Spilled(SpilledBody),
}

impl BodySource<'_> {
    pub(crate) fn len(self) -> usize {
        match self {
            BodySource::Bytes(bytes) => bytes.len(),
            BodySource::Shared(bytes) => bytes.len(),
            BodySource::Spilled(at) => at.len as usize,
        }
    }
}

/// Where a planned segment gets the bytes of one body.
#[derive(Debug)]
enum Part {
    /// The body starts at this offset in `NewSegment::copied`.
    Copied(usize),
    Shared(Arc<Vec<u8>>),
    Spilled(SpilledBody),
}

/// The planned contents of a segment that has not been written yet.
#[derive(Debug)]
pub struct NewSegment {
    number: u32,
    key: SegmentKey,
    size: u64,
    /// Each body's location in the new segment, and its source.
    parts: Vec<(SpilledBody, Part)>,
    copied: Vec<u8>,
}

/// The bodies that a new segment lacks because they could not be read from their old segments, by their old
/// locations.
pub type Unmoved = Vec<(SpilledBody, ReadFailure)>;

impl NewSegment {
    /// Creates an empty segment. `capacity` estimates how many bytes will be copied into it.
    pub(crate) fn new(number: u32, key: SegmentKey, capacity: usize) -> NewSegment {
        NewSegment {
            number,
            key,
            size: SEGMENT_HEADER_LEN,
            parts: Vec::new(),
            copied: Vec::with_capacity(capacity),
        }
    }

    /// Returns the segment's number.
    pub fn number(&self) -> u32 {
        self.number
    }

    /// Returns the size that the file will have.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Returns the average space that a body takes in the file.
    pub(crate) fn bytes_per_body(&self) -> u64 {
        self.size / self.parts.len().max(1) as u64
    }

    /// Returns whether the bodies come from other segments, so that writing this one frees more space than it
    /// uses.
    pub fn is_compaction(&self) -> bool {
        matches!(self.parts.first(), Some((_, Part::Spilled(_))))
    }

    /// Appends a body, and returns its index.
    pub(crate) fn add(&mut self, source: BodySource<'_>) -> usize {
        let offset = u32::try_from(self.size).expect("a segment ends with the body that fills it");
        let at = SpilledBody { segment: self.number, offset, len: source.len() as u32, key: self.key };
        let part = match source {
            BodySource::Bytes(bytes) => {
                self.copied.extend_from_slice(bytes);
                Part::Copied(self.copied.len() - bytes.len())
            }
            BodySource::Shared(bytes) => Part::Shared(Arc::clone(bytes)),
            BodySource::Spilled(old) => Part::Spilled(old),
        };
        self.size += at.size();
        self.parts.push((at, part));
        self.parts.len() - 1
    }

    /// Returns the location of the body with this index, if that body equals `source`. The caller passes the
    /// job's current body, which may have changed while the segment was written.
    pub(crate) fn place_of(&self, index: usize, source: BodySource<'_>) -> Option<SpilledBody> {
        let (at, part) = &self.parts[index];
        let is_equal = match (part, source) {
            (Part::Copied(start), BodySource::Bytes(bytes)) => self.copy_at(*start, *at) == bytes,
            (Part::Copied(start), BodySource::Shared(bytes)) => self.copy_at(*start, *at) == &bytes[..],
            (Part::Shared(own), BodySource::Shared(bytes)) => own == bytes,
            (Part::Spilled(old), BodySource::Spilled(now)) => *old == now,
            _ => false,
        };
        is_equal.then_some(*at)
    }

    fn copy_at(&self, start: usize, at: SpilledBody) -> &[u8] {
        &self.copied[start..][..at.len as usize]
    }

    /// Writes the file and makes it durable. After a failure, tries to remove the file.
    pub fn write<L: FileLayer>(&self, layer: &mut L, names: &Names) -> Result<Unmoved, Failure> {
        let name = names.segment(self.number);
        let written = self.write_file(layer, names, &name);
        if written.is_err() {
            let _ = layer.remove(&name);
        }
        written
    }

    fn write_file<L: FileLayer>(&self, layer: &mut L, names: &Names, name: &str) -> Result<Unmoved, Failure> {
        let file = uninterrupted(|| layer.create(name)).map_err(|error| Failure::new("open", &error))?;
        let mut buffer = header(self.number, self.key).to_vec();
        let (mut written, mut unmoved, mut reader) = (0, Vec::new(), SegmentReader::default());
        let mut write = |layer: &mut L, bytes: &[u8]| {
            write_all(layer, &file, written, bytes).map_err(|error| Failure::new("write", &error))?;
            written += bytes.len() as u64;
            Ok(())
        };
        for (at, part) in &self.parts {
            let moved;
            let body = match part {
                Part::Copied(start) => self.copy_at(*start, *at),
                Part::Shared(bytes) => bytes,
                Part::Spilled(old) => {
                    // Zeros stand in for an unreadable body, so that the later bodies keep their planned
                    // offsets.
                    moved = reader.read(layer, names, *old, old.len as usize).unwrap_or_else(|failure| {
                        unmoved.push((*old, failure));
                        vec![0; old.len as usize]
                    });
                    &moved
                }
            };
            let (head, whole) = checksums(*at, body);
            buffer.extend(head.into_iter().chain(whole));
            // A small body goes into the buffer, and a large one is written directly. One of the two is
            // empty.
            let (buffered, direct) =
                body.split_at(if body.len() < WRITE_BUFFER_LEN { body.len() } else { 0 });
            buffer.extend_from_slice(buffered);
            if buffer.len() >= WRITE_BUFFER_LEN || !direct.is_empty() {
                write(layer, &buffer)?;
                write(layer, direct)?;
                buffer.clear();
            }
        }
        write(layer, &buffer)?;
        uninterrupted(|| layer.sync(&file)).map_err(|error| Failure::new("fsync", &error))?;
        uninterrupted(|| layer.sync_dir()).map_err(|error| Failure::new("fsync of the directory", &error))?;
        Ok(unmoved)
    }
}

/// Computes the checksums of the head (the first 256 bytes) of `body`, and of all of `body`.
fn checksums(at: SpilledBody, body: &[u8]) -> ([u8; 4], [u8; 4]) {
    let (head, rest) = body.split_at(body.len().min(SpilledBody::HEAD));
    let of_head = crc32c::crc32c_append(crc32c::crc32c(&at.to_bytes()), head);
    (of_head.to_le_bytes(), crc32c::crc32c_append(of_head, rest).to_le_bytes())
}

/// Verifies the bytes read at a body's location, and returns them without the checksums. `read` holds the
/// checksums, followed by the body's head or the whole body.
pub(crate) fn verify_body(at: SpilledBody, mut read: Vec<u8>) -> Result<Vec<u8>, ReadFailure> {
    let (stored, body) = read.split_at(SpilledBody::CHECKSUMS);
    let (head, whole) = checksums(at, body);
    // The second checksum can be verified only if the whole body was read.
    if stored[..4] != head || (body.len() == at.len as usize && stored[4..] != whole) {
        return Err(ReadFailure::Corrupt);
    }
    read.drain(..SpilledBody::CHECKSUMS);
    Ok(read)
}

/// Reads `wanted` bytes of a body from its open segment: the head, or all.
fn read_body<L: FileLayer>(
    layer: &mut L,
    file: &L::File,
    at: SpilledBody,
    wanted: usize,
) -> Result<Vec<u8>, ReadFailure> {
    read_body_with_reason(layer, file, at, wanted).map_err(|(failure, _)| failure)
}

/// Like `read_body`, but a failure also has a description for the operator.
pub(crate) fn read_body_with_reason<L: FileLayer>(
    layer: &mut L,
    file: &L::File,
    at: SpilledBody,
    wanted: usize,
) -> Result<Vec<u8>, (ReadFailure, String)> {
    let unreadable = |reason: &str| (ReadFailure::Unreadable, reason.to_owned());
    let read = |layer: &mut L| {
        let mut bytes = vec![0; SpilledBody::CHECKSUMS + wanted];
        match read_exactly(layer, file, at.offset.into(), &mut bytes) {
            Ok(true) => verify_body(at, bytes).map_err(|failure| (failure, "wrong checksum".to_owned())),
            Ok(false) => Err(unreadable("the file is cut off")),
            Err(error) => Err(unreadable(&Failure::new("read", &error).reason)),
        }
    };
    // A wrong checksum counts as corruption only in the right, complete file. Otherwise the body counts as
    // unreadable, because an operator may still restore the file.
    match read(layer) {
        Err((ReadFailure::Corrupt, _)) => match fault_of(layer, file, at) {
            // The first read may have seen another file, which was then overwritten with the right one.
            Ok(None) => read(layer),
            Ok(Some(SegmentFault::CutOff)) => Err(unreadable("the file is cut off")),
            Ok(Some(SegmentFault::Foreign)) => Err(unreadable("the file is from another node or backup")),
            Err(error) => Err(unreadable(&Failure::new("read", &error).reason)),
        },
        result => result,
    }
}

/// Reads bodies, and keeps the last segment open.
#[derive(Debug)]
pub struct SegmentReader<F> {
    open: Option<(u32, F)>,
}

impl<F> Default for SegmentReader<F> {
    fn default() -> SegmentReader<F> {
        SegmentReader { open: None }
    }
}

impl<F> SegmentReader<F> {
    /// Reads `wanted` bytes of a body: its head, or all of it. A missing file counts as unreadable instead of
    /// corrupt, because an operator may restore it.
    pub fn read<L: FileLayer<File = F>>(
        &mut self,
        layer: &mut L,
        names: &Names,
        at: SpilledBody,
        wanted: usize,
    ) -> Result<Vec<u8>, ReadFailure> {
        let file = self.open(layer, names, at.segment).map_err(|_| ReadFailure::Unreadable)?;
        let result = read_body(layer, file, at, wanted);
        // Closes the file after an error, so that the next read finds a replacement.
        self.open.take_if(|_| result.is_err());
        result
    }

    /// Explains why a body cannot be read, if the file's header or size shows the reason.
    pub(crate) fn fault<L: FileLayer<File = F>>(
        &mut self,
        layer: &mut L,
        names: &Names,
        at: SpilledBody,
    ) -> Option<SegmentFault> {
        let file = self.open(layer, names, at.segment).ok()?;
        fault_of(layer, file, at).ok()?.filter(|_| read_body(layer, file, at, at.len as usize).is_err())
    }

    /// Returns the file of a segment, and opens it unless it was the last one used.
    fn open<L: FileLayer<File = F>>(&mut self, layer: &mut L, names: &Names, segment: u32) -> io::Result<&F> {
        let file = match self.open.take() {
            Some((number, file)) if number == segment => file,
            _ => uninterrupted(|| layer.open(&names.segment(segment)))?,
        };
        Ok(&self.open.insert((segment, file)).1)
    }
}

/// Lists the numbers and sizes of the segments in a directory, without reading their contents.
pub fn list_segments<L: FileLayer>(layer: &mut L, names: &Names) -> io::Result<Vec<(u32, u64)>> {
    let listed = uninterrupted(|| layer.list())?;
    let mut segments = Vec::new();
    for (number, name) in listed.iter().filter_map(|name| Some((names.segment_number(name)?, name))) {
        let size = uninterrupted(|| layer.open(name)).and_then(|file| uninterrupted(|| layer.size(&file)));
        segments
            .push((number, size.map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))?));
    }
    segments.sort_unstable();
    Ok(segments)
}
