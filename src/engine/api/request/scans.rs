//! The arguments of the scans.

use super::JobStates;
use crate::types::Filter;

/// How far a scan goes in one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanBudget {
    /// About so many elements; zero or less than that visits little or everything as documented.
    Count(i64),
    /// Everything in one call.
    BusyLoop,
}

/// The arguments of QSCAN.
#[derive(Debug)]
pub struct QScan {
    /// Where to go on; 0 starts.
    pub cursor: u64,
    /// How far.
    pub budget: ScanBudget,
    /// Only queues at least this long.
    pub min_len: Option<i64>,
    /// Only queues at most this long.
    pub max_len: Option<i64>,
    /// Only queues that import at least so many jobs per second.
    pub import_rate: Option<i64>,
}

/// The arguments of JSCAN.
#[derive(Debug)]
pub struct JScan<'a> {
    /// Where to go on; 0 starts.
    pub cursor: u64,
    /// How far.
    pub budget: ScanBudget,
    /// Only jobs of this queue.
    pub queue: Option<&'a [u8]>,
    /// Only jobs in these states; empty means all.
    pub states: JobStates,
    /// Whether to tell everything about each job, or its ID only.
    pub reply: JScanReply,
    /// Only jobs whose attributes pass.
    pub filter: Option<Box<Filter>>,
}

/// What JSCAN tells about each job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JScanReply {
    /// The ID.
    Id,
    /// What SHOW tells.
    All,
}
