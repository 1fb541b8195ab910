//! The specifications and parsers of the commands on topics (QBIND, QUNBIND, QBINDINGS) and on retained jobs
//! (QREAD, REPLAY).
//!
//! A *ctime* is a job's exact creation time.
//!
//! The parsers do not know the user, so they assume full permissions (`Binder::Owner`, no restriction). The
//! permission check in `net` corrects that afterwards.

use super::arguments;
use super::error::CommandError;
use super::options::{self, OptionRow};
use super::spec::{ArgDoc, ArgType, Arity, CommandSpec, Flags, Group, Runs};
use crate::engine::{Binder, QueueRequest, ReadKept, ReplayJobs, Request, TopicRequest};
use crate::types::extras::MAX_KEY;
use crate::types::{Args, Ctime, Filter};

const TOPIC: ArgDoc = ArgDoc::required("topic", ArgType::Text, "a topic, or a prefix followed by *");
const QUEUE: ArgDoc = ArgDoc::required("queue", ArgType::Text, "the receiving queue");

/// Documents the WHERE option for all commands that take a filter.
pub(super) const WHERE: ArgDoc = ArgDoc {
    token: Some("WHERE"),
    ..ArgDoc::optional(
        "filter",
        ArgType::Text,
        "only jobs that match, such as \"region = eu AND total > 100\"",
    )
};

pub(super) const QBIND: CommandSpec = CommandSpec {
    name: "qbind",
    arity: Arity::Exactly(3),
    beyond: 2,
    flags: Flags::WRITE,
    group: Group::Queues,
    since: "0.2.0",
    summary: "Binds a queue to a topic, so that it receives the topic's jobs.",
    complexity: "O(N) in the topic's bindings",
    args: &[TOPIC, QUEUE],
    options: &[WHERE],
    runs: Runs::InEngine(parse_qbind),
    ..CommandSpec::BASE
};

pub(super) const QUNBIND: CommandSpec = CommandSpec {
    name: "qunbind",
    summary: "Removes a binding; jobs already in the queue stay.",
    beyond: 0,
    options: &[],
    runs: Runs::InEngine(|args| {
        let mut names = args.list_from(1).iter();
        let (topic, queue) = (names.next().unwrap_or_default(), names.next().unwrap_or_default());
        Ok(Request::Queue(QueueRequest::Topic(TopicRequest::Unbind { topic, queue }, Binder::Owner)))
    }),
    ..QBIND
};

pub(super) const QBINDINGS: CommandSpec = CommandSpec {
    name: "qbindings",
    arity: Arity::Exactly(1),
    beyond: 1,
    flags: Flags::READONLY,
    summary: "Lists bindings as topic, queue and filter.",
    complexity: "O(N) in the number of policy values",
    args: &[TOPIC.into_optional()],
    options: &[],
    runs: Runs::InEngine(|args| {
        let topic = args.list_from(1).iter().next();
        Ok(Request::Queue(QueueRequest::Topic(TopicRequest::List { topic }, Binder::Owner)))
    }),
    ..QBIND
};

fn parse_qbind(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    let filter = match args.len() {
        3 => None,
        5 if args.at(3).eq_ignore_ascii_case(b"WHERE") => Some(arguments::filter(args.at(4))?),
        _ => return Err(CommandError::Syntax),
    };
    // Refuses the wildcards of other message brokers, such as `a.#`.
    arguments::name_or_prefix(args.at(1))?;
    if args.at(1) == args.at(2) {
        return Err(CommandError::BoundToItself);
    }
    let mut names = args.list_from(1).iter();
    let (topic, queue) = (names.next().unwrap_or_default(), names.next().unwrap_or_default());
    Ok(Request::Queue(QueueRequest::Topic(TopicRequest::Bind { topic, queue, filter }, Binder::Owner)))
}

/// The options of QREAD and REPLAY, which select a range of retained jobs.
struct RangeOptions {
    count: u32,
    from: Ctime,
    to: Ctime,
    filter: Option<Filter>,
    /// The index of the argument after INTO.
    into: Option<usize>,
    /// The index of the argument after NAME.
    name: Option<usize>,
}

const DEFAULT_RANGE: RangeOptions =
    RangeOptions { count: 100, from: Ctime(0), to: Ctime(u64::MAX), filter: None, into: None, name: None };

/// QREAD takes all options but the last two, and REPLAY all but the first.
static RANGE_OPTIONS: [OptionRow<RangeOptions>; 6] = [
    OptionRow::value(
        "COUNT",
        "count",
        ArgType::Integer,
        "approximate page size; default 100",
        |options, value| {
            let count = arguments::integer(value).ok().and_then(|count| u32::try_from(count).ok());
            options.count =
                count.filter(|count| (1..=MAX_READ_COUNT).contains(count)).ok_or(CommandError::ReadCount)?;
            Ok(())
        },
    ),
    OptionRow::value(
        "FROM",
        "time",
        ArgType::Text,
        "earliest creation time: a date, Unix milliseconds or a `ctime`",
        |options, value| {
            options.from = created_at(value)?;
            Ok(())
        },
    ),
    OptionRow::value("TO", "time", ArgType::Text, "latest creation time; default now", |options, value| {
        options.to = created_at(value)?;
        Ok(())
    }),
    OptionRow::value("WHERE", "filter", ArgType::Text, WHERE.summary, |options, value| {
        options.filter = Some(arguments::only_filter(value, options.filter.as_ref())?);
        Ok(())
    }),
    OptionRow::index("INTO", "queue", "the destination; default the same queue", |options, at| {
        options.into = Some(at);
    }),
    OptionRow::index(
        "NAME",
        "name",
        "replays with the same name add each job once within a day",
        |options, at| options.name = Some(at),
    ),
];

static QREAD_DOCS: [ArgDoc; 4] = options::first_docs(&RANGE_OPTIONS);
static REPLAY_DOCS: [ArgDoc; 7] = {
    let [_, from, to, filter, into, name] = options::docs(&RANGE_OPTIONS);
    let state =
        ArgDoc { token: Some("STATE"), ..ArgDoc::optional("state", ArgType::Flag, "report progress") };
    let stop =
        ArgDoc { token: Some("STOP"), ..ArgDoc::optional("stop", ArgType::Flag, "stop the operation") };
    [from, to, filter, into, name, state, stop]
};

/// The maximum COUNT of QREAD.
const MAX_READ_COUNT: u32 = 10_000;

/// Parses a creation time: a date or Unix time, or an exact `ctime` as SHOW reports it.
fn created_at(text: &[u8]) -> Result<Ctime, CommandError> {
    const DIGITS_OF_CTIME: usize = 18;
    let is_ctime = text.len() >= DIGITS_OF_CTIME && text.iter().all(u8::is_ascii_digit);
    if is_ctime {
        let number = std::str::from_utf8(text).ok().and_then(|text| text.parse().ok());
        return number.map(Ctime).ok_or(CommandError::NotACreation);
    }
    arguments::instant(text).map(Ctime::at).ok_or(CommandError::NotACreation)
}

pub(super) const QREAD: CommandSpec = CommandSpec {
    name: "qread",
    arity: Arity::AtLeast(2),
    beyond: 0,
    flags: Flags::READONLY.union(Flags::BLOCKING).union(Flags::NO_MULTI),
    summary: "Reads retained jobs from all nodes in order of creation.",
    complexity: "O(N log M) for N jobs returned and M retained",
    args: &[RETAINING_QUEUE],
    options: &QREAD_DOCS,
    runs: Runs::InEngine(|args| {
        let mut options = DEFAULT_RANGE;
        options::parse(&RANGE_OPTIONS[..4], &args, 2, &mut options, options::refuse)?;
        let RangeOptions { count, from, to, filter, .. } = options;
        Ok(Request::Queue(QueueRequest::ReadKept(Box::new(ReadKept {
            queue: args.into_arg(1),
            from,
            to,
            count,
            filter,
        }))))
    }),
    ..QBIND
};

const RETAINING_QUEUE: ArgDoc = ArgDoc::required("queue", ArgType::Text, "a queue with keep-body");

pub(super) const REPLAY: CommandSpec = CommandSpec {
    name: "replay",
    arity: Arity::AtLeast(2),
    beyond: 0,
    summary: "Delivers retained jobs again.",
    complexity: "O(1), plus one keyed add per job in the background",
    args: &[RETAINING_QUEUE],
    options: &REPLAY_DOCS,
    runs: Runs::InEngine(parse_replay),
    ..QBIND
};

fn parse_replay(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    if args.len() == 3 {
        let what = match args.at(2) {
            word if word.eq_ignore_ascii_case(b"STATE") => ReplayJobs::State,
            word if word.eq_ignore_ascii_case(b"STOP") => ReplayJobs::Stop,
            _ => return Err(CommandError::Syntax),
        };
        return Ok(Request::Queue(QueueRequest::Replay {
            queue: args.into_arg(1),
            what: Box::new(what),
            restriction: None,
        }));
    }
    let mut options = DEFAULT_RANGE;
    options::parse(&RANGE_OPTIONS[1..], &args, 2, &mut options, options::refuse)?;
    options::refuse_repeats(&args, 2)?;
    let RangeOptions { from, to, filter, into, name, .. } = options;
    if from > to {
        return Err(CommandError::EmptyRange);
    }
    let list = args.list_from(0);
    let word = |at: usize| list.iter().nth(at);
    let name = name.and_then(word);
    // The name is part of the key of every replayed job.
    if name.is_some_and(|name| name.len() > MAX_KEY) {
        return Err(CommandError::ReplayNameTooLong);
    }
    let into = into.and_then(word).map(arguments::destination).transpose()?;
    let what = ReplayJobs::Start { from, to, into, filter, name };
    Ok(Request::Queue(QueueRequest::Replay {
        queue: word(1).unwrap_or_default(),
        what: Box::new(what),
        restriction: None,
    }))
}

#[cfg(test)]
mod tests {
    use crate::command::testing::check_parsing;

    #[test]
    fn bindings_name_topic_queue_and_filter() {
        for (line, expected) in [
            ("QBIND t q", "Bind { topic: \"t\", queue: \"q\", filter: None }"),
            ("QBIND t q where a=b", "Bind { topic: \"t\", queue: \"q\", filter: Some(\"a=b\") }"),
            ("QUNBIND t q", "Unbind { topic: \"t\", queue: \"q\" }"),
            ("QBINDINGS", "List { topic: None }"),
            ("QBINDINGS t", "List { topic: Some(\"t\") }"),
            ("QBIND t t", "-ERR a queue cannot be bound to itself; bind another one to the topic"),
            ("QBIND t q x", "-ERR syntax error"),
            ("QBIND t q x a=b", "-ERR syntax error"),
            ("QBIND t", "-ERR wrong number of arguments for 'qbind' command"),
            ("QUNBIND t", "-ERR wrong number of arguments for 'qunbind' command"),
            (
                "QBIND t q WHERE a",
                "-ERR the filter lacks =, !=, <, <=, >, >=, IN, PREFIX or EXISTS behind the name at its end",
            ),
        ] {
            check_parsing(line, expected);
        }
    }
}
