//! The ownership record of a job: which node may deliver it, and what that node last said about it.

use std::cmp::Ordering;

use super::{NodeId, UnixMillis};

/// Orders the ownership records of one job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Version {
    /// Grows whenever the job changes its owner.
    pub term: u32,
    /// The owner in this term, or [`Version::UNKNOWN_OWNER`].
    pub owner: NodeId,
    /// Grows whenever the owner changes the job.
    pub step: u16,
}

impl Version {
    /// Stands for an owner that the sender cannot name.
    pub const UNKNOWN_OWNER: NodeId = NodeId::from_bytes([0; 20]);
    pub(crate) const LEN: usize = 26;

    /// Whether no owner has issued the record: its holder has inferred it, for example from who sent the replica.
    pub fn is_implied(&self) -> bool {
        self.term == 0 && self.step == 0
    }

    /// Implied records are equal, and precede all others. Two owners of one term are ordered by their IDs.
    pub fn order(&self, other: &Version) -> Ordering {
        if self.is_implied() || other.is_implied() {
            return other.is_implied().cmp(&self.is_implied());
        }
        let is_named = ![self.owner, other.owner].contains(&Version::UNKNOWN_OWNER);
        let owners = if is_named { self.owner.bytes().cmp(other.owner.bytes()) } else { Ordering::Equal };
        self.term.cmp(&other.term).then(owners).then(self.step.cmp(&other.step))
    }

    /// Whether a node that adopts this record must bid before it owns the job. It may have consented to a bid in `own_term`.
    pub(crate) fn leaves_contested(&self, me: NodeId, is_contested: bool, own_term: u32) -> bool {
        self.owner == me || is_contested && self.term <= own_term
    }

    pub(crate) fn to_bytes(self) -> [u8; Version::LEN] {
        let mut bytes = [0; Version::LEN];
        bytes[..4].copy_from_slice(&self.term.to_le_bytes());
        bytes[4..6].copy_from_slice(&self.step.to_le_bytes());
        bytes[6..].copy_from_slice(self.owner.bytes());
        bytes
    }

    pub(crate) fn from_bytes([a, b, c, d, e, f, owner @ ..]: [u8; Version::LEN]) -> Version {
        let (term, step) = (u32::from_le_bytes([a, b, c, d]), u16::from_le_bytes([e, f]));
        Version { term, owner: NodeId::from_bytes(owner), step }
    }
}

/// What a job waits for at its owner. The numbers are stored and sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Stage {
    /// For a worker. The owner may have delivered it within the last second without saying so.
    Waiting,
    /// For the worker that has it, until the lease ends.
    Leased,
    /// For the end of its delay.
    Delayed,
    /// For the end of its backoff. Its next attempt is counted already.
    BackingOff,
    /// For the job that replaces it.
    HandingOff,
    /// For its due time, when it is queued as a further attempt.
    Dequeued,
    /// For its commit. The due time is that of its next status check.
    Prepared,
}

impl Stage {
    const ALL: [Stage; 7] = [
        Stage::Waiting,
        Stage::Leased,
        Stage::Delayed,
        Stage::BackingOff,
        Stage::HandingOff,
        Stage::Dequeued,
        Stage::Prepared,
    ];

    /// A stage that only a later version knows waits for its due time.
    #[inline]
    pub(crate) fn from_number(number: u8) -> Stage {
        Stage::ALL.get(usize::from(number)).copied().unwrap_or(Stage::Dequeued)
    }
}

/// One ownership record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Ownership {
    /// Who issued it, and when.
    pub version: Version,
    /// What the job waits for.
    pub stage: Stage,
    /// Until when.
    pub due: UnixMillis,
    /// How often a worker gave the job back.
    pub nacks: u16,
    /// How often it was queued again otherwise.
    pub additional_deliveries: u16,
}
