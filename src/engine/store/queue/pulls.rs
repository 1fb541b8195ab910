//! Decides when a node whose workers never wait pulls jobs from nodes that have no workers
//! (`delivery/routing/pulling.rs`).
//!
//! A node normally asks for jobs only when a worker waits. Say that all workers are connected to node A, where they
//! always find a job, and that a producer adds some jobs at node B. Those would starve. So A *pulls*: it asks for jobs
//! although no worker waits.
//!
//! The first pull is due when workers have been busy for [`PERIOD`]. While pulls bring no job, the time between them
//! grows to four seconds. A worker that waits stops the timer.

use crate::bus::MAX_JOBS;
use crate::types::{ExpBackoff, Millis, UnixMillis};

/// How long workers must be busy before the first pull. A node on which no job was taken for this long counts as having
/// no workers.
pub(crate) const PERIOD: Millis = Millis(500);
const BACKOFF: ExpBackoff = ExpBackoff::new(PERIOD, Millis(4000));

/// The pulls of one queue.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pulls {
    /// When the next pull is due. `None` until workers turn out to be busy: one leaves jobs in the queue, or takes its
    /// last job twice without waiting in between, or passes over the empty queue for another.
    next_at: Option<UnixMillis>,
    /// How many pulls were made since a job last arrived.
    unanswered: u8,
    /// How many jobs workers have taken since the last pull, and when they took the last.
    taken: u32,
    taken_at: UnixMillis,
    /// Whether the latest job that was taken left the queue empty, and no worker has waited since.
    was_last: bool,
}

impl Pulls {
    /// Records that a worker has taken a job. `is_last` says that the queue is now empty. Returns true if it is time
    /// to pull.
    #[inline]
    pub(crate) fn job_taken(&mut self, is_last: bool, now: UnixMillis) -> bool {
        (self.taken, self.taken_at) = (self.taken.saturating_add(1), now);
        let was_last = std::mem::replace(&mut self.was_last, is_last);
        if is_last {
            // After the last job, a worker normally waits, and no pull is needed. Two last jobs without a wait show a
            // worker that stays busy, as when each job adds the next one.
            return was_last && self.is_due(now);
        }
        // A pull brings a limited number of jobs, so fast workers pull early.
        self.is_due(now) || (self.unanswered == 0 && self.taken >= 2 * MAX_JOBS)
    }

    /// Stops the timer, because a worker has waited for a job, and so has reported its demand. An empty queue does not
    /// prove that: a job may add the next one before its worker returns.
    pub(crate) fn worker_has_waited(&mut self) {
        (self.next_at, self.was_last) = (None, false);
    }

    /// Returns whether it is time to pull, starting the timer if necessary. Call this while a worker of this queue is
    /// busy.
    #[inline]
    pub(crate) fn is_due(&mut self, now: UnixMillis) -> bool {
        *self.next_at.get_or_insert(now + PERIOD) <= now
    }

    /// Makes the next pull due now, if workers are busy.
    pub(crate) fn expedite(&mut self, now: UnixMillis) {
        self.next_at = self.next_at.map(|at| at.min(now));
    }

    /// Whether a pull is due, and no job was taken for [`PERIOD`]. To other nodes, a node with such slow workers seems
    /// to have none, so they could pull its jobs away before the next fetch.
    pub(crate) fn is_due_for_slow_workers(&self, now: UnixMillis) -> bool {
        self.next_at.is_some_and(|at| at <= now) && !self.has_workers(now)
    }

    /// Records a pull. Returns how many jobs were taken since the previous one.
    pub(crate) fn begin(&mut self, now: UnixMillis) -> u32 {
        self.next_at = Some(now + BACKOFF.delay(self.unanswered));
        self.unanswered = self.unanswered.saturating_add(1);
        std::mem::take(&mut self.taken)
    }

    /// Resets the backoff, because a job has arrived from another node.
    pub(crate) fn on_job_imported(&mut self) {
        self.unanswered = 0;
    }

    /// Whether a job has arrived since the last pull, and a worker has taken one.
    pub(crate) fn was_useful(&self) -> bool {
        self.unanswered == 0 && self.taken > 0
    }

    /// Whether a worker of this node has taken a job lately.
    pub(crate) fn has_workers(&self, now: UnixMillis) -> bool {
        now.since(self.taken_at) < PERIOD
    }
}
