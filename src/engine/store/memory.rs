//! Memory accounting, the levels of memory pressure, and eviction of jobs and idle queues.
//!
//! The accounting is logical: each structure reports its own size, so the levels do not depend on the allocator and are
//! reproducible in a simulation. The I/O layer (the "shell") adds the buffers of the cluster links. Unread replies and
//! partial requests of clients have their own limits and are not counted, because they must not make a node refuse
//! jobs.

pub(crate) mod bodies;
pub(crate) mod meter;
mod reclaim;
pub(crate) mod reservations;

use super::Store;
use super::heap::SharedBlocks;
use super::job::Job;
use super::leftovers::Leftovers;
use super::phase::Phase;
use super::queue_table::IDLE_TIME;
use super::spill::segments::Segments;
use crate::engine::api::settings::EvictionPolicy;
use crate::engine::api::{BodyView, EngineSettings};
use crate::engine::runtime::JobIndex;
use crate::types::{EndReason, MemoryParts, Millis, UnixMillis};
use bodies::SeenBodies;
use reclaim::Reclaimed;

/// How much of `maxmemory` is in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemoryLevel {
    /// Up to 75 %, or no limit.
    Normal,
    /// Above 75 %: this node stores no new replicas.
    High,
    /// Above 95 %: jobs are evicted, and new jobs are refused if that is not enough.
    Critical,
}

/// Accounted bytes by use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryUse {
    /// Records, bodies, extras, index and queue entries of jobs, and the outcomes and tombstones of ended jobs.
    pub jobs: u64,
    /// Queues and their names.
    pub queues: u64,
    /// Waiting clients.
    pub waiters: u64,
    /// What the I/O layer reported for the links between nodes, and as lost to fragmentation.
    pub shell: u64,
}

impl MemoryUse {
    /// The sum of all uses.
    pub fn total(&self) -> u64 {
        self.jobs + self.queues + self.waiters + self.shell
    }
}

#[derive(Debug, Default)]
pub(crate) struct Memory {
    /// `maxmemory`; 0 is no limit.
    pub(crate) limit: u64,
    /// Whether `maxmemory-policy` lets anything be evicted.
    pub(super) evicts: bool,
    /// Records, and the bodies that belong to one job.
    jobs: usize,
    shared_bodies: SharedBlocks,
    /// The lengths of shared bodies, once for each job.
    shared_lengths: usize,
    /// The segment files that hold spilled bodies.
    pub(crate) segments: Segments,
    pub(super) seen_bodies: SeenBodies,
    /// The sum of all reservations of blocked requests.
    waiters: usize,
    /// The part of the jobs' memory that new jobs take while they wait for their replicas.
    pub(crate) unconfirmed: usize,
    /// What the I/O layer has reported: the buffers of the links, and `fragmentation`.
    pub(crate) shell: u64,
    fragmentation: u64,
    /// What remains of finished work, in the order in which it is evicted.
    pub(super) leftovers: Leftovers,
    pub(super) reclaimed: Reclaimed,
    /// The slot at which the scan for evictable jobs continues.
    evict_cursor: usize,
    /// The slot at which the scan for idle queues continues.
    sweep: usize,
    /// When the scan for idle queues runs next, while memory is under pressure.
    sweep_at: Option<UnixMillis>,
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
        self.shell = bytes.saturating_add(self.fragmentation);
    }

    pub(crate) fn set_fragmentation(&mut self, bytes: u64) {
        self.shell = (self.shell - self.fragmentation).saturating_add(bytes);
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
        let [exist, counted] = [&recount, self].map(|memory| (memory.jobs, memory.shared_bodies.bytes()));
        if exist != counted {
            return Err(format!("jobs and shared bodies hold {exist:?} bytes, {counted:?} are accounted"));
        }
        Ok(())
    }

    /// Returns what workers may use above `maxmemory` while they drain a full node. `maxmemory` plus this is the hard
    /// limit.
    pub(super) fn headroom(&self) -> u64 {
        (self.limit / 10).max(MIN_HEADROOM)
    }
}

/// The minimum headroom above `maxmemory`.
const MIN_HEADROOM: u64 = 1 << 20;
/// How long a queue may be idle before it is removed, at each level of memory pressure.
const IDLE_TIME_HIGH: Millis = Millis(10_000);
const IDLE_TIME_CRITICAL: Millis = Millis(2_000);
/// How often the scan for idle queues runs under memory pressure, and how many queues it visits each time.
const SWEEP_PERIOD: Millis = Millis(100);
const SWEEP_QUEUES: usize = 1000;
/// How many slots of the job table one eviction visits. It continues where the last one stopped, so every job is
/// eventually visited, and a table of one page is covered at once.
const EVICT_SLOTS: usize = 1024;
/// The maximum number of idle queues that one call removes.
const IDLE_QUEUES_PER_ADVANCE: usize = 100;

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
            shell: self.memory.shell,
        }
    }

    /// Returns the total of the accounted bytes.
    #[inline(always)]
    pub(crate) fn used_memory(&self) -> u64 {
        self.memory_with(self.queues.bytes())
    }

    /// Returns the total, using `queue_bytes` for the queues. This runs for every new job, and sizes in memory cannot
    /// overflow, so the additions are unchecked.
    #[inline(always)]
    fn memory_with(&self, queue_bytes: usize) -> u64 {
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
        (unchecked_sum(parts) as u64).saturating_add(self.memory.shell)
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
            bus: self.memory.shell - self.memory.fragmentation,
            fragmentation: self.memory.fragmentation,
            evicted_results: self.memory.reclaimed.results,
            evicted_outcomes: self.memory.reclaimed.outcomes,
            shortened_errors: self.memory.reclaimed.errors,
        }
    }

    /// Returns the bytes of records, profiles and bodies, including cached bodies.
    ///
    /// A few remaining jobs can keep many pages of records allocated, and bodies cannot use the free slots. Free slots
    /// therefore count too, to the extent that they exceed an eighth of the limit.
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

    /// How much of `maxmemory` is in use.
    pub(crate) fn memory_level(&self) -> MemoryLevel {
        let max = self.memory.limit;
        if max == 0 {
            return MemoryLevel::Normal;
        }
        match self.used_memory() {
            used if used <= max / 100 * 75 => MemoryLevel::Normal,
            used if used <= max / 100 * 95 => MemoryLevel::High,
            _ => MemoryLevel::Critical,
        }
    }

    /// Whether there is memory for the replicas of other nodes.
    ///
    /// Up to `maxmemory`, unconfirmed jobs and blocked requests do not count. Workers cannot free their memory, so nodes
    /// that are filled with them would wait for each other for ever.
    #[inline]
    pub(crate) fn has_memory_for_replicas(&self) -> bool {
        let (max, used) = (self.memory.limit, self.used_memory());
        let waiting = || (self.memory.unconfirmed + self.memory.waiters) as u64;
        max == 0 || used <= max / 100 * 75 || used <= max && used.saturating_sub(waiting()) <= max / 100 * 75
    }

    /// Whether the memory level is critical.
    ///
    /// A fast first check leaves out the most recently changed queue, which is slow to measure. That is safe far below
    /// the limit, because apart from a small constant, a queue's structures are smaller than the records of its jobs.
    #[inline(always)]
    pub(crate) fn is_short_of_memory(&self) -> bool {
        let max = self.memory.limit;
        max > 0
            && self.memory_with(self.queues.bytes_without_changing()).saturating_add(MIN_HEADROOM) > max / 4
            && self.is_above_limit()
    }

    #[inline(never)]
    fn is_above_limit(&self) -> bool {
        self.memory_level() == MemoryLevel::Critical
    }

    /// Evicts what the policy allows until memory is no longer critical or nothing more is found.
    pub(crate) fn relieve_memory(&mut self) {
        if !self.memory.evicts || !self.is_short_of_memory() {
            return;
        }
        for _ in 0..EVICT_SLOTS.min(self.jobs.slot_count()) {
            // Removing the last job of a page may free the page.
            let slots = self.jobs.slot_count();
            if slots == 0 {
                return;
            }
            self.memory.evict_cursor = (self.memory.evict_cursor + 1) % slots;
            let index = JobIndex(self.memory.evict_cursor as u32);
            if let Some(job) = self.jobs.get(index).filter(|job| may_be_evicted(self, job)) {
                if job.phase == Phase::Ended {
                    // The tombstone lets this node still report the end to the other holders for a minute or two.
                    self.note_removed(job.id, job.end_reason());
                }
                self.end(index, EndReason::Evicted);
                if !self.is_short_of_memory() {
                    return;
                }
            }
        }
    }

    /// Returns when queues are next checked for idleness. Under memory pressure from any cause, the scan starts at
    /// once.
    pub(crate) fn next_idle_check(&self) -> Option<UnixMillis> {
        let is_under_pressure = self.queues.next_idle_check().is_some()
            && (self.memory_level() > MemoryLevel::Normal
                || self.is_crowded_by_queues()
                || self.queues.ledger.has_tenants_over_half_quota());
        let sweep = is_under_pressure.then(|| self.memory.sweep_at.unwrap_or(self.now));
        [self.queues.next_idle_check(), sweep].into_iter().flatten().min()
    }

    /// Whether memory is about to run short, and queues take so much of it that the unused ones must go at once. That
    /// loses only their counters.
    fn is_crowded_by_queues(&self) -> bool {
        const MIN_BYTES: u64 = 512 << 10;
        self.queues.bytes() as u64 > (self.memory.limit / 4).max(MIN_BYTES)
            && self.is_above_reclaim_threshold(0)
    }

    /// Removes queues that have been idle for long. The idle time is shorter while the node or the queue's tenant is
    /// low on memory.
    pub(crate) fn retire_idle_queues(&mut self) {
        for _ in 0..IDLE_QUEUES_PER_ADVANCE {
            if !self.queues.consider_idle(self.now) {
                break;
            }
        }
        // Without a pending idle check there is no queue to remove, whatever the memory level.
        let level =
            if self.queues.next_idle_check().is_some() { self.memory_level() } else { MemoryLevel::Normal };
        let idle = match level {
            _ if self.queues.next_idle_check().is_some() && self.is_crowded_by_queues() => Millis(0),
            MemoryLevel::Normal if self.queues.ledger.has_tenants_over_half_quota() => IDLE_TIME,
            MemoryLevel::Normal => {
                self.memory.sweep_at = None;
                return;
            }
            MemoryLevel::High => IDLE_TIME_HIGH,
            MemoryLevel::Critical => IDLE_TIME_CRITICAL,
        };
        if self.memory.sweep_at.is_some_and(|at| at > self.now) {
            return;
        }
        self.tombstones.each(|ids| ids.release_expired(self.now));
        for _ in 0..SWEEP_QUEUES.min(self.queues.slots()) {
            self.memory.sweep = (self.memory.sweep + 1) % self.queues.slots();
            let is_over_half_quota = self.queues.ledger.has_tenants_over_half_quota()
                && (self.queues.slot(self.memory.sweep))
                    .is_some_and(|(id, _)| self.queues.ledger.is_over_half_quota(self.queues.name(id)));
            let idle = if is_over_half_quota { IDLE_TIME_CRITICAL } else { idle };
            self.queues.remove_if_idle(self.memory.sweep, self.now, idle);
        }
        self.memory.sweep_at = Some(self.now + SWEEP_PERIOD);
    }

    /// Frees what the eviction policy allows when memory is critical. Returns true if memory is no longer critical.
    #[cold]
    pub(crate) fn free_memory(&mut self) -> bool {
        self.tombstones.each(|ids| ids.release_expired(self.now));
        self.spill.for_filters.keep_last_fetch();
        self.reclaim_memory_and_jobs();
        self.relieve_memory();
        !self.is_short_of_memory()
    }
}

#[inline(always)]
fn unchecked_sum<const N: usize>(parts: [usize; N]) -> usize {
    parts.into_iter().fold(0, usize::wrapping_add)
}

/// Whether a job can be evicted safely. Losing an acknowledgement can only cause a duplicate, and a delivered
/// at-most-once job is never delivered again. But it may still be running, and its end would start the jobs that wait for it.
fn may_be_evicted(store: &Store, job: &Job) -> bool {
    job.phase == Phase::Ended || job.is_spent() && !store.outcomes.dependencies.is_watched(&{ job.id })
}
