//! The decisions of a vote on a grouped job, as pure functions.

use crate::bus::{Motion, Verdict};
use crate::engine::api::policy::values::GroupOrder;

/// The value of [`Motion::in_flight`] that marks a barrier: any earlier job blocks it, and no later one. The value is
/// free for this use, because other jobs need no vote when `group-in-flight` is 0.
pub(super) const BARRIER_MOTION: u16 = 0;

/// A job that a worker wants, with the policy of its queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub(super) order: GroupOrder,
    /// How many jobs of the group workers may have at a time. Zero means any number.
    pub(super) group_in_flight: u16,
    pub(super) is_barrier: bool,
}

impl Candidate {
    /// Whether the job needs a vote. `may_be_blocked` returns whether another node, or a later job that was released on
    /// this node, could block the job. A strict queue votes in any case, because the vote records its token.
    pub(super) fn needs_vote(self, may_be_blocked: impl FnOnce() -> bool) -> bool {
        let is_limited = self.group_in_flight != 0 || self.is_barrier;
        is_limited && (self.order == GroupOrder::Strict || may_be_blocked())
    }

    /// Returns the [`Motion::in_flight`] of the job's motion.
    ///
    /// With `group-in-flight` 1 every job waits for all earlier ones, so a barrier is voted on like any other job. It
    /// then also waits for a later job that a worker has.
    pub(super) fn motion_limit(self) -> u16 {
        if self.is_barrier && self.group_in_flight != 1 { BARRIER_MOTION } else { self.group_in_flight }
    }
}

/// Returns how many jobs ahead it takes to block the job of a motion.
pub(super) fn blocking_count(motion: &Motion) -> usize {
    if motion.in_flight == BARRIER_MOTION { 1 } else { motion.in_flight.into() }
}

/// What a voter has agreed to before.
#[derive(Clone, Copy, Debug)]
pub(super) struct Agreed {
    /// The highest token for the job, or for any job of its strict group.
    pub(super) token: u64,
    /// The highest sequence number in the job's strict group. Zero in a soft queue.
    pub(super) sequence_number: u64,
}

/// Returns a voter's verdict on a job that is neither taken nor blocked.
pub(super) fn verdict(motion: &Motion, agreed: Agreed) -> Verdict {
    if motion.token <= agreed.token {
        Verdict::LowToken
    } else if motion.place < agreed.sequence_number && motion.in_flight == 1 {
        // With several jobs in flight this is normal: a job that has failed is retried after later ones.
        Verdict::Overtaken
    } else {
        Verdict::Open
    }
}

/// Why a ballot makes its vote fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Objection {
    /// The voter knows an equal or higher token. Another node may want the same job.
    LowToken,
    /// The job has ended, or a worker has it.
    Taken,
    /// Too many jobs come first. The voters send ASKAGAIN when one of them ends.
    Blocked,
}

/// Returns the objection of a ballot, if it has one. `jobs_ahead` counts the jobs in all ballots so far, and
/// `blocking_count` of them block the job.
pub(super) fn objection(verdict: Verdict, jobs_ahead: usize, blocking_count: usize) -> Option<Objection> {
    match verdict {
        Verdict::LowToken => Some(Objection::LowToken),
        Verdict::Taken => Some(Objection::Taken),
        Verdict::Open | Verdict::Overtaken => (jobs_ahead >= blocking_count).then_some(Objection::Blocked),
    }
}

/// The state of a vote that has a quorum and no objection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turnout {
    pub(super) order: GroupOrder,
    /// Whether all members have answered.
    pub(super) is_complete: bool,
    /// Whether a voter has already agreed to a later job of the group.
    pub(super) is_overtaken: bool,
    /// Whether the motion has told the voters to keep their record for as long as a missing member needs.
    pub(super) has_long_retention: bool,
}

/// The result of a vote that has a quorum and no objection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// A worker may get the job at any later time.
    Grant,
    /// A worker may get the job until the vote expires.
    GrantUntilExpiry,
    /// Only a missing member can tell whether the job is already done, or has merely arrived late.
    Refuse,
    /// Members are missing, so vote again with a motion that the voters remember for longer.
    RepeatWithLongRetention,
}

pub(super) fn decide(turnout: Turnout) -> Decision {
    match turnout {
        Turnout { order: GroupOrder::Soft, .. } => Decision::Grant,
        Turnout { is_complete: true, .. } => Decision::GrantUntilExpiry,
        Turnout { is_overtaken: true, .. } => Decision::Refuse,
        Turnout { has_long_retention: false, .. } => Decision::RepeatWithLongRetention,
        Turnout { has_long_retention: true, .. } => Decision::GrantUntilExpiry,
    }
}
