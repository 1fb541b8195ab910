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
//! - *RC1* is Disque 1.0-rc1, which lacks the ownership protocol. `cluster/capabilities.rs` says which members run it.
//!
//! # Invariants
//!
//! - A job is in `Phase::Replicating` exactly while it is listed in `adding/pending.rs`, and no node delivers it
//!   meanwhile. A successor is never in that phase. `audit_pending` checks the list.
//! - A job's list of holders only grows, because an omitted holder would miss the end. The exceptions are forgotten
//!   nodes, the sender of an at-most-once job, and a withdrawn batch.
//! - While messages arrive, a job has at most one owner. Each side of a network partition may have one, except for an
//!   at-most-once job, which is never taken over.
//! - An end overrides every ownership record. An ended job's record stays until all holders have confirmed the end.
//! - A holder keeps the source of a hand-off for as long as it lacks the successor.
//!
//! # Reading order
//!
//! 1. `adding/`: gives a new job its replicas.
//! 2. `ends/`: ends it on all holders.
//! 3. `ownership/`: changes its owner.
//! 4. `handoff.rs`: replaces it by a successor.
//! 5. `repair/`: restores lost replicas.
//! 6. `drain/`: gives away the jobs of a node that leaves the cluster.
//! 7. `add_variants/`: adds batches, and jobs with groups or keys.
//! 8. `rc1/`: works with RC1 nodes.
//!
//! `inbox.rs` and `lifecycle.rs` dispatch messages and events to these files, and `send.rs` has helpers for sending. A
//! file named `rules.rs` has decisions as pure functions, which the files around it apply.

pub(crate) mod add_variants;
pub(crate) mod adding;
pub(crate) mod drain;
pub(crate) mod ends;
pub(crate) mod handoff;
mod inbox;
pub(crate) mod lifecycle;
pub(crate) mod ownership;
pub(crate) mod rc1;
pub(crate) mod repair;
pub(crate) mod send;

use add_variants::batch::Batches;
use add_variants::batch_parts::BatchParts;
use add_variants::sequence::Sequencer;
use adding::patience::Confirmations;
use adding::pending::Pending;
use adding::pipelines::Pipelines;
use drain::Drain;
use drain::outcome_transfer::OutcomeTransfer;
use ends::numbering::Numbering;
use ownership::bids::Bids;
use ownership::resign::Resignation;
use ownership::takeover::Takeovers;
use repair::Repairs;
use repair::bootstrap::Bootstrap;
use repair::recovery::Recovery;
use repair::resync::Resync;
use repair::shortage_scan::ShortageScan;
use repair::unreadable::BodyRequests;

/// The state of the replication work in progress, apart from what the job records hold.
#[derive(Default)]
pub(crate) struct Replicator {
    /// The last confirmation of each node.
    confirmations: Confirmations,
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
