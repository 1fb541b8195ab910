//! What the engine answers: values, not text. `command::reply` turns them into RESP.

use std::net::IpAddr;

use super::effect::Rows;
use super::request::states::JobState;
use super::request::{PauseState, With};
use super::schedule::definition::Schedule;
use crate::bus::NodesConf;
use crate::types::extras::ENDED;
use crate::types::{
    Body, Comings, Ctime, Ended, Extras, Holdups, JobId, Millis, NodeId, Piece, QueueFigures, UnixMillis,
};

/// The answer to one request.
#[derive(Clone, Debug)]
pub enum Reply {
    /// Done.
    Ok,
    /// A count, or a retry period in seconds.
    Int(i64),
    /// The ID of the added job.
    JobId(JobId),
    /// The IDs of the jobs that were added together.
    JobIds(Vec<JobId>),
    /// ADDJOB … WITHSTATE.
    JobWithKey {
        /// The job.
        id: JobId,
        /// Whether it was added just now.
        is_new: bool,
    },
    /// Jobs handed out or shown.
    Jobs {
        /// The jobs, in the effects.
        rows: Rows,
        /// What is told about each beside queue, ID and body.
        with: With,
    },
    /// GETJOB found nothing.
    NoJob,
    /// SHOW does not know the job.
    NoSuchJob,
    /// QSTAT does not know the queue.
    NoSuchQueue,
    /// SHOW.
    Job(Box<JobDetails>),
    /// SHOW … WORKER. The shell adds which connection has the job.
    JobAndWorker(Box<JobDetails>),
    /// QSTAT.
    Queue(Box<QueueDetails>),
    /// QSCAN.
    QueueScan {
        /// Where to go on; 0 means done.
        cursor: u64,
        /// Names.
        queues: Vec<Box<[u8]>>,
    },
    /// JSCAN … REPLY ID.
    JobScan {
        /// Where to go on; 0 means done.
        cursor: u64,
        /// IDs.
        jobs: Vec<JobId>,
    },
    /// JSCAN … REPLY ALL.
    JobScanAll {
        /// Where to go on; 0 means done.
        cursor: u64,
        /// What SHOW would tell about each.
        jobs: Vec<JobDetails>,
    },
    /// CRON LIST.
    Schedules(Vec<ScheduleDetails>),
    /// CRON GET.
    Schedule(Box<ScheduleDetails>),
    /// WAITJOB: the jobs in the order in which they were named.
    Ends(Vec<(JobId, JobEnd)>),
    /// PAUSE: the state after it.
    Pause(PauseState),
    /// QCONF GET and LIST: rows of words.
    Words(Vec<Vec<Vec<u8>>>),
    /// QLEN, QSTAT and QSCAN with GLOBAL.
    Global(Box<GlobalFigures>),
    /// What a node knows, for the web page. It names the question, and no client.
    Piece {
        /// To which question.
        question: u64,
        /// What was found.
        piece: Box<Piece<'static>>,
    },
    /// The pages of the nodes that have answered `Request::AskPages`. It names no client.
    Pages {
        /// From the request.
        ticket: u64,
        /// In the order of their arrival.
        pages: Vec<(NodeId, Piece<'static>)>,
    },
    /// The answer to `Request::FindQueues`.
    FoundQueues(Box<super::request::pages::FoundQueues>),
    /// HELLO.
    Hello {
        /// This node.
        me: NodeId,
        /// All members, this node included.
        nodes: Vec<HelloNode>,
    },
    /// CLUSTER MYID.
    NodeId(NodeId),
    /// CLUSTER NODES.
    Nodes(Box<NodesConf>),
    /// CLUSTER INFO.
    ClusterInfo(Box<ClusterInfo>),
    /// CLUSTER LEAVING without argument.
    Leaving(bool),
    /// Refused, with the reason.
    Refused(Refusal),
}

/// Everything SHOW tells about a job, in its order.
#[derive(Clone, Debug)]
pub struct JobDetails {
    /// The job's ID.
    pub id: JobId,
    /// `None` for the record of an acknowledgement whose job is not known here.
    pub queue: Option<Box<[u8]>>,
    /// Its state.
    pub state: JobState,
    /// Copies asked for.
    pub replicate: u16,
    /// What remains of its life.
    pub ttl: Millis,
    /// Creation time.
    pub ctime: Ctime,
    /// DELAY as given.
    pub delay: Millis,
    /// RETRY as given.
    pub retry: Millis,
    /// How often a worker gave it back.
    pub nacks: u16,
    /// How often it was queued again for other reasons.
    pub additional_deliveries: u16,
    /// Nodes that may hold a copy.
    pub nodes_delivered: Vec<NodeId>,
    /// Nodes that confirmed the current step.
    pub nodes_confirmed: Vec<NodeId>,
    /// Time until it is queued (again); `None` is never.
    pub next_requeue: Option<Millis>,
    /// Time until the node looks at it next; `None` is never.
    pub next_awake: Option<Millis>,
    /// Its body; `None` for the record of an acknowledgement whose job is not known here.
    pub body: Option<Body>,
    /// What only some jobs have.
    pub extras: Extras<'static>,
    /// Whether a worker has it that got it from this node.
    pub in_flight: bool,
}

impl JobDetails {
    /// The word of SHOW for the state: a job that is over and has left its trace is `done`.
    pub fn state_word(&self) -> &'static str {
        if self.extras.get(ENDED).is_some() { "done" } else { self.state.word() }
    }
}

/// Everything CRON GET tells about a schedule.
#[derive(Clone, Debug)]
pub struct ScheduleDetails {
    /// Its name.
    pub name: Box<[u8]>,
    /// What it says.
    pub schedule: Schedule,
    /// Whether it is paused.
    pub is_paused: bool,
    /// When it runs next, by the clocks of its place.
    pub next: Option<String>,
    /// The last time that it ran for.
    pub last: Option<String>,
    /// The job that it added then.
    pub last_job: Option<JobId>,
}

/// What WAITJOB tells about a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobEnd {
    /// It is not over.
    Open,
    /// It is over: reason, time and result, as far as they are known.
    Ended(Extras<'static>),
    /// No node knows it.
    Unknown,
}

/// What all nodes know about queues.
#[derive(Clone, Debug)]
pub struct GlobalFigures {
    /// Which of the three questions it answers.
    pub about: GlobalAbout,
    /// The queues, each with the sums over all nodes.
    pub queues: Vec<QueueFigures>,
    /// How many nodes have told theirs, this one included.
    pub nodes: u64,
    /// How many members have not: they are away, did not answer in time, or speak only the protocol of RC1.
    pub silent: u64,
    /// How old the figures are at the most.
    pub age: Millis,
}

/// What was asked about all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GlobalAbout {
    /// QLEN.
    Len,
    /// QSTAT.
    Queue,
    /// QSCAN.
    Scan {
        /// Where to go on; 0 means done.
        cursor: u64,
    },
}

/// Everything QSTAT tells about a queue, in its order.
#[derive(Clone, Debug)]
pub struct QueueDetails {
    /// Its name.
    pub name: Box<[u8]>,
    /// Jobs queued here.
    pub len: u64,
    /// Time since it came into being.
    pub age: Millis,
    /// Time since a job was queued or fetched.
    pub idle: Millis,
    /// Clients waiting for a job.
    pub blocked: u64,
    /// Nodes that sent jobs lately.
    pub import_from: Vec<NodeId>,
    /// Jobs per second that other nodes send.
    pub import_rate: u64,
    /// Jobs queued so far, for any reason.
    pub jobs_in: u64,
    /// Jobs handed out so far.
    pub jobs_out: u64,
    /// Which ways are closed.
    pub pause: PauseState,
    /// Time since the first job in it was created; zero without jobs.
    pub oldest: Millis,
    /// Jobs of it that workers have; see [`QueueFacts::in_flight`].
    pub in_flight: u64,
    /// How many of its jobs have ended on this node, and why.
    pub ended: Ended,
    /// How many came for the first time, and how many came back.
    pub comings: Comings,
    /// Jobs that came from other nodes, since workers waited here, and jobs that went there.
    pub moved: Moved,
    /// What keeps its jobs from workers: `none`, `pause`, `groups` or `limits`.
    pub held_by: &'static str,
    /// How many groups have jobs in it.
    pub groups: u64,
}

/// How many jobs of a queue have changed their node, since the queue came into being.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Moved {
    /// They came here.
    pub came: u64,
    /// They went elsewhere.
    pub went: u64,
}

/// What is told about each of many queues, without being asked for one by one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueFacts {
    /// Its name.
    pub name: Box<[u8]>,
    /// Jobs queued here.
    pub len: u64,
    /// Clients waiting for a job.
    pub blocked: u32,
    /// Jobs queued so far, for any reason.
    pub jobs_in: u64,
    /// Jobs handed out so far.
    pub jobs_out: u64,
    /// Jobs that workers got from this node, or asked it for more time for, and that have neither been acknowledged nor
    /// queued again since, here or, as far as this node has heard, elsewhere. At-most-once jobs, which are never queued
    /// again, count until they are acknowledged or expire.
    pub in_flight: u32,
    /// Jobs that came from other nodes and went there.
    pub moved: Moved,
    /// When the first job in it was created, if there is one.
    pub oldest: Option<UnixMillis>,
    /// Which ways are closed.
    pub pause: PauseState,
    /// How many of its jobs have ended on this node, and why.
    pub ended: Ended,
    /// How many came for the first time, and how many came back.
    pub comings: Comings,
    /// What keeps its jobs from workers.
    pub holdups: Holdups,
}

/// A node as HELLO shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HelloNode {
    /// Its identity.
    pub id: NodeId,
    /// Its address; `None` if not known: this node before another one contacted it, or a node that was lost.
    pub ip: Option<IpAddr>,
    /// Its client port.
    pub port: u16,
    /// Lower is better: 1, 5, 10 or 100.
    pub priority: u8,
}

/// CLUSTER INFO.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterInfo {
    /// Members and handshakes, this node included.
    pub known_nodes: u64,
    /// Other members that could hold a copy now.
    pub reachable_nodes: u64,
    /// Members, this node included.
    pub size: u64,
    /// Other nodes answer, but none of them takes this one for a member.
    pub refused: bool,
    /// Members whose links come from another address than they are known by.
    pub translated_nodes: u64,
    /// Bus messages sent.
    pub messages_sent: u64,
    /// Bus messages received.
    pub messages_received: u64,
    /// Messages sent by which jobs find their workers.
    pub matching_sent: u64,
    /// Jobs that came from the queues of other nodes.
    pub jobs_came: u64,
    /// Jobs that went to the queues of other nodes.
    pub jobs_went: u64,
}

impl ClusterInfo {
    /// The word for `cluster_state`.
    pub fn state(&self) -> &'static str {
        if self.refused { "fail" } else { "ok" }
    }
}

/// Why a request was refused. The texts are in `command::reply`; they are published behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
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
    /// The records, queues or blocked requests of a tenant take as many bytes as they may.
    TenantOverheadFull,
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
    /// Only the reserve of the disk is left.
    DiskLow,
    /// The append-only file cannot be written.
    DiskFails,
    /// CLUSTER MEET: no row is left for another node.
    TooManyNodes,
    /// CLUSTER MEET: as many handshakes are under way as there may be.
    TooManyHandshakes,
    /// CLUSTER FORGET of this node.
    ForgetMyself,
    /// CLUSTER FORGET of a node that is not in the table.
    UnknownNode(NodeId),
    /// The reply would exceed `maxmemory-clients`.
    ReplyTooLarge,
    /// The records of a command would exceed `maxmemory`.
    RecordsTooLarge,
    /// The same for the records of the jobs that a topic would make.
    FanOutTooLarge,
    /// REPLAY is at work on this queue already.
    IsReplaying,
    /// QREAD: so many nodes did not answer.
    RetainedUnanswered(u32),
    /// A forwarded command has no answer, and may have taken effect.
    OwnerUnanswered,
    /// GETJOB in a transaction would have to wait for another node's permit.
    PermitInTransaction,
    /// A member would ignore an option of the command.
    MemberTooOld,
    /// A binding's filter needs the job's body, which is being read from the disk.
    BodyBeingRead,
    /// BARRIER without GROUP.
    BarrierWithoutGroup,
    /// BARRIER while a member would deliver the job at once.
    BarrierUnsupported,
    /// A command may have left jobs out.
    Partial {
        /// How many it has handled.
        jobs: u64,
        /// Why not all.
        cause: PartialCause,
    },
}

/// Why a command on many jobs may have left some out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartialCause {
    /// So many nodes did not answer.
    Unanswered(u32),
    /// A node runs too many such commands.
    Busy,
    /// A queue refuses dead letters.
    Refused,
    /// A node could not read spilled bodies.
    Unreadable,
    /// A node is handing its jobs over.
    Draining,
    /// A cause that a later version knows.
    Other,
}

impl Refusal {
    /// In a few words, why a job was not admitted: for the status of a task that will try again.
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Refusal::OutOfMemory | Refusal::FanOutTooLarge => "out of memory",
            Refusal::DiskLow => "the disk is nearly full",
            Refusal::DiskFails => "the AOF cannot be written",
            Refusal::BodyBeingRead => "a spilled body is being read",
            Refusal::Paused => "the queue is paused",
            Refusal::QueueFull | Refusal::QueueTooLong => "the queue is full",
            Refusal::TenantFull | Refusal::TenantOverheadFull | Refusal::TenantTooFast => {
                "the tenant is over its quota"
            }
            Refusal::AtMostOnceReplicated => "RETRY 0 needs REPLICATE 1",
            Refusal::TopicAtMostOnce => "a topic takes no job with RETRY 0",
            Refusal::GroupUnconfirmed => "GROUP excludes RETRY 0 and ASYNC",
            Refusal::BarrierWithoutGroup => "BARRIER needs GROUP",
            Refusal::BarrierUnsupported => "a node is too old for BARRIER",
            Refusal::DelayNotBelowTtl => "DELAY is not below TTL",
            Refusal::NoFile | Refusal::NotEnoughDisks => "too few nodes have an append-only file",
            _ => "too few nodes accept a replica",
        }
    }
}
