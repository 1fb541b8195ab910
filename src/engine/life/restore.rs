//! Putting a job where the append-only file says that it stood. No queue and no timer knows a job before all records
//! have come.

use super::super::Engine;
use super::super::job::{JobFlags, JobIndex};
use super::super::request::JobState;
use crate::aof::Standing;
use crate::types::UnixMillis;

impl Engine {
    /// A later record tells where a job, which is not done, was in its life.
    pub(in super::super) fn restore_place(&mut self, index: JobIndex, standing: &Standing) {
        let job = &mut self.jobs[index];
        job.requeue_at = standing.requeue_at;
        job.nacks = standing.nacks;
        job.additional_deliveries = standing.additional_deliveries;
        self.mark(index, |flags| flags.restore(standing.flags));
    }

    /// A later record tells that a job is done.
    pub(in super::super) fn restore_done(&mut self, index: JobIndex) {
        self.set_state(index, JobState::Acked);
        // HELD and DONE share a bit. A job that was given up had been held back: if the bit stayed, this node would tell the
        // others that a worker has done the job, and they would withdraw its dead letter.
        self.jobs[index].flags.remove(JobFlags::HELD);
    }

    /// All records have come: a job was queued at the end. If it had been delivered before, that worker has it no more.
    pub(in super::super) fn restore_undelivered(&mut self, index: JobIndex) {
        self.mark(index, |flags| flags.remove(JobFlags::DELIVERED));
    }

    /// All records have come: a job that is not queued goes on to wait, until `due`.
    pub(in super::super) fn resume(&mut self, index: JobIndex, due: UnixMillis) {
        let now = self.now;
        let job = &mut self.jobs[index];
        let is_held = job.flags.contains(JobFlags::HELD) && due <= job.requeue_at;
        job.requeue_at = due;
        if job.state == JobState::Acked {
            self.doubt_successor(index);
            return self.wake_in_time(index);
        }
        let delivered = job.flags.contains(JobFlags::DELIVERED);
        if job.is_at_most_once() && due.is_never() && !delivered {
            // A copy that was not set free yet.
            job.flags.insert(JobFlags::PARKED);
        } else if delivered && due > now && !job.flags.contains(JobFlags::HELD) {
            // Its worker may still be at it.
            self.mark(index, |flags| flags.insert(JobFlags::LEASED));
        }
        if is_held {
            // A holder that warns the others waits longer than the pause lasts. WARNS stays as it was, or this node would take
            // the pause for shorter than it is, and tell the others so.
            return self.wake_in_time(index);
        }
        self.warn_in_time(index);
    }

    /// All records have come: a job that was queued, and that nobody else can have, is queued again.
    pub(in super::super) fn queue_again(&mut self, index: JobIndex) {
        self.jobs[index].flags.insert(JobFlags::ANNOUNCED);
        self.enter_queue(index, super::Cause::Moved);
    }
}
