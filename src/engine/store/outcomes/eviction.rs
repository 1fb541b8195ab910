//! Results at the memory limit.
//!
//! A result can be much larger than its job, and a node whose workers cannot acknowledge would never get below its limit. So
//! results may fill what is left of `maxmemory`. Beyond that, `maxmemory-policy acks` evicts the results that expire first,
//! and `noeviction` refuses new ones.

use super::{Outcome, SHORT_KEEP};
use crate::engine::store::Store;
use crate::types::extras::{ENDED_AT, KEPT, KEY, RESULT, RESULT_DROPPED};
use crate::types::{Extras, UnixMillis};

/// Most results that make room for one. A node far above its limit gets below it with the next ones.
const MOST_AT_ONCE: usize = 512;

impl Store {
    /// Whether results of so many bytes exceed the limit. Some always fit, so that request and reply work while a backlog drains.
    fn results_exceed_limit(&self, more: usize) -> bool {
        let (max, more) = (self.memory.limit, more as u64);
        max > 0
            && self.outcomes.bytes_with_results as u64 + more > self.memory.headroom()
            && self.used_memory() + more > max
    }

    /// Whether a client that brings results of so many bytes is refused.
    pub(crate) fn refuses_results(&self, bytes: usize) -> bool {
        !self.memory.evicts && self.results_exceed_limit(bytes)
    }

    /// Makes room for the result in a new outcome. If the policy forbids that, the outcome loses its result: it comes from a
    /// peer, which has accepted the acknowledgement.
    pub(super) fn make_room_for_result(&mut self, outcome: &mut Extras<'static>) {
        let Some(bytes) = outcome.get(RESULT).map(<[u8]>::len) else { return };
        if self.refuses_results(bytes) {
            self.outcomes.evicted_results += 1;
            return mark_evicted(outcome);
        }
        for _ in 0..MOST_AT_ONCE {
            if !self.results_exceed_limit(bytes) {
                return;
            }
            let Some(&(_, (_, id))) = self.outcomes.result_ends.first() else { return };
            let Outcome { until, mut extras } = self.remove_outcome(&id).expect("every end has its row");
            self.outcomes.evicted_results += 1;
            if stays_for_its_result(until, &extras) {
                self.journal.log_outcome_removal(id);
            } else {
                mark_evicted(&mut extras);
                self.journal.log_outcome(id, until, &extras);
                self.insert_outcome(id, Outcome { until, extras });
            }
        }
    }
}

fn mark_evicted(outcome: &mut Extras<'static>) {
    outcome.remove(RESULT);
    outcome.set(RESULT_DROPPED, b"maxmemory");
}

/// Whether an outcome is of a job without KEEP, which has reserved no memory for it.
fn stays_for_its_result(until: UnixMillis, outcome: &Extras<'_>) -> bool {
    let ended_at = UnixMillis(outcome.number(ENDED_AT).unwrap_or(0));
    // A peer's clock has set the time of the end.
    until.since(ended_at).0 <= 2 * SHORT_KEEP.0 && outcome.get(KEY).is_none() && outcome.get(KEPT).is_none()
}
