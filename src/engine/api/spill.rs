//! What the driver and the engine tell each other about spilled bodies.

use super::input::HandedJob;
use crate::aof::Unmoved;
use crate::types::{Ctime, Filter, JobId, JobSearch, NodeId, PendingBody};

/// What the driver reports about spilled bodies.
#[derive(Debug)]
pub enum SpillInput<'a> {
    /// It is time for a bounded piece of spilling or compaction.
    Work,
    /// The write of a segment has ended.
    Written {
        /// Which segment.
        number: u32,
        /// The bodies that could not be moved into it. `None`: it could not be written, and does not exist.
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

/// When bodies move to segments, and how many.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SpillLimits {
    /// Bodies move while more memory than this is in use.
    pub above: u64,
    /// Above this, producers wait while the disk is behind.
    pub throttle_above: u64,
    /// Above this, they wait for all spilling, so that none is refused while bodies can still make room.
    pub wait_above: u64,
    /// Shorter bodies stay in memory.
    pub shortest: usize,
    /// So many bytes of new bodies start a search.
    pub trigger_bytes: u64,
    /// A segment ends with the body that reaches this size.
    pub segment_bytes: u64,
    /// The limit for all segments together.
    pub max_bytes: u64,
}

impl SpillLimits {
    /// The limits for these values of `maxmemory` and `spill-max-bytes`. `None` if either is 0.
    pub fn new(maxmemory: u64, max_bytes: u64) -> Option<SpillLimits> {
        // About five segments are in memory at a time: being collected, being written, and not yet looked for.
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

    /// No body leaves memory, but the segments that exist are compacted.
    pub(crate) fn only_compaction(maxmemory: u64) -> SpillLimits {
        let limits = SpillLimits::new(maxmemory.max(1), u64::MAX).expect("neither is 0");
        SpillLimits { above: u64::MAX, throttle_above: u64::MAX, wait_above: u64::MAX, ..limits }
    }

    /// Every body moves at once. For tests.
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

/// Bodies that the engine must see before it can go on with something. The driver completes the reads, and hands this back.
#[derive(Debug)]
#[non_exhaustive]
pub struct Fetch {
    /// The reads. Some may be complete already.
    pub bodies: Vec<PendingBody>,
    pub(crate) purpose: Purpose,
}

/// What a fetch is for, with all that is needed to try it again. The engine keeps no record of fetches.
#[derive(Debug)]
pub(crate) enum Purpose {
    /// A page of the dashboard or of FIND.
    Page { asked_by: NodeId, question: u64, cursor: u64, search: Option<JobSearch<'static>> },
    /// A round of QREAD or REPLAY.
    Retained { asked_by: NodeId, question: u64, range: RetainedRange },
    /// The next piece of ENQUEUE IN or CANCEL IN.
    Bulk { asked_by: NodeId, request: u64 },
    /// The cache of bodies for filters.
    Filters,
    /// A body that another holder cannot read.
    Body { id: JobId, to: NodeId },
    /// An outcome that a leaving node offers to another one.
    Outcome { id: JobId, to: NodeId },
    /// Whether bodies in a segment with read errors can be read.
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
