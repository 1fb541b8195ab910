//! CRON: jobs that are added at certain times.

use super::CommandError;
use super::job::parse_job_options;
use super::spec::{ArgDoc, ArgType, Arity, CommandSpec, Flags, Group, Runs};
use crate::engine::{CronRequest, Missed, Request, Schedule};
use crate::types::{Args, BodyArg};

/// Most bytes of the name of a schedule.
const MAX_NAME: usize = 255;

const FORM: CommandError = CommandError::Cron(
    "ERR CRON takes SET name \"0 9 * * mon-fri\" [TZ place] QUEUE queue BODY body [MISSED skip|one|all] \
     [options of ADDJOB], with EVERY duration instead of the schedule if you like, or LIST, or GET, PAUSE, RESUME, RUN \
     or DEL and a name",
);
const NAME: CommandError = CommandError::Cron("ERR the name of a schedule has 1 to 255 bytes");
const WITH_DATE: CommandError =
    CommandError::Cron("ERR CRON SET takes no AT: the schedule says when its jobs are added");
const TOO_LONG: CommandError = CommandError::Cron(
    "ERR a schedule with its job has at most 16384 bytes; store a longer body elsewhere and give its place",
);
const WRONG_MISSED: CommandError = CommandError::Cron("ERR MISSED must be skip, one or all");

pub(super) const CRON: CommandSpec = CommandSpec {
    name: "cron",
    arity: Arity::AtLeast(2),
    flags: Flags::WRITE.and(Flags::BLOCKING).and(Flags::NO_MULTI),
    group: Group::Jobs,
    since: "0.2.0",
    summary: "Manages cluster-wide schedules that add recurring jobs.",
    complexity: "O(log N) in the number of schedules; O(N) for LIST",
    args: &[
        ArgDoc::required("subcommand", ArgType::Text, "SET, GET, LIST, PAUSE, RESUME, RUN or DEL"),
        ArgDoc::required("name", ArgType::Text, "the schedule's name; omitted for LIST").optional(),
    ],
    options: &[
        WHEN,
        with_token("EVERY", ArgType::Duration, "duration", "a fixed interval instead, such as 10m"),
        with_token("TZ", ArgType::Text, "place", "time zone, such as Europe/Berlin; default UTC"),
        with_token("QUEUE", ArgType::Text, "queue", "the jobs' queue"),
        with_token("BODY", ArgType::Text, "body", "the job's payload"),
        with_token("MISSED", ArgType::Text, "skip|one|all", MISSED),
        ArgDoc::required("option", ArgType::Text, "any ADDJOB option except AT").multiple().optional(),
    ],
    runs: Runs::InEngine(parse_cron),
    ..CommandSpec::BASE
};

const WHEN: ArgDoc =
    ArgDoc::required("schedule", ArgType::Text, "a cron expression, such as \"0 9 * * mon-fri\"").optional();

const MISSED: &str = "add no job, one job (the default) or all jobs for missed ticks";

const fn with_token(token: &'static str, kind: ArgType, name: &'static str, summary: &'static str) -> ArgDoc {
    ArgDoc { token: Some(token), ..ArgDoc::required(name, kind, summary).optional() }
}

fn parse_cron(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    let is = |word: &str| args.at(1).eq_ignore_ascii_case(word.as_bytes());
    let request = match args.len() {
        2 if is("list") => CronRequest::List,
        3 if is("get") => CronRequest::Get { name: args.into_arg(2) },
        3 if is("del") => CronRequest::Del { name: args.into_arg(2) },
        3 if is("pause") => CronRequest::Pause { name: args.into_arg(2) },
        3 if is("resume") => CronRequest::Resume { name: args.into_arg(2) },
        3 if is("run") => CronRequest::Run { name: args.into_arg(2) },
        4.. if is("set") => return parse_set(args),
        _ => return Err(FORM),
    };
    Ok(Request::Cron(Box::new(request)))
}

/// CRON SET. First come the words of CRON, then the options of ADDJOB; MISSED may also stand at the end.
fn parse_set(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    if args.at(2).is_empty() || args.at(2).len() > MAX_NAME {
        return Err(NAME);
    }
    let text = |at: usize| args.get(at).map(|word| String::from_utf8_lossy(word).into_owned());
    let is_every = args.at(3).eq_ignore_ascii_case(b"EVERY");
    let when =
        if is_every { format!("EVERY {}", text(4).unwrap_or_default()) } else { text(3).unwrap_or_default() };
    let (mut zone, mut missed, mut queue, mut body) = (String::new(), Missed::default(), None, None);
    let mut at = if is_every { 5 } else { 4 };
    while let (Some(word), Some(value)) = (args.get(at), args.get(at + 1)) {
        match word.to_ascii_uppercase().as_slice() {
            b"TZ" => zone = text(at + 1).unwrap_or_default(),
            b"QUEUE" => queue = Some(at + 1),
            b"BODY" => body = Some(at + 1),
            b"MISSED" => missed = parse_missed(value)?,
            _ => break,
        }
        at += 2;
    }
    let (Some(queue), Some(body)) = (queue, body) else { return Err(FORM) };
    let mut end = args.len();
    if end >= at + 2 && args.at(end - 2).eq_ignore_ascii_case(b"MISSED") {
        end -= 2;
        missed = parse_missed(args.at(end + 1))?;
    }
    let args = args.truncated(end);
    let (mut job, unique) = parse_job_options(&args, at)?;
    if job.at.is_some() {
        return Err(WITH_DATE);
    }
    (job.queue, job.body) = (args.at(queue), BodyArg::Borrowed(args.at(body)));
    let schedule = Schedule::new((&when, &zone), missed, &job, unique.as_ref());
    let schedule = schedule.map_err(CommandError::Timing)?;
    if schedule.bytes().len() > Schedule::MAX_LEN {
        return Err(TOO_LONG);
    }
    Ok(Request::Cron(Box::new(CronRequest::Set { name: args.into_arg(2), schedule })))
}

fn parse_missed(word: &[u8]) -> Result<Missed, CommandError> {
    let named = |missed: &Missed| missed.word().as_bytes().eq_ignore_ascii_case(word);
    Missed::ALL.into_iter().find(named).ok_or(WRONG_MISSED)
}
