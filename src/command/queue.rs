//! The specifications and parsers of the commands that fetch and requeue jobs (GETJOB, ENQUEUE, NACK,
//! DEQUEUE, WORKING) and that inspect queues (QLEN, QPEEK, QSTAT).

use super::ack::{TOKEN, fenced, token};
use super::arguments;
use super::bulk::{self, IN_FORM};
use super::error::CommandError;
use super::job::{ID, IDS};
use super::limit;
use super::options::{self, OptionRow};
use super::spec::{ArgDoc, ArgType, Arity, CommandSpec, Flags, Group, Runs};
use crate::engine::{
    Attempt, Chunk, Failure, Fenced, FencedAct, GetFromSources, GetJob, Global, NackReply, Order, Query,
    QueueRequest, Request, Source, Wait, With, WorkerRequest,
};
use crate::types::extras::MAX_PROGRESS;
use crate::types::{ArgList, Args, JobId, Millis};

pub(super) const QUEUE: ArgDoc = ArgDoc::required("queue", ArgType::Text, "the queue");

const GLOBAL: ArgDoc = ArgDoc {
    token: Some("GLOBAL"),
    ..ArgDoc::optional(
        "global",
        ArgType::Flag,
        "sum over all nodes instead of this one; a name that ends with * then sums a prefix",
    )
};

/// Whether GLOBAL follows the queue name. Any other argument is an arity error, as in Disque 1.0-rc1.
fn is_global(command: &'static str, args: &Args<'_>) -> Result<bool, CommandError> {
    match args.len() {
        2 => Ok(false),
        _ if args.at(2).eq_ignore_ascii_case(b"global") => Ok(true),
        _ => Err(CommandError::WrongArity(command)),
    }
}

pub(super) const GETJOB: CommandSpec = CommandSpec {
    name: "getjob",
    arity: Arity::AtLeast(2),
    flags: Flags::WRITE.union(Flags::DRAINS).union(Flags::FAST).union(Flags::BLOCKING),
    group: Group::Queues,
    summary: "Fetches jobs from the first non-empty queue, blocking until there is one.",
    complexity: "O(N + M) for N queues and M jobs",
    options: &GETJOB_DOCS,
    runs: Runs::InEngine(parse_getjob),
    ..CommandSpec::BASE
};

pub(super) const ENQUEUE: CommandSpec = CommandSpec {
    name: "enqueue",
    flags: Flags::WRITE.union(Flags::DRAINS).union(Flags::FAST),
    summary: "Queues delayed, leased, retrying or prepared jobs now.",
    options: &[PREPARED, IN_FORM],
    runs: Runs::InEngine(parse_enqueue),
    ..ID_LIST_BASE
};

const PREPARED: ArgDoc = ArgDoc {
    token: Some("PREPARED"),
    ..ArgDoc::optional("prepared", ArgType::Flag, "only commit: skip the jobs that are not prepared")
};

fn parse_enqueue(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    let last = args.len() - 1;
    match bulk::parse(&args, Order::Queue)? {
        Some(request) => Ok(request),
        None if args.at(last).eq_ignore_ascii_case(b"PREPARED") => {
            Ok(Request::Worker(WorkerRequest::Commit { ids: arguments::job_ids(args.truncated(last))? }))
        }
        None => Ok(Request::Worker(WorkerRequest::Enqueue { ids: arguments::job_ids(args)? })),
    }
}

pub(super) const NACK: CommandSpec = CommandSpec {
    name: "nack",
    flags: Flags::WRITE.union(Flags::DRAINS).union(Flags::FAST),
    summary: "Returns failed jobs for a retry.",
    options: &NACK_DOCS,
    runs: Runs::InEngine(parse_nack),
    ..ID_LIST_BASE
};

pub(super) const DEQUEUE: CommandSpec = CommandSpec {
    name: "dequeue",
    flags: Flags::WRITE.union(Flags::DRAINS).union(Flags::FAST),
    summary: "Removes jobs from this node's queue until their retry time.",
    runs: Runs::InEngine(|args| Ok(Request::Dequeue { ids: arguments::job_ids(args)? })),
    ..ID_LIST_BASE
};

/// The common fields of the commands that take a list of job IDs.
const ID_LIST_BASE: CommandSpec = CommandSpec {
    arity: Arity::AtLeast(1),
    group: Group::Queues,
    complexity: "O(N log M) for N IDs and queues of M jobs",
    args: &[IDS],
    ..CommandSpec::BASE
};

pub(super) const WORKING: CommandSpec = CommandSpec {
    name: "working",
    arity: Arity::Exactly(2),
    flags: Flags::WRITE.union(Flags::DRAINS).union(Flags::FAST),
    group: Group::Queues,
    summary: "Renews a job's lease.",
    args: &[ID],
    options: &WORKING_DOCS,
    beyond: 6,
    runs: Runs::InEngine(parse_working),
    ..CommandSpec::BASE
};

pub(super) const QLEN: CommandSpec = CommandSpec {
    name: "qlen",
    arity: Arity::Exactly(2),
    flags: Flags::READONLY.union(Flags::FAST),
    group: Group::Queues,
    beyond: 1,
    summary: "Returns the number of jobs waiting in a queue.",
    args: &[QUEUE, GLOBAL],
    runs: Runs::InEngine(|args| {
        let global = is_global("qlen", &args)?;
        let queue = args.into_arg(1);
        Ok(if global {
            Request::Queue(QueueRequest::Global(Global::Len(queue)))
        } else {
            Request::Query(Query::QLen { queue })
        })
    }),
    ..CommandSpec::BASE
};

pub(super) const QPEEK: CommandSpec = CommandSpec {
    name: "qpeek",
    arity: Arity::Exactly(3),
    flags: Flags::READONLY,
    group: Group::Queues,
    summary: "Returns jobs from either end of a queue without fetching them.",
    complexity: "O(N) in the number of jobs returned",
    args: &[
        QUEUE,
        ArgDoc::required("count", ArgType::Integer, "how many, from the front; if negative, from the back"),
    ],
    runs: Runs::InEngine(|args| {
        let count = arguments::integer(args.at(2))?;
        Ok(Request::Query(Query::QPeek { queue: args.into_arg(1), count }))
    }),
    ..CommandSpec::BASE
};

pub(super) const QSTAT: CommandSpec = CommandSpec {
    name: "qstat",
    arity: Arity::Exactly(2),
    flags: Flags::READONLY.union(Flags::FAST),
    group: Group::Queues,
    beyond: 1,
    summary: "Returns a queue's statistics, or null.",
    args: &[QUEUE, GLOBAL],
    runs: Runs::InEngine(|args| {
        let global = is_global("qstat", &args)?;
        let queue = args.into_arg(1);
        Ok(if global {
            Request::Queue(QueueRequest::Global(Global::Queue(queue)))
        } else {
            Request::Query(Query::QStat { queue })
        })
    }),
    ..CommandSpec::BASE
};

/// The options of GETJOB with their defaults.
struct GetJobOptions {
    no_hang: bool,
    timeout: Millis,
    count: u64,
    with: With,
    lease: Option<Millis>,
    sources: Option<SourceList>,
}

/// Where the sources of a GETJOB begin.
#[derive(Clone, Copy)]
enum SourceList {
    /// The index of the first argument after FROM.
    Names(usize),
    /// The index of the first QUEUE or PATTERN.
    Pairs(usize),
}

static GETJOB_OPTIONS: [OptionRow<GetJobOptions>; 14] = [
    OptionRow::flag("NOHANG", "nohang", "return null instead of blocking", |options| options.no_hang = true),
    OptionRow::<GetJobOptions>::value(
        "TIMEOUT",
        "ms-timeout",
        ArgType::Integer,
        "how long to block; default 0, which is indefinitely",
        |options, value| {
            options.timeout = arguments::timeout(value)?;
            Ok(())
        },
    )
    .replaceable(),
    OptionRow::<GetJobOptions>::value(
        "COUNT",
        "count",
        ArgType::Integer,
        "maximum number of jobs; default 1. After blocking, only jobs that arrive together from another node",
        |options, value| {
            let count = arguments::integer(value).ok().and_then(|count| u64::try_from(count).ok());
            options.count = count.filter(|count| *count > 0).ok_or(CommandError::CountNotPositive)?;
            Ok(())
        },
    )
    .replaceable(),
    OptionRow::flag(
        "WITHCOUNTERS",
        "withcounters",
        "include the counts of NACKs and other redeliveries",
        |options| options.with.counters = true,
    ),
    OptionRow::flag("WITHATTRS", "withattrs", "include attributes", |options| {
        options.with.extras = true;
    }),
    OptionRow::flag("WITHTOKEN", "withtoken", "include a fencing token", |options| options.with.token = true),
    OptionRow::flag("WITHATTEMPT", "withattempt", "include the number of this attempt, from 1", |options| {
        options.with.attempt = true;
    }),
    OptionRow::flag(
        "WITHTASKFORMAT",
        "withtaskformat",
        "include the job's TASKFORMAT, or 0 if it has none",
        |options| options.with.task_format = true,
    ),
    OptionRow::value(
        "LEASE",
        "duration",
        ArgType::Duration,
        "lease duration; default the job's RETRY",
        |options, value| {
            options.lease = Some(lease(value)?);
            Ok(())
        },
    ),
    OptionRow::rest(
        "FROM",
        "queue",
        "queues in order of preference",
        |options: &mut GetJobOptions, first| {
            options.sources = Some(SourceList::Names(first));
        },
    )
    .optional(),
    OptionRow::rest(
        "QUEUE",
        "queue",
        "in place of `FROM`: one queue of a list in order of preference",
        begin_pairs,
    )
    .optional()
    .accumulating(),
    OptionRow::rest(
        "PATTERN",
        "pattern",
        "in that list: all queues with a prefix, as in `news.*`",
        begin_pairs,
    )
    .optional()
    .accumulating(),
    OptionRow::value(
        "CHUNK",
        "size",
        ArgType::Integer,
        "after an entry of that list: take up to so many jobs of one queue as one call, whatever COUNT is",
        |_, _| Err(limit::CHUNK_FORM),
    ),
    OptionRow::value(
        "MAXCOST",
        "number",
        ArgType::Integer,
        "after CHUNK: the most that those jobs may cost together, unless the first costs more",
        |_, _| Err(limit::CHUNK_FORM),
    ),
];

fn begin_pairs(options: &mut GetJobOptions, first: usize) {
    options.sources = Some(SourceList::Pairs(first - 1));
}

static GETJOB_DOCS: [ArgDoc; 14] = options::docs(&GETJOB_OPTIONS);

fn parse_getjob(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    let mut options = GetJobOptions {
        no_hang: false,
        timeout: Millis(0),
        count: 1,
        with: With::default(),
        lease: None,
        sources: None,
    };
    options::parse(&GETJOB_OPTIONS, &args, 1, &mut options, options::refuse)?;
    let wait = match (options.no_hang, options.timeout) {
        (true, _) => Wait::Moment,
        (false, Millis(0)) => Wait::Forever,
        (false, timeout) => Wait::For(timeout),
    };
    let GetJobOptions { count, with, lease, .. } = options;
    let Some(list) = options.sources else { return Err(CommandError::Syntax) };
    let first = match list {
        SourceList::Pairs(first) => first,
        // `FROM PATTERN prefix*`. In a longer list, PATTERN without a prefix is the name of a queue.
        SourceList::Names(first)
            if args.len() == first + 2 && args.at(first).eq_ignore_ascii_case(b"PATTERN") =>
        {
            first
        }
        SourceList::Names(first) => {
            let is_pattern =
                |at| args.at(at).eq_ignore_ascii_case(b"PATTERN") && args.at(at + 1).ends_with(b"*");
            if (first..args.len() - 1).any(is_pattern) {
                return Err(CommandError::PatternAmongNames);
            }
            return Ok(Request::GetJob(GetJob { queues: args.list_from(first), count, wait, with, lease }));
        }
    };
    let sources = parse_sources(args.list_from(first))?;
    let with = With { chunk: sources.iter().any(|source| source.chunk().is_some()), ..with };
    Ok(Request::GetFromSources(Box::new(GetFromSources { sources, count, wait, with, lease })))
}

/// Parses `QUEUE name` and `PATTERN prefix*`, each optionally with `CHUNK size` and then `MAXCOST number`.
fn parse_sources(words: ArgList<'_>) -> Result<Vec<Source<&[u8]>>, CommandError> {
    let (mut words, mut sources) = (words.iter(), Vec::<Source<&[u8]>>::new());
    while let Some(token) = words.next() {
        let is = |name: &str| token.eq_ignore_ascii_case(name.as_bytes());
        let source = match words.next() {
            Some(name) if is("QUEUE") => Source::Queue(name),
            Some(pattern) if is("PATTERN") => {
                if !pattern.ends_with(b"*") {
                    return Err(CommandError::PatternForm);
                }
                arguments::name_or_prefix(pattern)?;
                Source::Pattern(pattern)
            }
            Some(value) if is("CHUNK") || is("MAXCOST") => {
                let (last, number) = (sources.pop().ok_or(limit::CHUNK_FORM)?, limit::chunk_bound(value)?);
                last.with_chunk(match last.chunk() {
                    None if is("CHUNK") => Chunk { size: number, max_cost: None },
                    Some(Chunk { size, max_cost: None }) if is("MAXCOST") => {
                        Chunk { size, max_cost: Some(number) }
                    }
                    _ => return Err(limit::CHUNK_FORM),
                })
            }
            _ => return Err(CommandError::SourceForm),
        };
        sources.push(source);
    }
    Ok(sources)
}

/// Parses a lease duration, which must be positive.
fn lease(text: &[u8]) -> Result<Millis, CommandError> {
    let lease = arguments::duration(text, CommandError::LeaseNotPositive)?;
    if lease == Millis(0) { Err(CommandError::LeaseNotPositive) } else { Ok(lease) }
}

#[derive(Default)]
struct WorkingOptions {
    lease: Option<Millis>,
    token: Option<u64>,
    progress: Option<Box<[u8]>>,
}

static WORKING_OPTIONS: [OptionRow<WorkingOptions>; 3] = [
    OptionRow::value(
        "FOR",
        "duration",
        ArgType::Duration,
        "lease duration; default the job's RETRY",
        |options, value| {
            options.lease = Some(lease(value)?);
            Ok(())
        },
    ),
    OptionRow::value("TOKEN", TOKEN.name, TOKEN.kind, TOKEN.summary, |options, value| {
        token(value).map(|token| options.token = Some(token))
    }),
    OptionRow::value(
        "PROGRESS",
        "text",
        ArgType::Text,
        "up to 1,024 bytes, shown by SHOW until the attempt ends",
        |options, value| {
            if value.len() > MAX_PROGRESS {
                return Err(CommandError::ProgressTooLong);
            }
            options.progress = Some(value.into());
            Ok(())
        },
    ),
];

static WORKING_DOCS: [ArgDoc; 3] = options::docs(&WORKING_OPTIONS);

fn parse_working(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    let id = arguments::job_id(args.at(1))?;
    let mut options = WorkingOptions::default();
    options::parse(&WORKING_OPTIONS, &args, 2, &mut options, options::refuse)?;
    let WorkingOptions { lease, token, progress } = options;
    let Some(token) = token else {
        return Ok(Request::Worker(WorkerRequest::Working { id, lease, progress }));
    };
    // `None` is an ID of the right shape that no job can have. Only the form without TOKEN accepts it.
    let id = id.ok_or(CommandError::BadJobId)?;
    Ok(Request::Worker(WorkerRequest::Fenced(
        Box::new(Fenced { id, token, act: FencedAct::Working { lease } }),
        progress,
        Attempt::Counted,
        NackReply::Count,
    )))
}

/// The options of NACK, which follow the IDs.
#[derive(Default)]
struct NackOptions {
    delay: Option<Millis>,
    /// The index of the argument after REASON.
    reason: Option<usize>,
    dead: bool,
    attempt: Attempt,
    reply: NackReply,
    token: Option<u64>,
}

static NACK_OPTIONS: [OptionRow<NackOptions>; 6] = [
    OptionRow::value(
        "DELAY",
        "duration",
        ArgType::Duration,
        "time before the retry; default the queue's backoff",
        |options, value| {
            options.delay = Some(arguments::duration(value, CommandError::DelayNotADuration)?);
            Ok(())
        },
    ),
    OptionRow::index("REASON", "text", "an error message, shown by SHOW as last-error", |options, at| {
        options.reason = Some(at);
    }),
    OptionRow::flag("DEAD", "dead", "dead-letter the jobs instead", |options| {
        options.dead = true;
    }),
    OptionRow::value("TOKEN", TOKEN.name, TOKEN.kind, TOKEN.summary, |options, value| {
        token(value).map(|token| options.token = Some(token))
    }),
    OptionRow::flag(
        "NOCOUNT",
        "nocount",
        "count no failure and apply no backoff; not with DEAD",
        |options| {
            options.attempt = Attempt::Uncounted;
        },
    ),
    OptionRow::flag(
        "WITHSTATE",
        "withstate",
        "reply with what has become of the job; needs TOKEN",
        |options| {
            options.reply = NackReply::State;
        },
    ),
];

static NACK_DOCS: [ArgDoc; 6] = options::docs(&NACK_OPTIONS);

fn parse_nack(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    let is_option = |word: &[u8]| {
        NACK_DOCS.iter().filter_map(|doc| doc.token).any(|token| token.as_bytes().eq_ignore_ascii_case(word))
    };
    // The IDs are the arguments from 1 up to `end`, the index of the first option.
    let end = args.iter().skip(1).position(is_option).map_or(args.len(), |ids| ids + 1);
    let mut options = NackOptions::default();
    options::parse(&NACK_OPTIONS, &args, end, &mut options, options::refuse)?;
    let words = args.list_from(1);
    let ids = words.truncated(end.saturating_sub(1));
    if !ids.iter().all(JobId::is_well_shaped) {
        return Err(CommandError::BadJobId);
    }
    let attempt = options.attempt;
    if options.dead && attempt == Attempt::Uncounted {
        return Err(CommandError::Syntax);
    }
    // `words` starts at argument 1.
    let reason = options.reason.and_then(|at| words.iter().nth(at - 1));
    let failure = Failure { delay: options.delay, reason, dead: options.dead };
    match (options.token, ids.iter().next()) {
        (None, _) if options.reply == NackReply::State => Err(CommandError::StateWithoutToken),
        (None, _) => Ok(Request::Worker(WorkerRequest::Nack { ids, failure, attempt })),
        // A token belongs to one delivery, so it needs exactly one ID.
        (Some(token), Some(id)) if end == 2 => {
            fenced(id, token, FencedAct::Nack(failure), attempt, options.reply)
        }
        (Some(_), _) => Err(CommandError::TokenForm),
    }
}

#[cfg(test)]
mod tests {
    use crate::command::testing::{BAD_ID, ID, UNKNOWABLE_ID, check_parsing};

    #[test]
    fn getjob_reads_its_options_up_to_from() {
        let one = |wait: &str| {
            format!("GetJob {{ queues: [\"q\"], count: 1, wait: {wait}, with_counters: false }}")
        };
        for (line, expected) in [
            ("GETJOB FROM q", one("Forever")),
            ("getjob from q", one("Forever")),
            ("GETJOB NOHANG FROM q", one("Moment")),
            ("GETJOB TIMEOUT 0 FROM q", one("Forever")),
            ("GETJOB TIMEOUT '' FROM q", one("Forever")),
            ("GETJOB TIMEOUT 5 FROM q", one("For(5)")),
            ("GETJOB TIMEOUT 5 TIMEOUT 7 FROM q", one("For(7)")),
            ("GETJOB TIMEOUT 9223372036854775807 FROM q", one("Forever")),
            ("GETJOB NOHANG TIMEOUT 5 FROM q", one("Moment")),
            ("GETJOB TIMEOUT 5 NOHANG FROM q", one("Moment")),
            ("GETJOB COUNT 5 FROM q", one("Forever").replace("count: 1", "count: 5")),
            (
                "GETJOB WITHCOUNTERS FROM q",
                one("Forever").replace("with_counters: false", "with_counters: true"),
            ),
            (
                "GETJOB FROM a NOHANG COUNT FROM a",
                one("Forever").replace("[\"q\"]", "[\"a\", \"NOHANG\", \"COUNT\", \"FROM\", \"a\"]"),
            ),
            ("GETJOB FROM ''", one("Forever").replace("\"q\"", "\"\"")),
        ] {
            check_parsing(line, &expected);
        }
    }

    #[test]
    fn getjob_refuses_with_the_published_texts() {
        for (line, expected) in [
            ("GETJOB", "-ERR wrong number of arguments for 'getjob' command"),
            ("GETJOB q", "-ERR syntax error"),
            ("GETJOB FROM", "-ERR syntax error"),
            ("GETJOB NOHANG", "-ERR syntax error"),
            ("GETJOB NOHANG FROM", "-ERR syntax error"),
            ("GETJOB COUNT", "-ERR syntax error"),
            ("GETJOB TIMEOUT", "-ERR syntax error"),
            ("GETJOB COUNT 5", "-ERR syntax error"),
            ("GETJOB NOSUCH FROM q", "-ERR syntax error"),
            ("GETJOB COUNT FROM q", "-ERR COUNT must be a number greater than zero"),
            ("GETJOB COUNT 0 FROM q", "-ERR COUNT must be a number greater than zero"),
            ("GETJOB COUNT -1 FROM q", "-ERR COUNT must be a number greater than zero"),
            ("GETJOB COUNT '' FROM q", "-ERR COUNT must be a number greater than zero"),
            ("GETJOB TIMEOUT FROM q", "-ERR timeout is not an integer or out of range"),
            ("GETJOB TIMEOUT -1 FROM q", "-ERR timeout is negative"),
            ("GETJOB TIMEOUT -1 NOSUCH", "-ERR timeout is negative"),
        ] {
            check_parsing(line, expected);
        }
    }

    #[test]
    fn lists_of_ids_are_checked_before_they_are_used() {
        for (command, request) in [("ENQUEUE", "Enqueue"), ("DEQUEUE", "Dequeue")] {
            check_parsing(command, &format!("{request} {{ ids: [] }}"));
            check_parsing(
                &format!("{command} {ID} {UNKNOWABLE_ID}"),
                &format!("{request} {{ ids: [{ID:?}, {UNKNOWABLE_ID:?}] }}"),
            );
            check_parsing(&format!("{command} {ID} {BAD_ID}"), "-BADID Invalid Job ID format.");
        }
        check_parsing(
            &format!("WORKING {ID}"),
            &format!("Working {{ id: Some({ID}), lease: None, progress: None }}"),
        );
        check_parsing(
            &format!("WORKING {UNKNOWABLE_ID}"),
            "Working { id: None, lease: None, progress: None }",
        );
        check_parsing(
            &format!("WORKING {ID} FOR 10m"),
            &format!("Working {{ id: Some({ID}), lease: Some(Millis(600000)), progress: None }}"),
        );
        check_parsing(&format!("WORKING {BAD_ID}"), "-BADID Invalid Job ID format.");
        check_parsing("WORKING", "-ERR wrong number of arguments for 'working' command");
        check_parsing(&format!("WORKING {ID} {ID}"), "-ERR syntax error");
    }

    #[test]
    fn nack_options_follow_the_ids() {
        let nack = |ids: &str, failure: &str| format!("Nack {{ ids: [{ids}], failure: {failure} }}");
        let id = format!("{ID:?}");
        for (line, expected) in [
            ("NACK".to_owned(), nack("", "None None false")),
            (format!("NACK {ID} {ID}"), nack(&format!("{id}, {id}"), "None None false")),
            (format!("NACK {ID} DELAY 30s"), nack(&id, "Some(30000) None false")),
            (format!("NACK {ID} dead reason DELAY"), nack(&id, "None Some(\"DELAY\") true")),
            (format!("NACK {ID} DELAY soon"), "-ERR DELAY time must be a non negative number".to_owned()),
            (format!("NACK {ID} DEAD {ID}"), "-ERR syntax error".to_owned()),
            (format!("NACK {ID} NOCOUNT DEAD"), "-ERR syntax error".to_owned()),
            (format!("NACK {ID} REASON"), "-ERR syntax error".to_owned()),
            (format!("NACK {ID} LATER"), "-BADID Invalid Job ID format.".to_owned()),
            (format!("NACK {BAD_ID}"), "-BADID Invalid Job ID format.".to_owned()),
        ] {
            check_parsing(&line, &expected);
        }
    }

    #[test]
    fn a_requested_lease_must_be_positive() {
        let expected =
            "GetJob { queues: [\"q\"], count: 1, wait: Forever, with_counters: false, lease: 600000 }";
        check_parsing("GETJOB LEASE 10m FROM q", expected);
        check_parsing(
            "GETJOB LEASE 0 FROM q",
            "-ERR LEASE and FOR take a time above zero, such as 30s or 10m",
        );
        check_parsing(
            "GETJOB LEASE soon FROM q",
            "-ERR LEASE and FOR take a time above zero, such as 30s or 10m",
        );
        check_parsing(
            &format!("WORKING {ID} FOR 0"),
            "-ERR LEASE and FOR take a time above zero, such as 30s or 10m",
        );
    }

    #[test]
    fn queues_are_named_by_any_bytes() {
        for (line, expected) in [
            ("QLEN q", "QLen { queue: \"q\" }"),
            ("QLEN ''", "QLen { queue: \"\" }"),
            ("QSTAT q", "QStat { queue: \"q\" }"),
            ("QPEEK q 3", "QPeek { queue: \"q\", count: 3 }"),
            ("QPEEK q -3", "QPeek { queue: \"q\", count: -3 }"),
            ("QPEEK q ''", "QPeek { queue: \"q\", count: 0 }"),
            ("QPEEK q x", "-ERR value is not an integer or out of range"),
            ("QPEEK q", "-ERR wrong number of arguments for 'qpeek' command"),
            ("QLEN q global", "Global(Len(\"q\"))"),
            ("QSTAT q GLOBAL", "Global(Queue(\"q\"))"),
            ("QLEN a b", "-ERR wrong number of arguments for 'qlen' command"),
            ("QLEN a GLOBAL b", "-ERR wrong number of arguments for 'qlen' command"),
        ] {
            check_parsing(line, expected);
        }
    }
}
