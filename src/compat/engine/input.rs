//! The released types for the engine's input, which are frozen copies of the server's internal enums (see
//! `compat/mod.rs`). The *driver* is the program that steps the engine and performs its effects.
//!
//! `released_enum!` declares each enum, and its conversion to the internal one. In a variant, what follows a
//! `;` is not a field: it is the value for a field that only the internal variant has. `from_core` converts
//! the variants that only the internal enum has.

use std::net::SocketAddr;

use crate::bus::Header;
use crate::compat::bus::Message;
use crate::compat::{Convert, released_enum};
use crate::engine::internal::{Attempt, Control as CoreControl, Input as CoreInput, Request as CoreRequest};
use crate::engine::{
    AddJob, AddJobs, AddUnique, AskPiece, ClientId, ClusterRequest, CronRequest, EngineSettings, Failure,
    Fenced, GetByPattern, GetJob, Global, HandedJob, JScan, KeyRequest, LinkId, MoveJobs, Order, PauseState,
    Persistence, QConf, QScan, ReadKept, ReplayJobs, TopicRequest, UsersChange, Via, WaitJob,
};
use crate::types::{ArgList, Filter, JobId, JobSearch, Millis};

released_enum! {
    /// An event for the engine. The driver passes it with the time, and performs the effects before the next
    /// one.
    #[derive(Debug)]
    pub enum Input<'a> = CoreInput {
        /// A client's request. The driver must hold back that client's next request until this one is
        /// answered.
        Request { client: ClientId, request: Request<'a> },
        /// The connection has closed, or its client no longer waits for a reply.
        ClientGone { client: ClientId },
        /// These jobs were delivered to a worker, but the connection closed before the reply reached it.
        NotReached { jobs: &'a [HandedJob] },
        /// A link that the engine requested is connected. Messages sent on it arrive unless it breaks.
        LinkUp { link: LinkId },
        /// A link that the engine requested could not be opened, or has closed.
        LinkDown { link: LinkId },
        /// A message from another node. The sender is known only from the header, which is not verified.
        Message { via: Via, header: &'a Header, message: Message<'a> },
        /// A change by the operator or the driver.
        Control(value: Control),
    }
}

released_enum! {
    /// Changes that come from the operator or the driver, instead of a client's request.
    #[derive(Debug)]
    pub enum Control = CoreControl {
        /// Sets whether steps produce records for the append-only file.
        Persist(value: Persistence),
        /// The loaded append-only file lacks records, so the engine asks other nodes which jobs it should
        /// hold.
        RecordsLost,
        /// Whether the append-only file cannot be written. While it cannot, the engine accepts no replicas.
        DiskFailing(value: bool),
        /// How many milliseconds the wall clock is ahead of the engine's time. Records use the wall clock,
        /// because the next process starts from it. Records that were written before this change must be
        /// rewritten.
        WallClock { ahead: i64 },
        /// An operator has changed users on this node.
        Users(value: Box<UsersChange>),
        /// Whether the bus accepts only nodes that know the cluster secret. Only then do nodes exchange their
        /// users.
        BusClosed(value: bool),
        /// New settings are in force.
        Settings(value: EngineSettings),
        /// The links between nodes hold this many bytes, mostly of jobs; they count against `maxmemory`.
        ShellMemory(value: u64),
        /// The resolved addresses of `cluster-seeds`, with their client ports: the nodes to meet while this
        /// node is not in a cluster with them. They replace the previous list, and CLUSTER RESET clears it.
        Seeds(value: Vec<SocketAddr>),
    }
}

released_enum! {
    /// A parsed command that runs in the engine. Borrowed data lies in the connection's read buffer.
    #[derive(Debug)]
    pub enum Request<'a> = CoreRequest {
        /// ADDJOB.
        AddJob(value: AddJob<'a>),
        /// ADDJOBS: adds several jobs, or none.
        AddJobs(value: Box<AddJobs<'a>>),
        /// ADDJOB … DEDUP, or a job derived from another: adds a job unless one with its key exists.
        AddUnique(value: Box<AddUnique<'a>>),
        /// SHOW KEY and CANCEL KEY.
        Key(value: KeyRequest<'a>),
        /// CRON.
        Cron(value: Box<CronRequest<'a>>),
        /// GETJOB.
        GetJob(value: GetJob<'a>),
        /// GETJOB … FROM PATTERN.
        GetByPattern(value: Box<GetByPattern<'a>>),
        /// WAITJOB.
        WaitJob(value: WaitJob<'a>; Default::default()),
        /// ACKJOB, NACK or WORKING with TOKEN.
        Fenced(value: Box<Fenced<'a>>; None; Attempt::Counted),
        /// ACKJOB: acknowledges jobs. All lists of IDs hold only well-formed ones.
        AckJob { ids: ArgList<'a>, result: Option<&'a [u8]> },
        /// FASTACK: deletes jobs everywhere without waiting for confirmations.
        FastAck { ids: ArgList<'a> },
        /// DELJOB: deletes jobs from this node only.
        DelJob { ids: ArgList<'a> },
        /// ENQUEUE: queues active jobs now.
        Enqueue { ids: ArgList<'a> },
        /// NACK: a worker could not do these jobs.
        Nack { ids: ArgList<'a>, failure: Failure<'a>; attempt: Attempt::Counted },
        /// DEQUEUE: takes jobs out of their queue.
        Dequeue { ids: ArgList<'a> },
        /// WORKING: a worker needs more time. `None` is a well-formed ID that no job can have.
        Working { id: Option<JobId>, lease: Option<Millis>; progress: None },
        /// SHOW: the details of one job. `None` is a well-formed ID that no job can have.
        Show { id: Option<JobId>, worker: bool; history: false },
        /// QLEN: how many jobs are queued here.
        QLen { queue: &'a [u8] },
        /// QPEEK: jobs at either end of a queue, without dequeuing them.
        QPeek { queue: &'a [u8], count: i64 },
        /// QSTAT: everything about one queue.
        QStat { queue: &'a [u8] },
        /// QSCAN: one page of queues.
        QScan(value: QScan),
        /// JSCAN: one page of jobs.
        JScan(value: JScan<'a>),
        /// PAUSE: stops jobs from entering or leaving a queue.
        Pause { queue: &'a [u8], change: Option<PauseState>, broadcast: bool },
        /// QCONF: reads or changes queue policies.
        QConf(value: QConf<'a>),
        /// QLEN, QSTAT and QSCAN with GLOBAL: the statistics of the whole cluster.
        Global(value: Global<'a>),
        /// QREAD: reads retained jobs.
        ReadKept(value: Box<ReadKept<'a>>),
        /// REPLAY: delivers retained jobs again.
        Replay { queue: &'a [u8], what: Box<ReplayJobs<'a>>; restriction: None },
        /// QBIND, QUNBIND and QBINDINGS.
        Topic(value: TopicRequest<'a>; Default::default()),
        /// Not a command: the dashboard requests one page of a node's jobs or queues.
        AskPiece(value: Box<AskPiece>),
        /// ENQUEUE IN and CANCEL IN: a bulk operation on all matching jobs, on all nodes.
        Order { order: Order, search: Box<JobSearch<'static>>; restriction: None },
        /// MOVE: jobs go to another queue.
        Move { from: &'a [u8], what: MoveJobs<'a>; restriction: None },
        /// QPURGE: ends all jobs of a queue that exist now, on all nodes.
        QPurge { queue: &'a [u8], filter: Option<Box<Filter>> },
        /// CANCEL: ends jobs on all nodes, so that no worker processes them any more.
        Cancel { ids: ArgList<'a> },
        /// HELLO without arguments: the cluster as clients need to know it.
        Hello,
        /// CLUSTER and its subcommands.
        Cluster(value: ClusterRequest),
        /// DEBUG FLUSHALL: forgets all jobs and queues of this node.
        FlushAll,
    }
    from_core -> Option<Request<'a>> {
        CoreRequest::PauseFor { .. } | CoreRequest::AskPages(_) | CoreRequest::FindQueues(_) => None,
    }
}
