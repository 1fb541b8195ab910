//! Gives up what matters less than jobs, before memory is so short that jobs or replicas are refused.
//!
//! Above a share of `maxmemory`, a node frees memory in this order, oldest first:
//!
//! 1. It shortens error texts to the line that names the exception.
//! 2. It evicts results and outcomes, unless `maxmemory-policy` is `noeviction`.
//!
//! Each kind keeps a small share. So the latest stack traces can be read, and request and reply work, while a backlog drains.

use super::meter::{Cost, Purpose};
use crate::engine::store::Store;
use crate::engine::store::job_table::long_errors::{ERROR_TAGS, shortened};
use crate::types::{Millis, UnixMillis};

/// The percentage of `maxmemory` above which a node reclaims memory. A member of a cluster refuses replicas at 75%, and a node
/// without peers refuses jobs at 95%.
const PERCENT_IN_CLUSTER: u64 = 70;
const PERCENT_ALONE: u64 = 85;
/// Long error texts may always take this fraction of `maxmemory`, and so may outcomes.
const GUARANTEED_FRACTION: u64 = 32;
/// What outcomes may always take: a few results of the greatest length.
const GUARANTEED_OUTCOME_BYTES: u64 = 256 << 10;
/// How many texts and outcomes one call gives up, so that it does not stall clients.
const MOST_AT_ONCE: usize = 512;
/// The shortest time between two warnings in the log.
const WARNING_INTERVAL: Millis = Millis(600_000);

/// How much this node has given up since it started.
#[derive(Debug, Default)]
pub(crate) struct Reclaimed {
    pub(crate) errors: u64,
    pub(crate) results: u64,
    pub(crate) outcomes: u64,
    next_warning: UnixMillis,
}

/// The next thing to give up.
#[derive(Clone, Copy)]
enum Step {
    ShortenError,
    EvictOutcome,
}

impl Store {
    /// Whether [`Store::reclaim_memory`] has something to do.
    #[inline]
    pub(crate) fn has_memory_to_reclaim(&self) -> bool {
        self.next_reclaim_step(0).is_some()
    }

    /// Frees a bounded amount of memory if it is short, or would be with `more` bytes. It removes no job.
    #[inline]
    pub(crate) fn reclaim_memory(&mut self, more: usize) {
        if self.next_reclaim_step(more).is_some() {
            self.reclaim_some(more);
        }
    }

    /// Whether a job that replaces another one may need `growth` more bytes than that one. It may use the headroom.
    ///
    /// Each successor of THEN leaves an outcome, and those could fill the headroom for minutes. So they are evicted here as a last
    /// resort. The tombstones of the latest ones still keep a repeated THEN from adding its job again.
    pub(crate) fn make_room_for_successor(&mut self, growth: usize) -> bool {
        let fits = |store: &Store| store.check_node(Purpose::Jobs, Cost::payload(growth)).is_ok();
        for _ in 0..MOST_AT_ONCE {
            if fits(self) || !(self.memory.evicts && self.evict_oldest_successor_outcome()) {
                break;
            }
        }
        (growth == 0 && self.memory.evicts) || fits(self)
    }

    /// Shortens error texts if memory is short. The AOF has them in full, so loading must do this as well.
    pub(in crate::engine::store) fn shorten_restored_errors(&mut self) {
        while let Some(Step::ShortenError) = self.next_reclaim_step(0) {
            self.shorten_oldest_error();
        }
    }

    #[inline]
    fn next_reclaim_step(&self, more: usize) -> Option<Step> {
        let guaranteed = self.memory.limit / GUARANTEED_FRACTION;
        let step = if self.jobs.long_errors().text_bytes() as u64 > guaranteed {
            Step::ShortenError
        } else if self.outcomes.evictable_bytes() as u64 > guaranteed.max(GUARANTEED_OUTCOME_BYTES)
            && self.memory.evicts
        {
            Step::EvictOutcome
        } else {
            return None;
        };
        self.is_above_reclaim_threshold(more).then_some(step)
    }

    fn is_above_reclaim_threshold(&self, more: usize) -> bool {
        let percent = if self.membership.is_alone { PERCENT_ALONE } else { PERCENT_IN_CLUSTER };
        self.memory.limit > 0 && self.used_memory() + more as u64 > self.memory.limit / 100 * percent
    }

    #[inline(never)]
    fn reclaim_some(&mut self, more: usize) {
        for _ in 0..MOST_AT_ONCE {
            match self.next_reclaim_step(more) {
                Some(Step::ShortenError) => self.shorten_oldest_error(),
                Some(Step::EvictOutcome) => self.evict_oldest_outcome(),
                None => break,
            }
        }
        let reclaimed = &mut self.memory.reclaimed;
        if reclaimed.next_warning <= self.now {
            reclaimed.next_warning = self.now + WARNING_INTERVAL;
            tracing::warn!(
                shortened_errors = reclaimed.errors,
                evicted_results = reclaimed.results,
                evicted_outcomes = reclaimed.outcomes,
                "memory is short, so the oldest stack traces and results make room for jobs; raise maxmemory to keep them"
            );
        }
    }

    fn shorten_oldest_error(&mut self) {
        let index = self.jobs.long_errors().oldest().expect("long texts belong to jobs");
        for tag in ERROR_TAGS {
            if let Some(text) = self.jobs.extras_at(index).get(tag).and_then(|text| shortened(tag, text)) {
                self.change_extras(index, |jobs| jobs.set_extra(index, tag, &text));
            }
        }
        self.memory.reclaimed.errors += 1;
    }
}
