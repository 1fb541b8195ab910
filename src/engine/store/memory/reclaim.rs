//! Frees data that matters less than jobs, before memory is so low that jobs or replicas are refused.
//!
//! Above a threshold relative to `maxmemory`, a node frees memory in this order, oldest first:
//!
//! 1. It shortens error texts to the line that names the exception.
//! 2. It evicts results and the other *leftovers* of finished work (`leftovers.rs`), unless `maxmemory-policy` is
//!    `noeviction`.
//!
//! The leftovers of a tenant are also evicted beyond its allowance, however much memory the node has.
//!
//! Error texts and leftovers each keep a small guaranteed share, so that the latest stack traces stay readable and
//! request-reply keeps working while a backlog drains.

use super::meter::{Cost, Purpose};
use crate::engine::store::Store;
use crate::engine::store::job_table::long_errors::{ERROR_TAGS, shortened};
use crate::types::{Millis, UnixMillis};

/// The percentage of `maxmemory` above which a node reclaims memory. A member of a cluster refuses replicas at 75%, and a node
/// without peers refuses jobs at 95%.
const PERCENT_IN_CLUSTER: u64 = 70;
const PERCENT_ALONE: u64 = 85;
/// Long error texts and leftovers may each always take one part in this many of `maxmemory`.
const GUARANTEED_FRACTION: u64 = 32;
/// The minimum share of leftovers: enough for a few results of the maximum length.
const GUARANTEED_LEFTOVER_BYTES: u64 = 256 << 10;
/// The maximum number of texts and leftovers that one call frees, so that it does not stall clients.
const MAX_PER_CALL: usize = 512;
/// The shortest time between two warnings in the log.
const WARNING_INTERVAL: Millis = Millis(600_000);

/// How many error texts, results and outcomes this node has shortened or evicted since it started.
#[derive(Debug, Default)]
pub(crate) struct Reclaimed {
    pub(crate) errors: u64,
    pub(crate) results: u64,
    pub(crate) outcomes: u64,
    next_warning: UnixMillis,
    next_tenant_warning: UnixMillis,
}

impl Reclaimed {
    fn warn_of_shortage(&mut self, now: UnixMillis) {
        if self.next_warning <= now {
            self.next_warning = now + WARNING_INTERVAL;
            tracing::warn!(
                shortened_errors = self.errors,
                evicted_results = self.results,
                evicted_outcomes = self.outcomes,
                "memory is short, so the oldest stack traces and results make room for jobs; raise maxmemory to keep them"
            );
        }
    }

    pub(in crate::engine::store) fn warn_of_tenant(&mut self, tenant: &[u8], now: UnixMillis) {
        if self.next_tenant_warning <= now {
            self.next_tenant_warning = now + WARNING_INTERVAL;
            tracing::warn!(
                tenant = %tenant.escape_ascii(),
                "the results of a tenant exceed its quota, so the oldest are evicted; raise tenant-max-bytes to keep them"
            );
        }
    }
}

/// The next way to free memory.
#[derive(Clone, Copy)]
enum Step {
    ShortenError,
    EvictForTenant,
    EvictForNode,
}

impl Store {
    /// Whether [`Store::reclaim_memory_and_jobs`] has something to do.
    #[inline]
    pub(crate) fn has_memory_to_reclaim(&self) -> bool {
        self.next_reclaim_step(0).is_some()
    }

    /// Frees a bounded amount of memory if usage is above the threshold, or would be with `more` bytes. Never removes a
    /// job.
    #[inline]
    pub(crate) fn reclaim_memory(&mut self, more: usize) {
        if self.next_reclaim_step(more).is_some() {
            self.reclaim_some(more, false);
        }
    }

    /// Like [`Store::reclaim_memory`], but also ends the jobs that are leftovers. The caller must hold no job's index.
    #[inline]
    pub(crate) fn reclaim_memory_and_jobs(&mut self) {
        if self.has_memory_to_reclaim() {
            self.reclaim_some(0, true);
        }
    }

    /// Makes space for a successor that needs `growth` more bytes than the job that it replaces, and returns whether
    /// the successor is allowed. It may use the headroom above `maxmemory`.
    pub(crate) fn reclaim_for_successor(&mut self, growth: usize) -> bool {
        self.reclaim_memory(growth);
        (growth == 0 && self.memory.evicts) || self.check_node(Purpose::Jobs, Cost::payload(growth)).is_ok()
    }

    /// Shortens error texts while memory is low. The AOF stores them in full, so loading must shorten them again.
    pub(in crate::engine::store) fn shorten_restored_errors(&mut self) {
        while self.has_long_errors_to_shorten() && self.is_above_reclaim_threshold(0) {
            self.shorten_oldest_error();
        }
    }

    /// Returns what to free next, or `None` if there is no need or only the guaranteed shares are left.
    #[inline]
    fn next_reclaim_step(&self, more: usize) -> Option<Step> {
        let guaranteed = self.memory.limit / GUARANTEED_FRACTION;
        let leftovers =
            (self.outcomes.evictable_bytes() as u64).wrapping_add(self.memory.leftovers.job_bytes());
        let step = if self.memory.leftovers.may_exceed_allowance() && self.memory.evicts {
            return Some(Step::EvictForTenant);
        } else if self.has_long_errors_to_shorten() {
            Step::ShortenError
        } else if leftovers > guaranteed.max(GUARANTEED_LEFTOVER_BYTES) && self.memory.evicts {
            Step::EvictForNode
        } else {
            return None;
        };
        self.is_above_reclaim_threshold(more).then_some(step)
    }

    #[inline]
    fn has_long_errors_to_shorten(&self) -> bool {
        self.jobs.long_errors().text_bytes() as u64 > self.memory.limit / GUARANTEED_FRACTION
    }

    pub(super) fn is_above_reclaim_threshold(&self, more: usize) -> bool {
        let percent = if self.membership.is_alone { PERCENT_ALONE } else { PERCENT_IN_CLUSTER };
        self.memory.limit > 0 && self.used_memory() + more as u64 > self.memory.limit / 100 * percent
    }

    #[inline(never)]
    fn reclaim_some(&mut self, more: usize, may_end_jobs: bool) {
        for _ in 0..MAX_PER_CALL {
            let Some(step) = self.next_reclaim_step(more) else { return };
            let has_advanced = match step {
                Step::ShortenError => {
                    self.shorten_oldest_error();
                    true
                }
                Step::EvictForTenant => self.evict_beyond_allowance(may_end_jobs),
                Step::EvictForNode => self.evict_from_largest(may_end_jobs),
            };
            if !has_advanced {
                return;
            }
            if !matches!(step, Step::EvictForTenant) {
                self.memory.reclaimed.warn_of_shortage(self.now);
            }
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
