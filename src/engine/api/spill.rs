//! The interface between the driver and the engine for spilling job bodies from memory to segment files, and
//! for reading them back.

use super::input::HandedJob;
use crate::aof::Unmoved;
use crate::types::pages::PageRequest;
use crate::types::{Ctime, Filter, JobId, NodeId, PendingBody};

/// What the driver reports about spilled bodies.
#[derive(Debug)]
pub enum SpillInput<'a> {
    /// Do a bounded batch of spilling or compaction.
    Work,
    /// The write of a segment has finished.
    Written {
        /// The segment's number.
        number: u32,
        /// The bodies that could not be moved into the segment, or `None` if the write failed and the segment
        /// does not exist.
        result: Option<Unmoved>,
    },
    /// A read has failed. A corrupt body is dropped, and an unreadable one is requested from other nodes.
    ReadFailed(&'a PendingBody),
    /// The reply with this job was not sent, because the job's own body could not be read.
    Postpone(&'a HandedJob),
    /// The replies with these jobs still wait for the disk, so their leases must not run out.
    RenewLeases(&'a [HandedJob]),
    /// All reads of a fetch are complete.
    Resume(Box<Fetch>),
}

/// The thresholds and size limits of spilling. All are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpillLimits {
    /// Bodies are spilled while more memory than this is in use.
    pub above: u64,
    /// Above this memory use, producers wait while segment writes are behind.
    pub throttle_above: u64,
    /// Above this memory use, producers wait for all spilling, so that no job is refused while spilling can
    /// still free memory.
    pub wait_above: u64,
    /// Shorter bodies stay in memory.
    pub shortest: usize,
    /// This many bytes of new bodies trigger a search for bodies to spill.
    pub trigger_bytes: u64,
    /// A segment ends with the body that reaches this size.
    pub segment_bytes: u64,
    /// The limit for all segments together.
    pub max_bytes: u64,
}

impl SpillLimits {
    /// Derives the limits from `maxmemory` and `spill-max-bytes`. Returns `None` if either is 0.
    pub fn new(maxmemory: u64, max_bytes: u64) -> Option<SpillLimits> {
        // About five segments' worth of bodies are in memory at a time: being collected, being written, or
        // not yet searched for.
        let segment_bytes = (maxmemory / 128).clamp(64 << 10, 8 << 20).min(max_bytes.div_ceil(8));
        (maxmemory > 0 && max_bytes > 0).then_some(SpillLimits {
            above: maxmemory / 2,
            throttle_above: maxmemory / 10 * 7,
            wait_above: maxmemory / 10 * 9,
            shortest: 64,
            trigger_bytes: segment_bytes,
            segment_bytes,
            max_bytes,
        })
    }

    /// Returns limits that spill no body, but still compact the existing segments.
    pub(crate) fn only_compaction(maxmemory: u64) -> SpillLimits {
        let limits = SpillLimits::new(maxmemory.max(1), u64::MAX).expect("neither is 0");
        SpillLimits { above: u64::MAX, throttle_above: u64::MAX, wait_above: u64::MAX, ..limits }
    }

    /// Returns limits that spill every body at once, for tests.
    #[cfg(feature = "internals")]
    pub fn everything() -> SpillLimits {
        SpillLimits {
            above: 0,
            throttle_above: u64::MAX,
            wait_above: u64::MAX,
            shortest: 1,
            trigger_bytes: 1,
            segment_bytes: 64 << 10,
            max_bytes: u64::MAX,
        }
    }
}

/// Reads of spilled bodies that the engine needs before it can continue an operation. The driver completes
/// them, and returns the fetch in `SpillInput::Resume`.
#[derive(Debug)]
pub struct Fetch {
    /// The reads. Some may be complete already.
    pub bodies: Vec<PendingBody>,
    pub(crate) purpose: Purpose,
}

/// The operation that waits for a fetch, with all that is needed to retry it. The engine keeps no record of
/// fetches.
#[derive(Debug)]
pub(crate) enum Purpose {
    /// A page of the dashboard or of FIND.
    Page { asked_by: NodeId, request_id: u64, request: Box<PageRequest> },
    /// A round of QREAD or REPLAY.
    Retained { asked_by: NodeId, request_id: u64, range: RetainedRange },
    /// The next batch of ENQUEUE IN or CANCEL IN.
    Bulk { asked_by: NodeId, request: u64 },
    /// The cache of bodies for filters.
    Filters,
    /// A body that another holder cannot read.
    Body { id: JobId, to: NodeId },
    /// An outcome that a leaving node offers to another one.
    Outcome { id: JobId, to: NodeId },
    /// A probe of whether a segment with read errors is readable again.
    Probe,
}

/// Which retained jobs a node is asked for.
#[derive(Debug)]
pub(crate) struct RetainedRange {
    pub(crate) queue: Box<[u8]>,
    pub(crate) from: Ctime,
    pub(crate) to: Ctime,
    pub(crate) count: u32,
    pub(crate) filter: Option<Filter>,
}
