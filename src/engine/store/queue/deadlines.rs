//! The waiting jobs of a queue with `overflow drop-expiring`, in the order in which they are dropped.
//!
//! No other queue has this index. A job's priority, expiry and creation time do not change while it waits.

use std::collections::BTreeSet;

use super::rules::priority_of;
use crate::engine::runtime::JobIndex;
use crate::engine::store::heap::{block_bytes, tree_bytes};
use crate::engine::store::job_table::JobTable;
use crate::types::{Ctime, UnixMillis};

/// Priority, expiry and creation time.
type Key = (i64, UnixMillis, Ctime, JobIndex);

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Deadlines(BTreeSet<Key>);

impl Deadlines {
    pub(super) fn of(waiting: impl Iterator<Item = JobIndex>, jobs: &JobTable) -> Deadlines {
        Deadlines(waiting.map(|job| key(jobs, job)).collect())
    }

    pub(super) fn insert(&mut self, jobs: &JobTable, job: JobIndex) {
        self.0.insert(key(jobs, job));
    }

    pub(super) fn remove(&mut self, jobs: &JobTable, job: JobIndex) {
        let was_there = self.0.remove(&key(jobs, job));
        assert!(was_there, "the key of {} has changed while it waited", jobs[job].id);
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = JobIndex> {
        self.0.iter().map(|(.., job)| *job)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        block_bytes(size_of::<Deadlines>()) + tree_bytes::<Key>(self.0.len())
    }
}

fn key(jobs: &JobTable, job: JobIndex) -> Key {
    (priority_of(jobs, job), jobs[job].expires_at(), jobs[job].ctime, job)
}
