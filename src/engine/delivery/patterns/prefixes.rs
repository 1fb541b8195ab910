//! Tracks the prefixes that `GETJOB … FROM PATTERN` uses, on this node or another (`patterns.rs`).
//!
//! Each prefix has an index of its queues in the queue table, and one timer. The timer continues building the index, asks
//! other nodes for their queues while workers wait, and finally removes the unused prefix.

use std::collections::{BTreeMap, BTreeSet};

use super::PatternWait;
use super::names::{RemoteQueues, Requester};
use crate::engine::api::{Effects, Refusal};
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::line::WaiterKey;
use crate::engine::store::{Charge, Cost, Reservation, Store};
use crate::types::{Ctime, Millis, NodeId, UnixMillis};

/// How long a prefix and its index are kept after their last use.
const INDEX_LIFETIME: Millis = Millis(60_000);
/// How many slots of the queue table are indexed in one step.
const INDEX_SLOTS_PER_STEP: usize = 32_768;
/// The maximum number of prefix timers that one round of background work fires.
const PREFIXES_PER_ROUND: usize = 16;
/// What a prefix counts against the memory limit, in addition to two copies of its text. The queue table counts the index.
const PATTERN_BYTES: usize = 400;

/// The state of a prefix in use.
#[derive(Debug, Default)]
pub(super) struct Pattern {
    /// The blocked workers by their tickets, which is their order of arrival.
    pub(super) waiters: BTreeMap<u64, WaiterKey>,
    /// Whether the index is complete.
    pub(super) is_indexed: bool,
    /// The nodes whose ASKNAMES is answered when the index is complete.
    pub(super) pending_requesters: BTreeSet<NodeId>,
    /// The nodes whose ASKNAMES was answered.
    pub(super) requesters: BTreeMap<NodeId, Requester>,
    pub(super) remote: RemoteQueues,
    /// The watched queues that have jobs on other nodes (`gathering.rs`).
    pub(super) supplied: Vec<QueueId>,
    used_at: UnixMillis,
    /// The time of the prefix's entry in [`Patterns::timers`].
    due: Option<UnixMillis>,
    /// Empty if another node has used the prefix first.
    reservation: Reservation,
}

/// How much of a prefix's index is built at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Indexing {
    /// The first batch, if the prefix is new. Background work builds the rest.
    Incremental,
    /// All that is missing.
    Complete,
}

/// All prefixes in use.
#[derive(Debug, Default)]
pub(crate) struct Patterns {
    pub(super) by_prefix: BTreeMap<Box<[u8]>, Pattern>,
    timers: BTreeSet<(UnixMillis, Box<[u8]>)>,
    last_ticket: u64,
    /// The time of the last turn of a fair queue, made unique.
    last_turn: Ctime,
}

impl Patterns {
    pub(in crate::engine::delivery) fn next_deadline(&self) -> Option<UnixMillis> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Returns the next number in the order of arrival of pattern requests.
    pub(super) fn next_ticket(&mut self) -> u64 {
        self.last_ticket += 1;
        self.last_ticket
    }

    /// Updates the index after a worker has got jobs of a queue. If a wildcard policy with `fair` covers the prefix, the queue
    /// goes to the end.
    pub(super) fn note_served(&mut self, store: &mut Store, prefix: &[u8], queue_id: QueueId) {
        let Store { queues, jobs, now, .. } = store;
        if queues.policy(queue_id).fair && queues.policies.policy_of(&[prefix, b"*"].concat()).fair {
            self.last_turn = Ctime(self.last_turn.0 + 1).max(Ctime::at(*now));
            queues.open(queue_id, *now).note_turn(self.last_turn);
        }
        queues.update_prefixes(queue_id, jobs);
    }

    /// Counts a job that a worker has got by a prefix.
    pub(in crate::engine::delivery) fn note_delivery(&mut self, prefix: &[u8]) {
        self.by_prefix.get_mut(prefix).into_iter().for_each(|pattern| pattern.remote.note_delivery());
    }

    /// Registers a client's prefix, unless it is already in use. Refuses a new prefix for which there is no memory.
    pub(super) fn admit(&mut self, store: &mut Store, prefix: &[u8]) -> Result<(), Refusal> {
        if !self.by_prefix.contains_key(prefix) {
            let mut charge = Charge::default();
            charge.add(store, Some(prefix), Cost::wait(PATTERN_BYTES + 2 * prefix.len()));
            let reservation = store.reserve(charge)?;
            self.touch(store, prefix, Indexing::Incremental).reservation = reservation;
        }
        Ok(())
    }

    /// Records a use of a prefix, and registers the prefix if it is new.
    pub(super) fn touch(&mut self, store: &mut Store, prefix: &[u8], indexing: Indexing) -> &mut Pattern {
        let is_new = !self.by_prefix.contains_key(prefix);
        if is_new {
            self.by_prefix.insert(prefix.into(), Pattern::default());
        }
        if is_new || indexing == Indexing::Complete {
            let slots = if indexing == Indexing::Complete { usize::MAX } else { INDEX_SLOTS_PER_STEP };
            let is_indexed = store.queues.index_prefix(prefix, &store.jobs, slots);
            self.get(prefix).is_indexed = is_indexed;
            let delay = if is_indexed { INDEX_LIFETIME } else { Millis(0) };
            self.review_prefix_by(store, prefix, store.now + delay);
        }
        let pattern = self.get(prefix);
        pattern.used_at = store.now;
        pattern
    }

    /// Returns the state of a prefix, which must be in use.
    pub(super) fn get(&mut self, prefix: &[u8]) -> &mut Pattern {
        self.by_prefix.get_mut(prefix).expect("the prefix is in use")
    }

    /// Sets the timer of a prefix to `at`, unless it is set to an earlier time.
    pub(super) fn review_prefix_by(&mut self, store: &mut Store, prefix: &[u8], at: UnixMillis) {
        let pattern = self.get(prefix);
        if pattern.due.is_none_or(|due| at < due) {
            if let Some(before) = pattern.due.replace(at) {
                self.timers.remove(&(before, prefix.into()));
            }
            self.timers.insert((at, prefix.into()));
            store.agenda.work_by(at);
        }
    }

    /// Removes a worker that no longer waits from the list of its prefix.
    #[cold]
    pub(in crate::engine::delivery) fn leave(&mut self, store: &mut Store, wait: &PatternWait) {
        let Some(pattern) = self.by_prefix.get_mut(&wait.prefix) else { return };
        if let Some(key) = pattern.waiters.remove(&wait.ticket) {
            store.queues.remove_prefix_waiter(&wait.prefix, key);
        }
        pattern.used_at = store.now;
        pattern.remote.note_fetch();
        if pattern.waiters.is_empty() {
            // The last worker has left, so the prefix was wanted until now. `idle-delete` goes by that time.
            store.queues.want_prefix(&wait.prefix, store.now);
        } else if pattern.remote.is_used_up() {
            self.review_prefix_by(store, &wait.prefix, store.now);
        }
    }

    /// Fires the prefix timers that are due. Stops after one batch of indexing, which uses up the round's budget.
    pub(in crate::engine::delivery) fn review_due_prefixes(&mut self, local: &mut Local, out: &mut Effects) {
        let now = local.store.now;
        for _ in 0..PREFIXES_PER_ROUND {
            if self.next_deadline().is_none_or(|at| at > now) {
                return;
            }
            let Some((_, prefix)) = self.timers.pop_first() else { return };
            let pattern = self.get(&prefix);
            pattern.due = None;
            if !pattern.is_indexed {
                pattern.is_indexed =
                    local.store.queues.index_prefix(&prefix, &local.store.jobs, INDEX_SLOTS_PER_STEP);
                return self.review_prefix_by(&mut local.store, &prefix, now);
            }
            for node in std::mem::take(&mut pattern.pending_requesters) {
                if let Some(node) = local.nodes.find_member(&node) {
                    pattern.send_names(local, node, &prefix, out);
                }
            }
            let expires_at = pattern.used_at + INDEX_LIFETIME;
            if !pattern.waiters.is_empty() {
                pattern.remote.ask_for_idle_worker(local, &prefix, out);
                let ask_again_at = pattern.remote.next_request_at();
                self.review_prefix_by(&mut local.store, &prefix, ask_again_at);
            } else if expires_at > now {
                self.review_prefix_by(&mut local.store, &prefix, expires_at);
            } else {
                local.store.release(std::mem::take(&mut pattern.reservation));
                self.by_prefix.remove(&prefix);
                local.store.queues.forget_prefix(&prefix);
            }
        }
    }
}
