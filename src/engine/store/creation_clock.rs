//! The creation times of jobs. They increase within each queue, and a new job is later than the last purge of its queue.
//!
//! One clock serves all queues, and follows a purge that is slightly ahead of this node's time. A time that is far ahead comes
//! from a wrong clock or an earlier release, and moves only the jobs of its own queue: windows and status checks count from
//! a job's creation.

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
    /// The last time of the shared clock.
    last: Ctime,
    /// No queue's own time is later than this.
    horizon: Ctime,
    /// How many jobs were dated by their queue's own time. Adding it keeps them in order.
    dated_ahead: u64,
    /// The queues whose jobs were far ahead when they were loaded, with a time after the latest of them.
    restored: BTreeMap<Box<[u8]>, Ctime>,
}

fn first_after(purged_until: UnixMillis) -> Ctime {
    Ctime::at(purged_until + Millis(1))
}

impl CreationClock {
    #[cold]
    #[inline(never)]
    fn date_in_queue(&mut self, queues: &QueueTable, queue: QueueId) -> Ctime {
        let earliest = self.own_time(queues, queues.name(queue));
        self.date_from(earliest, 1)
    }

    fn date_from(&mut self, earliest: Ctime, count: u64) -> Ctime {
        let ctime = Ctime(earliest.0 + self.dated_ahead);
        if ctime < self.last {
            return self.last;
        }
        self.dated_ahead += count;
        self.horizon = self.horizon.max(Ctime(ctime.0 + count));
        ctime
    }

    /// The earliest time for a new job in any of the queues that a name stands for.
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
        first_after(purged_until.max(policies.told(name).last_purge()))
            .max(restored.copied().unwrap_or_default())
    }

    /// Some queue is purged until this time.
    pub(super) fn date_jobs_after(&mut self, purged_until: UnixMillis, now: UnixMillis) {
        if purged_until <= now + MAX_LEAD {
            self.last = self.last.max(Ctime(first_after(purged_until).0 - 1));
            return;
        }
        if self.horizon < self.last {
            self.dated_ahead = 0;
            self.restored.clear();
        }
        self.horizon = self.horizon.max(Ctime(first_after(purged_until).0 + self.dated_ahead));
    }

    /// The creation time of a job from the append-only file. Later jobs of its queue come after it, even if the wall clock was
    /// set back.
    pub(super) fn restore_ctime(&mut self, queue: &[u8], ctime: Ctime, now: UnixMillis) -> Ctime {
        if ctime.millis() <= now + MAX_LEAD {
            self.last = self.last.max(ctime);
            return ctime;
        }
        // Earlier releases dated jobs at the end of the range after a purge with such a time, which no longer counts.
        let ctime = match ctime.millis() < UnixMillis::LIMIT {
            true => ctime,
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
    /// The creation time of a new job in this queue.
    #[inline(always)]
    pub(crate) fn new_ctime(&mut self, queue: QueueId) -> Ctime {
        let ctime = Ctime::at(self.now).max(Ctime(self.creation.last.0 + 1));
        self.creation.last = ctime;
        if ctime > self.creation.horizon { ctime } else { self.creation.date_in_queue(&self.queues, queue) }
    }

    /// The first of `count` consecutive creation times for jobs that must also outlive the purge of another queue, if the
    /// shared clock is too early for that.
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

    /// The latest creation time that a job can have which exists now in the queues that a name stands for. Jobs that this node
    /// creates there from now on are younger.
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
