//! The reasons for which the engine refuses a request. `command::reply` has their texts.

use super::policy::PolicyField;
use crate::types::{EndReason, Millis, NodeId};

/// Why the engine refused a request. `command::reply` has the error texts, which must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// RETRY 0 with more than one replica.
    AtMostOnceReplicated,
    /// DELAY is not below TTL.
    DelayNotBelowTtl,
    /// Fewer nodes are reachable than replicas were requested.
    NotEnoughNodes,
    /// Like `NotEnoughNodes`, but there would be enough if this node were not leaving.
    NotEnoughNodesLeaving,
    /// No other node accepts this one as a member, so no worker would fetch the job.
    NoMember,
    /// SYNC, and fewer nodes with an AOF are reachable than replicas were requested.
    NotEnoughDisks,
    /// SYNC at a node that keeps no append-only file.
    NoFile,
    /// Replication timed out.
    NotReplicated,
    /// The job was deleted or expired before it was replicated.
    GoneBeforeReplicated,
    /// MAXLEN is reached.
    QueueTooLong,
    /// The queue has reached `max-length` or `max-bytes`.
    QueueFull,
    /// A tenant has reached its limit on jobs or body bytes.
    TenantFull,
    /// A tenant's job records, queues or blocked requests have reached its limit on bytes.
    TenantOverheadFull,
    /// A tenant has reached its `tenant-rate`.
    TenantTooFast,
    /// The queue is paused in input.
    Paused,
    /// The job was cancelled, or its queue was purged.
    Cancelled,
    /// A MOVE of this queue is already running.
    IsMoving,
    /// The maximum number of MOVE operations is running.
    TooManyMoves,
    /// The maximum number of REPLAY operations is running.
    TooManyReplays,
    /// CRON: there is no schedule with this name.
    NoSchedule,
    /// The policy map is full.
    PoliciesFull,
    /// ADDJOB with RETRY 0 to a topic.
    TopicAtMostOnce,
    /// QCONF SET of a field that does not act on a topic.
    FieldAtTopic(PolicyField),
    /// QBIND would make a topic of a queue that has such a field.
    TopicWithField(PolicyField),
    /// QBIND would make a topic of a queue whose schedule has options that do not act there.
    TopicWithSchedule,
    /// DEDUP without WINDOW for a job that fans out at once.
    KeyAtTopic,
    /// MAXLEN for a job of a topic.
    MaxlenAtTopic,
    /// QCONF SET would combine `aging` with `order lifo`.
    AgingWithLifo,
    /// REPLACE has found a job that has started, and the new one cannot follow it.
    CannotReplace,
    /// CRON SET has a GROUP, and its queue's policy is at most once.
    ScheduleNeedsLease,
    /// Too many jobs of a task's schedules wait in its queue.
    TicksPileUp,
    /// A package has resent a job whose only replica may be on the node that did not reply.
    AtMostOnceResent,
    /// QLEN … GLOBAL lacks the answers of some nodes.
    PartialLength {
        /// The sum of the answers.
        jobs: u64,
        /// How many nodes did not answer.
        silent: u32,
    },
    /// ENQUEUE IN or CANCEL IN has found nothing, and names the queue that dead letters are in.
    NamesDeadLetterQueue,
    /// No queue has the name, which looks like a pattern of another message broker.
    ForeignWildcard,
    /// No queue has the name that MOVE got, which looks like a pattern.
    MoveOfPattern,
    /// MOVE without a destination, for a queue that has no dead letters.
    NoDeadLetterQueue,
    /// STOP of a MOVE or REPLAY that this member of a cluster does not know.
    NothingToStop,
    /// REPLAY of a queue that retains no jobs.
    NothingRetained,
    /// GROUP with RETRY 0 or ASYNC.
    GroupUnconfirmed,
    /// GROUP in a queue with `group-order strict`, while no majority of the nodes is reachable.
    NoMajority,
    /// The worker's fencing token is not the job's latest.
    Stale,
    /// QBIND: the topic has reached its limit on bindings, or the policy map is full.
    TooManyBindings,
    /// This node is leaving and has no job.
    Leaving,
    /// WORKING: the job is not known here.
    UnknownJob,
    /// WORKING: half of the job's TTL has elapsed.
    TooLate,
    /// WORKING: the job is older than its queue's `working-limit`.
    OlderThanWorkingLimit,
    /// WORKING: the job is acknowledged.
    Acked,
    /// More memory is used than `maxmemory` allows.
    OutOfMemory,
    /// The queue of the job has nearly filled the node, and the rest is kept for other queues.
    Crowded,
    /// CRON DECLARE: a schedule of another queue has one of the names.
    ScheduleOfOtherQueue,
    /// A worker of 0.13.0 is about to set schedules that a later one has declared.
    SchedulesDeclared,
    /// Only the reserve of the disk is left.
    DiskLow,
    /// The append-only file cannot be written.
    DiskFails,
    /// QPURGE: a node cannot write that jobs have left the queue, so a restart would expose them to the purge.
    HandOffsUnwritten,
    /// CLUSTER MEET: the node table is full.
    TooManyNodes,
    /// CLUSTER MEET: the maximum number of handshakes is in progress.
    TooManyHandshakes,
    /// CLUSTER FORGET of this node.
    ForgetMyself,
    /// CLUSTER FORGET of a node that is not in the table.
    UnknownNode(NodeId),
    /// The reply would exceed `maxmemory-clients`.
    ReplyTooLarge,
    /// The AOF records of a command would exceed `maxmemory`.
    RecordsTooLarge,
    /// The AOF records of a topic's fan-out would exceed `maxmemory`.
    FanOutTooLarge,
    /// A REPLAY of this queue is already running.
    IsReplaying,
    /// QREAD: this many nodes did not answer.
    RetainedUnanswered(u32),
    /// A forwarded command has no answer, and may have taken effect.
    OwnerUnanswered,
    /// SHOW … GLOBAL has not found the job, and a node that may know it has not answered.
    JobUnanswered,
    /// ENQUEUE names a prepared job that has ended before its commit, for this reason.
    EndedBeforeCommit(EndReason),
    /// The user may read the job of CANCEL BATCH, but may not write to its queue.
    MayNotCancel,
    /// GETJOB in a transaction would have to wait for another node's permit.
    PermitInTransaction,
    /// LIMIT TAKE would have to wait this long, which is more than its WITHIN.
    Limited(Millis),
    /// LIMIT names something without a rate that the subcommand counts against.
    NoSuchLimit,
    /// LIMIT TAKE names something whose output is paused.
    LimitPaused,
    /// The coordinator has not answered a LIMIT.
    LimitUnanswered,
    /// QCONF SET has `limit` for a name with a slash.
    LimitOfPartition,
    /// QCONF SET would give a shared limit a `limit` of its own.
    LimitOfLimit,
    /// QCONF SET names a `limit` that has no limits.
    UnknownLimit,
    /// A member would ignore an option of the command.
    MemberTooOld,
    /// A binding's filter needs the job's body, which is being read from the disk.
    BodyBeingRead,
    /// BARRIER without GROUP.
    BarrierWithoutGroup,
    /// BARRIER while a member is too old for it, and would deliver the job at once.
    BarrierUnsupported,
    /// AFTER while a node is too old for it, and would deliver the job at once.
    AfterUnsupported,
    /// MAXWAIT while a node is too old for it.
    MaxWaitUnsupported,
    /// A successor would wait for a job that waits for its predecessor.
    Cycle,
    /// The job that has the key does not wait for all members of the new one.
    MoreMembers,
    /// A command may have left jobs out.
    Partial {
        /// How many jobs the command has handled.
        jobs: u64,
        /// Why it may have missed others.
        cause: PartialCause,
    },
}

/// Why a command on many jobs may have left some out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartialCause {
    /// This many nodes did not answer.
    Unanswered(u32),
    /// A node runs too many such commands.
    Busy,
    /// A queue refuses dead letters.
    Refused,
    /// A node could not read spilled bodies.
    Unreadable,
    /// A node is handing its jobs over.
    Draining,
    /// A cause that only a later version knows.
    Other,
}

impl Refusal {
    /// Returns a short reason why a job was not admitted, for the status of a background task that will
    /// retry.
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Refusal::OutOfMemory | Refusal::FanOutTooLarge => "out of memory",
            Refusal::ScheduleOfOtherQueue => "a schedule of another queue has that name",
            Refusal::SchedulesDeclared => "newer workers declare the schedules",
            Refusal::Crowded => "the queue has nearly filled the node",
            Refusal::DiskLow => "the disk is nearly full",
            Refusal::DiskFails => "the AOF cannot be written",
            Refusal::BodyBeingRead => "a spilled body is being read",
            Refusal::Paused => "the queue is paused",
            Refusal::QueueFull | Refusal::QueueTooLong => "the queue is full",
            Refusal::TicksPileUp => "1,000 scheduled jobs wait for a worker",
            Refusal::TenantFull | Refusal::TenantOverheadFull | Refusal::TenantTooFast => {
                "the tenant is over its quota"
            }
            Refusal::AtMostOnceReplicated => "RETRY 0 needs REPLICATE 1",
            Refusal::TopicAtMostOnce => "a topic takes no job with RETRY 0",
            Refusal::GroupUnconfirmed => "GROUP excludes RETRY 0 and ASYNC",
            Refusal::BarrierWithoutGroup => "BARRIER needs GROUP",
            Refusal::BarrierUnsupported => "a node is too old for BARRIER",
            Refusal::AfterUnsupported => "a node is too old for AFTER",
            Refusal::DelayNotBelowTtl => "DELAY is not below TTL",
            Refusal::NoFile | Refusal::NotEnoughDisks => "too few nodes have an append-only file",
            _ => "too few nodes accept a replica",
        }
    }
}
