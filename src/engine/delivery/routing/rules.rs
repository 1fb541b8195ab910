//! The decisions of routing, as pure functions.

use std::cmp::Reverse;

use crate::bus::MAX_JOBS;
use crate::bus::routing::{Availability, Pull, Supply};
use crate::engine::store::queue::suppliers::{Supplier, WATCH_LIFETIME, Watch};
use crate::engine::timeouts::ROUND_TRIP;
use crate::types::{Ctime, Millis, UnixMillis};

/// How far the jobs of two nodes that both have workers may differ in age, besides a tenth of their wait. Without that margin,
/// nodes that work off one backlog side by side would keep exchanging jobs.
const MAX_LEAD: Millis = Millis(500);
const LEAD_DIVISOR: u64 = 10;
/// The age of a queue changes with each job, so it is reported only this often, and for all queues at once.
const AGE_INTERVAL: Millis = Millis(MAX_LEAD.0 / 2);
/// Where nodes take turns, a node with few jobs has its turn after at most so many local ones.
const MAX_JOBS_PER_TURN: u32 = 8;

/// The state of a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WatchState {
    Fresh,
    /// It is in force, and should be renewed.
    Due,
    /// Some nodes may not report any more.
    Lapsed,
    NotBegun,
}

/// Returns the state of a watch. Renewals before the request `valid_from` do not count.
#[inline]
pub(super) fn watch_state(watch: Watch, valid_from: u64, renew_after: Millis, now: UnixMillis) -> WatchState {
    match watch.renewed_by {
        0 => WatchState::NotBegun,
        request_id if request_id < valid_from || !is_in_force(watch, now) => WatchState::Lapsed,
        _ if now.since(watch.renewed_at) >= renew_after => WatchState::Due,
        _ => WatchState::Fresh,
    }
}

#[inline]
pub(super) fn is_in_force(watch: Watch, now: UnixMillis) -> bool {
    now.since(watch.renewed_at).0 + ROUND_TRIP < WATCH_LIFETIME.0
}

/// Whether workers are taking a queue's jobs, if they have taken the last one at `taken_at`.
pub(super) fn has_taken_lately(taken_at: UnixMillis, now: UnixMillis) -> bool {
    now.since(taken_at) < MAX_LEAD
}

/// When a watcher must learn that the supply has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Urgency {
    Now,
    /// After the head start.
    Soon,
    /// With the next report of ages.
    Later,
    Never,
}

/// Decides when a watcher that was `told` one supply is told another. `is_idle` says that no local worker takes the jobs.
pub(super) fn urgency(told: Supply, supply: Supply, is_idle: bool) -> Urgency {
    let has_aged = |told: Ctime, now: Ctime| told.millis().0.abs_diff(now.millis().0) > AGE_INTERVAL.0;
    match (told.availability, supply.availability) {
        // A worker would wait for a pull in vain.
        (before, after) if after < before => Urgency::Now,
        // Otherwise each job of a group would wait for the head start.
        (Availability::Held, Availability::Ready) if is_idle => Urgency::Now,
        (before, after) if after > before => Urgency::Soon,
        (_, Availability::NoJobs | Availability::Held) => Urgency::Never,
        _ if supply.priority != told.priority || supply.jobs / 2 >= told.jobs => Urgency::Soon,
        _ if has_aged(told.oldest, supply.oldest) || has_aged(told.next_created, supply.next_created) => {
            Urgency::Later
        }
        _ => Urgency::Never,
    }
}

pub(super) fn next_age_report(now: UnixMillis) -> UnixMillis {
    UnixMillis((now.0 + 1).next_multiple_of(AGE_INTERVAL.0))
}

/// The next local job of a queue, as compared with that of a supplier.
#[derive(Clone, Copy, Debug)]
pub(super) struct Head {
    pub(super) priority: i64,
    pub(super) created: Ctime,
    /// Whether the fetch would take a local job of a lower priority than the supplier's.
    pub(super) is_outranked: bool,
    /// Whether the queue delivers the jobs of one priority oldest first, and whether waiting raises a priority.
    pub(super) goes_by_age: bool,
    pub(super) has_aging: bool,
    /// How many jobs are here, how many have left the queue, and how many nodes have more.
    pub(super) jobs: u32,
    pub(super) jobs_out: u64,
    pub(super) suppliers: u32,
}

/// Why a supplier's next job comes before the local ones, the strongest reason first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Precedence {
    Priority,
    /// It does if it was created before this time. Its report may be out of date.
    OlderThan(Ctime),
    /// The order of the queue cannot be compared across nodes, so a node without workers has its turn.
    Turn,
    Later,
}

pub(super) fn precedence(head: Head, supplier: &Supplier, now: UnixMillis) -> Precedence {
    let supply = supplier.supply;
    let created_before = Ctime(head.created.0.saturating_sub(lead_of(supplier, now)));
    let jobs_per_turn = (head.jobs / supply.jobs.max(1)).clamp(1, MAX_JOBS_PER_TURN) * head.suppliers;
    let has_turn = !supply.has_workers
        && supplier.pulled_at_job.is_none_or(|at| at + u64::from(jobs_per_turn) <= head.jobs_out);
    match supply.availability {
        // Otherwise every fetch after an acknowledgement would wait for a pull in vain.
        Availability::NoJobs | Availability::Held => Precedence::Later,
        _ if head.is_outranked && supplier.yields_until <= now => Precedence::Priority,
        _ if supply.priority < head.priority && !head.has_aging => Precedence::Later,
        _ if head.goes_by_age && supply.next_created < created_before => {
            Precedence::OlderThan(created_before)
        }
        _ if (!head.goes_by_age || head.has_aging) && has_turn => Precedence::Turn,
        _ => Precedence::Later,
    }
}

/// Returns the sort key of a supplier. The one with the lowest has the next job.
pub(super) fn rank(supplier: &Supplier, now: UnixMillis) -> impl Ord + use<> {
    let Supply { availability, priority, next_created, .. } = supplier.supply;
    (Reverse((availability, priority)), next_created.0.saturating_add(lead_of(supplier, now)))
}

/// Returns by how much a supplier's next job must be older than another to come first, in the unit of [`Ctime`].
fn lead_of(supplier: &Supplier, now: UnixMillis) -> u64 {
    let lead = MAX_LEAD.0 + now.since(supplier.supply.next_created.millis()).0 / LEAD_DIVISOR;
    if supplier.supply.has_workers { Ctime::at(UnixMillis(lead)).0 } else { 0 }
}

/// Returns how many of a queue's `spare` jobs to send for a pull. Beyond those that workers wait for, a node with workers of its
/// own keeps half.
pub(super) fn answer_size(pull: Pull, spare: u32, has_workers: bool) -> u32 {
    let needed = pull.needed.min(spare);
    needed + pull.extra.min(if has_workers { (spare - needed) / 2 } else { spare - needed })
}

/// Returns how many jobs to send to an RC1 node that has requested `requested`. It gets at most half of the
/// `available` ones, so that one request cannot empty the queue, but at least one.
pub(super) fn rc1_transfer_size(requested: u32, available: usize) -> usize {
    let requested = requested.clamp(1, MAX_JOBS) as usize;
    if available >= 2 * requested { requested } else { (available / 2).max(1) }
}
