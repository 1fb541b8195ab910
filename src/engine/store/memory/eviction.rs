//! Evicts the jobs that no worker will get again, when more than 95 % of `maxmemory` is in use.

use crate::engine::runtime::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::job::Job;
use crate::engine::store::phase::Phase;
use crate::types::EndReason;

/// How many slots of the job table one eviction visits. It continues where the last one stopped, so every job is
/// eventually visited, and a table of one page is covered at once.
const SLOTS_PER_EVICTION: usize = 1024;

impl Store {
    /// Frees what the eviction policy allows when memory is critical. Returns true if memory is no longer critical.
    #[cold]
    pub(crate) fn free_memory(&mut self) -> bool {
        self.tombstones.each(|ids| ids.release_expired(self.now));
        self.spill.for_filters.keep_last_fetch();
        self.reclaim_memory_and_jobs();
        self.evict_jobs();
        !self.is_short_of_memory()
    }

    /// Evicts jobs, if `maxmemory-policy` allows that, until memory is no longer critical or this call has visited its
    /// share of the job table.
    pub(crate) fn evict_jobs(&mut self) {
        if !self.memory.evicts || !self.is_short_of_memory() {
            return;
        }
        for _ in 0..SLOTS_PER_EVICTION.min(self.jobs.slot_count()) {
            // Removing the last job of a page may free the page.
            let slots = self.jobs.slot_count();
            if slots == 0 {
                return;
            }
            self.memory.eviction_cursor = (self.memory.eviction_cursor + 1) % slots;
            let index = JobIndex(self.memory.eviction_cursor as u32);
            if let Some(job) = self.jobs.get(index).filter(|job| may_be_evicted(self, job)) {
                if job.phase == Phase::Ended {
                    // The tombstone lets this node still report the end to the other holders for a minute or two.
                    self.note_removed(job.id, job.end_reason());
                }
                self.end(index, EndReason::Evicted);
                if !self.is_short_of_memory() {
                    return;
                }
            }
        }
    }
}

/// Whether a job can be evicted safely. That holds for two kinds:
///
/// - A job that has ended. If its acknowledgement is lost, the worst result is a second delivery.
/// - An at-most-once job that was delivered, unless another job waits for it with AFTER. It may still be running, and
///   evicting it would start the waiting job too early.
fn may_be_evicted(store: &Store, job: &Job) -> bool {
    job.phase == Phase::Ended || (job.is_spent() && !store.outcomes.dependencies.is_watched(&{ job.id }))
}
