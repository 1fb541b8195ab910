//! The decisions of the ownership protocol, as pure functions. The engine and the model checker (`model.rs`) both call them.

use std::cmp::Ordering;

use crate::types::ownership::Version;
use crate::types::{JobId, NodeId};

/// What a node is to a job that is not over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// It may deliver the job. It `defends` that against a later record if stepping down would cut a lease short or undo a commit.
    Owner { defends: bool },
    /// It relies on the owner to tell it of changes. If it is `contested`, a transfer to it may have been outbid.
    Replica { contested: bool },
    /// It runs its own timer, since the owner is a legacy node or not known.
    Timed { knows_owner: bool },
}

/// What a node does with a record that it is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Merge {
    /// It is no news.
    Ignore,
    /// It is out of date: the node answers with its own.
    Correct,
    /// The node keeps the job, in a term above the record's.
    Reassert,
    /// The node adopts the record. If that names it, it has to bid.
    Follow,
    /// The record hands the job to the node, which owns it from now on.
    Assume,
    /// Another holder relies on the node, which relies on another in turn. A bid finds the owner.
    Doubt,
}

/// Merges the record `told` into a node's `own`.
pub(crate) fn merge(me: NodeId, role: Role, own: &Version, received: &Version) -> Merge {
    let names_me = received.owner == me;
    match (received.order(own), role) {
        (Ordering::Less, _) => Merge::Correct,
        (Ordering::Equal, _) if !received.is_implied() || received.owner == own.owner => Merge::Ignore,
        (Ordering::Equal, Role::Owner { .. }) => Merge::Correct,
        (Ordering::Equal, Role::Replica { .. }) if names_me => Merge::Doubt,
        (Ordering::Equal, Role::Timed { knows_owner: false }) => Merge::Follow,
        (Ordering::Equal, _) => Merge::Ignore,
        (Ordering::Greater, Role::Owner { defends }) if defends || names_me => Merge::Reassert,
        // A step above 0 was taken by this node before it lost its records.
        (Ordering::Greater, Role::Replica { contested: false }) if names_me && received.step == 0 => {
            Merge::Assume
        }
        (Ordering::Greater, _) => Merge::Follow,
    }
}

/// What a node answers to a bid, once it has merged the bid's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The owner sends a later record, which ends the bid.
    Refuse,
    /// The owner issues the next term to the bidder.
    HandOver,
    /// The merge has answered with a later record already.
    Nothing,
    /// The node repeats its own bid, which ranks higher.
    Outbid,
    /// The node withdraws any bid of its own, and treats transfers to it in this term as void.
    Consent,
}

/// What a node knows when it answers a bid.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReceivedBid {
    /// Whether the node owns the job.
    pub(crate) is_owner: bool,
    /// The result of merging the record that came with the bid.
    pub(crate) merged: Merge,
    /// The rank of the node's own bid for the job, if it has one open.
    pub(crate) own_rank: Option<Rank>,
    /// The rank of the received bid.
    pub(crate) rank: Rank,
    /// Whether the bidder needs the job in order to run a command.
    pub(crate) is_for_command: bool,
}

/// Decides how a node answers a bid.
pub(crate) fn answer(bid: ReceivedBid) -> Answer {
    match bid.merged {
        _ if bid.is_owner && bid.is_for_command => Answer::HandOver,
        _ if bid.is_owner => Answer::Refuse,
        Merge::Correct => Answer::Nothing,
        _ if bid.own_rank.is_some_and(|own| own > bid.rank) => Answer::Outbid,
        _ => Answer::Consent,
    }
}

/// Decides between bids on one record: the node that it names comes first, and the others differ from job to job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// Whether the record names the bidder as the owner.
    is_named_owner: bool,
    /// A hash of the job's and the bidder's IDs, which divides the jobs among their holders.
    hash: u64,
    bidder: NodeId,
}

impl Rank {
    pub(crate) fn of(job: &JobId, bidder: NodeId, owner: NodeId) -> Rank {
        let node = bidder.bytes().as_chunks().0.iter().fold(0, |sum, word| sum ^ u64::from_le_bytes(*word));
        let mixed = (job.words()[1] ^ node).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let hash = (mixed ^ mixed >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Rank { is_named_owner: bidder == owner, hash, bidder }
    }
}

/// The term of a node that has won a bid. It lies above the one that the former owner may have issued meanwhile.
pub(crate) fn term_after_bid(term: u32) -> u32 {
    term.saturating_add(2)
}
