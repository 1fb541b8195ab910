//! What a queue was told about the order of its jobs, and the place in that order that follows for each job.

use std::cmp::Reverse;

use super::capacity::Capacity;
use super::limiter::Limits;
use crate::engine::api::policy::values::{GroupOrder, QueueOrder};
use crate::engine::api::{PauseState, Policy};
use crate::engine::runtime::JobIndex;
use crate::engine::store::job::Job;
use crate::engine::store::job_table::JobTable;
use crate::types::Millis;
use crate::types::extras::PRIORITY;

/// What a queue was told that decides which job is next, whether one may go, and whether one may come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Rules {
    pub(super) order: QueueOrder,
    /// So long a job waits for one step of priority. Zero: for ever.
    aging: Millis,
    pub(super) pause: PauseState,
    pub(super) room: Capacity,
    pub(super) limits: Limits,
    /// How many jobs of a group workers may have at a time. Zero: any number.
    pub(super) group_in_flight: u16,
    group_order: GroupOrder,
    is_fair: bool,
    /// Whether the queue must notice that workers ask for its jobs.
    watches_workers: bool,
}

/// The rules of a queue that was told nothing.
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
            room: Capacity::of(policy),
            limits: Limits::of(policy),
            group_in_flight: policy.group_in_flight,
            group_order: policy.group_order,
            is_fair: policy.fair,
            watches_workers: !policy.idle_delete.is_zero(),
        }
    }

    /// Whether both rules put jobs and groups in the same order.
    pub(super) fn orders_like(self, other: Rules) -> bool {
        let Rules { pause, room, limits, watches_workers, .. } = self;
        self == Rules { pause, room, limits, watches_workers, ..other }
    }

    /// The turn of a job that is next in its group, or among the jobs without a group. `ticket` is the group's place in a fair round.
    pub(super) fn turn(self, jobs: &JobTable, job: JobIndex, ticket: u64) -> Turn {
        let (priority, job) = (priority_of(jobs, job), &jobs[job]);
        match self.order {
            _ if self.is_fair => ((0, Reverse(priority)), ticket),
            QueueOrder::Fifo => (self.rank(priority, job), job.ctime.0),
            QueueOrder::Lifo => (self.rank(priority, job), !job.ctime.0),
        }
    }

    pub(super) fn has_aging(self) -> bool {
        self.aging > Millis(0)
    }

    /// The rank of a job's lane while the job is its first one. A job does not age during its delay.
    pub(super) fn rank(self, priority: i64, job: &Job) -> Rank {
        let by_age = match self {
            // That a job becomes more urgent while it waits is the same as that an urgent one counts as older.
            Rules { aging: Millis(aging @ 1..), order: QueueOrder::Fifo, .. } => {
                (job.ctime.millis() + job.delay().millis()).0 as i64 - priority * aging as i64
            }
            _ => 0,
        };
        (by_age, Reverse(priority))
    }
}

/// A lane's place among the others, and its priority.
pub(super) type Rank = (i64, Reverse<i64>);

/// Of the jobs that may go, the job with the least turn is next.
pub(super) type Turn = (Rank, u64);

/// What the producer said, else 0.
pub(super) fn priority_of(jobs: &JobTable, job: JobIndex) -> i64 {
    jobs.extras_at(job).integer(PRIORITY).unwrap_or(0)
}
