//! Fills the `COUNT` of a blocked GETJOB with jobs from other nodes.
//!
//! A node asks for as many jobs as its blocked clients take, and the jobs that arrive in one message are shared among those
//! clients. No client waits for more. A job that is added on this node wakes one client with one job, as in RC1.

use super::Waiters;
use crate::engine::store::Queue;
use crate::engine::store::queue::line::WaiterKey;
use crate::types::UnixMillis;

/// How many places of a line are examined, which bounds the work per step.
const PLACES_EXAMINED: usize = 16;

impl Waiters {
    /// Returns how many jobs to ask other nodes for on behalf of one client: 1 if it no longer waits.
    pub(in crate::engine::delivery) fn batch_size(&self, key: WaiterKey, queue: &Queue) -> u32 {
        let waiter = self.slots[key.slot as usize].waiter.as_ref().filter(|_| self.is_live(key));
        waiter.filter(|_| takes_batches(queue)).map_or(1, |waiter| waiter.count.into())
    }

    /// Returns how many jobs the first blocked clients of a queue take beyond one each. Polls ask for their jobs themselves.
    pub(in crate::engine::delivery) fn extra_demand(&self, queue: &Queue) -> u32 {
        if self.taking_batches == 0 {
            return 0;
        }
        let blocks = |key: &WaiterKey| {
            self.slots[key.slot as usize].waiter.as_ref().is_some_and(|waiter| waiter.polls.is_none())
        };
        queue
            .line
            .entries()
            .take(PLACES_EXAMINED)
            .filter(blocks)
            .map(|key| self.batch_size(key, queue) - 1)
            .sum()
    }
}

/// Limits allow one delivery at a time, and imported jobs are never refused, so they must not overfill a queue.
fn takes_batches(queue: &Queue) -> bool {
    queue.limiter().is_none() && !queue.policy().has_length_limit()
}

/// Returns how many jobs a client with this `count` gets, which has just left the line. The clients behind it get equal shares.
pub(super) fn share(queue: &Queue, count: u8, now: UnixMillis) -> u64 {
    if !queue.traffic.as_ref().is_some_and(|traffic| traffic.demand.is_importing(now)) {
        return 1;
    }
    (queue.len() as u64).div_ceil(u64::from(queue.line.len()) + 1).clamp(1, count.into())
}
