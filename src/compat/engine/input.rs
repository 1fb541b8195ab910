//! The released inputs and requests.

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
    /// One thing that happened. The driver hands it over with the time, and performs the effects before the next.
    #[derive(Debug)]
    pub enum Input<'a> = CoreInput {
        /// A client asks for something. It has no other request in the engine: the driver holds the next one
        /// back until the reply to this one has come.
        Request { client: ClientId, request: Request<'a> },
        /// The connection is gone, or its owner no longer waits for an answer.
        ClientGone { client: ClientId },
        /// These jobs were handed to a worker, and the connection ended before their reply reached it.
        NotReached { jobs: &'a [HandedJob] },
        /// A link that the engine wanted open is connected: what is sent on it arrives, unless it breaks.
        LinkUp { link: LinkId },
        /// A link that the engine wanted open could not be opened, or is gone.
        LinkDown { link: LinkId },
        /// Another node says something. Nothing vouches for the sender but the header itself.
        Message { via: Via, header: &'a Header, message: Message<'a> },
        /// The operator or the shell changes something.
        Control(value: Control),
    }
}

released_enum! {
    /// Changes that come from the operator or from the shell, not from a client's request.
    #[derive(Debug)]
    pub enum Control = CoreControl {
        /// Steps are to tell what must be appended to the append-only file, or no longer.
        Persist(value: Persistence),
        /// The append-only file that was loaded lacks records: other nodes are asked what this one is to hold.
        RecordsLost,
        /// The append-only file cannot be written, or can again. While it cannot, no copies are taken in.
        DiskFailing(value: bool),
        /// How many milliseconds the wall clock is ahead of the time that the engine is told. Records tell times by the wall
        /// clock, since that is what the next process starts from. Those written before must be written anew.
        WallClock { ahead: i64 },
        /// An operator has changed users on this node.
        Users(value: Box<UsersChange>),
        /// Whether only nodes that know the cluster's secret are heard. Only then do nodes tell each other their users.
        BusClosed(value: bool),
        /// New settings are in force.
        Settings(value: EngineSettings),
        /// The links between nodes hold this many bytes, mostly of jobs; they count against `maxmemory`.
        ShellMemory(value: u64),
        /// The addresses of `cluster-seeds`, as far as their names could be resolved: nodes to meet while this node is
        /// not in a cluster with them. The ports are those for clients. They take the place of those told before; CLUSTER
        /// RESET drops them.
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
        /// ADDJOB … DEDUP, and what follows from another job: adds a job unless there is one with its key.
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
        /// ACKJOB: acknowledges jobs. All lists of IDs hold only well-shaped ones.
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
        /// WORKING: a worker needs more time. `None` is a well-shaped ID that no job can have.
        Working { id: Option<JobId>, lease: Option<Millis>; progress: None },
        /// SHOW: everything about one job. `None` is a well-shaped ID that no job can have.
        Show { id: Option<JobId>, worker: bool; history: false },
        /// QLEN: how many jobs are queued here.
        QLen { queue: &'a [u8] },
        /// QPEEK: jobs at either end of a queue, not taken.
        QPeek { queue: &'a [u8], count: i64 },
        /// QSTAT: everything about one queue.
        QStat { queue: &'a [u8] },
        /// QSCAN: queues, piece by piece.
        QScan(value: QScan),
        /// JSCAN: jobs, piece by piece.
        JScan(value: JScan<'a>),
        /// PAUSE: stops jobs from entering or leaving a queue.
        Pause { queue: &'a [u8], change: Option<PauseState>, broadcast: bool },
        /// QCONF: what queues are told to do.
        QConf(value: QConf<'a>),
        /// QLEN, QSTAT and QSCAN with GLOBAL: what all nodes know.
        Global(value: Global<'a>),
        /// QREAD: jobs that are over and were kept.
        ReadKept(value: Box<ReadKept<'a>>),
        /// REPLAY: they are delivered again.
        Replay { queue: &'a [u8], what: Box<ReplayJobs<'a>>; restriction: None },
        /// QBIND, QUNBIND and QBINDINGS.
        Topic(value: TopicRequest<'a>; Default::default()),
        /// No command: the web page looks through what one node knows. See `features/query/dashboard.rs`.
        AskPiece(value: Box<AskPiece>),
        /// ENQUEUE IN, CANCEL IN: something is done to all jobs that are looked for, on all nodes.
        Order { order: Order, search: Box<JobSearch<'static>>; restriction: None },
        /// MOVE: jobs go to another queue.
        Move { from: &'a [u8], what: MoveJobs<'a>; restriction: None },
        /// QPURGE: ends all jobs of a queue that exist now, on all nodes.
        QPurge { queue: &'a [u8], filter: Option<Box<Filter>> },
        /// CANCEL: ends jobs that nobody is to work on any more, on all nodes.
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
