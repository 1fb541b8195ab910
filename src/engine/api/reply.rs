//! The engine's replies, as typed values. `command::reply` encodes them as RESP.

use std::net::IpAddr;

use super::effect::Rows;
use super::refusal::Refusal;
use super::request::states::JobState;
use super::request::{PauseState, With};
use super::schedule::definition::Schedule;
use crate::bus::NodesConf;
use crate::types::batch::{MemberRow, Tally};
use crate::types::extras::ENDED;
use crate::types::job_view::{JobStatus, WorkerFacts};
use crate::types::why::Why;
use crate::types::{
    Body, Comings, Ctime, Ended, Extras, HeldBy, Holdups, JobId, LimitUse, Millis, NodeId, QueueFigures,
    UnixMillis,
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
    /// NACK … WITHSTATE.
    Nacked(NackState),
    /// Jobs that are delivered (GETJOB) or only shown (QPEEK).
    Jobs {
        /// The jobs, which are stored in the effects.
        rows: Rows,
        /// The fields to include in addition to queue, ID and body.
        with: With,
    },
    /// GETJOB found nothing.
    NoJob,
    /// SHOW does not know the job.
    NoSuchJob,
    /// QSTAT does not know the queue, or LIMIT GET the limit.
    NoSuchQueue,
    /// SHOW.
    Job(Box<JobDetails>),
    /// SHOW … WORKER. The driver adds the connection that has the job.
    JobAndWorker(Box<JobDetails>),
    /// SHOW … GLOBAL.
    Status(Box<StatusReport>),
    /// MEMBERS.
    Members {
        /// The cursor of the next page, or 0.
        cursor: u32,
        /// The members.
        rows: Vec<MemberRow>,
    },
    /// QSTAT.
    Queue(Box<QueueDetails>),
    /// QSCAN.
    QueueScan {
        /// The cursor of the next page, or 0 at the end.
        cursor: u64,
        /// Names.
        queues: Vec<Box<[u8]>>,
    },
    /// JSCAN … REPLY ID.
    JobScan {
        /// The cursor of the next page, or 0 at the end.
        cursor: u64,
        /// IDs.
        jobs: Vec<JobId>,
    },
    /// JSCAN … REPLY ALL.
    JobScanAll {
        /// The cursor of the next page, or 0 at the end.
        cursor: u64,
        /// The fields of SHOW for each job.
        jobs: Vec<JobDetails>,
    },
    /// CRON LIST.
    Schedules(Vec<ScheduleDetails>),
    /// CRON GET.
    Schedule(Box<ScheduleDetails>),
    /// WAITJOB: the jobs in the order in which they were named.
    Ends {
        /// The jobs, in the order of the request.
        ends: Vec<(JobId, JobEnd)>,
        /// Whether each row also has the job's successor.
        with_successor: bool,
    },
    /// PAUSE: the resulting state.
    Pause(PauseState),
    /// QSTAT of a queue that this paused topic holds back.
    QueueOfPausedTopic(Box<QueueDetails>, Box<[u8]>),
    /// The refusal to pause a topic's output, with its bound queues.
    IsTopic(Vec<Box<[u8]>>),
    /// The refusal to purge the dead letters of this pattern by their name in the metrics.
    NamesDeadLetters(Box<[u8]>),
    /// The refusal of a partition's key in place of this percent-encoded name.
    NamesPartition(Box<[u8]>),
    /// LIMIT GET.
    Limit(Box<LimitDetails>),
    /// QCONF GET and LIST, and LIMIT LIST: rows of strings.
    Words(Vec<Vec<Vec<u8>>>),
    /// QLEN, QSTAT and QSCAN with GLOBAL.
    Global(Box<GlobalFigures>),
    /// The pages of the nodes that have answered `Request::AskPages`. It is addressed by ticket, not to a
    /// client.
    Pages(Box<super::request::pages::Answers>),
    /// The answer to `Request::FindQueues`.
    FoundQueues(Box<super::request::pages::FoundQueues>),
    /// The answer to `QueueRequest::CheckPurge`.
    PurgeChecked {
        /// The name or prefix of the queues.
        name: Box<[u8]>,
        /// Whether they can be purged.
        is_allowed: bool,
    },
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

/// What a NACK has done to its job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NackState {
    /// Nothing, as for a job that is already queued again.
    Unchanged,
    /// The job will be delivered again.
    Retrying,
    /// This NACK has dead-lettered the job.
    Dead,
    /// An earlier NACK has dead-lettered the job.
    AlreadyDead,
    /// The job has ended, because it was cancelled while its worker had it.
    Cancelled,
}

impl NackState {
    /// Returns whether the job counts in the reply to a NACK without WITHSTATE.
    pub(crate) fn is_returned(self) -> bool {
        self != NackState::Unchanged
    }

    pub(crate) const fn word(self) -> &'static str {
        match self {
            NackState::Unchanged => "unchanged",
            NackState::Retrying => "retrying",
            NackState::Dead => "dead",
            NackState::AlreadyDead => "already-dead",
            NackState::Cancelled => "cancelled",
        }
    }
}

/// What has become of a job.
#[derive(Clone, Debug)]
pub struct StatusReport {
    pub(crate) job: JobDetails,
    pub(crate) status: JobStatus,
    /// The number of the running attempt, or else of the last failed one.
    pub(crate) attempt: u32,
    /// The job's dead letter, while that waits for a redrive.
    pub(crate) letter: Option<JobDetails>,
    /// Whether the reply has the fields of WORKER.
    pub(crate) with_worker: bool,
    /// The worker, if it uses another node. The driver knows those of this node.
    pub(crate) worker: Option<WorkerFacts>,
    /// How many nodes that might know better have not answered.
    pub(crate) silent: u32,
    /// With BRIEF: what has become of the job's members, if it has any.
    pub(crate) members: Option<Tally>,
    /// Why the job waits, if it does, and how many nodes have not answered about its queue.
    pub(crate) why: Option<Why>,
    pub(crate) silent_about_queue: u32,
}

/// The fields of SHOW for one job, in the order of the reply.
#[derive(Clone, Debug)]
pub struct JobDetails {
    /// The job's ID.
    pub id: JobId,
    /// `None` for the record of an acknowledgement whose job is not known here.
    pub queue: Option<Box<[u8]>>,
    /// Its state.
    pub state: JobState,
    /// The requested number of replicas.
    pub replicate: u16,
    /// The remaining time to live.
    pub ttl: Millis,
    /// Creation time.
    pub ctime: Ctime,
    /// DELAY as given.
    pub delay: Millis,
    /// RETRY as given.
    pub retry: Millis,
    /// The number of NACKs.
    pub nacks: u16,
    /// How often it was queued again for other reasons.
    pub additional_deliveries: u16,
    /// The nodes that may hold a replica.
    pub nodes_delivered: Vec<NodeId>,
    /// The nodes that have confirmed the replication or acknowledgement in progress.
    pub nodes_confirmed: Vec<NodeId>,
    /// Time until it is queued (again); `None` is never.
    pub next_requeue: Option<Millis>,
    /// Time until the node next processes the job. `None` means never.
    pub next_awake: Option<Millis>,
    /// Its body; `None` for the record of an acknowledgement whose job is not known here.
    pub body: Option<Body>,
    /// The job's optional fields.
    pub extras: Extras<'static>,
    /// Whether this node has delivered the job to a worker that still has it.
    pub in_flight: bool,
}

impl JobDetails {
    /// Returns the state's name for SHOW. An ended job of which only the outcome remains is `done`.
    pub fn state_word(&self) -> &'static str {
        if self.extras.get(ENDED).is_some() { "done" } else { self.state.word() }
    }
}

/// The fields of CRON GET for one schedule.
#[derive(Clone, Debug)]
pub struct ScheduleDetails {
    /// Its name.
    pub name: Box<[u8]>,
    /// Its definition.
    pub schedule: Schedule,
    /// Whether it is paused.
    pub is_paused: bool,
    /// The next run time, in the schedule's time zone.
    pub next: Option<String>,
    /// The scheduled time of the last run.
    pub last: Option<String>,
    /// The job that the last run added.
    pub last_job: Option<JobId>,
}

/// The state of one job in the reply to WAITJOB.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobEnd {
    /// The job has not ended.
    Open,
    /// The job has ended. The extras hold the reason, time and result, as far as they are known.
    Ended(Extras<'static>),
    /// No node knows it.
    Unknown,
}

/// Queue statistics that were collected from all nodes.
#[derive(Clone, Debug)]
pub struct GlobalFigures {
    /// The command that this answers.
    pub about: GlobalAbout,
    /// The queues, each with the sums over all nodes.
    pub queues: Vec<QueueFigures>,
    /// How many nodes have answered, including this one.
    pub nodes: u64,
    /// How many members have not answered, because they are down, timed out, or run Disque 1.0-rc1.
    pub silent: u64,
    /// The maximum age of the statistics.
    pub age: Millis,
    /// For QSTAT: why the queue's jobs wait, if it has any.
    pub(crate) why: Option<Why>,
}

/// The command that requested cluster-wide statistics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GlobalAbout {
    /// QLEN.
    Len,
    /// QSTAT.
    Queue,
    /// QSCAN.
    Scan {
        /// The cursor of the next page, or 0 at the end.
        cursor: u64,
    },
}

/// The fields of LIMIT GET.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitDetails {
    /// The limit.
    pub name: Box<[u8]>,
    /// Its `rate` and its `cost-rate`, as QCONF GET shows them.
    pub rates: [Vec<u8>; 2],
    /// Its `in-flight`, or 0.
    pub in_flight: u32,
    /// Its `burst`.
    pub burst: Millis,
    /// Its `weight`.
    pub weight: u16,
    /// The names whose `limit` it is.
    pub tasks: Vec<Box<[u8]>>,
    /// What its coordinator has reported.
    pub usage: LimitUse,
}

/// The fields of QSTAT for one queue, in the order of the reply.
#[derive(Clone, Debug)]
pub struct QueueDetails {
    /// Its name.
    pub name: Box<[u8]>,
    /// Jobs queued here.
    pub len: u64,
    /// Time since the queue was created.
    pub age: Millis,
    /// Time since a job was queued or fetched.
    pub idle: Millis,
    /// Clients waiting for a job.
    pub blocked: u64,
    /// The nodes that have recently sent jobs.
    pub import_from: Vec<NodeId>,
    /// Jobs per second that other nodes send.
    pub import_rate: u64,
    /// Jobs queued so far, for any reason.
    pub jobs_in: u64,
    /// Jobs delivered so far.
    pub jobs_out: u64,
    /// Whether input and output are paused.
    pub pause: PauseState,
    /// Time since the first job in it was created; zero without jobs.
    pub oldest: Millis,
    /// Jobs that are leased to workers. See [`QueueFacts::in_flight`].
    pub in_flight: u64,
    /// How many of its jobs have ended on this node, and why.
    pub ended: Ended,
    /// How often jobs entered the queue, by cause: added, returned by NACK, or timed out.
    pub comings: Comings,
    /// How many jobs were transferred from and to other nodes, to reach waiting workers.
    pub moved: Moved,
    /// What keeps its jobs from workers: `none`, `pause`, `groups` or `limits`.
    pub held_by: &'static str,
    /// How many groups have jobs in it.
    pub groups: u64,
    /// The limit that keeps its jobs from workers, and the name of its budget.
    pub limit: Option<(HeldBy, Box<[u8]>)>,
    /// The shared limit whose pause does that.
    pub paused_limit: Option<Box<[u8]>>,
}

/// How many jobs of a queue were transferred between nodes since the queue was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Moved {
    /// Jobs received from other nodes.
    pub came: u64,
    /// Jobs sent to other nodes.
    pub went: u64,
}

/// The statistics of one queue, as they are listed for many queues at once.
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
    /// Jobs delivered so far.
    pub jobs_out: u64,
    /// Jobs that this node has delivered, or whose lease it has renewed, and that have not been acknowledged
    /// or requeued since, on any node as far as this one knows. At-most-once jobs are never requeued, so they
    /// count until they are acknowledged or expire.
    pub in_flight: u32,
    /// How many jobs were transferred from and to other nodes.
    pub moved: Moved,
    /// When the first job in it was created, if there is one.
    pub oldest: Option<UnixMillis>,
    /// Whether input and output are paused.
    pub pause: PauseState,
    /// How many of its jobs have ended on this node, and why.
    pub ended: Ended,
    /// How often jobs entered the queue, by cause: added, returned by NACK, or timed out.
    pub comings: Comings,
    /// What keeps its jobs from workers.
    pub holdups: Holdups,
    /// The name of the budget that has the limit in `holdups`.
    pub budget: Option<Box<[u8]>>,
}

/// A node as HELLO shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HelloNode {
    /// Its identity.
    pub id: NodeId,
    /// Its address, or `None` if unknown. This node learns its own only when another contacts it, and a lost
    /// node has none.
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
    /// Other members that could accept a replica now.
    pub reachable_nodes: u64,
    /// Members, this node included.
    pub size: u64,
    /// Whether other nodes answer, but none accepts this node as a member.
    pub refused: bool,
    /// Members whose links come from another address than they are known by.
    pub translated_nodes: u64,
    /// Bus messages sent.
    pub messages_sent: u64,
    /// Bus messages received.
    pub messages_received: u64,
    /// Messages sent to match jobs with workers on other nodes.
    pub matching_sent: u64,
    /// Jobs that came from the queues of other nodes.
    pub jobs_came: u64,
    /// Jobs that went to the queues of other nodes.
    pub jobs_went: u64,
}

impl ClusterInfo {
    /// The value of `cluster_state`.
    pub fn state(&self) -> &'static str {
        if self.refused { "fail" } else { "ok" }
    }
}
