//! Where a job is in its life on this node.
//!
//! Only `lifecycle/` changes a phase. Drain, restore, timers and bulk commands match on it without a wildcard, so a new
//! phase forces a decision in each of them. Clients and peers see the coarser [`JobState`].

use crate::engine::api::JobState;
use crate::types::Extras;
use crate::types::extras::{PREPARED, TARGETS};

/// The phase of one replica of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Phase {
    /// This node is creating the job, and waits for its replicas. Nobody may deliver it yet.
    Replicating,
    /// It waits for a worker in its queue.
    Queued,
    /// It is over. The record stays until every holder has confirmed that.
    Ended,
    /// A worker got it from this node. An at-most-once job stays in this phase until it ends.
    Leased,
    /// Another holder owns it, or it was taken out of its queue here.
    Standby,
    /// This node queues it for the first time when its delay is over.
    Delayed,
    /// A delivery has failed, and no node queues it before the backoff is over.
    BackingOff,
    /// It fell due while its queue was paused for input, or is an at-most-once job whose delivery the failing disk could
    /// not record. It is queued when that ends.
    Suspended,
    /// It is to be replaced by a dead letter or a moved job: the disk has no room for that yet, or this node has taken over
    /// an interrupted hand-off.
    HandingOff,
    /// Its producer has not committed it yet.
    Prepared,
    /// It was added to a topic, and is replaced by one job for each bound queue when it falls due.
    AwaitingFanOut,
}

impl Phase {
    pub(crate) const ALL: [Phase; 11] = [
        Phase::Replicating,
        Phase::Queued,
        Phase::Ended,
        Phase::Leased,
        Phase::Standby,
        Phase::Delayed,
        Phase::BackingOff,
        Phase::Suspended,
        Phase::HandingOff,
        Phase::Prepared,
        Phase::AwaitingFanOut,
    ];

    /// The phase in which a job with these extras waits while nothing else is known of it.
    pub(super) fn at_rest(extras: &Extras<'_>) -> Phase {
        if extras.get(PREPARED).is_some() {
            Phase::Prepared
        } else if extras.get(TARGETS).is_some() {
            Phase::AwaitingFanOut
        } else {
            Phase::Standby
        }
    }

    /// The state that SHOW, the bus and RC1 know.
    #[inline]
    pub(crate) const fn state(self) -> JobState {
        match self {
            Phase::Replicating => JobState::WaitReplication,
            Phase::Queued => JobState::Queued,
            Phase::Ended => JobState::Acked,
            Phase::Leased
            | Phase::Standby
            | Phase::Delayed
            | Phase::BackingOff
            | Phase::Suspended
            | Phase::HandingOff
            | Phase::Prepared
            | Phase::AwaitingFanOut => JobState::Active,
        }
    }

    /// Whether a timer or ENQUEUE may put the job into its queue.
    #[inline]
    pub(crate) const fn precedes_queueing(self) -> bool {
        match self {
            Phase::Leased
            | Phase::Standby
            | Phase::Delayed
            | Phase::BackingOff
            | Phase::Suspended
            | Phase::HandingOff => true,
            Phase::Replicating | Phase::Queued | Phase::Ended | Phase::Prepared | Phase::AwaitingFanOut => {
                false
            }
        }
    }

    /// Whether the job is kept from its queue on purpose, and its next queueing has been counted already.
    pub(crate) const fn is_held(self) -> bool {
        matches!(self, Phase::BackingOff | Phase::Suspended | Phase::HandingOff)
    }

    /// Whether the job waits for a decision instead of a time: its commit or its fan-out.
    pub(crate) const fn is_parked(self) -> bool {
        matches!(self, Phase::Prepared | Phase::AwaitingFanOut)
    }
}
