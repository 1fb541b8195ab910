//! The fields of the bus messages about job ownership and the end of a job. See
//! docs/internals/protocol/jobs.md for the protocol, and `batch/ownership.rs` for the encoding.

use crate::types::ownership::Ownership;
use crate::types::{EndReason, Extras, JobId, NodeId, UnixMillis};

/// The sender's state of a job that has not ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobReport {
    /// The job.
    pub job: JobId,
    /// The latest ownership record that the sender has.
    pub record: Ownership,
    /// The nodes that may hold the job. Empty if the job has as many holders as its producer requested, and
    /// all have confirmed.
    pub holders: Vec<NodeId>,
    /// How many of `holders` have confirmed. These come first in the list.
    pub confirmed: u8,
    /// The extras that change while a job lives.
    pub extras: Extras<'static>,
}

/// A request to become the owner of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bid {
    /// The ID by which a consent refers to this bid.
    pub number: u32,
    /// A command needs the job at the sender, so a live owner hands it over instead of refusing.
    pub is_for_command: bool,
    /// The sender's state of the job, on which the bid is based.
    pub report: JobReport,
}

/// The payload of an END message, which announces that a job has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End {
    /// Why the job ended, if the sender knows.
    pub reason: Option<EndReason>,
    /// The [digest](super::holders_digest) of the job's holders, or 0 if the sender is not a holder.
    pub digest: u32,
    /// The sequence number among the ENDs sent to this receiver, if the END is to be confirmed as part of a
    /// range.
    pub number: Option<u32>,
    /// The sender holds the dead letter or the moved job that replaces it.
    pub has_successor: bool,
    /// The sender got the client's command without holding the job, so no node has counted the end.
    pub is_uncounted: bool,
    /// For a fan-out's END without a number: how many milliseconds ago the jobs of the bound queues were
    /// created, or 0 if unknown.
    pub age: u32,
    /// For a fan-out's END that was received: when it was sent. The decoder sets this, and it is not encoded.
    pub sent_at: Option<UnixMillis>,
}

/// A range of END sequence numbers, which may wrap around.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndRange {
    /// The first number.
    pub first: u32,
    /// How many.
    pub len: u32,
}

impl EndRange {
    /// Returns whether the range includes `number`.
    pub fn contains(self, number: u32) -> bool {
        number.wrapping_sub(self.first) < self.len
    }

    /// Returns the first number after the range.
    pub fn next(self) -> u32 {
        self.first.wrapping_add(self.len)
    }
}
