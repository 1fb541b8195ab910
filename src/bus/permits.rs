//! The parts of the messages about permits and limits (docs/internals/protocol/routing.md, "Limits").

use crate::types::{Amount, HeldBy, LimitUse, Millis};

/// What a node wants and has of one queue's permits. The counts are running totals, so a later demand repairs a lost one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    /// Identifies the series of demands to this coordinator by its start time. A node that has lost count starts a new round.
    pub round: u64,
    /// The permits that the node has received in this round, and what it has delivered with them.
    pub received: u64,
    /// See `received`.
    pub spent: Amount,
    /// Its leases and unused permits.
    pub used: u32,
    /// Its unused permits.
    pub held: u32,
    /// The calls that its workers are running.
    pub calls: u32,
    /// How many more permits it could use now.
    pub wanted: u32,
    /// Whether those are for workers that have other jobs to take. What cannot be granted at once is then dropped.
    pub is_try: bool,
    /// How many of the wanted permits are for one call.
    pub jobs_per_call: u32,
    /// The mean cost of the next jobs, if the node has seen any.
    pub cost_per_job: Option<u32>,
    /// The priorities of the next jobs.
    pub urgency: Urgency,
    /// Whether the node will want further permits.
    pub interest: Interest,
}

/// The priorities of a queue's next jobs, with their aging. One urgent job must not get permits for the backlog behind it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Urgency {
    /// The highest priority.
    pub first: i64,
    /// How many jobs have it. 0 if all have.
    pub jobs: u32,
    /// The priority of the jobs after those.
    pub rest: i64,
}

/// Whether a node will want further permits of a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Interest {
    /// It knows of no job.
    #[default]
    NoJobs,
    /// Its next fetch asks.
    Open,
    /// Its workers skip the queue until the coordinator sends a permit or an invitation.
    Parked,
    /// The worker that asked last has disconnected.
    Left,
}

impl Demand {
    /// How many of the received permits no longer count against `in-flight`.
    pub fn finished(self) -> u64 {
        self.received.saturating_sub(self.used.into())
    }

    /// How many permits the node has requested in this round.
    pub fn requested(self) -> u64 {
        self.received.saturating_add(self.wanted.into())
    }
}

/// What a coordinator tells a node about one queue. With neither new permits nor a shortage, it is an invitation to ask again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Grant {
    /// The round of the node's demand.
    pub round: u64,
    /// All permits that were granted in that round.
    pub total: u64,
    /// Whether queues stand in line for the queue's shared limit.
    pub is_in_line: bool,
    /// Why there are no more.
    pub shortage: Option<Shortage>,
}

/// Says that a coordinator has no further permit for a queue at the moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Shortage {
    /// [`Demand::finished`] of the refused demand. If more permits have finished since, another answer follows.
    pub finished: u64,
    /// The limit that is reached. `None` while the coordinator may grant nothing.
    pub limit: Option<HeldBy>,
}

/// A coordinator's answer to LIMIT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LimitAnswer {
    /// TAKE has reserved its amount for a call after this time.
    Reserved(Millis),
    /// TAKE has reserved nothing, because the call would have to wait this long.
    RetryIn(Millis),
    /// CHARGE has taken effect.
    Charged,
    /// The coordinator has no memory for another budget.
    OutOfMemory,
    /// The name's tenant may have no further budget.
    TenantFull,
    /// The answer to GET.
    Use(Box<LimitUse>),
}
