//! What one node knows about a job, for `SHOW … GLOBAL` (`engine/features/query/status/`).

use super::{EndReason, JobImage, Millis, NodeId, UnixMillis};

/// What has become of a job. The numbers are sent between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JobStatus {
    Waiting = 0,
    Prepared = 1,
    Delayed = 2,
    Running = 3,
    Retrying = 4,
    Succeeded = 5,
    Failed = 6,
    Cancelled = 7,
    Expired = 8,
}

impl JobStatus {
    /// Each status with its name, in the order of the numbers.
    const ALL: [(JobStatus, &str); 9] = [
        (JobStatus::Waiting, "waiting"),
        (JobStatus::Prepared, "prepared"),
        (JobStatus::Delayed, "delayed"),
        (JobStatus::Running, "running"),
        (JobStatus::Retrying, "retrying"),
        (JobStatus::Succeeded, "succeeded"),
        (JobStatus::Failed, "failed"),
        (JobStatus::Cancelled, "cancelled"),
        (JobStatus::Expired, "expired"),
    ];

    pub(crate) fn word(self) -> &'static str {
        JobStatus::ALL[self as usize].1
    }

    /// Decodes a status. That of a later version counts as `Waiting`.
    pub(crate) fn from_number(number: u8) -> JobStatus {
        JobStatus::ALL.get(usize::from(number)).map_or(JobStatus::Waiting, |(status, _)| *status)
    }

    /// Returns the status of a job whose outcome gives this reason.
    pub(crate) fn after_end(reason: &[u8]) -> JobStatus {
        match EndReason::from_name(reason) {
            Some(EndReason::Acknowledged | EndReason::Distributed) => JobStatus::Succeeded,
            Some(EndReason::Cancelled) => JobStatus::Cancelled,
            Some(EndReason::Expired) => JobStatus::Expired,
            _ => JobStatus::Failed,
        }
    }
}

/// How much of a job a view has. The numbers are sent between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// All of it.
    Whole = 0,
    /// No body, and an empty list in place of its members.
    Brief = 1,
    /// For a node of 0.13.0: no body, but its members.
    WithMembers = 2,
    /// Only its queue, its status and what has replaced it.
    Fate = 3,
}

impl Detail {
    /// Decodes a detail. That of a later version counts as `Whole`.
    pub(crate) fn from_number(number: u8) -> Detail {
        let all = [Detail::Whole, Detail::Brief, Detail::WithMembers, Detail::Fate];
        all.get(usize::from(number)).copied().unwrap_or(Detail::Whole)
    }
}

/// The connection of the worker that has a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerFacts {
    /// Its address, as in CLIENT LIST.
    pub address: String,
    /// From CLIENT SETNAME; may be empty.
    pub name: Vec<u8>,
    /// When it got the job.
    pub since: UnixMillis,
}

/// A job or its outcome, as a node reports it to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobView<'a> {
    pub(crate) job: JobImage<'a>,
    /// Whether the image has an empty body in place of one that is too long to be sent.
    pub(crate) lacks_body: bool,
    pub(crate) status: JobStatus,
    /// The job's owner and its term according to that node, if it knows them.
    pub(crate) owner: Option<NodeId>,
    pub(crate) term: u32,
    pub(crate) next_requeue: Option<Millis>,
    /// The network layer sets this, because the engine does not know connections.
    pub(crate) worker: Option<WorkerFacts>,
}

impl JobView<'_> {
    pub(crate) fn to_static(&self) -> JobView<'static> {
        let JobView { lacks_body, status, owner, term, next_requeue, .. } = *self;
        JobView {
            job: self.job.to_static(),
            lacks_body,
            status,
            owner,
            term,
            next_requeue,
            worker: self.worker.clone(),
        }
    }
}
