//! The state of one `rate` or `cost-rate`, by the generic cell rate algorithm.
//!
//! The bucket is one time, its *pace*: until then, what was granted uses up the rate. It is *in debt* while the pace is more than
//! the burst ahead. A bucket that is not in debt grants any amount, so that a job which costs more than the burst runs too.

use crate::engine::api::policy::values::{DEFAULT_BURST, Rate};
use crate::engine::store::queue::limits::Share;
use crate::types::{Millis, UnixMillis};

const NANOS_PER_MS: u64 = 1_000_000;
/// No debt lasts longer than ten years, so that times cannot overflow.
const MAX_DEBT_NANOS: u64 = 3650 * 86_400_000 * NANOS_PER_MS;

/// A rate, and the terms on which it is granted now.
#[derive(Clone, Copy, Debug)]
pub(super) struct Flow {
    pub(super) rate: Rate,
    pub(super) burst: Millis,
    pub(super) share: Share,
    pub(super) now: UnixMillis,
}

impl Flow {
    /// Returns how long an amount takes at the whole rate, and how much longer at the share. The extra time must pass before
    /// the grant and the rest after it, so that a grant from a small share does not stop the queue once the share has grown.
    fn nanos_for(self, amount: u64) -> (u64, u64) {
        let [whole, shared] =
            [Share::WHOLE, self.share].map(|share| share.nanos_for(self.rate, amount).min(MAX_DEBT_NANOS));
        (whole, shared - whole)
    }

    /// Returns how much the share of the rate yields in this many nanoseconds.
    fn amount_in(self, nanos: u64) -> u64 {
        nanos / self.share.nanos_for(self.rate, 1).max(1)
    }

    /// Returns how much a full bucket holds.
    pub(super) fn capacity(self) -> u64 {
        self.amount_in(nanos(self.burst.0)) + 1
    }

    /// Returns how much a bucket can save up without losing time to late timers and messages.
    pub(super) fn savings(self) -> u64 {
        self.amount_in(nanos(self.burst.0.saturating_sub(DEFAULT_BURST.0))) + 1
    }
}

#[derive(Debug, Default)]
pub(crate) struct Bucket {
    rate: Rate,
    /// The pace, in nanoseconds since 1970.
    pace: u64,
    /// The extra time of the last grant.
    last_extra: u64,
    /// How much of the pace this node's grants have added, since it last took the pace from elsewhere.
    refundable: u64,
    /// The pace before the latest refund. [`Bucket::resume`] ignores times up to this one as outdated.
    refunded: u64,
}

impl Bucket {
    /// Applies a changed rate, which takes effect without waiting for the debts of the old one.
    pub(super) fn follow(&mut self, rate: Rate, burst: Millis, now: UnixMillis) {
        if self.rate != rate {
            let empty = nanos(now.0 + burst.0.saturating_sub(DEFAULT_BURST.0));
            let pace = if burst == DEFAULT_BURST { 0 } else { self.pace.min(empty) };
            *self = Bucket { rate, pace, ..Bucket::default() };
        }
    }

    /// Returns when the bucket can grant `saved` from its savings, and then `amount` in one piece.
    pub(super) fn ready_at(&self, flow: Flow, saved: u64, amount: u64) -> UnixMillis {
        let (whole, extra) = flow.nanos_for(saved);
        let due = if saved == 0 { self.pace } else { self.pace + whole + extra } + flow.nanos_for(amount).1;
        UnixMillis(due.saturating_sub(nanos(flow.burst.0)).div_ceil(NANOS_PER_MS))
    }

    /// Returns how many units the bucket can grant now, one after another. It must not be in debt.
    pub(super) fn available(&self, flow: Flow) -> u64 {
        let first = (self.pace + flow.nanos_for(1).1).max(nanos(flow.now.0));
        1 + flow.amount_in(nanos(flow.now.0 + flow.burst.0).saturating_sub(first))
    }

    /// Counts a grant of `saved` and then `amount`, as in [`Bucket::ready_at`].
    pub(super) fn grant(&mut self, flow: Flow, saved: u64, amount: u64) {
        let (whole, extra) = flow.nanos_for(amount);
        self.pace = (self.pace + extra).max(nanos(flow.now.0));
        self.last_extra = extra;
        self.refundable = self.refundable.saturating_add(extra);
        let (saved_whole, saved_extra) = flow.nanos_for(saved);
        self.advance(whole + saved_whole + saved_extra, flow.now);
    }

    /// Counts what was used beyond the grants, or with a negative amount what was not used of them.
    pub(super) fn correct(&mut self, flow: Flow, amount: i64) {
        let (whole, extra) = flow.nanos_for(amount.unsigned_abs());
        if amount > 0 {
            self.pace = self.pace.max(nanos(flow.now.0));
            return self.advance(whole + extra, flow.now);
        }
        let refund = (whole + extra).min(self.refundable);
        if refund > 0 {
            self.refunded = self.refunded.max(self.pace);
            (self.pace, self.refundable) = (self.pace.saturating_sub(refund), self.refundable - refund);
        }
    }

    fn advance(&mut self, by: u64, now: UnixMillis) {
        self.pace = (self.pace + by).min(nanos(now.0) + MAX_DEBT_NANOS);
        self.refundable = self.refundable.saturating_add(by);
    }

    /// Counts what was granted earlier, or by another coordinator, against the rate until `until`.
    pub(crate) fn resume(&mut self, until: UnixMillis, now: UnixMillis) {
        let until = nanos(until.0).min(nanos(now.0) + MAX_DEBT_NANOS);
        if until > self.refunded.max(self.pace) {
            (self.pace, self.refundable) = (until, 0);
        }
    }

    pub(crate) fn pace(&self) -> UnixMillis {
        UnixMillis(self.pace / NANOS_PER_MS)
    }

    /// Until when the grants count against the share from which the last one was made.
    pub(super) fn full_at(&self) -> UnixMillis {
        UnixMillis((self.pace + self.last_extra) / NANOS_PER_MS)
    }
}

fn nanos(millis: u64) -> u64 {
    millis.saturating_mul(NANOS_PER_MS)
}
