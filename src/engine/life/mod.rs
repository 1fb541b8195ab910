//! The life of a job on this node. Whatever happens to a job goes through one of these verbs; no other file changes its
//! state, its due time or its place in a queue.
//!
//! | verb | what it does | file |
//! | --- | --- | --- |
//! | `create` | makes a job from a draft, has it copied, and tells who waits for it | `create.rs` |
//! | `set_due` | says when something must be done about a job, and why then | `due.rs` |
//! | `queue`, `take_out_of_queue` | lets a job wait for a worker, or no longer | here |
//! | `deliver`, `deliver_to_node` | hands the next jobs of a queue to a worker or to another node | `deliver.rs` |
//! | `acknowledge`, `end` | ends a job, for a reason that is counted | `end.rs` |
//!
//! What the nodes tell each other about a job, and what clients ask, is decided elsewhere, and then comes here.

mod create;
mod deliver;
mod due;
mod end;
mod losses;
mod restore;

use super::Engine;
use super::effect::Effects;
use super::job::{Job, JobFlags, JobIndex, QueueId};
use super::persist::Change;
use super::request::JobState;
use crate::bus::Counts;
use crate::types::Millis;

pub(super) use create::{Draft, Then, record_of};
pub(super) use due::{Due, next_awake, pause_left, time_to_requeue, warning_at};
pub(super) use losses::Losses;

/// Why a job is queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// It was just added, here or elsewhere, and this node is the first to queue it.
    First,
    /// It came from the queue of another node.
    Moved,
    /// Its time has come: the delay is over, or the worker was silent for the retry period.
    Timer,
    /// ENQUEUE.
    Command,
    /// NACK.
    Nack,
    /// It was held back, and the time is over. It was counted when it was given back.
    Released,
}

impl Engine {
    /// Puts a job into its queue, unless it is there already, is acknowledged, or may be delivered only once and
    /// was. True if it was queued. Whether the queue is paused in input is the caller's question.
    pub(super) fn queue(&mut self, index: JobIndex, cause: Cause, out: &mut Effects) -> bool {
        let job = &mut self.jobs[index];
        if !may_be_queued(job) {
            return self.queue_apart(index, cause, out);
        }
        let announced = job.flags.contains(JobFlags::ANNOUNCED);
        let (counts, name) = (count_queueing(job, cause), job.queue);
        if self.enter_queue(index, cause) {
            self.ready.push(name);
        }
        if announced || cause == Cause::Nack {
            self.was_queued_again(index, cause, counts, out);
        } else if cause == Cause::Command && self.jobs[index].is_shared() {
            // The first time everybody expects it, unless somebody wants it earlier.
            self.tell_that_queued(index, counts, out);
        }
        true
    }

    /// Counts that a job came back to its queue, and tells the other holders.
    fn was_queued_again(&mut self, index: JobIndex, cause: Cause, counts: Counts, out: &mut Effects) {
        if cause != Cause::Moved
            && let Some(queue) = self.queues.queue_mut(self.jobs[index].queue)
        {
            queue.count_queued_again();
        }
        if self.jobs[index].is_shared() {
            self.tell_that_queued(index, counts, out);
        }
    }

    /// A worker could not do the job: no node queues it before `pause` is over. False if it is held back already, or could
    /// not be queued anyway.
    pub(super) fn hold_back(
        &mut self,
        index: JobIndex,
        cause: Cause,
        pause: Millis,
        out: &mut Effects,
    ) -> bool {
        let job = &mut self.jobs[index];
        if !may_be_queued(job) || job.flags.contains(JobFlags::HELD) {
            return false;
        }
        let counts = count_queueing(job, cause);
        self.mark_changed(index, Change::Standing);
        self.set_due(index, Due::HeldBack(pause));
        self.tell_that_held_to(self.jobs[index].holders, index, pause, counts, out);
        true
    }

    /// Puts an active job into its queue. No client and no other node learns of it. True if one may wait for it, or if there
    /// is no room for it.
    ///
    /// Inlined, since every job comes this way.
    #[inline(always)]
    pub(super) fn enter_queue(&mut self, index: JobIndex, cause: Cause) -> bool {
        let name = self.jobs[index].queue;
        self.set_state(index, JobState::Queued);
        self.set_due(index, Due::Waits);
        let queue = self.queues.open(name, self.now);
        let has_excess = queue.push(&mut self.jobs, index, self.now);
        if cause == Cause::Moved {
            queue.count_queued_again();
        } else if let Some(traffic) = &mut queue.traffic {
            traffic.demand.job_added(self.now);
        }
        has_excess || !queue.line.is_empty() || !self.nodes.is_alone()
    }

    /// Takes a job out of its queue, if it is there; its state is then active.
    pub(super) fn take_out_of_queue(&mut self, index: JobIndex) -> bool {
        let job = &self.jobs[index];
        if job.state != JobState::Queued {
            return false;
        }
        let name = job.queue;
        self.set_state(index, JobState::Active);
        let queue = self.queues.queue_mut(name).expect("the queue of a queued job exists");
        queue.remove(&mut self.jobs, index);
        if queue.is_empty() {
            self.queues.watch_idle(name, self.now);
        }
        true
    }

    /// The one place where a job's state changes. A lease ends when the job is active no more.
    #[inline]
    fn set_state(&mut self, index: JobIndex, state: JobState) {
        if state == JobState::Acked && self.tenants.exist() {
            self.tenants_lose(index);
        }
        let job = &mut self.jobs[index];
        self.in_state[job.state as usize] -= 1;
        self.in_state[state as usize] += 1;
        let change = if job.state == JobState::WaitReplication { Change::New } else { Change::Standing };
        if job.is_in_flight() && state != JobState::Active {
            job.flags.remove(JobFlags::LEASED);
            if self.queues.flight_ends(job.queue) {
                self.ready.push(job.queue);
            }
        }
        job.state = state;
        self.mark_changed(index, change);
    }

    /// Changes the flags of a job that tell whether a worker has it, DELIVERED and LEASED, and the count with them.
    fn mark(&mut self, index: JobIndex, change: impl FnOnce(&mut JobFlags)) {
        let job = &mut self.jobs[index];
        let before = job.is_in_flight();
        change(&mut job.flags);
        match (before, job.is_in_flight()) {
            (false, true) => self.queues.flight_begins(job.queue),
            (true, false) => {
                let name = job.queue;
                self.end_flight(name);
            }
            _ => {}
        }
    }

    /// A worker has a job of this queue no more. If their number is limited, another one may have one.
    #[inline]
    fn end_flight(&mut self, name: QueueId) {
        if self.queues.flight_ends(name) {
            self.ready.push(name);
        }
    }
}

/// Whether a job may go (back) to its queue: it is not there, not done, and not one that may be delivered only once and was.
fn may_be_queued(job: &Job) -> bool {
    let once_and_gone = job.is_at_most_once() && job.flags.contains(JobFlags::DELIVERED);
    job.state == JobState::Active && !once_and_gone && !job.flags.contains(JobFlags::PARKED)
}

/// The first queueing is what everybody expects; later ones count.
fn count_queueing(job: &mut Job, cause: Cause) -> Counts {
    let announced = job.flags.contains(JobFlags::ANNOUNCED);
    job.flags.insert(JobFlags::ANNOUNCED);
    if cause == Cause::Nack {
        job.nacks = job.nacks.saturating_add(1);
        return Counts::NACK;
    }
    if announced && cause != Cause::Released {
        job.additional_deliveries = job.additional_deliveries.saturating_add(1);
        return Counts::DELIVERY;
    }
    Counts::NONE
}
