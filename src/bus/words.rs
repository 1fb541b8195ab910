//! What some messages say beside names and numbers: what is known of a key, where jobs and workers are, jobs that were added together.

use std::borrow::Cow;

use crate::types::{BodyArg, Ctime, JobId, JobImage, Millis, NodeId};

/// A job that was added together with another one, and differs from it in nothing but this.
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
    /// The whole job, given the one that it was added with.
    pub fn image<'b>(&'b self, first: &'b JobImage<'_>) -> JobImage<'b> {
        let (queue, nodes) = (Cow::Borrowed(&*first.queue), Cow::Borrowed(&*first.nodes));
        let (id, ctime, body) = (self.id, self.ctime, BodyArg::Borrowed(self.body.bytes()));
        JobImage { id, ctime, body, queue, nodes, extras: first.extras.borrowed(), ..*first }
    }

    /// A copy that borrows nothing.
    pub(super) fn to_static(&self) -> Sibling<'static> {
        let body = BodyArg::Owned(self.body.bytes().to_vec());
        Sibling { id: self.id, ctime: self.ctime, body }
    }
}

/// What a node knows of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyAnswer {
    /// Nothing.
    Free,
    /// No job has it, and the proposed ID must not be used again.
    Used,
    /// "I am about to add a job with this key, ask again."
    Wait,
    /// This job has it.
    Known(JobId, KeyStage),
}

/// What is done with a job that has a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyStage {
    /// No worker of this node has it.
    Waits,
    /// A worker has it.
    Working,
    /// It is over, and its key stays taken for a while.
    Over,
}

/// What nodes tell each other about groups (docs/internals/protocol/jobs.md, "Groups").
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupWord {
    /// "What is the highest place or token that you know?"
    AskClock {
        /// The question, as its answer names it.
        question: u64,
    },
    /// The answer.
    Clock {
        /// To which question.
        question: u64,
        /// No place and no token that the sender knows is higher.
        clock: u64,
    },
    /// "May a worker here have this job?"
    AskTurn(Motion),
    /// The answer.
    Turn(Ballot),
    /// "A job that came before yours has ended."
    AskAgain {
        /// The token of the question.
        token: u64,
    },
}

/// A job that a node wants to hand to a worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Motion {
    /// The job's queue.
    pub queue: Box<[u8]>,
    /// The job's group.
    pub group: Box<[u8]>,
    /// The job.
    pub job: JobId,
    /// The job's place in its group.
    pub place: u64,
    /// The token that the worker would get.
    pub token: u64,
    /// How many jobs of the group workers may have at a time. Zero: the job is a barrier.
    pub in_flight: u16,
    /// How long a node that agrees must remember place and token. Zero: the order is soft.
    pub remember: Millis,
}

/// One node's answer to a [`Motion`].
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
    /// The job is over, or a worker has it.
    Taken = 1,
    /// The sender knows a token that is not lower.
    LowToken = 2,
    /// A later job of the group has had its turn.
    Overtaken = 3,
}

impl Verdict {
    /// All verdicts, by their numbers.
    pub const ALL: [Verdict; 4] = [Verdict::Open, Verdict::Taken, Verdict::LowToken, Verdict::Overtaken];
}

/// What nodes and the meeting point of a queue tell each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Matching {
    /// "Workers here want jobs."
    Seek {
        /// How many.
        jobs: u32,
        /// Whether that is all that the sender seeks; otherwise so many more than before.
        in_all: bool,
    },
    /// "They want so many fewer."
    Withdraw {
        /// How many.
        jobs: u32,
    },
    /// "Jobs wait here, and no worker takes them."
    Offer {
        /// How many in all; 0 if there are none any more.
        jobs: u32,
    },
    /// "A client here wants a job now or none." Answered with a job, or with [`Matching::Nothing`].
    Poll,
    /// From the meeting point: "Send jobs to this node."
    Call {
        /// Where workers want them.
        node: NodeId,
        /// How many.
        jobs: u32,
        /// Whether a client there waits for nothing but an answer.
        is_poll: bool,
    },
    /// The answer to [`Matching::Call`], if there were not so many: "So many are missing."
    Missing {
        /// Where workers want them.
        node: NodeId,
        /// How many.
        jobs: u32,
        /// As in the call.
        is_poll: bool,
    },
    /// From the meeting point: "Nobody has a job for your client that asked first."
    Nothing,
    /// To all nodes: "Workers here ask for jobs of this queue, which is removed when it is idle."
    InUse,
    /// "So many jobs of this limited queue could go to workers here now."
    AskPermits {
        /// Since when the sender counts.
        round: u64,
        /// Permits that it has got since then.
        received: u64,
        /// Jobs that workers have there, and permits that are not used.
        used: u32,
        /// How many more it could use.
        wanted: u32,
    },
    /// "So many permits are yours."
    Permits {
        /// That of the question.
        round: u64,
        /// In all since then.
        total: u64,
    },
}
