//! The store: this node's jobs, queues, timers and outcomes, their memory accounting, and their records for the
//! append-only file (AOF).
//!
//! The store keeps these consistent with each other, and contains no feature logic. It cannot send messages, and knows
//! only what `membership.rs` says about the cluster. It reports to the layers above through return values and its
//! [`Agenda`].
//!
//! A job's *profile* holds the fields that it shares with similar jobs (`profile.rs`).

pub(crate) mod agenda;
pub(crate) mod audit;
pub(crate) mod budgets;
mod calendar;
pub(crate) mod crashes;
mod creation_clock;
mod crowding;
mod delayed;
pub(crate) mod dependencies;
pub(crate) mod derived;
pub(crate) mod details;
pub(crate) mod disk;
pub(crate) mod failures;
pub(crate) mod footprint;
pub(crate) mod heap;
pub(crate) mod job;
mod job_attempts;
mod job_content;
pub(crate) mod job_fields;
pub(crate) mod job_scan;
pub(crate) mod job_table;
pub(crate) mod journal;
mod large_queues;
mod leftovers;
pub(crate) mod lifecycle;
pub(crate) mod membership;
pub(crate) mod memory;
pub(crate) mod outcomes;
pub(crate) mod phase;
pub(crate) mod policy;
mod pool;
pub(crate) mod precedence;
mod profile;
pub(crate) mod progress;
pub(crate) mod queue;
pub(crate) mod queue_table;
pub(crate) mod recently_removed;
pub(crate) mod replica_set;
pub(crate) mod restore;
pub(crate) mod retained;
pub(crate) mod schedule_record;
pub(crate) mod sequence;
pub(crate) mod sharded;
mod slab;
pub(crate) mod slot_map;
pub(crate) mod spill;
pub(crate) mod tag_set;
pub(crate) mod tenants;
pub(crate) mod timer_wheel;
pub(crate) mod timing;
mod topic_successors;
mod unwritten;

use crate::engine::api::EngineSettings;
use crate::types::{Ended, UnixMillis};
use agenda::Agenda;
use creation_clock::CreationClock;
use disk::{Disk, DiskBudget};
use journal::Journal;
use lifecycle::losses::Losses;
use membership::Membership;
use memory::Memory;
use outcomes::Outcomes;
use queue_table::QueueTable;
use recently_removed::Tombstones;
use sequence::LogicalClock;
use spill::Spill;
use tenants::Tenants;
use timer_wheel::TimerWheel;
use timing::Timing;

// What most files of the higher layers need.
pub(crate) use derived::is_derived;
pub(crate) use job::{Job, JobFlags};
pub(crate) use job_scan::JobScan;
pub(crate) use job_table::JobTable;
pub(crate) use journal::Change;
pub(crate) use lifecycle::Cause;
pub(crate) use lifecycle::create::Draft;
pub(crate) use lifecycle::due::Due;
pub(crate) use lifecycle::ownership::Todo;
pub(crate) use memory::MemoryLevel;
pub(crate) use memory::meter::{Charge, Cost, Purpose, Reservation};
pub(crate) use outcomes::successor_of;
pub(crate) use phase::Phase;
pub(crate) use queue::Queue;
pub(crate) use spill::reads::BodyReads;
pub(crate) use tenants::Usage;

/// This node's state of all jobs and queues.
pub(crate) struct Store {
    /// The time of the current engine step. It never decreases.
    pub(crate) now: UnixMillis,
    pub(crate) membership: Membership,
    pub(crate) agenda: Agenda,
    pub(crate) jobs: JobTable,
    pub(crate) queues: QueueTable,
    /// The timers of the jobs.
    pub(crate) wheel: TimerWheel,
    /// How jobs ended, their results, and who waits for their ends.
    pub(crate) outcomes: Outcomes,
    /// The IDs of recently removed jobs.
    pub(crate) tombstones: Tombstones,
    pub(crate) memory: Memory,
    /// The usage of the sets of queues that have quotas.
    pub(crate) tenants: Tenants,
    /// The AOF records of the current step.
    pub(crate) journal: Journal,
    pub(crate) disk: Disk,
    /// The state of moving bodies from memory to disk.
    pub(crate) spill: Spill,
    /// The source of the sequence numbers in ordered groups.
    pub(crate) group_clock: LogicalClock,
    pub(crate) creation: CreationClock,
    /// When a job that waits for its replicas was last added here, or such a replica arrived. Repair yields to the
    /// producers for a while after that (`replication/repair/pace.rs`).
    pub(crate) last_new_job_at: UnixMillis,
    pub(crate) statistics: Statistics,
    crowding: crowding::Crowding,
    crashes: crashes::Crashes,
}

/// Counters and timings for operators. No decision depends on them.
#[derive(Default)]
pub(crate) struct Statistics {
    pub(crate) ended: Ended,
    expiries: Losses,
    unmatched: Losses,
    /// The unmatched jobs whose bodies were too large for filters.
    unmatched_large: Losses,
    /// How many jobs have matched no binding of their topic since the start.
    pub(crate) unmatched_jobs: u64,
    pub(crate) timing: Timing,
    pub(crate) delayed: delayed::DelayedCounts,
    /// All jobs in backoff, including the snoozed ones.
    pub(crate) retrying: delayed::DelayedCounts,
    pub(crate) snoozed: delayed::Snoozed,
    /// For each queue slot, a digest of its counters when the dashboard last sampled it, and when that last differed.
    pub(crate) sampled: Vec<(u64, UnixMillis)>,
    /// When this node last dead-lettered a job of each schedule.
    pub(crate) schedule_deaths: std::collections::BTreeMap<Box<[u8]>, UnixMillis>,
}

impl Store {
    pub(crate) fn new(
        membership: Membership,
        settings: &EngineSettings,
        seed: u64,
        now: UnixMillis,
    ) -> Store {
        Store {
            now,
            membership,
            agenda: Agenda::new(),
            jobs: JobTable::new(seed),
            queues: QueueTable::new(seed),
            wheel: TimerWheel::new(now),
            outcomes: Outcomes::new(seed),
            tombstones: Tombstones::new(seed),
            memory: Memory::new(seed, settings),
            tenants: Tenants::default(),
            journal: Journal::default(),
            disk: Disk { fails: false, budget: DiskBudget::UNLIMITED },
            spill: Spill::default(),
            group_clock: LogicalClock::default(),
            creation: CreationClock::default(),
            last_new_job_at: UnixMillis(0),
            statistics: Statistics::default(),
            crowding: Default::default(),
            crashes: Default::default(),
        }
    }

    /// Returns when the store next has background work.
    pub(crate) fn next_work(&self) -> Option<UnixMillis> {
        let has_pass = self.tenants.are_counting()
            || self.memory.leftovers.are_being_relisted()
            || self.outcomes.are_being_purged()
            || self.queues.sweep.is_some()
            || !self.queues.indexing_deadlines.is_empty();
        [
            self.statistics.expiries.next_deadline(),
            self.statistics.unmatched.next_deadline(),
            self.statistics.unmatched_large.next_deadline(),
            self.outcomes.next_deadline(),
            has_pass.then_some(self.now),
            self.next_pause_end(),
            self.spill.for_filters.next_deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
    }
}
