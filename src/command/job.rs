//! The specifications and parsers of ADDJOB, ADDJOBS, DELJOB and LOADJOB.
//!
//! Each command is a `CommandSpec`, a row of the command table. Its parser turns the arguments, of which
//! number 0 is the command's name, into a request for the engine. Options that the job itself carries are
//! stored in its extras.

use std::num::{NonZeroU16, NonZeroU64};

use super::after::{add_members, check_after};
use super::arguments;
use super::barrier::check_barrier;
use super::defaults;
use super::error::CommandError;
use super::limit;
use super::options::{self, OptionRow};
use super::repeats::{MAX_WAIT_FORM, ONLY_IN_ADDJOB, RepeatOptions};
use super::spec::{ArgDoc, ArgType, Arity, CommandSpec, Flags, Group, Runs};
use crate::engine::{AddJob, AddJobs, AddUnique, BatchKeys, Replication, Request, Unique};
use crate::types::extras::{self, MAX_KEY, set_attribute};
use crate::types::limits::BATCH_KEY_WINDOW;
use crate::types::{Args, BodyArg, Extras, Millis, Span32, UnixMillis};

/// The list of job IDs that many commands take.
pub(super) const IDS: ArgDoc = ArgDoc::optional("id", ArgType::Text, "a job ID").multiple();
/// The one job ID that some commands take.
pub(super) const ID: ArgDoc = ArgDoc::required("id", ArgType::Text, "the job's ID");

pub(super) const ADDJOB: CommandSpec = CommandSpec {
    name: "addjob",
    arity: Arity::AtLeast(4),
    flags: Flags::WRITE.union(Flags::DENYOOM).union(Flags::FAST).union(Flags::BLOCKING),
    group: Group::Jobs,
    summary: "Adds a job to a queue and returns its ID once it is replicated.",
    complexity: "O(1) for the newest job, otherwise O(log N) in the queue's length",
    args: &[
        ArgDoc::required("queue", ArgType::Text, "the queue"),
        ArgDoc::required("body", ArgType::Text, "the job's payload"),
        ArgDoc::required(
            "ms-timeout",
            ArgType::Integer,
            "how long to wait for replication; 0 waits indefinitely",
        ),
    ],
    options: &ADDJOB_DOCS,
    runs: Runs::InEngine(parse_addjob),
    ..CommandSpec::BASE
};

pub(super) const ADDJOBS: CommandSpec = CommandSpec {
    name: "addjobs",
    arity: Arity::AtLeast(5),
    since: "0.2.0",
    summary: "Adds several jobs, atomically unless they have keys, and returns their IDs once all are replicated.",
    complexity: "O(N) in the number of bodies",
    args: &[
        ArgDoc::required("queue", ArgType::Text, "the queue"),
        ArgDoc::required(
            "ms-timeout",
            ArgType::Integer,
            "how long to wait for replication; 0 waits indefinitely",
        ),
    ],
    options: &ADDJOBS_DOCS,
    runs: Runs::InEngine(parse_addjobs),
    ..ADDJOB
};

pub(super) const DELJOB: CommandSpec = CommandSpec {
    name: "deljob",
    arity: Arity::AtLeast(1),
    flags: Flags::WRITE.union(Flags::DRAINS).union(Flags::FAST),
    group: Group::Jobs,
    summary: "Deletes jobs from this node only.",
    complexity: "O(N) in the number of IDs",
    args: &[IDS],
    runs: Runs::InEngine(|args| Ok(Request::DelJob { ids: arguments::job_ids(args)? })),
    ..CommandSpec::BASE
};

pub(super) const LOADJOB: CommandSpec = CommandSpec {
    name: "loadjob",
    arity: Arity::Exactly(2),
    flags: Flags::WRITE,
    group: Group::Jobs,
    summary: "Restores a job from an AOF; always refused from clients.",
    args: &[ArgDoc::required("data", ArgType::Text, "a stored job")],
    runs: Runs::InEngine(|_| Err(CommandError::LoadjobFromClient)),
    ..CommandSpec::BASE
};

/// The options of ADDJOB with their defaults.
struct AddJobOptions {
    replicate: Option<NonZeroU16>,
    ttl: Option<Millis>,
    retry: Option<Span32>,
    delay: Span32,
    at: Option<UnixMillis>,
    maxlen: Option<NonZeroU64>,
    is_async: bool,
    on_disk: bool,
    extras: Extras<'static>,
    /// DEDUP and the options that go with it.
    unique: Option<Box<Unique>>,
    /// For ADDJOBS: the index of the first argument after BODIES or KEYED, or 0 if there is neither.
    first_body: usize,
    is_keyed: bool,
    costs: Vec<u32>,
    repeats: RepeatOptions,
}

impl AddJobOptions {
    const NONE: AddJobOptions = AddJobOptions {
        replicate: None,
        ttl: None,
        retry: None,
        delay: Span32::ZERO,
        at: None,
        maxlen: None,
        is_async: false,
        on_disk: false,
        extras: Extras::NONE,
        unique: None,
        first_body: 0,
        is_keyed: false,
        costs: Vec::new(),
        repeats: RepeatOptions::NONE,
    };

    #[inline(always)]
    fn replication(&self) -> Result<Replication, CommandError> {
        match (self.is_async, self.on_disk) {
            (false, false) => Ok(Replication::Sync),
            (true, false) => Ok(Replication::Async),
            (false, true) => Ok(Replication::OnDisk),
            (true, true) => Err(CommandError::SyncAndAsync),
        }
    }

    fn unique(&mut self) -> &mut Unique {
        self.unique.get_or_insert_default()
    }
}

/// The options of ADDJOB, followed by COSTS, BODIES and KEYED, which only ADDJOBS takes.
static ADDJOB_OPTIONS: [OptionRow<AddJobOptions>; ADDJOB_OPTION_COUNT + 3] = [
    OptionRow::<AddJobOptions>::value(
        "REPLICATE",
        "replicas",
        ArgType::Integer,
        "number of replicas; default 3, or fewer in a smaller cluster",
        |options, value| {
            let replicas = arguments::integer(value).ok().and_then(|replicas| u16::try_from(replicas).ok());
            options.replicate = Some(replicas.and_then(NonZeroU16::new).ok_or(CommandError::ReplicateRange)?);
            Ok(())
        },
    ).replaceable(),
    OptionRow::<AddJobOptions>::value(
        "TTL",
        "duration",
        ArgType::Duration,
        "maximum lifetime; by default, a job does not expire",
        |options, value| {
            let ttl = arguments::duration(value, CommandError::TtlNotPositive)?;
            options.ttl = Some(ttl);
            if ttl > Millis(0) { Ok(()) } else { Err(CommandError::TtlNotPositive) }
        },
    ).replaceable(),
    OptionRow::<AddJobOptions>::value(
        "RETRY",
        "duration",
        ArgType::Duration,
        "lease duration, 0 for at-most-once delivery; default five minutes, or a tenth of TTL if that is less",
        |options, value| {
            options.retry = Some(Span32::new(arguments::duration(value, CommandError::RetryNotADuration)?));
            Ok(())
        },
    ).replaceable(),
    OptionRow::<AddJobOptions>::value(
        "DELAY",
        "duration",
        ArgType::Duration,
        "time before the job is first queued; less than TTL, if that is given",
        |options, value| {
            options.delay = Span32::new(arguments::duration(value, CommandError::DelayNotADuration)?);
            Ok(())
        },
    ).replaceable(),
    OptionRow::value(
        "AT",
        "time",
        ArgType::Text,
        "instead of DELAY, a date such as 2027-03-01T09:00:00+02:00, or a Unix time; TTL counts from then",
        |options, value| {
            options.at = Some(arguments::instant(value).ok_or(CommandError::NotATime)?);
            Ok(())
        },
    ),
    OptionRow::<AddJobOptions>::value(
        "MAXLEN",
        "count",
        ArgType::Integer,
        "reject the job if this node's queue already has this many",
        |options, value| {
            let count = arguments::integer(value).ok().and_then(|count| u64::try_from(count).ok());
            options.maxlen = Some(count.and_then(NonZeroU64::new).ok_or(CommandError::MaxlenNotPositive)?);
            Ok(())
        },
    ).replaceable(),
    OptionRow::flag("ASYNC", "async", "reply without waiting for replication", |options| {
        options.is_async = true;
    }),
    OptionRow::flag(
        "SYNC",
        "sync",
        "reply once every replica is synced to disk; requires the AOF",
        |options| options.on_disk = true,
    ),
    OptionRow::value(
        "KEEP",
        "duration",
        ArgType::Duration,
        "how long to retain the job's outcome and result",
        |options, value| defaults::set_keep(&mut options.extras, extras::KEEP, value),
    ),
    OptionRow::value(
        "MAXDELIVERIES",
        "count",
        ArgType::Integer,
        "deliveries before the job is dead-lettered, 0 for no limit; overrides the queue's policy",
        |options, value| defaults::set_max_deliveries(&mut options.extras, extras::MAX_DELIVERIES, value),
    ),
    OptionRow::value(
        "BACKOFF",
        "range",
        ArgType::Text,
        "minimum and maximum delay between attempts, such as 1s..1m; overrides the queue's policy",
        |options, value| defaults::set_backoff(&mut options.extras, extras::BACKOFF, value),
    ),
    OptionRow::prefix(
        "DEFAULT",
        "RETRY, KEEP, MAXDELIVERIES or BACKOFF, unless the job or its queue's policy states that option",
        |options, option, value| defaults::set_default(&mut options.extras, option, value),
        defaults::has_default,
    ),
    OptionRow::value(
        "PRIORITY",
        "number",
        ArgType::Integer,
        "higher is delivered first; -32768 to 32767, default 0",
        |options, value| {
            let priority = arguments::integer(value).ok().and_then(|number| i16::try_from(number).ok());
            match priority.ok_or(CommandError::PriorityRange)? {
                0 => options.extras.remove(extras::PRIORITY),
                priority => options.extras.set(extras::PRIORITY, &i64::from(priority).to_le_bytes()),
            }
            Ok(())
        },
    ),
    OptionRow::<AddJobOptions>::value(
        "COST",
        "number",
        ArgType::Integer,
        "what each delivery counts against `cost-rate`; default 1",
        |options, value| {
            options.extras.set(extras::COST, &u64::from(limit::cost(value)?).to_le_bytes());
            Ok(())
        },
    )
    .in_upper_case_after_pairs(),
    OptionRow::value(
        "GROUP",
        "name",
        ArgType::Text,
        "jobs of a group run one at a time, in order",
        |options, value| {
            if value.is_empty() || value.len() > extras::MAX_GROUP {
                return Err(CommandError::GroupLength);
            }
            options.extras.set(extras::GROUP, value);
            Ok(())
        },
    ),
    OptionRow::<AddJobOptions>::flag(
        "BARRIER",
        "barrier",
        "after GROUP: wait until all earlier jobs of the group have ended",
        |options| {
            options.extras.set(extras::BARRIER, &1u64.to_le_bytes());
        },
    )
    .yielding_to_pairs(),
    OptionRow::value(
        "DEDUP",
        "key",
        ArgType::Text,
        "if an unfinished job in the queue has this key, return its ID instead",
        |options, value| {
            if value.is_empty() || value.len() > MAX_KEY {
                return Err(CommandError::KeyLength);
            }
            options.unique().key = value.into();
            Ok(())
        },
    ),
    OptionRow::value(
        "WINDOW",
        "duration",
        ArgType::Duration,
        "how long the key stays reserved, even after the job ends",
        |options, value| {
            options.unique().window = Some(arguments::duration(value, CommandError::WindowNotADuration)?);
            Ok(())
        },
    ),
    OptionRow::flag(
        "REPLACE",
        "replace",
        "replace the job with this key, or run after it if a worker has it",
        |options| {
            options.unique().replace = true;
        },
    ),
    OptionRow::flag("WITHSTATE", "withstate", "also return whether the job is `new` or `known`", |options| {
        options.unique().with_state = true;
    }),
    OptionRow::<AddJobOptions>::value(
        "ONCE",
        "token",
        ArgType::Text,
        "a random text; if the command is sent again within two minutes, or within WINDOW, return the first job's ID",
        |options, value| options.repeats.set_token(value),
    )
    .in_upper_case_after_pairs(),
    OptionRow::<AddJobOptions>::flag(
        "RERUN",
        "rerun",
        "with DEDUP: a run begins after this command, even if a worker has the job with this key",
        |options| options.repeats.reruns = true,
    )
    .yielding_to_pairs(),
    OptionRow::value(
        "TASKFORMAT",
        "version",
        ArgType::Integer,
        "mark the job as a task's, which gives it the defaults of tasks; the version of its body's format is 1",
        |options, value| {
            let version = arguments::integer(value).ok().filter(|version| (1..=255).contains(version));
            options.extras.set(extras::TASK_FORMAT, &version.ok_or(TASK_FORMAT_RANGE)?.to_le_bytes());
            Ok(())
        },
    ),
    OptionRow::value(
        "PREPARED",
        "duration",
        ArgType::Duration,
        "hold the job until ENQUEUE commits it; add a status check after this time",
        |options, value| {
            let check_after = arguments::duration(value, CommandError::PreparedNotPositive)?;
            options.extras.set(extras::PREPARED, &check_after.0.to_le_bytes());
            if check_after > Millis(0) { Ok(()) } else { Err(CommandError::PreparedNotPositive) }
        },
    ),
    OptionRow::job_ids("AFTER", "wait until these jobs have ended; up to 100000", |options, args, at| {
        add_members(&mut options.extras, args, at)
    }),
    OptionRow::<AddJobOptions>::flag(
        "IFSUCCEEDED",
        "ifsucceeded",
        "with AFTER: dead-letter the job unless all those jobs have succeeded",
        |options| options.extras.set(extras::IF_SUCCEEDED, &1u64.to_le_bytes()),
    )
    .yielding_to_pairs(),
    OptionRow::<AddJobOptions>::value(
        "MAXWAIT",
        "duration",
        ArgType::Duration,
        "with REPLACE: the job is due at most this long after the first of the jobs that have replaced each other was added",
        |options, value| {
            options.extras.set(extras::MAX_WAIT, &arguments::duration(value, MAX_WAIT_FORM)?.0.to_le_bytes());
            options.repeats.has_max_wait = true;
            Ok(())
        },
    )
    .in_upper_case_after_pairs(),
    OptionRow::pairs(
        "ATTR",
        "up to 16 attributes; the next option name ends the list",
        |options, name, value| {
            let fits = set_attribute(&mut options.extras, name, value);
            if fits { Ok(()) } else { Err(CommandError::TooManyAttributes) }
        },
    ),
    OptionRow::<AddJobOptions>::counted(
        "COSTS",
        "count cost...",
        "instead of COST, one for each job",
        |options, args, at| {
            options.costs = limit::costs(args, at)?;
            Ok(at + 1 + options.costs.len())
        },
    )
    .in_upper_case_after_pairs(),
    OptionRow::<AddJobOptions>::rest("BODIES", "body", "one payload per job", |options, first| {
        options.first_body = first;
    })
    .optional(),
    OptionRow::<AddJobOptions>::rest(
        "KEYED",
        "key body",
        "instead of BODIES, a DEDUP key and a payload per job",
        |options, first| {
            (options.first_body, options.is_keyed) = (first, true);
        },
    )
    .optional()
    .in_upper_case_after_pairs(),
];

/// How many options ADDJOB has.
const ADDJOB_OPTION_COUNT: usize = 28;

const TASK_FORMAT_RANGE: CommandError = CommandError::Form("ERR TASKFORMAT must be a number from 1 to 255");

static ADDJOB_DOCS: [ArgDoc; ADDJOB_OPTION_COUNT] = options::first_docs(&ADDJOB_OPTIONS);
/// The options of ADDJOBS: those of ADDJOB plus its own three, without the six about one key, which it refuses.
static ADDJOBS_DOCS: [ArgDoc; ADDJOB_OPTION_COUNT - 3] =
    options::docs_without(&ADDJOB_OPTIONS, &["DEDUP", "REPLACE", "WITHSTATE", "ONCE", "RERUN", "MAXWAIT"]);

pub(super) fn parse_addjob(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    // The options start at argument 4, after `ADDJOB queue body ms-timeout`.
    if args.len() == 4 {
        return addjob_request(args, AddJobOptions::NONE);
    }
    let mut options = AddJobOptions::NONE;
    options::parse(&ADDJOB_OPTIONS[..ADDJOB_OPTION_COUNT], &args, 4, &mut options, options::refuse)?;
    check_barrier(&args, 4, &options.extras)?;
    check_after(&args, &options.extras, 1)?;
    if options.repeats.exist() {
        options.repeats.apply(options.unique.get_or_insert_default(), &mut options.extras)?;
    }
    addjob_request(args, options)
}

/// Builds the request from the parsed options. Inlined, so that an ADDJOB without options writes the defaults
/// straight into the request.
#[inline(always)]
fn addjob_request(args: Args<'_>, options: AddJobOptions) -> Result<Request<'_>, CommandError> {
    let replication = options.replication()?;
    // Parse the timeout after the options, because the order of errors is documented behaviour.
    let timeout = arguments::timeout(args.at(3))?;
    let (queue, body) = args.into_name_and_body(1, 2);
    let AddJobOptions { replicate, ttl, retry, delay, at, maxlen, extras, unique, .. } = options;
    let job = AddJob { queue, body, timeout, replicate, ttl, retry, delay, maxlen, replication, at, extras };
    match unique {
        None => Ok(Request::AddJob(job)),
        // WINDOW, REPLACE or WITHSTATE without DEDUP.
        Some(unique) if unique.key.is_empty() => Err(CommandError::KeyMissing),
        Some(unique) => Ok(Request::AddUnique(Box::new(AddUnique { job, unique: *unique }))),
    }
}

/// The maximum number of jobs in one ADDJOBS. The node does nothing else while it adds them.
const MAX_BATCH_JOBS: usize = 10_000;

fn parse_addjobs(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    let mut options = AddJobOptions::NONE;
    // The options start at argument 3, after `ADDJOBS queue ms-timeout`.
    options::parse(&ADDJOB_OPTIONS, &args, 3, &mut options, options::refuse)?;
    check_barrier(&args, 3, &options.extras)?;
    if options.repeats.exist() {
        return Err(ONLY_IN_ADDJOB);
    }
    let first = options.first_body;
    let words_per_job = 1 + usize::from(options.is_keyed);
    if first == 0 || !(args.len() - first).is_multiple_of(words_per_job) {
        return Err(CommandError::BodiesMissing);
    }
    let jobs = (args.len() - first) / words_per_job;
    if jobs > MAX_BATCH_JOBS {
        return Err(CommandError::TooManyBodies);
    }
    check_after(&args, &options.extras, jobs)?;
    let costs = std::mem::take(&mut options.costs);
    if !costs.is_empty() && costs.len() != jobs {
        return Err(limit::COSTS_FORM);
    }
    let keys = batch_keys(&args, &options)?;
    let replication = options.replication()?;
    let timeout = arguments::timeout(args.at(2))?;
    let (queue, words) = args.into_name_and_bodies(1, first);
    let bodies = words.into_iter().skip(words_per_job - 1).step_by(words_per_job).collect();
    let AddJobOptions { replicate, ttl, retry, delay, at, maxlen, extras, .. } = options;
    let body = BodyArg::Borrowed(b"");
    let model =
        AddJob { queue, body, timeout, replicate, ttl, retry, delay, maxlen, replication, at, extras };
    Ok(Request::AddJobs(Box::new(AddJobs { model, bodies, keys, costs })))
}

/// Returns the keys of an ADDJOBS, if it has KEYED.
fn batch_keys(args: &Args<'_>, options: &AddJobOptions) -> Result<Option<BatchKeys>, CommandError> {
    let Unique { key, window, replace, with_state, .. } =
        options.unique.as_deref().cloned().unwrap_or_default();
    if !key.is_empty() || replace || with_state || window.is_some() && !options.is_keyed {
        return Err(CommandError::KeyForSeveral);
    }
    if !options.is_keyed {
        return Ok(None);
    }
    // A prepared job takes its key only at its commit, so a repetition would not find it.
    if options.extras.get(extras::PREPARED).is_some() {
        return Err(CommandError::PreparedWithKeys);
    }
    let keys: Vec<Box<[u8]>> =
        (options.first_body..args.len()).step_by(2).map(|at| args.at(at).into()).collect();
    if keys.iter().any(|key| key.is_empty() || key.len() > MAX_KEY) {
        return Err(CommandError::KeyLength);
    }
    Ok(Some(BatchKeys { keys, window: window.unwrap_or(BATCH_KEY_WINDOW) }))
}

/// Whether `word` is an option of ADDJOB that is the name of an attribute if it follows one.
pub(super) fn yields_to_attributes(word: &[u8]) -> bool {
    options::yields_to_pairs(&ADDJOB_OPTIONS[..ADDJOB_OPTION_COUNT], word)
}

/// Returns which arguments follow `word`, or `None` if it is not an option of ADDJOB.
pub(super) fn job_option_arity(word: &[u8]) -> Option<options::Follows> {
    options::follows(&ADDJOB_OPTIONS[..ADDJOB_OPTION_COUNT], word)
}

/// Parses ADDJOB options from index `first` on. The returned job has an empty queue name and body, for the
/// caller to fill in.
#[cold]
pub(super) fn parse_job_options(
    args: &Args<'_>,
    first: usize,
) -> Result<(AddJob<'static>, Option<Unique>), CommandError> {
    let mut options = AddJobOptions::NONE;
    options::parse(&ADDJOB_OPTIONS[..ADDJOB_OPTION_COUNT], args, first, &mut options, options::refuse)?;
    check_barrier(args, first, &options.extras)?;
    if options.repeats.exist() {
        return Err(ONLY_IN_ADDJOB);
    }
    let replication = options.replication()?;
    let AddJobOptions { replicate, ttl, retry, delay, at, maxlen, extras, unique, .. } = options;
    if unique.as_ref().is_some_and(|unique| unique.key.is_empty()) {
        return Err(CommandError::KeyMissing);
    }
    let (queue, body, timeout) = (&[][..], BodyArg::Borrowed(&[]), Millis(0));
    let job = AddJob { queue, body, timeout, replicate, ttl, retry, delay, maxlen, replication, at, extras };
    Ok((job, unique.map(|unique| *unique)))
}

#[cfg(test)]
mod tests;
