//! The typed requests that the command parsers pass to the engine. Their syntax has been checked, but not
//! whether they can be carried out.
//!
//! Requests are often moved, so those with large arguments are boxed. A *well-shaped* ID has the length and
//! the prefix of a job ID, but may have characters that no real ID has.

pub(crate) mod fenced;
pub(crate) mod nested;
pub(crate) mod pages;
pub(crate) mod repeats;
pub(crate) mod restriction;
pub(crate) mod scans;
mod sources;
pub(crate) mod states;
pub(crate) mod topics;

use std::net::IpAddr;
use std::num::{NonZeroU16, NonZeroU64};

use self::repeats::Repeat;
use super::policy::PolicyField;
use crate::types::{ArgList, BodyArg, Extras, Filter, JobId, LimitAct, Millis, NodeId, Span32, UnixMillis};

pub use fenced::{Fenced, FencedAct};
pub(crate) use nested::JobKey;
pub use nested::ShowGlobal;
pub use nested::ShowPurpose;
pub use nested::{Query, QueueRequest, WorkerRequest};
pub use restriction::Restriction;
pub(crate) use restriction::WaitRestriction;
pub use scans::{JScan, JScanReply, QScan, ScanBudget};
pub use sources::{Chunk, GetFromSources, Source};
pub use states::{ActiveJob, JobState, JobStates};
pub use topics::{Binder, ReadKept, ReplayJobs, TopicRequest};

/// A parsed command that runs in the engine. It borrows from the connection's read buffer.
#[derive(Debug)]
pub enum Request<'a> {
    /// ADDJOB.
    AddJob(AddJob<'a>),
    /// ADDJOBS: adds several jobs atomically.
    AddJobs(Box<AddJobs<'a>>),
    /// ADDJOB … DEDUP and ACKJOB … THEN: adds a job unless one with its key exists.
    AddUnique(Box<AddUnique<'a>>),
    /// SHOW KEY and CANCEL KEY.
    Key(KeyRequest<'a>),
    /// GETJOB.
    GetJob(GetJob<'a>),
    /// GETJOB with QUEUE or PATTERN.
    GetFromSources(Box<GetFromSources<'a>>),
    /// WAITJOB, with the ACL restrictions of its client.
    WaitJob(WaitJob<'a>, Box<WaitRestriction>),
    /// ACKJOB: acknowledges jobs. All lists of IDs hold only well-shaped ones.
    AckJob {
        /// The jobs.
        ids: ArgList<'a>,
        /// The result to store for the jobs.
        result: Option<&'a [u8]>,
    },
    /// FASTACK: deletes jobs everywhere without waiting for confirmations.
    FastAck {
        /// The jobs.
        ids: ArgList<'a>,
    },
    /// DELJOB: deletes jobs from this node only.
    DelJob {
        /// The jobs.
        ids: ArgList<'a>,
    },
    /// DEQUEUE: takes jobs out of their queue.
    Dequeue {
        /// The jobs.
        ids: ArgList<'a>,
    },
    /// CANCEL: ends jobs on all nodes, so that workers stop processing them.
    Cancel {
        /// The jobs.
        ids: ArgList<'a>,
    },
    /// HELLO without arguments: lists the cluster's nodes.
    Hello,
    /// CLUSTER and its subcommands.
    Cluster(ClusterRequest),
    /// DEBUG FLUSHALL: forgets all jobs and queues of this node.
    FlushAll,
    /// A command that runs on the owner of its jobs.
    Worker(WorkerRequest<'a>),
    /// A request about whole queues.
    Queue(QueueRequest<'a>),
    /// A command that only reads this node's state.
    Query(Query<'a>),
}

// Each request is moved several times, and above this size every move is a call to `memcpy`. Box the
// arguments of a command that needs more space.
const _: () = assert!(size_of::<Request<'_>>() <= 128);

/// The arguments of ADDJOB.
#[derive(Debug)]
pub struct AddJob<'a> {
    /// The queue, any bytes.
    pub queue: &'a [u8],
    /// The body, any bytes.
    pub body: BodyArg<'a>,
    /// How long to wait for replication. Zero waits forever.
    pub timeout: Millis,
    /// The requested number of replicas. The default depends on the size of the cluster.
    pub replicate: Option<NonZeroU16>,
    /// Time to live, above zero; a day if it is not given.
    pub ttl: Option<Millis>,
    /// Retry period, zero for at most once; the default depends on the time to live.
    pub retry: Option<Span32>,
    /// Time before the job is queued first.
    pub delay: Span32,
    /// When the job is queued first; takes the place of the delay.
    pub at: Option<UnixMillis>,
    /// Refuse if the queue is at least this long.
    pub maxlen: Option<NonZeroU64>,
    /// When to reply, relative to replication.
    pub replication: Replication,
    /// The job's optional fields.
    pub extras: Extras<'static>,
}

impl<'a> AddJob<'a> {
    /// Creates a request without options, whose producer waits for replication.
    pub(crate) fn plain(queue: &'a [u8], body: BodyArg<'a>, extras: Extras<'static>) -> AddJob<'a> {
        AddJob {
            queue,
            body,
            timeout: Millis(0),
            replicate: None,
            ttl: None,
            retry: None,
            delay: Span32::ZERO,
            at: None,
            maxlen: None,
            replication: Replication::Sync,
            extras,
        }
    }

    /// Converts the request into one that borrows nothing. It owns its body, and its queue name is empty.
    pub(crate) fn without_queue(self) -> AddJob<'static> {
        let AddJob { timeout, replicate, ttl, retry, delay, at, maxlen, replication, extras, .. } = self;
        let body = BodyArg::Kept(self.body.into_body());
        AddJob { queue: b"", body, timeout, replicate, ttl, retry, delay, at, maxlen, replication, extras }
    }
}

/// Jobs that are added together, and differ in their bodies only.
#[derive(Debug)]
pub struct AddJobs<'a> {
    /// The queue and options of all jobs in the batch. Its body is empty.
    pub model: AddJob<'a>,
    /// Their bodies, at least one.
    pub bodies: Vec<BodyArg<'a>>,
    /// With KEYED: the jobs' keys.
    pub keys: Option<BatchKeys>,
    /// With COSTS: the cost of each job. Otherwise empty.
    pub costs: Vec<u32>,
}

/// LIMIT.
#[derive(Clone, Copy, Debug)]
pub struct LimitRequest<'a> {
    /// The name of a shared limit, a task or a queue.
    pub name: &'a [u8],
    /// The subcommand.
    pub act: LimitAct,
}

/// The deduplication keys of a batch.
#[derive(Debug)]
pub struct BatchKeys {
    /// One for each body.
    pub keys: Vec<Box<[u8]>>,
    /// How long each stays reserved.
    pub window: Millis,
}

/// A request to add a job with a deduplication key.
#[derive(Debug)]
pub struct AddUnique<'a> {
    /// The job.
    pub job: AddJob<'a>,
    /// The key and its options.
    pub unique: Unique,
}

/// The deduplication options of a job, and the action to take once the job exists.
#[derive(Clone, Debug, Default)]
pub struct Unique {
    /// The key, within its queue.
    pub key: Box<[u8]>,
    /// How long the key stays reserved, counted from the job's creation, even if the job has ended.
    pub window: Option<Millis>,
    /// Whether the job replaces a waiting job with the same key.
    pub replace: bool,
    /// Whether the reply says if the job is new.
    pub with_state: bool,
    /// Whether the server made the key to identify an event that happens only once: an ACKJOB … THEN, the
    /// replay of one job, or one run of a schedule. The job for such a key is never created a second time.
    pub is_cause: bool,
    /// Whether the request has ONCE or RERUN.
    pub repeat: Option<Repeat>,
    /// The action to take once the job exists.
    pub once_added: Option<OnceAdded>,
}

/// The action to take once a unique job exists, whether it is new or not.
#[derive(Clone, Debug)]
pub enum OnceAdded {
    /// Acknowledge the job's predecessor (ACKJOB … THEN).
    EndJob {
        /// The predecessor.
        id: JobId,
        /// The predecessor's result.
        result: Option<Box<[u8]>>,
    },
    /// Count the job towards a running replay.
    Replayed {
        /// The number of the replay.
        task: u64,
    },
    /// Record that a schedule has run.
    ScheduleRan {
        /// The name of the schedule.
        schedule: Box<[u8]>,
        /// The scheduled time of the run.
        time: UnixMillis,
    },
    /// Records the job as one of an ADDJOBS with keys.
    BatchPart {
        /// The number of the batch.
        batch: u64,
        /// The job's position in it.
        position: u32,
    },
}

/// A request about the job that has a deduplication key.
#[derive(Clone, Copy, Debug)]
pub enum KeyRequest<'a> {
    /// SHOW KEY.
    Show {
        /// The queue.
        queue: &'a [u8],
        /// The key.
        key: &'a [u8],
    },
    /// CANCEL KEY.
    Cancel {
        /// The queue.
        queue: &'a [u8],
        /// The key.
        key: &'a [u8],
    },
}

/// When ADDJOB answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replication {
    /// When the replicas are confirmed.
    Sync,
    /// At once. Replication is best effort.
    Async,
    /// When all replicas are synced to disk, regardless of `appendfsync`.
    OnDisk,
}

/// The arguments of GETJOB.
#[derive(Debug)]
pub struct GetJob<'a> {
    /// The queues, in the order in which they are visited; at least one.
    pub queues: ArgList<'a>,
    /// The maximum number of jobs to return, above zero.
    pub count: u64,
    /// What to do if no job is available.
    pub wait: Wait,
    /// The fields to include in addition to queue, ID and body.
    pub with: With,
    /// The lease duration. `None` means the job's retry time.
    pub lease: Option<Millis>,
}

/// The options of a NACK.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Failure<'a> {
    /// The delay before the next delivery. `None` applies the queue's backoff.
    pub delay: Option<Millis>,
    /// The worker's error message.
    pub reason: Option<&'a [u8]>,
    /// Whether to dead-letter the job instead of retrying it.
    pub dead: bool,
}

/// Whether a delivery that ends with NACK counts as a failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Attempt {
    /// It counts towards `max-deliveries` and the backoff.
    #[default]
    Counted,
    /// NOCOUNT: it does not count.
    Uncounted,
}

/// What NACK replies with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NackReply {
    /// The number of jobs that were returned.
    #[default]
    Count,
    /// WITHSTATE: what has become of the job.
    State,
}

/// The fields that a reply includes for each job in addition to queue, ID and body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct With {
    /// The counts of NACKs and other redeliveries.
    pub counters: bool,
    /// The fencing token of the delivery.
    pub token: bool,
    /// The extras that are meant for workers, such as attributes.
    pub extras: bool,
    /// The number of this attempt.
    pub attempt: bool,
    /// The job's cost, because a source has CHUNK.
    pub chunk: bool,
    /// The format of a task's body.
    pub task_format: bool,
}

/// The arguments of WAITJOB.
#[derive(Debug)]
pub struct WaitJob<'a> {
    /// The jobs; at least one.
    pub ids: ArgList<'a>,
    /// Whether the end of one of them is enough.
    pub any: bool,
    /// Whether each row also has the job's successor.
    pub with_successor: bool,
    /// How long to wait at most, above zero; `None` is for ever.
    pub timeout: Option<Millis>,
}

/// What GETJOB does when there is no job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Reply at once, as in a transaction.
    No,
    /// NOHANG: poll the other nodes, and reply as soon as they have answered.
    Moment,
    /// Wait until a job comes.
    Forever,
    /// Wait this long, above zero.
    For(Millis),
}

/// Whether a queue's input and output are paused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PauseState {
    /// New jobs are refused.
    pub input: bool,
    /// Jobs are not delivered.
    pub output: bool,
}

impl PauseState {
    /// Nothing is paused.
    pub const NONE: PauseState = PauseState { input: false, output: false };

    /// Pauses what either state pauses.
    pub(crate) const fn union(self, other: PauseState) -> PauseState {
        PauseState { input: self.input || other.input, output: self.output || other.output }
    }

    /// The state's name in PAUSE and QSTAT.
    pub const fn word(self) -> &'static str {
        match (self.input, self.output) {
            (false, false) => "none",
            (true, false) => "in",
            (false, true) => "out",
            (true, true) => "all",
        }
    }
}

/// The action of a bulk operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Queue the jobs now. Dead letters return to their original queues.
    Queue,
    /// Cancel the jobs.
    End,
}

/// A request for cluster-wide queue statistics.
#[derive(Clone, Copy, Debug)]
pub enum Global<'a> {
    /// QLEN: the length of one queue.
    Len(&'a [u8]),
    /// QSTAT: the statistics of one queue.
    Queue(&'a [u8]),
    /// QSCAN: a page of all queues.
    Scan {
        /// The cursor from the previous page, or 0 to start.
        cursor: u64,
        /// The approximate page size.
        count: u32,
    },
}

/// The subcommands of MOVE.
#[derive(Clone, Debug)]
pub enum MoveJobs<'a> {
    /// Start moving jobs.
    Start {
        /// The destination. `None` returns each dead letter to its original queue.
        to: Option<&'a [u8]>,
        /// The maximum number of jobs, above zero.
        count: u64,
        /// The jobs to move per second. 0 selects the default rate.
        rate: u64,
        /// Selects the jobs. `None` selects all.
        filter: Option<Box<Filter>>,
    },
    /// Report the progress.
    State,
    /// Stop.
    Stop,
}

/// QCONF's subcommands. A name that ends with `*` stands for all queues whose names begin with the rest.
#[derive(Debug)]
pub enum QConf<'a> {
    /// QCONF SET.
    Set {
        /// The queue.
        queue: &'a [u8],
        /// The values, as [`PolicyField::parse`] returns them.
        values: Vec<(PolicyField, Box<[u8]>)>,
    },
    /// QCONF GET: returns the effective values for a queue, and where each was set.
    Get {
        /// The queue.
        queue: &'a [u8],
        /// The fields. An empty list means all.
        fields: Vec<PolicyField>,
    },
    /// QCONF DEL.
    Del {
        /// The queue.
        queue: &'a [u8],
        /// The fields. An empty list means all.
        fields: Vec<PolicyField>,
    },
    /// QCONF DEL with the word `declared`: removes what the queue's workers have declared.
    DelDeclared {
        /// The queue.
        queue: &'a [u8],
    },
    /// QCONF LIST: returns all values that were set.
    List,
}

/// CLUSTER's subcommands that run in the engine.
#[derive(Debug)]
pub enum ClusterRequest {
    /// CLUSTER MEET.
    Meet {
        /// The other node's address.
        ip: IpAddr,
        /// Its client port.
        port: u16,
        /// Its bus port, which defaults to the client port plus 10000.
        bus_port: u16,
    },
    /// CLUSTER NODES.
    Nodes,
    /// CLUSTER MYID.
    MyId,
    /// CLUSTER INFO.
    Info,
    /// CLUSTER SAVECONFIG.
    SaveConfig,
    /// CLUSTER FORGET.
    Forget {
        /// The node.
        id: NodeId,
    },
    /// CLUSTER RESET.
    Reset {
        /// Whether to take a new node ID too.
        hard: bool,
    },
    /// CLUSTER LEAVING without argument.
    IsLeaving,
    /// CLUSTER LEAVING yes or no.
    SetLeaving(bool),
}
