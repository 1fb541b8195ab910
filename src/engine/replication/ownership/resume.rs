//! Decides how a node continues a job that it has won in a bid. `bids.rs` applies the decision.
//!
//! The new owner knows only the last ownership record that it received. An owner announces a lease up to a second late,
//! so a job that the record shows as waiting may in fact be with a worker. Unless the former owner has ruled that out,
//! the new owner counts a delivery. The next worker then gets a higher fencing token than that possible worker.
//!
//! The stage `Dequeued` means that the job is out of its queue without a known lease.

use crate::bus::Counts;
use crate::types::ownership::Stage;

/// What a node knows about a job at the moment when it wins its bid.
#[derive(Clone, Copy, Debug)]
pub(super) struct WonJob {
    /// The stage in the last ownership record.
    pub(super) stage: Stage,
    /// Whether the due time in that record has passed.
    pub(super) is_due: bool,
    /// Whether the job waits for its commit or its fan-out, so that no worker can have it.
    pub(super) is_parked: bool,
    /// Whether a client's command waits for the job at this node.
    pub(super) is_for_command: bool,
    /// Whether the former owner announced its leases. An RC1 node or an unknown owner does not.
    pub(super) has_announcing_owner: bool,
    /// Whether the former owner has consented to the bid, has shut down gracefully, or is this node.
    pub(super) owner_has_yielded: bool,
    /// Whether the job was added to a topic.
    pub(super) is_topic_job: bool,
    /// Whether the job is a dead letter in a topic, which waits for capacity to fan out.
    pub(super) is_fan_out_deferred: bool,
}

/// How the new owner continues the job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Resume {
    pub(super) stage: Stage,
    /// The attempt to count: a delivery, or none.
    pub(super) counts: Counts,
    pub(super) due: NewDue,
    /// Whether the former owner may have fanned the job out without announcing it.
    pub(super) may_have_fanned_out: bool,
}

/// When the job falls due at its new owner. A due time never moves later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NewDue {
    Unchanged,
    Now,
    /// After the successor of an interrupted hand-off has had time to arrive.
    AfterHandOffGrace,
}

/// Decides how the winner of a bid continues the job.
pub(super) fn resume(job: WonJob) -> Resume {
    // A complete record shows every lease that the former owner has given.
    let is_record_complete = job.has_announcing_owner && job.owner_has_yielded;
    let is_overdue = job.is_due && matches!(job.stage, Stage::Delayed | Stage::BackingOff);
    let was_deliverable = job.stage == Stage::Waiting || is_overdue;
    let may_be_running = was_deliverable && !is_record_complete;
    // These jobs enter their queue through their timer, by way of a backoff that has already ended. The timer checks
    // whether the queue is paused, and whether a deferred fan-out has capacity.
    let needs_timer = job.stage == Stage::Dequeued || !job.has_announcing_owner || job.is_fan_out_deferred;

    let (stage, counts) = match job.stage {
        stage if job.is_parked => (stage, Counts::NONE),
        // The command may come from the worker that has the job, so that worker's token must stay valid.
        _ if may_be_running && job.is_for_command => (Stage::Dequeued, Counts::NONE),
        Stage::Dequeued if job.is_for_command || !job.is_due => (Stage::Dequeued, Counts::NONE),
        // In the next three cases a worker may have the job, and its token must not be issued again.
        stage if needs_timer && (may_be_running || stage == Stage::Dequeued) => {
            (Stage::BackingOff, Counts::DELIVERY)
        }
        Stage::BackingOff if may_be_running => (Stage::BackingOff, Counts::DELIVERY),
        _ if may_be_running => (Stage::Waiting, Counts::DELIVERY),
        stage => (stage, Counts::NONE),
    };
    // A source that was kept has been sent its successor already, and could not store it.
    let is_kept_source = stage == Stage::HandingOff && !job.has_announcing_owner;
    let is_due_now = counts.delivery || is_kept_source || (may_be_running && job.has_announcing_owner);
    let due = if is_due_now {
        NewDue::Now
    } else if stage == Stage::HandingOff {
        NewDue::AfterHandOffGrace
    } else {
        NewDue::Unchanged
    };
    Resume { stage, counts, due, may_have_fanned_out: job.is_topic_job && !is_record_complete }
}

#[cfg(test)]
mod tests {
    use super::NewDue::{AfterHandOffGrace, Now, Unchanged};
    use super::Stage::{BackingOff, Delayed, Dequeued, HandingOff, Leased, Waiting};
    use super::*;

    /// A waiting job whose owner has fallen silent.
    const JOB: WonJob = WonJob {
        stage: Waiting,
        is_due: false,
        is_parked: false,
        is_for_command: false,
        has_announcing_owner: true,
        owner_has_yielded: false,
        is_topic_job: false,
        is_fan_out_deferred: false,
    };

    #[test]
    fn a_delivery_is_counted_if_an_unknown_worker_may_have_the_job() {
        let (none, one) = (Counts::NONE, Counts::DELIVERY);
        for (job, stage, counts, due) in [
            (JOB, Waiting, one, Now),
            (WonJob { owner_has_yielded: true, ..JOB }, Waiting, none, Unchanged),
            (WonJob { is_for_command: true, ..JOB }, Dequeued, none, Now),
            (WonJob { has_announcing_owner: false, owner_has_yielded: true, ..JOB }, BackingOff, one, Now),
            (WonJob { is_fan_out_deferred: true, ..JOB }, BackingOff, one, Now),
            (WonJob { is_parked: true, ..JOB }, Waiting, none, Now),
            (WonJob { stage: Leased, is_due: true, ..JOB }, Leased, none, Unchanged),
            (WonJob { stage: Delayed, ..JOB }, Delayed, none, Unchanged),
            (WonJob { stage: Delayed, is_due: true, ..JOB }, Waiting, one, Now),
            (WonJob { stage: BackingOff, is_due: true, ..JOB }, BackingOff, one, Now),
            (WonJob { stage: Dequeued, ..JOB }, Dequeued, none, Unchanged),
            (WonJob { stage: Dequeued, is_due: true, ..JOB }, BackingOff, one, Now),
            (WonJob { stage: HandingOff, ..JOB }, HandingOff, none, AfterHandOffGrace),
            (WonJob { stage: HandingOff, has_announcing_owner: false, ..JOB }, HandingOff, none, Now),
        ] {
            assert_eq!(resume(job), Resume { stage, counts, due, may_have_fanned_out: false }, "{job:?}");
        }
    }

    #[test]
    fn a_topic_job_may_have_fanned_out_unless_its_owner_has_yielded() {
        let job = WonJob { is_topic_job: true, is_parked: true, ..JOB };
        assert!(resume(job).may_have_fanned_out);
        assert!(!resume(WonJob { owner_has_yielded: true, ..job }).may_have_fanned_out);
    }
}
