//! The specification and parser of LIMIT, and the parsers of costs.

use std::num::NonZeroU32;

use super::arguments;
use super::error::CommandError;
use super::options::{self, OptionRow};
use super::spec::{ArgDoc, ArgType, Arity, CommandSpec, Flags, Group, Runs};
use crate::engine::{LimitRequest, QueueRequest, Request};
use crate::types::{Args, LimitAct, Millis};

const FORM: CommandError = CommandError::Limit(
    "ERR LIMIT takes TAKE name [COST number] [WITHIN duration], CHARGE name amount, GET name or LIST",
);
const WILDCARD: CommandError =
    CommandError::Limit("ERR LIMIT takes one name, such as llm/acme, and no wildcard");
const COST_RANGE: CommandError = CommandError::Limit("ERR COST must be a whole number from 0 to 4294967295");
const AMOUNT_RANGE: CommandError = CommandError::Limit(
    "ERR the amount of LIMIT CHARGE must be a whole number from -4294967295 to 4294967295",
);
const WITHIN: CommandError = CommandError::Limit("ERR WITHIN must be a duration such as 500ms or 2s");
pub(super) const COSTS_FORM: CommandError =
    CommandError::Limit("ERR COSTS is followed by the number of jobs, and a cost for each");
pub(super) const CHUNK_FORM: CommandError = CommandError::Limit(
    "ERR CHUNK size [MAXCOST number] follows QUEUE name or PATTERN prefix*, with whole numbers from 1 to 4294967295",
);

pub(super) const LIMIT: CommandSpec = CommandSpec {
    name: "limit",
    arity: Arity::AtLeast(2),
    flags: Flags::READONLY.union(Flags::BLOCKING).union(Flags::NO_MULTI),
    group: Group::Queues,
    since: "0.13.0",
    summary: "Draws on a limit without a job, or shows limits and their use.",
    complexity: "O(1); for GET O(N) in the number of queues, and for LIST in that of policy values",
    args: &[
        ArgDoc::required(
            "subcommand",
            ArgType::Text,
            "TAKE reserves a call; CHARGE corrects the cost that was used; GET and LIST show limits",
        ),
        ArgDoc::optional("name", ArgType::Text, "a shared limit, a task or a queue, such as llm/acme"),
        ArgDoc::optional("amount", ArgType::Integer, "for CHARGE: the further cost, or a refund if negative"),
    ],
    options: &TAKE_DOCS,
    runs: Runs::InEngine(parse_limit),
    ..CommandSpec::BASE
};

struct TakeOptions {
    cost: u32,
    within: Millis,
}

static TAKE_OPTIONS: [OptionRow<TakeOptions>; 2] = [
    OptionRow::value(
        "COST",
        "number",
        ArgType::Integer,
        "for TAKE: the cost of the call; default 1",
        |options, value| {
            options.cost = cost(value)?;
            Ok(())
        },
    ),
    OptionRow::value(
        "WITHIN",
        "duration",
        ArgType::Duration,
        "for TAKE: the longest wait to accept; default 0",
        |options, value| {
            options.within = arguments::duration(value, WITHIN)?;
            Ok(())
        },
    ),
];

static TAKE_DOCS: [ArgDoc; 2] = options::docs(&TAKE_OPTIONS);

fn parse_limit(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    let is = |word: &str| args.at(1).eq_ignore_ascii_case(word.as_bytes());
    if args.len() == 2 {
        return if is("list") { Ok(Request::Queue(QueueRequest::ListLimits)) } else { Err(FORM) };
    }
    let act = if is("get") && args.len() == 3 {
        LimitAct::Get
    } else if is("take") {
        let mut options = TakeOptions { cost: 1, within: Millis(0) };
        options::parse(&TAKE_OPTIONS, &args, 3, &mut options, |_, _| Err(FORM))?;
        LimitAct::Take { cost: options.cost, within: options.within }
    } else if is("charge") && args.len() == 4 {
        let amount =
            arguments::integer(args.at(3)).ok().filter(|cost| cost.unsigned_abs() <= u32::MAX.into());
        LimitAct::Charge { cost: amount.ok_or(AMOUNT_RANGE)? }
    } else {
        return Err(FORM);
    };
    if args.at(2).ends_with(b"*") {
        return Err(WILDCARD);
    }
    Ok(Request::Queue(QueueRequest::Limit(LimitRequest { name: args.into_arg(2), act })))
}

pub(super) fn cost(text: &[u8]) -> Result<u32, CommandError> {
    arguments::integer(text).ok().and_then(|cost| u32::try_from(cost).ok()).ok_or(COST_RANGE)
}

/// Parses the value of CHUNK or MAXCOST.
pub(super) fn chunk_bound(text: &[u8]) -> Result<NonZeroU32, CommandError> {
    cost(text).ok().and_then(NonZeroU32::new).ok_or(CHUNK_FORM)
}

/// Parses the count at index `at`, and that many costs.
pub(super) fn costs(args: &Args<'_>, at: usize) -> Result<Vec<u32>, CommandError> {
    let count = args.get(at).and_then(|count| usize::try_from(arguments::integer(count).ok()?).ok());
    let count = count.filter(|count| (1..args.len() - at).contains(count)).ok_or(COSTS_FORM)?;
    (at + 1..=at + count).map(|at| cost(args.at(at))).collect()
}
