//! The specification and parser of CRON, which manages schedules that add recurring jobs.

use std::collections::BTreeMap;

use super::after::begins_members;
use super::arguments;
use super::declare::NOT_ONE_QUEUE;
use super::defaults::begins_default;
use super::error::CommandError;
use super::job::{job_option_arity, parse_job_options, yields_to_attributes};
use super::options::Follows;
use super::spec::{ArgDoc, ArgType, Arity, CommandSpec, Flags, Group, Runs};
use crate::engine::{
    CronRequest, Missed, QueueRequest, Request, Schedule, TASK_SCHEDULE_PREFIX, TaskSchedules,
};
use crate::types::{Args, BodyArg, Span};

/// The maximum length of a schedule's name, in bytes.
const MAX_NAME: usize = 255;
/// A longer CRON SET is refused unparsed. Options may repeat, so this is well above [`Schedule::MAX_LEN`].
const MAX_REQUEST_BYTES: usize = 4 * Schedule::MAX_LEN;
const MAX_WORDS: usize = 1024;

const FORM: CommandError = CommandError::Cron(
    "ERR CRON takes SET name \"0 9 * * mon-fri\" [TZ place] QUEUE queue BODY body [MISSED skip|one|all] \
     [options of ADDJOB], with EVERY duration instead of the schedule if you like, or DECLARE, or LIST, or GET, PAUSE, RESUME, RUN \
     or DEL and a name",
);
const NAME: CommandError = CommandError::Cron("ERR the name of a schedule has 1 to 255 bytes");
const WITH_DATE: CommandError =
    CommandError::Cron("ERR CRON SET takes no AT: the schedule says when its jobs are added");
const WITH_AFTER: CommandError =
    CommandError::Cron("ERR CRON SET takes no AFTER: the schedule says when its jobs are added");
const TOO_LONG: CommandError = CommandError::Cron(
    "ERR a schedule with its job has at most 16384 bytes; store a longer body elsewhere and give its place",
);
const DECLARE_FORM: CommandError = CommandError::Cron(
    "ERR CRON DECLARE takes a queue, and for each schedule a name, a count and so many words, as in daily 3 @daily BODY {}",
);
const SAME_NAME: CommandError = CommandError::Cron("ERR two schedules of a task have the same name");
const WRONG_MISSED: CommandError = CommandError::Cron("ERR MISSED must be skip, one or all");

pub(super) const CRON: CommandSpec = CommandSpec {
    name: "cron",
    arity: Arity::AtLeast(2),
    flags: Flags::WRITE.union(Flags::BLOCKING).union(Flags::NO_MULTI),
    group: Group::Jobs,
    since: "0.2.0",
    summary: "Manages cluster-wide schedules that add recurring jobs.",
    complexity: "O(log N) in the number of schedules; O(N) for LIST",
    args: &[
        ArgDoc::required("subcommand", ArgType::Text, "SET, DECLARE, GET, LIST, PAUSE, RESUME, RUN or DEL"),
        ArgDoc::optional("name", ArgType::Text, "the schedule's name; for DECLARE a queue; omitted for LIST"),
    ],
    options: &[
        WHEN,
        with_token("EVERY", ArgType::Duration, "duration", "a fixed interval instead, such as 10m"),
        with_token("TZ", ArgType::Text, "place", "time zone, such as Europe/Berlin; default UTC"),
        with_token("QUEUE", ArgType::Text, "queue", "the jobs' queue"),
        with_token("BODY", ArgType::Text, "body", "the job's payload"),
        with_token("MISSED", ArgType::Text, "skip|one|all", MISSED),
        ArgDoc::optional("option", ArgType::Text, "any ADDJOB option except AT, AFTER and WITHSTATE")
            .multiple(),
    ],
    runs: Runs::InEngine(parse_cron),
    ..CommandSpec::BASE
};

const WHEN: ArgDoc =
    ArgDoc::optional("schedule", ArgType::Text, "a cron expression, such as \"0 9 * * mon-fri\" or @daily");

const MISSED: &str = "add no job, one job (the default) or all jobs for missed ticks";

const fn with_token(token: &'static str, kind: ArgType, name: &'static str, summary: &'static str) -> ArgDoc {
    ArgDoc { token: Some(token), ..ArgDoc::optional(name, kind, summary) }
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
        3.. if is("declare") => CronRequest::Declare(parse_declaration(&args)?),
        4.. if is("set") => CronRequest::Set { schedule: parse_definition(&args)?, name: args.into_arg(2) },
        _ => return Err(FORM),
    };
    Ok(Request::Queue(QueueRequest::Cron(Box::new(request))))
}

/// The options of CRON SET itself.
const OWN_OPTIONS: [&[u8]; 4] = [b"TZ", b"QUEUE", b"BODY", b"MISSED"];

struct SplitOptions {
    /// The index of the value of each of `OWN_OPTIONS`.
    own: [Option<usize>; 4],
    job_options: Vec<Vec<u8>>,
}

/// Splits the options from index `at` on. Returns the index of the value of each of [`OWN_OPTIONS`], and the
/// arguments that are ADDJOB options.
fn split_options(args: &Args<'_>, mut at: usize) -> Result<SplitOptions, CommandError> {
    let (mut own, mut job_options, mut in_attributes) = ([None; 4], Vec::new(), false);
    while let Some(word) = args.get(at) {
        // MISSED as the last option is recognized in any case, even after attributes.
        let is_last_missed = at + 2 == args.len() && word.eq_ignore_ascii_case(b"MISSED");
        // Attributes may be called `queue` or `tz`, so only an upper-case option name ends an attribute list.
        let matches_option = |index: &usize| match in_attributes && !is_last_missed {
            true => word == OWN_OPTIONS[*index] && own[*index].is_none(),
            false => word.eq_ignore_ascii_case(OWN_OPTIONS[*index]),
        };
        if let Some(index) = (0..OWN_OPTIONS.len()).find(matches_option).filter(|_| at + 1 < args.len()) {
            if own[index].is_some_and(|earlier| args.at(earlier) != args.at(at + 1)) {
                return Err(CommandError::RepeatedOption(word.to_vec()));
            }
            (own[index], at, in_attributes) = (Some(at + 1), at + 2, false);
            continue;
        }
        // The word belongs to ADDJOB. Among attributes, a word with a value after it may be an attribute's
        // name.
        let is_name = in_attributes && at + 1 < args.len();
        let follows = job_option_arity(word).filter(|_| !(is_name && yields_to_attributes(word)));
        // How many arguments to pass on: a flag, ATTR with its first pair, or a word and its value.
        let is_default = begins_default(args, at);
        let words = match follows {
            _ if is_default => 3,
            Some(Follows::Nothing) => 1,
            Some(Follows::Pairs) => 3,
            Some(Follows::Value) | None => 2,
        };
        in_attributes = follows.map_or(in_attributes && !is_default, |follows| follows == Follows::Pairs);
        job_options.extend((at..at + words).filter_map(|at| args.get(at)).map(<[u8]>::to_vec));
        at += words;
    }
    Ok(SplitOptions { own, job_options })
}

/// Parses CRON SET. Its own options and those of ADDJOB follow the schedule in any order.
fn parse_definition(args: &Args<'_>) -> Result<Schedule, CommandError> {
    if args.at(2).is_empty() || args.at(2).len() > MAX_NAME {
        return Err(NAME);
    }
    if args.len() > MAX_WORDS || args.iter().map(<[u8]>::len).sum::<usize>() > MAX_REQUEST_BYTES {
        return Err(TOO_LONG);
    }
    if (4..args.len()).any(|at| args.at(at).eq_ignore_ascii_case(b"AFTER") && begins_members(args, at + 1)) {
        return Err(WITH_AFTER);
    }
    let text = |at: usize| String::from_utf8_lossy(args.get(at).unwrap_or_default()).into_owned();
    let is_every = args.at(3).eq_ignore_ascii_case(b"EVERY");
    let when = if is_every { format!("EVERY {}", text(4)) } else { text(3) };
    let SplitOptions { own: [zone, queue, body, missed], mut job_options } =
        split_options(args, if is_every { 5 } else { 4 })?;
    let missed = missed.map_or(Ok(Missed::default()), |at| parse_missed(args.at(at)))?;
    let (Some(queue), Some(body)) = (queue, body) else { return Err(FORM) };
    let zone = zone.map(text).unwrap_or_default();
    // Presents the collected words as an argument list, for the parser of ADDJOB.
    let spans: Vec<Span> = (0..job_options.len() as u32).map(Span::Large).collect();
    let (mut job, unique) =
        parse_job_options(&Args::new(&spans, &[], &mut job_options), 0).map_err(|error| match error {
            CommandError::UnknownOption(word) => CommandError::UnknownCronOption(word),
            other => other,
        })?;
    if job.at.is_some() {
        return Err(WITH_DATE);
    }
    if unique.as_ref().is_some_and(|unique| unique.with_state) {
        return Err(CommandError::UnknownCronOption(b"WITHSTATE".to_vec()));
    }
    (job.queue, job.body) = (args.at(queue), BodyArg::Borrowed(args.at(body)));
    let schedule = Schedule::new(&when, &zone, missed, &job, unique.as_ref());
    let schedule = schedule.map_err(CommandError::Timing)?;
    if schedule.bytes().len() > Schedule::MAX_LEN {
        return Err(TOO_LONG);
    }
    Ok(schedule)
}

/// Parses `CRON DECLARE queue [name count word...]...`. The words are those that follow the name in CRON SET, without QUEUE.
fn parse_declaration(args: &Args<'_>) -> Result<TaskSchedules, CommandError> {
    let (queue, mut schedules, mut at) = (args.at(2), BTreeMap::new(), 3);
    if queue.ends_with(b"*") {
        return Err(NOT_ONE_QUEUE);
    }
    while let Some(own_name) = args.get(at) {
        let count = args.get(at + 1).and_then(|count| usize::try_from(arguments::integer(count).ok()?).ok());
        let count = count.filter(|count| (2..=args.len() - at - 2).contains(count)).ok_or(DECLARE_FORM)?;
        let separator: &[u8] = if own_name.is_empty() { b"" } else { b":" };
        let name = [TASK_SCHEDULE_PREFIX, queue, separator, own_name].concat();
        let given = Vec::from_iter((at + 2..at + 2 + count).map(|at| args.at(at)));
        let (when, options) = given.split_at(1 + usize::from(given[0].eq_ignore_ascii_case(b"EVERY")));
        let words = [&[&b"CRON"[..], b"SET", &name], when, &[b"QUEUE", queue], options].concat();
        let mut words = Vec::from_iter(words.into_iter().map(<[u8]>::to_vec));
        let spans: Vec<Span> = (0..words.len() as u32).map(Span::Large).collect();
        let schedule = parse_definition(&Args::new(&spans, &[], &mut words))
            .map_err(|error| if error == FORM { DECLARE_FORM } else { error })?;
        if schedules.insert(name.into(), schedule).is_some() {
            return Err(SAME_NAME);
        }
        at += 2 + count;
    }
    Ok(TaskSchedules {
        queue: queue.into(),
        wildcard: [TASK_SCHEDULE_PREFIX, queue, b"*"].concat().into(),
        schedules,
    })
}

fn parse_missed(word: &[u8]) -> Result<Missed, CommandError> {
    let named = |missed: &Missed| missed.word().as_bytes().eq_ignore_ascii_case(word);
    Missed::ALL.into_iter().find(named).ok_or(WRONG_MISSED)
}
