//! The parts of a queue's policy that govern its order and limits, and the sort keys that they give to jobs.
//!
//! A *lane* holds the ungrouped jobs of one priority. A `Rank` orders the lanes. A `Turn` adds a tie-breaker, so that
//! the first jobs of lanes and of groups can be compared.

use std::cmp::Reverse;

use super::capacity::Capacity;
use crate::engine::api::policy::values::{GroupOrder, QueueOrder};
use crate::engine::api::{PauseState, Policy};
use crate::engine::runtime::JobIndex;
use crate::engine::store::job_table::JobTable;
use crate::types::Millis;
use crate::types::extras::{COST, PRIORITY};

/// The policy settings that decide which job is next, whether a job may be delivered, and whether one may be added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Rules {
    pub(super) order: QueueOrder,
    /// How long a job must wait to gain one level of priority. Zero disables aging.
    aging: Millis,
    pub(super) pause: PauseState,
    pub(super) capacity: Capacity,
    pub(super) is_limited: bool,
    /// What a job without a cost counts against the limits.
    pub(super) default_cost: u32,
    /// How many jobs of a group workers may have at a time. Zero: any number.
    pub(super) group_in_flight: u16,
    group_order: GroupOrder,
    /// Whether groups of equal priority are served round-robin instead of by age.
    is_fair: bool,
    /// Whether the queue must remember when a pattern worker has last served it.
    takes_turns: bool,
    /// Whether the queue must notice that workers ask for its jobs.
    watches_workers: bool,
}

/// The rules of the default policy.
impl Default for Rules {
    fn default() -> Rules {
        Rules::of(&Policy::DEFAULT)
    }
}

impl Rules {
    pub(super) fn of(policy: &Policy) -> Rules {
        Rules {
            order: policy.order,
            aging: policy.aging.millis(),
            pause: policy.pause,
            capacity: Capacity::of(policy),
            is_limited: policy.is_limited(),
            default_cost: if policy.is_limited() { policy.default_cost() } else { 1 },
            group_in_flight: policy.group_in_flight,
            group_order: policy.group_order,
            is_fair: policy.fair,
            takes_turns: policy.takes_turns(),
            watches_workers: !policy.idle_delete.is_zero(),
        }
    }

    /// Whether both rules put jobs and groups in the same order.
    pub(super) fn orders_like(self, other: Rules) -> bool {
        // Compare all fields except these, which do not affect the order.
        let Rules { pause, capacity, is_limited, default_cost, takes_turns, watches_workers, .. } = self;
        self == Rules { pause, capacity, is_limited, default_cost, takes_turns, watches_workers, ..other }
    }

    /// Returns the sort key of a job that is next in its group, or among the ungrouped jobs. `ticket` is the group's
    /// position in the fair round-robin.
    pub(super) fn turn(self, jobs: &JobTable, job: JobIndex, ticket: u64) -> Turn {
        let (priority, created) = (priority_of(jobs, job), jobs[job].ctime.0);
        match self.order {
            _ if self.is_fair => ((0, Reverse(priority)), ticket),
            QueueOrder::Fifo => (self.rank(priority, jobs, job), created),
            // Inverting the bits makes the newest job sort first.
            QueueOrder::Lifo => (self.rank(priority, jobs, job), !created),
        }
    }

    pub(super) fn has_aging(self) -> bool {
        self.aging > Millis(0)
    }

    /// The rank of a job's lane while the job is its first one. A job does not age during its delay.
    pub(super) fn rank(self, priority: i64, jobs: &JobTable, job: JobIndex) -> Rank {
        let by_age = match self {
            // Raising a job's priority as it waits is equivalent to treating a job of higher priority as older.
            Rules { aging: Millis(aging @ 1..), order: QueueOrder::Fifo, .. } => {
                (jobs[job].ctime.millis() + jobs.first_delay(job)).0 as i64 - priority * aging as i64
            }
            _ => 0,
        };
        (by_age, Reverse(priority))
    }
}

/// The sort key of a lane: an age adjusted for priority (0 without aging), then the priority.
pub(super) type Rank = (i64, Reverse<i64>);

/// The sort key of a deliverable job. The job with the lowest turn is next.
pub(super) type Turn = (Rank, u64);

/// Returns the priority that the producer set, or 0.
pub(super) fn priority_of(jobs: &JobTable, job: JobIndex) -> i64 {
    jobs.extras_at(job).integer(PRIORITY).unwrap_or(0)
}

/// Returns the cost that the producer set, or else `default`.
pub(crate) fn cost_of(jobs: &JobTable, job: JobIndex, default: u32) -> u32 {
    jobs.extras_at(job).number(COST).map_or(default, |cost| cost.min(u32::MAX.into()) as u32)
}
