//! Retained jobs: the bodies that queues with `keep-body yes` keep in the outcomes of finished jobs.
//!
//! The extra `RETAINED` of an outcome holds the retained job. Retained jobs can be read and replayed later.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::Store;
use super::heap::tree_entry_bytes;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::types::extras::{
    ATTRIBUTES, BARRIER, GROUP, KEY, KEY_MARK_LEN, PLACE, PREPARED, PRIORITY, RETAINED, SPILLED,
};
use crate::types::{Ctime, EndReason, Extras, JobId, RetainedJob};

/// The maximum lengths of a retained body and of its queue's name. With both and a result, an outcome still fits into a
/// record.
const MAX_BODY_LEN: usize = 128 * 1024;

const MAX_QUEUE_NAME_LEN: usize = 32 * 1024;

/// What a retained job counts against the memory limit for its entry in the index.
pub(super) const INDEX_BYTES: usize = tree_entry_bytes::<(Ctime, JobId)>();
/// `INDEX_BYTES` plus what the outcome stores apart from the body, attributes and queue name.
pub(super) const RETAINED_BYTES: usize = INDEX_BYTES + 30;

/// The key prefix of jobs that were replayed into their own queue. They are not retained a second time.
pub(crate) const REPLAY_KEY_PREFIX: &[u8] = b"again ";
/// How the key of a job begins that is replayed into another queue.
pub(crate) const REPLAY_ELSEWHERE_KEY_PREFIX: &[u8] = b"replay ";

/// The retained jobs of each queue, in order of creation.
#[derive(Debug, Default)]
pub(crate) struct RetainedIndex(BTreeMap<Box<[u8]>, BTreeSet<(Ctime, JobId)>>);

impl RetainedIndex {
    pub(crate) fn insert(&mut self, outcome: &Extras<'_>, id: JobId) {
        if let Some(retained) = outcome.get(RETAINED).and_then(RetainedJob::read) {
            self.0.entry(retained.queue.into()).or_default().insert((retained.created, id));
        }
    }

    pub(crate) fn remove(&mut self, outcome: &Extras<'_>, id: JobId) {
        if let Some(retained) = outcome.get(RETAINED).and_then(RetainedJob::read)
            && let Some(places) = self.0.get_mut(retained.queue)
        {
            places.remove(&(retained.created, id));
            if places.is_empty() {
                self.0.remove(retained.queue);
            }
        }
    }

    /// How many queues have retained jobs.
    pub(super) fn queue_count(&self) -> usize {
        self.0.len()
    }

    /// Whether any queue whose name starts with `prefix` has retained jobs.
    pub(super) fn has_prefix(&self, prefix: &[u8]) -> bool {
        let mut from = self.0.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        from.next().is_some_and(|(queue, _)| queue.starts_with(prefix))
    }

    /// Returns the retained jobs of `queue` that were created from `from` to `to`, inclusive, oldest first.
    pub(crate) fn range(&self, queue: &[u8], from: Ctime, to: Ctime) -> impl Iterator<Item = JobId> {
        let first = (from, JobId::from_bytes([0; 24]));
        let jobs = self.0.get(queue).into_iter().flat_map(move |jobs| jobs.range(first..));
        jobs.take_while(move |(created, _)| *created <= to).map(|(_, id)| *id)
    }
}

impl Store {
    /// Copies a job into its outcome, if its queue retains bodies.
    pub(crate) fn note_retained(&self, index: JobIndex, why: EndReason, outcome: &mut Extras<'static>) {
        let job = &self.jobs[index];
        if job.queue == QueueId::NONE || !self.queues.policy(job.queue).keep_body {
            return;
        }
        // An uncommitted job is not retained, because a replay would deliver it. A fanned-out job always qualifies,
        // because replicas learn of a topic job's commit only through its fan-out.
        let is_retained = why == EndReason::Distributed
            || (matches!(why, EndReason::Acknowledged | EndReason::Expired)
                && self.jobs.extras_at(index).get(PREPARED).is_none());
        let fits = |queue: &[u8]| job.body().len() <= MAX_BODY_LEN && queue.len() <= MAX_QUEUE_NAME_LEN;
        let Some(queue) = self.queues.name_of(job).filter(|queue| is_retained && fits(queue)) else {
            return;
        };
        let extras = self.jobs.extras_at(index);
        // The job's unique key, without the marker bytes that precede it.
        let key = || extras.get(KEY).and_then(|key| key.get(KEY_MARK_LEN..)).unwrap_or_default();
        if key().starts_with(REPLAY_KEY_PREFIX) || self.is_purged(job) {
            return;
        }
        let attributes = extras.get(ATTRIBUTES).unwrap_or_default();
        // Keep the extras that determine the job's position in a queue. `PLACE` is its sequence number in its group.
        let mut ordering = Extras::NONE;
        for (tag, value) in extras.iter().filter(|(tag, _)| [GROUP, PLACE, PRIORITY, BARRIER].contains(tag)) {
            ordering.set(tag, value);
        }
        let retained = RetainedJob {
            created: job.ctime,
            queue,
            attributes,
            body: job.body().bytes().unwrap_or_default(),
            ordering: ordering.bytes(),
        };
        outcome.set(RETAINED, &retained.write());
        // A body that is on disk stays there, and the outcome refers to it.
        if let Some(at) = job.body().spilled() {
            outcome.set(SPILLED, &at.to_bytes());
        }
    }
}
