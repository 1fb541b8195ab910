//! The specification and parser of MEMBERS, which lists the members of a job with AFTER.

use super::arguments;
use super::error::CommandError;
use super::job::ID;
use super::options::{self, OptionRow};
use super::spec::{ArgDoc, ArgType, Arity, CommandSpec, Flags, Group, Runs};
use crate::engine::{QueueRequest, Request, ShowGlobal, ShowPurpose};
use crate::types::Args;
use crate::types::batch::{BatchAct, MemberState};

const DEFAULT_COUNT: u32 = 100;
const MAX_COUNT: u32 = 10_000;

const COUNT_RANGE: CommandError = CommandError::Form("ERR COUNT must be a number from 1 to 10000");
const UNKNOWN_STATE: CommandError =
    CommandError::Form("ERR The STATE of a member is open, succeeded, failed, cancelled or unknown");

pub(super) const MEMBERS: CommandSpec = CommandSpec {
    name: "members",
    arity: Arity::AtLeast(3),
    flags: Flags::READONLY.union(Flags::NO_MULTI),
    group: Group::Jobs,
    since: "0.14.0",
    summary: "Returns a page of the members of a job with AFTER, and what has become of each.",
    complexity: "O(N) in the number of members",
    args: &[
        ID,
        ArgDoc::required("cursor", ArgType::Integer, "the cursor from the previous call; 0 to start"),
    ],
    options: &DOCS,
    runs: Runs::InEngine(parse_members),
    ..CommandSpec::BASE
};

struct Options {
    count: u32,
    state: Option<MemberState>,
}

static OPTIONS: [OptionRow<Options>; 2] = [
    OptionRow::value(
        "COUNT",
        "count",
        ArgType::Integer,
        "the most members to return; default 100",
        |options, value| {
            let count = arguments::integer(value).ok().and_then(|count| u32::try_from(count).ok());
            options.count = count.filter(|count| (1..=MAX_COUNT).contains(count)).ok_or(COUNT_RANGE)?;
            Ok(())
        },
    ),
    OptionRow::value("STATE", "state", ArgType::Text, "only the members in this state", |options, value| {
        let state =
            MemberState::ALL.into_iter().find(|state| value.eq_ignore_ascii_case(state.word().as_bytes()));
        options.state = Some(state.ok_or(UNKNOWN_STATE)?);
        Ok(())
    }),
];

static DOCS: [ArgDoc; 2] = options::docs(&OPTIONS);

fn parse_members(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    let (id, cursor) = (arguments::job_id(args.at(1))?, arguments::cursor(args.at(2))?);
    let mut given = Options { count: DEFAULT_COUNT, state: None };
    options::parse(&OPTIONS, &args, 3, &mut given, options::refuse)?;
    let act = BatchAct::List {
        cursor: cursor.try_into().unwrap_or(u32::MAX),
        count: given.count,
        state: given.state,
    };
    let purpose = ShowPurpose::Batch(act);
    let show = ShowGlobal {
        purpose,
        key: None,
        id,
        worker: false,
        history: false,
        follows: true,
        restriction: None,
    };
    Ok(Request::Queue(QueueRequest::ShowGlobal(Box::new(show))))
}
