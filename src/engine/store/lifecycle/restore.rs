//! Restores a job's phase from its AOF records. No job is queued or given a timer until all records are loaded.
//!
//! `JobFlags::ANNOUNCED` means that the job has been queued before.

use super::Cause;
use crate::aof::Standing;
use crate::engine::api::JobBody;
use crate::engine::runtime::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::job::JobFlags;
use crate::engine::store::membership::NodeRows;
use crate::engine::store::phase::Phase;
use crate::types::UnixMillis;

/// This node's role in a job, according to the AOF.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine::store) enum RestoredRole {
    Owner,
    /// A replica whose owner announces its leases.
    Replica,
    /// A replica that runs its own timer, because the owner is an RC1 node or unknown.
    Timed,
}

impl Store {
    /// Applies a later record of an unfinished job's due time, counters and flags.
    pub(crate) fn restore_due_and_flags(
        &mut self,
        rows: &impl NodeRows,
        index: JobIndex,
        standing: &Standing,
    ) {
        let mut job = self.jobs.edit(index);
        job.set_requeue_at(standing.requeue_at);
        job.set_counters(standing.nacks, standing.additional_deliveries);
        self.restore_flags(rows, index, standing.flags, standing.queued);
    }

    /// Applies the flags of a record, and derives the job's phase and ownership from them.
    pub(crate) fn restore_flags(&mut self, rows: &impl NodeRows, index: JobIndex, bits: u8, is_queued: bool) {
        let job = self.jobs.job_mut(index);
        job.flags.restore(bits);
        let phase = match job.phase {
            parked if parked.is_parked() => parked,
            _ if job.is_at_most_once() && job.flags.contains(JobFlags::DELIVERED) => Phase::Leased,
            _ if bits & JobFlags::HELD_IN_FILES != 0 => Phase::BackingOff,
            _ => Phase::Standby,
        };
        // Files before 0.4 name no owner. In them, the owner is the node that queued or delivered the job, or was to
        // queue it first.
        let is_owned = bits & JobFlags::OWNED_IN_FILES != 0
            || is_queued
            || !job.is_shared()
            || job.flags.contains(JobFlags::DELIVERED)
            || !job.flags.contains(JobFlags::ANNOUNCED)
            || job.is_at_most_once() && !job.requeue_at().is_never();
        let role = match is_owned {
            true => RestoredRole::Owner,
            false if bits & JobFlags::FOLLOWS_IN_FILES != 0 => RestoredRole::Replica,
            false => RestoredRole::Timed,
        };
        self.set_phase(index, phase);
        self.unlist_job(index);
        self.list_job(index);
        self.jobs.restore_role(rows, index, role);
    }

    /// Applies a later record that the job has ended.
    pub(crate) fn restore_done(&mut self, index: JobIndex) {
        self.release_parked(index);
        self.set_state(index, Phase::Ended);
        self.jobs.edit(index).set_end_reason(None);
        if self.jobs[index].body().spilled().is_some() || self.spill.has_begun() {
            // The body's segment may be gone, and the body of an ended job is never spilled.
            self.replace_body(index, JobBody::copied(b""));
        }
    }

    /// Makes a job that is not queued continue to wait until `due`. Call this after all records are loaded.
    pub(crate) fn resume(&mut self, index: JobIndex, due: UnixMillis) {
        let mut job = self.jobs.edit(index);
        job.set_requeue_at(due);
        let phase = match job.phase {
            Phase::Ended | Phase::Prepared | Phase::AwaitingJobs | Phase::AwaitingFanOut => job.phase,
            _ if !job.is_owned() => Phase::Standby,
            // The worker may still be processing the job. If not, the lease expires.
            Phase::Standby if job.flags.contains(JobFlags::DELIVERED) => Phase::Leased,
            Phase::Standby if !job.flags.contains(JobFlags::ANNOUNCED) => Phase::Delayed,
            Phase::Standby | Phase::Leased | Phase::BackingOff => job.phase,
            Phase::Replicating | Phase::Queued | Phase::Delayed | Phase::Suspended | Phase::HandingOff => {
                unreachable!("no record restores this phase")
            }
        };
        self.set_phase(index, phase);
        self.wake_in_time(index);
        self.begin_awaiting(index);
        if phase == Phase::Leased {
            self.report_lease(index);
        }
    }

    /// Requeues a job that was queued before the restart and that no other node can have. Call this after all records
    /// are loaded.
    pub(crate) fn queue_again(&mut self, rows: &impl NodeRows, index: JobIndex) {
        // The file may name this node by a former ID.
        self.jobs.restore_role(rows, index, RestoredRole::Owner);
        self.jobs.job_mut(index).flags.insert(JobFlags::ANNOUNCED);
        // `Moved` counts the job as neither new nor retried.
        self.enter_queue(index, Cause::Moved);
    }
}
