//! The fields of the messages about the owner and the end of a job (docs/internals/protocol/jobs.md).

use crate::types::ownership::Ownership;
use crate::types::{EndReason, Extras, JobId, NodeId, UnixMillis};

/// What the sender knows of a job that is not over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobReport {
    /// The job.
    pub job: JobId,
    /// The latest record that the sender has.
    pub record: Ownership,
    /// The nodes that may hold the job. Empty if they are as many as its producer asked for, and all have confirmed.
    pub holders: Vec<NodeId>,
    /// How many of them, from the first on, have confirmed.
    pub confirmed: u8,
    /// The extras that change while a job lives.
    pub extras: Extras<'static>,
}

/// The sender wants to own a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bid {
    /// Names the bid in a consent.
    pub number: u32,
    /// A command needs the job at the sender, so a live owner hands it over instead of refusing.
    pub is_for_command: bool,
    /// What the bid is based on.
    pub report: JobReport,
}

/// A job is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End {
    /// Why, if the sender knows.
    pub reason: Option<EndReason>,
    /// The [digest](super::holders_digest) of its holders; 0 if the sender is none of them.
    pub digest: u32,
    /// Its place among the ENDs to this receiver, if it is to be confirmed together with others.
    pub number: Option<u32>,
    /// The sender holds the dead letter or the moved job that replaces it.
    pub has_successor: bool,
    /// The sender got the client's command without holding the job, so no node has counted the end.
    pub is_uncounted: bool,
    /// In an END of a fan-out without a number: how many milliseconds ago the bound jobs were made. 0 if that is not known.
    pub age: u32,
    /// In an END that has arrived for a fan-out: when it was sent. Not encoded.
    pub sent_at: Option<UnixMillis>,
}

/// Consecutive numbers of ENDs. They wrap around.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndRange {
    /// The first number.
    pub first: u32,
    /// How many.
    pub len: u32,
}

impl EndRange {
    /// Whether the number is one of them.
    pub fn contains(self, number: u32) -> bool {
        number.wrapping_sub(self.first) < self.len
    }

    /// The number behind the last.
    pub fn next(self) -> u32 {
        self.first.wrapping_add(self.len)
    }
}
