//! The specification and parser of DECLARE, with which a worker states the options of its task.

use super::error::CommandError;
use super::options::{self, OptionRow};
use super::spec::{ArgDoc, ArgType, Arity, CommandSpec, Flags, Group, Runs};
use super::{arguments, defaults, limit};
use crate::engine::{DECLARED_FAILURE_HOOK, DECLARED_FAIR, DECLARED_LEASE, QueueRequest, Request};
use crate::types::extras::{BACKOFF, COST, DEFAULT_KEEP, DEFAULT_RETRY, KEEP, MAX_DELIVERIES};
use crate::types::{Args, Extras, Millis};

pub(super) const NOT_ONE_QUEUE: CommandError =
    CommandError::Form("ERR A declaration is for one task; give the name of its queue, without *");
const NO_LEASE: CommandError =
    CommandError::Form("ERR DECLARE takes a RETRY above 0; only a producer can make a job run at most once");
const UNKNOWN_OPTION: CommandError = CommandError::Form(
    "ERR DECLARE takes a queue, and then MAXDELIVERIES, BACKOFF, RETRY for the lease, KEEP, COST, FAIR, FAILUREHOOK or DEFAULT",
);
const DEFAULT_FORM: CommandError =
    CommandError::Form("ERR In DECLARE, DEFAULT is followed by MAXDELIVERIES or BACKOFF");

pub(super) const DECLARE: CommandSpec = CommandSpec {
    name: "declare",
    arity: Arity::AtLeast(2),
    flags: Flags::WRITE.union(Flags::NO_MULTI),
    group: Group::Queues,
    since: "0.14.0",
    summary: "States the options of a worker's task, for all jobs that have none of their own.",
    complexity: "O(log N) in the number of policies",
    args: &[ArgDoc::required("queue", ArgType::Text, "the task's queue")],
    options: &DOCS,
    runs: Runs::InEngine(parse_declare),
    ..CommandSpec::BASE
};

static OPTIONS: [OptionRow<Extras<'static>>; 8] = [
    OptionRow::value(
        "MAXDELIVERIES",
        "count",
        ArgType::Integer,
        "deliveries before a job is dead-lettered, 0 for no limit; default 14",
        |options, value| defaults::set_max_deliveries(options, MAX_DELIVERIES, value),
    ),
    OptionRow::value(
        "BACKOFF",
        "range",
        ArgType::Text,
        "minimum and maximum delay between attempts; default 1s..1h",
        |options, value| defaults::set_backoff(options, BACKOFF, value),
    ),
    OptionRow::value("RETRY", "duration", ArgType::Duration, "lease duration", |options, value| {
        let lease = arguments::duration(value, CommandError::RetryNotADuration)?;
        options.set(DECLARED_LEASE, &lease.0.to_le_bytes());
        if lease > Millis(0) { Ok(()) } else { Err(NO_LEASE) }
    }),
    OptionRow::value(
        "KEEP",
        "duration",
        ArgType::Duration,
        "how long to retain the outcomes of the jobs that are added from now on",
        |options, value| defaults::set_keep(options, KEEP, value),
    ),
    OptionRow::value(
        "COST",
        "number",
        ArgType::Integer,
        "what each delivery counts against `cost-rate`",
        |options, value| {
            options.set(COST, &u64::from(limit::cost(value)?).to_le_bytes());
            Ok(())
        },
    ),
    OptionRow::flag(
        "FAIR",
        "fair",
        "the task's partitions take turns, unless its policy sets `fair`",
        |options| {
            options.set(DECLARED_FAIR, b"");
        },
    ),
    OptionRow::flag(
        "FAILUREHOOK",
        "failurehook",
        "deliver a task's callback whose batch has failed, so that the worker reports that and gives it up",
        |options| {
            options.set(DECLARED_FAILURE_HOOK, b"");
        },
    ),
    OptionRow::prefix(
        "DEFAULT",
        "MAXDELIVERIES or BACKOFF, unless the job or its queue's policy states that option",
        defaults::set_default,
        defaults::has_default,
    ),
];

static DOCS: [ArgDoc; 8] = options::docs(&OPTIONS);

fn parse_declare(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    let mut given = Extras::NONE;
    options::parse(&OPTIONS, &args, 2, &mut given, |_, _| Err(UNKNOWN_OPTION))?;
    if given.get(DEFAULT_RETRY).or(given.get(DEFAULT_KEEP)).is_some() {
        return Err(DEFAULT_FORM);
    }
    if args.at(1).ends_with(b"*") {
        return Err(NOT_ONE_QUEUE);
    }
    // The order of the options must not make another version.
    let mut sorted = Vec::from_iter(given.iter());
    sorted.sort_unstable();
    let options = sorted.into_iter().fold(Extras::NONE, |list, (tag, value)| list.with(tag, value));
    Ok(Request::Queue(QueueRequest::Declare { queue: args.into_arg(1), options }))
}
