//! What the holders of a job say to each other about queueing it: WILLQUEUE, QUEUED, WORKING and ENQUEUE, so that
//! it is in one queue or with one worker at a time (docs/protocol/jobs.md, "Who queues a job").
//!
//! There is no agreement on it, only good manners: half a second before a holder queues a job it says so; the one that
//! has the job in its queue, or whose worker has it, answers, and all others wait another retry period. If two have
//! queued it, the comparison decides. A fault can break each of these; then the job is delivered once more.

use std::cmp::Ordering;

use super::Engine;
use super::effect::Effects;
use super::job::{JobFlags, JobIndex};
use super::life::{Cause, Due, pause_left};
use super::persist::Change;
use super::request::{JobState, PauseState};
use crate::bus::{Counts, Notice, Totals, compare_for_job};
use crate::types::{JobId, Millis, NodeIndex, NodeSet, Span32};

impl Engine {
    /// WILLQUEUE: another holder is about to queue the job.
    pub(super) fn will_queue(&mut self, sender: NodeIndex, id: JobId, out: &mut Effects) {
        let Some(index) = self.jobs.find(&id) else { return self.answer_for_the_gone(sender, id, out) };
        self.note_holder(index, sender);
        let (now, job) = (self.now, &self.jobs[index]);
        match job.state {
            JobState::WaitReplication => {}
            JobState::Acked => self.tell_of_ack(sender, index, out),
            JobState::Queued => {
                // To all: the other holders are about to ask too.
                self.tell_that_queued(index, Counts::NONE, out);
            }
            JobState::Active => {
                // The lease of a worker of this node lasts.
                if job.is_leased(now) {
                    self.tell(sender, id, Notice::Working, out);
                } else if let Some(pause) = pause_left(job, now) {
                    self.tell_that_held_to(NodeSet::only(sender), index, pause, Counts::NONE, out);
                } else if job.flags.contains(JobFlags::HELD) && !self.hearers_of_pauses().contains(sender) {
                    // This node queues the job in a moment, which the sender cannot know.
                    self.tell(sender, id, Notice::Working, out);
                }
            }
        }
    }

    /// QUEUED: another holder has put the job into its queue.
    pub(super) fn queued_message(
        &mut self,
        sender: NodeIndex,
        id: JobId,
        counts: Counts,
        totals: Option<Totals>,
        out: &mut Effects,
    ) {
        let Some(index) = self.jobs.find(&id) else { return self.disown(sender, id, out) };
        let job = &self.jobs[index];
        // One node has an at-most-once job. This one was it, and has handed it on since.
        if job.is_at_most_once() && job.state != JobState::Acked && !job.holders.contains(sender) {
            return;
        }
        self.note_holder(index, sender);
        match self.jobs[index].state {
            JobState::Acked => return self.tell_of_ack(sender, index, out),
            // It only says that it has queued the job some time ago, and did not hear that a worker here has it.
            JobState::Active if counts == Counts::NONE && self.jobs[index].is_leased(self.now) => {
                self.count(index, counts, totals);
                return self.tell(sender, id, Notice::Working, out);
            }
            JobState::WaitReplication | JobState::Active => {}
            JobState::Queued if self.keeps_against(sender, id) => {
                // Both have queued it. The other one may not have heard of this node's queueing.
                self.count(index, counts, totals);
                return self.tell_that_queued_to(NodeSet::only(sender), index, Counts::NONE, out);
            }
            JobState::Queued => {
                self.take_out_of_queue(index);
            }
        }
        let job = &self.jobs[index];
        if job.state == JobState::Active {
            if job.flags.contains(JobFlags::PARKED) {
                self.is_queued_elsewhere(index);
            }
            self.set_due(index, Due::Elsewhere);
        }
        self.count(index, counts, totals);
    }

    /// WORKING: a worker of another holder has the job.
    pub(super) fn working_message(&mut self, sender: NodeIndex, id: JobId, out: &mut Effects) {
        self.leave_to(sender, id, Due::Elsewhere, out);
    }

    /// HELDBACK: a worker could not do the job, and no node queues it before `pause` is over.
    pub(super) fn held_back_message(
        &mut self,
        sender: NodeIndex,
        id: JobId,
        pause: Millis,
        totals: Totals,
        out: &mut Effects,
    ) {
        if let Some(index) = self.leave_to(sender, id, Due::HeldElsewhere(pause), out) {
            self.count(index, Counts::NONE, Some(totals));
        }
    }

    /// Another holder sees to the job: this one does not queue it before `due`. Returns the job, unless it is over.
    fn leave_to(&mut self, sender: NodeIndex, id: JobId, due: Due, out: &mut Effects) -> Option<JobIndex> {
        let Some(index) = self.jobs.find(&id) else {
            self.disown(sender, id, out);
            return None;
        };
        match self.jobs[index].state {
            JobState::Acked => self.tell_of_ack(sender, index, out),
            JobState::WaitReplication => {}
            JobState::Active | JobState::Queued => {
                self.take_out_of_queue(index);
                self.note_holder(index, sender);
                if self.jobs[index].flags.contains(JobFlags::PARKED) {
                    self.is_queued_elsewhere(index);
                }
                self.set_due(index, due);
                return Some(index);
            }
        }
        None
    }

    /// ENQUEUE: a node that keeps no copy itself asks this one to be the first that queues the job.
    pub(super) fn enqueue_message(&mut self, id: JobId, delay: Span32, out: &mut Effects) {
        let Some(index) = self.jobs.find(&id) else { return };
        let job = &self.jobs[index];
        if job.state != JobState::Active || job.is_leased(self.now) {
            return;
        }
        // An at-most-once job would be lost if it were not queued now.
        let paused = self.policy(job.queue).pause.input;
        if paused && !job.is_at_most_once() {
            return;
        }
        let stands_apart = self.stands_apart(index);
        let job = &mut self.jobs[index];
        job.flags.remove(JobFlags::ANNOUNCED);
        if !stands_apart {
            job.flags.remove(JobFlags::PARKED);
        }
        if delay.is_zero() {
            self.queue(index, Cause::First, out);
        } else {
            self.set_due(index, Due::In(delay.millis()));
            self.mark_changed(index, Change::Standing);
        }
    }

    /// PAUSE: a node that has no map of policies was told to pause a queue everywhere.
    pub(super) fn pause_message(&mut self, queue: &[u8], input: bool, output: bool) {
        self.pause_here(queue, PauseState { input, output });
    }

    /// A node speaks as a holder of a job that is not over. That node must hear of the job's end, also after a restart of this one.
    fn note_holder(&mut self, index: JobIndex, node: NodeIndex) {
        let job = &mut self.jobs[index];
        if job.state != JobState::Acked && !job.holders.contains(node) {
            job.holders.insert(node);
            self.mark_changed(index, Change::Holders);
        }
    }

    /// Whether this node keeps a job that the sender has queued too.
    fn keeps_against(&self, sender: NodeIndex, id: JobId) -> bool {
        let (me, other) = (self.nodes.me(), self.nodes.id(sender));
        compare_for_job(id, me, other) != Ordering::Less
    }

    /// Counts what another holder counted. Counters only grow, so the greater value is the right one; peers that
    /// cannot tell theirs say what to add.
    fn count(&mut self, index: JobIndex, counts: Counts, totals: Option<Totals>) {
        self.mark_changed(index, Change::Standing);
        let job = &mut self.jobs[index];
        match totals {
            Some(totals) => {
                job.nacks = job.nacks.max(totals.nacks);
                job.additional_deliveries = job.additional_deliveries.max(totals.additional_deliveries);
            }
            None => {
                job.nacks = job.nacks.saturating_add(u16::from(counts.nack));
                job.additional_deliveries =
                    job.additional_deliveries.saturating_add(u16::from(counts.delivery));
            }
        }
    }
}
