//! The state of one `rate` or `cost-rate`, by the generic cell rate algorithm.
//!
//! The bucket is one time, its *pace*: until then, what was granted uses up the rate. It is *overdrawn* while the pace is more than
//! the burst ahead. A bucket that is not overdrawn grants any amount, so that a job which costs more than the burst runs too.

use crate::engine::api::policy::values::{DEFAULT_BURST, Rate};
use crate::engine::store::queue::limits::Share;
use crate::types::{Millis, UnixMillis};

pub(super) const NANOS_PER_MS: u64 = 1_000_000;
/// No pace is more than ten years ahead, so that times cannot overflow.
const MAX_AHEAD_NANOS: u64 = 3650 * 86_400_000 * NANOS_PER_MS;
/// While jobs wait, LIMIT TAKE gets this many times as much as they do at most (`takes.rs`).
const TAKES_PER_JOB: u64 = 9;

/// A rate, and the terms on which it is granted now.
#[derive(Clone, Copy, Debug)]
pub(super) struct Flow {
    pub(super) rate: Rate,
    pub(super) burst: Millis,
    pub(super) share: Share,
    pub(super) now: UnixMillis,
}

impl Flow {
    pub(super) fn at(self, now: UnixMillis) -> Flow {
        Flow { now, ..self }
    }

    /// Returns how long an amount takes at the share of the rate.
    pub(super) fn time_of(self, amount: u64) -> Millis {
        Millis(self.shared_nanos(amount).div_ceil(NANOS_PER_MS))
    }

    /// Returns how much the share of the rate yields in this time.
    pub(super) fn amount_in(self, time: Millis) -> u64 {
        self.amount_in_nanos(nanos(time.0))
    }

    /// Returns how much a full bucket holds.
    pub(super) fn capacity(self) -> u64 {
        self.amount_in(self.burst) + 1
    }

    /// Returns how much a bucket can save up without losing time to late timers and messages.
    pub(super) fn savings(self) -> u64 {
        self.amount_in(Millis(self.burst.0.saturating_sub(DEFAULT_BURST.0))) + 1
    }

    /// Returns how long an amount takes at the whole rate, and how much longer at the share. The extra time must pass before
    /// the grant and the rest after it, so that a grant from a small share does not stop the queue once the share has grown.
    fn nanos_for(self, amount: u64) -> (u64, u64) {
        let whole = Share::WHOLE.nanos_for(self.rate, amount).min(MAX_AHEAD_NANOS);
        (whole, self.shared_nanos(amount) - whole)
    }

    pub(super) fn shared_nanos(self, amount: u64) -> u64 {
        self.share.nanos_for(self.rate, amount).min(MAX_AHEAD_NANOS)
    }

    fn amount_in_nanos(self, nanos: u64) -> u64 {
        nanos / self.share.nanos_for(self.rate, 1).max(1)
    }
}

/// A time that coordinators pass on to each other (`delivery/limits/pace.rs`), in nanoseconds since 1970.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    until: u64,
    /// The time before the latest refund. [`Pace::resume`] ignores times up to this one as outdated.
    refunded: u64,
}

impl Pace {
    pub(crate) fn pace(&self) -> UnixMillis {
        UnixMillis(self.until / NANOS_PER_MS)
    }

    /// Moves the time on to `until`. Returns whether it has.
    pub(crate) fn resume(&mut self, until: UnixMillis, now: UnixMillis) -> bool {
        let is_later = nanos(until.0) > self.refunded.max(self.until);
        if is_later {
            self.extend_to(until, now);
        }
        is_later
    }

    /// The same for a new charge, which counts even if an earlier one has been refunded.
    pub(super) fn extend_to(&mut self, until: UnixMillis, now: UnixMillis) {
        self.until = self.until.max(nanos(until.0).min(nanos(now.0) + MAX_AHEAD_NANOS));
    }

    pub(super) fn shorten(&mut self, by: Millis) {
        self.refund(nanos(by.0));
    }

    fn refund(&mut self, nanos: u64) {
        if nanos > 0 {
            (self.refunded, self.until) = (self.refunded.max(self.until), self.until.saturating_sub(nanos));
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Bucket {
    rate: Rate,
    pace: Pace,
    /// The extra time of the last grant.
    last_extra: u64,
    /// How much of the pace this node's grants have added, since it last took the pace from elsewhere.
    refundable: u64,
    /// What was granted and is not in the pace yet (`debts.rs`), and the most that it has been since it was 0.
    debt: u64,
    highest_debt: u64,
    /// The part of the pace that is set aside for jobs, and from when they may use more of it (`takes.rs`).
    set_aside: u64,
    set_aside_from: u64,
}

impl Bucket {
    /// Applies a changed rate, which takes effect without waiting for the debts of the old one.
    pub(super) fn follow(&mut self, rate: Rate, burst: Millis, now: UnixMillis) {
        if self.rate != rate {
            let empty = nanos(now.0 + burst.0.saturating_sub(DEFAULT_BURST.0));
            let until = if burst == DEFAULT_BURST { 0 } else { self.pace.until.min(empty) };
            *self = Bucket { rate, pace: Pace { until, refunded: 0 }, ..Bucket::default() };
        }
    }

    /// Returns when the bucket can grant `saved` from its savings, and then `amount` in one piece.
    pub(super) fn ready_at(&self, flow: Flow, saved: u64, amount: u64) -> UnixMillis {
        let due = self.pace.until + flow.shared_nanos(saved) + flow.nanos_for(amount).1;
        UnixMillis(due.saturating_sub(nanos(flow.burst.0)).div_ceil(NANOS_PER_MS))
    }

    /// The same for jobs, which may also use what is set aside for them.
    pub(super) fn ready_for_jobs_at(&self, flow: Flow, saved: u64, amount: u64) -> UnixMillis {
        let is_set_aside = self.set_aside > 0 && self.set_aside >= flow.shared_nanos(amount);
        let early = is_set_aside.then(|| UnixMillis(self.set_aside_from.div_ceil(NANOS_PER_MS)));
        self.ready_at(flow, saved, amount).min(early.unwrap_or(UnixMillis::NEVER))
    }

    /// Returns how many units the bucket can grant now, one after another. It must be ready for one.
    pub(super) fn available(&self, flow: Flow) -> u64 {
        let first = (self.pace.until + flow.nanos_for(1).1).max(nanos(flow.now.0));
        1 + flow.amount_in_nanos(nanos(flow.now.0 + flow.burst.0).saturating_sub(first))
    }

    /// Counts a grant of `saved` and then `amount`, as in [`Bucket::ready_at`].
    pub(super) fn grant(&mut self, flow: Flow, saved: u64, amount: u64) {
        let (whole, extra) = flow.nanos_for(amount);
        (self.pace.until, self.last_extra) = (self.pace.until + extra, extra);
        self.refundable = self.refundable.saturating_add(extra);
        self.advance(flow, whole + flow.shared_nanos(saved));
    }

    /// The same for jobs, as in [`Bucket::ready_for_jobs_at`].
    pub(super) fn grant_to_jobs(&mut self, flow: Flow, saved: u64, amount: u64) {
        let time = flow.shared_nanos(saved + amount);
        if self.set_aside < time || self.ready_at(flow, saved, amount) <= flow.now {
            return self.grant(flow, saved, amount);
        }
        self.set_aside -= time;
        self.set_aside_from = nanos(flow.now.0).saturating_add(time.saturating_mul(TAKES_PER_JOB - 1));
    }

    /// Sets the jobs' part aside beside an amount that LIMIT TAKE has got.
    pub(super) fn set_aside_for_jobs(&mut self, flow: Flow, taken: u64) {
        let time = flow.shared_nanos(taken).div_ceil(TAKES_PER_JOB);
        self.advance(flow, time);
        self.set_aside = self.set_aside.saturating_add(time);
    }

    /// Counts what was used beyond the grants.
    pub(super) fn add(&mut self, flow: Flow, amount: u64) {
        self.advance(flow, flow.shared_nanos(amount));
    }

    /// Counts what was not used of the grants.
    pub(super) fn refund(&mut self, flow: Flow, amount: u64) {
        let time = flow.shared_nanos(amount).min(self.refundable);
        self.pace.refund(time);
        self.refundable -= time;
    }

    fn advance(&mut self, flow: Flow, by: u64) {
        let now = nanos(flow.now.0);
        self.repay_from_unused(flow);
        if self.pace.until < now {
            self.set_aside = 0;
        }
        self.pace.until = (self.pace.until.max(now) + by).min(now + MAX_AHEAD_NANOS);
        self.refundable = self.refundable.saturating_add(by);
    }

    /// Adds to the debt. Returns when the bucket would be ready again if that amount were in its pace, unless the amount is 0.
    pub(super) fn add_debt(&mut self, flow: Flow, amount: u64) -> UnixMillis {
        let earlier = if self.debt == 0 { 0 } else { self.highest_debt };
        self.debt = self.debt.saturating_add(amount);
        self.highest_debt = earlier.max(self.debt);
        if amount == 0 { UnixMillis(0) } else { self.ready_at(flow, amount, 0) }
    }

    /// Reduces the debt by up to `most`, and returns by how much.
    pub(super) fn take_debt(&mut self, flow: Flow, most: u64) -> u64 {
        self.repay_from_unused(flow);
        let taken = self.debt.min(most);
        self.debt -= taken;
        taken
    }

    /// Returns when so much of the debt is repaid that `amount` can be added, unless the bucket grants more meanwhile.
    pub(super) fn repaid_at(&self, flow: Flow, amount: u64) -> UnixMillis {
        match self.debt.saturating_sub(self.highest_debt.saturating_sub(amount)) {
            0 => UnixMillis(0),
            excess => self.ready_at(flow, excess, 0),
        }
    }

    /// Repays the debt from the time for which the bucket has been full.
    fn repay_from_unused(&mut self, flow: Flow) {
        let repaid = self.debt.min(flow.amount_in_nanos(nanos(flow.now.0).saturating_sub(self.pace.until)));
        (self.debt, self.pace.until) = (self.debt - repaid, self.pace.until + flow.shared_nanos(repaid));
    }

    /// Returns by how much the bucket is overdrawn, without its debt.
    pub(super) fn overdraft(&self, flow: Flow) -> u64 {
        flow.amount_in(self.ready_at(flow, 0, 0).since(flow.now))
    }

    /// Returns what the bucket has saved up, or as a negative number what it owes.
    pub(super) fn level(&self, flow: Flow) -> i64 {
        let end = (self.pace.until + flow.shared_nanos(self.debt)).max(nanos(flow.now.0));
        let empty = nanos(flow.now.0 + flow.burst.0);
        let amount = i64::try_from(flow.amount_in_nanos(end.abs_diff(empty))).unwrap_or(i64::MAX);
        if end > empty { -amount } else { amount }
    }

    /// Counts what was granted earlier, or by another coordinator, against the rate until `until`.
    pub(crate) fn resume(&mut self, until: UnixMillis, now: UnixMillis) {
        if self.pace.resume(until, now) {
            self.refundable = 0;
        }
    }

    pub(crate) fn pace(&self) -> UnixMillis {
        self.pace.pace()
    }

    /// Until when the grants and the debt count against the share from which the last one was made.
    pub(super) fn full_at(&self) -> UnixMillis {
        let debt = self.rate.nanos_for(self.debt).min(MAX_AHEAD_NANOS);
        UnixMillis((self.pace.until + self.last_extra + debt) / NANOS_PER_MS)
    }
}

fn nanos(millis: u64) -> u64 {
    millis.saturating_mul(NANOS_PER_MS)
}
