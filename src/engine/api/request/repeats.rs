//! The options of ADDJOB that say what a repeated add means.

use crate::types::JobId;

/// What a request does if a job has its key already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    /// ONCE: the key is random, so that job comes from an earlier sending of the same command.
    Once,
    /// RERUN: another job is added, which runs afterwards.
    Rerun,
    /// Internal: that other job, which follows this one.
    RerunAfter(JobId),
}
