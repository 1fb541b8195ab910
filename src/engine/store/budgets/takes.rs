//! Reserves calls for LIMIT TAKE, which cannot wait in a line because it answers at once.
//!
//! Reservations can use up a rate far ahead. So while jobs wait, each also sets a ninth of its amount aside for them, and the
//! jobs keep a tenth of the rate.

use super::lines::Kind;
use super::{Budgets, Terms};
use crate::types::{Amount, Meter, UnixMillis};

impl Budgets {
    /// Returns when the rates allow a call.
    pub(crate) fn ready_at(&mut self, terms: Terms<'_>, call: Amount) -> UnixMillis {
        let debts = (0..terms.draws.list.len()).filter_map(|at| self.debt_before(terms, at, call, |_| false));
        let after_debts = debts.filter_map(|(_, hold)| hold.until).max();
        let after_rates = terms.flows().map(|(at, draw, meter, flow)| {
            let amount = draw.part_of(terms.without_debt(at, call), meter).unsigned_abs();
            self.open(draw, terms.now).bucket(meter).ready_at(flow, 0, amount)
        });
        after_rates.chain(after_debts).max().unwrap_or_default()
    }

    /// Counts a call against the rates.
    pub(crate) fn reserve(&mut self, terms: Terms<'_>, call: Amount) {
        let mut debtor_until = UnixMillis(0);
        for (at, draw, meter, flow) in terms.flows() {
            let budget = self.open(draw, terms.now);
            let has_jobs = budget.line(Kind::Main).is_some();
            let amount = draw.part_of(terms.without_debt(at, call), meter);
            let bucket = budget.bucket(meter);
            bucket.grant(flow, 0, amount.unsigned_abs());
            if meter == Meter::CostRate {
                debtor_until = debtor_until.max(bucket.add_debt(flow, call.cost.abs_diff(amount)));
            }
            if has_jobs {
                bucket.set_aside_for_jobs(flow, amount.unsigned_abs());
                self.wake_first(draw, terms.queue_id);
            }
        }
        self.note_use(terms, call, debtor_until);
        if debtor_until > terms.now {
            self.charge_customer(terms, call);
        }
    }

    /// Handles LIMIT CHARGE.
    pub(crate) fn charge_cost(&mut self, terms: Terms<'_>, cost: i64) {
        let amount = Amount { cost, ..Amount::default() };
        self.correct(terms, amount);
        self.charge_customer(terms, amount);
    }
}
