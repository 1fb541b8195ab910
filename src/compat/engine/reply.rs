//! The released `Reply` and `Refusal` of the engine, which are frozen copies of the server's internal enums
//! (see `compat/mod.rs`).
//!
//! Programs may match these enums exhaustively, so they cannot gain variants. `released_enum!` declares each
//! with its conversions, and the `from_core` block converts the variants that were added later.

use crate::bus::NodesConf;
use crate::compat::{Convert, released_enum};
use crate::engine::internal::{Refusal as CoreRefusal, Reply as CoreReply};
use crate::engine::{
    ClusterInfo, GlobalFigures, HelloNode, JobDetails, JobEnd, PauseState, QueueDetails, Rows,
    ScheduleDetails, With,
};
use crate::types::{JobId, NodeId, Piece};

released_enum! {
    /// The answer to one request.
    #[derive(Clone, Debug)]
    pub enum Reply = CoreReply {
        /// Done.
        Ok,
        /// A count, or a retry period in seconds.
        Int(value: i64),
        /// The ID of the added job.
        JobId(value: JobId),
        /// The IDs of the jobs that were added together.
        JobIds(value: Vec<JobId>),
        /// ADDJOB … WITHSTATE.
        JobWithKey { id: JobId, is_new: bool },
        /// Jobs handed out or shown.
        Jobs { rows: Rows, with: With },
        /// GETJOB found nothing.
        NoJob,
        /// SHOW does not know the job.
        NoSuchJob,
        /// QSTAT does not know the queue.
        NoSuchQueue,
        /// SHOW.
        Job(value: Box<JobDetails>),
        /// SHOW … WORKER. The network layer adds which connection has the job.
        JobAndWorker(value: Box<JobDetails>),
        /// QSTAT.
        Queue(value: Box<QueueDetails>),
        /// QSCAN.
        QueueScan { cursor: u64, queues: Vec<Box<[u8]>> },
        /// JSCAN … REPLY ID.
        JobScan { cursor: u64, jobs: Vec<JobId> },
        /// JSCAN … REPLY ALL.
        JobScanAll { cursor: u64, jobs: Vec<JobDetails> },
        /// CRON LIST.
        Schedules(value: Vec<ScheduleDetails>),
        /// CRON GET.
        Schedule(value: Box<ScheduleDetails>),
        /// WAITJOB: the jobs in the order in which they were named.
        Ends(value: Vec<(JobId, JobEnd)>),
        /// PAUSE: the state after it.
        Pause(value: PauseState),
        /// QCONF GET and LIST: rows of words.
        Words(value: Vec<Vec<Vec<u8>>>),
        /// QLEN, QSTAT and QSCAN with GLOBAL.
        Global(value: Box<GlobalFigures>),
        /// One page of a node's jobs or queues for the dashboard. `question` is the request ID, and there is
        /// no client.
        Piece { question as request_id: u64, piece: Box<Piece<'static>> },
        /// HELLO.
        Hello { me: NodeId, nodes: Vec<HelloNode> },
        /// CLUSTER MYID.
        NodeId(value: NodeId),
        /// CLUSTER NODES.
        Nodes(value: Box<NodesConf>),
        /// CLUSTER INFO.
        ClusterInfo(value: Box<ClusterInfo>),
        /// CLUSTER LEAVING without argument.
        Leaving(value: bool),
        /// Refused, with the reason.
        Refused(value: Refusal),
    }
    from_core -> Reply {
        CoreReply::Nacked(state) => Reply::Int(state.is_returned().into()),
        CoreReply::QueueOfPausedTopic(queue, _) => Reply::Queue(queue.clone()),
        CoreReply::IsTopic(_) | CoreReply::NamesDeadLetters(_) => Reply::Refused(Refusal::TooManyBindings),
        CoreReply::Status(_) | CoreReply::Pages { .. } | CoreReply::FoundQueues(_) | CoreReply::PurgeChecked { .. } => {
            unreachable!("no released request has this reply")
        },
    }
}

released_enum! {
    /// Why a request was refused. The error texts in `command::reply` are part of the public interface.
    ///
    /// A reason that was added later appears as the closest of these, but `command::reply::encode` writes its
    /// own text.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Refusal = CoreRefusal {
        /// RETRY 0 with more than one replica.
        AtMostOnceReplicated,
        /// DELAY is not below TTL.
        DelayNotBelowTtl,
        /// Fewer nodes are reachable than replicas were requested.
        NotEnoughNodes,
        /// Too few nodes are reachable, but only because this node is leaving.
        NotEnoughNodesLeaving,
        /// No other node considers this one a member, so no worker would fetch the job.
        NoMember,
        /// SYNC, and fewer nodes with an append-only file are reachable than replicas were requested.
        NotEnoughDisks,
        /// SYNC at a node that keeps no append-only file.
        NoFile,
        /// Replication has timed out.
        NotReplicated,
        /// The job was deleted, or expired, before it was replicated.
        GoneBeforeReplicated,
        /// MAXLEN is reached.
        QueueTooLong,
        /// The queue has reached its maximum length.
        QueueFull,
        /// The queues of a tenant have reached their limit of jobs or bytes.
        TenantFull,
        /// The tenant's rate limit for adding jobs is exceeded.
        TenantTooFast,
        /// The queue is paused in input.
        Paused,
        /// The job was cancelled, or its queue was purged.
        Cancelled,
        /// A MOVE is already running on this queue.
        IsMoving,
        /// The limit of concurrent MOVEs is reached.
        TooManyMoves,
        /// The limit of concurrent REPLAYs is reached.
        TooManyReplays,
        /// CRON: there is no schedule with this name.
        NoSchedule,
        /// QCONF: the capacity for policy values is exhausted.
        PoliciesFull,
        /// ADDJOB with RETRY 0 to a topic.
        TopicAtMostOnce,
        /// GROUP with RETRY 0 or ASYNC.
        GroupUnconfirmed,
        /// GROUP in a strict queue, while no majority of nodes is reachable.
        NoMajority,
        /// The worker's token is not the job's last one.
        Stale,
        /// QBIND: the topic has reached its limit of bindings, or the capacity for policy values is
        /// exhausted.
        TooManyBindings,
        /// This node is leaving and has no job.
        Leaving,
        /// WORKING: the job is not known here.
        UnknownJob,
        /// WORKING: half of the job's TTL has passed.
        TooLate,
        /// WORKING: the job is older than its queue's limit for WORKING.
        OlderThanWorkingLimit,
        /// WORKING: the job is acknowledged.
        Acked,
        /// More memory is used than `maxmemory` allows.
        OutOfMemory,
        /// CLUSTER MEET: the node table is full.
        TooManyNodes,
        /// CLUSTER MEET: the limit of concurrent handshakes is reached.
        TooManyHandshakes,
        /// CLUSTER FORGET of this node.
        ForgetMyself,
        /// CLUSTER FORGET of a node that is not in the table.
        UnknownNode(value: NodeId),
    }
    from_core -> Refusal {
        CoreRefusal::ReplyTooLarge | CoreRefusal::RecordsTooLarge | CoreRefusal::FanOutTooLarge => Refusal::OutOfMemory,
        CoreRefusal::DiskLow | CoreRefusal::DiskFails | CoreRefusal::HandOffsUnwritten => Refusal::OutOfMemory,
        CoreRefusal::TenantOverheadFull => Refusal::TenantFull,
        CoreRefusal::BarrierWithoutGroup | CoreRefusal::BarrierUnsupported => Refusal::GroupUnconfirmed,
        CoreRefusal::IsReplaying => Refusal::TooManyReplays,
        CoreRefusal::MemberTooOld | CoreRefusal::AfterUnsupported => Refusal::NotEnoughNodes,
        CoreRefusal::BodyBeingRead => Refusal::QueueFull,
        CoreRefusal::OwnerUnanswered => Refusal::Stale,
        CoreRefusal::JobUnanswered => Refusal::NotEnoughNodes,
        CoreRefusal::RetainedUnanswered(_) | CoreRefusal::Partial { .. } | CoreRefusal::PermitInTransaction => Refusal::NotEnoughNodes,
    }
}
