//! Connects the queues to their tasks and their budgets.

use super::{QueueTable, entry};
use crate::engine::runtime::QueueId;
use crate::engine::store::budgets::Budgets;
use crate::engine::store::policy::map::parents::parents_of;
use crate::engine::store::queue::limiter::Limiter;
use crate::types::UnixMillis;

impl QueueTable {
    /// Returns a queue's limiter together with all budgets.
    pub(crate) fn limiter_and_budgets(&mut self, id: QueueId) -> Option<(&mut Limiter, &mut Budgets)> {
        let queue = self.entries[id.0 as usize].as_mut()?.queue.as_mut()?;
        Some((queue.limiter_mut()?, &mut self.budgets))
    }

    /// Has a queue's limiter, if there is one, draw on the budgets that the policies name now.
    pub(super) fn follow_limits(&mut self, id: QueueId, now: UnixMillis) {
        if self.queue(id).is_some_and(|queue| queue.limiter().is_some()) {
            let draws = self.policies.draws_of(entry(&self.entries, id).name.bytes());
            let (limiter, budgets) = self.limiter_and_budgets(id).expect("it was there above");
            limiter.follow(draws, budgets, id, now);
        }
    }

    /// Counts a name that is added or removed for each of its parents.
    pub(super) fn count_partition(&mut self, name: &[u8], change: fn(u32, u32) -> u32) {
        for parent in parents_of(name) {
            let hash = self.hash(parent);
            match change(self.partition_counts.remove(&hash).unwrap_or(0), 1) {
                0 => {}
                count => _ = self.partition_counts.insert(hash, count),
            }
        }
    }

    /// Whether this node has a queue or a job of a partition of `task`. A collision of hashes can make it wrongly true.
    pub(crate) fn has_partitions(&self, task: &[u8]) -> bool {
        self.partition_counts.contains_key(&self.hash(task))
    }
}
