//! The structured fields of bus messages: jobs that were added together, answers about unique keys, votes on
//! the order of job groups, and the messages to and from a queue's coordinator.
//!
//! Before a node delivers a job of a group, it asks other nodes to vote: it sends a `Motion`, and each
//! answers with a `Ballot`.

use std::borrow::Cow;

use crate::types::{BodyArg, Ctime, JobId, JobImage, Millis};

/// A job that was added in one batch with another job, and differs from that job only in these fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sibling<'a> {
    /// Its ID.
    pub id: JobId,
    /// When it was created.
    pub ctime: Ctime,
    /// Its body.
    pub body: BodyArg<'a>,
}

impl<'a> Sibling<'a> {
    /// Builds the complete job, taking the shared fields from `first`.
    pub fn image<'b>(&'b self, first: &'b JobImage<'_>) -> JobImage<'b> {
        let (queue, nodes) = (Cow::Borrowed(&*first.queue), Cow::Borrowed(&*first.nodes));
        let (id, ctime, body) = (self.id, self.ctime, BodyArg::Borrowed(self.body.bytes()));
        JobImage { id, ctime, body, queue, nodes, extras: first.extras.borrowed(), ..*first }
    }

    /// Returns an owned copy.
    pub(super) fn to_static(&self) -> Sibling<'static> {
        let body = BodyArg::Owned(self.body.bytes().to_vec());
        Sibling { id: self.id, ctime: self.ctime, body }
    }
}

/// A node's answer to the question which job has a unique key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyAnswer {
    /// The node knows no job with the key.
    Free,
    /// No job has the key, and the proposed job ID must not be used again.
    Used,
    /// The node is about to add a job with this key. The requester should ask again.
    Wait,
    /// This job has the key.
    Known(JobId, KeyStage),
}

/// The state of the job that has a unique key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyStage {
    /// No worker of this node has the job.
    Waits,
    /// A worker has the job.
    Working,
    /// The job has ended, and its key stays reserved for a while.
    Over,
}

/// A message about the delivery order of a job group (docs/internals/protocol/jobs.md, "Groups").
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupMessage {
    /// Requests the highest sequence number or fencing token that the receiver knows.
    AskClock {
        /// The request ID.
        question: u64,
    },
    /// Answers [`GroupMessage::AskClock`].
    Clock {
        /// The request ID.
        question: u64,
        /// An upper bound of all sequence numbers and tokens that the sender knows.
        clock: u64,
    },
    /// Asks for a vote on delivering a job to a worker of the sender.
    AskTurn(Motion),
    /// The vote that answers [`GroupMessage::AskTurn`].
    Turn(Ballot),
    /// An earlier job of the group has ended, so the receiver should ask again.
    AskAgain {
        /// The token of the earlier request.
        token: u64,
    },
}

/// A proposal to deliver a job of a group, on which other nodes vote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Motion {
    /// The job's queue.
    pub queue: Box<[u8]>,
    /// The job's group.
    pub group: Box<[u8]>,
    /// The job.
    pub job: JobId,
    /// The job's sequence number in its group.
    pub place: u64,
    /// The fencing token that the worker would get.
    pub token: u64,
    /// How many jobs of the group workers may have at a time. Zero means that the job is a barrier, which is
    /// delivered only after all earlier jobs of its group have ended.
    pub in_flight: u16,
    /// How long a node that agrees must remember the sequence number and the token. Zero if the group's order
    /// is not strict.
    pub remember: Millis,
}

/// One node's vote on a [`Motion`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ballot {
    /// The token of the motion.
    pub token: u64,
    /// The sender's logical clock.
    pub clock: u64,
    /// What the sender knows of the job itself.
    pub verdict: Verdict,
    /// Unfinished jobs of the group that come first; no more than workers may have at a time.
    pub ahead: Vec<JobId>,
}

/// What a node knows of the job of a [`Motion`]. The numbers are those on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing speaks against the job itself.
    Open = 0,
    /// The job has ended, or a worker has it.
    Taken = 1,
    /// The sender knows an equal or higher token.
    LowToken = 2,
    /// A later job of the group has already been delivered.
    Overtaken = 3,
}

impl Verdict {
    /// All verdicts, by their numbers.
    pub const ALL: [Verdict; 4] = [Verdict::Open, Verdict::Taken, Verdict::LowToken, Verdict::Overtaken];
}

/// The content of MATCH.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Matching {
    /// To all nodes: the sender's workers use this queue, so it must not be removed as idle.
    InUse,
    /// From a node of 0.13.0: requests permits to deliver jobs of a limited queue.
    AskPermits {
        /// Identifies the period since which the sender counts permits.
        round: u64,
        /// The permits that the sender has received in this round.
        received: u64,
        /// The jobs that the sender's workers have, plus its unused permits.
        used: u32,
        /// How many more permits the sender could use.
        wanted: u32,
    },
    /// To or from a node of 0.13.0: grants permits.
    Permits {
        /// The round of the request.
        round: u64,
        /// The total number of permits granted in that round.
        total: u64,
    },
}
