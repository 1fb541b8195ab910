//! Fills the `COUNT` of a blocked GETJOB with jobs from other nodes.
//!
//! A node requests as many jobs as its blocked clients take. The jobs that arrive in one message are shared among those
//! clients, and no client waits for a later message. A job that is added on this node wakes one client with one job, as
//! in Disque 1.0-rc1.
//!
//! A `NOHANG` client asks other nodes with polls (`routing/polls.rs`).

use super::waiters::Waiters;
use crate::engine::store::Queue;
use crate::engine::store::queue::line::WaiterKey;
use crate::types::UnixMillis;

/// How many entries of a queue's line of blocked clients are examined, which bounds the work per step.
const ENTRIES_EXAMINED: usize = 16;

impl Waiters {
    /// Returns how many jobs to ask other nodes for on behalf of one client, or 1 if it no longer waits.
    pub(in crate::engine::delivery) fn batch_size(&self, key: WaiterKey, queue: &Queue) -> u32 {
        let waiter = self.slots[key.slot as usize].waiter.as_ref().filter(|_| self.is_live(key));
        waiter.filter(|_| takes_batches(queue)).map_or(1, |waiter| waiter.batch_size.into())
    }

    /// Returns how many jobs the first blocked clients of a queue take beyond one each. `NOHANG` clients are left
    /// out, because their polls request their jobs.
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
            .take(ENTRIES_EXAMINED)
            .filter(blocks)
            .map(|key| self.batch_size(key, queue) - 1)
            .sum()
    }
}

/// Whether a queue fetches batches. One with a rate or in-flight limit does not, because it delivers one job at a time. Nor
/// does one with a length limit, because imported jobs are never refused and could overfill it.
fn takes_batches(queue: &Queue) -> bool {
    queue.limiter().is_none() && !queue.policy().has_length_limit()
}

/// Returns how many jobs a client gets that has just left the line. Jobs that have just been imported are divided equally
/// between it and the clients behind it, up to its `batch_size`.
pub(super) fn share(queue: &Queue, batch_size: u8, now: UnixMillis) -> u64 {
    debug_assert!(batch_size > 1, "other clients get one job");
    if !queue.traffic.as_ref().is_some_and(|traffic| traffic.demand.is_importing(now)) {
        return 1;
    }
    (queue.len() as u64).div_ceil(u64::from(queue.line.len()) + 1).clamp(1, batch_size.into())
}
