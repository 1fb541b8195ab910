//! Events, by which a lower layer of the engine notifies the layers above it, which it cannot call.
//!
//! The router delivers them in order before the step writes its log records. Plain ADDJOB, GETJOB and ACKJOB emit none.

use super::handles::QueueId;
use crate::bus::Counts;
use crate::engine::api::reply::StatusReport;
use crate::engine::api::request::ShowGlobal;
use crate::engine::api::{ClientId, OnceAdded, Refusal, Reply};
use crate::types::{Ctime, EndReason, Filter, JobId, KeyMark, Millis, NodeId, NodeIndex, UnixMillis};

/// An event for a component in a higher layer. `router/events.rs` maps each to its handler.
#[derive(Debug)]
pub(crate) enum Event {
    /// An event that every component receives.
    Lifecycle(Lifecycle),
    /// A prepared job, or a job that waits to fan out, is due.
    HeldJobDue(JobId),
    /// A prepared job was committed or has ended. `first` is the time from `created` to its first status
    /// check.
    PreparedJobResolved { job: JobId, queue: Box<[u8]>, created: UnixMillis, first: Millis, was_owner: bool },
    /// This node is leaving, and has recorded the outcome of a job.
    OutcomeRecorded(JobId),
    /// Another node has sent a binding that jobs of this node may have missed.
    BindingLearned,
    /// The owner has changed a job, and must send the new record to the other holders.
    RecordChanged { job: JobId, counts: Counts },
    /// This node holds a job that it does not own, and must monitor the job's owner.
    BecameReplica(JobId),
    /// A job may have too few replicas.
    ReplicasWanted(JobId),
    /// A job that a command waits for is now owned by this node, or has ended.
    Acquired(JobId),
    /// A job was transferred from the queue of another node.
    JobArrived { queue: QueueId, from: NodeIndex },
    /// A job that another node has sent for this node's workers has already ended.
    TransferredJobEnded { job: JobId, from: NodeIndex },
    /// A job has come from another node into a queue that is a topic.
    ImportedIntoTopic(JobId),
    /// The job for a deduplication key is created and replicated.
    KeyedJobCreated { key: KeyMark, job: JobId },
    /// The job for a key cannot be created.
    KeyedJobRefused { key: KeyMark, why: Refusal },
    /// The replication of the job for a key has timed out. The job stays, because other nodes may already
    /// know it.
    KeyedJobLate { key: KeyMark, job: JobId },
    /// The search for the key of a prepared job that is being committed has finished. `holder` is another job
    /// that has the key and keeps it, if any.
    KeyResolved { job: JobId, client: Option<ClientId>, holder: Option<JobId> },
    /// The other nodes have answered whether a job that `client` has enqueued had ended before its commit, and why.
    CommitChecked { job: JobId, client: ClientId, end: Option<EndReason> },
    /// The job of a `SHOW KEY … GLOBAL` was found, and the request now has its ID.
    KeyedJobFound { client: ClientId, show: Box<ShowGlobal> },
    /// The job with a key is about to be replaced, so its owner must suspend it.
    SuspendForKey { key: KeyMark, job: JobId },
    /// The result of `SuspendForKey`, from the job's owner or from a timeout. `due_within` is what is left of the job's MAXWAIT.
    SuspendedForKey { key: KeyMark, job: JobId, result: Suspension, due_within: Option<Millis> },
    /// A job that was suspended is not replaced after all.
    ResumeSuspended(JobId, Suspension),
    /// A job with REPLACE was added that follows this running one.
    Followed(JobId),
    /// A job with RERUN was added after this one, which is therefore not retried.
    Superseded(JobId),
    /// No holder has answered the ACKJOB that `client` has sent with a token, for a job without a group.
    SuccessUnclaimed { job: JobId, client: ClientId, result: Option<Box<[u8]>> },
    /// This node was silent for so long that a member may have counted it as lost.
    WasSilent,
    /// A node that waits at its startup barrier has been sent all policies.
    PeerHasPolicies,
    /// A partial partition has been noticed, or has ended.
    PartialPartitionChanged,
    /// The policy map has so many tombstones that some should be dropped early.
    TooManyTombstones,
    /// A holder may not have created its replicas when a job with this creation time fanned out.
    FanOutUnconfirmed { node: NodeIndex, created: Ctime },
    /// A request for a unique job, for which a replay or a schedule waits, has succeeded or failed.
    UniqueJobSettled { origin: OnceAdded, result: Result<JobId, Refusal> },
    /// Something has happened to a job with members, or to a watched job.
    Dependency(Dependency),
    /// The job of a client's SHOW … GLOBAL, MEMBERS or CANCEL BATCH was found. What it waits for is still to be added.
    JobFound(Box<Lookup>),
    /// The same with that, and without what its batch has to add.
    WaitExplained(Box<Lookup>),
    /// An ADDJOB with these members has found that `job` has its key. `reply` is right if that job has them all.
    CallbackRepeated { client: ClientId, job: JobId, members: Vec<JobId>, reply: Box<Reply> },
    /// The name in a client's QPURGE is not meant as that of a prefix's dead letters, so the purge may run.
    PurgeNameChecked { client: ClientId, name: Box<[u8]>, filter: Option<Box<Filter>> },
    /// The queues with this name or pattern were purged.
    Purged(Box<[u8]>),
    /// A purge has reached this queue after it was deferred to the background pass over changed policies.
    QueuePurged(QueueId),
    /// A purged job was taken out of its queue, and must end.
    PurgedJobSkipped(JobId),
    /// A replicated job was evicted here, and its other holders must be told.
    Evicted(JobId),
    /// This node has taken over a job that has a key.
    KeyedJobTakenOver(JobId),
    /// Another node has changed this schedule.
    ScheduleChanged(Box<[u8]>),
}

/// A client's request about one job, and what has been found.
#[derive(Debug)]
pub(crate) struct Lookup {
    pub(crate) client: ClientId,
    pub(crate) request: ShowGlobal,
    pub(crate) report: StatusReport,
    /// The node that the report comes from.
    pub(crate) node: NodeId,
}

/// An event about a job with members, or about a watched job.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Dependency {
    /// This node has got a replica of a job with members.
    Held(JobId),
    /// This node has become the owner of such a job, which waits.
    Waits(JobId),
    /// Such a job has ended for this reason, or else has left this node.
    NoLongerHeld(JobId, Option<EndReason>),
    /// A watched job has ended, has left this node, or has got an outcome.
    Changed(JobId),
    /// A job was cancelled with its batch, and has got a successor at the same time.
    ContinuedAfterCancel(JobId),
}

/// The result of suspending a job that is about to be replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Suspension {
    /// A worker has the job, so it is not replaced.
    Running,
    /// The job was not queued, and will not be for a short time. Also used if no owner has answered.
    Held,
    /// It was taken out of its queue.
    Dequeued,
    /// The job would have been queued at `due`, and now waits until `until`.
    Postponed { due: UnixMillis, until: UnixMillis },
}

/// An event that concerns every component. Each matches on it without a wildcard, so a new variant forces a
/// decision in each.
#[derive(Debug)]
pub(crate) enum Lifecycle {
    /// A member is reachable again: it has answered on a new link, or after it was considered failing.
    NodeBack(NodeIndex),
    /// A member has answered on a new link for the first time, so its features are known.
    NodeAnswers(NodeIndex),
    /// A member had forgotten this node and ignored its messages, and is now meeting it again.
    NodeMeetsAgain(NodeIndex),
    /// A member has been silent for the node timeout, or was replaced. Its replicas no longer count.
    NodeSuspected(NodeIndex),
    /// A majority considers a member failed.
    NodeFailed(NodeIndex),
    /// Components must drop their references to the node. The repair scan frees its row afterwards.
    NodeForgotten(NodeIndex),
    /// The other members have removed this node from their cluster.
    Removed,
    /// The set of nodes that can coordinate queues has changed.
    CoordinatorsChanged,
    /// This node starts leaving the cluster (true), or cancels that (false).
    Leaving(bool),
    /// The policy of some queues has changed.
    PolicyChanged,
    /// The node table or the append-only file has been loaded.
    Restored,
    /// All jobs, queues and policies are gone.
    Flushed,
}

impl Lifecycle {
    /// Whether a link or a member has changed, so that messages may have been lost or forgotten.
    pub(crate) fn may_follow_lost_messages(&self) -> bool {
        match self {
            Lifecycle::NodeBack(_)
            | Lifecycle::NodeAnswers(_)
            | Lifecycle::NodeMeetsAgain(_)
            | Lifecycle::NodeFailed(_)
            | Lifecycle::NodeForgotten(_)
            | Lifecycle::CoordinatorsChanged => true,
            Lifecycle::NodeSuspected(_)
            | Lifecycle::Leaving(_)
            | Lifecycle::PolicyChanged
            | Lifecycle::Removed
            | Lifecycle::Restored
            | Lifecycle::Flushed => false,
        }
    }
}
