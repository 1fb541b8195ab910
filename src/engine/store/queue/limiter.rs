//! What one node keeps for a limited queue: its own permits (`requester.rs`), and those of all nodes if it is the queue's
//! coordinator (`ledger.rs`).

use std::sync::Arc;

use super::ledger::Ledger;
use super::limits::{Draws, Share};
use super::requester::Requester;
use crate::engine::runtime::QueueId;
use crate::engine::store::budgets::{Budgets, Terms};
use crate::types::{HeldBy, UnixMillis};

#[derive(Debug, Default)]
pub(crate) struct Limiter {
    pub(crate) requester: Requester,
    pub(crate) ledger: Ledger,
}

impl Limiter {
    /// Applies new limits.
    pub(in crate::engine::store) fn follow(
        &mut self,
        draws: Draws,
        budgets: &mut Budgets,
        queue_id: QueueId,
        now: UnixMillis,
    ) {
        if *self.requester.draws != draws {
            let terms = |draws| Terms { queue_id, draws, share: Share::WHOLE, now };
            self.ledger.change_budgets(budgets, terms(&self.requester.draws), terms(&draws));
            self.requester.follow(Arc::new(draws));
        }
    }

    /// Returns the limit that holds the queue back, with what remains of its debt. The coordinator knows it best.
    pub(super) fn held_by(&self, now: UnixMillis) -> Option<HeldBy> {
        self.ledger.held_by(&self.requester.draws, now).or_else(|| self.requester.held_by(now))
    }

    /// Whether the queue can be removed without losing track of any permit or lease.
    pub(super) fn is_idle(&self) -> bool {
        self.requester.is_idle() && self.ledger.is_idle()
    }
}
