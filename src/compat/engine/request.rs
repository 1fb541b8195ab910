//! The released `Request`, and its conversions from and to the core's.

use crate::compat::Convert;
use crate::engine::internal::{
    Attempt, NackReply, Query, QueueRequest, Request as CoreRequest, WorkerRequest,
};
use crate::engine::{
    AddJob, AddJobs, AddUnique, AskPiece, ClusterRequest, CronRequest, Failure, Fenced, GetByPattern, GetJob,
    Global, JScan, KeyRequest, MoveJobs, Order, PauseState, QConf, QScan, ReadKept, ReplayJobs, TopicRequest,
    WaitJob,
};
use crate::types::search::Search;
use crate::types::{ArgList, Filter, JobId, JobSearch, Millis};

/// A parsed command that runs in the engine. Borrowed data lies in the connection's read buffer.
#[derive(Debug)]
#[allow(missing_docs, reason = "the variants' texts and the fields' names say it")]
pub enum Request<'a> {
    /// ADDJOB.
    AddJob(AddJob<'a>),
    /// ADDJOBS: adds several jobs, or none.
    AddJobs(Box<AddJobs<'a>>),
    /// ADDJOB … DEDUP, or a job derived from another: adds a job unless one with its key exists.
    AddUnique(Box<AddUnique<'a>>),
    /// SHOW KEY and CANCEL KEY.
    Key(KeyRequest<'a>),
    /// CRON.
    Cron(Box<CronRequest<'a>>),
    /// GETJOB.
    GetJob(GetJob<'a>),
    /// GETJOB … FROM PATTERN.
    GetByPattern(Box<GetByPattern<'a>>),
    /// WAITJOB.
    WaitJob(WaitJob<'a>),
    /// ACKJOB, NACK or WORKING with TOKEN.
    Fenced(Box<Fenced<'a>>),
    /// ACKJOB: acknowledges jobs. All lists of IDs hold only well-formed ones.
    AckJob { ids: ArgList<'a>, result: Option<&'a [u8]> },
    /// FASTACK: deletes jobs everywhere without waiting for confirmations.
    FastAck { ids: ArgList<'a> },
    /// DELJOB: deletes jobs from this node only.
    DelJob { ids: ArgList<'a> },
    /// ENQUEUE: queues active jobs now.
    Enqueue { ids: ArgList<'a> },
    /// NACK: a worker could not do these jobs.
    Nack { ids: ArgList<'a>, failure: Failure<'a> },
    /// DEQUEUE: takes jobs out of their queue.
    Dequeue { ids: ArgList<'a> },
    /// WORKING: a worker needs more time. `None` is a well-formed ID that no job can have.
    Working { id: Option<JobId>, lease: Option<Millis> },
    /// SHOW: the details of one job. `None` is a well-formed ID that no job can have.
    Show { id: Option<JobId>, worker: bool },
    /// QLEN: how many jobs are queued here.
    QLen { queue: &'a [u8] },
    /// QPEEK: jobs at either end of a queue, without dequeuing them.
    QPeek { queue: &'a [u8], count: i64 },
    /// QSTAT: everything about one queue.
    QStat { queue: &'a [u8] },
    /// QSCAN: one page of queues.
    QScan(QScan),
    /// JSCAN: one page of jobs.
    JScan(JScan<'a>),
    /// PAUSE: stops jobs from entering or leaving a queue.
    Pause { queue: &'a [u8], change: Option<PauseState>, broadcast: bool },
    /// QCONF: reads or changes queue policies.
    QConf(QConf<'a>),
    /// QLEN, QSTAT and QSCAN with GLOBAL: the statistics of the whole cluster.
    Global(Global<'a>),
    /// QREAD: reads retained jobs.
    ReadKept(Box<ReadKept<'a>>),
    /// REPLAY: delivers retained jobs again.
    Replay { queue: &'a [u8], what: Box<ReplayJobs<'a>> },
    /// QBIND, QUNBIND and QBINDINGS.
    Topic(TopicRequest<'a>),
    /// Not a command: the dashboard requests one page of a node's jobs or queues.
    AskPiece(Box<AskPiece>),
    /// ENQUEUE IN and CANCEL IN: a bulk operation on all matching jobs, on all nodes.
    Order { order: Order, search: Box<JobSearch<'static>> },
    /// MOVE: jobs go to another queue.
    Move { from: &'a [u8], what: MoveJobs<'a> },
    /// QPURGE: ends all jobs of a queue that exist now, on all nodes.
    QPurge { queue: &'a [u8], filter: Option<Box<Filter>> },
    /// CANCEL: ends jobs on all nodes, so that no worker processes them any more.
    Cancel { ids: ArgList<'a> },
    /// HELLO without arguments: the cluster as clients need to know it.
    Hello,
    /// CLUSTER and its subcommands.
    Cluster(ClusterRequest),
    /// DEBUG FLUSHALL: forgets all jobs and queues of this node.
    FlushAll,
}

impl<'a> Convert<CoreRequest<'a>> for Request<'a> {
    fn convert(self) -> CoreRequest<'a> {
        match self {
            Request::AddJob(value) => CoreRequest::AddJob(value),
            Request::AddJobs(value) => CoreRequest::AddJobs(value),
            Request::AddUnique(value) => CoreRequest::AddUnique(value),
            Request::Key(value) => CoreRequest::Key(value),
            Request::Cron(value) => CoreRequest::Queue(QueueRequest::Cron(value)),
            Request::GetJob(value) => CoreRequest::GetJob(value.convert()),
            Request::GetByPattern(value) => CoreRequest::GetByPattern(value.convert()),
            Request::WaitJob(value) => CoreRequest::WaitJob(value, Default::default()),
            Request::Fenced(value) => {
                CoreRequest::Worker(WorkerRequest::Fenced(value, None, Attempt::Counted, NackReply::Count))
            }
            Request::AckJob { ids, result } => CoreRequest::AckJob { ids, result },
            Request::FastAck { ids } => CoreRequest::FastAck { ids },
            Request::DelJob { ids } => CoreRequest::DelJob { ids },
            Request::Enqueue { ids } => CoreRequest::Worker(WorkerRequest::Enqueue { ids }),
            Request::Nack { ids, failure } => {
                CoreRequest::Worker(WorkerRequest::Nack { ids, failure, attempt: Attempt::Counted })
            }
            Request::Dequeue { ids } => CoreRequest::Dequeue { ids },
            Request::Working { id, lease } => {
                CoreRequest::Worker(WorkerRequest::Working { id, lease, progress: None })
            }
            Request::Show { id, worker } => CoreRequest::Query(Query::Show { id, worker, history: false }),
            Request::QLen { queue } => CoreRequest::Query(Query::QLen { queue }),
            Request::QPeek { queue, count } => CoreRequest::Query(Query::QPeek { queue, count }),
            Request::QStat { queue } => CoreRequest::Query(Query::QStat { queue }),
            Request::QScan(value) => CoreRequest::Query(Query::QScan(value)),
            Request::JScan(value) => CoreRequest::Query(Query::JScan(value)),
            Request::Pause { queue, change, broadcast } => {
                CoreRequest::Queue(QueueRequest::Pause { queue, change, broadcast })
            }
            Request::QConf(value) => CoreRequest::Queue(QueueRequest::QConf(value.convert())),
            Request::Global(value) => CoreRequest::Queue(QueueRequest::Global(value)),
            Request::ReadKept(value) => CoreRequest::Queue(QueueRequest::ReadKept(value)),
            Request::Replay { queue, what } => {
                CoreRequest::Queue(QueueRequest::Replay { queue, what, restriction: None })
            }
            Request::Topic(value) => CoreRequest::Queue(QueueRequest::Topic(value, Default::default())),
            Request::AskPiece(value) => CoreRequest::Queue(QueueRequest::AskPiece(value)),
            Request::Order { order, search } => CoreRequest::Queue(QueueRequest::Order {
                order,
                search: Box::new(Search::from_wire(&search)),
                restriction: None,
            }),
            Request::Move { from, what } => {
                CoreRequest::Queue(QueueRequest::Move { from, what, restriction: None })
            }
            Request::QPurge { queue, filter } => CoreRequest::Queue(QueueRequest::QPurge { queue, filter }),
            Request::Cancel { ids } => CoreRequest::Cancel { ids },
            Request::Hello => CoreRequest::Hello,
            Request::Cluster(value) => CoreRequest::Cluster(value),
            Request::FlushAll => CoreRequest::FlushAll,
        }
    }
}

/// A request that was added later becomes `None`.
impl<'a> Convert<Option<Request<'a>>> for CoreRequest<'a> {
    fn convert(self) -> Option<Request<'a>> {
        Some(match self {
            CoreRequest::AddJob(value) => Request::AddJob(value),
            CoreRequest::AddJobs(value) => Request::AddJobs(value),
            CoreRequest::AddUnique(value) => Request::AddUnique(value),
            CoreRequest::Key(value) => Request::Key(value),
            CoreRequest::Queue(QueueRequest::Cron(value)) => Request::Cron(value),
            CoreRequest::GetJob(value) => Request::GetJob(value.convert()),
            CoreRequest::GetByPattern(value) => Request::GetByPattern(value.convert()),
            CoreRequest::WaitJob(value, ..) => Request::WaitJob(value),
            CoreRequest::Worker(WorkerRequest::Fenced(value, ..)) => Request::Fenced(value),
            CoreRequest::AckJob { ids, result } => Request::AckJob { ids, result },
            CoreRequest::FastAck { ids } => Request::FastAck { ids },
            CoreRequest::DelJob { ids } => Request::DelJob { ids },
            CoreRequest::Worker(WorkerRequest::Enqueue { ids }) => Request::Enqueue { ids },
            CoreRequest::Worker(WorkerRequest::Nack { ids, failure, .. }) => Request::Nack { ids, failure },
            CoreRequest::Dequeue { ids } => Request::Dequeue { ids },
            CoreRequest::Worker(WorkerRequest::Working { id, lease, .. }) => Request::Working { id, lease },
            CoreRequest::Query(Query::Show { id, worker, .. }) => Request::Show { id, worker },
            CoreRequest::Query(Query::QLen { queue }) => Request::QLen { queue },
            CoreRequest::Query(Query::QPeek { queue, count }) => Request::QPeek { queue, count },
            CoreRequest::Query(Query::QStat { queue }) => Request::QStat { queue },
            CoreRequest::Query(Query::QScan(value)) => Request::QScan(value),
            CoreRequest::Query(Query::JScan(value)) => Request::JScan(value),
            CoreRequest::Queue(QueueRequest::Pause { queue, change, broadcast }) => {
                Request::Pause { queue, change, broadcast }
            }
            CoreRequest::Queue(QueueRequest::QConf(value)) => Request::QConf(QConf::of_core(value)?),
            CoreRequest::Queue(QueueRequest::Global(value)) => Request::Global(value),
            CoreRequest::Queue(QueueRequest::ReadKept(value)) => Request::ReadKept(value),
            CoreRequest::Queue(QueueRequest::Replay { queue, what, .. }) => Request::Replay { queue, what },
            CoreRequest::Queue(QueueRequest::Topic(value, ..)) => Request::Topic(value),
            CoreRequest::Queue(QueueRequest::AskPiece(value)) => Request::AskPiece(value),
            CoreRequest::Queue(QueueRequest::Order { order, search, .. }) => {
                Request::Order { order, search: Box::new(search.to_wire()) }
            }
            CoreRequest::Queue(QueueRequest::Move { from, what, .. }) => Request::Move { from, what },
            CoreRequest::Queue(QueueRequest::QPurge { queue, filter }) => Request::QPurge { queue, filter },
            CoreRequest::Cancel { ids } => Request::Cancel { ids },
            CoreRequest::Hello => Request::Hello,
            CoreRequest::Cluster(value) => Request::Cluster(value),
            CoreRequest::FlushAll => Request::FlushAll,
            CoreRequest::Worker(WorkerRequest::Commit { .. })
            | CoreRequest::Queue(
                QueueRequest::PauseFor { .. }
                | QueueRequest::ReleaseKeys { .. }
                | QueueRequest::ShowGlobal(_)
                | QueueRequest::AskPages(_)
                | QueueRequest::FindQueues(_)
                | QueueRequest::CheckPurge(_)
                | QueueRequest::CheckedPurge(_)
                | QueueRequest::SparingBoundQueues(_),
            ) => {
                return None;
            }
        })
    }
}
