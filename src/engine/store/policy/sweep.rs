//! Applies a changed wildcard policy to many queues in a background sweep, a bounded number per step.
//!
//! The change still takes effect at once. Until the sweep ends, policies are read from the map, and a queue is updated
//! before it delivers or drops a job.

use crate::engine::runtime::{Event, QueueId};
use crate::engine::store::Store;
use crate::engine::store::agenda::Agenda;
use crate::engine::store::queue_table::QueueTable;
use crate::types::UnixMillis;

/// With more slots than this in the queue table, a wildcard needs a sweep.
pub(super) const SLOTS_WITHOUT_SWEEP: usize = 2048;
const SLOTS_AT_ONCE: usize = 512;

/// A sweep over the queue table. It wraps around, so that further changes extend it instead of starting it again.
#[derive(Debug)]
pub(crate) struct Sweep {
    /// The common prefix of all changed wildcards.
    prefix: Vec<u8>,
    /// The next slot to visit.
    next: usize,
    /// How many slots the table had at the last change. Later queues were created with their policy.
    slots: usize,
    /// How many slots remain to be visited.
    left: usize,
}

impl QueueTable {
    /// Whether some queues whose names start with `prefix` may have an outdated policy.
    pub(crate) fn is_sweeping(&self, prefix: &[u8]) -> bool {
        let overlaps = |sweep: &Sweep| sweep.prefix.iter().zip(prefix).all(|(a, b)| a == b);
        self.sweep.as_ref().is_some_and(overlaps)
    }

    fn may_be_outdated(&self, id: QueueId) -> bool {
        self.sweep.as_ref().is_some_and(|sweep| self.name(id).starts_with(&sweep.prefix))
    }

    /// Starts a sweep for the queues with `prefix`, or extends the running one by a full round.
    pub(super) fn begin_sweep(&mut self, agenda: &mut Agenda, prefix: &[u8], now: UnixMillis) {
        let slots = self.slots();
        let sweep = self.sweep.get_or_insert(Sweep { prefix: prefix.into(), next: 0, slots, left: 0 });
        sweep.prefix.truncate(sweep.prefix.iter().zip(prefix).take_while(|(a, b)| a == b).count());
        (sweep.slots, sweep.left) = (slots, slots);
        agenda.work_by(now);
    }
}

impl Store {
    /// Updates the queues in the next slots, if a sweep is running.
    pub(crate) fn continue_sweep(&mut self) {
        for _ in 0..SLOTS_AT_ONCE {
            let Some(sweep) = &mut self.queues.sweep else { return };
            if sweep.left == 0 {
                self.queues.sweep = None;
                return;
            }
            let slot = sweep.next;
            (sweep.next, sweep.left) = ((slot + 1) % sweep.slots, sweep.left - 1);
            if let Some((id, _)) = self.queues.slot(slot).filter(|(id, _)| self.queues.may_be_outdated(*id)) {
                self.follow_policy(id);
            }
        }
    }

    /// Runs the sweep until the queues whose names start with `prefix` are up to date.
    pub(crate) fn finish_sweep(&mut self, prefix: &[u8]) {
        let signalled = self.agenda.ready.len();
        while self.queues.is_sweeping(prefix) {
            self.continue_sweep();
        }
        self.agenda.ready[signalled..]
            .iter()
            .for_each(|queue| self.queues.update_prefixes(*queue, &self.jobs));
    }

    /// Updates a queue ahead of the sweep.
    pub(crate) fn update_policy_now(&mut self, id: QueueId) {
        if self.queues.may_be_outdated(id) {
            self.take_policy(id);
        }
    }

    /// Updates a queue's policy from the map, and starts any purge that was deferred to the sweep.
    pub(super) fn take_policy(&mut self, id: QueueId) {
        let before =
            self.queues.follow_policy(id, &self.jobs, self.now).filter(|_| self.queues.sweep.is_some());
        if self.queues.queue(id).is_some_and(|queue| queue.is_indexing_deadlines()) {
            self.queues.indexing_deadlines.insert(id);
            self.agenda.work_by(self.now);
        }
        self.queues.budgets.next_deadline().into_iter().for_each(|at| self.agenda.work_by(at.max(self.now)));
        if before.is_some_and(|before| !before.has_purges_of(&self.queues.policy(id)))
            && self.queues.has_jobs(id)
        {
            // `u64::MAX` is a placeholder. The event's handler supplies the number of the purge scan.
            self.queues.open(id, self.now).begin_purge(u64::MAX, true, &self.jobs);
            self.emit(Event::QueuePurged(id));
        }
    }
}
