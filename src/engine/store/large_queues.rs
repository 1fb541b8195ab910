//! Finds the queues that hold most of this node's job data, so that a refusal for lack of memory can name them.
//!
//! No counter has that: replicas and delayed jobs are in no queue. A sample of the job table covers jobs in every state,
//! and costs the same for any number of jobs and queues.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::Store;
use super::derived::DEAD_SUFFIX;
use super::job::Job;
use crate::engine::runtime::JobIndex;

const SAMPLED_SLOTS: u64 = 256;
/// A prime above any number of slots. As the step between samples, it keeps producers that add to their queues in turn
/// from hiding each other.
const STEP: u64 = 4_294_967_311;
/// A queue is large if it holds at least one part in this many.
const LARGE_SHARE: u64 = 10;
const MAX_NAMED: usize = 3;

impl Store {
    /// Returns the names of the largest queues, in descending order. If no queue is large by itself, the partitions of
    /// a queue count together, as `name/*`.
    #[cold]
    pub(crate) fn large_queues(&self) -> Vec<Vec<u8>> {
        let sample = Vec::from_iter(self.sample_jobs().map(|(_, name, bytes)| (name, bytes)));
        let mut names: Vec<Vec<u8>> = largest(sample.iter().copied()).map(<[u8]>::to_vec).collect();
        if names.is_empty() {
            names.extend(largest(sample.iter().map(|&(name, bytes)| (wildcard_of(name), bytes))));
        }
        names
    }

    /// Returns some jobs, each with the name of its queue and the bytes of job data that it stands for.
    pub(super) fn sample_jobs(&self) -> impl Iterator<Item = (&Job, &[u8], u64)> {
        let slots = self.jobs.slot_count() as u64;
        let sampled = slots.min(SAMPLED_SLOTS);
        (0..sampled).filter_map(move |number| {
            let job = self.jobs.get(JobIndex((number * STEP % slots) as u32))?;
            let bytes = Job::FIXED_BYTES + job.body().len() + self.jobs.extras(job).bytes().len();
            Some((job, self.queues.name_of(job)?, bytes as u64 * slots / sampled))
        })
    }
}

/// Adds up the bytes of each name, and returns the large ones.
fn largest<Name: Ord>(sample: impl Iterator<Item = (Name, u64)>) -> impl Iterator<Item = Name> {
    let mut sizes = BTreeMap::new();
    sample.for_each(|(name, bytes)| *sizes.entry(name).or_insert(0) += bytes);
    let total: u64 = sizes.values().sum();
    let mut large: Vec<_> = sizes.into_iter().filter(|(_, bytes)| *bytes >= total / LARGE_SHARE).collect();
    large.sort_by_key(|(_, bytes)| Reverse(*bytes));
    large.into_iter().take(MAX_NAMED).map(|(name, _)| name)
}

/// Returns `sync/*` for the partition `sync/acme`, and `sync/*.dead` for its dead letters.
fn wildcard_of(name: &[u8]) -> Vec<u8> {
    let Some(slash) = name.iter().position(|byte| *byte == b'/') else { return name.to_vec() };
    [&name[..=slash], b"*", if name.ends_with(DEAD_SUFFIX) { DEAD_SUFFIX } else { b"" }].concat()
}
