//! The ownership record of a job: which node may deliver it, and the job's last known state on that node.
//!
//! Every node with a replica of a job is a holder, and one holder is the owner. The owner sends its record to
//! the others, which keep the newest. To take a job over, a holder bids for a higher term, and other holders
//! consent.

use std::cmp::Ordering;

use super::{NodeId, UnixMillis};

/// Orders the ownership records of one job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Version {
    /// Increases whenever the job changes its owner.
    pub term: u32,
    /// The owner in this term, or [`Version::UNKNOWN_OWNER`].
    pub owner: NodeId,
    /// Increases whenever the owner changes the job.
    pub step: u16,
}

impl Version {
    /// The placeholder for an owner whose ID the sender does not know.
    pub const UNKNOWN_OWNER: NodeId = NodeId::from_bytes([0; 20]);
    pub(crate) const LEN: usize = 26;
    /// The step of a record that its owner has restored from the AOF, which does not store the last step.
    pub(crate) const RESTORED_STEP: u16 = u16::MAX;

    /// Whether the record was inferred by its holder, for example from who sent the replica, instead of
    /// issued by an owner.
    pub fn is_implied(&self) -> bool {
        self.term == 0 && self.step == 0
    }

    /// Compares by term, then by owner ID if both owners are known, then by step. Implied records are equal
    /// to each other and precede all others.
    pub fn order(&self, other: &Version) -> Ordering {
        if self.is_implied() || other.is_implied() {
            return other.is_implied().cmp(&self.is_implied());
        }
        let is_named = ![self.owner, other.owner].contains(&Version::UNKNOWN_OWNER);
        let owners = if is_named { self.owner.bytes().cmp(other.owner.bytes()) } else { Ordering::Equal };
        self.term.cmp(&other.term).then(owners).then(self.step.cmp(&other.step))
    }

    /// Whether the job is contested at node `me` after it adopts this record, so that it must bid before it
    /// owns the job.
    ///
    /// That is so if the record names `me` as the owner. A job that `is_contested` already stays so unless
    /// the record is from a later term than `own_term`, in which the node may have consented to another
    /// node's bid.
    pub(crate) fn leaves_contested(&self, me: NodeId, is_contested: bool, own_term: u32) -> bool {
        self.owner == me || (is_contested && self.term <= own_term)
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
    /// Waits for a worker. The owner may have delivered the job within the last second without reporting it.
    Waiting,
    /// Waits for the worker that has the job, until the lease ends.
    Leased,
    /// Waits for the end of its delay.
    Delayed,
    /// Waits for the end of its backoff. The next attempt is already counted.
    BackingOff,
    /// Waits for the job that replaces it.
    HandingOff,
    /// Waits for its due time, when it is queued as a further attempt.
    Dequeued,
    /// Waits for its commit. The due time is that of its next status check.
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

    /// Decodes a stage. An unknown stage from a later version becomes `Dequeued`, so the job waits for its
    /// due time.
    #[inline]
    pub(crate) fn from_number(number: u8) -> Stage {
        Stage::ALL.get(usize::from(number)).copied().unwrap_or(Stage::Dequeued)
    }
}

/// One ownership record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Ownership {
    /// The record's issuer and its position in the order of records.
    pub version: Version,
    /// What the job waits for.
    pub stage: Stage,
    /// When the wait ends.
    pub due: UnixMillis,
    /// The number of NACKs.
    pub nacks: u16,
    /// How often the job was requeued for other reasons.
    pub additional_deliveries: u16,
}
