//! Decides what a leaving node does next with one of its jobs. `mod.rs` applies the decision.
//!
//! An at-most-once job (`RETRY 0`) moves in two phases: the receiver confirms a replica, and the sender then issues it
//! the term that makes it the owner. The sender keeps a stub until that is confirmed (`ownership/transfer.rs`).

use crate::engine::store::Phase;
use crate::types::NodeIndex;

/// What a leaving node knows about one of its jobs.
#[derive(Clone, Copy, Debug)]
pub(super) struct HeldJob {
    pub(super) phase: Phase,
    pub(super) is_at_most_once: bool,
    pub(super) is_owned: bool,
    pub(super) is_stub: bool,
    /// The owner that the job's record names.
    pub(super) owner: Owner,
    /// Whether this node has been leaving for so long that no term is still to be issued to it.
    pub(super) has_waited_for_terms: bool,
    /// For a leased at-most-once job, which is never delivered again: whether its record should move all the same,
    /// because it may hold a key or a permit.
    pub(super) is_worth_moving: bool,
    /// For another leased job: whether it has enough replicas on other nodes.
    pub(super) has_replicas_elsewhere: bool,
    /// Whether this node cannot write its AOF.
    pub(super) disk_fails: bool,
}

/// The owner of a job, as a leaving node sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// It is unknown, or has failed.
    Lost,
    /// It is alive, but is not known to speak the ownership protocol.
    Alive,
    /// It is alive, and answers bids.
    Answering(NodeIndex),
}

/// What a leaving node does with a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DrainStep {
    /// It leaves the job to the next scan.
    Wait,
    /// It has other nodes store and confirm replicas, and gives the job away when they have.
    Replicate,
    /// It sends this owner a bid, whose answer arrives after any term that is still on its way.
    AskOwner(NodeIndex),
    /// It drops its own record.
    DropRecord,
    /// It deletes the job on all nodes.
    DeleteEverywhere,
}

/// Decides what a leaving node does with a job.
pub(super) fn drain_step(job: HeldJob) -> DrainStep {
    match job.phase {
        // A later scan finds the job with its replicas, or ended by its successor.
        Phase::Replicating | Phase::HandingOff => DrainStep::Wait,
        // The record stays until all holders have confirmed the end. An absent one would deliver the job again.
        Phase::Ended => DrainStep::Wait,
        _ if job.is_at_most_once && !job.is_owned => step_for_job_in_transfer(job),
        // Many workers never acknowledge an at-most-once job, so the drain does not wait for that.
        Phase::Leased if job.is_at_most_once && !job.is_worth_moving => DrainStep::DeleteEverywhere,
        Phase::Leased if job.is_at_most_once => DrainStep::Replicate,
        // The job stays until its lease ends, so that its worker can renew and acknowledge it.
        Phase::Leased if job.has_replicas_elsewhere => DrainStep::Wait,
        // The job must not leave before the AOF records that, and this node must not appear empty meanwhile.
        _ if job.is_at_most_once && job.disk_fails => DrainStep::Wait,
        Phase::Leased
        | Phase::Queued
        | Phase::Standby
        | Phase::Delayed
        | Phase::BackingOff
        | Phase::Suspended
        | Phase::Prepared
        | Phase::AwaitingJobs
        | Phase::AwaitingFanOut => DrainStep::Replicate,
    }
}

/// Decides about an at-most-once job that this node does not own: a stub, or a replica that waits for its term.
fn step_for_job_in_transfer(job: HeldJob) -> DrainStep {
    match job.owner {
        Owner::Lost if job.is_stub => DrainStep::DropRecord,
        _ if job.is_stub || !job.has_waited_for_terms => DrainStep::Wait,
        Owner::Answering(owner) => DrainStep::AskOwner(owner),
        Owner::Alive | Owner::Lost => DrainStep::DropRecord,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeIndex = NodeIndex(1);
    const JOB: HeldJob = HeldJob {
        phase: Phase::Queued,
        is_at_most_once: false,
        is_owned: true,
        is_stub: false,
        owner: Owner::Alive,
        has_waited_for_terms: false,
        is_worth_moving: false,
        has_replicas_elsewhere: false,
        disk_fails: false,
    };

    #[test]
    fn a_job_is_replicated_unless_something_must_happen_here_first() {
        for (job, expected) in [
            (JOB, DrainStep::Replicate),
            (HeldJob { disk_fails: true, ..JOB }, DrainStep::Replicate),
            (HeldJob { phase: Phase::Ended, ..JOB }, DrainStep::Wait),
            (HeldJob { phase: Phase::HandingOff, ..JOB }, DrainStep::Wait),
            (HeldJob { phase: Phase::Leased, ..JOB }, DrainStep::Replicate),
            (HeldJob { phase: Phase::Leased, has_replicas_elsewhere: true, ..JOB }, DrainStep::Wait),
        ] {
            assert_eq!(drain_step(job), expected, "{job:?}");
        }
    }

    #[test]
    fn an_at_most_once_job_is_dropped_only_when_nobody_can_deliver_it_from_here() {
        let owned = HeldJob { is_at_most_once: true, ..JOB };
        let replica =
            HeldJob { phase: Phase::Standby, is_owned: false, owner: Owner::Answering(PEER), ..owned };
        for (job, expected) in [
            (owned, DrainStep::Replicate),
            (HeldJob { disk_fails: true, ..owned }, DrainStep::Wait),
            (HeldJob { phase: Phase::Leased, ..owned }, DrainStep::DeleteEverywhere),
            (HeldJob { phase: Phase::Leased, is_worth_moving: true, ..owned }, DrainStep::Replicate),
            (replica, DrainStep::Wait),
            (HeldJob { has_waited_for_terms: true, ..replica }, DrainStep::AskOwner(PEER)),
            (HeldJob { has_waited_for_terms: true, owner: Owner::Lost, ..replica }, DrainStep::DropRecord),
            (HeldJob { is_stub: true, has_waited_for_terms: true, ..replica }, DrainStep::Wait),
            (HeldJob { is_stub: true, owner: Owner::Lost, ..replica }, DrainStep::DropRecord),
        ] {
            assert_eq!(drain_step(job), expected, "{job:?}");
        }
    }
}
