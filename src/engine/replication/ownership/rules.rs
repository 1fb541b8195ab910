//! The decisions of the ownership protocol, as pure functions. The engine and the model checker (`model.rs`) both call
//! them.
//!
//! `mod.rs` defines records, terms, transfers and bids.

use std::cmp::Ordering;

use crate::types::ownership::Version;
use crate::types::{JobId, NodeId};

/// A node's role in a live job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// It may deliver the job. It `defends` the job against a later record if yielding would cut a lease short or undo
    /// a commit.
    Owner { defends: bool },
    /// It relies on the owner to announce changes. If it is `contested`, a transfer to it may have been outbid.
    Replica { contested: bool },
    /// It runs its own timer, because the owner is an RC1 node or unknown.
    Timed { knows_owner: bool },
}

/// What a node does with a record that it receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Merge {
    /// It does nothing, because the record is not newer.
    Ignore,
    /// It answers with its own record, because the received one is outdated.
    Correct,
    /// It keeps the job, in a term above the record's.
    Reassert,
    /// It adopts the record. If that names this node as the owner, it must bid.
    Follow,
    /// It becomes the owner, because the record transfers the job to it.
    Assume,
    /// It bids in order to find the owner, because the sender takes it for the owner while it relies on another node.
    Doubt,
}

/// Decides what the node `me`, whose record has the version `own`, does with a record of the version `received`.
pub(crate) fn merge(me: NodeId, role: Role, own: &Version, received: &Version) -> Merge {
    let names_me = received.owner == me;
    match (received.order(own), role) {
        (Ordering::Less, _) => Merge::Correct,
        // Equal versions can name different owners only if they are implied, that is, inferred by their
        // holders instead of issued by an owner. The arms after this one settle that case.
        (Ordering::Equal, _) if !received.is_implied() || received.owner == own.owner => Merge::Ignore,
        (Ordering::Equal, Role::Owner { .. }) => Merge::Correct,
        (Ordering::Equal, Role::Replica { .. }) if names_me => Merge::Doubt,
        (Ordering::Equal, Role::Timed { knows_owner: false }) => Merge::Follow,
        (Ordering::Equal, _) => Merge::Ignore,
        (Ordering::Greater, Role::Owner { defends }) if defends || names_me => Merge::Reassert,
        // A transfer has step 0. A higher step is one that this node took before it lost its records.
        (Ordering::Greater, Role::Replica { contested: false }) if names_me && received.step == 0 => {
            Merge::Assume
        }
        (Ordering::Greater, _) => Merge::Follow,
    }
}

/// How a node answers a bid, after it has merged the bid's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The owner sends a later record, which ends the bid.
    Refuse,
    /// The owner issues the next term to the bidder.
    HandOver,
    /// The node sends nothing more, because the merge has already answered with a later record.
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

/// Orders competing bids for one job. The fields are compared in order, and the greater rank wins.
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
        // Folds the bidder's ID into one word, and mixes that with a random word of the job's ID.
        let node = bidder.bytes().as_chunks().0.iter().fold(0, |sum, word| sum ^ u64::from_le_bytes(*word));
        let mixed = (job.words()[1] ^ node).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let hash = (mixed ^ mixed >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Rank { is_named_owner: bidder == owner, hash, bidder }
    }
}

/// Returns the term of a node that has won a bid. It skips the one that the former owner may have issued meanwhile.
pub(crate) fn term_after_bid(term: u32) -> u32 {
    term.saturating_add(2)
}
