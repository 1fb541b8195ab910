//! Putting a job where the append-only file says that it stood. No queue and no timer knows a job before all records
//! have come.

use super::Cause;
use crate::aof::Standing;
use crate::engine::api::body::JobBody;
use crate::engine::runtime::handles::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::job::JobFlags;
use crate::engine::store::outcomes::successor_of;
use crate::engine::store::phase::Phase;
use crate::types::{Derivation, UnixMillis};

impl Store {
    /// A later record tells where a job, which is not done, was in its life.
    pub(crate) fn restore_place(&mut self, index: JobIndex, standing: &Standing) {
        let job = &mut self.jobs[index];
        job.requeue_at = standing.requeue_at;
        job.nacks = standing.nacks;
        job.additional_deliveries = standing.additional_deliveries;
        self.restore_flags(index, standing.flags);
    }

    /// Takes over the flags of a record, and the phase that follows from them.
    pub(crate) fn restore_flags(&mut self, index: JobIndex, bits: u8) {
        let job = &mut self.jobs[index];
        job.flags.restore(bits);
        let phase = match job.phase {
            parked if parked.is_parked() => parked,
            _ if job.is_at_most_once() && job.flags.contains(JobFlags::DELIVERED) => Phase::Leased,
            _ if bits & JobFlags::HELD_IN_FILES != 0 => Phase::BackingOff,
            _ => Phase::Standby,
        };
        self.set_phase(index, phase);
    }

    /// A later record tells that a job is done.
    pub(crate) fn restore_done(&mut self, index: JobIndex) {
        self.release_parked(index);
        self.set_state(index, Phase::Ended);
        if self.jobs[index].body.spilled().is_some() {
            // Its segment may be gone.
            self.replace_body(index, JobBody::copied(b""));
        }
    }

    /// All records have come: a job was queued at the end. If it had been delivered before, that worker has it no more.
    pub(crate) fn restore_undelivered(&mut self, index: JobIndex) {
        self.jobs[index].flags.remove(JobFlags::DELIVERED);
    }

    /// All records have come: a job that is not queued goes on to wait, until `due`.
    pub(crate) fn resume(&mut self, index: JobIndex, due: UnixMillis) {
        let job = &mut self.jobs[index];
        let is_postponed = due > std::mem::replace(&mut job.requeue_at, due);
        let phase = match job.phase {
            Phase::Ended => {
                self.doubt_successor(index);
                return self.wake_in_time(index);
            }
            // A holder that warns the others waits longer than the backoff lasts. WARNS stays as it was, or this node would take
            // the backoff for shorter than it is, and tell the others so.
            Phase::BackingOff if !is_postponed => return self.wake_in_time(index),
            Phase::Standby | Phase::Prepared if job.is_at_most_once() && due.is_never() => Phase::Reserved,
            // Its worker may still be at it. If not, the delivery has timed out.
            Phase::Standby if job.flags.contains(JobFlags::DELIVERED) => Phase::Leased,
            Phase::Standby if !job.flags.contains(JobFlags::ANNOUNCED) => Phase::Delayed,
            Phase::Standby | Phase::Leased | Phase::BackingOff | Phase::Prepared | Phase::AwaitingFanOut => {
                job.phase
            }
            Phase::Replicating
            | Phase::Queued
            | Phase::Delayed
            | Phase::Suspended
            | Phase::HandingOff
            | Phase::Reserved => unreachable!("no record restores this phase"),
        };
        self.set_phase(index, phase);
        self.warn_in_time(index);
    }

    /// All records have come: a job that was queued, and that nobody else can have, is queued again.
    pub(crate) fn queue_again(&mut self, index: JobIndex) {
        self.jobs[index].flags.insert(JobFlags::ANNOUNCED);
        self.enter_queue(index, Cause::Moved);
    }

    /// After a start: the file does not tell which holders have confirmed the successor of this job, which is over. So the first
    /// word about the job's end counts as a repeated one.
    fn doubt_successor(&mut self, index: JobIndex) {
        let id = self.jobs[index].id;
        if [Derivation::DeadLetter, Derivation::Move]
            .into_iter()
            .any(|why| self.jobs.find(&successor_of(&id, why)).is_some())
        {
            self.jobs[index].flags.set_tries(1);
        }
    }
}
