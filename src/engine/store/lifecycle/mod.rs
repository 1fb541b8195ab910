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
//! | `follow`, `issue_term`, `assume_ownership` | changes the owner of a job | `ownership.rs` |
//!
//! What the nodes tell each other about a job, and what clients ask, is decided elsewhere, and then comes here.

pub(crate) mod create;
pub(crate) mod deliver;
pub(crate) mod due;
pub(crate) mod end;
mod fan_out_time;
pub(crate) mod losses;
pub(crate) mod ownership;
pub(crate) mod restore;

use super::Store;
use super::job::{Job, JobFlags};
use super::job_table::JobTable;
use super::journal::Change;
use super::phase::Phase;
use super::queue::Queue;
use crate::bus::Counts;
use crate::engine::runtime::{Event, JobIndex, QueueId};
use crate::types::Millis;
use crate::types::extras::{COMMITTED, PREPARED, Pairs, TARGETS};
use due::Due;

impl JobTable {
    /// How many jobs are in a phase.
    pub(crate) fn count_in(&self, phase: Phase) -> u64 {
        self.in_phase[phase as usize]
    }

    /// Whether a job is prepared, or for a topic.
    pub(crate) fn stands_apart(&self, index: JobIndex) -> bool {
        Phase::at_rest(self.extras(&self[index])).is_parked()
    }
}

impl Store {
    /// Puts a job into its queue, unless another node owns it, or it is there already, is acknowledged, or may be delivered only once and
    /// was. True if it was queued. Whether the queue is paused in input is the caller's question.
    pub(crate) fn queue(&mut self, index: JobIndex, cause: Cause) -> bool {
        let job = &self.jobs[index];
        if !may_be_queued(job) {
            return self.report_parked(index);
        }
        let announced = job.flags.contains(JobFlags::ANNOUNCED);
        let (name, counts) = (job.queue, self.count_queueing(index, cause));
        let is_first = !announced && matches!(cause, Cause::Timer | Cause::Released);
        if self.enter_queue(index, if is_first { Cause::First } else { cause }) {
            self.agenda.ready.push(name);
        }
        if announced || cause == Cause::Nack {
            self.was_queued_again(index, cause, counts);
        } else if cause == Cause::Command {
            // The first time everybody expects it, unless somebody wants it earlier.
            self.announce(index, counts);
        }
        true
    }

    /// Counts that a job came back to its queue, and tells the other holders.
    fn was_queued_again(&mut self, index: JobIndex, cause: Cause, counts: Counts) {
        self.clear_progress(index);
        if !matches!(cause, Cause::Moved | Cause::First)
            && let Some(queue) = self.queues.queue_mut(self.jobs[index].queue)
        {
            queue.count_queued_again();
        }
        self.announce(index, counts);
    }

    /// The first queueing is what everybody expects; later ones count.
    #[inline(always)]
    fn count_queueing(&mut self, index: JobIndex, cause: Cause) -> Counts {
        let flags = &mut self.jobs.job_mut(index).flags;
        let announced = flags.contains(JobFlags::ANNOUNCED);
        flags.insert(JobFlags::ANNOUNCED);
        let counts = match cause {
            Cause::Nack => Counts::NACK,
            Cause::Released | Cause::First => return Counts::NONE,
            _ if announced => Counts::DELIVERY,
            _ => return Counts::NONE,
        };
        self.count_attempt(index, counts);
        counts
    }

    /// A worker could not do the job: no node queues it before `pause` is over. False if it is held back already, or could
    /// not be queued anyway.
    pub(crate) fn hold_back(&mut self, index: JobIndex, cause: Cause, pause: Millis) -> bool {
        let job = &self.jobs[index];
        if !may_be_queued(job) || job.phase.is_held() {
            return false;
        }
        let counts = self.count_queueing(index, cause);
        self.clear_progress(index);
        self.journal.mark_changed(index, Change::Standing);
        self.set_due(index, Due::HeldBack(pause));
        self.announce(index, counts);
        true
    }

    /// Puts an active job into its queue. No client and no other node learns of it. True if one may wait for it, or if there
    /// is no room for it.
    ///
    /// Inlined, since every job comes this way.
    #[inline(always)]
    pub(crate) fn enter_queue(&mut self, index: JobIndex, cause: Cause) -> bool {
        let name = self.jobs[index].queue;
        self.set_state(index, Phase::Queued);
        self.set_due(index, Due::Waits);
        let queue = self.queues.open(name, self.now);
        let has_excess = queue.push(&mut self.jobs, index, self.now);
        if has_excess && cause != Cause::First {
            // Only new jobs displace others.
            queue.tolerate_excess();
        }
        if cause == Cause::Moved {
            queue.count_moved_in();
        } else if let Some(traffic) = &mut queue.traffic {
            traffic.demand.job_added(self.now);
        }
        has_excess || queue.line.has_listeners() || !self.membership.is_alone
    }

    /// Takes a job out of its queue, if it is there; its state is then active.
    pub(crate) fn take_out_of_queue(&mut self, index: JobIndex) -> bool {
        let job = &self.jobs[index];
        if job.phase != Phase::Queued {
            return false;
        }
        let name = job.queue;
        self.set_state(index, Phase::Standby);
        let queue = self.queues.queue_mut(name).expect("the queue of a queued job exists");
        queue.remove(&mut self.jobs, index);
        if queue.line.has_listeners() {
            // Its workers may have waited for this job's vote or permit, and must look further.
            self.agenda.ready.push(name);
        }
        if queue.is_empty() {
            self.queues.watch_idle(name, self.now);
        }
        true
    }

    /// Takes purged jobs off the front of a queue, a bounded number, so that the others need not wait for the purge's pass.
    #[cold]
    pub(crate) fn skip_purged(&mut self, name: QueueId) {
        const MOST_AT_ONCE: usize = 64;
        for _ in 0..MOST_AT_ONCE {
            let Some(job) = self.queues.queue(name).and_then(Queue::purged_next) else { return };
            self.take_out_of_queue(job);
            self.emit(Event::PurgedJobSkipped(self.jobs[job].id));
        }
    }

    /// Changes the phase of a job, and notes that for the log.
    #[inline(always)]
    fn set_state(&mut self, index: JobIndex, phase: Phase) {
        if phase == Phase::Ended && self.tenants.exist() {
            self.tenants.lose(&self.jobs, &self.queues, index);
        }
        let change =
            if self.jobs[index].phase == Phase::Replicating { Change::New } else { Change::Standing };
        self.set_phase(index, phase);
        self.journal.mark_changed(index, change);
    }

    /// The one place where the phase of a job changes.
    #[inline(always)]
    pub(super) fn set_phase(&mut self, index: JobIndex, phase: Phase) {
        let mut job = self.jobs.edit(index);
        let (before, name) = (std::mem::replace(&mut job.phase, phase), job.queue);
        self.jobs.in_phase[before as usize] -= 1;
        self.jobs.in_phase[phase as usize] += 1;
        match (before == Phase::Leased, phase == Phase::Leased) {
            (false, true) => self.queues.flight_begins(name),
            (true, false) => self.end_flight(index, name),
            _ => {}
        }
    }

    /// A job that does not go to its queue by itself was to be queued. True if it is a prepared job or one for a topic: the
    /// feature that parked it takes over.
    #[cold]
    #[inline(never)]
    fn report_parked(&mut self, index: JobIndex) -> bool {
        let job = &self.jobs[index];
        let is_taken_over = job.phase.is_parked() && job.is_owned();
        if is_taken_over {
            let targets = self.jobs.extras_at(index).get(TARGETS).filter(|_| job.phase != Phase::Prepared);
            self.agenda.effort.add_jobs(Pairs::new(targets.unwrap_or_default()).count());
            self.emit(Event::ParkedJobDue(job.id));
        }
        is_taken_over
    }

    /// A job is due while its queue is paused for input. It counts as queued again now, and enters the queue after the pause.
    pub(crate) fn suspend(&mut self, index: JobIndex, cause: Cause) {
        let counts = if self.jobs[index].flags.contains(JobFlags::ANNOUNCED) {
            self.count_queueing(index, cause)
        } else {
            Counts::NONE
        };
        self.clear_progress(index);
        self.set_due(index, Due::Suspended);
        self.journal.mark_changed(index, Change::Standing);
        self.announce(index, counts);
    }

    /// No node delivers a job for `pause`, since another job is about to replace it.
    pub(crate) fn begin_hand_off(&mut self, index: JobIndex, pause: Millis) {
        self.take_out_of_queue(index);
        self.set_due(index, Due::HandOff(pause));
        self.journal.mark_changed(index, Change::Standing);
        self.announce(index, Counts::NONE);
    }

    /// Reports something to the layers above.
    pub(crate) fn emit(&mut self, event: Event) {
        self.agenda.events.push_back(event);
    }

    /// A worker has a job of this queue no more. If their number is limited, another one may have one.
    #[inline]
    fn end_flight(&mut self, index: JobIndex, name: QueueId) {
        self.statistics.timing.time_end_of_lease(&mut self.queues, index, name, self.now);
        if self.queues.flight_ends(name) {
            self.agenda.ready.push(name);
        }
    }

    /// A prepared job is committed. The caller says when it is due.
    pub(crate) fn commit(&mut self, index: JobIndex) {
        self.report_resolved(index);
        let mut extras = self.jobs.extras_at(index).clone();
        extras.remove(PREPARED);
        extras.set(COMMITTED, b"");
        self.set_phase(index, Phase::at_rest(&extras));
        let mut job = self.jobs.edit(index);
        job.set_counters(job.nacks(), 0);
        self.jobs.set_extras(index, extras);
        self.journal.mark_changed(index, Change::New);
    }

    /// A prepared job is committed or rolled back: its status check, if there is one, needs no answer any more.
    #[cold]
    fn report_resolved(&mut self, index: JobIndex) {
        let job = &self.jobs[index];
        if let Some(first) = self.jobs.extras(job).number(PREPARED).map(Millis) {
            let queue = self.queues.name(job.queue).into();
            let (created, was_owner) = (job.ctime.millis(), job.is_owned());
            self.emit(Event::PreparedJobResolved { job: job.id, queue, created, first, was_owner });
        }
    }

    /// Jobs may stand in this queue for which somebody waits, or for which there is no room: that is seen to at the end of the step.
    pub(crate) fn signal(&mut self, name: QueueId) {
        let concerns = |queue: &Queue| queue.line.has_listeners() || queue.has_excess();
        let waited_for = self.queues.queue(name).is_some_and(concerns);
        if waited_for || !self.membership.is_alone {
            self.agenda.ready.push(name);
        }
    }
}

/// Whether a job may go (back) to its queue: it is not there, not done, and not one that may be delivered only once and was.
fn may_be_queued(job: &Job) -> bool {
    job.phase.precedes_queueing()
        && job.is_owned()
        && !(job.is_at_most_once() && job.flags.contains(JobFlags::DELIVERED))
}

/// Why a job is queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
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
