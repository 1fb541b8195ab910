//! Tracks the prefixes that the patterns of fetches use, on this node or another.
//!
//! A pattern such as `news.*` stands for all queues whose names start with its prefix, beginning with the queue that has the oldest
//! job. Each prefix has an index of its queues in the queue table (`store/queue_table/prefixes.rs`), and one timer. The timer
//! continues building the index, and finally removes the unused prefix.

use std::collections::{BTreeMap, BTreeSet};

use crate::engine::api::Refusal;
use crate::engine::api::request::Wait;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::requester::Requester;
use crate::engine::store::queue::suppliers::{WATCH_LIFETIME, Watch};
use crate::engine::store::queue::traffic::RateMeter;
use crate::engine::store::{Charge, Cost, Queue, Reservation, Store};
use crate::types::{Ctime, Millis, UnixMillis};

/// How long a prefix and its index are kept after their last use. Other nodes keep a watch for that long.
const INDEX_LIFETIME: Millis = Millis(2 * WATCH_LIFETIME.0);
/// How many slots of the queue table are indexed in one step.
const INDEX_SLOTS_PER_STEP: usize = 32_768;
/// The maximum number of prefix timers that one run of background work fires.
const PREFIXES_PER_RUN: usize = 16;
/// What a prefix counts against the memory limit, in addition to two copies of its text. The queue table counts the index.
const PATTERN_BYTES: usize = 400;

/// The state of a prefix in use.
#[derive(Debug, Default)]
pub(super) struct Pattern {
    /// Whether the index is complete.
    pub(super) is_indexed: bool,
    pub(super) watch: Watch,
    pub(super) taken: RateMeter,
    /// When its workers may next prefetch without waiting (`routing/prefetch.rs`).
    pub(super) prefetches_from: UnixMillis,
    used_at: UnixMillis,
    /// Empty if another node has used the prefix first.
    reservation: Reservation,
}

/// All prefixes in use.
#[derive(Debug, Default)]
pub(crate) struct Patterns {
    pub(super) by_prefix: BTreeMap<Box<[u8]>, Pattern>,
    /// One for each prefix.
    timers: BTreeSet<(UnixMillis, Box<[u8]>)>,
    /// The time of the last turn of a fair queue, made unique.
    last_turn: Ctime,
}

impl Patterns {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Returns the state of a prefix, which must be in use.
    pub(super) fn get(&mut self, prefix: &[u8]) -> &mut Pattern {
        self.by_prefix.get_mut(prefix).expect("the prefix is in use")
    }

    /// Registers a client's prefix, unless it is already in use. Refuses a new prefix for which there is no memory.
    pub(super) fn admit(&mut self, store: &mut Store, prefix: &[u8], wait: Wait) -> Result<(), Refusal> {
        if !self.by_prefix.contains_key(prefix) {
            let mut charge = Charge::default();
            charge.add(store, Some(prefix), Cost::wait(PATTERN_BYTES + 2 * prefix.len()));
            let reservation = store.reserve(charge)?;
            self.touch(store, prefix).reservation = reservation;
        }
        if wait == Wait::No {
            // A transaction cannot wait for the index, nor for a wildcard policy to reach the queues.
            self.get(prefix).is_indexed = store.queues.index_prefix(prefix, &store.jobs, usize::MAX);
            store.finish_sweep(prefix);
        }
        Ok(())
    }

    /// Records that a local worker fetches by a prefix. Returns whether its index is complete.
    pub(super) fn note_use(&mut self, store: &mut Store, prefix: &[u8]) -> bool {
        let is_indexed = self.touch(store, prefix).is_indexed;
        store.queues.want_prefix(prefix, store.now);
        is_indexed
    }

    /// Keeps a prefix in use. A new one gets the first batch of its index, and background work builds the rest.
    pub(super) fn touch(&mut self, store: &mut Store, prefix: &[u8]) -> &mut Pattern {
        if !self.by_prefix.contains_key(prefix) {
            let is_indexed = store.queues.index_prefix(prefix, &store.jobs, INDEX_SLOTS_PER_STEP);
            self.by_prefix.insert(prefix.into(), Pattern { is_indexed, ..Pattern::default() });
            self.set_timer(
                store,
                prefix.into(),
                store.now + if is_indexed { INDEX_LIFETIME } else { Millis(0) },
            );
        }
        let pattern = self.get(prefix);
        pattern.used_at = store.now;
        pattern
    }

    /// Updates the index after a worker has got jobs of a queue. The queue goes to the end if a wildcard policy with `fair`
    /// covers the prefix, or if it stands in line for a limit that the whole prefix shares. Otherwise it would fall behind the
    /// backlogs of unlimited queues too.
    pub(super) fn note_served(&mut self, store: &mut Store, prefix: &[u8], queue_id: QueueId) {
        let Store { queues, jobs, now, .. } = store;
        let is_in_line = queues.queue(queue_id).and_then(Queue::requester).is_some_and(Requester::is_in_line);
        let wildcard = || [prefix, b"*"].concat();
        if queues.policy(queue_id).takes_turns() && queues.policies.policy_of(&wildcard()).takes_turns()
            || is_in_line && queues.policies.draws_of(&wildcard()).have_rivals()
        {
            self.last_turn = Ctime(self.last_turn.0 + 1).max(Ctime::at(*now));
            queues.open(queue_id, *now).note_turn(self.last_turn);
        }
        queues.update_prefixes(queue_id, jobs);
    }

    fn set_timer(&mut self, store: &mut Store, prefix: Box<[u8]>, at: UnixMillis) {
        self.timers.insert((at, prefix));
        store.agenda.work_by(at);
    }

    /// Fires the prefix timers that are due. Stops after one batch of indexing, which uses up the round's budget.
    pub(super) fn review_due_prefixes(&mut self, store: &mut Store) {
        let now = store.now;
        for _ in 0..PREFIXES_PER_RUN {
            if self.next_deadline().is_none_or(|at| at > now) {
                return;
            }
            let Some((_, prefix)) = self.timers.pop_first() else { return };
            let pattern = self.get(&prefix);
            if !pattern.is_indexed {
                pattern.is_indexed = store.queues.index_prefix(&prefix, &store.jobs, INDEX_SLOTS_PER_STEP);
                return self.set_timer(store, prefix, now);
            }
            let used_at = if store.queues.has_prefix_waiters(&prefix) { now } else { pattern.used_at };
            if used_at + INDEX_LIFETIME > now {
                self.set_timer(store, prefix, used_at + INDEX_LIFETIME);
            } else {
                store.release(std::mem::take(&mut pattern.reservation));
                self.by_prefix.remove(&prefix);
                store.queues.forget_prefix(&prefix);
            }
        }
    }
}
