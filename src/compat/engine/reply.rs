//! The released replies and refusals.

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
        /// SHOW … WORKER. The shell adds which connection has the job.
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
        /// What a node knows, for the web page. It names the question, and no client.
        Piece { question: u64, piece: Box<Piece<'static>> },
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
        CoreReply::Pages { .. } | CoreReply::FoundQueues(_) => unreachable!("no released request has this reply"),
    }
}

released_enum! {
    /// Why a request was refused. The texts are in `command::reply`; they are published behaviour.
    ///
    /// A later reason appears as the nearest of these, and `command::reply::encode` writes its own text.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Refusal = CoreRefusal {
        /// RETRY 0 with more than one copy.
        AtMostOnceReplicated,
        /// DELAY is not below TTL.
        DelayNotBelowTtl,
        /// Fewer nodes can be reached than copies were asked for.
        NotEnoughNodes,
        /// The same, and it is this node's leaving that makes the difference.
        NotEnoughNodesLeaving,
        /// No other node takes this one for a member, so nobody would fetch the job.
        NoMember,
        /// SYNC, and fewer nodes that keep an append-only file can be reached than copies were asked for.
        NotEnoughDisks,
        /// SYNC at a node that keeps no append-only file.
        NoFile,
        /// The time to wait for copies is over.
        NotReplicated,
        /// The job was deleted, or its life was over, before it had its copies.
        GoneBeforeReplicated,
        /// MAXLEN is reached.
        QueueTooLong,
        /// The queue is as long as it may be.
        QueueFull,
        /// The queues of a tenant together hold as many jobs or bytes as they may.
        TenantFull,
        /// Clients add jobs to the queues of a tenant faster than they may.
        TenantTooFast,
        /// The queue is paused in input.
        Paused,
        /// The job was cancelled, or its queue was purged.
        Cancelled,
        /// MOVE is at work on this queue already.
        IsMoving,
        /// MOVE is at work on as many queues as it can.
        TooManyMoves,
        /// The same for REPLAY.
        TooManyReplays,
        /// CRON: there is no schedule with this name.
        NoSchedule,
        /// There is no room for more values of QCONF.
        PoliciesFull,
        /// ADDJOB with RETRY 0 to a topic.
        TopicAtMostOnce,
        /// GROUP with RETRY 0 or ASYNC.
        GroupUnconfirmed,
        /// GROUP in a strict queue, while most nodes are out of reach.
        NoMajority,
        /// The worker's token is not the job's last one.
        Stale,
        /// QBIND: the topic has as many bindings as it can, or there is no room for more values.
        TooManyBindings,
        /// This node is leaving and has no job.
        Leaving,
        /// WORKING: the job is not known here.
        UnknownJob,
        /// WORKING: half of the job's life is over.
        TooLate,
        /// WORKING: the job is older than its queue allows for that.
        OlderThanWorkingLimit,
        /// WORKING: the job is acknowledged.
        Acked,
        /// More memory is used than `maxmemory` allows.
        OutOfMemory,
        /// CLUSTER MEET: no row is left for another node.
        TooManyNodes,
        /// CLUSTER MEET: as many handshakes are under way as there may be.
        TooManyHandshakes,
        /// CLUSTER FORGET of this node.
        ForgetMyself,
        /// CLUSTER FORGET of a node that is not in the table.
        UnknownNode(value: NodeId),
    }
    from_core -> Refusal {
        CoreRefusal::ReplyTooLarge | CoreRefusal::RecordsTooLarge | CoreRefusal::FanOutTooLarge => Refusal::OutOfMemory,
        CoreRefusal::DiskLow | CoreRefusal::DiskFails => Refusal::OutOfMemory,
        CoreRefusal::TenantOverheadFull => Refusal::TenantFull,
        CoreRefusal::BarrierWithoutGroup | CoreRefusal::BarrierUnsupported => Refusal::GroupUnconfirmed,
        CoreRefusal::IsReplaying => Refusal::TooManyReplays,
        CoreRefusal::MemberTooOld => Refusal::NotEnoughNodes,
        CoreRefusal::BodyBeingRead => Refusal::QueueFull,
        CoreRefusal::OwnerUnanswered => Refusal::Stale,
        CoreRefusal::RetainedUnanswered(_) | CoreRefusal::Partial { .. } | CoreRefusal::PermitInTransaction => Refusal::NotEnoughNodes,
    }
}
