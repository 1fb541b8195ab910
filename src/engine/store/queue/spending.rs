//! What one node spends its permits on, for the limits that count calls or costs.
//!
//! Permits are interchangeable, since a queue's next job can change between a request and its grant. So the coordinator charges an
//! estimate, and the node's totals correct it.

use std::collections::BTreeMap;

use super::limits::Amount;
use crate::engine::runtime::JobIndex;

/// What a request for permits says beside their number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Spending {
    /// The deliveries of this round.
    pub(crate) spent: Amount,
    /// The permits that are received and unused.
    pub(crate) held: u32,
    /// The calls that the node's workers are running.
    pub(crate) calls: u32,
    /// How many of the wanted permits are for one call.
    pub(crate) jobs_per_call: u32,
    /// The mean cost of the next jobs. `None` if the node has seen none.
    pub(crate) cost_per_job: Option<u32>,
}

/// The chunks whose jobs are leased. Each is one call until its last job ends.
#[derive(Debug, Default)]
pub(super) struct RunningChunks {
    chunks_by_job: BTreeMap<JobIndex, u64>,
    sizes: BTreeMap<u64, u32>,
    last: u64,
}

impl RunningChunks {
    pub(super) fn insert(&mut self, jobs: &[JobIndex]) {
        self.last += 1;
        self.chunks_by_job.extend(jobs.iter().map(|job| (*job, self.last)));
        self.sizes.insert(self.last, jobs.len() as u32);
    }

    pub(super) fn end_lease(&mut self, job: JobIndex) {
        let Some(chunk) = self.chunks_by_job.remove(&job) else { return };
        if let Some(size @ 2..) = self.sizes.remove(&chunk) {
            self.sizes.insert(chunk, size - 1);
        }
    }

    /// Returns how many calls the queue's `leases` are.
    pub(super) fn calls(&self, leases: u32) -> u32 {
        leases.saturating_sub(self.chunks_by_job.len() as u32) + self.sizes.len() as u32
    }
}
