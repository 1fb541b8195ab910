//! Arguments made into requests of the engine.
//!
//! Each line is one list of arguments, quoted like an inline request; a line `rename OLD NEW` renames a command
//! for the lines below it. Claims:
//! * nothing panics, and every refusal is one line that begins with a word in capitals;
//! * a name in any case, and arguments in the buffer or beside it, make the same request;
//! * a request holds what its documentation promises, and written out as arguments again, it is parsed to itself.

use disque::admin::trace_line;
use disque::command::{
    COMMANDS, CommandError, CommandTable, Runs, ShellCommand, command_reply, lookup, resolve,
};
use disque::engine::{
    AddJob, AddJobs, AddUnique, Attempt, ClusterRequest, CronRequest, Failure, FencedAct, GetJob, Global,
    JScan, JScanReply, JobStates, KeyRequest, LimitRequest, MoveJobs, NackReply, OnceAdded, Order, QConf,
    QScan, Query, QueueRequest, ReplayJobs, Replication, Request, ScanBudget, ShowGlobal, ShowPurpose,
    TopicRequest, Wait, With, WorkerRequest,
};
use disque::resp::{Protocol, split_quoted, write};
use disque::types::batch::BatchAct;
use disque::types::extras::ExtraKind;
use disque::types::limits::MAX_TTL;
use disque::types::{ArgList, Args, Ctime, Filter, JobId, LimitAct, Millis, Span, Span32};

use super::replies::assert_one_reply;

/// Well-shaped, but no job's.
const UNKNOWABLE_ID: &[u8] = b"D-XXXXXXXX-XXXXXXXXXXXXXXXXXXXXXXXX-XXXX";

pub(super) fn run(data: &[u8]) {
    let mut table = CommandTable::new();
    for line in data.split(|byte| *byte == b'\n') {
        let words = split_quoted(line)
            .unwrap_or_else(|_| line.split(|byte| *byte == b' ').map(<[u8]>::to_vec).collect());
        match words.as_slice() {
            [] => {}
            [word, old, new] if word.eq_ignore_ascii_case(b"rename") => rename(&mut table, old, new),
            words => check(&table, words),
        }
    }
}

pub(super) fn words() -> Vec<Vec<u8>> {
    let names = COMMANDS.iter().map(|spec| format!("{} ", spec.name));
    let options = COMMANDS.iter().flat_map(|spec| spec.arguments().filter_map(|doc| doc.token));
    let others = [
        "nodes",
        "myid",
        "info",
        "forget",
        "reset",
        "hard",
        "leaving",
        "yes",
        "meet",
        "saveconfig",
        "docs",
        "count",
        "list",
        "in",
        "out",
        "all",
        "none",
        "state",
        "bcast",
        "queued",
        "acked",
        "active",
        "wait-repl",
        "id",
        "250ms",
        "7d",
        "5m",
        "rename",
        "\n",
        "\"\"",
        "'",
        " ",
        "D-da584d4c-nITAwKSg4Lm+fvdj4/V9fZLS-05a1",
        "9be310b6f70a7b5c1430f7f83f94145a407ecdc6",
    ];
    let words = names.chain(options.map(|token| format!(" {token} ")));
    words.chain(others.map(str::to_owned)).map(String::into_bytes).collect()
}

fn rename(table: &mut CommandTable, old: &[u8], new: &[u8]) {
    let before = table.find(old);
    match table.rename(old, new) {
        Ok(()) => {
            let spec = before.expect("only what exists is renamed");
            let found = table.find(new).map(|found| found.index);
            assert_eq!(found, (!new.is_empty()).then_some(spec.index));
            assert_eq!(
                table.iter().filter(|other| other.index == spec.index).count(),
                usize::from(!new.is_empty())
            );
        }
        Err(error) => assert!(!error.to_string().is_empty()),
    }
}

/// Checks what becomes of one list of arguments.
fn check(table: &CommandTable, words: &[Vec<u8>]) {
    let outcome = with_args(words, Layout::Buffer, |args| outcome(table, args));
    assert_eq!(with_args(words, Layout::Beside, |args| self::outcome(table, args)), outcome);
    let mut shouted = words.to_vec();
    shouted[0].make_ascii_uppercase();
    if !matches!(outcome, Err(CommandError::UnknownCommand(_))) {
        assert_eq!(with_args(&shouted, Layout::Buffer, |args| self::outcome(table, args)), outcome);
    }
    match outcome {
        Ok(Some(again)) => {
            // Under its built-in name, whatever the table calls it.
            let reparsed =
                with_args(&again, Layout::Buffer, |args| self::outcome(&CommandTable::new(), args));
            assert_eq!(reparsed, Ok(Some(again)), "from {words:?}");
        }
        Ok(None) => {}
        Err(error) => check_refusal(&error),
    }
}

/// The arguments that stand for the request; none if the command runs in the shell.
fn outcome(table: &CommandTable, args: Args<'_>) -> Result<Option<Vec<Vec<u8>>>, CommandError> {
    let spec = resolve(table, &args)?;
    assert!(spec.takes(args.len()));
    assert_eq!(lookup(spec.name.as_bytes()).map(|found| found.index), Some(spec.index));
    let mut line = Vec::new();
    trace_line(0, "127.0.0.1:1", spec.name, args.iter(), &mut line);
    assert_eq!(line.iter().position(|byte| *byte == b'\n'), Some(line.len() - 1), "a trace is one line");
    match spec.runs {
        Runs::InEngine(parse) => {
            let request = parse(args)?;
            check_promises(&request);
            Ok(Some(written_out(&request)))
        }
        Runs::InShell(ShellCommand::Command) => {
            for protocol in [Protocol::Resp2, Protocol::Resp3] {
                let value = command_reply(table, &args, protocol)?;
                let mut bytes = Vec::new();
                value.encode(protocol, &mut bytes);
                assert_one_reply(&bytes, protocol);
            }
            Ok(None)
        }
        Runs::InShell(_) => Ok(None),
    }
}

fn check_refusal(error: &CommandError) {
    let text = error.text();
    let code = text.split(|byte| *byte == b' ').next().unwrap_or_default();
    assert!(code.len() > 1 && code.iter().all(u8::is_ascii_uppercase), "{error}");
    assert!(!text.iter().any(|byte| matches!(byte, b'\r' | b'\n' | 0)), "{error:?}");
    let mut bytes = Vec::new();
    write::error(&mut bytes, &text);
    assert_one_reply(&bytes, Protocol::Resp2);
    assert!(text.len() < 512, "a refusal is short");
}

/// What the documentation of the requests says about their fields.
fn check_promises(request: &Request<'_>) {
    match request {
        Request::AddJob(add) => {
            assert!(add.ttl.is_none_or(|ttl| ttl > Millis(0) && ttl <= MAX_TTL));
        }
        Request::GetJob(get) => {
            assert!(!get.queues.is_empty() && get.count > 0 && get.wait != Wait::For(Millis(0)));
        }
        Request::AckJob { ids, .. }
        | Request::FastAck { ids }
        | Request::DelJob { ids }
        | Request::Worker(WorkerRequest::Enqueue { ids } | WorkerRequest::Nack { ids, .. })
        | Request::Dequeue { ids } => assert!(ids.iter().all(JobId::is_well_shaped)),
        _ => {}
    }
}

/// Arguments that mean the request, one spelling for each meaning.
fn written_out(request: &Request<'_>) -> Vec<Vec<u8>> {
    let on_ids = |name: &str, ids: &ArgList<'_>| {
        let mut words = Words::new(name);
        ids.iter().for_each(|id| words.bytes(id));
        words
    };
    let on_queue = |name: &str, queue: &[u8]| {
        let mut words = Words::new(name);
        words.bytes(queue);
        words
    };
    let words = match request {
        Request::Queue(QueueRequest::Order { order, search, .. }) => {
            let mut words = Words::new(if *order == Order::End { "CANCEL" } else { "ENQUEUE" });
            words.add("IN");
            words.bytes(search.queue.as_deref().unwrap_or(b"*"));
            words.add("STATE");
            let states = JobStates::from_bits(search.states);
            words.add(if states == JobStates::ANY { "any" } else { states.words().next().unwrap_or("dead") });
            let disque::bus::Criteria { find, contains, filter, error, ids, .. } = &search.criteria;
            let ids = &ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",").into_bytes();
            let conditions =
                [("FIND", find), ("CONTAINS", contains), ("WHERE", filter), ("ERROR", error), ("IDS", ids)];
            let given = conditions.into_iter().filter(|(_, text)| !text.is_empty());
            given.fold(words, |words, (option, text)| with_text(words, option, Some(text)))
        }
        Request::Queue(
            QueueRequest::AskPages(_)
            | QueueRequest::FindQueues(_)
            | QueueRequest::CheckPurge(_)
            | QueueRequest::CheckedPurge(_)
            | QueueRequest::ResumingWithin { .. }
            | QueueRequest::SparingBoundQueues(_),
        ) => {
            unreachable!("it is no command")
        }
        Request::AddJob(add) => addjob(add),
        Request::AddJobs(add) => addjobs(add),
        Request::AddUnique(add) => unique(add),
        Request::Key(KeyRequest::Show { queue, key } | KeyRequest::Cancel { queue, key }) => {
            let is_show = matches!(request, Request::Key(KeyRequest::Show { .. }));
            let mut words = Words::new(if is_show { "SHOW" } else { "CANCEL" });
            words.add("KEY");
            words.bytes(queue);
            words.bytes(key);
            words
        }
        Request::Queue(QueueRequest::Cron(request)) => cron(request),
        Request::Queue(QueueRequest::Limit(request)) => limit(request),
        Request::Queue(QueueRequest::Declare { queue, .. }) => {
            let mut words = Words::new("DECLARE");
            words.bytes(queue);
            words
        }
        Request::Queue(QueueRequest::ListLimits) => {
            let mut words = Words::new("LIMIT");
            words.add("LIST");
            words
        }
        Request::GetJob(get) => getjob(get),
        Request::AckJob { ids, result } => {
            let mut words = on_ids("ACKJOB", ids);
            if let Some(result) = result {
                words.add("RESULT");
                words.bytes(result);
            }
            words
        }
        Request::WaitJob(wait, ..) => {
            let mut words = Words::new("WAITJOB");
            words.option("TIMEOUT", Some(wait.timeout.map_or(0, |timeout| timeout.0)));
            words.option("ANY", wait.any.then_some(""));
            words.option("WITHSUCCESSOR", wait.with_successor.then_some(""));
            wait.ids.iter().for_each(|id| words.bytes(id));
            words
        }
        Request::FastAck { ids } => on_ids("FASTACK", ids),
        Request::DelJob { ids } => on_ids("DELJOB", ids),
        Request::Worker(WorkerRequest::Enqueue { ids }) => on_ids("ENQUEUE", ids),
        Request::Worker(WorkerRequest::Commit { ids }) => {
            let mut words = on_ids("ENQUEUE", ids);
            words.option("PREPARED", Some(""));
            words
        }
        Request::Worker(WorkerRequest::Nack { ids, failure, attempt }) => {
            with_failure(on_ids("NACK", ids), failure, *attempt)
        }
        Request::Worker(WorkerRequest::Fenced(fenced, progress, attempt, reply)) => {
            let begin = |name| {
                let mut words = on_queue(name, &fenced.id.text());
                words.option("TOKEN", Some(fenced.token));
                words.option("WITHSTATE", (*reply == NackReply::State).then_some(""));
                words
            };
            match &fenced.act {
                FencedAct::Ack { result } => with_text(begin("ACKJOB"), "RESULT", *result),
                FencedAct::Nack(failure) => with_failure(begin("NACK"), failure, *attempt),
                FencedAct::Working { lease } => {
                    let mut words = begin("WORKING");
                    words.option("FOR", lease.map(|lease| format!("{}ms", lease.0)));
                    with_text(words, "PROGRESS", progress.as_deref())
                }
            }
        }
        Request::Dequeue { ids } => on_ids("DEQUEUE", ids),
        Request::Worker(WorkerRequest::Working { id, lease, progress }) => {
            let mut words = on_queue("WORKING", &id_text(*id));
            words.option("FOR", lease.map(|lease| format!("{}ms", lease.0)));
            with_text(words, "PROGRESS", progress.as_deref())
        }
        Request::Queue(QueueRequest::ShowGlobal(show)) => show_global(show),
        Request::Query(Query::Show { id, worker, history }) => {
            let mut words = on_queue("SHOW", &id_text(*id));
            words.option("WORKER", worker.then_some(""));
            words.option("HISTORY", history.then_some(""));
            words
        }
        Request::Query(Query::QLen { queue }) => on_queue("QLEN", queue),
        Request::Query(Query::QStat { queue }) => on_queue("QSTAT", queue),
        Request::Query(Query::QPeek { queue, count }) => {
            let mut words = on_queue("QPEEK", queue);
            words.add(count);
            words
        }
        Request::Query(Query::QScan(scan)) => qscan(scan),
        Request::Query(Query::JScan(scan)) => jscan(scan),
        Request::Queue(QueueRequest::Pause { queue, change, broadcast }) => {
            let mut words = on_queue("PAUSE", queue);
            words.add(change.map_or("state", |change| change.word()));
            words.option("bcast", broadcast.then_some(""));
            words
        }
        Request::Queue(QueueRequest::PauseFor { queue, state, span }) => {
            let mut words = on_queue("PAUSE", queue);
            words.add(state.word());
            words.add("FOR");
            words.add(format!("{}ms", span.0));
            words
        }
        Request::Queue(QueueRequest::QConf(request)) => qconf(request),
        Request::Queue(QueueRequest::Global(Global::Len(queue) | Global::Queue(queue))) => {
            let name = if matches!(request, Request::Queue(QueueRequest::Global(Global::Len(_)))) {
                "QLEN"
            } else {
                "QSTAT"
            };
            let mut words = on_queue(name, queue);
            words.add("GLOBAL");
            words
        }
        Request::Queue(QueueRequest::Global(Global::Scan { cursor, count })) => {
            let mut words = Words::new("QSCAN");
            words.add(cursor);
            words.add("GLOBAL");
            words.option("COUNT", Some(*count));
            words
        }
        Request::GetFromSources(get) => {
            let mut words = getjob_options(get.wait, get.count, get.with, get.lease);
            for source in &get.sources {
                words.add(if source.queue().is_some() { "QUEUE" } else { "PATTERN" });
                words.bytes(source.text());
                words.option("CHUNK", source.chunk().map(|chunk| chunk.size));
                words.option("MAXCOST", source.chunk().and_then(|chunk| chunk.max_cost));
            }
            words
        }
        Request::Queue(QueueRequest::ReadKept(request)) => {
            let mut words =
                range("QREAD", request.queue, (request.from, request.to), request.filter.as_ref());
            words.option("COUNT", Some(request.count));
            words
        }
        Request::Queue(QueueRequest::Replay { queue, what, .. }) => replay(queue, what),
        Request::Queue(QueueRequest::Topic(request, _)) => topic(request),
        Request::Queue(QueueRequest::Move { from, what, .. }) => {
            let mut words = on_queue("MOVE", from);
            match what {
                MoveJobs::Start { to, count, rate, filter } => {
                    to.iter().for_each(|to| words.bytes(to));
                    words.option("COUNT", Some(*count).filter(|count| *count < u64::MAX));
                    words.option("RATE", Some(*rate).filter(|rate| *rate > 0));
                    words = with_text(words, "WHERE", filter.as_deref().map(Filter::text));
                }
                MoveJobs::State => words.add("STATE"),
                MoveJobs::Stop => words.add("STOP"),
            }
            words
        }
        Request::Queue(QueueRequest::QPurge { queue, filter }) => {
            with_text(on_queue("QPURGE", queue), "WHERE", filter.as_deref().map(Filter::text))
        }
        Request::Queue(QueueRequest::ReleaseKeys { queue }) => {
            let mut words = on_queue("QPURGE", queue);
            words.add("KEYS");
            words
        }
        Request::Cancel { ids } => on_ids("CANCEL", ids),
        Request::Hello => Words::new("HELLO"),
        Request::Cluster(request) => cluster(request),
        Request::FlushAll => panic!("the shell alone makes this request"),
    };
    words.0
}

fn show_global(show: &ShowGlobal) -> Words {
    match show.purpose {
        ShowPurpose::Batch(BatchAct::Cancel) => {
            return with_text(Words::new("CANCEL"), "BATCH", Some(&id_text(show.id)));
        }
        ShowPurpose::Batch(BatchAct::List { cursor, count, state }) => {
            let mut words = Words::new("MEMBERS");
            words.bytes(&id_text(show.id));
            words.add(cursor);
            words.option("COUNT", Some(count));
            words.option("STATE", state.map(|state| format!("{state:?}")));
            return words;
        }
        _ => {}
    }
    let mut words = Words::new("SHOW");
    match &show.key {
        Some(job) => [b"KEY", &*job.queue, &*job.key].into_iter().for_each(|word| words.bytes(word)),
        None => words.bytes(&id_text(show.id)),
    }
    let flags = [
        ("BRIEF", show.purpose == ShowPurpose::Brief),
        ("GLOBAL", true),
        ("FOLLOW", show.follows),
        ("WORKER", show.worker),
        ("HISTORY", show.history),
    ];
    flags.into_iter().for_each(|(name, is_set)| words.option(name, is_set.then_some("")));
    words
}

fn with_text(mut words: Words, option: &str, text: Option<&[u8]>) -> Words {
    if let Some(text) = text {
        words.add(option);
        words.bytes(text);
    }
    words
}

fn with_failure(mut words: Words, failure: &Failure<'_>, attempt: Attempt) -> Words {
    words.option("NOCOUNT", (attempt == Attempt::Uncounted).then_some(""));
    words.option("DELAY", failure.delay.map(|delay| format!("{}ms", delay.0)));
    words.option("DEAD", failure.dead.then_some(""));
    with_text(words, "REASON", failure.reason)
}

fn qconf(request: &QConf<'_>) -> Words {
    let mut words = Words::new("QCONF");
    let (subcommand, queue) = match request {
        QConf::Set { queue, .. } => ("SET", Some(queue)),
        QConf::Get { queue, .. } => ("GET", Some(queue)),
        QConf::Del { queue, .. } | QConf::DelDeclared { queue } => ("DEL", Some(queue)),
        QConf::List => ("LIST", None),
    };
    words.add(subcommand);
    queue.into_iter().for_each(|queue| words.bytes(queue));
    match request {
        QConf::Set { values, .. } => {
            for (field, value) in values {
                words.add(field.name());
                words.bytes(value);
            }
        }
        QConf::Get { fields, .. } | QConf::Del { fields, .. } => {
            fields.iter().for_each(|field| words.add(field.name()));
        }
        QConf::DelDeclared { .. } => words.add("declared"),
        QConf::List => {}
    }
    words
}

/// A list of arguments that grows.
struct Words(Vec<Vec<u8>>);

impl Words {
    fn new(name: &str) -> Words {
        Words(vec![name.as_bytes().to_vec()])
    }

    fn bytes(&mut self, word: &[u8]) {
        self.0.push(word.to_vec());
    }

    fn add(&mut self, word: impl std::fmt::Display) {
        self.0.push(word.to_string().into_bytes());
    }

    /// The option with its value if there is one; a value without text is left out.
    fn option(&mut self, name: &str, value: Option<impl std::fmt::Display>) {
        if let Some(value) = value {
            self.add(name);
            let value = value.to_string();
            if !value.is_empty() {
                self.add(value);
            }
        }
    }
}

fn id_text(id: Option<JobId>) -> Vec<u8> {
    id.map_or(UNKNOWABLE_ID.to_vec(), |id| id.text().to_vec())
}

fn addjob(add: &AddJob<'_>) -> Words {
    let mut words = Words::new("ADDJOB");
    words.bytes(add.queue);
    words.bytes(add.body.bytes());
    words.add(add.timeout.0);
    addjob_options(&mut words, add);
    words
}

fn addjobs(add: &AddJobs<'_>) -> Words {
    let mut words = Words::new("ADDJOBS");
    words.bytes(add.model.queue);
    words.add(add.model.timeout.0);
    addjob_options(&mut words, &add.model);
    words.option("WINDOW", add.keys.as_ref().map(|keys| format!("{}ms", keys.window.0)));
    words.option("COSTS", Some(add.costs.len()).filter(|count| *count > 0));
    add.costs.iter().for_each(|cost| words.add(cost));
    words.add(if add.keys.is_some() { "KEYED" } else { "BODIES" });
    for (at, body) in add.bodies.iter().enumerate() {
        add.keys.iter().for_each(|keys| words.bytes(&keys.keys[at]));
        words.bytes(body.bytes());
    }
    words
}

fn addjob_options(words: &mut Words, add: &AddJob<'_>) {
    let millis = |span: Span32| format!("{}ms", span.millis().0);
    words.option("REPLICATE", add.replicate);
    words.option("TTL", add.ttl.map(|ttl| format!("{}ms", ttl.0)));
    words.option("RETRY", add.retry.map(millis));
    words.option("DELAY", Some(millis(add.delay)));
    words.option("MAXLEN", add.maxlen);
    words.option("ASYNC", (add.replication == Replication::Async).then_some(""));
}

fn range(name: &str, queue: &[u8], (from, to): (Ctime, Ctime), filter: Option<&Filter>) -> Words {
    let mut words = Words::new(name);
    words.bytes(queue);
    // Padded, or short numbers would be milliseconds.
    words.option("FROM", Some(format!("{:020}", from.0)));
    words.option("TO", Some(format!("{:020}", to.0)));
    with_text(words, "WHERE", filter.map(Filter::text))
}

fn replay(queue: &[u8], what: &ReplayJobs<'_>) -> Words {
    let (from, to, filter, names) = match what {
        ReplayJobs::Start { from, to, into, filter, name } => {
            (from, to, filter, [("INTO", into), ("NAME", name)])
        }
        ReplayJobs::State | ReplayJobs::Stop => {
            let mut words = Words::new("REPLAY");
            words.bytes(queue);
            words.add(if matches!(what, ReplayJobs::State) { "STATE" } else { "STOP" });
            return words;
        }
    };
    let mut words = range("REPLAY", queue, (*from, *to), filter.as_ref());
    for (option, name) in names {
        if let Some(name) = name {
            words.add(option);
            words.bytes(name);
        }
    }
    words
}

fn topic(request: &TopicRequest<'_>) -> Words {
    let (name, names, filter) = match request {
        TopicRequest::Bind { topic, queue, filter } => ("QBIND", vec![topic, queue], filter.as_ref()),
        TopicRequest::Unbind { topic, queue } => ("QUNBIND", vec![topic, queue], None),
        TopicRequest::List { topic } => ("QBINDINGS", topic.iter().collect(), None),
    };
    let mut words = Words::new(name);
    names.into_iter().for_each(|name| words.bytes(name));
    with_text(words, "WHERE", filter.map(Filter::text))
}

fn unique(add: &AddUnique<'_>) -> Words {
    let unique = &add.unique;
    let mut words = addjob(&add.job);
    words.add("DEDUP");
    words.bytes(&unique.key);
    words.option("WINDOW", unique.window.map(|window| format!("{}ms", window.0)));
    words.option("REPLACE", unique.replace.then_some(""));
    words.option("WITHSTATE", unique.with_state.then_some(""));
    let Some(OnceAdded::EndJob { id, result }) = &unique.once_added else { return words };
    let mut chain = Words::new("ACKJOB");
    chain.add(id);
    if let Some(result) = result {
        chain.add("RESULT");
        chain.bytes(result);
    }
    chain.add("THEN");
    chain.0.append(&mut words.0);
    chain
}

fn cron(request: &CronRequest<'_>) -> Words {
    let mut words = Words::new("CRON");
    let (word, name) = match request {
        CronRequest::List => ("LIST", None),
        CronRequest::Get { name } => ("GET", Some(name)),
        CronRequest::Del { name } => ("DEL", Some(name)),
        CronRequest::Pause { name } => ("PAUSE", Some(name)),
        CronRequest::Resume { name } => ("RESUME", Some(name)),
        CronRequest::Run { name } => ("RUN", Some(name)),
        CronRequest::Set { name, .. } => ("SET", Some(name)),
        CronRequest::Declare(task) => ("DECLARE", Some(&&*task.queue)),
    };
    words.add(word);
    name.into_iter().for_each(|name| words.bytes(name));
    let CronRequest::Set { schedule, .. } = request else { return words };
    for (name, kind, value) in schedule.fields() {
        match (name, kind) {
            ("schedule", _) => match value.strip_prefix(b"EVERY ") {
                Some(distance) => {
                    words.add("EVERY");
                    words.bytes(distance);
                }
                None => words.bytes(value),
            },
            ("replication", _) => words.bytes(value),
            ("replace", _) => words.add("REPLACE"),
            (name, kind) => {
                words.add(name.to_uppercase());
                match (kind, value.try_into()) {
                    (ExtraKind::Span, Ok(ms)) => words.add(format!("{}ms", u64::from_le_bytes(ms))),
                    _ => words.bytes(value),
                }
            }
        }
    }
    words
}

fn getjob(get: &GetJob<'_>) -> Words {
    let mut words = getjob_options(get.wait, get.count, get.with, get.lease);
    words.add("FROM");
    get.queues.iter().for_each(|queue| words.bytes(queue));
    words
}

fn limit(request: &LimitRequest<'_>) -> Words {
    let mut words = Words::new("LIMIT");
    words.add(match request.act {
        LimitAct::Take { .. } => "TAKE",
        LimitAct::Charge { .. } => "CHARGE",
        LimitAct::Get => "GET",
    });
    words.bytes(request.name);
    match request.act {
        LimitAct::Take { cost, within } => {
            words.option("COST", Some(cost));
            words.option("WITHIN", Some(format!("{}ms", within.0)));
        }
        LimitAct::Charge { cost } => words.add(cost),
        LimitAct::Get => {}
    }
    words
}

/// All before the names of the queues.
fn getjob_options(wait: Wait, count: u64, with: With, lease: Option<Millis>) -> Words {
    let mut words = Words::new("GETJOB");
    match wait {
        Wait::No | Wait::Moment => words.add("NOHANG"),
        Wait::Forever => {}
        Wait::For(Millis(ms)) => words.option("TIMEOUT", Some(ms)),
    }
    words.option("COUNT", Some(count));
    words.option("WITHCOUNTERS", with.counters.then_some(""));
    words.option("WITHTOKEN", with.token.then_some(""));
    words.option("WITHATTRS", with.extras.then_some(""));
    words.option("LEASE", lease.map(|lease| format!("{}ms", lease.0)));
    words
}

fn budget(words: &mut Words, budget: ScanBudget) {
    match budget {
        ScanBudget::Count(count) => words.option("COUNT", Some(count)),
        ScanBudget::BusyLoop => words.add("BUSYLOOP"),
    }
}

fn qscan(scan: &QScan) -> Words {
    let mut words = Words::new("QSCAN");
    words.add(scan.cursor);
    budget(&mut words, scan.budget);
    words.option("MINLEN", scan.min_len);
    words.option("MAXLEN", scan.max_len);
    words.option("IMPORTRATE", scan.import_rate);
    words
}

fn jscan(scan: &JScan<'_>) -> Words {
    let mut words = Words::new("JSCAN");
    words.add(scan.cursor);
    budget(&mut words, scan.budget);
    if let Some(queue) = scan.queue {
        words.add("QUEUE");
        words.bytes(queue);
    }
    scan.states.words().for_each(|state| words.option("STATE", Some(state)));
    if let Some(filter) = &scan.filter {
        words.add("WHERE");
        words.bytes(filter.text());
    }
    words.option("REPLY", Some(if scan.reply == JScanReply::Id { "ID" } else { "ALL" }));
    words
}

fn cluster(request: &ClusterRequest) -> Words {
    let mut words = Words::new("CLUSTER");
    match request {
        ClusterRequest::Nodes => words.add("NODES"),
        ClusterRequest::Meet { ip, port, bus_port } => {
            words.option("MEET", Some(ip));
            words.add(port);
            words.add(bus_port);
        }
        ClusterRequest::MyId => words.add("MYID"),
        ClusterRequest::Info => words.add("INFO"),
        ClusterRequest::SaveConfig => words.add("SAVECONFIG"),
        ClusterRequest::Forget { id } => words.option("FORGET", Some(id)),
        ClusterRequest::Reset { hard } => words.option("RESET", Some(if *hard { "HARD" } else { "SOFT" })),
        ClusterRequest::IsLeaving => words.add("LEAVING"),
        ClusterRequest::SetLeaving(leaving) => {
            words.option("LEAVING", Some(if *leaving { "yes" } else { "no" }));
        }
    }
    words
}

/// Where arguments lie.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    /// All of them in the connection's buffer.
    Buffer,
    /// Each in a block of its own.
    Beside,
}

/// Calls `use_args` with the words as arguments.
pub(super) fn with_args<R>(words: &[Vec<u8>], layout: Layout, use_args: impl FnOnce(Args<'_>) -> R) -> R {
    let mut large = words.to_vec();
    let buffer = words.concat();
    let mut start = 0;
    let spans: Vec<Span> = (0u32..)
        .zip(words)
        .map(|(index, word)| {
            let span = Span::Buffer { start, len: word.len() as u32 };
            start += word.len() as u32;
            if layout == Layout::Buffer { span } else { Span::Large(index) }
        })
        .collect();
    use_args(Args::new(&spans, &buffer, &mut large))
}
