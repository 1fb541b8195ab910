//! What holds back the waiting jobs of a queue, for its statistics.

use super::Queue;
use crate::types::{HeldBy, Holdups, UnixMillis};

impl Queue {
    /// Counts the waiting jobs that groups and limits hold back. `blocked` clients wait for the queue.
    pub(crate) fn holdups(&self, blocked: u32, now: UnixMillis) -> Holdups {
        let is_over_limits = self.is_over_limits(blocked);
        self.discipline.as_ref().map_or(Holdups::default(), |discipline| Holdups {
            groups: discipline.groups.count() as u64,
            behind_groups: discipline.behind_groups() as u64,
            over_limits: if is_over_limits { self.transferable_count() as u64 } else { 0 },
            limit: self.limiter().filter(|_| is_over_limits).and_then(|limiter| limiter.held_by(now)),
        })
    }

    /// Returns the limit for which the queue is parked on this node, or waits in line at it. The jobs may be on another node.
    pub(crate) fn stopping_limit(&self, now: UnixMillis) -> Option<HeldBy> {
        let limiter = self.limiter()?;
        limiter.held_by(now).filter(|_| {
            limiter.requester.is_parked() || limiter.ledger.is_waiting() && limiter.ledger.is_held()
        })
    }

    pub(super) fn is_over_limits(&self, blocked: u32) -> bool {
        self.lacks_permit() && (blocked > 0 || self.is_parked())
    }
}
