//! Estimates how much of the AOF this node's jobs occupy, and how much more they will write before they end.
//!
//! Bodies are counted exactly. The rest of each record is estimated from a sample, which avoids updating a counter for
//! every job.
//!
//! *Options* are a job's extras.

use super::Store;
use super::job::Job;
use super::outcomes::OUTCOME_BYTES;
use super::phase::Phase;
use crate::engine::runtime::JobIndex;
use crate::types::extras::{Pairs, TARGETS};

/// How many jobs are sampled, and how many slots are searched for each.
const SAMPLES: u64 = 64;
const SLOTS_PER_SAMPLE: usize = 256;
/// The size of a job record's frame and fixed fields.
const RECORD_BYTES: u64 = 84;
/// The size of the reference that replaces a body spilled to a segment file.
const REFERENCE_BYTES: u64 = 24;
/// Options up to this length may be shared in memory, but each record repeats them.
const SHARED_OPTIONS_BYTES: u64 = 96;
const HOLDER_BYTES: u64 = 20;
/// The size of the ownership record, which a job has once its owner or stage has changed.
const OWNER_RECORD_BYTES: u64 = 64;
/// The size of the records for one delivery and the job's end, excluding those that only replicated jobs have.
const END_BYTES: u64 = 96;
/// How much smaller an outcome is in the AOF than in memory, where it also has a row and index entries.
const OUTCOME_INDEX_BYTES: usize = OUTCOME_BYTES - 64;
/// Once repeated bodies total this many bytes, the AOF stores each body only once. Below that, it keeps the format of
/// earlier releases.
const SHARING_FROM: usize = 4 << 20;
/// The AOF also stores bodies once when this many topic bindings exist. Changing the format takes a rewrite, which the
/// first fan-outs would not wait for.
const SHARING_FROM_BINDINGS: usize = 8;

/// Estimated bytes in the append-only file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Footprint {
    /// The size that the AOF base would have if it were rewritten now.
    pub(crate) base: u64,
    /// The part of `base` that the outcomes of finished jobs take, with their results and retained bodies.
    pub(crate) outcomes: u64,
    /// The space to reserve for delivering and acknowledging all jobs, including the fan-out of delayed topic jobs.
    ///
    /// A replicated job logs over three times as much as a local one until it ends. About half of that is reserved, since a node
    /// with a full disk rewrites its file long before its workers have finished half of its jobs.
    pub(crate) to_drain: u64,
}

impl Store {
    /// Estimates the footprint of all jobs and outcomes.
    pub(crate) fn footprint(&self) -> Footprint {
        let (mut sum, mut sampled) = (Footprint::default(), 0);
        let slots = self.jobs.slot_count() as u64;
        for cursor in (0..slots).step_by(slots.div_ceil(SAMPLES).max(1) as usize) {
            self.jobs.scan(cursor, SLOTS_PER_SAMPLE, |_, job| {
                let one = footprint_without_body(self, job);
                (sum.base, sum.to_drain) = (sum.base + one.base, sum.to_drain + one.to_drain);
                sampled += 1;
                // Stop at the first job.
                false
            });
        }
        if sampled == 0 {
            (sum.base, sum.to_drain, sampled) = (RECORD_BYTES + HOLDER_BYTES, END_BYTES, 1);
        }
        let jobs = self.jobs.len();
        // Jobs whose records lie far apart still repeat their body.
        let repeated = self.memory.repeated_body_bytes();
        let repeated = repeated.min(SHARING_FROM).max(repeated / 8);
        let (options, reserved) = (self.jobs.extras_bytes(), self.jobs.reserved_bytes());
        let outcomes = self.outcomes.bytes() - self.outcomes.len() * OUTCOME_INDEX_BYTES;
        let others = self.memory.resident_body_bytes(jobs) + repeated + (options - reserved) + outcomes;
        Footprint {
            base: (sum.base / sampled).saturating_mul(jobs as u64) + others as u64,
            outcomes: outcomes as u64,
            to_drain: (sum.to_drain / sampled).saturating_mul(jobs as u64) + reserved as u64,
        }
    }

    /// Estimates the size of the job's complete AOF record.
    pub(crate) fn record_len(&self, index: JobIndex) -> usize {
        let job = &self.jobs[index];
        let fixed = footprint_without_body(self, job).base as usize;
        fixed + job.body().bytes().map_or(0, <[u8]>::len) + self.jobs.extras(job).bytes().len()
    }

    /// Whether the AOF should store equal bodies only once.
    pub(crate) fn are_bodies_worth_sharing(&self) -> bool {
        self.memory.repeated_body_bytes() >= SHARING_FROM
            || self.queues.policies.bound_queues().nth(SHARING_FROM_BINDINGS - 1).is_some()
    }
}

/// Estimates one job's footprint. `base` omits the body, but `to_drain` includes the bodies of a fan-out.
fn footprint_without_body(store: &Store, job: &Job) -> Footprint {
    let holders = job.holders().len() as u64 * HOLDER_BYTES;
    let has_owner_record = job.is_shared() && (job.term(), job.step()) != (0, 0);
    let base = RECORD_BYTES
        + holders
        + if has_owner_record { OWNER_RECORD_BYTES } else { 0 }
        + job.body().spilled().map_or(0, |_| REFERENCE_BYTES)
        + SHARED_OPTIONS_BYTES.min(store.jobs.extras(job).bytes().len() as u64)
        + store.queues.name_of(job).map_or(0, <[u8]>::len) as u64;
    let end = END_BYTES + if job.is_shared() { (OWNER_RECORD_BYTES + 2 * holders) / 2 } else { 0 };
    let targets = store.jobs.extras(job).get(TARGETS).filter(|_| job.phase != Phase::Ended);
    let copies = targets.map_or(0, |targets| Pairs::new(targets).count()) as u64;
    // The job for each bound queue is written twice: to the log, and later to a base.
    let bytes_per_copy = 2 * (base + job.body().bytes().map_or(0, <[u8]>::len) as u64) + end;
    Footprint { base, outcomes: 0, to_drain: end + copies * bytes_per_copy }
}
