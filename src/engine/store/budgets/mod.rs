//! The budgets that this node grants from as a coordinator (`queue/limits.rs` defines the terms).
//!
//! A call needs all budgets of its queue at once. Read the files in this order:
//!
//! 1. `bucket.rs` counts one rate.
//! 2. `turns.rs` gives each queue a place, by priority and by what its customer has received.
//! 3. `lines.rs` keeps the queues that a budget holds back, and invites those whose workers are busy. `pause.rs` spaces that out.
//! 4. `admission.rs` decides whether a call may go now, and `idle_slot.rs` for how long a single slot waits.
//! 5. `debts.rs` charges it, and `takes.rs` does so for the command LIMIT.
//!
//! Invariants: a budget's `used` is the sum over the seats of its queues; a budget that nothing uses has an idle check.

mod admission;
pub(crate) mod bucket;
mod debts;
mod idle_slot;
mod lines;
mod pause;
mod table;
mod takes;
mod turns;
pub(crate) mod usage;

use std::collections::{BTreeMap, BTreeSet};

use foldhash::fast::FixedState;

use super::queue::limits::{Draw, Draws, Share};
use crate::engine::api::policy::values::Rate;
use crate::engine::runtime::QueueId;
use crate::types::{Amount, LimitUse, Meter, Millis, UnixMillis};
pub(crate) use admission::{Call, Hold};
use bucket::{Bucket, Flow, Pace};
use lines::{Kind, Line};
pub(crate) use lines::{Seat, Stance};
use table::Table;
use turns::Clocks;
use usage::Usage;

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
    /// By kind. An empty line is dropped.
    lines: [Option<Box<Line>>; 2],
    clocks: Clocks,
    /// In a customer: until when it pays for a very costly call, and under which rate (`debts.rs`).
    debtor: (Pace, Rate),
    usage: Usage,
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
        self.used == 0 && self.lines.iter().all(Option::is_none)
    }

    fn line(&mut self, kind: Kind) -> Option<&mut Line> {
        self.lines[kind as usize].as_deref_mut()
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

impl<'a> Terms<'a> {
    fn flow(self, draw: &Draw, meter: Meter) -> Option<Flow> {
        let rate = draw.limits.rate_of(meter)?;
        Some(Flow { rate, burst: draw.limits.burst, share: self.share, now: self.now })
    }

    /// Returns each `rate` and `cost-rate`, with its budget and the position of that.
    fn flows(self) -> impl Iterator<Item = (usize, &'a Draw, Meter, Flow)> {
        self.draws.list.iter().enumerate().flat_map(move |(at, draw)| {
            Meter::ALL.into_iter().filter_map(move |meter| Some((at, draw, meter, self.flow(draw, meter)?)))
        })
    }

    /// Returns for how long a call uses up one rate of a budget.
    fn time_under(self, draw: &Draw, meter: Meter, call: Amount) -> Millis {
        self.flow(draw, meter)
            .map_or(Millis(0), |flow| flow.time_of(draw.part_of(call, meter).unsigned_abs()))
    }

    /// Returns for how many nanoseconds a call uses up the slower rate of a budget.
    fn nanos_of(self, draw: &Draw, call: Amount) -> u64 {
        let nanos =
            |meter| Some(self.flow(draw, meter)?.shared_nanos(draw.part_of(call, meter).unsigned_abs()));
        Meter::ALL.into_iter().filter_map(nanos).max().unwrap_or(0)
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

/// All budgets, by name. The table is never iterated.
#[derive(Debug)]
pub(crate) struct Budgets {
    table: Table,
    idle_checks: BTreeSet<(UnixMillis, Vec<u8>)>,
    /// The queues that are first in a line whose budget may now allow their call.
    woken: Vec<QueueId>,
    last_number: u64,
    bytes: usize,
    /// The part of those bytes that each tenant has caused by LIMIT.
    bytes_by_tenant: BTreeMap<Box<[u8]>, usize>,
}

impl Budgets {
    pub(crate) fn new(hasher: FixedState) -> Budgets {
        let (idle_checks, woken, bytes_by_tenant) = Default::default();
        Budgets { table: Table::new(hasher), idle_checks, woken, last_number: 0, bytes: 0, bytes_by_tenant }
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

    /// Returns the levels and the recent use of the budget of a draw.
    pub(crate) fn usage(&self, terms: Terms<'_>, draw: &Draw) -> LimitUse {
        let (unused, budget) = (Budget::default(), self.table.get(&draw.name));
        let Budget { buckets, usage, debtor, .. } = budget.unwrap_or(&unused);
        let level =
            |meter: Meter| terms.flow(draw, meter).map_or(0, |flow| buckets[meter as usize].level(flow));
        let mut levels = [Meter::Rate, Meter::CostRate].map(level);
        // A customer may also owe the `cost-rate` that it shares.
        let shared = terms.draws.shared_cost_rate().filter(|(_, rate)| *rate == debtor.1);
        if let Some((at, _)) = shared.filter(|_| debtor.0.pace() > terms.now) {
            let owed = terms.draws.held_for(at, Meter::CostRate, debtor.0.pace().since(terms.now));
            levels[1] = levels[1].min(owed.level());
        }
        LimitUse { levels, recent: usage.recent(terms.now), ..LimitUse::default() }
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
            let used_until = budget.debtor.0.pace().max(budget.usage.until());
            let removable_at =
                budget.buckets.iter().map(Bucket::full_at).fold(used_until, Ord::max) + IDLE_TIME;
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
