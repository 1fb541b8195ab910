//! Paces the batches of repairs and of `resync.rs` by their receivers, and makes them yield to producers.
//!
//! The next batch follows when the receivers have worked through the last one. New jobs share the links and the processors, so
//! while they are being added, batches are small and leave two thirds of the time free. A receiver that is distant or does not
//! answer slows the work only down to 20,000 jobs per second, unless its batches are limited by their bytes.

use crate::engine::replication::adding::placement::{max_backlog, replica_bytes};
use crate::engine::runtime::JobIndex;
use crate::engine::store::{Job, JobScan, Phase, Store, successor_of};
use crate::engine::timeouts::LAG_TIMEOUT;
use crate::types::{Derivation, EndReason, JobImage, Millis, UnixMillis};

/// As many jobs as other background work handles in one step, such as the bids of a takeover.
const JOBS_PER_BATCH: usize = 500;
/// A new job's replica may wait behind a whole batch on its link, so this bounds what repair adds to a producer's latency.
const JOBS_PER_BATCH_BESIDE_PRODUCERS: usize = 200;
/// The pace that needs no answer from the receiver: one small batch in 10 ms.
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
    store.now.since(store.last_new_job_at) < PRODUCER_GAP
}

/// The jobs whose ends or states are sent together to a member that may have missed them.
pub(crate) struct Batch {
    pub(crate) jobs: Vec<JobIndex>,
    /// Whether the batch has as many bytes as it may.
    pub(crate) is_heavy: bool,
    /// About how many bytes its messages have.
    pub(crate) bytes: u64,
}

impl Batch {
    /// Continues `scan` for up to `slots` slots, and collects at most `most` jobs that are `wanted`.
    ///
    /// Their bytes are limited too. Otherwise results and errors could exceed what a link may hold (`net/peers/backlog.rs`),
    /// and the scan would start again on the next link.
    pub(crate) fn collect(
        store: &Store,
        scan: &mut JobScan,
        slots: usize,
        most: usize,
        mut wanted: impl FnMut(&Job) -> bool,
    ) -> Batch {
        let (mut jobs, mut bytes, max_bytes) = (Vec::new(), 0, max_backlog(store) / 2);
        scan.visit(&store.jobs, slots, |index, job| {
            if wanted(job) {
                jobs.push(index);
                bytes += attached_bytes(store, job);
            }
            jobs.len() < most && bytes <= max_bytes
        });
        Batch { is_heavy: bytes > max_bytes, bytes: bytes + (jobs.len() * JobImage::MIN_LEN) as u64, jobs }
    }
}

/// Returns at most how many bytes travel with a job's state or end: its extras, its outcome and its successor.
pub(in crate::engine::replication) fn attached_bytes(store: &Store, job: &Job) -> u64 {
    let id = job.id;
    let successor = match (job.phase == Phase::Ended).then(|| job.end_reason()).flatten() {
        Some(EndReason::Dead) => store.jobs.find_live(&successor_of(&id, Derivation::DeadLetter)),
        Some(EndReason::Moved) => store.jobs.find_live(&successor_of(&id, Derivation::Move)),
        _ => None,
    };
    let outcome = store.outcomes.get(&id).map_or(0, |outcome| outcome.extras.bytes().len());
    (store.jobs.extras(job).bytes().len() + outcome) as u64
        + successor.map_or(0, |index| replica_bytes(store, index))
}

impl Pace {
    /// Starts the wait after a heavy batch, which a slow link needs time for.
    pub(super) fn after_heavy_batch(now: UnixMillis) -> Pace {
        Pace { sent_at: now, next_at: now + LAG_TIMEOUT }
    }

    /// Starts the wait after a batch of `jobs`.
    pub(in crate::engine::replication) fn after(jobs: usize, now: UnixMillis) -> Pace {
        Pace { sent_at: now, next_at: now + Millis((jobs / MIN_JOBS_PER_MILLI) as u64) }
    }

    /// Returns when to ask again, or `None` if the next batch may follow now. `is_received` says whether the receivers have
    /// worked through the last one.
    pub(in crate::engine::replication) fn wait(
        &mut self,
        store: &Store,
        is_received: bool,
    ) -> Option<UnixMillis> {
        let now = store.now;
        if is_received {
            let took = now.since(self.sent_at).max(CHECK_INTERVAL);
            self.next_at = self.next_at.min(if has_producers(store) { now + took + took } else { now });
        }
        (now < self.next_at).then_some(if is_received { self.next_at } else { now + CHECK_INTERVAL })
    }
}
