//! What a limited queue's leases on one node count against `in-flight`, beyond their number.

use std::collections::BTreeMap;

use super::series::REPORT_TIME;
use crate::engine::runtime::JobIndex;
use crate::types::{JobId, UnixMillis};

#[derive(Debug, Default)]
pub(crate) struct Leases {
    /// The leases that have gone to other nodes. Each counts here until its new owner has had time to report it.
    transferred: Vec<(JobId, UnixMillis)>,
    /// Only kept if a shared limit has `in-flight`.
    chunks: Option<Box<RunningChunks>>,
}

/// The chunks whose jobs are leased. Each is one call until its last job ends.
#[derive(Debug, Default)]
struct RunningChunks {
    chunks_by_job: BTreeMap<JobIndex, u64>,
    sizes: BTreeMap<u64, u32>,
    last: u64,
}

impl Leases {
    pub(super) fn begin_chunk(&mut self, jobs: &[JobIndex]) {
        let chunks = &mut **self.chunks.get_or_insert_default();
        chunks.last += 1;
        chunks.chunks_by_job.extend(jobs.iter().map(|job| (*job, chunks.last)));
        chunks.sizes.insert(chunks.last, jobs.len() as u32);
    }

    pub(in crate::engine::store) fn end(&mut self, job: JobIndex) {
        if let Some(chunks) = &mut self.chunks
            && let Some(chunk) = chunks.chunks_by_job.remove(&job)
            && let Some(size @ 2..) = chunks.sizes.remove(&chunk)
        {
            chunks.sizes.insert(chunk, size - 1);
        }
    }

    /// Returns how many calls so many leases are.
    pub(super) fn calls(&self, leases: u32) -> u32 {
        self.chunks.as_ref().map_or(leases, |chunks| {
            leases.saturating_sub(chunks.chunks_by_job.len() as u32) + chunks.sizes.len() as u32
        })
    }

    /// Records that the lease of `job` has gone to another node.
    pub(crate) fn note_transfer(&mut self, job: JobId, now: UnixMillis) {
        self.transferred.push((job, now + REPORT_TIME));
    }

    /// Returns how many leases that have gone to other nodes still count here.
    pub(crate) fn transferred(&mut self, now: UnixMillis, is_running: impl Fn(&JobId) -> bool) -> u32 {
        self.transferred.retain(|(job, until)| *until > now && is_running(job));
        self.transferred.len() as u32
    }
}
