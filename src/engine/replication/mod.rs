//! Replication: a job gets its replicas, one of its holders owns it, and its end reaches all of them.
//!
//! Most of the protocol needs no state beyond the job's record, and consists of functions over the store.

pub(crate) mod batch;
pub(crate) mod batch_parts;
pub(crate) mod body_reference;
pub(crate) mod cancel;
pub(crate) mod corrupt;
pub(crate) mod create;
pub(crate) mod drain;
pub(crate) mod ends;
pub(crate) mod handoff;
mod holders;
pub(crate) mod images;
mod inbox;
pub(crate) mod legacy;
pub(crate) mod lifecycle;
pub(crate) mod offers;
pub(crate) mod outcome;
pub(crate) mod outcome_transfer;
pub(crate) mod ownership;
pub(crate) mod pending;
pub(crate) mod placement;
pub(crate) mod quorum;
pub(crate) mod recovery;
pub(crate) mod repair;
pub(crate) mod replica_receiver;
pub(crate) mod replica_sender;
pub(crate) mod replica_wait;
pub(crate) mod responsibility;
mod resync;
pub(crate) mod send;
pub(crate) mod sequence;
pub(crate) mod shortage_scan;
pub(crate) mod unreadable;

use batch::Batches;
use batch_parts::BatchParts;
use drain::Drain;
use ends::numbering::Numbering;
use outcome_transfer::OutcomeTransfer;
use ownership::bids::Bids;
use ownership::resign::Resignation;
use ownership::takeover::Takeovers;
use pending::Pending;
use recovery::Recovery;
use repair::Repairs;
use resync::Resync;
use sequence::Sequencer;
use shortage_scan::ShortageScan;
use unreadable::BodyRequests;

/// The replication work that is under way.
#[derive(Default)]
pub(crate) struct Replicator {
    pending: Pending,
    batches: Batches,
    batch_parts: BatchParts,
    bids: Bids,
    takeovers: Takeovers,
    resignation: Resignation,
    sequencer: Sequencer,
    repairs: Repairs,
    pub(super) shortage_scan: ShortageScan,
    resync: Resync,
    recovery: Recovery,
    body_requests: BodyRequests,
    numbering: Numbering,
    drain: Drain,
    outcome_transfer: OutcomeTransfer,
}
