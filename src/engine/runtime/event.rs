//! Events: how a lower layer reports to the layers above it, which it cannot call.
//!
//! The router delivers them in order before the step writes its log records. Plain ADDJOB, GETJOB and ACKJOB emit none.

use super::handles::QueueId;
use crate::bus::Counts;
use crate::engine::api::{ClientId, OnceAdded, Refusal};
use crate::types::{Ctime, JobId, KeyMark, Millis, NodeIndex, NodeSet, UnixMillis};

/// Something that one owner above has to act on.
#[derive(Debug)]
pub(crate) enum Event {
    /// Every owner hears of it.
    Lifecycle(Lifecycle),
    /// A prepared job, or one for a topic, was to be queued.
    ParkedJobDue(JobId),
    /// A job that was created then, and prepared for `first`, is committed or has ended.
    PreparedJobResolved { job: JobId, queue: Box<[u8]>, created: UnixMillis, first: Millis, was_owner: bool },
    /// This node is leaving, and has recorded the outcome of a job.
    OutcomeRecorded(JobId),
    /// Another node has told of a binding, which jobs of this node may have missed.
    BindingLearned,
    /// The owner has changed a job, and the other holders are to be told.
    RecordChanged { job: JobId, counts: Counts },
    /// This node holds a job that it does not own, or no longer, and has to watch its owner.
    BecameReplica(JobId),
    /// A job may have too few replicas.
    ReplicasWanted(JobId),
    /// A job that a command waits for is this node's now, or is over.
    Acquired(JobId),
    /// A job that was created then has come from the queue of another node.
    JobArrived { queue: QueueId, created: UnixMillis, from: NodeIndex },
    /// A job that another node has sent for the workers here turns out to be over.
    TransferVoid(JobId),
    /// A job has come from another node into a queue that is a topic.
    ImportedIntoTopic(JobId),
    /// The job for a key has its replicas.
    KeyedJobCreated { key: KeyMark, job: JobId },
    /// The job for a key cannot be created.
    KeyedJobRefused { key: KeyMark, why: Refusal },
    /// The job for a key has too few replicas in time. It stays, since others may have been told of it.
    KeyedJobLate { key: KeyMark, job: JobId },
    /// The nodes were asked about the key of a prepared job that a client commits. `holder` has the key, and keeps it.
    KeyClaimed { job: JobId, client: Option<ClientId>, holder: Option<JobId> },
    /// The job with a key is to be replaced: its owner is to suspend it.
    SuspendForKey { key: KeyMark, job: JobId },
    /// The owner has answered that, or nobody has.
    SuspendedForKey { key: KeyMark, job: JobId, result: Suspension },
    /// A job that was suspended is not replaced after all.
    ResumeSuspended(JobId, Suspension),
    /// A node behind its start barrier has been sent all policies.
    PeerHasPolicies,
    /// The map of policies has so many tombstones that some should go early.
    ManyDeletions,
    /// A holder may have made no replicas when a job that was created then fanned out.
    FanOutUnconfirmed { node: NodeIndex, created: Ctime },
    /// A request for a unique job is settled, and a feature waits for that.
    UniqueJobSettled { origin: OnceAdded, result: Result<JobId, Refusal> },
    /// The coordinator of this queue has learned of a job from its replica.
    Offered(QueueId),
    /// A job that a client waits for has ended.
    JobEnded(JobId),
    /// Another node holds a job that a client waits for, and the job has not ended.
    JobIsOpen(JobId),
    /// The queues that this name stands for were purged.
    Purged(Box<[u8]>),
    /// A queue has learned of a purge that was left to the sweep of policies.
    QueuePurged(QueueId),
    /// A purged job was taken out of its queue, and must end.
    PurgedJobSkipped(JobId),
    /// This node has taken over a job that has a key.
    KeyedJobTakenOver(JobId),
    /// Another node has changed this schedule.
    ScheduleChanged(Box<[u8]>),
}

/// What has become of a job that is to be replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Suspension {
    /// A worker has it, so it stays.
    Running,
    /// It was not queued, and will not be for a moment; or no owner has answered.
    Held,
    /// It was taken out of its queue.
    Dequeued,
    /// It would have been queued at `due`, and waits `until` instead.
    Postponed { due: UnixMillis, until: UnixMillis },
}

/// What concerns every owner. Each matches on it without a wildcard, so a new one forces a decision in each.
#[derive(Debug)]
pub(crate) enum Lifecycle {
    /// A member can be talked to again: it answers on a new link, or after it was taken for failing.
    NodeBack(NodeIndex),
    /// A member has answered on a new link for the first time, so its features are known.
    NodeAnswers(NodeIndex),
    /// A member had forgotten this node, with all that this node said meanwhile, and introduces itself again.
    NodeMeetsAgain(NodeIndex),
    /// A member has been silent for the node timeout, or was replaced. Its replicas no longer count.
    NodeSuspected(NodeIndex),
    /// A majority takes a member for failing.
    NodeFailed(NodeIndex),
    /// Owners must drop their references to the node. The repair scan frees its row afterwards.
    NodeForgotten(NodeIndex),
    /// The other members have removed this node from their cluster.
    Removed,
    /// The repair scan begins to tell these members what they missed.
    CatchingUp(NodeSet),
    /// The set of nodes that can coordinate queues has changed.
    CoordinatorsChanged,
    /// This node begins to leave the cluster, or stays after all.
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
            | Lifecycle::CatchingUp(_)
            | Lifecycle::Leaving(_)
            | Lifecycle::PolicyChanged
            | Lifecycle::Removed
            | Lifecycle::Restored
            | Lifecycle::Flushed => false,
        }
    }
}
