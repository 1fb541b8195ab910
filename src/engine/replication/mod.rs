//! Replication: a job gets its replicas, its holders agree who delivers it, and its end reaches all of them.
//!
//! Most of the protocol needs no state beyond the job's record, and consists of functions over the store.

pub(crate) mod ack;
pub(crate) mod arbitration;
pub(crate) mod batch;
pub(crate) mod batch_parts;
pub(crate) mod cancel;
pub(crate) mod copy;
pub(crate) mod corrupt;
pub(crate) mod create;
pub(crate) mod drain;
pub(crate) mod handoff;
pub(crate) mod keepalive;
pub(crate) mod lifecycle;
pub(crate) mod offers;
pub(crate) mod outcome;
pub(crate) mod outcome_transfer;
pub(crate) mod pending;
pub(crate) mod placement;
pub(crate) mod quorum;
pub(crate) mod recovery;
pub(crate) mod release;
pub(crate) mod repair;
pub(crate) mod replica;
pub(crate) mod sequence;
pub(crate) mod unreadable;

use crate::types::UnixMillis;
use batch::Batches;
use batch_parts::BatchParts;
use drain::Drain;
use keepalive::Keepalives;
use outcome_transfer::OutcomeTransfer;
use pending::Pending;
use recovery::Recovery;
use release::Releases;
use repair::RepairScan;
use sequence::Places;
use unreadable::BodyRequests;

/// The replication work that is under way.
pub(crate) struct Replicator {
    pending: Pending,
    batches: Batches,
    batch_parts: BatchParts,
    releases: Releases,
    places: Places,
    repair: RepairScan,
    recovery: Recovery,
    body_requests: BodyRequests,
    keepalives: Keepalives,
    drain: Drain,
    outcome_transfer: OutcomeTransfer,
    /// Until when replicas do not double as offers.
    offers_paused_until: UnixMillis,
}

impl Replicator {
    pub(crate) fn new() -> Replicator {
        Replicator {
            pending: Pending::default(),
            batches: Batches::default(),
            batch_parts: BatchParts::default(),
            releases: Releases::default(),
            places: Places::default(),
            repair: RepairScan::default(),
            recovery: Recovery::default(),
            body_requests: BodyRequests::default(),
            keepalives: Keepalives::default(),
            drain: Drain::default(),
            outcome_transfer: OutcomeTransfer::default(),
            offers_paused_until: UnixMillis(0),
        }
    }
}
