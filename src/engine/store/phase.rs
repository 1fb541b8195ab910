//! The phases of a job's lifecycle on this node.
//!
//! Only `lifecycle/` changes a phase. Drain, restore, timers and bulk commands match on it without a wildcard, so a new
//! phase forces a decision in each of them. Clients and peers see the coarser [`JobState`].

use crate::engine::api::JobState;
use crate::types::Extras;
use crate::types::extras::{AFTER, PREPARED, TARGETS};

/// The phase of one replica of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Phase {
    /// This node is creating the job, and waits for its replicas. No node may deliver it yet.
    Replicating,
    /// The job waits in its queue for a worker.
    Queued,
    /// The job has ended. The record stays until every holder has confirmed that.
    Ended,
    /// This node has delivered the job to a worker. An at-most-once job stays in this phase until it ends.
    Leased,
    /// Another holder owns the job, or it was taken out of its queue here.
    Standby,
    /// This node will queue the job for the first time when its delay ends.
    Delayed,
    /// A delivery has failed, and no node queues the job before the backoff ends.
    BackingOff,
    /// The job fell due while its queue was paused for input, or it is an at-most-once job whose delivery a failing
    /// disk could not record. It is queued when that condition ends.
    Suspended,
    /// The job is about to be replaced by a dead letter or a moved job. Either the disk has no space for that yet, or
    /// this node has taken over an interrupted hand-off.
    HandingOff,
    /// The producer has not committed the job yet.
    Prepared,
    /// The job was added to a topic, and is replaced by one job for each bound queue when it falls due.
    AwaitingFanOut,
    /// The job waits for the jobs of its AFTER to end.
    AwaitingJobs,
}

impl Phase {
    pub(crate) const ALL: [Phase; 12] = [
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
        Phase::AwaitingJobs,
    ];

    /// Returns the default phase of a job with these extras, when nothing else is known about it.
    pub(super) fn at_rest(extras: &Extras<'_>) -> Phase {
        if extras.get(PREPARED).is_some() {
            Phase::Prepared
        } else if extras.get(AFTER).is_some() {
            Phase::AwaitingJobs
        } else if extras.get(TARGETS).is_some() {
            Phase::AwaitingFanOut
        } else {
            Phase::Standby
        }
    }

    /// Returns the state that SHOW, the cluster bus and Disque 1.0 RC1 use.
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
            | Phase::AwaitingFanOut
            | Phase::AwaitingJobs => JobState::Active,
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
            Phase::Replicating
            | Phase::Queued
            | Phase::Ended
            | Phase::Prepared
            | Phase::AwaitingFanOut
            | Phase::AwaitingJobs => false,
        }
    }

    /// Whether the job is deliberately kept out of its queue, and its next attempt is already counted.
    pub(crate) const fn is_held(self) -> bool {
        matches!(self, Phase::BackingOff | Phase::Suspended | Phase::HandingOff)
    }

    /// Whether the job waits for a decision instead of a time: its commit, its release or its fan-out.
    pub(crate) const fn is_parked(self) -> bool {
        matches!(self, Phase::Prepared | Phase::AwaitingJobs | Phase::AwaitingFanOut)
    }

    /// Whether the job waits for its commit, or for its release from the jobs of its AFTER. Between nodes both waits
    /// are `Stage::Prepared`, and any other stage proves that the wait is over.
    pub(crate) const fn is_uncommitted(self) -> bool {
        matches!(self, Phase::Prepared | Phase::AwaitingJobs)
    }
}
