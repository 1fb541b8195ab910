//! Paces the batches of `repair.rs` and `resync.rs` by their receivers, and makes them yield to producers.
//!
//! The next batch follows when the receivers have worked through the last one. New jobs share the links and the processors, so
//! while they are being added, batches are small and leave two thirds of the time free. A receiver that is distant or does not
//! answer slows the work only down to 20,000 jobs per second.

use crate::engine::store::Store;
use crate::types::{Millis, UnixMillis};

const JOBS_PER_BATCH: usize = 500;
const JOBS_PER_BATCH_BESIDE_PRODUCERS: usize = 200;
const MIN_JOBS_PER_MILLI: usize = 20;
/// Producers count as active for this long after a new job.
const PRODUCER_GAP: Millis = Millis(1000);
/// How often the receivers' progress is checked.
const CHECK_INTERVAL: Millis = Millis(1);

/// The timing of the last batch.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    sent_at: UnixMillis,
    /// When the next batch follows at the latest.
    next_at: UnixMillis,
}

/// Returns how many jobs the next batch may have.
pub(super) fn batch_size(store: &Store) -> usize {
    if has_producers(store) { JOBS_PER_BATCH_BESIDE_PRODUCERS } else { JOBS_PER_BATCH }
}

pub(super) fn has_producers(store: &Store) -> bool {
    store.now.since(store.statistics.last_new_job_at) < PRODUCER_GAP
}

impl Pace {
    /// Starts the wait after a batch of `jobs`.
    pub(super) fn after(jobs: usize, now: UnixMillis) -> Pace {
        Pace { sent_at: now, next_at: now + Millis((jobs / MIN_JOBS_PER_MILLI) as u64) }
    }

    /// Returns when to ask again, or `None` if the next batch may follow now. `is_received` says whether the receivers have
    /// worked through the last one.
    pub(super) fn wait(&mut self, store: &Store, is_received: bool) -> Option<UnixMillis> {
        let now = store.now;
        if is_received {
            let took = now.since(self.sent_at).max(CHECK_INTERVAL);
            self.next_at = self.next_at.min(if has_producers(store) { now + took + took } else { now });
        }
        (now < self.next_at).then_some(if is_received { self.next_at } else { now + CHECK_INTERVAL })
    }
}
