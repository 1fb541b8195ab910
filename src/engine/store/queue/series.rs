//! Decides when a node sends a queue's demand to its coordinator: after a change, and again in case it was lost.
//!
//! A demand has running totals. They restart in a new *round* whenever the coordinator changes or may have lost its state.

use crate::bus::{Demand, Interest};
use crate::engine::timeouts::{ROUND_TRIP, longer};
use crate::types::{ExpBackoff, Millis, NodeId, UnixMillis};

/// Within this time, every node reports the leases that it owns to the coordinator.
pub(crate) const REPORT_TIME: Millis = Millis(500);
longer!(
    REPORT_TIME.0,
    REPORT_INTERVAL.0 + ROUND_TRIP,
    "a new coordinator must know all leases, even if it ignored the first report"
);
/// A new coordinator ignores reports until it knows the limit, so they are repeated this many times, at this interval.
const REPORTS: u8 = 3;
const REPORT_INTERVAL: Millis = Millis(200);
/// How long a node waits before it repeats an unanswered demand.
pub(crate) const ASK_AGAIN: Millis = Millis(1000);
/// The delay starts to grow after this many repetitions.
const PROMPT_REPEATS: u8 = 2;
const REPEATS: ExpBackoff = ExpBackoff::new(ASK_AGAIN, Millis(16_000));
/// Replaces [`REPEATS`] for a demand that the coordinator has confirmed. It forgets one only when links or members change,
/// or when this node has been silent. All demands are then repeated anyway.
const CONFIRMED_REPEATS: ExpBackoff = ExpBackoff::new(Millis(120_000), Millis(960_000));

/// The demands that one node sends for one queue.
#[derive(Debug, Default)]
pub(super) struct Series {
    /// `None` if the next demand begins a round.
    pub(super) coordinator: Option<NodeId>,
    pub(super) last: Demand,
    last_at: UnixMillis,
    /// How often the last demand was repeated.
    repeats: u8,
    /// Whether the coordinator is known to remember it.
    pub(super) is_confirmed: bool,
    /// How many more times the leases are reported even if nothing changes. Such reports are not answered.
    reports_left: u8,
}

impl Series {
    pub(super) fn begin_round(&mut self, coordinator: NodeId, has_leases: bool, now: UnixMillis) {
        *self = Series {
            coordinator: Some(coordinator),
            last: Demand { round: now.0.max(self.last.round.saturating_add(1)), ..Demand::default() },
            // The first demand is sent at once, even if it says nothing.
            reports_left: 1 + if has_leases { REPORTS } else { 0 },
            ..Series::default()
        };
    }

    /// Returns whether a demand must be sent, and records it then. A delivery is news only if the limits count calls or costs, since
    /// the coordinator has charged its permit as one job.
    pub(super) fn offer(&mut self, demand: Demand, counts_spending: bool, now: UnixMillis) -> bool {
        let has_spent = counts_spending && (self.last.spent, self.last.calls) != (demand.spent, demand.calls);
        let is_repeated = !has_spent && !is_news(self.last, demand);
        if is_repeated && self.repeat_at(demand.interest, demand.wanted).is_none_or(|at| at > now) {
            return false;
        }
        if self.reports_left > 0 && (is_repeated || self.last_at == UnixMillis(0)) {
            self.reports_left -= 1;
        } else {
            self.repeats = if is_repeated { self.repeats.saturating_add(1) } else { 0 };
        }
        (self.last, self.last_at, self.is_confirmed) = (demand, now, false);
        true
    }

    /// Returns when the last demand is repeated. The coordinator remembers it, so repetitions only repair losses.
    pub(super) fn repeat_at(&self, interest: Interest, wanted: u32) -> Option<UnixMillis> {
        let backoff = if self.is_confirmed { CONFIRMED_REPEATS } else { REPEATS };
        let awaits_answer = wanted > 0 || interest == Interest::Parked;
        let delay = awaits_answer.then(|| backoff.delay(self.repeats.saturating_sub(PROMPT_REPEATS)));
        (self.reports_left > 0).then_some(REPORT_INTERVAL).or(delay).map(|delay| self.last_at + delay)
    }

    /// Restarts the repetitions, because the last demand may have been lost or the coordinator may have closed this node's
    /// account.
    pub(super) fn reset_backoff(&mut self) {
        (self.repeats, self.is_confirmed) = (0, false);
    }

    /// Has an unmet demand repeated at once.
    pub(super) fn hurry(&mut self) {
        (self.last_at, self.is_confirmed) = (UnixMillis(0), false);
    }

    /// Has the leases reported once more.
    pub(super) fn report_again(&mut self) {
        self.reports_left = self.reports_left.max(1);
    }
}

/// Whether the coordinator would learn anything from a demand that follows `last`. Its own grants and refusals change none of
/// the things that are compared, so they cause no new demand.
fn is_news(last: Demand, next: Demand) -> bool {
    let totals = |it: Demand| (it.requested(), it.finished());
    let next_call = |it: Demand| (it.jobs_per_call, it.cost_per_job, it.urgency);
    let is_in_line = next.wanted > 0 || next.interest == Interest::Parked;
    let had_jobs = last.interest != Interest::NoJobs;
    totals(last) != totals(next)
        || (is_in_line && (next_call(last) != next_call(next) || !had_jobs))
        || (last.is_try && !next.is_try && next.wanted > 0)
        || next.interest == Interest::Left
        || (had_jobs && next.interest == Interest::NoJobs)
}
