//! The ACL permissions that each request needs: which queues it reads or writes, or whether it needs an
//! operator. `User::may` checks them.

use super::command_set::Form;
use crate::command::{ShellCommand, lookup};
use crate::engine::{
    AddJob, CronRequest, Global, KeyRequest, LimitRequest, MoveJobs, OnceAdded, PolicyField, QConf, Query,
    QueueRequest, ReplayJobs, Request, TopicRequest, WorkerRequest,
};
use crate::types::{Args, JobId, LimitAct, after};

/// A permission on a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// Fetch, end and inspect its jobs: `%R~`.
    Read,
    /// Add jobs to it: `%W~`.
    Write,
    /// Both: `~`.
    Both,
}

/// A permission that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need<'a> {
    /// A permission on a queue or, if the name ends with `*`, on all queues with that prefix.
    Queue(&'a [u8], Right),
    /// A permission on the queue that a job is in.
    Job(JobId, Right),
    /// All permissions on all queues, because the request reveals or changes queues of any name.
    AllQueues,
    /// All permissions on all queues, and CONFIG, because the request concerns the server or other users.
    Operator,
}

/// Calls `see` with each permission that a request needs. A malformed job ID names no job, so it needs none.
///
/// `Fenced` is ACKJOB, NACK or WORKING with TOKEN, and `EndJob` is the acknowledgement in ACKJOB … THEN.
#[inline]
pub fn needs<'a>(request: &'a Request<'a>, see: &mut dyn FnMut(Need<'a>)) {
    let mut jobs = |ids: &crate::types::ArgList<'a>, right| {
        ids.iter().filter_map(|id| JobId::parse(id).ok()).for_each(|id| see(Need::Job(id, right)));
    };
    match request {
        Request::AddJob(add) => needs_of_job(add, see),
        Request::AddJobs(add) => needs_of_job(&add.model, see),
        Request::AddUnique(add) => {
            needs_of_job(&add.job, see);
            if let Some(OnceAdded::EndJob { id, .. }) = &add.unique.once_added {
                see(Need::Job(*id, Right::Read));
            }
        }
        Request::Key(KeyRequest::Show { queue, .. }) => see(Need::Queue(queue, Right::Read)),
        Request::Key(KeyRequest::Cancel { queue, .. }) => see(Need::Queue(queue, Right::Write)),
        Request::GetJob(get) => get.queues.iter().for_each(|queue| see(Need::Queue(queue, Right::Read))),
        Request::GetFromSources(get) => {
            get.sources.iter().for_each(|source| see(Need::Queue(source.text(), Right::Read)))
        }
        Request::WaitJob(wait, ..) => jobs(&wait.ids, Right::Read),
        Request::AckJob { ids, .. }
        | Request::FastAck { ids }
        | Request::DelJob { ids }
        | Request::Worker(WorkerRequest::Enqueue { ids } | WorkerRequest::Nack { ids, .. })
        | Request::Dequeue { ids } => jobs(ids, Right::Read),
        Request::Worker(WorkerRequest::Fenced(fenced, ..)) => see(Need::Job(fenced.id, Right::Read)),
        Request::Cancel { ids } | Request::Worker(WorkerRequest::Commit { ids }) => jobs(ids, Right::Write),
        Request::Worker(WorkerRequest::Working { id, .. }) | Request::Query(Query::Show { id, .. }) => {
            id.iter().for_each(|id| see(Need::Job(*id, Right::Read)));
        }
        Request::Query(Query::QLen { queue } | Query::QPeek { queue, .. } | Query::QStat { queue }) => {
            see(Need::Queue(queue, Right::Read))
        }
        Request::Query(Query::JScan(scan)) => match (scan.queue, &scan.filter) {
            (Some(queue), _) => see(Need::Queue(queue, Right::Read)),
            // The cursor would reveal whether other users' jobs match the filter.
            (None, Some(_)) => see(Need::Queue(b"*", Right::Read)),
            // The shell filters the reply by the user's permissions, as it does for QSCAN.
            (None, None) => {}
        },
        Request::Query(Query::QScan(_)) | Request::Hello => {}
        Request::Queue(request) => needs_of_queue_request(request, see),
        Request::Cluster(_) | Request::FlushAll => see(Need::Operator),
    }
}

/// Calls `see` with each permission that adding a job needs. For a member, the right to write is enough too.
pub(crate) fn needs_of_job<'a>(job: &AddJob<'a>, see: &mut dyn FnMut(Need<'a>)) {
    see(Need::Queue(job.queue, Right::Write));
    after::members(&job.extras, 0).for_each(|id| see(Need::Job(id, Right::Read)));
}

fn needs_of_queue_request<'a>(request: &'a QueueRequest<'a>, see: &mut dyn FnMut(Need<'a>)) {
    match request {
        QueueRequest::Global(Global::Len(queue) | Global::Queue(queue))
        | QueueRequest::Declare { queue, .. }
        | QueueRequest::Pause { queue, change: None, broadcast: false } => {
            see(Need::Queue(queue, Right::Read))
        }
        // The cursor of this scan is derived from a queue's name.
        QueueRequest::Global(Global::Scan { .. }) => see(Need::Queue(b"*", Right::Read)),
        QueueRequest::Pause { queue, .. }
        | QueueRequest::PauseFor { queue, .. }
        | QueueRequest::ReleaseKeys { queue }
        | QueueRequest::QPurge { queue, .. } => see(Need::Queue(queue, Right::Both)),
        QueueRequest::Limit(LimitRequest { name, act: LimitAct::Get }) => see(Need::Queue(name, Right::Read)),
        // Its reply is filtered.
        QueueRequest::ListLimits => {}
        QueueRequest::Limit(request) => see(Need::Queue(request.name, Right::Write)),
        QueueRequest::QConf(request) => needs_of_qconf(request, see),
        QueueRequest::Move { from, what, .. } => {
            see(Need::Queue(from, Right::Both));
            need_of_move_target(what).into_iter().for_each(see);
        }
        QueueRequest::ReadKept(read) => see(Need::Queue(read.queue, Right::Read)),
        QueueRequest::Replay { queue, what, .. } => {
            see(Need::Queue(queue, Right::Both));
            if let ReplayJobs::Start { into: Some(into), .. } = &**what {
                see(Need::Queue(into, Right::Write));
            }
        }
        QueueRequest::Topic(topic, _) => needs_of_topic(topic, see),
        // ENQUEUE IN and CANCEL IN, which change all matching jobs.
        QueueRequest::Order { search, .. } => {
            see(Need::Queue(search.queue.as_deref().unwrap_or(b"*"), Right::Both))
        }
        QueueRequest::Cron(cron) => needs_of_cron(cron, see),
        // The engine treats the jobs of other queues as unknown, so that every node gives the same reply.
        QueueRequest::ShowGlobal(show) => {
            show.key.iter().for_each(|key| see(Need::Queue(&key.queue, Right::Read)))
        }
        // These are internal requests, for the dashboard and for permission checks.
        QueueRequest::AskPages(_)
        | QueueRequest::FindQueues(_)
        | QueueRequest::CheckPurge(_)
        | QueueRequest::CheckedPurge(_)
        | QueueRequest::ResumingWithin { .. }
        | QueueRequest::SparingBoundQueues(_) => see(Need::AllQueues),
    }
}

/// Calls `see` with each permission that a CRON request needs.
pub(crate) fn needs_of_cron<'a>(request: &'a CronRequest<'a>, see: &mut dyn FnMut(Need<'a>)) {
    if let CronRequest::Set { schedule, .. } = request {
        see(Need::Queue(schedule.queue(), Right::Write));
    }
    if let CronRequest::Declare(task) = request {
        see(Need::Queue(&task.queue, Right::Both));
        see(Need::Queue(&task.wildcard, Right::Both));
    }
    // Queue patterns apply to the names of schedules too, so tenants cannot take each other's names.
    schedule_of(request).into_iter().for_each(|(name, right)| see(Need::Queue(name, right)));
}

/// Returns the schedule that a request names, and the permission that it needs on both the schedule's name
/// and its current queue.
pub(crate) fn schedule_of<'a>(request: &CronRequest<'a>) -> Option<(&'a [u8], Right)> {
    match request {
        CronRequest::List | CronRequest::Declare(_) => None,
        CronRequest::Get { name } => Some((name, Right::Read)),
        CronRequest::Set { name, .. }
        | CronRequest::Del { name }
        | CronRequest::Pause { name }
        | CronRequest::Resume { name }
        | CronRequest::Run { name } => Some((name, Right::Both)),
    }
}

/// Calls `see` with each permission that a QCONF request needs.
fn needs_of_qconf<'a>(request: &'a QConf<'a>, see: &mut dyn FnMut(Need<'a>)) {
    match request {
        // The shell filters the reply.
        QConf::List => {}
        QConf::Get { queue, .. } => see(Need::Queue(queue, Right::Read)),
        QConf::DelDeclared { queue } => see(Need::Queue(queue, Right::Both)),
        QConf::Del { queue, fields } => {
            needs_of_policy_change(queue, fields.iter().map(|field| (*field, None)), see)
        }
        QConf::Set { queue, values } => {
            needs_of_policy_change(queue, values.iter().map(|(field, value)| (*field, Some(&**value))), see)
        }
    }
}

/// Calls `see` with each permission that is needed to set these fields, or to delete those without a value.
pub(crate) fn needs_of_policy_change<'a>(
    queue: &'a [u8],
    changes: impl Iterator<Item = (PolicyField, Option<&'a [u8]>)> + Clone,
    see: &mut dyn FnMut(Need<'a>),
) {
    see(Need::Queue(queue, Right::Both));
    let dead_queues =
        changes.clone().filter_map(|(field, value)| value.filter(|_| field == PolicyField::DeadQueue));
    // `default` is no queue name: it stands for the queue's own name followed by `.dead`.
    dead_queues.filter(|name| *name != b"default").for_each(|name| see(Need::Queue(name, Right::Write)));
    // The queue's jobs could use up the limit for all others.
    let limits = changes.clone().filter_map(|(field, value)| value.filter(|_| field == PolicyField::Limit));
    limits.filter(|name| *name != b"none").for_each(|name| see(Need::Queue(name, Right::Write)));
    // Only an operator may change the quotas of a tenant, which is a prefix of queue names.
    changes.filter(|(field, _)| PolicyField::OF_TENANTS.contains(field)).for_each(|_| see(Need::Operator));
}

/// Calls `see` with each permission that QBIND, QUNBIND or QBINDINGS needs.
pub(crate) fn needs_of_topic<'a>(request: &TopicRequest<'a>, see: &mut dyn FnMut(Need<'a>)) {
    match request {
        // Binding needs full rights on the topic, because it diverts other users' jobs from the topic's
        // workers to the queue.
        TopicRequest::Bind { topic, queue, .. } | TopicRequest::Unbind { topic, queue } => {
            see(Need::Queue(topic, Right::Both));
            see(Need::Queue(queue, Right::Write));
        }
        TopicRequest::List { topic: Some(topic) } => see(Need::Queue(topic, Right::Both)),
        // The shell filters the reply.
        TopicRequest::List { topic: None } => {}
    }
}

/// Returns the permission that MOVE needs on the destination queues.
pub(crate) fn need_of_move_target<'a>(what: &MoveJobs<'a>) -> Option<Need<'a>> {
    match what {
        MoveJobs::Start { to: Some(to), .. } => Some(Need::Queue(to, Right::Write)),
        // Each job returns to its original queue. The shell narrows this need to the queues that send their
        // dead letters to the source queue.
        MoveJobs::Start { to: None, .. } => Some(Need::AllQueues),
        MoveJobs::State | MoveJobs::Stop => None,
    }
}

/// Returns the permission that a shell command needs in addition to the command itself, if any.
pub fn shell_needs(command: ShellCommand, args: &Args<'_>) -> Option<Need<'static>> {
    // The `@connection` subcommands, such as CLIENT SETNAME, are open to all users. The others need an
    // operator.
    let unless_own = |name: &[u8]| {
        let is_own = lookup(name).is_some_and(|spec| Form::of_request(spec, args.iter()).is_in("connection"));
        (!is_own).then_some(Need::Operator)
    };
    match command {
        ShellCommand::Auth
        | ShellCommand::Ping
        | ShellCommand::Echo
        | ShellCommand::Select
        | ShellCommand::Quit
        | ShellCommand::Reset
        | ShellCommand::HelloHandshake
        | ShellCommand::Discovery(_)
        | ShellCommand::Info
        | ShellCommand::Command
        | ShellCommand::Time
        | ShellCommand::Multi
        | ShellCommand::Exec
        | ShellCommand::Discard
        | ShellCommand::Watch
        | ShellCommand::Unwatch
        | ShellCommand::Readonly
        | ShellCommand::Readwrite => None,
        ShellCommand::Client => unless_own(b"client"),
        ShellCommand::Acl => unless_own(b"acl"),
        ShellCommand::Config
        | ShellCommand::Slowlog
        | ShellCommand::Latency
        | ShellCommand::Monitor
        | ShellCommand::Debug
        | ShellCommand::Shutdown
        | ShellCommand::Bgrewriteaof => Some(Need::Operator),
    }
}
