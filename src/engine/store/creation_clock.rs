//! Assigns creation times to jobs. The times increase within each queue, and a new job is always later than the last
//! purge of its queue, so that the purge does not remove it.
//!
//! All queues share one monotonic clock, which jumps forward to a purge time that is slightly ahead of this node's
//! time. A time that is far ahead comes from a wrong clock or an earlier release. Such a time affects only the jobs of
//! its own queue, because deduplication windows and status checks count from a job's creation.
//!
//! A `Ctime` counts millionths of a millisecond, so adding 1 gives the next time within the same millisecond.
//! A purge (QPURGE) removes the jobs of a queue that were created up to its time.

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
    /// An upper bound on the times of all queues that run ahead of the shared clock.
    horizon: Ctime,
    /// How many jobs were dated ahead of the shared clock. Adding this count to a queue's own time keeps its jobs in
    /// order.
    dated_ahead: u64,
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
        let earliest = self.own_time(queues, queues.name(queue));
        self.date_from(earliest, 1)
    }

    /// Reserves `count` times from `earliest` on, and returns the first. Returns the time of the shared clock
    /// instead if that is later.
    fn date_from(&mut self, earliest: Ctime, count: u64) -> Ctime {
        let ctime = Ctime(earliest.0 + self.dated_ahead);
        if ctime < self.last {
            return self.last;
        }
        self.dated_ahead += count;
        self.horizon = self.horizon.max(Ctime(ctime.0 + count));
        ctime
    }

    /// Returns the earliest creation time for a new job in the queue `name`, or in any matching queue if `name` ends in
    /// `*`.
    fn own_time(&self, queues: &QueueTable, name: &[u8]) -> Ctime {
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
        if self.horizon < self.last {
            self.dated_ahead = 0;
            self.restored.clear();
        }
        self.horizon = self.horizon.max(Ctime(first_after(purged_until).0 + self.dated_ahead));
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
        self.horizon = self.horizon.max(Ctime(earliest.0 + self.dated_ahead));
        ctime
    }

    /// Whether the jobs of a queue are dated ahead of the shared clock.
    pub(crate) fn is_dated_ahead(&self, queues: &QueueTable, queue: QueueId) -> bool {
        self.horizon > self.last && self.own_time(queues, queues.name(queue)) > self.last
    }
}

impl Store {
    /// Returns the creation time for a new job in `queue`.
    #[inline(always)]
    pub(crate) fn new_ctime(&mut self, queue: QueueId) -> Ctime {
        let ctime = Ctime::at(self.now).max(Ctime(self.creation.last.0 + 1));
        self.creation.last = ctime;
        if ctime > self.creation.horizon { ctime } else { self.creation.date_in_queue(&self.queues, queue) }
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
            self.creation
                .date_from(earliest.max(self.creation.own_time(&self.queues, self.queues.name(queue))), count)
        })
    }

    /// Returns an upper bound on the creation times of the existing jobs in the queues that `name` matches. Jobs that
    /// this node creates there from now on get later times.
    pub(crate) fn close_generation(&mut self, name: &[u8]) -> Ctime {
        self.creation.date_jobs_after(self.now.max(self.creation.last.millis()), self.now);
        let clock = &self.creation;
        if clock.horizon <= clock.last {
            return clock.last;
        }
        let latest = Ctime(self.creation.own_time(&self.queues, name).0 + clock.dated_ahead).max(clock.last);
        self.creation.dated_ahead += 1;
        self.creation.horizon = self.creation.horizon.max(Ctime(latest.0 + 1));
        latest
    }
}
