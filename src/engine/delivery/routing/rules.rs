//! The decisions of routing, as pure functions.

use std::cmp::Reverse;

use crate::bus::MAX_JOBS;
use crate::bus::routing::{Availability, Pull, Supply};
use crate::engine::store::queue::suppliers::{MAX_LEAD, Supplier, WATCH_LIFETIME, Watch};
use crate::engine::timeouts::ROUND_TRIP;
use crate::types::{Ctime, Millis, UnixMillis};

/// [`MAX_LEAD`] grows by this fraction of a job's wait.
const LEAD_DIVISOR: u64 = 10;
/// The age of a queue changes with each job, so it is reported only this often, and for all queues at once. A change by less than
/// this time is reported only if the last report is [`STALE_REPORT`] old.
pub(super) const AGE_INTERVAL: Millis = Millis(MAX_LEAD.0 / 2);
const STALE_REPORT: Millis = Millis(12 * AGE_INTERVAL.0);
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
pub(super) fn urgency(told: Supply, supply: Supply, is_idle: bool, since_ages: Millis) -> Urgency {
    let has_aged = |told: Ctime, now: Ctime| told.millis().0.abs_diff(now.millis().0) > AGE_INTERVAL.0;
    match (told.availability, supply.availability) {
        // A worker would wait for a pull in vain.
        (before, after) if after < before => Urgency::Now,
        // Otherwise each job of a group would wait for the head start.
        (Availability::Held, Availability::Ready) if is_idle => Urgency::Now,
        (before, after) if after > before => Urgency::Soon,
        _ if supply.jobs == 0 => Urgency::Never,
        _ if supply.priority != told.priority || supply.jobs / 2 >= told.jobs => Urgency::Soon,
        _ if supply.takes_turns && !told.takes_turns => Urgency::Soon,
        _ if has_aged(told.oldest, supply.oldest) || has_aged(told.next_created, supply.next_created) => {
            Urgency::Later
        }
        _ if told.oldest != supply.oldest && since_ages >= STALE_REPORT => Urgency::Later,
        _ => Urgency::Never,
    }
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
        Availability::NoJobs | Availability::Held if supply.jobs == 0 => Precedence::Later,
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
    let Supply { availability, priority, next_created, jobs, .. } = supplier.supply;
    // Jobs that only a limit holds are counted. They are worth a pull if they are more urgent, since this node may get the permit.
    (Reverse((jobs > 0, priority, availability)), next_created.0.saturating_add(lead_of(supplier, now)))
}

/// Whether a supplier without workers has jobs that come at about the same time as those of the `best` one.
pub(super) fn is_level_with(other: &Supplier, best: &Supplier, now: UnixMillis) -> bool {
    let (theirs, next) = (other.supply, best.supply);
    (theirs.availability, theirs.priority) == (Availability::Ready, next.priority)
        && !theirs.has_workers
        && theirs.next_created.0 <= next.next_created.0.saturating_add(margin_for(next, now))
}

/// Returns by how much a supplier's next job must be older than another to come first.
fn lead_of(supplier: &Supplier, now: UnixMillis) -> u64 {
    if supplier.supply.has_workers { margin_for(supplier.supply, now) } else { 0 }
}

/// Returns by how much an age must differ from that of a supply's next job to differ clearly, in the unit of [`Ctime`].
fn margin_for(supply: Supply, now: UnixMillis) -> u64 {
    Ctime::at(UnixMillis(MAX_LEAD.0 + now.since(supply.next_created.millis()).0 / LEAD_DIVISOR)).0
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

#[cfg(test)]
mod tests {
    use super::*;

    fn ready(jobs: u32, created: u64) -> Supply {
        let created = Ctime::at(UnixMillis(created));
        Supply {
            availability: Availability::Ready,
            jobs,
            oldest: created,
            next_created: created,
            ..Supply::default()
        }
    }

    #[test]
    fn a_watcher_is_told_at_once_only_what_would_make_a_worker_wait() {
        let (none, held) =
            (Supply::default(), Supply { availability: Availability::Held, ..Supply::default() });
        let told = ready(4, 1000);
        // What was told, the supply, and the urgency beside local workers and after a recent report of ages.
        let table = [
            (told, none, Urgency::Now),
            (told, held, Urgency::Now),
            (none, told, Urgency::Soon),
            (held, told, Urgency::Soon),
            (held, held, Urgency::Never),
            (told, Supply { priority: 1, ..told }, Urgency::Soon),
            (told, Supply { takes_turns: true, ..told }, Urgency::Soon),
            (told, ready(8, 1000), Urgency::Soon),
            (told, ready(7, 1000), Urgency::Never),
            (told, ready(4, 1251), Urgency::Later),
            (told, ready(4, 1250), Urgency::Never),
        ];
        for (told, supply, expected) in table {
            assert_eq!(urgency(told, supply, false, Millis(0)), expected, "{told:?} {supply:?}");
        }
        assert_eq!(urgency(held, told, true, Millis(0)), Urgency::Now);
        assert_eq!(urgency(told, ready(4, 1001), false, STALE_REPORT), Urgency::Later);
    }

    #[test]
    fn a_node_with_workers_keeps_half_of_the_jobs_that_nobody_waits_for() {
        let pull = Pull { needed: 2, extra: 100, ..Pull::default() };
        for (spare, with_workers, without) in [(0, 0, 0), (1, 1, 1), (3, 2, 3), (12, 7, 12), (500, 102, 102)]
        {
            assert_eq!(
                (answer_size(pull, spare, true), answer_size(pull, spare, false)),
                (with_workers, without)
            );
        }
    }

    #[test]
    fn an_rc1_node_gets_at_most_half_of_the_jobs_but_at_least_one() {
        for (requested, available, expected) in
            [(0, 1, 1), (10, 1, 1), (10, 19, 9), (10, 20, 10), (999, 9999, 100)]
        {
            assert_eq!(rc1_transfer_size(requested, available), expected);
        }
    }
}
