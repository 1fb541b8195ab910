//! The parts of [`Request`](super::Request) that have a handler of their own. Each handler matches its enum without a
//! wildcard, so the compiler asks for an arm for each new request.

use super::{
    AddJob, AddJobs, AddUnique, Attempt, Binder, Failure, Fenced, Global, JScan, LimitRequest, MoveJobs,
    NackReply, Order, PauseState, QConf, QScan, ReadKept, ReplayJobs, Restriction, TopicRequest, pages,
};
use crate::engine::api::PolicyField;
use crate::engine::api::schedule::CronRequest;
use crate::types::batch::BatchAct;
use crate::types::search::Search;
use crate::types::value::Value as _;
use crate::types::{ArgList, Extras, Filter, JobId, Millis};

/// A request to add jobs. `FeatureSet::add` handles it. Its forms are at the top level of `Request`, because ADDJOB has
/// a fast path there.
#[derive(Debug)]
pub(crate) enum AddRequest<'a> {
    Job(AddJob<'a>),
    Batch(AddJobs<'a>),
    Unique(AddUnique<'a>),
}

/// A command that changes a job, and therefore runs on its owner. `FeatureSet::job_command` handles it.
#[derive(Debug)]
pub enum WorkerRequest<'a> {
    /// ENQUEUE: queues active jobs now.
    Enqueue {
        /// The jobs.
        ids: ArgList<'a>,
    },
    /// ENQUEUE … PREPARED: commits those of the jobs that are prepared.
    Commit {
        /// The jobs.
        ids: ArgList<'a>,
    },
    /// NACK: returns jobs that a worker has failed to process.
    Nack {
        /// The jobs.
        ids: ArgList<'a>,
        /// The worker's options.
        failure: Failure<'a>,
        /// Whether the attempt counts as a failure.
        attempt: Attempt,
    },
    /// WORKING: renews a job's lease.
    Working {
        /// The job, or `None` for a well-shaped ID that no job can have.
        id: Option<JobId>,
        /// The new lease duration. `None` means the job's retry time.
        lease: Option<Millis>,
        /// The text of PROGRESS.
        progress: Option<Box<[u8]>>,
    },
    /// ACKJOB, NACK or WORKING with TOKEN, the text of WORKING's PROGRESS, and NACK's NOCOUNT and WITHSTATE.
    Fenced(Box<Fenced<'a>>, Option<Box<[u8]>>, Attempt, NackReply),
}

/// A request about whole queues, their policies, bindings or schedules. `Engine::queue_request` handles it.
#[derive(Debug)]
pub enum QueueRequest<'a> {
    /// PAUSE: stops jobs from entering or leaving a queue.
    Pause {
        /// The queue.
        queue: &'a [u8],
        /// The new state, or `None` to only read the state.
        change: Option<PauseState>,
        /// Whether to apply the state on all nodes.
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
    /// QCONF: reads or changes queue policies.
    QConf(QConf<'a>),
    /// DECLARE: states the options of a worker's task.
    Declare {
        /// The task's queue.
        queue: &'a [u8],
        /// The options, as `policy/declaration.rs` encodes them.
        options: Extras<'static>,
    },
    /// QPURGE … KEYS: ends the windows of the keys of a queue's finished jobs, on all nodes.
    ReleaseKeys {
        /// The queue's name, or a prefix followed by `*`.
        queue: &'a [u8],
    },
    /// QPURGE: ends all jobs of a queue that exist now, on all nodes.
    QPurge {
        /// The queue's name, or a prefix followed by `*`.
        queue: &'a [u8],
        /// Selects the jobs. `None` selects all.
        filter: Option<Box<Filter>>,
    },
    /// MOVE: moves waiting jobs to another queue.
    Move {
        /// The source queue.
        from: &'a [u8],
        /// What to do.
        what: MoveJobs<'a>,
        /// The user's ACL restriction, or `None` if the user may use all queues.
        restriction: Option<Box<Restriction>>,
    },
    /// ENQUEUE IN and CANCEL IN: a bulk operation on all matching jobs, on all nodes.
    Order {
        /// The operation.
        order: Order,
        /// Selects the jobs.
        search: Box<Search>,
        /// The user's ACL restriction, or `None` if the user may use all queues.
        restriction: Option<Box<Restriction>>,
    },
    /// LIMIT: draws on a limit without a job.
    Limit(LimitRequest<'a>),
    /// LIMIT LIST.
    ListLimits,
    /// QBIND, QUNBIND and QBINDINGS.
    Topic(TopicRequest<'a>, Binder),
    /// CRON.
    Cron(Box<CronRequest<'a>>),
    /// QREAD: reads retained jobs.
    ReadKept(Box<ReadKept<'a>>),
    /// REPLAY: delivers retained jobs again.
    Replay {
        /// The queue that retains the jobs.
        queue: &'a [u8],
        /// What to do.
        what: Box<ReplayJobs<'a>>,
        /// The user's ACL restriction, or `None` if the user may use all queues.
        restriction: Option<Box<Restriction>>,
    },
    /// QLEN, QSTAT and QSCAN with GLOBAL: collects statistics from all nodes.
    Global(Global<'a>),
    /// SHOW … GLOBAL and CANCEL BATCH, which begin by asking the node that knows best about a job.
    ShowGlobal(Box<ShowGlobal>),
    /// Internal: requests a page from each of several nodes, for the dashboard.
    AskPages(Box<pages::AskPages>),
    /// Internal: looks up the queues of jobs that only other nodes know, for a permission check.
    FindQueues(Vec<JobId>),
    /// Internal: waits until the queues with this name or prefix can be purged. EXEC asks this before its first command.
    CheckPurge(&'a [u8]),
    /// Internal: a purge that runs at once, because `CheckPurge` has allowed it.
    CheckedPurge(Box<super::Request<'a>>),
    /// Internal: a pause of the output by a user who may not pause all bound queues of its topics.
    SparingBoundQueues(Box<super::Request<'a>>),
    /// Internal: a resumption by a user who may not pause all queues.
    ResumingWithin {
        /// The least specific name above the resumed one that the user may pause.
        widest: Box<[u8]>,
        /// The PAUSE or QCONF SET.
        request: Box<super::Request<'a>>,
    },
}

impl<'a> QueueRequest<'a> {
    /// Returns the name and its new state, if this request pauses an output.
    pub(crate) fn pause_of_output(&self) -> Option<(&'a [u8], PauseState)> {
        self.new_pause().filter(|(_, state)| state.output)
    }

    /// Returns the name whose state this request sets to `none`, if it does.
    pub(crate) fn resumed_name(&self) -> Option<&'a [u8]> {
        self.new_pause().filter(|(_, state)| *state == PauseState::NONE).map(|(name, _)| name)
    }

    fn new_pause(&self) -> Option<(&'a [u8], PauseState)> {
        Some(match self {
            QueueRequest::Pause { queue, change: Some(state), .. }
            | QueueRequest::PauseFor { queue, state, .. } => (*queue, *state),
            QueueRequest::QConf(QConf::Set { queue, values }) => {
                let (_, word) = values.iter().rfind(|(field, _)| *field == PolicyField::Pause)?;
                (*queue, PauseState::parse(&[word]).ok()?)
            }
            _ => return None,
        })
    }
}

impl<'a> super::Request<'a> {
    /// Returns the name or prefix of the queues whose jobs this request purges, if it does.
    pub(crate) fn purged_queues(&self) -> Option<&'a [u8]> {
        match self {
            Self::Queue(QueueRequest::QPurge { queue, .. }) => Some(queue),
            Self::Queue(QueueRequest::QConf(QConf::Set { queue, values })) => {
                values.iter().any(|(field, _)| *field == PolicyField::PurgedUntil).then_some(queue)
            }
            _ => None,
        }
    }
}

/// Why a job is looked up in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShowPurpose {
    /// To show all of it.
    Whole,
    /// To show it without its body, and with counts in place of its members.
    Brief,
    /// To cancel it with its descendants, or to list its members.
    Batch(BatchAct),
    /// To tell ENQUEUE whether it has ended before its commit.
    Commit,
}

/// The KEY form of a command.
#[derive(Debug)]
pub struct JobKey {
    /// The job's queue.
    pub queue: Box<[u8]>,
    /// Its deduplication key.
    pub key: Box<[u8]>,
}

/// SHOW … GLOBAL, MEMBERS or CANCEL BATCH.
#[derive(Debug)]
pub struct ShowGlobal {
    /// What is done with the job.
    pub purpose: ShowPurpose,
    /// The key from which `id` has yet to be found.
    pub key: Option<JobKey>,
    /// The job, or `None` for a well-shaped ID that no job can have.
    pub id: Option<JobId>,
    /// Whether to include the worker that has the job.
    pub worker: bool,
    /// Whether to list its failed attempts.
    pub history: bool,
    /// Whether to report on the latest job that redrives have made of it.
    pub follows: bool,
    /// The user's ACL restriction, or `None` if the user may use all queues.
    pub(crate) restriction: Option<Restriction>,
}

/// A command that only reads this node's state. `Engine::query` handles it.
#[derive(Debug)]
pub enum Query<'a> {
    /// SHOW: returns the details of one job.
    Show {
        /// The job, or `None` for a well-shaped ID that no job can have.
        id: Option<JobId>,
        /// Whether to include the worker that has the job.
        worker: bool,
        /// Whether to list its failed attempts.
        history: bool,
    },
    /// QLEN: how many jobs are queued here.
    QLen {
        /// The queue.
        queue: &'a [u8],
    },
    /// QPEEK: returns jobs from either end of a queue without fetching them.
    QPeek {
        /// The queue.
        queue: &'a [u8],
        /// How many jobs, from the front of the queue. If negative, from the back.
        count: i64,
    },
    /// QSTAT: returns the statistics of one queue.
    QStat {
        /// The queue.
        queue: &'a [u8],
    },
    /// QSCAN: returns a page of queues.
    QScan(QScan),
    /// JSCAN: returns a page of jobs.
    JScan(JScan<'a>),
}

impl QueueRequest<'_> {
    /// Returns the name whose policy or pause the request changes.
    pub(crate) fn changed_policy(&self) -> Option<&[u8]> {
        match self {
            QueueRequest::QConf(
                QConf::Set { queue, .. } | QConf::Del { queue, .. } | QConf::DelDeclared { queue },
            )
            | QueueRequest::Pause { queue, change: Some(_), .. }
            | QueueRequest::PauseFor { queue, .. } => Some(queue),
            _ => None,
        }
    }
}
