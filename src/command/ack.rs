//! The specifications and parsers of the commands that end jobs or wait for their end: ACKJOB, FASTACK,
//! CANCEL and WAITJOB.
//!
//! Argument 0 is the command's name.

use super::arguments;
use super::bulk::{self, IN_FORM};
use super::error::CommandError;
use super::job::{ID, IDS, parse_addjob};
use super::options::{self, OptionRow};
use super::repeats::IN_SUCCESSOR;
use super::show::{KEY_FORM, is_key_form, queue_and_key};
use super::spec::{ArgDoc, ArgType, Arity, CommandSpec, Flags, Group, Repeats, Runs};
use crate::engine::{
    AddUnique, Attempt, Fenced, FencedAct, KeyRequest, NackReply, OnceAdded, Order, QueueRequest, Request,
    ShowGlobal, ShowPurpose, Unique, WaitJob, WorkerRequest,
};
use crate::types::batch::BatchAct;
use crate::types::extras::MAX_RESULT;
use crate::types::limits::{THEN_KEY_PREFIX, THEN_REPEATABLE};
use crate::types::{ArgList, Args, JobId, Millis};

pub(super) const ACKJOB: CommandSpec = CommandSpec {
    name: "ackjob",
    arity: Arity::AtLeast(1),
    flags: Flags::WRITE.union(Flags::DRAINS).union(Flags::FAST),
    group: Group::Jobs,
    summary: "Acknowledges jobs, so that no node delivers them again.",
    complexity: "O(N) in the number of IDs",
    args: &[IDS],
    options: &[TOKEN, RESULT, THEN],
    runs: Runs::InEngine(parse_ackjob),
    ..CommandSpec::BASE
};

pub(super) const TOKEN: ArgDoc = ArgDoc {
    token: Some("TOKEN"),
    ..ArgDoc::optional("token", ArgType::Integer, "fencing token from GETJOB WITHTOKEN, for a single job")
};

/// Parses the value of TOKEN.
pub(super) fn token(text: &[u8]) -> Result<u64, CommandError> {
    match arguments::integer(text) {
        Ok(number @ 0..) => Ok(number.cast_unsigned()),
        _ => Err(CommandError::TokenForm),
    }
}

/// Builds a request that takes effect only if the worker's fencing token is current.
pub(super) fn fenced<'a>(
    id: &[u8],
    token: u64,
    act: FencedAct<'a>,
    attempt: Attempt,
    reply: NackReply,
) -> Result<Request<'a>, CommandError> {
    let Some(id) = arguments::job_id(id)? else { return Err(CommandError::BadJobId) };
    Ok(Request::Worker(WorkerRequest::Fenced(Box::new(Fenced { id, token, act }), None, attempt, reply)))
}

/// Parses an ACKJOB whose arguments are not all IDs. They must then be `id TOKEN token`.
fn parse_ack_with_token(words: ArgList<'_>) -> Result<Request<'_>, CommandError> {
    let is_token = |word: &[u8]| word.eq_ignore_ascii_case(b"TOKEN");
    let mut rest = words.iter();
    match [rest.next(), rest.next(), rest.next(), rest.next()] {
        [Some(id), Some(word), Some(number), None] if is_token(word) => {
            fenced(id, token(number)?, FencedAct::Ack { result: None }, Attempt::Counted, NackReply::Count)
        }
        _ if words.iter().any(is_token) => Err(CommandError::TokenForm),
        _ => Err(CommandError::BadJobId),
    }
}

const RESULT: ArgDoc = ArgDoc {
    name: "data",
    kind: ArgType::Text,
    token: Some("RESULT"),
    optional: true,
    repeats: Repeats::Never,
    summary: "the job's result, up to 64 KiB; retained for KEEP, or one minute",
};

const THEN: ArgDoc = ArgDoc {
    name: "ADDJOB queue body ms-timeout",
    kind: ArgType::Text,
    token: Some("THEN"),
    optional: true,
    repeats: Repeats::Never,
    summary: "atomically add a successor, with any ADDJOB options, and return its ID",
};

pub(super) const CANCEL: CommandSpec = CommandSpec {
    name: "cancel",
    summary: "Cancels jobs on all nodes; WORKING then returns CANCELLED.",
    options: &[KEY_FORM, BATCH_FORM, IN_FORM],
    runs: Runs::InEngine(parse_cancel),
    ..ACKJOB
};

const BATCH_FORM: ArgDoc = ArgDoc {
    token: Some("BATCH"),
    ..ArgDoc::optional(
        "id",
        ArgType::Text,
        "a job with AFTER, and those of its descendants that have not ended",
    )
};

pub(super) const FASTACK: CommandSpec = CommandSpec {
    name: "fastack",
    arity: Arity::AtLeast(1),
    flags: Flags::WRITE.union(Flags::DRAINS).union(Flags::FAST),
    group: Group::Jobs,
    summary: "Acknowledges jobs without waiting for other nodes; a failure can cause redelivery.",
    complexity: "O(N) in the number of IDs",
    args: &[IDS],
    runs: Runs::InEngine(|args| Ok(Request::FastAck { ids: arguments::job_ids(args)? })),
    ..CommandSpec::BASE
};

/// Parses the forms of CANCEL: by key, by batch, by search (IN), and by IDs.
fn parse_cancel(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    if is_key_form(&args) {
        let (queue, key) = queue_and_key(args);
        return Ok(Request::Key(KeyRequest::Cancel { queue, key }));
    }
    if args.get(1).is_some_and(|word| word.eq_ignore_ascii_case(b"BATCH")) {
        let id = args.get(2).filter(|_| args.len() == 3).ok_or(CommandError::WrongArity("cancel"))?;
        let id = Some(arguments::job_id(id)?.ok_or(CommandError::BadJobId)?);
        let purpose = ShowPurpose::Batch(BatchAct::Cancel);
        let show = ShowGlobal {
            purpose,
            key: None,
            id,
            worker: false,
            history: false,
            follows: true,
            restriction: None,
        };
        return Ok(Request::Queue(QueueRequest::ShowGlobal(Box::new(show))));
    }
    match bulk::parse(&args, Order::End)? {
        Some(request) => Ok(request),
        None => Ok(Request::Cancel { ids: arguments::job_ids(args)? }),
    }
}

/// Parses `ACKJOB id [TOKEN token] [RESULT data] THEN ADDJOB …`. `then` is the index of THEN.
fn parse_ack_then(args: Args<'_>, then: usize) -> Result<Request<'_>, CommandError> {
    let id = arguments::job_id(args.at(1))?.ok_or(CommandError::BadJobId)?;
    let (mut result, mut fence): (Option<Box<[u8]>>, _) = (None, None);
    for at in (2..then).step_by(2) {
        if args.at(at).eq_ignore_ascii_case(b"TOKEN") {
            fence = Some(token(args.at(at + 1))?);
        } else {
            result = Some(args.at(at + 1).into());
        }
    }
    if result.as_ref().is_some_and(|result| result.len() > MAX_RESULT) {
        return Err(CommandError::ResultTooLong);
    }
    if !args.get(then + 1).is_some_and(|word| word.eq_ignore_ascii_case(b"ADDJOB")) || args.len() < then + 5 {
        return Err(CommandError::ThenForm);
    }
    let mut next = match parse_addjob(args.from(then + 1))? {
        Request::AddUnique(next) if next.unique.repeat.is_some() => return Err(IN_SUCCESSOR),
        Request::AddUnique(next) => next,
        Request::AddJob(job) => {
            // A successor without a key gets one from the acknowledged job's ID, so that repeating the
            // command adds no second successor.
            let key = format!("{THEN_KEY_PREFIX}{id}").into_bytes().into();
            let unique = Unique { key, window: Some(THEN_REPEATABLE), is_cause: true, ..Unique::default() };
            Box::new(AddUnique { job, unique })
        }
        _ => return Err(CommandError::ThenForm),
    };
    if let Some(token) = fence {
        // The request has no field for the token, so it travels in the extras. The engine removes it.
        next.job.extras.set(crate::types::extras::TOKEN, &token.to_le_bytes());
    }
    next.unique.once_added = Some(OnceAdded::EndJob { id, result });
    Ok(Request::AddUnique(next))
}

/// Parses all forms of ACKJOB. The keywords RESULT and THEN cannot be confused with IDs, which have a fixed
/// shape.
fn parse_ackjob(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    let is_word = |at: usize, word: &[u8]| args.get(at).is_some_and(|arg| arg.eq_ignore_ascii_case(word));
    // Finds where THEN would be: after the ID, and at most one RESULT and one TOKEN with their values.
    let mut then = 2;
    while then < 6
        && (is_word(then, b"RESULT") || is_word(then, b"TOKEN"))
        && !(then == 4 && args.at(2).eq_ignore_ascii_case(args.at(4)))
    {
        then += 2;
    }
    if is_word(then, b"THEN") {
        return parse_ack_then(args, then);
    }
    // THEN anywhere else is a mistake, unless it is the value of RESULT.
    if (2..args.len()).any(|at| is_word(at, b"THEN") && !is_word(at - 1, b"RESULT")) {
        return Err(CommandError::ThenForm);
    }
    // `ACKJOB id TOKEN token RESULT data`, with the two options in either order.
    if then == 6 && args.len() == 6 {
        let (result_at, token_at) = if is_word(2, b"RESULT") { (3, 5) } else { (5, 3) };
        if args.at(result_at).len() > MAX_RESULT {
            return Err(CommandError::ResultTooLong);
        }
        let token = token(args.at(token_at))?;
        let words = args.list_from(0);
        let word = |at: usize| words.iter().nth(at).expect("there are six");
        return fenced(
            word(1),
            token,
            FencedAct::Ack { result: Some(word(result_at)) },
            Attempt::Counted,
            NackReply::Count,
        );
    }
    // The remaining forms are `ACKJOB id… [RESULT data]` and `ACKJOB id TOKEN token`.
    let count = args.len();
    let has_result = count >= 3 && args.at(count - 2).eq_ignore_ascii_case(b"RESULT");
    let list = args.list_from(1);
    let (ids, result) =
        if has_result { (list.truncated(count - 3), list.iter().last()) } else { (list, None) };
    if result.is_some_and(|result| result.len() > MAX_RESULT) {
        return Err(CommandError::ResultTooLong);
    }
    if !ids.iter().all(JobId::is_well_shaped) {
        return parse_ack_with_token(ids);
    }
    Ok(Request::AckJob { ids, result })
}

/// The options of WAITJOB.
struct WaitJobOptions {
    timeout: Option<Millis>,
    any: bool,
    with_successor: bool,
}

static WAITJOB_OPTIONS: [OptionRow<WaitJobOptions>; 3] = [
    OptionRow::value(
        "TIMEOUT",
        "ms-timeout",
        ArgType::Integer,
        "how long to wait; default 0, which is indefinitely",
        |options, value| {
            let timeout = arguments::timeout(value)?;
            options.timeout = (timeout > Millis(0)).then_some(timeout);
            Ok(())
        },
    ),
    OptionRow::flag("ANY", "any", "reply as soon as one job has ended", |options| {
        options.any = true;
    }),
    OptionRow::flag(
        "WITHSUCCESSOR",
        "withsuccessor",
        "end each row with the ID of the job's successor, or null",
        |options| {
            options.with_successor = true;
        },
    ),
];

static WAITJOB_DOCS: [ArgDoc; 4] = {
    let [timeout, any, with_successor] = options::docs(&WAITJOB_OPTIONS);
    [timeout, any, with_successor, ID.multiple()]
};

pub(super) const WAITJOB: CommandSpec = CommandSpec {
    name: "waitjob",
    arity: Arity::AtLeast(2),
    flags: Flags::READONLY.union(Flags::FAST).union(Flags::BLOCKING).union(Flags::NO_MULTI),
    group: Group::Jobs,
    since: "0.2.0",
    summary: "Waits for jobs to end and returns their outcomes and results.",
    complexity: "O(N log M) for N IDs and M awaited jobs",
    options: &WAITJOB_DOCS,
    runs: Runs::InEngine(parse_waitjob),
    ..CommandSpec::BASE
};

fn parse_waitjob(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    let mut options = WaitJobOptions { timeout: None, any: false, with_successor: false };
    options::parse(&WAITJOB_OPTIONS, &args, 1, &mut options, |_, word| {
        if JobId::is_well_shaped(word) { Ok(()) } else { Err(CommandError::BadJobId) }
    })?;
    let WaitJobOptions { timeout, any, with_successor } = options;
    let Some(first) = (1..args.len()).find(|at| JobId::is_well_shaped(args.at(*at))) else {
        return Err(CommandError::Syntax);
    };
    // The IDs come last.
    let ids = args.list_from(first);
    if !ids.iter().all(JobId::is_well_shaped) {
        return Err(CommandError::BadJobId);
    }
    Ok(Request::WaitJob(WaitJob { ids, any, with_successor, timeout }, Default::default()))
}

#[cfg(test)]
mod tests {
    use crate::command::testing::{BAD_ID, ID, UNKNOWABLE_ID, check_parsing};

    #[test]
    fn all_ids_are_checked_before_any_is_used() {
        for (command, request) in [("ACKJOB", "AckJob"), ("FASTACK", "FastAck")] {
            check_parsing(command, &format!("{request} {{ ids: [] }}"));
            check_parsing(&format!("{command} {ID}"), &format!("{request} {{ ids: [{ID:?}] }}"));
            check_parsing(
                &format!("{command} {ID} {UNKNOWABLE_ID}"),
                &format!("{request} {{ ids: [{ID:?}, {UNKNOWABLE_ID:?}] }}"),
            );
            for ids in [format!("{BAD_ID} {ID}"), format!("{ID} {BAD_ID}"), format!("{ID} ''")] {
                check_parsing(&format!("{command} {ids}"), "-BADID Invalid Job ID format.");
            }
        }
    }
}
