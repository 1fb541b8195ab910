//! The waiting jobs of a queue with `overflow drop-expiring`, in the order in which they are dropped.
//!
//! No other queue has this index. A job's priority, expiry and creation time do not change while it waits.
//!
//! If the policy is set on a long queue, a background scan of the job table builds the index in bounded steps. The
//! queue drops no job until that scan ends.

use std::collections::BTreeSet;

use super::rules::priority_of;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::heap::{block_bytes, tree_bytes};
use crate::engine::store::job_table::JobTable;
use crate::engine::store::{Phase, Store};
use crate::types::{Ctime, UnixMillis};

/// The most jobs that one step indexes.
const JOBS_AT_ONCE: usize = if cfg!(test) { 64 } else { 4096 };

/// Priority, expiry and creation time.
type Key = (i64, UnixMillis, Ctime, JobIndex);

#[derive(Debug, Default)]
pub(super) struct Deadlines {
    keys: BTreeSet<Key>,
    /// While the index is being built, the position in the job table from which the scan continues.
    cursor: Option<u64>,
}

impl Deadlines {
    /// Creates the index for a queue with `len` waiting jobs. It is complete at once only if they are few.
    pub(super) fn of(waiting: impl Iterator<Item = JobIndex>, len: usize, jobs: &JobTable) -> Deadlines {
        if len > JOBS_AT_ONCE {
            return Deadlines { keys: BTreeSet::new(), cursor: Some(0) };
        }
        Deadlines { keys: waiting.map(|job| key(jobs, job)).collect(), cursor: None }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.cursor.is_none()
    }

    /// Adds the waiting jobs of `queue` that are in the next slots of the job table.
    pub(super) fn continue_scan(&mut self, queue: QueueId, jobs: &JobTable) {
        let Some(cursor) = self.cursor else { return };
        let next = jobs.scan(cursor, JOBS_AT_ONCE, |index, job| {
            if job.queue == queue && job.phase == Phase::Queued {
                self.keys.insert(key(jobs, index));
            }
            true
        });
        self.cursor = Some(next).filter(|next| *next != 0);
    }

    pub(super) fn insert(&mut self, jobs: &JobTable, job: JobIndex) {
        self.keys.insert(key(jobs, job));
    }

    pub(super) fn remove(&mut self, jobs: &JobTable, job: JobIndex) {
        let was_there = self.keys.remove(&key(jobs, job));
        assert!(was_there || !self.is_complete(), "the key of {} has changed while it waited", jobs[job].id);
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = JobIndex> {
        self.keys.iter().map(|(.., job)| *job)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        block_bytes(size_of::<Deadlines>()) + tree_bytes::<Key>(self.keys.len())
    }

    /// Whether the index holds only waiting jobs, and all of them if it is complete.
    pub(super) fn agrees_with(&self, waiting: impl Iterator<Item = JobIndex>, jobs: &JobTable) -> bool {
        let expected: BTreeSet<Key> = waiting.map(|job| key(jobs, job)).collect();
        if self.is_complete() { self.keys == expected } else { self.keys.is_subset(&expected) }
    }
}

impl Store {
    /// Continues to build the index of one queue. When that is complete, the queue drops its excess.
    pub(crate) fn continue_indexing_deadlines(&mut self) {
        let Some(&id) = self.queues.indexing_deadlines.first() else { return };
        if let Some(queue) = self.queues.queue_mut(id) {
            queue.continue_indexing_deadlines(id, &self.jobs);
            if queue.is_indexing_deadlines() {
                return;
            }
            self.signal(id);
        }
        self.queues.indexing_deadlines.remove(&id);
    }
}

fn key(jobs: &JobTable, job: JobIndex) -> Key {
    (priority_of(jobs, job), jobs[job].expires_at(), jobs[job].ctime, job)
}
