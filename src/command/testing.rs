//! Helpers for the tests of the command parsers.

use super::{CommandTable, Runs, resolve};
use crate::engine::{
    AddUnique, Failure, GetJob, Global, JScan, JobStates, MoveJobs, QConf, Query, QueueRequest, Request,
    TopicRequest, WorkerRequest,
};
use crate::types::{ArgList, Args, Span};

/// A job ID that Disque 1.0-rc1 made.
pub(super) const ID: &str = "D-da584d4c-nITAwKSg4Lm+fvdj4/V9fZLS-05a1";
/// An ID of the right shape, with invalid digits.
pub(super) const UNKNOWABLE_ID: &str = "D-XXXXXXXX-XXXXXXXXXXXXXXXXXXXXXXXX-XXXX";
/// An ID of the wrong length.
pub(super) const BAD_ID: &str = "D-da584d4c-nITAwKSg4Lm+fvdj4/V9fZLS-05a";

/// Calls `use_args` with the arguments as a connection would hold them.
pub(super) fn with_args<R>(args: &[impl AsRef<[u8]>], use_args: impl FnOnce(Args<'_>) -> R) -> R {
    let mut buffer = Vec::new();
    let mut spans = Vec::new();
    for arg in args.iter().map(AsRef::as_ref) {
        spans.push(Span::Buffer { start: buffer.len() as u32, len: arg.len() as u32 });
        buffer.extend_from_slice(arg);
    }
    use_args(Args::new(&spans, &buffer, &mut []))
}

/// Resolves and parses `args`, and formats the result: the request, the error after a `-`, or the shell
/// command.
pub(super) fn outcome(table: &CommandTable, args: &[impl AsRef<[u8]>]) -> String {
    with_args(args, |args| match resolve(table, &args) {
        Err(error) => format!("-{error}"),
        Ok(spec) => match spec.runs {
            Runs::InShell(command) => format!("shell {command:?}"),
            Runs::InEngine(parse) => match parse(args) {
                Ok(request) => show(&request),
                Err(error) => format!("-{error}"),
            },
        },
    })
}

/// Asserts the result of parsing a command line, in which `''` is an empty argument.
pub(super) fn check_parsing(line: &str, expected: &str) {
    let args: Vec<&str> = line.split(' ').map(|arg| if arg == "''" { "" } else { arg }).collect();
    assert_eq!(outcome(&CommandTable::new(), &args), expected, "{line}");
}

/// Formats a request with its arguments as text, instead of as buffer offsets.
fn show(request: &Request<'_>) -> String {
    match request {
        Request::AddJob(add) => {
            let body = text(add.body.bytes());
            format!(
                "AddJob {{ queue: {}, body: {body}, timeout: {}, replicate: {:?}, ttl: {:?}, retry: {:?}, \
                 delay: {}, maxlen: {:?}, replication: {:?} }}",
                text(add.queue),
                add.timeout.0,
                add.replicate,
                add.ttl.map(|ttl| ttl.0),
                add.retry.map(|retry| retry.millis().0),
                add.delay.millis().0,
                add.maxlen,
                add.replication
            )
        }
        Request::AddJobs(add) => {
            let bodies: Vec<String> = add.bodies.iter().map(|body| text(body.bytes())).collect();
            format!("AddJobs {{ queue: {}, bodies: {bodies:?} }}", text(add.model.queue))
        }
        Request::AddUnique(add) => {
            let AddUnique { job, unique } = &**add;
            format!("AddUnique {{ queue: {}, {unique:?} }}", text(job.queue))
        }
        Request::Queue(QueueRequest::Cron(request)) => format!("{request:?}"),
        Request::Key(request) => format!("{request:?}"),
        Request::GetJob(GetJob { queues, count, wait, with, lease }) => format!(
            "GetJob {{ queues: {}, count: {count}, wait: {}, with_counters: {}{}{} }}",
            list(queues),
            format!("{wait:?}").replace("Millis(", "").replace("))", ")"),
            with.counters,
            if with.extras { ", with_extras: true" } else { "" },
            lease.map_or(String::new(), |lease| format!(", lease: {}", lease.0))
        ),
        Request::AckJob { ids, result: None } => format!("AckJob {{ ids: {} }}", list(ids)),
        Request::AckJob { ids, result: Some(result) } => {
            format!("AckJob {{ ids: {}, result: {} }}", list(ids), text(result))
        }
        Request::WaitJob(wait, _) => {
            format!("WaitJob {{ ids: {}, any: {}, timeout: {:?} }}", list(&wait.ids), wait.any, wait.timeout)
        }
        Request::FastAck { ids } => format!("FastAck {{ ids: {} }}", list(ids)),
        Request::DelJob { ids } => format!("DelJob {{ ids: {} }}", list(ids)),
        Request::Worker(WorkerRequest::Enqueue { ids }) => format!("Enqueue {{ ids: {} }}", list(ids)),
        Request::Worker(WorkerRequest::Commit { ids }) => format!("Commit {{ ids: {} }}", list(ids)),
        Request::Worker(WorkerRequest::Nack { ids, failure: Failure { delay, reason, dead }, .. }) => {
            format!(
                "Nack {{ ids: {}, failure: {:?} {:?} {dead} }}",
                list(ids),
                delay.map(|delay| delay.0),
                reason.map(|reason| String::from_utf8_lossy(reason))
            )
        }
        Request::Dequeue { ids } => format!("Dequeue {{ ids: {} }}", list(ids)),
        Request::Query(Query::QLen { queue }) => format!("QLen {{ queue: {} }}", text(queue)),
        Request::Query(Query::QPeek { queue, count }) => {
            format!("QPeek {{ queue: {}, count: {count} }}", text(queue))
        }
        Request::Query(Query::QStat { queue }) => format!("QStat {{ queue: {} }}", text(queue)),
        Request::Query(Query::QScan(scan)) => format!("{scan:?}"),
        Request::Query(Query::JScan(JScan { cursor, budget, queue, states, reply, .. })) => format!(
            "JScan {{ cursor: {cursor}, budget: {budget:?}, queue: {}, states: {states:?}, reply: {reply:?} }}",
            queue.map_or("None".to_owned(), |queue| format!("Some({})", text(queue)))
        ),
        Request::Queue(QueueRequest::Pause { queue, change, broadcast }) => format!(
            "Pause {{ queue: {}, change: {}, broadcast: {broadcast} }}",
            text(queue),
            change.map_or("None".to_owned(), |change| format!("Some({})", change.word()))
        ),
        Request::Queue(QueueRequest::PauseFor { queue, state, span }) => {
            format!("PauseFor {} {} {}ms", text(queue), state.word(), span.0)
        }
        Request::Queue(QueueRequest::QConf(QConf::Set { queue, values })) => {
            let values =
                values.iter().map(|(field, value)| format!("{}={}", field.name(), value.escape_ascii()));
            format!("Set {} {}", text(queue), values.collect::<Vec<_>>().join(" "))
        }
        Request::Queue(QueueRequest::QConf(QConf::Get { queue, fields })) => {
            format!("Get {} {fields:?}", text(queue))
        }
        Request::Queue(QueueRequest::QConf(QConf::Del { queue, fields })) => {
            format!("Del {} {fields:?}", text(queue))
        }
        Request::Queue(QueueRequest::Global(Global::Len(queue))) => format!("Global(Len({}))", text(queue)),
        Request::Queue(QueueRequest::Global(Global::Queue(queue))) => {
            format!("Global(Queue({}))", text(queue))
        }
        Request::Queue(QueueRequest::Global(scan)) => format!("Global({scan:?})"),
        Request::Queue(QueueRequest::Order { order, search, .. }) => {
            let queue =
                search.queue.as_deref().map_or("*".to_owned(), |queue| queue.escape_ascii().to_string());
            let state = JobStates::from_bits(search.states).words().next().unwrap_or("dead");
            format!("{order:?} {queue} {state} {:?}", String::from_utf8_lossy(&search.criteria.find))
        }
        Request::Queue(QueueRequest::AskPages(asked)) => format!("{asked:?}"),
        Request::Queue(QueueRequest::FindQueues(ids)) => format!("{ids:?}"),
        Request::Queue(QueueRequest::Move {
            from,
            what: MoveJobs::Start { to, count, rate, filter: None },
            ..
        }) => {
            format!("Move {} to {} {count} {rate}", text(from), to.map_or("where it was".to_owned(), text))
        }
        Request::Queue(QueueRequest::Move { from, what, .. }) => format!("Move {} {what:?}", text(from)),
        Request::GetFromSources(request) => format!("{request:?}"),
        Request::Queue(QueueRequest::ReadKept(request)) => format!("{request:?}"),
        Request::Queue(QueueRequest::Replay { queue, what, .. }) => {
            format!("Replay {} {what:?}", text(queue))
        }
        Request::Queue(QueueRequest::Topic(TopicRequest::Bind { topic, queue, filter }, _)) => {
            let filter = filter.as_ref().map(|filter| String::from_utf8_lossy(filter.text()));
            format!("Bind {{ topic: {}, queue: {}, filter: {filter:?} }}", text(topic), text(queue))
        }
        Request::Queue(QueueRequest::Topic(TopicRequest::Unbind { topic, queue }, _)) => {
            format!("Unbind {{ topic: {}, queue: {} }}", text(topic), text(queue))
        }
        Request::Queue(QueueRequest::Topic(TopicRequest::List { topic }, _)) => {
            format!("List {{ topic: {:?} }}", topic.map(|topic| String::from_utf8_lossy(topic)))
        }
        Request::Queue(QueueRequest::QPurge { queue, filter: None }) => {
            format!("QPurge {{ queue: {} }}", text(queue))
        }
        Request::Cancel { ids } => format!("Cancel {{ ids: {} }}", list(ids)),
        Request::Queue(QueueRequest::QConf(QConf::DelDeclared { queue })) => {
            format!("DelDeclared {}", text(queue))
        }
        Request::Queue(QueueRequest::QConf(QConf::List)) => "List".to_owned(),
        Request::Worker(request @ (WorkerRequest::Working { .. } | WorkerRequest::Fenced(..))) => {
            format!("{request:?}")
        }
        Request::Query(request @ Query::Show { .. }) => format!("{request:?}"),
        Request::Queue(
            request @ (QueueRequest::QPurge { .. }
            | QueueRequest::ShowGlobal(_)
            | QueueRequest::Limit(_)
            | QueueRequest::ListLimits
            | QueueRequest::Declare { .. }
            | QueueRequest::ReleaseKeys { .. }
            | QueueRequest::CheckPurge(_)
            | QueueRequest::CheckedPurge(_)
            | QueueRequest::ResumingWithin { .. }
            | QueueRequest::SparingBoundQueues(_)),
        ) => {
            format!("{request:?}")
        }
        Request::Hello | Request::Cluster(_) | Request::FlushAll => {
            format!("{request:?}")
        }
    }
}

fn list(args: &ArgList<'_>) -> String {
    format!("[{}]", args.iter().map(text).collect::<Vec<_>>().join(", "))
}

fn text(bytes: &[u8]) -> String {
    format!("\"{}\"", bytes.escape_ascii())
}
