//! Works out what a fetch by a pattern would get from a single node. `getjob/gathering.rs` defines the terms.
//!
//! A pattern serves its queues in the order of their oldest jobs, but the index of a prefix has only the queues with
//! local jobs. Say that a worker fetches from `mail.*`, and that `mail.b` has the oldest job, at another node. The
//! index would never offer `mail.b`.
//!
//! Each prefix therefore also lists up to [`MAX_SUPPLIED`] queues that have suppliers, and a fetch merges these with
//! the first queues of the index. The jobs of any further queues are pulled when other nodes name them (`names.rs`).

use std::collections::BTreeMap;

use super::prefixes::Patterns;
use super::{MAX_SKIPPED_QUEUES, PatternWait};
use crate::engine::api::Effects;
use crate::engine::api::policy::values::QueueOrder;
use crate::engine::delivery::Delivery;
use crate::engine::delivery::getjob::gathering::{Choice, Requested};
use crate::engine::delivery::getjob::shares::{self, Share, expected_jobs};
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::Store;
use crate::engine::store::derived::is_derived_queue_hidden_from;
use crate::engine::store::queue_table::prefixes::Position;
use crate::types::{Millis, NodeIndex, NodeSet};

/// How many queues with jobs on other nodes a prefix lists. Each fetch visits all of them.
pub(super) const MAX_SUPPLIED: usize = 32;
/// A queue with local jobs is pulled only if another node has a job that is older by more than this. Without that
/// margin, nodes that work off one backlog side by side would keep exchanging jobs.
const MAX_LEAD: Millis = Millis(500);
/// A node lags behind once its jobs have waited longer than those of the others by this fraction, and by [`MAX_LEAD`]. It knows
/// the ages of only a few of their jobs, so with a smaller margin, nodes with thousands of queues would keep exchanging jobs.
const LAG_DIVISOR: u64 = 10;

impl Patterns {
    /// Lists a queue that has jobs on another node under the prefixes that match it.
    pub(in crate::engine::delivery) fn note_supply(&mut self, store: &Store, queue_id: QueueId) {
        for prefix in store.queues.prefixes_of(queue_id) {
            if let Some(pattern) = self.by_prefix.get_mut(prefix)
                && pattern.supplied.len() < MAX_SUPPLIED
                && !pattern.supplied.contains(&queue_id)
                && !may_be_hidden(store, prefix, store.queues.name(queue_id))
            {
                pattern.supplied.push(queue_id);
            }
        }
    }

    /// Whether the oldest job of a queue has waited clearly longer than the oldest that most other nodes have for its
    /// patterns. The workers of this node then lag behind, and those of the others should take its jobs first.
    pub(in crate::engine::delivery) fn lags_behind(&self, store: &Store, queue_id: QueueId) -> bool {
        let patterns = store.queues.prefixes_of(queue_id).filter_map(|prefix| self.by_prefix.get(prefix));
        let listed =
            patterns.flat_map(|pattern| &pattern.supplied).filter_map(|id| store.queues.slot(id.0 as usize));
        let mut waits = BTreeMap::<NodeIndex, Millis>::new();
        for supplier in listed.flat_map(|(_, queue)| queue.suppliers()) {
            let wait = waits.entry(supplier.node).or_default();
            *wait = store.now.since(supplier.supply.oldest.millis()).max(*wait);
        }
        let Some(job) = store.queues.queue(queue_id).and_then(|queue| queue.oldest(&store.jobs)) else {
            return false;
        };
        let own_wait = store.now.since(store.jobs[job].ctime.millis());
        let shorter = waits.values().filter(|wait| wait.0 + wait.0 / LAG_DIVISOR + MAX_LEAD.0 < own_wait.0);
        2 * shorter.count() > waits.len()
    }
}

impl Delivery {
    /// Requests what a fetch by a pattern lacks. Returns true if the client should wait for that.
    pub(super) fn gather_by_pattern(
        &mut self,
        local: &mut Local,
        wait: &PatternWait,
        out: &mut Effects,
    ) -> bool {
        loop {
            let (period, pattern) = (self.routing.pull_period(), self.patterns.get(&wait.prefix));
            let intake = pattern
                .remote
                .fetches_within(period, local.store.now)
                .saturating_mul(wait.count.min(100) as u32);
            // A queue may have been removed, and its ID may name another one by now.
            pattern.supplied.retain(|id| {
                local.store.queues.slot(id.0 as usize).is_some_and(|(_, queue)| !queue.suppliers().is_empty())
                    && local.store.queues.name(*id).starts_with(&wait.prefix)
            });
            let prompt =
                if pattern.supplied.is_empty() { NodeSet::EMPTY } else { self.prompt_suppliers(local) };
            let Some(has_local_jobs) = self.plan_by_pattern(&mut local.store, wait, prompt) else {
                return false;
            };
            // Without a local job, the client might as well wait for the pull.
            let choice = Choice::Pattern { intake: if has_local_jobs { intake } else { 0 } };
            match self.request_shares(local, choice, prompt, out) {
                Requested::Nothing => return false,
                Requested::Awaited => return true,
                // The queue is parked now, so the next round has another.
                Requested::Answered => {}
            }
        }
    }

    /// Works out the shares of the queues whose turn it is. Returns whether any has a job on this node, or `None` without a share.
    fn plan_by_pattern(&mut self, store: &mut Store, wait: &PatternWait, prompt: NodeSet) -> Option<bool> {
        let count = wait.count.min(MAX_SKIPPED_QUEUES as u64) as usize;
        let (mut candidates, mut position) = (Vec::<(Position, Share)>::new(), None);
        while candidates.len() < count
            && let Some(next @ (_, queue_id)) = store.queues.next_by_age(&wait.prefix, position, &store.jobs)
        {
            position = Some(next);
            let expected =
                store.queues.queue(queue_id).map_or(0, |queue| expected_jobs(queue, prompt, store.now));
            candidates.extend((expected > 0).then(|| (next, Share::new(queue_id, expected))));
        }
        let has_local_jobs = !candidates.is_empty();
        for &queue_id in &self.patterns.get(&wait.prefix).supplied {
            if let Some(candidate) = remote_candidate(store, queue_id, prompt) {
                candidates.retain(|((_, other), _)| *other != queue_id);
                candidates.push(candidate);
            }
        }
        candidates.sort_unstable_by_key(|(position, _)| *position);
        let shares = &mut self.gathering.shares;
        shares.clear();
        shares.extend(candidates.into_iter().take(count).map(|(_, share)| share));
        shares::divide(shares, wait.count);
        (!shares.is_empty()).then_some(has_local_jobs)
    }
}

/// Whether a pattern may pass over a queue's jobs, because they are dead letters or status checks. No worker waits for those.
pub(super) fn may_be_hidden(store: &Store, prefix: &[u8], queue: &[u8]) -> bool {
    is_derived_queue_hidden_from(prefix, queue) || store.queues.policies.policy_of(queue).is_dead_queue()
}

/// Returns a queue's position in the pattern's order according to the jobs of its suppliers, and its share. Returns
/// `None` if those jobs do not matter, as when the local ones are about as old.
fn remote_candidate(store: &Store, queue_id: QueueId, prompt: NodeSet) -> Option<(Position, Share)> {
    let queue = store.queues.queue(queue_id)?;
    let turn = queue.turn_for(shares::suppliers(queue, prompt).map(|supplier| supplier.supply.oldest).min()?);
    let local = queue.oldest(&store.jobs).filter(|_| queue.transferable_count() > 0);
    let is_behind = local.is_some_and(|job| {
        queue.policy().order == QueueOrder::Fifo && turn.millis() + MAX_LEAD < store.jobs[job].ctime.millis()
    });
    let mut share = Share::new(queue_id, expected_jobs(queue, prompt, store.now));
    share.is_behind = is_behind;
    (share.expected > 0 && (local.is_none() || is_behind)).then_some(((turn, queue_id), share))
}
