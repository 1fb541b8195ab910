//! The arguments of QSCAN and JSCAN.

use super::JobStates;
use crate::types::Filter;

/// How much work a scan does in one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanBudget {
    /// About this many elements. Zero visits a single slot of the queue or job table, which may be vacant. A negative
    /// count visits everything.
    Count(i64),
    /// Everything in one call.
    BusyLoop,
}

/// The arguments of QSCAN.
#[derive(Debug)]
pub struct QScan {
    /// The cursor from the previous page, or 0 to start.
    pub cursor: u64,
    /// The page size.
    pub budget: ScanBudget,
    /// Only queues at least this long.
    pub min_len: Option<i64>,
    /// Only queues at most this long.
    pub max_len: Option<i64>,
    /// Only queues that import at least this many jobs per second.
    pub import_rate: Option<i64>,
}

/// The arguments of JSCAN.
#[derive(Debug)]
pub struct JScan<'a> {
    /// The cursor from the previous page, or 0 to start.
    pub cursor: u64,
    /// The page size.
    pub budget: ScanBudget,
    /// Only jobs of this queue.
    pub queue: Option<&'a [u8]>,
    /// Only jobs in these states; empty means all.
    pub states: JobStates,
    /// Whether to return each job's details, or only its ID.
    pub reply: JScanReply,
    /// Only jobs that pass this filter.
    pub filter: Option<Box<Filter>>,
}

/// What JSCAN returns for each job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JScanReply {
    /// The ID.
    Id,
    /// The fields of SHOW.
    All,
}
