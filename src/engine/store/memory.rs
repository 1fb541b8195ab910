//! Accounted bytes, the two levels of pressure, and what is given up under it.
//!
//! The account is logical: every structure says what it holds, so that the levels do not depend on the
//! allocator and are the same in a simulation. The shell adds what the links between nodes hold. What clients do not read,
//! or have begun to send, has limits of its own and does not count: it must not make a node refuse jobs.

use super::Store;
use super::job::{Job, JobFlags};
use super::phase::Phase;
use super::queue_table::IDLE_TIME;
use crate::engine::api::settings::EvictionPolicy;
use crate::engine::runtime::handles::JobIndex;
use crate::types::{EndReason, Millis, UnixMillis};

/// How much of `maxmemory` is in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemoryLevel {
    /// Up to 75 %, or no limit.
    Normal,
    /// Above 75 %: no new copies are kept here.
    High,
    /// Above 95 %: jobs are evicted, and if that does not help, new ones refused.
    Critical,
}

/// Accounted bytes by use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryUse {
    /// Records, bodies, extras, index and queue entries of jobs, and the IDs of those that are just gone.
    pub jobs: u64,
    /// Queues and their names.
    pub queues: u64,
    /// Waiting clients.
    pub waiters: u64,
    /// What the shell reported: links between nodes.
    pub shell: u64,
}

impl MemoryUse {
    /// All of it.
    pub fn total(&self) -> u64 {
        self.jobs + self.queues + self.waiters + self.shell
    }
}

#[derive(Debug, Default)]
pub(crate) struct Memory {
    pub(crate) jobs: usize,
    pub(crate) waiters: usize,
    pub(crate) shell: u64,
    /// Where the search for jobs to evict goes on.
    evict: usize,
    /// Where the sweep for idle queues goes on.
    sweep: usize,
    /// When the sweep goes on, while there is pressure.
    sweep_at: Option<UnixMillis>,
}

impl Memory {
    pub(crate) fn add_job(&mut self, bytes: usize) {
        self.jobs += bytes;
    }

    pub(super) fn sub_job(&mut self, bytes: usize) {
        self.jobs -= bytes;
    }

    pub(super) fn forget_jobs(&mut self) {
        self.jobs = 0;
        self.waiters = 0;
    }
}

/// Idle times after which queues go while memory is short.
const IDLE_TIME_HIGH: Millis = Millis(10_000);
const IDLE_TIME_CRITICAL: Millis = Millis(2_000);
/// How often, and how many queues at a time, the sweep looks at while memory is short.
const SWEEP_PERIOD: Millis = Millis(100);
const SWEEP_QUEUES: usize = 1000;
/// How many slots of the job table one eviction looks at. It goes on where the last one ended, so all jobs get
/// their turn; a table of one page is searched at once.
const EVICT_SLOTS: usize = 1024;
/// How many idle queues one call removes at the most.
const IDLE_QUEUES_PER_ADVANCE: usize = 100;

impl Store {
    /// Accounted bytes.
    #[inline]
    pub(crate) fn memory_use(&self) -> MemoryUse {
        MemoryUse {
            jobs: (self.memory.jobs + self.jobs.extras_bytes() + self.outcomes.bytes()) as u64
                + (self.recently_removed.bytes()
                    + self.cancelled.bytes()
                    + self.refused_copies.bytes()
                    + self.end_reasons.bytes()) as u64,
            queues: self.queues.bytes() as u64,
            waiters: self.memory.waiters as u64,
            shell: self.memory.shell,
        }
    }

    /// How much of `maxmemory` is in use.
    pub(crate) fn memory_level(&self) -> MemoryLevel {
        let max = self.rt.settings.maxmemory;
        if max == 0 {
            return MemoryLevel::Normal;
        }
        match self.memory_use().total() {
            used if used <= max / 100 * 75 => MemoryLevel::Normal,
            used if used <= max / 100 * 95 => MemoryLevel::High,
            _ => MemoryLevel::Critical,
        }
    }

    pub(crate) fn is_short_of_memory(&self) -> bool {
        self.memory_level() == MemoryLevel::Critical
    }

    /// Evicts what the policy allows until memory is no longer critical or nothing more is found.
    pub(crate) fn relieve_memory(&mut self) {
        if self.rt.settings.maxmemory_policy == EvictionPolicy::NoEviction {
            return;
        }
        for _ in 0..EVICT_SLOTS.min(self.jobs.slot_count()) {
            // Forgetting the last job of a page may give the page back.
            let slots = self.jobs.slot_count();
            if !self.is_short_of_memory() || slots == 0 {
                return;
            }
            self.memory.evict = (self.memory.evict + 1) % slots;
            let index = JobIndex(self.memory.evict as u32);
            if let Some(job) = self.jobs.get(index).filter(|job| may_be_evicted(job)) {
                if job.phase == Phase::Ended {
                    // For a minute or two its other holders are still told.
                    self.recently_removed.insert(job.id, self.rt.now);
                }
                self.end(index, EndReason::Evicted);
            }
        }
    }

    /// When the next queue is to be considered. Under pressure the sweep begins at once, whatever caused it.
    pub(crate) fn next_idle_check(&self) -> Option<UnixMillis> {
        let pressing = self.queues.len() > 0 && self.memory_level() > MemoryLevel::Normal;
        let sweep = pressing.then(|| self.memory.sweep_at.unwrap_or(self.rt.now));
        [self.queues.next_idle_check(), sweep].into_iter().flatten().min()
    }

    /// Removes queues that nobody has used for long; sooner while memory is short.
    pub(crate) fn retire_idle_queues(&mut self) {
        for _ in 0..IDLE_QUEUES_PER_ADVANCE {
            if !self.queues.consider_idle(self.rt.now) {
                break;
            }
        }
        let idle = match self.memory_level() {
            MemoryLevel::Normal => {
                self.memory.sweep_at = None;
                return;
            }
            MemoryLevel::High => IDLE_TIME_HIGH,
            MemoryLevel::Critical => IDLE_TIME_CRITICAL,
        };
        debug_assert!(idle < IDLE_TIME);
        if self.memory.sweep_at.is_some_and(|at| at > self.rt.now) {
            return;
        }
        for _ in 0..SWEEP_QUEUES.min(self.queues.slots()) {
            self.memory.sweep = (self.memory.sweep + 1) % self.queues.slots();
            self.queues.remove_if_idle(self.memory.sweep, self.rt.now, idle);
        }
        self.memory.sweep_at = Some(self.rt.now + SWEEP_PERIOD);
    }

    /// Memory is short: evicts what the policy allows. True if that was enough.
    #[cold]
    pub(crate) fn free_memory(&mut self) -> bool {
        self.relieve_memory();
        !self.is_short_of_memory()
    }
}

/// Losing an acknowledgement can only cause a duplicate, and a delivered at-most-once job is never delivered again.
fn may_be_evicted(job: &Job) -> bool {
    job.phase == Phase::Ended || (job.is_at_most_once() && job.flags.contains(JobFlags::DELIVERED))
}
