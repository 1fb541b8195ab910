//! Who puts an unacknowledged job back into its queue, and when: the enqueue procedure, the requeue timer with its
//! warning to the other holders, and the commands that move a job between its queue and a worker
//! (docs/protocol/jobs.md). What the other holders say about it is in `arbitration.rs`.

use super::Engine;
use super::effect::Effects;
use super::job::{Job, JobFlags, JobIndex};
use super::life::{Cause, Due, time_to_requeue, warning_at};
use super::persist::Change;
use super::reply::{Refusal, Reply};
use super::request::JobState;
use crate::bus::{Counts, Features, Message, Notice, Totals};
use crate::types::{ArgList, EndReason, JobId, Millis, NodeId, NodeSet, UnixMillis};

impl Engine {
    /// Tells all other holders that this node has the job in its queue: they wait another retry period, and the one
    /// that has it queued too, and loses the comparison, gives it up.
    pub(super) fn tell_that_queued(&mut self, index: JobIndex, counts: Counts, out: &mut Effects) {
        self.tell_that_queued_to(self.jobs[index].holders, index, counts, out);
    }

    /// Tells some nodes so.
    pub(super) fn tell_that_queued_to(
        &mut self,
        nodes: NodeSet,
        index: JobIndex,
        counts: Counts,
        out: &mut Effects,
    ) {
        let job = &self.jobs[index];
        let totals = Some(Totals { nacks: job.nacks, additional_deliveries: job.additional_deliveries });
        self.tell_all(nodes, job.id, Notice::Queued { counts, totals }, out);
    }

    /// Does what a job's time asks for.
    pub(super) fn on_timer(&mut self, index: JobIndex, out: &mut Effects) {
        let job = &self.jobs[index];
        if job.expires_at <= self.now {
            return self.expire(index, out);
        }
        match job.state {
            JobState::WaitReplication => self.go_on_copying(index, out),
            JobState::Active if self.is_purged(job) => self.end_purged(index, out),
            JobState::Active => self.on_active_timer(index, out),
            // It is looked at in vain: only the end of its life matters.
            JobState::Queued => return self.wake_in_time(index),
            JobState::Acked => self.on_acked_timer(index, out),
        }
        // It may be gone now, and its slot is not taken by another within this call. Queueing sees to the wheel itself.
        if self.jobs.get(index).is_some_and(|job| job.state != JobState::Queued) {
            self.wake_in_time(index);
        }
    }

    /// A job's life is over. Everybody finds out alone; only a producer that waits must be told.
    fn expire(&mut self, index: JobIndex, out: &mut Effects) {
        if self.jobs[index].state == JobState::WaitReplication {
            return self.give_up(index, Refusal::GoneBeforeReplicated, out);
        }
        if self.jobs[index].state == JobState::Acked {
            // By the clocks of others, who have not been told yet, it may live on, and they may want copies here.
            self.recently_removed.insert(self.jobs[index].id, self.now);
            return self.drop_record(index);
        }
        if self.is_counted_here(index) {
            let why = if self.bury_expired(index, out) { EndReason::Dead } else { EndReason::Expired };
            self.end(index, why);
        } else {
            self.leave_trace(index, EndReason::Expired);
            self.drop_record(index);
        }
    }

    /// Whether a job that all holders see end, since it expires or is purged, was given up by it, and this node counts it:
    /// the one that wins the comparison does. A job that may be delivered once, and was, has had all that it could get.
    pub(super) fn is_counted_here(&self, index: JobIndex) -> bool {
        let job = &self.jobs[index];
        let done = job.is_at_most_once() && job.flags.contains(JobFlags::DELIVERED);
        !done && (!job.is_shared() || self.acts_for_holders(job, self.live_nodes()))
    }

    fn on_active_timer(&mut self, index: JobIndex, out: &mut Effects) {
        let now = self.now;
        let job = &mut self.jobs[index];
        if job.requeue_at > now {
            if job.flags.contains(JobFlags::WARNS) && warning_at(job) <= now {
                job.flags.remove(JobFlags::WARNS);
                let (id, holders) = (job.id, job.holders);
                self.tell_all(holders, id, Notice::WillQueue, out);
            }
            return;
        }
        let (held, retry) = (job.flags.contains(JobFlags::HELD), job.retry.millis());
        if !job.is_at_most_once() && self.is_paused_in(index) {
            return self.set_due(index, if held { Due::HeldBack(retry) } else { Due::Elsewhere });
        }
        if held && self.follow_successor(index, out) {
            return;
        }
        if self.jobs[index].flags.contains(JobFlags::LEASED) {
            return self.lease_ran_out(index, out);
        }
        if !self.queue(index, if held { Cause::Released } else { Cause::Timer }, out) {
            // It was delivered once, and that was all. It must not be looked at for ever.
            self.set_due(index, Due::Never);
        }
    }

    fn is_paused_in(&self, index: JobIndex) -> bool {
        self.policy(self.jobs[index].queue).pause.input
    }

    /// The nodes that understand HELDBACK.
    pub(super) fn hearers_of_pauses(&self) -> NodeSet {
        self.nodes.those_with(Features::BATCH.and(Features::SKIPS))
    }

    /// Tells some nodes that a job is held back here, and for how long: none of them queues it before. Nodes that do not
    /// know the message wait for a retry period, and ask again.
    pub(super) fn tell_that_held_to(
        &mut self,
        nodes: NodeSet,
        index: JobIndex,
        pause: Millis,
        counts: Counts,
        out: &mut Effects,
    ) {
        let job = &self.jobs[index];
        if !job.is_shared() {
            return;
        }
        let able = nodes.intersection(self.hearers_of_pauses());
        let (id, others) = (job.id, nodes.without(able));
        let totals = Totals { nacks: job.nacks, additional_deliveries: job.additional_deliveries };
        let message = Message::HeldBack { job: id, pause, totals };
        self.send_all(able, &message, out);
        if counts == Counts::NONE {
            self.tell_all(others, id, Notice::Working, out);
        } else {
            self.tell_all(others, id, Notice::Queued { counts, totals: Some(totals) }, out);
        }
    }

    /// ENQUEUE: how many of the jobs were queued.
    pub(super) fn enqueue_jobs(&mut self, ids: ArgList<'_>, cause: Cause, out: &mut Effects) -> Reply {
        self.commit_elsewhere(ids, out);
        self.count_jobs(ids, |engine, index| engine.queue(index, cause, out))
    }

    /// DEQUEUE: how many of the jobs were taken out of their queues.
    pub(super) fn dequeue_jobs(&mut self, ids: ArgList<'_>) -> Reply {
        self.count_jobs(ids, |engine, index| {
            let left = time_to_requeue(&engine.jobs[index], engine.now);
            let taken = engine.take_out_of_queue(index);
            if taken {
                engine.set_due(index, Due::Dequeued(left));
            }
            taken
        })
    }

    /// WORKING: the worker asks for more time.
    pub(super) fn working(&mut self, id: Option<JobId>, lease: Option<Millis>, out: &mut Effects) -> Reply {
        let Some(index) = id.and_then(|id| self.jobs.find(&id)) else {
            return self.why_over(id, Refusal::UnknownJob);
        };
        let job = &self.jobs[index];
        if job.state == JobState::Acked {
            return self.why_over(id, Refusal::Acked);
        }
        match self.policy(job.queue).working_limit {
            None if is_half_over(job, self.nodes.me(), self.now) => return Reply::Refused(Refusal::TooLate),
            Some(limit) if self.now.since(job.ctime.millis()) > limit.millis() => {
                return Reply::Refused(Refusal::OlderThanWorkingLimit);
            }
            _ => {}
        }
        let seconds = lease.unwrap_or(job.retry.millis()).secs_ceil() as i64;
        // No worker can have a prepared job, and the other holders would take WORKING for its commit.
        if job.state != JobState::WaitReplication && !self.stands_apart(index) {
            self.renew_lease(index, lease, out);
        }
        Reply::Int(seconds)
    }

    /// A worker of this node goes on with the job; the other holders wait.
    fn renew_lease(&mut self, index: JobIndex, lease: Option<Millis>, out: &mut Effects) {
        self.take_out_of_queue(index);
        self.set_due(index, Due::Renewed(lease));
        let job = &self.jobs[index];
        let (id, holders) = (job.id, job.holders);
        self.mark_changed(index, Change::Standing);
        self.tell_all(holders, id, Notice::Working, out);
    }

    /// Applies `act` to each job of the list that this node knows, and counts for how many it was true.
    pub(super) fn count_jobs(
        &mut self,
        ids: ArgList<'_>,
        mut act: impl FnMut(&mut Engine, JobIndex) -> bool,
    ) -> Reply {
        let mut count = 0;
        for text in ids.iter() {
            let found = JobId::parse(text).ok().and_then(|id| self.jobs.find(&id));
            count += i64::from(found.is_some_and(|index| act(self, index)));
        }
        Reply::Int(count)
    }
}

/// Whether more than half of a job's life is over.
///
/// The time of creation is by the clock of the node that made the job, which may differ by minutes.
/// Other nodes go by the ID, which tells the whole life in minutes; lives that it cannot tell are measured by the clocks.
fn is_half_over(job: &Job, me: NodeId, now: UnixMillis) -> bool {
    // The lowest bit tells something else. Rather a minute too long than too short for the worker.
    const LONGEST: u16 = u16::MAX - 1;
    let life = match job.id.ttl_minutes() & !1 {
        minutes @ 2..LONGEST if !job.id.is_from(&me) => Millis::from_secs(u64::from(minutes) * 60),
        _ => job.expires_at.since(job.ctime.millis()),
    };
    life.0.saturating_sub(job.expires_at.since(now).0) > life.0 / 2
}
