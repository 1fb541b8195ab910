//! Replication: gives each job its replicas, lets one node own it, and carries its end to every replica.
//!
//! docs/internals/protocol/jobs.md specifies the messages, with diagrams. Most of the protocol's state is in the job's
//! record, so most of the code consists of functions over the store. [`Replicator`] has the rest.
//!
//! # Terms
//!
//! - The holders that a job lists may have a replica. A holder is *confirmed* if it is believed to have one.
//! - A *stub* is what the sender of an at-most-once job keeps until the new owner confirms the transfer.
//! - An *at-most-once* job has `RETRY 0`. It may be lost, but is never delivered twice.
//! - *RC1* is Disque 1.0-rc1. A *legacy* member lacks the ownership protocol: it runs RC1, or a version before 0.4. The
//!   cluster lists members as `with_ownership`, `without_ownership`, and `with_batches` if they have any extension to
//!   RC1. On a new link a member is in none of these sets until it has announced its features.
//!
//! # Invariants
//!
//! - A job is in `Phase::Replicating` exactly while it is listed in `pending.rs`, and no node delivers it meanwhile. A
//!   successor is never in that phase. `audit_pending` checks the list.
//! - A job's list of holders only grows, because an omitted holder would miss the end. The exceptions are forgotten
//!   nodes, the sender of an at-most-once job, and a withdrawn batch.
//! - While messages arrive, a job has at most one owner. Each side of a network partition may have one, except for an
//!   at-most-once job, which is never taken over.
//! - An end overrides every ownership record. An ended job's record stays until all holders have confirmed the end.
//! - A holder keeps the source of a hand-off for as long as it lacks the successor.
//!
//! # Reading order
//!
//! 1. Adding a job: `create.rs`, `pending.rs`, `replica_wait.rs`, `replica_sender.rs`, `placement.rs`, `images.rs`,
//!    `replica_receiver.rs`, `holders.rs`, `pipelines.rs` and `removed_bindings.rs`.
//! 2. Ending it: `ends/`, then `cancel.rs`, `outcome.rs` and `responsibility.rs`.
//! 3. Changing its owner: `ownership/`.
//! 4. Replacing it by a successor: `handoff.rs`.
//! 5. Restoring lost replicas: `repair.rs`, `resync.rs`, `recovery.rs`, `unreadable.rs`, `corrupt.rs`,
//!    `pace.rs`, `shortage_scan.rs`, `verification.rs` and `bootstrap.rs`.
//! 6. Leaving the cluster: `drain.rs` and `outcome_transfer.rs`.
//! 7. Variants of adding: `batch.rs` and `batch_parts.rs` for ADDJOBS, `sequence.rs` and `quorum.rs` for ordered
//!    groups, `tentative.rs` for keys, and the optimizations in `offers.rs` and `body_reference.rs`.
//! 8. Older nodes: `legacy/`.
//!
//! `inbox.rs` and `lifecycle.rs` dispatch messages and events to these files, and `send.rs` has helpers for sending. A
//! file named `rules.rs` has decisions as pure functions, which the files around it apply.

pub(crate) mod batch;
pub(crate) mod batch_parts;
pub(crate) mod body_reference;
pub(crate) mod bootstrap;
pub(crate) mod cancel;
pub(crate) mod corrupt;
pub(crate) mod create;
pub(crate) mod drain;
pub(crate) mod ends;
pub(crate) mod handoff;
mod holders;
pub(crate) mod images;
mod inbox;
pub(crate) mod late_replicas;
pub(crate) mod legacy;
pub(crate) mod lifecycle;
pub(crate) mod offers;
pub(crate) mod outcome;
pub(crate) mod outcome_transfer;
pub(crate) mod ownership;
pub(crate) mod pace;
mod patience;
pub(crate) mod pending;
mod pipelines;
pub(crate) mod placement;
pub(crate) mod quorum;
pub(crate) mod recovery;
mod removed_bindings;
pub(crate) mod repair;
pub(crate) mod replica_receiver;
pub(crate) mod replica_sender;
pub(crate) mod replica_wait;
pub(crate) mod responsibility;
mod resync;
pub(crate) mod send;
pub(crate) mod sequence;
pub(crate) mod shortage_scan;
pub(crate) mod tentative;
pub(crate) mod unreadable;
mod verification;

use batch::Batches;
use batch_parts::BatchParts;
use bootstrap::Bootstrap;
use drain::Drain;
use ends::numbering::Numbering;
use outcome_transfer::OutcomeTransfer;
use ownership::bids::Bids;
use ownership::resign::Resignation;
use ownership::takeover::Takeovers;
use pending::Pending;
use pipelines::Pipelines;
use recovery::Recovery;
use repair::Repairs;
use resync::Resync;
use sequence::Sequencer;
use shortage_scan::ShortageScan;
use unreadable::BodyRequests;

/// The state of the replication work in progress, apart from what the job records hold.
#[derive(Default)]
pub(crate) struct Replicator {
    /// The last confirmation of each node.
    confirmations: patience::Confirmations,
    pending: Pending,
    pipelines: Pipelines,
    batches: Batches,
    batch_parts: BatchParts,
    bids: Bids,
    takeovers: Takeovers,
    resignation: Resignation,
    sequencer: Sequencer,
    repairs: Repairs,
    pub(super) shortage_scan: ShortageScan,
    pub(super) bootstrap: Bootstrap,
    /// When the unverified members are next asked.
    verify_at: crate::types::UnixMillis,
    resync: Resync,
    recovery: Recovery,
    body_requests: BodyRequests,
    numbering: Numbering,
    drain: Drain,
    outcome_transfer: OutcomeTransfer,
}
