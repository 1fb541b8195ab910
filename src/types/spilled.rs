//! Types for job bodies that were spilled from memory to segment files: their locations, pending reads and
//! statistics.
//!
//! The engine does no I/O, so it leaves each read to its driver.

use std::sync::{Arc, OnceLock};

use super::extras::SPILLED;
use super::{Extras, JobId};

/// Where a body is on this node's disk. It has no meaning on another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SpilledBody {
    /// The number of the segment.
    pub segment: u32,
    /// Where the body's checksums begin in it.
    pub offset: u32,
    /// The length of the body.
    pub len: u32,
    pub(crate) key: SegmentKey,
}

/// Distinguishes a segment from others with the same number, written by another node or at another time.
///
/// References hold it, and checksums cover it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SegmentKey(pub(crate) Option<[u8; 3]>);

impl SegmentKey {
    /// The key of segments from release 0.2, which have none.
    pub(crate) const NONE: SegmentKey = SegmentKey(None);
}

impl SpilledBody {
    /// The bytes of checksums before each body.
    pub(crate) const CHECKSUMS: usize = 8;
    /// How much of a body can be read and verified without the rest.
    pub(crate) const HEAD: usize = 256;

    /// The bytes that the body and its checksums occupy in the segment.
    pub(crate) fn size(self) -> u64 {
        SpilledBody::CHECKSUMS as u64 + u64::from(self.len)
    }

    /// Encodes the location as the value of the `SPILLED` extra: three little-endian numbers, then the key if there
    /// is one.
    pub(crate) fn to_bytes(self) -> Vec<u8> {
        let place = [self.segment, self.offset, self.len].map(u32::to_le_bytes);
        [place.as_flattened(), self.key.0.as_slice().as_flattened()].concat()
    }

    /// Reads the location from the extras of an AOF record or an outcome.
    #[inline]
    pub fn of(extras: &Extras<'_>) -> Option<SpilledBody> {
        let (&[segment, offset, len], key) = extras.get(SPILLED)?.as_chunks() else { return None };
        let key = if key.is_empty() { SegmentKey::NONE } else { SegmentKey(Some(key.try_into().ok()?)) };
        let [segment, offset, len] = [segment, offset, len].map(u32::from_le_bytes);
        Some(SpilledBody { segment, offset, len, key })
    }
}

/// Why a spilled body could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadFailure {
    /// The stored bytes are damaged, so this replica's body is lost.
    Corrupt,
    /// The read failed, or the file is truncated or is not the expected one. A later read may succeed.
    Unreadable,
}

/// One read of a spilled body. Replies and messages hold it in place of the bytes, and the driver completes it.
#[derive(Clone, Debug)]
pub struct PendingBody(Arc<Read>);

#[derive(Debug)]
struct Read {
    job: JobId,
    at: SpilledBody,
    len: usize,
    result: OnceLock<Result<Vec<u8>, ReadFailure>>,
    /// The file and the system's reason, if the read has failed.
    explanation: OnceLock<Box<(String, String)>>,
}

impl PendingBody {
    /// Creates a read of the whole body.
    pub(crate) fn whole(job: JobId, at: SpilledBody) -> PendingBody {
        PendingBody(Arc::new(Read {
            job,
            at,
            len: at.len as usize,
            result: OnceLock::new(),
            explanation: OnceLock::new(),
        }))
    }

    /// Creates a read of at most the first [`SpilledBody::HEAD`] bytes.
    pub(crate) fn head(job: JobId, at: SpilledBody) -> PendingBody {
        let len = SpilledBody::HEAD.min(at.len as usize);
        PendingBody(Arc::new(Read { job, at, len, result: OnceLock::new(), explanation: OnceLock::new() }))
    }

    /// The job or outcome whose body it is.
    pub fn job(&self) -> JobId {
        self.0.job
    }

    /// Where the body is.
    pub fn at(&self) -> SpilledBody {
        self.0.at
    }

    /// How many bytes are wanted.
    pub fn wanted(&self) -> usize {
        self.0.len
    }

    /// Completes the read. Only the first result counts.
    pub fn complete(&self, result: Result<Vec<u8>, ReadFailure>) {
        assert!(result.as_ref().map_or(true, |bytes| bytes.len() == self.wanted()));
        let _ = self.0.result.set(result);
    }

    /// Completes the read with a failure, and records the file and the reason.
    pub(crate) fn fail(&self, failure: ReadFailure, file: String, reason: String) {
        let _ = self.0.explanation.set(Box::new((file, reason)));
        self.complete(Err(failure));
    }

    /// The file and the reason of a failure.
    pub(crate) fn explanation(&self) -> Option<(&str, &str)> {
        self.0.explanation.get().map(|both| (&*both.0, &*both.1))
    }

    /// Whether the read has succeeded or failed.
    pub fn is_complete(&self) -> bool {
        self.0.result.get().is_some()
    }

    /// The bytes, if the read has succeeded.
    pub fn bytes(&self) -> Option<&[u8]> {
        self.0.result.get()?.as_deref().ok()
    }

    /// Why the read has failed, if it has.
    pub fn failure(&self) -> Option<ReadFailure> {
        self.0.result.get()?.as_ref().err().copied()
    }

    /// Whether this is the last handle to the read, so that nothing else waits for it.
    pub(crate) fn is_abandoned(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}

/// Whether bodies can move to disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SpillState {
    #[default]
    Off,
    Ok,
    /// The segments have reached `spill-max-bytes`.
    Full,
    /// The rest of the disk is reserved for the append-only file.
    DiskFull,
    /// The last segment could not be written.
    Error,
}

impl SpillState {
    pub(crate) fn word(self) -> &'static str {
        match self {
            SpillState::Off => "off",
            SpillState::Ok => "ok",
            SpillState::Full => "full",
            SpillState::DiskFull => "disk-full",
            SpillState::Error => "error",
        }
    }
}

/// What INFO, the metrics and the dashboard show of spilled bodies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SpillStats {
    pub(crate) state: SpillState,
    pub(crate) bodies: u64,
    pub(crate) live_bytes: u64,
    pub(crate) disk_bytes: u64,
    pub(crate) max_bytes: u64,
    pub(crate) segments: u64,
    pub(crate) written_bytes: u64,
    pub(crate) reads: u64,
    pub(crate) cached_reads: u64,
    pub(crate) pending_reads: u64,
    pub(crate) read_errors: u64,
    pub(crate) corrupt_bodies: u64,
}
