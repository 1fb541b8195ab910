//! The limits that a queue is under: which budgets its deliveries draw on, and how much of them a coordinator may grant.
//!
//! A *budget* is a name with a `rate`, a `cost-rate` or an `in-flight` limit. With `QCONF SET embed limit llm`, a job of
//! `embed/acme` draws on the budgets `embed/acme`, `llm/acme`, `embed` and `llm`, as far as they have limits. A *call* is a
//! job, or all jobs of a `GETJOB … CHUNK`.

use crate::engine::api::Policy;
use crate::engine::api::policy::values::Rate;
use crate::types::{Amount, HeldBy, Meter, Millis};

/// The limits of one budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    pub(crate) rate: Option<Rate>,
    pub(crate) cost_rate: Option<Rate>,
    pub(crate) in_flight: Option<u32>,
    /// How much earlier than its evenly spaced time a permit may be granted.
    pub(crate) burst: Millis,
    /// Its part of the budgets around it, relative to the others that draw on them.
    pub(crate) weight: u16,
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
            weight: policy.weight,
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

    /// Whether it has a budget that other queues draw on too.
    pub(crate) fn have_rivals(&self) -> bool {
        self.list.len() > 1
    }

    /// Returns the position and the value of the outermost `cost-rate` that other customers draw on too.
    pub(crate) fn shared_cost_rate(&self) -> Option<(usize, Rate)> {
        let mut shared = self.list.iter().enumerate().skip(self.customer + 1).rev();
        shared.find_map(|(at, draw)| Some((at, draw.limits.cost_rate?)))
    }

    pub(crate) fn customer_weight(&self) -> u16 {
        self.list.get(self.customer).map_or(1, |draw| draw.limits.weight)
    }

    /// Returns how many more jobs `in-flight` allows at most, beside so many `leases`.
    pub(crate) fn room(&self, leases: u32) -> u32 {
        let limits =
            self.list.iter().filter(|draw| draw.unit == Unit::Jobs).filter_map(|it| it.limits.in_flight);
        limits.min().map_or(u32::MAX, |limit| limit.saturating_sub(leases))
    }

    /// Whether the only limit is a rate that allows one job at a time. A permit that waits then keeps no other queue back.
    pub(crate) fn are_paced_alone(&self) -> bool {
        !self.have_rivals() && self.own.interval() > self.own.burst && self.own.meters().count() == 1
    }

    /// Describes a limit of the budget at position `draw`, which allows nothing for so much `time`.
    pub(crate) fn held_for(&self, draw: usize, meter: Meter, time: Millis) -> HeldBy {
        let rate = self.list.get(draw).and_then(|draw| draw.limits.rate_of(meter));
        let debt =
            rate.map_or(0, |it| time.0.saturating_mul(it.jobs.into()).div_ceil(u64::from(it.per) * 1000));
        HeldBy { debt, draw: draw as u8, meter }
    }

    pub(crate) fn count_calls(&self) -> bool {
        self.list.iter().any(|draw| draw.unit == Unit::Calls)
    }

    /// Returns for how long after a permit the slowest `rate` allows no other, and the position of its budget.
    pub(crate) fn rest(&self) -> Option<(Millis, usize)> {
        let rest = |draw: &Draw| Millis(draw.limits.interval().0.saturating_sub(draw.limits.burst.0));
        self.list.iter().map(rest).zip(0..).max()
    }

    /// Returns each `rate` and `cost-rate`, with its budget.
    pub(crate) fn rates(&self) -> impl Iterator<Item = (&Draw, Meter, Rate)> {
        self.list.iter().flat_map(|draw| {
            Meter::ALL.into_iter().filter_map(move |meter| Some((draw, meter, draw.limits.rate_of(meter)?)))
        })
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
