//! Charges calls to the rates, and keeps a very costly one from stopping the other customers.
//!
//! Say that a `cost-rate` allows 10,000 a second, and a job costs 3,000,000. The bucket is charged for [`MAX_DELAY`], and the
//! rest becomes the budget's *debt*. The job's customer gets nothing for five minutes. The debt is repaid from what nobody uses,
//! and from the turns that the customer would have had beside the others.
//!
//! A call that would add to the debt waits until as much is repaid, or all. So the total exceeds the rate by at most one call.

use super::bucket::Pace;
use super::lines::{Kind, Line};
use super::{Budgets, Hold, Terms};
use crate::engine::store::queue::limits::Draws;
use crate::types::{Amount, Meter, Millis, UnixMillis};

/// For how long one call holds up the other customers at most, unless the `burst` is longer.
const MAX_DELAY: Millis = Millis(2000);

impl Terms<'_> {
    /// Returns the highest cost that the budget at this position is charged at once, if several customers share it.
    fn max_charge(self, at: usize) -> Option<u64> {
        let draw = &self.draws.list[at];
        let flow = self.flow(draw, Meter::CostRate).filter(|_| at > self.draws.customer)?;
        Some(flow.amount_in(MAX_DELAY.max(draw.limits.burst)).max(1))
    }

    /// Returns the part of a call that the budget at this position is charged at once.
    pub(super) fn without_debt(self, at: usize, call: Amount) -> Amount {
        let most = self.max_charge(at).map_or(i64::MAX, |most| most.try_into().unwrap_or(i64::MAX));
        Amount { cost: call.cost.min(most), ..call }
    }
}

impl Budgets {
    /// Returns until when the customer of these draws pays for its costly calls, if it shares a `cost-rate`. A new value of that
    /// rate clears the debt.
    pub(crate) fn debtor(&mut self, draws: &Draws, now: UnixMillis) -> Option<&mut Pace> {
        let (_, rate) = draws.shared_cost_rate()?;
        let debtor = &mut self.open(&draws.list[draws.customer], now).debtor;
        if debtor.1 != rate {
            *debtor = (Pace::default(), rate);
        }
        Some(&mut debtor.0)
    }

    /// Returns the line in which a call must wait for a debt at this position of its draws, and why.
    pub(super) fn debt_before(
        &mut self,
        terms: Terms<'_>,
        at: usize,
        call: Amount,
        is_behind: impl Fn(&Line) -> bool,
    ) -> Option<(Kind, Hold)> {
        let (draws, meter) = (&terms.draws.list, Meter::CostRate);
        let excess = (call - terms.without_debt(at, call)).cost.unsigned_abs();
        let is_costly = excess > 0;
        let (kind, draw, until) = if is_costly {
            let flow = terms.flow(&draws[at], meter)?;
            (Kind::Costly, at, self.open(&draws[at], terms.now).bucket(meter).repaid_at(flow, excess))
        } else if at == terms.draws.customer {
            (Kind::Main, terms.draws.shared_cost_rate()?.0, self.debtor(terms.draws, terms.now)?.pace())
        } else {
            return None;
        };
        let is_behind = self.open(&draws[at], terms.now).line(kind).is_some_and(|line| is_behind(line));
        let is_held = until > terms.now || (is_costly && is_behind);
        is_held.then_some((kind, Hold { draw, meter, until: Some(until), is_behind }))
    }

    /// Counts a call against the rates, beside so many `rivals` in line.
    pub(super) fn charge(&mut self, terms: Terms<'_>, call: Amount, rivals: u64) {
        let mut debtor_until = UnixMillis(0);
        for (at, draw, meter, flow) in terms.flows() {
            let amount = draw.part_of(call, meter).unsigned_abs();
            let bucket = self.open(draw, terms.now).bucket(meter);
            match terms.max_charge(at).filter(|_| meter == Meter::CostRate) {
                Some(most) => {
                    let repaid =
                        bucket.take_debt(flow, (amount / (rivals + 1)).min(most.saturating_sub(amount)));
                    bucket.grant_to_jobs(flow, 0, amount.min(most) + repaid);
                    debtor_until = debtor_until.max(bucket.add_debt(flow, amount.saturating_sub(most)));
                }
                // A cost is one piece, but the units of a `rate` are granted one after another.
                None if meter == Meter::Rate => bucket.grant_to_jobs(flow, amount.saturating_sub(1), 1),
                None => bucket.grant_to_jobs(flow, 0, amount),
            }
        }
        self.note_use(terms, call, debtor_until);
    }

    /// Counts what was used beyond the grants, or with a negative amount what was not used of them.
    pub(crate) fn correct(&mut self, terms: Terms<'_>, amount: Amount) {
        let (mut debtor_until, mut forgiven) = (UnixMillis(0), Millis(0));
        let owes_until = self.debtor(terms.draws, terms.now).map_or(UnixMillis(0), |debtor| debtor.pace());
        for (at, draw, meter, flow) in terms.flows() {
            let (part, bucket) = (draw.part_of(amount, meter), self.open(draw, terms.now).bucket(meter));
            let (size, most) =
                (part.unsigned_abs(), terms.max_charge(at).filter(|_| meter == Meter::CostRate));
            match most {
                Some(most) if part > 0 => {
                    // Many corrections in a row must not hold up the others for longer than one.
                    let at_once = size.min(most.saturating_sub(bucket.overdraft(flow)));
                    bucket.add(flow, at_once);
                    let until = bucket.add_debt(flow, size - at_once);
                    let after_earlier_debt =
                        (owes_until > terms.now).then(|| owes_until + flow.time_of(size));
                    debtor_until = debtor_until.max(until).max(after_earlier_debt.unwrap_or_default());
                }
                Some(_) if owes_until > terms.now => {
                    let unpaid = bucket.take_debt(flow, size);
                    bucket.refund(flow, size - unpaid);
                    forgiven = forgiven.max(flow.time_of(size));
                }
                _ if part > 0 => bucket.add(flow, size),
                _ => bucket.refund(flow, size),
            }
            if part < 0 {
                self.wake_first(draw, terms.queue_id);
            }
        }
        if let Some(debtor) = self.debtor(terms.draws, terms.now).filter(|_| forgiven > Millis(0)) {
            debtor.shorten(forgiven);
            self.wake_first(&terms.draws.list[terms.draws.customer], terms.queue_id);
        }
        self.note_use(terms, amount, debtor_until);
    }

    /// Records an amount for LIMIT GET, and until when its customer pays for it.
    pub(super) fn note_use(&mut self, terms: Terms<'_>, amount: Amount, debtor_until: UnixMillis) {
        for draw in &terms.draws.list {
            let budget = self.open(draw, terms.now);
            budget.usage.add(amount, terms.now);
            budget.has_granted |= amount.calls > 0;
        }
        if let Some(debtor) = self.debtor(terms.draws, terms.now) {
            debtor.extend_to(debtor_until, terms.now);
        }
    }
}
