//! Assigns creation times to jobs.
//!
//! # The problem
//!
//! A purge (QPURGE) is stored as a time, and removes the jobs of its queue that were created up to that time. The time
//! comes from the clock of the node that ran the command, which may be ahead of this node's. If this node dated new
//! jobs by its own clock, the purge would remove jobs that were added after it. So a new job must be dated after the
//! last purge of its queue, and after the queue's earlier jobs.
//!
//! One clock that jumps past every purge would do that. But deduplication windows and status checks count from a job's
//! creation, so one purge with a wrong time would distort them in all queues.
//!
//! # The solution
//!
//! All queues share one monotonic clock, which jumps forward by at most [`MAX_LEAD`]. A queue that needs later times
//! *runs ahead*: only its own jobs get them, until the shared clock has caught up.
//!
//! A `Ctime` counts millionths of a millisecond, so adding 1 gives the next time within the same millisecond. Say that
//! this node's time is 1000 ms, and that jobs are added to the queues `a`, `a` and `b`:
//!
//! | Last purge of `a` | First job of `a` | Second job of `a` | Job of `b` | Why |
//! | --- | --- | --- | --- | --- |
//! | none | 1000.000000 | 1000.000001 | 1000.000002 | the shared clock counts |
//! | up to 1050 ms | 1051.000000 | 1051.000001 | 1051.000002 | the shared clock has jumped |
//! | up to 5000 ms | 5001.000000 | 5001.000001 | 1000.000002 | only `a` runs ahead |
//!
//! A queue also runs ahead if the AOF has jobs for it that are dated in the future, as after the wall clock was set
//! back.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::Store;
use super::queue_table::QueueTable;
use crate::engine::runtime::QueueId;
use crate::types::{Ctime, Millis, UnixMillis};

/// How far the shared clock may run ahead of this node's time.
const MAX_LEAD: Millis = Millis(100);

#[derive(Debug, Default)]
pub(crate) struct CreationClock {
    /// The latest time of the shared clock.
    last: Ctime,
    /// An upper bound on the times of all queues that run ahead. Once the shared clock has passed it, a new job needs
    /// no look at its queue, which is the usual case.
    ahead_until: Ctime,
    /// How many times were given out ahead of the shared clock, in all queues together. A job of a queue that runs
    /// ahead gets the queue's earliest time plus this count, which keeps the jobs in order without a counter per queue.
    times_given_ahead: u64,
    /// The queues whose jobs were dated far ahead when they were loaded, each with a time just after its latest job.
    restored: BTreeMap<Box<[u8]>, Ctime>,
}

/// Returns the earliest creation time that a purge up to `purged_until` does not cover.
fn first_after(purged_until: UnixMillis) -> Ctime {
    Ctime::at(purged_until + Millis(1))
}

impl CreationClock {
    /// Returns the time for a new job, while some queues may run ahead of the shared clock.
    #[cold]
    #[inline(never)]
    fn date_in_queue(&mut self, queues: &QueueTable, queue: QueueId) -> Ctime {
        let earliest = self.earliest_time_in(queues, queues.name(queue));
        self.date_from(earliest, 1)
    }

    /// Reserves `count` consecutive times that are not before `earliest`, and returns the first. If the shared clock is
    /// later than those, reserves nothing and returns its time.
    fn date_from(&mut self, earliest: Ctime, count: u64) -> Ctime {
        let ctime = Ctime(earliest.0 + self.times_given_ahead);
        if ctime < self.last {
            return self.last;
        }
        self.times_given_ahead += count;
        self.ahead_until = self.ahead_until.max(Ctime(ctime.0 + count));
        ctime
    }

    /// Returns the earliest time that a new job in the queue `name` may have: after the queue's last purge, and after
    /// its restored jobs. If `name` ends in `*`, returns the latest such time of all matching queues.
    fn earliest_time_in(&self, queues: &QueueTable, name: &[u8]) -> Ctime {
        let (restored, policies) = (&self.restored, &queues.policies);
        let (purged_until, restored) = match name.strip_suffix(b"*") {
            Some(prefix) => {
                let from = restored.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
                let latest = from.take_while(|(name, _)| name.starts_with(prefix)).map(|(_, at)| at).max();
                (policies.last_purge_within(prefix), latest)
            }
            None => (UnixMillis(0), restored.get(name)),
        };
        first_after(purged_until.max(policies.policy_of(name).last_purge()))
            .max(restored.copied().unwrap_or_default())
    }

    /// Ensures that new jobs are dated after a purge that removes jobs created up to `purged_until`.
    pub(super) fn date_jobs_after(&mut self, purged_until: UnixMillis, now: UnixMillis) {
        if purged_until <= now + MAX_LEAD {
            self.last = self.last.max(Ctime(first_after(purged_until).0 - 1));
            return;
        }
        // The shared clock has overtaken all queues that ran ahead, so their state can be dropped.
        if self.ahead_until < self.last {
            self.times_given_ahead = 0;
            self.restored.clear();
        }
        self.ahead_until = self.ahead_until.max(Ctime(first_after(purged_until).0 + self.times_given_ahead));
    }

    /// Returns the creation time to use for a job loaded from the AOF. Also ensures that new jobs of its queue are
    /// dated after it, even if the wall clock was set back.
    pub(super) fn restore_ctime(&mut self, queue: &[u8], ctime: Ctime, now: UnixMillis) -> Ctime {
        if ctime.millis() <= now + MAX_LEAD {
            self.last = self.last.max(ctime);
            return ctime;
        }
        // Earlier releases dated jobs at the end of the time range after a purge with such a time. That purge is now
        // ignored, so the job is dated now.
        let ctime = match ctime.millis() < UnixMillis::LIMIT {
            true => ctime,
            // Keeps the job's sequence number within its millisecond.
            false => Ctime(Ctime::at(now).0 + ctime.0 % 1_000_000),
        };
        let earliest = self.restored.entry(queue.into()).or_default();
        *earliest = Ctime(ctime.0 + 1).max(*earliest);
        self.ahead_until = self.ahead_until.max(Ctime(earliest.0 + self.times_given_ahead));
        ctime
    }

    /// Whether the jobs of a queue are dated ahead of the shared clock.
    pub(crate) fn is_dated_ahead(&self, queues: &QueueTable, queue: QueueId) -> bool {
        self.ahead_until > self.last && self.earliest_time_in(queues, queues.name(queue)) > self.last
    }
}

impl Store {
    /// Returns the creation time for a new job in `queue`.
    #[inline(always)]
    pub(crate) fn new_ctime(&mut self, queue: QueueId) -> Ctime {
        let ctime = Ctime::at(self.now).max(Ctime(self.creation.last.0 + 1));
        self.creation.last = ctime;
        if ctime > self.creation.ahead_until {
            ctime
        } else {
            self.creation.date_in_queue(&self.queues, queue)
        }
    }

    /// Reserves `count` consecutive creation times for jobs in `queue` that must also survive another queue's purge up
    /// to `until`, and returns the first. Returns `None` if the shared clock is already late enough.
    pub(crate) fn ctime_after_purge(
        &mut self,
        queue: QueueId,
        until: UnixMillis,
        count: u64,
    ) -> Option<Ctime> {
        let earliest = first_after(until);
        (earliest > Ctime::at(self.now).max(Ctime(self.creation.last.0 + 1))).then(|| {
            self.creation.date_from(
                earliest.max(self.creation.earliest_time_in(&self.queues, self.queues.name(queue))),
                count,
            )
        })
    }

    /// Separates the existing jobs of the queues that `name` matches from their future ones. Returns a time that no
    /// existing job exceeds, while the jobs that this node creates there from now on get later times.
    ///
    /// MOVE, for example, takes only the jobs up to this time, so that it ends although producers keep adding jobs.
    pub(crate) fn close_generation(&mut self, name: &[u8]) -> Ctime {
        self.creation.date_jobs_after(self.now.max(self.creation.last.millis()), self.now);
        let clock = &self.creation;
        if clock.ahead_until <= clock.last {
            return clock.last;
        }
        let latest = Ctime(self.creation.earliest_time_in(&self.queues, name).0 + clock.times_given_ahead)
            .max(clock.last);
        self.creation.times_given_ahead += 1;
        self.creation.ahead_until = self.creation.ahead_until.max(Ctime(latest.0 + 1));
        latest
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::api::EngineSettings;
    use crate::engine::store::membership::Membership;
    use crate::types::{HybridClock, NodeId, PolicyRow, Stamp};

    const NOW: UnixMillis = UnixMillis(1000);

    /// Returns a store in which the queue `a` is purged up to this millisecond.
    fn store_with_purge(until: Option<u64>) -> Store {
        let me = NodeId::from_bytes([1; 20]);
        let membership = Membership { me, is_alone: true, is_leaving: false };
        let mut store = Store::new(membership, &EngineSettings::default(), 1, NOW);
        let purge = until.map(|until| PolicyRow {
            queue: (*b"a").into(),
            field: (*b"purged-until").into(),
            value: Some(until.to_string().into_bytes().into()),
            stamp: Some(Stamp { clock: HybridClock(1), node: me }),
        });
        store.load_policies(purge.as_slice());
        store
    }

    /// Dates a new job. Returns its millisecond, and its number within that.
    fn date(store: &mut Store, queue: &str) -> (u64, u64) {
        let queue = store.queues.intern(queue.as_bytes());
        let Ctime(time) = store.new_ctime(queue);
        (time / 1_000_000, time % 1_000_000)
    }

    #[test]
    fn a_near_purge_moves_the_shared_clock_and_a_far_one_only_its_queue() {
        for (until, expected) in [
            (None, [(1000, 0), (1000, 1), (1000, 2)]),
            (Some(1050), [(1051, 0), (1051, 1), (1051, 2)]),
            (Some(1100), [(1101, 0), (1101, 1), (1101, 2)]),
            (Some(1101), [(1102, 0), (1102, 1), (1000, 2)]),
            (Some(5000), [(5001, 0), (5001, 1), (1000, 2)]),
        ] {
            let mut store = store_with_purge(until);
            assert_eq!(["a", "a", "b"].map(|queue| date(&mut store, queue)), expected, "{until:?}");
        }
    }

    #[test]
    fn a_queue_returns_to_the_shared_clock_when_that_has_caught_up() {
        let mut store = store_with_purge(Some(5000));
        assert_eq!(date(&mut store, "a"), (5001, 0));
        store.now = UnixMillis(5002);
        assert_eq!(["a", "b"].map(|queue| date(&mut store, queue)), [(5002, 0), (5002, 1)]);
    }

    #[test]
    fn a_restored_job_from_the_future_precedes_the_new_jobs_of_its_queue() {
        let (mut store, future) = (store_with_purge(None), Ctime::at(UnixMillis(5000)));
        assert_eq!(store.creation.restore_ctime(b"a", future, NOW), future);
        assert_eq!(["a", "b"].map(|queue| date(&mut store, queue)), [(5000, 1), (1000, 1)]);
    }

    #[test]
    fn closing_a_generation_separates_existing_jobs_from_new_ones() {
        for until in [None, Some(1050), Some(5000)] {
            let mut store = store_with_purge(until);
            let queue = store.queues.intern(b"a");
            let (before, boundary) = (store.new_ctime(queue), store.close_generation(b"a"));
            assert!(before <= boundary, "{until:?}");
            assert!(boundary < store.new_ctime(queue), "{until:?}");
        }
    }
}
