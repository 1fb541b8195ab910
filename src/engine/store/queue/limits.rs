//! The limits that a queue is under: which budgets its deliveries draw on, and how much of them a coordinator may grant.
//!
//! A *budget* is a name with a `rate`, a `cost-rate` or an `in-flight` limit. With `QCONF SET embed limit llm`, a job of
//! `embed/acme` draws on the budgets `embed/acme`, `llm/acme`, `embed` and `llm`, as far as they have limits. A *call* is a
//! job, or all jobs of a `GETJOB … CHUNK`.

use std::ops::{Add, Sub};

use crate::engine::api::Policy;
use crate::engine::api::policy::values::{DEFAULT_BURST, Rate};
use crate::types::{Meter, Millis};

/// The limits of one budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    pub(crate) rate: Option<Rate>,
    pub(crate) cost_rate: Option<Rate>,
    pub(crate) in_flight: Option<u32>,
    /// How much earlier than its evenly spaced time a permit may be granted.
    pub(crate) burst: Millis,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits::of(&Policy::DEFAULT)
    }
}

impl Limits {
    pub(crate) fn of(policy: &Policy) -> Limits {
        Limits {
            rate: Some(policy.rate).filter(|rate| rate.jobs > 0),
            cost_rate: Some(policy.cost_rate).filter(|rate| rate.jobs > 0),
            in_flight: Some(policy.in_flight).filter(|jobs| *jobs > 0),
            burst: policy.burst.millis(),
        }
    }

    /// Returns the limits that have a value.
    pub(crate) fn meters(self) -> impl Iterator<Item = Meter> {
        let are_set = [self.rate.is_some(), self.cost_rate.is_some(), self.in_flight.is_some()];
        Meter::ALL.into_iter().zip(are_set).filter_map(|(meter, is_set)| is_set.then_some(meter))
    }

    pub(crate) fn exist(self) -> bool {
        self.meters().next().is_some()
    }

    /// Returns the `rate` or the `cost-rate`.
    pub(crate) fn rate_of(self, meter: Meter) -> Option<Rate> {
        match meter {
            Meter::Rate => self.rate,
            Meter::CostRate => self.cost_rate,
            Meter::InFlight => None,
        }
    }

    /// The time between two permits; zero without a rate.
    pub(crate) fn interval(self) -> Millis {
        Millis(self.rate.map_or(0, |rate| u64::from(rate.per) * 1000 / u64::from(rate.jobs)))
    }
}

/// What the `rate` and the `in-flight` of a budget count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    /// For a queue and its task.
    Jobs,
    /// For a shared limit.
    Calls,
}

/// A budget that a queue draws on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Draw {
    pub(crate) name: Box<[u8]>,
    pub(crate) limits: Limits,
    pub(crate) unit: Unit,
}

impl Draw {
    /// Returns the part of an amount that one of the budget's limits counts.
    pub(crate) fn part_of(&self, amount: Amount, meter: Meter) -> i64 {
        match (meter, self.unit) {
            (Meter::CostRate, _) => amount.cost,
            (_, Unit::Jobs) => amount.jobs,
            (_, Unit::Calls) => amount.calls,
        }
    }
}

/// All budgets that a queue draws on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Draws {
    /// The innermost first. The last one is the *root*: all queues that share any budget have the same root.
    pub(crate) list: Box<[Draw]>,
    /// The position of the budget that stands for the queue's customer. It and the root are listed even without limits.
    pub(crate) customer: usize,
    /// The limits of the queue's own name.
    pub(crate) own: Limits,
}

impl Draws {
    /// The name of the root, which decides the coordinator. `None` if no budget has a limit.
    pub(crate) fn root(&self) -> Option<&[u8]> {
        self.list.last().map(|draw| &*draw.name)
    }

    pub(crate) fn have(&self, meter: Meter) -> bool {
        self.list.iter().any(|draw| draw.limits.meters().any(|known| known == meter))
    }

    /// Whether other queues count against one of its `in-flight` limits.
    pub(crate) fn share_in_flight(&self) -> bool {
        self.list.iter().skip(1).any(|draw| draw.limits.in_flight.is_some())
    }

    pub(crate) fn count_calls(&self) -> bool {
        self.list.iter().any(|draw| draw.unit == Unit::Calls)
    }

    /// Returns for how long after a permit the slowest `rate` allows no other, and the position of its budget.
    pub(crate) fn rest(&self) -> Option<(Millis, usize)> {
        let rest = |draw: &Draw| Millis(draw.limits.interval().0.saturating_sub(draw.limits.burst.0));
        self.list.iter().map(rest).zip(0..).max()
    }

    /// Whether the coordinator must know more than the number of permits.
    pub(crate) fn need_spending(&self) -> bool {
        self.count_calls()
            || self.have(Meter::CostRate)
            || self.list.iter().any(|draw| draw.limits.burst != DEFAULT_BURST)
    }

    /// Returns each `rate` and `cost-rate`, with its budget.
    pub(crate) fn rates(&self) -> impl Iterator<Item = (&Draw, Meter, Rate)> {
        self.list.iter().flat_map(|draw| {
            Meter::ALL.into_iter().filter_map(move |meter| Some((draw, meter, draw.limits.rate_of(meter)?)))
        })
    }
}

/// How many jobs and calls there are, and what they cost. A negative amount is a refund.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Amount {
    pub(crate) jobs: i64,
    pub(crate) calls: i64,
    pub(crate) cost: i64,
}

impl Amount {
    pub(crate) fn call(jobs: u32, cost_per_job: u32) -> Amount {
        Amount { jobs: jobs.into(), calls: 1, cost: i64::from(jobs).saturating_mul(cost_per_job.into()) }
    }

    fn combine(self, other: Amount, by: fn(i64, i64) -> i64) -> Amount {
        Amount {
            jobs: by(self.jobs, other.jobs),
            calls: by(self.calls, other.calls),
            cost: by(self.cost, other.cost),
        }
    }
}

impl Add for Amount {
    type Output = Amount;

    fn add(self, other: Amount) -> Amount {
        self.combine(other, i64::saturating_add)
    }
}

impl Sub for Amount {
    type Output = Amount;

    fn sub(self, other: Amount) -> Amount {
        self.combine(other, i64::saturating_sub)
    }
}

/// The part of all limits that a coordinator may grant. The sides of a network partition together never exceed them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Share {
    here: u32,
    all: u32,
}

impl Share {
    pub(crate) const WHOLE: Share = Share { here: 1, all: 1 };

    /// Returns the share of `here` of `all` nodes.
    pub(crate) fn of(here: u32, all: u32) -> Share {
        if here >= all { Share::WHOLE } else { Share { here, all } }
    }

    /// Returns this share of an `in-flight` limit. The remainder of the division goes to the majority.
    pub(crate) fn in_flight(self, limit: u32) -> u32 {
        let [limit, here, all] = [limit, self.here, self.all].map(u64::from);
        (if 2 * here > all { limit - limit * (all - here) / all } else { limit * here / all }) as u32
    }

    /// Returns how many nanoseconds an amount takes at this share of a rate.
    pub(crate) fn nanos_for(self, rate: Rate, amount: u64) -> u64 {
        let nanos = (u128::from(rate.period_nanos()) * u128::from(self.all)).saturating_mul(amount.into());
        u64::try_from(nanos / (u128::from(rate.jobs) * u128::from(self.here))).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sides_of_a_partition_together_stay_within_the_limits() {
        for all in 1..8 {
            for jobs in 1..50 {
                assert_eq!(Share::of(all, all).in_flight(jobs), jobs);
                for here in 1..all {
                    let (one, other) = (Share::of(here, all), Share::of(all - here, all));
                    let in_flight = one.in_flight(jobs) + other.in_flight(jobs);
                    assert!(in_flight <= jobs, "{jobs} jobs, {here} of {all} nodes");
                    assert!(2 * here <= all || one.in_flight(jobs) > 0, "a majority can go on");
                    let per_sec = |share: Share| 1e9 / share.nanos_for(Rate { jobs, per: 1 }, 1) as f64;
                    assert!(per_sec(one) + per_sec(other) <= f64::from(jobs) * 1.001);
                }
            }
        }
    }
}
