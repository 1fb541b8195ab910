//! What is drawn from a limit: amounts, and the subcommands of LIMIT, which clients send and nodes forward.

use std::ops::{Add, Sub};

use super::Millis;

/// What a client does with a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitAct {
    /// TAKE: reserves a call.
    Take {
        /// The cost of the call.
        cost: u32,
        /// The longest wait that the client accepts.
        within: Millis,
    },
    /// CHARGE: corrects the cost that was used.
    Charge {
        /// The further cost, or a refund if it is negative.
        cost: i64,
    },
    /// GET: reports its use.
    Get,
}

/// How many jobs and calls there are, and what they cost. A negative amount is a refund.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    /// The jobs.
    pub jobs: i64,
    /// The calls. A call is a job, or all jobs of a `GETJOB … CHUNK`.
    pub calls: i64,
    /// The sum of the jobs' costs.
    pub cost: i64,
}

impl Amount {
    /// Returns the amount of one call.
    pub fn call(jobs: u32, cost_per_job: u32) -> Amount {
        Amount { jobs: jobs.into(), calls: 1, cost: i64::from(jobs).saturating_mul(cost_per_job.into()) }
    }

    /// Applies a function to each count.
    pub fn map(self, by: impl Fn(i64) -> i64) -> Amount {
        Amount { jobs: by(self.jobs), calls: by(self.calls), cost: by(self.cost) }
    }
}

impl Add for Amount {
    type Output = Amount;

    fn add(self, other: Amount) -> Amount {
        Amount {
            jobs: self.jobs.saturating_add(other.jobs),
            calls: self.calls.saturating_add(other.calls),
            cost: self.cost.saturating_add(other.cost),
        }
    }
}

impl Sub for Amount {
    type Output = Amount;

    fn sub(self, other: Amount) -> Amount {
        self.add(other.map(i64::saturating_neg))
    }
}

/// What the coordinator of a limit knows of its use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LimitUse {
    /// What the `rate` and the `cost-rate` have saved up, or owe if negative. 0 for one that is not set.
    pub levels: [i64; 2],
    /// What was granted in the last minute, to jobs and to LIMIT TAKE.
    pub recent: Amount,
    /// The calls that are running.
    pub running: u64,
    /// How many queues run calls, have lately, or wait; and how many of them wait.
    pub active_queues: u64,
    /// See `active_queues`.
    pub waiting_queues: u64,
    /// The active queues that have used the most.
    pub queues: Vec<QueueUse>,
}

/// One queue's use of a limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueUse {
    /// The queue.
    pub name: Box<[u8]>,
    /// What it was granted in the last minute.
    pub recent: Amount,
    /// Its calls that are running.
    pub running: u64,
    /// Whether it waits for a permit.
    pub is_waiting: bool,
}
