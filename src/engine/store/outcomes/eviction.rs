//! Evicts results and outcomes, oldest first. `memory/reclaim.rs` decides when.
//!
//! An evicted result leaves a marker in its outcome, so that a client learns why the result is missing. When outcomes
//! without long results take the larger share of the memory, the oldest of them are evicted entirely.
//!
//! An *outcome* records how a job ended, and holds its result. The *headroom* is what may be used above
//! `maxmemory`.

use super::expiry::Class;
use super::{Outcome, Outcomes};
use crate::engine::store::Store;
use crate::types::extras::{ENDED_AT, RESULT, RESULT_DROPPED};
use crate::types::{Extras, JobId};

impl Outcomes {
    /// The memory that [`Store::evict_oldest_outcome`] can free.
    #[inline]
    pub(in crate::engine::store) fn evictable_bytes(&self) -> usize {
        self.expiry.bytes_of(Class::LongResult).wrapping_add(self.expiry.bytes_of(Class::Plain))
    }

    fn oldest_of(&self, class: Class) -> Option<JobId> {
        self.expiry.firsts_of(class).min_by_key(|id| self.get(id).and_then(|it| it.extras.number(ENDED_AT)))
    }
}

impl Store {
    /// Evicts one result or outcome. There must be evictable bytes.
    pub(in crate::engine::store) fn evict_oldest_outcome(&mut self) {
        let bytes_of = |class| self.outcomes.expiry.bytes_of(class);
        let class = if bytes_of(Class::LongResult) > bytes_of(Class::Plain) {
            Class::LongResult
        } else {
            Class::Plain
        };
        let id = self.outcomes.oldest_of(class).expect("a class with bytes has an outcome");
        let outcome = self.remove_outcome(&id).expect("every entry has its outcome");
        if class == Class::Plain {
            return self.finish_eviction(id, &outcome);
        }
        let Outcome { until, mut extras } = outcome;
        self.mark_evicted(&mut extras);
        self.replace_outcome(id, until, extras);
    }

    /// Counts and logs the eviction of an entire outcome.
    fn finish_eviction(&mut self, id: JobId, outcome: &Outcome) {
        self.memory.reclaimed.outcomes += 1;
        self.memory.reclaimed.results += u64::from(outcome.extras.get(RESULT).is_some());
        self.journal.log_outcome_removal(id);
    }

    /// Replaces the result by the marker, and counts the eviction.
    fn mark_evicted(&mut self, outcome: &mut Extras<'static>) {
        self.memory.reclaimed.results += 1;
        outcome.remove(RESULT);
        outcome.set(RESULT_DROPPED, b"maxmemory");
    }

    /// Whether a client's results of `bytes` bytes are refused, which happens only under `noeviction`.
    ///
    /// Results may always fill the headroom, so that request-reply keeps working while a backlog drains.
    pub(crate) fn refuses_results(&self, bytes: usize) -> bool {
        let (max, more) = (self.memory.limit, bytes as u64);
        !self.memory.evicts
            && max > 0
            && self.outcomes.bytes_with_results as u64 + more > self.memory.headroom()
            && self.used_memory() + more > max
    }

    /// Reclaims memory for a new outcome, and drops its result if [`Store::refuses_results`] applies. Such an outcome
    /// cannot be refused, because it comes from a peer that has already accepted the acknowledgement.
    pub(super) fn reclaim_for_outcome(&mut self, outcome: &mut Extras<'static>) {
        self.reclaim_memory(outcome.bytes().len());
        if outcome.get(RESULT).is_some_and(|result| self.refuses_results(result.len())) {
            self.mark_evicted(outcome);
        }
    }
}
