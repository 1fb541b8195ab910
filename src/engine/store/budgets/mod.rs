//! The budgets that this node grants from as a coordinator (`queue/limits.rs` defines the terms).
//!
//! A call needs all budgets of its queue at once. A queue that one of them holds back waits in that budget's line (`lines.rs`).
//! `bucket.rs` counts the rates.
//!
//! Invariants: a budget's `used` is the sum over the seats of its queues; a budget that nothing uses has an idle check.

pub(crate) mod bucket;
mod lines;
mod table;

use std::collections::{BTreeMap, BTreeSet};

use foldhash::fast::FixedState;

use super::queue::limits::{Amount, Draw, Draws, Share, Unit};
use crate::engine::runtime::QueueId;
use crate::types::{Meter, Millis, UnixMillis};
use bucket::{Bucket, Flow};
use lines::Line;
pub(crate) use lines::{Seat, Waiting};
use table::Table;

/// How long a budget stays after its last use, at least.
const IDLE_TIME: Millis = Millis(60_000);
/// The accounted size of a budget beside its name, which the table and the idle checks both store.
const BUDGET_BYTES: usize = 2 * size_of::<(Vec<u8>, Budget)>();
const CHECKS_PER_RUN: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Budget {
    /// For `rate` and `cost-rate`.
    buckets: [Bucket; 2],
    /// What counts against `in-flight`.
    used: i64,
    line: Line,
    /// Whether this node has granted from it since it became the coordinator.
    pub(crate) has_granted: bool,
    has_idle_check: bool,
    /// The tenant whose LIMIT has created it.
    tenant: Option<Box<[u8]>>,
}

impl Budget {
    pub(crate) fn bucket(&mut self, meter: Meter) -> &mut Bucket {
        &mut self.buckets[usize::from(meter == Meter::CostRate)]
    }

    fn is_unused(&self) -> bool {
        self.used == 0 && self.line.is_empty()
    }
}

/// Who draws on budgets, and on which terms.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms<'a> {
    /// `QueueId::NONE` for the command LIMIT.
    pub(crate) queue_id: QueueId,
    pub(crate) draws: &'a Draws,
    pub(crate) share: Share,
    pub(crate) now: UnixMillis,
}

impl Terms<'_> {
    fn flow(self, draw: &Draw, meter: Meter) -> Option<Flow> {
        let rate = draw.limits.rate_of(meter)?;
        Some(Flow { rate, burst: draw.limits.burst, share: self.share, now: self.now })
    }

    /// Returns the cost to assume for each of `jobs` jobs that no node has estimated. They empty the smallest bucket, so that no
    /// other grant follows before their cost is known.
    pub(crate) fn cautious_cost(self, jobs: u32) -> u32 {
        let flows = self.draws.list.iter().filter_map(|draw| self.flow(draw, Meter::CostRate));
        flows
            .map(Flow::capacity)
            .min()
            .map_or(1, |cost| cost.div_ceil(jobs.into()).min(u32::MAX.into()) as u32)
    }
}

/// A call that a node wants to make.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    pub(crate) jobs: u32,
    pub(crate) cost_per_job: u32,
}

/// Why a call cannot be granted now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hold {
    /// The position of the budget among the queue's draws, and its limit.
    pub(crate) draw: usize,
    pub(crate) meter: Meter,
    /// When the rate allows the call. `None` if it waits for a lease to end, or only for its turn.
    pub(crate) until: Option<UnixMillis>,
    /// Whether another queue is first in the budget's line, which wakes this one.
    pub(crate) is_behind: bool,
}

/// All budgets, by name. The table is never iterated.
#[derive(Debug)]
pub(crate) struct Budgets {
    table: Table,
    idle_checks: BTreeSet<(UnixMillis, Vec<u8>)>,
    /// The queues that are first in a line whose budget may now allow their call.
    woken: Vec<QueueId>,
    last_ticket: u64,
    bytes: usize,
    /// The part of those bytes that each tenant has caused by LIMIT.
    bytes_by_tenant: BTreeMap<Box<[u8]>, usize>,
}

impl Budgets {
    pub(crate) fn new(hasher: FixedState) -> Budgets {
        let (idle_checks, woken, bytes_by_tenant) = Default::default();
        Budgets { table: Table::new(hasher), idle_checks, woken, last_ticket: 0, bytes: 0, bytes_by_tenant }
    }

    pub(crate) fn clear(&mut self) {
        *self = Budgets::new(self.table.hasher.clone());
    }

    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns how many bytes [`Budgets::open`] adds for these draws.
    pub(crate) fn bytes_to_open(&self, draws: &Draws) -> usize {
        let missing = draws.list.iter().filter(|draw| self.table.get(&draw.name).is_none());
        missing.map(|draw| bytes_of(&draw.name)).sum()
    }

    /// Creates the missing budgets of a tenant's LIMIT, unless its budgets would then take more than `most` bytes.
    pub(crate) fn open_for_tenant(
        &mut self,
        draws: &Draws,
        tenant: &[u8],
        most: usize,
        now: UnixMillis,
    ) -> bool {
        let (before, added) =
            (self.bytes_by_tenant.get(tenant).copied().unwrap_or(0), self.bytes_to_open(draws));
        if added > 0 && before + added <= most {
            self.bytes_by_tenant.insert(tenant.into(), before + added);
            for draw in &draws.list {
                if self.table.get(&draw.name).is_none() {
                    self.open(draw, now).tenant = Some(tenant.into());
                }
            }
        }
        added == 0 || before + added <= most
    }

    /// Returns the budget of a draw, which is created if necessary and follows the draw's limits.
    pub(crate) fn open(&mut self, draw: &Draw, now: UnixMillis) -> &mut Budget {
        let budget = self.table.get_or_insert_with(&draw.name, || {
            self.bytes += bytes_of(&draw.name);
            self.idle_checks.insert((now + IDLE_TIME, draw.name.to_vec()));
            Budget { has_idle_check: true, ..Budget::default() }
        });
        for meter in [Meter::Rate, Meter::CostRate] {
            if let Some(rate) = draw.limits.rate_of(meter) {
                budget.bucket(meter).follow(rate, draw.limits.burst, now);
            }
        }
        budget
    }

    /// Returns how many jobs of a call all budgets allow now. Otherwise puts the queue into the line of the first that does not.
    pub(crate) fn check(
        &mut self,
        terms: Terms<'_>,
        seat: &mut Seat,
        call: Call,
        waiting: Waiting,
    ) -> Result<u32, Hold> {
        let place = self.place_for(terms, seat, waiting);
        let mut jobs = call.jobs;
        // A notice does not concern the rates that other queues draw on. If one of those then refuses, the request stands.
        let matters = |(at, draw): &(usize, &Draw)| {
            waiting != Waiting::Passively || *at == 0 || draw.limits.in_flight.is_some()
        };
        for (at, draw) in terms.draws.list.iter().enumerate().filter(matters) {
            let budget = self.open(draw, terms.now);
            let turn = budget.line.turn_of(place, seat.is_waiting(), terms.now);
            let (meter, until) = match allowed_jobs(budget, draw, terms, Call { jobs, ..call }) {
                Ok(allowed) if waiting == Waiting::InTurn || turn.is_now() => {
                    jobs = allowed;
                    continue;
                }
                Ok(_) => (draw.limits.meters().next().unwrap_or(Meter::Rate), turn.not_before),
                Err(limit) => limit,
            };
            let is_behind = self.wait_in_line(terms, seat, at, place);
            return Err(Hold { draw: at, meter, until, is_behind });
        }
        Ok(jobs)
    }

    /// Counts a call against the rates.
    pub(crate) fn grant(&mut self, terms: Terms<'_>, call: Amount) {
        for (draw, meter, _) in terms.draws.rates() {
            let flow = terms.flow(draw, meter).expect("the draw has this rate");
            let amount = draw.part_of(call, meter).unsigned_abs();
            // A cost is one piece, but the units of a `rate` are granted one after another.
            let saved = if meter == Meter::Rate { amount.saturating_sub(1) } else { 0 };
            let budget = self.open(draw, terms.now);
            budget.has_granted = true;
            budget.bucket(meter).grant(flow, saved, amount - saved);
        }
    }

    /// Returns when the rates allow a call of one job.
    pub(crate) fn ready_at(&mut self, terms: Terms<'_>, call: Amount) -> UnixMillis {
        let ready = terms.draws.rates().filter_map(|(draw, meter, _)| {
            let amount = draw.part_of(call, meter).unsigned_abs();
            Some(self.open(draw, terms.now).bucket(meter).ready_at(terms.flow(draw, meter)?, 0, amount))
        });
        ready.max().unwrap_or_default()
    }

    /// Counts what was used beyond the grants, or with a negative amount what was not used of them.
    pub(crate) fn correct(&mut self, terms: Terms<'_>, amount: Amount) {
        for (draw, meter, _) in terms.draws.rates() {
            let (flow, part) =
                (terms.flow(draw, meter).expect("the draw has this rate"), draw.part_of(amount, meter));
            if part != 0 {
                self.open(draw, terms.now).bucket(meter).correct(flow, part);
            }
            if part < 0 {
                self.wake_first(draw, terms.queue_id);
            }
        }
        self.correct_turns(terms, amount);
    }

    /// Sets how many jobs and calls of a queue count against `in-flight`.
    pub(crate) fn count_in_flight(&mut self, terms: Terms<'_>, seat: &mut Seat, used: Amount) {
        let change = used - std::mem::replace(&mut seat.used, used);
        for draw in terms.draws.list.iter().filter(|draw| draw.limits.in_flight.is_some()) {
            let part = draw.part_of(change, Meter::InFlight);
            if part != 0 {
                self.open(draw, terms.now).used += part;
            }
            if part < 0 {
                self.wake_first(draw, terms.queue_id);
                self.watch_idle(draw, terms.now);
            }
        }
    }

    /// Takes a queue out of its budgets, because it has others now, or another coordinator.
    pub(crate) fn vacate(&mut self, terms: Terms<'_>, seat: &mut Seat) {
        self.count_in_flight(terms, seat, Amount::default());
        self.leave_lines(terms, seat);
        *seat = Seat::default();
    }

    /// Records that another node grants from these budgets.
    pub(crate) fn resign(&mut self, draws: &Draws) {
        for draw in &draws.list {
            self.table.get_mut(&draw.name).into_iter().for_each(|budget| budget.has_granted = false);
        }
    }

    /// Takes the queues that must be reviewed.
    pub(crate) fn take_woken(&mut self) -> Vec<QueueId> {
        std::mem::take(&mut self.woken)
    }

    /// Returns when there is background work: idle checks, or woken queues to take.
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        if self.woken.is_empty() { self.idle_checks.first().map(|(at, _)| *at) } else { Some(UnixMillis(0)) }
    }

    fn watch_idle(&mut self, draw: &Draw, now: UnixMillis) {
        let budget = self.open(draw, now);
        if budget.is_unused() && !std::mem::replace(&mut budget.has_idle_check, true) {
            self.idle_checks.insert((now + IDLE_TIME, draw.name.to_vec()));
        }
    }

    /// Removes some of the budgets that are unused and full.
    pub(crate) fn remove_idle(&mut self, now: UnixMillis) {
        for _ in 0..CHECKS_PER_RUN {
            if self.idle_checks.first().is_none_or(|(at, _)| *at > now) {
                return;
            }
            let (_, name) = self.idle_checks.pop_first().expect("it is due");
            let budget = self.table.get_mut(&name).expect("only its check removes a budget");
            let removable_at = budget.buckets[0].full_at().max(budget.buckets[1].full_at()) + IDLE_TIME;
            budget.has_idle_check = budget.is_unused();
            if budget.is_unused() && removable_at > now {
                self.idle_checks.insert((removable_at, name));
            } else if budget.is_unused() {
                self.remove(&name);
            }
        }
    }

    fn remove(&mut self, name: &[u8]) {
        self.bytes -= bytes_of(name);
        if let Some(tenant) = self.table.remove(name).and_then(|budget| budget.tenant) {
            let left = self.bytes_by_tenant.remove(&tenant).unwrap_or(0) - bytes_of(name);
            self.bytes_by_tenant.extend((left > 0).then_some((tenant, left)));
        }
    }
}

fn bytes_of(name: &[u8]) -> usize {
    BUDGET_BYTES + 2 * name.len()
}

/// Returns how many jobs of a call one budget allows now, or else the limit that allows none, and until when.
fn allowed_jobs(
    budget: &mut Budget,
    draw: &Draw,
    terms: Terms<'_>,
    call: Call,
) -> Result<u32, (Meter, Option<UnixMillis>)> {
    let wanted = if draw.unit == Unit::Jobs { u64::from(call.jobs) } else { 1 };
    let mut units = wanted;
    if let Some(limit) = draw.limits.in_flight {
        let room = i64::from(terms.share.in_flight(limit)) - budget.used;
        units = units.min(u64::try_from(room).ok().filter(|room| *room > 0).ok_or((Meter::InFlight, None))?);
    }
    let reach = |at: UnixMillis, meter| if at <= terms.now { Ok(()) } else { Err((meter, Some(at))) };
    if let Some(flow) = terms.flow(draw, Meter::Rate) {
        // A chunk waits until the bucket has saved up for it. Otherwise it would get each permit as soon as that is due.
        let bucket = budget.bucket(Meter::Rate);
        reach(bucket.ready_at(flow, units.min(flow.savings()) - 1, 1), Meter::Rate)?;
        units = units.min(bucket.available(flow));
    }
    let jobs = if draw.unit == Unit::Jobs { units as u32 } else { call.jobs };
    if let Some(flow) = terms.flow(draw, Meter::CostRate) {
        let cost = u64::from(jobs) * u64::from(call.cost_per_job);
        reach(budget.bucket(Meter::CostRate).ready_at(flow, 0, cost), Meter::CostRate)?;
    }
    Ok(jobs)
}
