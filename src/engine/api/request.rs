//! What a client may ask of the engine: typed, checked for form, not yet for sense.

pub(crate) mod fenced;
pub(crate) mod pages;
pub(crate) mod restriction;
pub(crate) mod scans;
pub(crate) mod states;
pub(crate) mod topics;

use std::net::IpAddr;
use std::num::{NonZeroU16, NonZeroU64};

use super::policy::PolicyField;
use super::schedule::CronRequest;
use crate::types::{ArgList, BodyArg, Extras, Filter, JobId, JobSearch, Millis, NodeId, Span32, UnixMillis};

pub use fenced::{Fenced, FencedAct};
pub use restriction::Restriction;
pub(crate) use restriction::Sight;
pub use scans::{JScan, JScanReply, QScan, ScanBudget};
pub use states::{ActiveJob, JobState, JobStates};
pub use topics::{Binder, GetByPattern, ReadKept, ReplayJobs, TopicRequest};

/// A parsed command that runs in the engine. Borrowed data lies in the connection's read buffer.
#[derive(Debug)]
pub enum Request<'a> {
    /// ADDJOB.
    AddJob(AddJob<'a>),
    /// ADDJOBS: adds several jobs, or none.
    AddJobs(Box<AddJobs<'a>>),
    /// ADDJOB … DEDUP, and what follows from another job: adds a job unless there is one with its key.
    AddUnique(Box<AddUnique<'a>>),
    /// SHOW KEY and CANCEL KEY.
    Key(KeyRequest<'a>),
    /// CRON.
    Cron(Box<CronRequest<'a>>),
    /// GETJOB.
    GetJob(GetJob<'a>),
    /// GETJOB … FROM PATTERN.
    GetByPattern(Box<GetByPattern<'a>>),
    /// WAITJOB, and what its client may see.
    WaitJob(WaitJob<'a>, Sight),
    /// ACKJOB, NACK or WORKING with TOKEN, the text of WORKING's PROGRESS, and whether a NACK counts.
    Fenced(Box<Fenced<'a>>, Option<Box<[u8]>>, Attempt),
    /// ACKJOB: acknowledges jobs. All lists of IDs hold only well-shaped ones.
    AckJob {
        /// The jobs.
        ids: ArgList<'a>,
        /// What came out of them.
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
    /// ENQUEUE: queues active jobs now.
    Enqueue {
        /// The jobs.
        ids: ArgList<'a>,
    },
    /// NACK: a worker could not do these jobs.
    Nack {
        /// The jobs.
        ids: ArgList<'a>,
        /// What it says about it.
        failure: Failure<'a>,
        /// Whether that counts against the jobs.
        attempt: Attempt,
    },
    /// DEQUEUE: takes jobs out of their queue.
    Dequeue {
        /// The jobs.
        ids: ArgList<'a>,
    },
    /// WORKING: a worker needs more time. `None` is a well-shaped ID that no job can have.
    Working {
        /// The job.
        id: Option<JobId>,
        /// How much time, if not another retry period.
        lease: Option<Millis>,
        /// The text of PROGRESS.
        progress: Option<Box<[u8]>>,
    },
    /// SHOW: everything about one job. `None` is a well-shaped ID that no job can have.
    Show {
        /// The job.
        id: Option<JobId>,
        /// Whether to tell which worker has it.
        worker: bool,
        /// Whether to list its failed attempts.
        history: bool,
    },
    /// QLEN: how many jobs are queued here.
    QLen {
        /// The queue.
        queue: &'a [u8],
    },
    /// QPEEK: jobs at either end of a queue, not taken.
    QPeek {
        /// The queue.
        queue: &'a [u8],
        /// How many from the oldest, or, negative, from the newest.
        count: i64,
    },
    /// QSTAT: everything about one queue.
    QStat {
        /// The queue.
        queue: &'a [u8],
    },
    /// QSCAN: queues, piece by piece.
    QScan(QScan),
    /// JSCAN: jobs, piece by piece.
    JScan(JScan<'a>),
    /// PAUSE: stops jobs from entering or leaving a queue.
    Pause {
        /// The queue.
        queue: &'a [u8],
        /// The new state, or `None` to ask only.
        change: Option<PauseState>,
        /// Whether to tell the other nodes.
        broadcast: bool,
    },
    /// PAUSE … FOR: pauses a queue on all nodes for some time.
    PauseFor {
        /// The queue.
        queue: &'a [u8],
        /// The directions; at least one.
        state: PauseState,
        /// How long.
        span: Millis,
    },
    /// QCONF: what queues are told to do.
    QConf(QConf<'a>),
    /// QLEN, QSTAT and QSCAN with GLOBAL: what all nodes know.
    Global(Global<'a>),
    /// QREAD: jobs that are over and were kept.
    ReadKept(Box<ReadKept<'a>>),
    /// REPLAY: they are delivered again.
    Replay {
        /// The queue in which they were.
        queue: &'a [u8],
        /// What to do.
        what: Box<ReplayJobs<'a>>,
        /// `None` for a user of all queues.
        restriction: Option<Box<Restriction>>,
    },
    /// QBIND, QUNBIND and QBINDINGS.
    Topic(TopicRequest<'a>, Binder),
    /// No command: the caller looks through what one node knows. See `features/query/dashboard.rs`.
    AskPiece(Box<AskPiece>),
    /// No command: the dashboard looks through what several nodes know.
    AskPages(Box<pages::AskPages>),
    /// No command: the queues of jobs that only other nodes know, for a check of permissions.
    FindQueues(Vec<JobId>),
    /// ENQUEUE IN, CANCEL IN: something is done to all jobs that are looked for, on all nodes.
    Order {
        /// What.
        order: Order,
        /// Which jobs.
        search: Box<JobSearch<'static>>,
        /// `None` for a user of all queues.
        restriction: Option<Box<Restriction>>,
    },
    /// MOVE: jobs go to another queue.
    Move {
        /// The queue in which they wait.
        from: &'a [u8],
        /// What to do.
        what: MoveJobs<'a>,
        /// `None` for a user of all queues.
        restriction: Option<Box<Restriction>>,
    },
    /// QPURGE: ends all jobs of a queue that exist now, on all nodes.
    QPurge {
        /// The queue; with `*` at its end all whose names begin so.
        queue: &'a [u8],
        /// Which jobs; all if there is none.
        filter: Option<Box<Filter>>,
    },
    /// CANCEL: ends jobs that nobody is to work on any more, on all nodes.
    Cancel {
        /// The jobs.
        ids: ArgList<'a>,
    },
    /// HELLO without arguments: the cluster as clients need to know it.
    Hello,
    /// CLUSTER and its subcommands.
    Cluster(ClusterRequest),
    /// DEBUG FLUSHALL: forgets all jobs and queues of this node.
    FlushAll,
}

// Every request is moved some times on its way, and what is longer by a call of the copying routine each time. A command
// that needs more room puts it into a box.
const _: () = assert!(size_of::<Request<'_>>() <= 128);

/// The arguments of ADDJOB.
#[derive(Debug)]
pub struct AddJob<'a> {
    /// The queue, any bytes.
    pub queue: &'a [u8],
    /// The body, any bytes.
    pub body: BodyArg<'a>,
    /// How long to wait for copies; zero waits for ever.
    pub timeout: Millis,
    /// Copies asked for; the default depends on the size of the cluster.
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
    /// Whether to answer before the copies are confirmed.
    pub replication: Replication,
    /// What only some jobs have.
    pub extras: Extras<'static>,
}

impl<'a> AddJob<'a> {
    /// A job without options, whose producer waits for its replicas.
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

    /// The same request with its own body and an empty queue name, so that it borrows nothing.
    pub(crate) fn without_queue(self) -> AddJob<'static> {
        let AddJob { timeout, replicate, ttl, retry, delay, at, maxlen, replication, extras, .. } = self;
        let body = BodyArg::Kept(self.body.into_body());
        AddJob { queue: b"", body, timeout, replicate, ttl, retry, delay, at, maxlen, replication, extras }
    }
}

/// Jobs that are added together, and differ in their bodies only.
#[derive(Debug)]
pub struct AddJobs<'a> {
    /// What holds for all of them; its body is empty.
    pub model: AddJob<'a>,
    /// Their bodies, at least one.
    pub bodies: Vec<BodyArg<'a>>,
}

/// A job that has a key.
#[derive(Debug)]
pub struct AddUnique<'a> {
    /// The job.
    pub job: AddJob<'a>,
    /// What makes it the only one.
    pub unique: Unique,
}

/// What makes a job the only one of its kind, and what else is done when it exists.
#[derive(Clone, Debug, Default)]
pub struct Unique {
    /// The key, within its queue.
    pub key: Box<[u8]>,
    /// For how long the key stays taken, from the creation of the job on, though the job is over.
    pub window: Option<Millis>,
    /// Whether the job takes the place of one that waits.
    pub replace: bool,
    /// Whether the answer tells if the job is new.
    pub with_state: bool,
    /// Whether the key names something that happens only once, so that a job that was there is never made again.
    pub is_cause: bool,
    /// What is done when the job exists.
    pub once_added: Option<OnceAdded>,
}

/// What is done when a job exists, whether it was there before or not.
#[derive(Clone, Debug)]
pub enum OnceAdded {
    /// The job from which it follows is done.
    EndJob {
        /// That job.
        id: JobId,
        /// What came out of it.
        result: Option<Box<[u8]>>,
    },
    /// A replay has one more job.
    Replayed {
        /// The number of the replay.
        task: u64,
    },
    /// A schedule has had its job for this time.
    ScheduleRan {
        /// The name of the schedule.
        schedule: Box<[u8]>,
        /// The time.
        time: UnixMillis,
    },
}

/// What is asked about the job that has a key.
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
    /// When the copies are confirmed.
    Sync,
    /// At once; copies are made as well as they can be.
    Async,
    /// When all copies are on disks, whatever the nodes do otherwise.
    OnDisk,
}

/// The arguments of GETJOB.
#[derive(Debug)]
pub struct GetJob<'a> {
    /// The queues, in the order in which they are visited; at least one.
    pub queues: ArgList<'a>,
    /// Most jobs to return, above zero.
    pub count: u64,
    /// What to do when there is nothing.
    pub wait: Wait,
    /// What to tell about each job beside queue, ID and body.
    pub with: With,
    /// How long the worker needs for a job; the retry time of the job if it does not say.
    pub lease: Option<Millis>,
}

/// What a worker says about a job that it could not do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Failure<'a> {
    /// How long the job is to wait before it is delivered again; else its queue decides.
    pub delay: Option<Millis>,
    /// Why, in words.
    pub reason: Option<&'a [u8]>,
    /// Whether nobody can do it.
    pub dead: bool,
}

/// Whether a delivery that ends with NACK counts as a failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Attempt {
    /// It counts towards `max-deliveries` and the backoff.
    #[default]
    Counted,
    /// NOCOUNT.
    Uncounted,
}

/// What is told about a job that is handed out, beside queue, ID and body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct With {
    /// How often it was nacked and delivered.
    pub counters: bool,
    /// The token of the delivery.
    pub token: bool,
    /// Those of its extras that are for workers.
    pub extras: bool,
}

/// The arguments of WAITJOB.
#[derive(Debug)]
pub struct WaitJob<'a> {
    /// The jobs; at least one.
    pub ids: ArgList<'a>,
    /// Whether the end of one of them is enough.
    pub any: bool,
    /// How long to wait at most, above zero; `None` is for ever.
    pub timeout: Option<Millis>,
}

/// What GETJOB does when there is no job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Answer "nothing", as in a transaction.
    No,
    /// NOHANG: ask other nodes, and answer what they say.
    Moment,
    /// Wait until a job comes.
    Forever,
    /// Wait this long, above zero.
    For(Millis),
}

/// Which ways of a queue are closed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PauseState {
    /// New jobs are refused.
    pub input: bool,
    /// Jobs are not handed out.
    pub output: bool,
}

impl PauseState {
    /// Open in both directions.
    pub const NONE: PauseState = PauseState { input: false, output: false };

    /// The word of PAUSE and QSTAT.
    pub const fn word(self) -> &'static str {
        match (self.input, self.output) {
            (false, false) => "none",
            (true, false) => "in",
            (false, true) => "out",
            (true, true) => "all",
        }
    }
}

/// What is done to all jobs that are looked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// They are queued now. Dead letters go back to where they come from.
    Queue,
    /// They are over.
    End,
}

/// A question of the web page to one node.
#[derive(Clone, Debug)]
pub struct AskPiece {
    /// The node; it may be this one.
    pub node: NodeId,
    /// The question, as the reply names it.
    pub question: u64,
    /// Where the last piece has ended; 0 begins.
    pub cursor: u64,
    /// The jobs that are looked for; `None` asks for all queues.
    pub search: Option<JobSearch<'static>>,
}

/// What is asked about the queues of all nodes.
#[derive(Clone, Copy, Debug)]
pub enum Global<'a> {
    /// How long one queue is.
    Len(&'a [u8]),
    /// One queue.
    Queue(&'a [u8]),
    /// All, piece by piece.
    Scan {
        /// Where to go on; 0 starts.
        cursor: u64,
        /// About how many queues to tell.
        count: u32,
    },
}

/// What MOVE is told to do about a queue.
#[derive(Clone, Debug)]
pub enum MoveJobs<'a> {
    /// Begin.
    Start {
        /// Where to; `None` is where each dead letter comes from.
        to: Option<&'a [u8]>,
        /// How many at most, above zero.
        count: u64,
        /// How many per second; 0 is as fast as it goes.
        rate: u64,
        /// Which jobs; all if there is none.
        filter: Option<Box<Filter>>,
    },
    /// Tell how far it is.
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
    /// QCONF GET: the values that hold for a queue, and where they come from.
    Get {
        /// The queue.
        queue: &'a [u8],
        /// Which; none means all.
        fields: Vec<PolicyField>,
    },
    /// QCONF DEL.
    Del {
        /// The queue.
        queue: &'a [u8],
        /// Which; none means all.
        fields: Vec<PolicyField>,
    },
    /// QCONF LIST: all that was set.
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
        /// Its bus port; 10000 above the client port unless told.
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
