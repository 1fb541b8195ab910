//! The votes on grouped jobs that this node has called (`votes.rs`), and their timers.
//!
//! Each vote has one timer. Voters send ASKAGAIN when a blocked job may proceed, so the retry of a blocked vote only
//! repairs a lost message. Those retries are therefore rate-limited, however many groups are blocked.
//!
//! A successful vote *grants* the job to a worker.

use std::collections::{BTreeMap, BTreeSet};

use crate::engine::runtime::QueueId;
use crate::types::{JobId, Millis, NodeSet, UnixMillis};

/// The rate limit on the retries of blocked votes.
const RETRIES_PER_PERIOD: usize = 100;
const RETRY_PERIOD: Millis = Millis(400);

/// A vote that is running, or whose grant or refusal has not expired yet.
#[derive(Debug)]
pub(super) struct Vote {
    pub(super) job: JobId,
    /// When the motion was sent.
    pub(super) asked_at: UnixMillis,
    pub(super) attempt: Attempt,
    /// When the vote's timer fires.
    pub(super) due: UnixMillis,
    pub(super) answered: NodeSet,
    /// The jobs that come first, on any node that has answered.
    pub(super) ahead: BTreeSet<JobId>,
    /// Whether a voter has already agreed to a later job of the group. All members must then answer.
    pub(super) is_overtaken: bool,
    /// Whether the job was refused because of the jobs ahead, whose end the voters will report.
    pub(super) is_blocked: bool,
}

/// One attempt to get a job granted. It spans two votes if the first finds that members are missing.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    pub(super) started_at: UnixMillis,
    /// Whether members may be missing, so that the voters of a strict queue must keep their record for longer.
    pub(super) has_long_retention: bool,
    /// How many grants of the job have expired in a row because no worker fetched it.
    pub(super) renewals: u8,
}

/// The current period of the rate limit on retries.
#[derive(Clone, Copy, Debug, Default)]
struct RetryPeriod {
    ends_at: UnixMillis,
    retries: usize,
}

/// The votes that this node has called, by their tokens.
#[derive(Debug, Default)]
pub(super) struct VoteTable {
    by_token: BTreeMap<u64, Vote>,
    /// The due times and tokens of the votes whose timers fire on time.
    timers: BTreeSet<(UnixMillis, u64)>,
    /// The due times and tokens of the votes whose timers are rate-limited.
    retries: BTreeSet<(UnixMillis, u64)>,
    period: RetryPeriod,
    /// For each queue, how many votes were blocked since a vote last reached its quorum without an objection.
    pub(super) blocked_in_a_row: BTreeMap<QueueId, usize>,
}

impl VoteTable {
    /// Adds a vote, and sets its timer to `vote.due`.
    pub(super) fn insert(&mut self, token: u64, vote: Vote) {
        let timers = if vote.is_blocked { &mut self.retries } else { &mut self.timers };
        timers.insert((vote.due, token));
        self.by_token.insert(token, vote);
    }

    /// Returns a job that the voters have named as coming before this one, if they have refused it.
    pub(super) fn blocker_of(&self, job: &JobId) -> Option<JobId> {
        self.by_token.values().find(|vote| vote.job == *job && vote.is_blocked)?.ahead.first().copied()
    }

    pub(super) fn remove(&mut self, token: u64) -> Option<Vote> {
        let vote = self.by_token.remove(&token)?;
        if !self.timers.remove(&(vote.due, token)) {
            self.retries.remove(&(vote.due, token));
        }
        Some(vote)
    }

    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.timers.first().copied().into_iter().chain(self.next_retry()).min().map(|(at, _)| at)
    }

    /// Returns the token of a vote that is due, and counts a retry against the rate limit. The caller must remove the
    /// vote.
    pub(super) fn next_due(&mut self, now: UnixMillis) -> Option<u64> {
        if let Some((_, token)) = self.timers.first().filter(|(at, _)| *at <= now) {
            return Some(*token);
        }
        let (_, token) = self.next_retry().filter(|(at, _)| *at <= now)?;
        if self.period.ends_at <= now {
            self.period = RetryPeriod { ends_at: now + RETRY_PERIOD, retries: 0 };
        }
        self.period.retries += 1;
        Some(token)
    }

    /// Exempts the next retry of each blocked vote from the rate limit. Voters may have forgotten these votes, or their
    /// ASKAGAIN may have been lost.
    pub(super) fn expect_lost_messages(&mut self) {
        self.timers.append(&mut self.retries);
    }

    /// Returns the time at which the rate limit allows the next retry, and the token of its vote.
    fn next_retry(&self) -> Option<(UnixMillis, u64)> {
        let (due, token) = *self.retries.first()?;
        let is_period_used_up = self.period.retries >= RETRIES_PER_PERIOD;
        Some((if is_period_used_up { due.max(self.period.ends_at) } else { due }, token))
    }
}
