//! The parts of the messages about budgets (docs/internals/protocol/routing.md, "Limits").

use crate::types::Millis;

/// A request for the permits of a queue whose limits count calls or costs. It begins like TRYPERMITS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PermitRequest {
    /// The series of requests.
    pub round: u64,
    /// The permits that the sender has received in this round.
    pub received: u64,
    /// Its leases and unused permits.
    pub used: u32,
    /// How many more permits it could use now.
    pub wanted: u32,
    /// Whether the coordinator drops what it cannot grant at once.
    pub is_try: bool,
    /// The jobs, the calls and the cost of its deliveries in this round.
    pub spent: [i64; 3],
    /// Its unused permits.
    pub held: u32,
    /// The calls that its workers are running.
    pub calls: u32,
    /// How many of the wanted permits are for one call.
    pub jobs_per_call: u32,
    /// The mean cost of its next jobs, if it has seen any.
    pub cost_per_job: Option<u32>,
}

/// A coordinator's answer to LIMIT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
}
