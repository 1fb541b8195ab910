//! The end of a job, and why.
//!
//! A job that others may hold too is not gone when it is over: its record stays, as acknowledged, until every node that
//! may hold a copy has confirmed that it knows. So there are two ways to end a job: `acknowledge` keeps the record for as
//! long as it is needed, and `end` removes it. A record also goes, by `drop_record`, when the job goes on elsewhere or was
//! over before. Each job is counted once, with the reason that came first, by the node that learned it from its client or
//! its clock.

use super::super::Engine;
use super::super::job::{JobFlags, JobIndex, QueueId};
use super::super::request::JobState;
use crate::types::{Body, EndReason, Ended, Extras, NodeIndex, NodeSet, UnixMillis};

impl Engine {
    /// How many jobs have ended on this node since it was started, by reason.
    pub fn ended(&self) -> Ended {
        self.ended
    }

    /// Marks a job as done; there is no way back. False if it was known to be done.
    pub(in super::super) fn acknowledge(&mut self, index: JobIndex, why: EndReason) -> bool {
        self.count_end(index, why);
        let by_worker = match why {
            // Of a job that was added to a topic it says that it was distributed.
            EndReason::Acknowledged => {
                !self.jobs[index].flags.contains(JobFlags::PARKED) || !self.stands_apart(index)
            }
            why => why == EndReason::Distributed,
        };
        self.mark_done(index, by_worker)
    }

    /// The same for a job whose end another node has counted.
    pub(in super::super) fn acknowledged_elsewhere(&mut self, index: JobIndex, by_worker: bool) -> bool {
        self.mark_done(index, by_worker)
    }

    /// Ends a job of which nothing need be remembered here.
    pub(in super::super) fn end(&mut self, index: JobIndex, why: EndReason) {
        self.count_end(index, why);
        self.drop_record(index);
    }

    /// Counts the end of a job, unless it was over before, or has never come into being.
    pub(in super::super) fn count_end(&mut self, index: JobIndex, why: EndReason) {
        let job = &self.jobs[index];
        if let JobState::WaitReplication | JobState::Acked = job.state {
            return;
        }
        self.ended.count(why);
        if let Some(queue) = self.queues.queue_mut(job.queue) {
            queue.count_end(why, self.now);
        }
        self.leave_trace(index, why);
        if why == EndReason::Expired {
            self.note_loss(index);
        }
    }

    /// The body of a job that is done is not needed any more.
    fn mark_done(&mut self, index: JobIndex, by_worker: bool) -> bool {
        if self.jobs[index].state == JobState::Acked {
            if by_worker {
                self.jobs[index].flags.insert(JobFlags::DONE);
            }
            return false;
        }
        if self.may_leave_trace(index) {
            self.leave_trace(index, self.likely_end(&self.jobs[index].id, by_worker));
        }
        self.take_out_of_queue(index);
        self.set_state(index, JobState::Acked);
        let job = &mut self.jobs[index];
        job.confirmed = NodeSet::only(NodeIndex::MYSELF);
        job.flags.set_tries(0);
        job.flags.remove(JobFlags::HELD);
        if by_worker {
            job.flags.insert(JobFlags::DONE);
        }
        // Whoever needs confirmations of it says when to ask again.
        job.requeue_at = UnixMillis::NEVER;
        if job.is_shared() {
            let before = job.heap_bytes();
            job.body = Body::copied(b"");
            let after = job.heap_bytes();
            self.memory.sub_job(before);
            self.memory.add_job(after);
        }
        self.jobs.set_extras(index, Extras::NONE);
        true
    }

    /// Removes a job from everything that knows it. It may be in any state.
    pub(in super::super) fn drop_record(&mut self, index: JobIndex) {
        if self.tenants.exist() {
            self.tenants_lose(index);
        }
        self.log_removal(index);
        self.take_out_of_queue(index);
        self.wheel.cancel(&mut self.jobs, index);
        let job = self.jobs.remove(index);
        self.in_state[job.state as usize] -= 1;
        self.memory.sub_job(job.heap_bytes());
        if job.is_in_flight() {
            self.end_flight(job.queue);
        }
        if job.queue != QueueId::NONE {
            self.queues.release(job.queue);
        }
    }
}
