//! Counts the memory that this node uses. The submodules act on that count:
//!
//! | File | Job |
//! | --- | --- |
//! | `pressure.rs` | says how close the node is to `maxmemory` |
//! | `meter.rs`, `reservations.rs` | check and reserve the memory that a request needs |
//! | `reclaim.rs`, `eviction.rs`, `idle_queues.rs` | free memory: results and error texts, jobs, and unused queues |
//! | `bodies.rs` | lets jobs share equal bodies |
//!
//! Each structure reports its own size, so the count does not depend on the allocator, and a simulation can reproduce
//! it. The driver adds the buffers of the cluster links, and the memory that is lost to fragmentation. The unread replies
//! and partial requests of clients are not counted, because they must not make a node refuse jobs. They have their own
//! limits.

pub(crate) mod bodies;
mod eviction;
mod idle_queues;
pub(crate) mod meter;
mod pressure;
mod reclaim;
pub(crate) mod reservations;

use super::Store;
use super::heap::SharedBlocks;
use super::job::Job;
use super::leftovers::Leftovers;
use super::spill::segments::Segments;
use crate::engine::api::settings::EvictionPolicy;
use crate::engine::api::{BodyView, EngineSettings};
use crate::types::{MemoryParts, UnixMillis};
use bodies::SeenBodies;
pub use pressure::MemoryLevel;
use reclaim::Reclaimed;

/// Accounted bytes by use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryUse {
    /// Records, bodies, extras, index and queue entries of jobs, and the outcomes and tombstones of ended jobs.
    pub jobs: u64,
    /// Queues and their names.
    pub queues: u64,
    /// Waiting clients.
    pub waiters: u64,
    /// The buffers of the cluster links, and the memory that is lost to fragmentation. The driver reports both.
    pub io: u64,
}

impl MemoryUse {
    /// The sum of all uses.
    pub fn total(&self) -> u64 {
        self.jobs + self.queues + self.waiters + self.io
    }
}

#[derive(Debug, Default)]
pub(crate) struct Memory {
    /// `maxmemory`; 0 is no limit.
    pub(crate) limit: u64,
    /// Whether `maxmemory-policy` lets anything be evicted.
    pub(super) evicts: bool,
    /// The bytes of job records, and of the bodies that are not shared.
    jobs: usize,
    shared_bodies: SharedBlocks,
    /// The sum of the lengths of shared bodies, in which a body counts once for each job that has it.
    shared_lengths: usize,
    /// The segment files that hold spilled bodies.
    pub(crate) segments: Segments,
    pub(super) seen_bodies: SeenBodies,
    /// The sum of all reservations of blocked requests.
    waiters: usize,
    /// The part of the jobs' memory that new jobs take while they wait for their replicas.
    pub(crate) unconfirmed: usize,
    /// The sum of the buffers of the cluster links and `fragmentation`. The driver reports both.
    io_bytes: u64,
    fragmentation: u64,
    /// What remains of finished work, in the order in which it is evicted.
    pub(super) leftovers: Leftovers,
    pub(super) reclaimed: Reclaimed,
    /// The slot at which the scan for evictable jobs continues.
    eviction_cursor: usize,
    /// The slot at which the scan for idle queues continues.
    idle_scan_cursor: usize,
    /// When the scan for idle queues runs next, while memory is under pressure.
    idle_scan_at: Option<UnixMillis>,
}

impl Memory {
    pub(super) fn new(seed: u64, settings: &EngineSettings) -> Memory {
        let mut memory = Memory { seen_bodies: SeenBodies::new(seed), ..Memory::default() };
        memory.set_limit(settings);
        memory
    }

    pub(crate) fn set_limit(&mut self, settings: &EngineSettings) {
        self.limit = settings.maxmemory;
        self.evicts = settings.maxmemory_policy != EvictionPolicy::NoEviction;
    }

    pub(crate) fn set_bus_bytes(&mut self, bytes: u64) {
        self.io_bytes = bytes.saturating_add(self.fragmentation);
    }

    pub(crate) fn set_fragmentation(&mut self, bytes: u64) {
        let bus_bytes = self.io_bytes - self.fragmentation;
        self.io_bytes = bus_bytes.saturating_add(bytes);
        self.fragmentation = bytes;
    }

    #[inline]
    pub(super) fn add_job(&mut self, job: &Job) {
        self.jobs += job.heap_bytes();
        match job.body() {
            BodyView::Small(_) => {}
            BodyView::Shared(bytes) => {
                self.shared_lengths += bytes.len();
                bodies::retain(&mut self.shared_bodies, bytes);
            }
            BodyView::Spilled(at) => self.segments.retain(at),
        }
    }

    #[inline]
    pub(super) fn sub_job(&mut self, job: &Job) {
        self.jobs -= job.heap_bytes();
        match job.body() {
            BodyView::Small(_) => {}
            BodyView::Shared(bytes) => {
                self.shared_lengths -= bytes.len();
                self.shared_bodies.release::<Vec<u8>>(bytes);
            }
            BodyView::Spilled(at) => self.segments.release(at),
        }
    }

    /// Returns the bytes of the bodies in memory, given the total number of jobs.
    pub(crate) fn resident_body_bytes(&self, jobs: usize) -> usize {
        self.jobs.saturating_sub(jobs * Job::FIXED_BYTES) + self.shared_bodies.bytes()
    }

    /// Returns how much more the bodies would take if none were shared.
    pub(super) fn repeated_body_bytes(&self) -> usize {
        self.shared_lengths.saturating_sub(self.shared_bodies.bytes())
    }

    /// Resets the counts of jobs and of blocked requests, after all jobs were removed.
    pub(super) fn forget_jobs(&mut self) {
        (self.shared_lengths, self.unconfirmed) = (0, 0);
        (self.jobs, self.waiters, self.shared_bodies) = (0, 0, SharedBlocks::default());
        self.seen_bodies.clear();
        self.segments.release_all();
    }

    /// Checks the byte counts of jobs. `jobs` must yield all jobs.
    pub(super) fn audit<'a>(&self, jobs: impl Iterator<Item = &'a Job>) -> Result<(), String> {
        let mut recount = Memory::default();
        jobs.for_each(|job| recount.add_job(job));
        let [actual, counted] = [&recount, self].map(|memory| (memory.jobs, memory.shared_bodies.bytes()));
        if actual != counted {
            return Err(format!("jobs and shared bodies hold {actual:?} bytes, {counted:?} are accounted"));
        }
        Ok(())
    }

    /// Returns how many bytes above `maxmemory` workers may use while they empty a full node. `maxmemory` plus this
    /// headroom is the hard limit.
    pub(super) fn headroom(&self) -> u64 {
        (self.limit / 10).max(MIN_HEADROOM)
    }
}

/// The minimum headroom above `maxmemory`.
const MIN_HEADROOM: u64 = 1 << 20;

impl Store {
    /// Returns the accounted bytes by use.
    #[inline]
    pub(crate) fn memory_use(&self) -> MemoryUse {
        let ended = self.outcomes.bytes() + self.memory.leftovers.index_bytes() + self.tombstones.bytes();
        let jobs = self.job_bytes() + self.jobs.extras_bytes() + ended;
        MemoryUse {
            jobs: jobs as u64,
            queues: (self.queues.bytes() + self.queues.policies.heap_bytes()) as u64,
            waiters: self.memory.waiters as u64,
            io: self.memory.io_bytes,
        }
    }

    /// Returns the total of the accounted bytes.
    #[inline(always)]
    pub(crate) fn used_memory(&self) -> u64 {
        self.used_memory_with(self.queues.bytes())
    }

    /// Returns the total of the accounted bytes, given the bytes of the queues. This runs for every new job, and sizes
    /// in memory cannot overflow, so the additions are unchecked.
    #[inline(always)]
    fn used_memory_with(&self, queue_bytes: usize) -> u64 {
        let parts = [
            self.job_bytes(),
            self.jobs.extras_bytes(),
            self.outcomes.bytes(),
            self.memory.leftovers.index_bytes(),
            self.tombstones.bytes(),
            queue_bytes,
            self.queues.policies.heap_bytes(),
            self.memory.waiters,
        ];
        (unchecked_sum(parts) as u64).saturating_add(self.memory.io_bytes)
    }

    /// Returns a detailed breakdown of the accounted bytes.
    pub(crate) fn memory_parts(&self) -> MemoryParts {
        let (results, retained) = self.outcomes.content_bytes();
        MemoryParts {
            jobs: self.job_bytes() as u64,
            job_options: (self.jobs.extras_bytes() - self.jobs.reserved_bytes()) as u64,
            reserved: self.jobs.reserved_bytes() as u64,
            outcomes: (self.outcomes.bytes() + self.memory.leftovers.index_bytes() - results - retained)
                as u64,
            results: results as u64,
            retained: retained as u64,
            tombstones: self.tombstones.bytes() as u64,
            queues: self.queues.bytes() as u64,
            policies: self.queues.policies.heap_bytes() as u64,
            blocked_clients: self.memory.waiters as u64,
            bus: self.memory.io_bytes - self.memory.fragmentation,
            fragmentation: self.memory.fragmentation,
            evicted_results: self.memory.reclaimed.results,
            evicted_outcomes: self.memory.reclaimed.outcomes,
            shortened_errors: self.memory.reclaimed.errors,
        }
    }

    /// Returns the bytes of records, profiles and bodies, including cached bodies.
    ///
    /// A few remaining jobs can keep many pages of the job table allocated, and nothing but job records can use their free
    /// slots. The bytes of free slots therefore count too, except for the first eighth of `maxmemory`.
    #[inline]
    fn job_bytes(&self) -> usize {
        let (max, free) = (self.memory.limit, self.jobs.free_slot_bytes());
        let counted_free = match free as u64 > MIN_HEADROOM && max > 0 {
            true => free.saturating_sub((max / 8).max(MIN_HEADROOM) as usize),
            false => 0,
        };
        let cached = self.spill.for_filters.bytes();
        unchecked_sum([
            self.memory.jobs,
            self.jobs.profile_bytes(),
            self.memory.shared_bodies.bytes(),
            cached,
            counted_free,
        ])
    }
}

#[inline(always)]
fn unchecked_sum<const N: usize>(parts: [usize; N]) -> usize {
    parts.into_iter().fold(0, usize::wrapping_add)
}
