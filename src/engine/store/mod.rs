//! The store: jobs, queues, timers, outcomes and policies of this node, and their records for the append-only file.
//!
//! It keeps these consistent with each other, sends no message, and decides nothing about features. It carries the two layers
//! below it, so that the layers above take one argument for all three.

pub(crate) mod audit;
pub(crate) mod coordinators;
mod creation_clock;
pub(crate) mod derived;
pub(crate) mod details;
pub(crate) mod disk_budget;
pub(crate) mod failures;
pub(crate) mod footprint;
pub(crate) mod heap;
pub(crate) mod holders;
mod images;
pub(crate) mod job;
mod job_content;
pub(crate) mod job_fields;
pub(crate) mod job_scan;
pub(crate) mod job_table;
pub(crate) mod journal;
pub(crate) mod key_index;
pub(crate) mod lifecycle;
pub(crate) mod memory;
pub(crate) mod outcomes;
pub(crate) mod phase;
pub(crate) mod policy;
mod pool;
mod profile;
pub(crate) mod progress;
pub(crate) mod queue;
pub(crate) mod queue_table;
pub(crate) mod recently_removed;
pub(crate) mod replica_set;
pub(crate) mod restore;
pub(crate) mod retained;
pub(crate) mod sequence;
pub(crate) mod sharded;
pub(crate) mod slot_map;
pub(crate) mod spill;
pub(crate) mod tag_set;
pub(crate) mod tenants;
pub(crate) mod timer_wheel;
pub(crate) mod timing;
mod topic_successors;

use self::disk_budget::DiskBudget;
use crate::bus::NodesConf;
use crate::engine::api::effect::Effects;
use crate::engine::cluster::Cluster;
use crate::engine::runtime::Runtime;
use crate::engine::runtime::event::{Event, Lifecycle};
use crate::engine::runtime::handles::QueueId;
use crate::types::{Ended, UnixMillis};
use coordinators::Coordinators;
use creation_clock::CreationClock;
use holders::NodeReferences;
use job_scan::ScanSlots;
use job_table::JobTable;
use journal::Journal;
use lifecycle::losses::Losses;
use memory::Memory;
use outcomes::Outcomes;
use phase::Phase;
use policy::Storing;
use policy::users::UserRows;
use queue_table::QueueTable;
use recently_removed::RecentlyRemoved;
use restore::Restoring;
use sequence::LogicalClock;
use spill::Spiller;
use tenants::Tenants;
use timer_wheel::TimerWheel;
use topic_successors::TopicSuccessors;

/// What this node knows of jobs and queues.
pub(crate) struct Store {
    pub(crate) rt: Runtime,
    pub(crate) nodes: Cluster,
    pub(crate) jobs: JobTable,
    pub(crate) queues: QueueTable,
    pub(crate) wheel: TimerWheel,
    pub(crate) outcomes: Outcomes,
    pub(crate) memory: Memory,
    /// Queues of which something has changed in this step that may concern clients or nodes that wait, in that order.
    pub(crate) ready: Vec<QueueId>,
    pub(crate) recently_removed: RecentlyRemoved,
    /// Jobs that an operator has ended while workers may have had them.
    pub(crate) cancelled: RecentlyRemoved,
    /// Jobs that are not over, and of which this node has recently given up a replica or denied having one.
    pub(crate) disowned: RecentlyRemoved,
    pub(crate) coordinators: Coordinators,
    pub(crate) references: NodeReferences,
    pub(crate) group_clock: LogicalClock,
    pub(crate) scan_slots: ScanSlots,
    pub(crate) journal: Journal,
    pub(crate) spiller: Spiller,
    /// The append-only file cannot be written at the moment.
    pub(crate) disk_fails: bool,
    pub(crate) disk: DiskBudget,
    pub(crate) storing_policies: Storing,
    pub(crate) users: UserRows,
    in_phase: [u64; Phase::ALL.len()],
    ended: Ended,
    losses: Losses,
    creation: CreationClock,
    restoring: Restoring,
    tenants: Tenants,
    topic_successors: TopicSuccessors,
    pub(crate) timing: timing::Timing,
}

impl Store {
    /// A store without jobs, with the members and policies that the last run has left.
    pub(crate) fn new(rt: Runtime, nodes: &NodesConf, seed: u64) -> Store {
        let mut store = Store {
            nodes: Cluster::new(nodes, seed, rt.now),
            jobs: JobTable::new(seed),
            queues: QueueTable::new(seed),
            wheel: TimerWheel::new(rt.now),
            rt,
            outcomes: Outcomes::default(),
            memory: Memory::new(seed),
            ready: Vec::new(),
            recently_removed: RecentlyRemoved::new(seed),
            cancelled: RecentlyRemoved::for_workers(seed),
            disowned: RecentlyRemoved::new(seed),
            coordinators: Coordinators::default(),
            references: NodeReferences::default(),
            group_clock: LogicalClock::default(),
            scan_slots: ScanSlots::FULL,
            journal: Journal::default(),
            spiller: Spiller::default(),
            disk_fails: false,
            disk: DiskBudget::UNLIMITED,
            storing_policies: Storing::default(),
            users: UserRows::default(),
            in_phase: [0; Phase::ALL.len()],
            ended: Ended::default(),
            losses: Losses::default(),
            creation: CreationClock::default(),
            restoring: Restoring::default(),
            tenants: Tenants::default(),
            topic_successors: TopicSuccessors::default(),
            timing: Default::default(),
        };
        store.load_policies(nodes);
        store.note_able_nodes();
        store.emit(Event::Lifecycle(Lifecycle::Restored));
        store
    }

    /// When the store has background work next.
    pub(crate) fn next_store_work(&self) -> Option<UnixMillis> {
        let has_pass =
            self.tenants.are_counting() || self.outcomes.are_being_purged() || self.queues.sweep.is_some();
        [
            self.losses.next_deadline(),
            self.outcomes.next_deadline(),
            has_pass.then_some(self.rt.now),
            self.storing_policies.due(),
            self.queues.policies.next_pause_end(),
            self.spiller.for_filters.next_deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    pub(crate) fn do_store_work(&mut self, out: &mut Effects) {
        self.report_losses();
        self.expire_outcomes();
        self.go_on_purging_outcomes();
        self.go_on_counting();
        self.end_timed_pauses();
        self.go_on_sweeping();
        self.fetch_bodies_for_filters(out);
        self.save_changed_nodes(out);
    }
}
