//! `stuck` and `failed`: lists the stuck jobs and queues, and the dead letters, of all nodes.
//!
//! Both actions exit with code 1 if a node cannot be reached.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use serde_json::{Value, json};

use super::node::{self, Member, Node, millis_now};
use super::{Cluster, Exit, Fault, hint, waiting};
use crate::cli::columns::{Shape, lines, terminal_width};
use crate::cli::format::{readable_line, shown_name, span};
use crate::cli::mistakes::is_unfinished;
use crate::resp::Reply;
use crate::types::{JobId, counted, error_text};

/// The maximum number of queues inspected per node.
pub(super) const MOST_QUEUES: usize = 10_000;
/// The maximum number of jobs per node whose workers are looked up. The oldest jobs are chosen.
const MOST_JOBS: usize = 100;
/// The maximum number of JSCAN pages requested from a node before the search stops.
const MOST_PAGES: usize = 1000;
/// How many SHOW commands are sent in one pipeline.
const SHOWN_AT_ONCE: usize = 500;
/// After how many seconds a job is reported if it waits for its turn, or stays with one worker.
pub(super) const LONG: u64 = 300;
/// Dead letters that are shown.
const LETTERS_SHOWN: usize = 20;
/// Characters of an error that are shown.
const ERROR_SHOWN: usize = 60;

const LETTERS: Shape<6> = Shape {
    header: ["queue", "since", "deliveries", "reason", "dead letter", "last error"],
    text_columns: 6,
    dispensable: &[2, 3, 1],
};

/// A queue that is stuck or has a stuck job, with the reason.
pub(super) struct Finding {
    pub(super) queue: String,
    pub(super) why: String,
}

/// Lists the stuck queues and jobs. Exit code 1 if there are any.
pub(super) fn stuck(cluster: &Cluster, address: Option<&String>) -> Result<Exit, Fault> {
    let (mut nodes, missing) = node::all(cluster, cluster.node(address)?);
    let dead = dead_queues(&mut nodes)?;
    let mut found = waiting::held_queues(&mut nodes, &dead)?;
    failing_jobs(&mut nodes, &mut found)?;
    jobs_awaiting_replicas(&mut nodes, &mut found)?;
    for node in &mut nodes {
        jobs_with_workers(node, &mut found)?;
    }
    found.sort_by(|a, b| a.queue.cmp(&b.queue));
    let mut stdout = io::stdout().lock();
    if cluster.json {
        let stuck = found.iter().map(|finding| json!({ "queue": finding.queue, "why": finding.why }));
        let stuck: Vec<Value> = stuck.collect();
        writeln!(stdout, "{}", json!({ "stuck": stuck, "unreachable": addresses(&missing) }))?;
    } else {
        found.iter().try_for_each(|finding| writeln!(stdout, "{}: {}", finding.queue, finding.why))?;
        unreachable(&missing, &mut stdout)?;
        if found.is_empty() && missing.is_empty() {
            writeln!(stdout, "No stuck jobs.")?;
        }
    }
    Ok(if found.is_empty() && missing.is_empty() { Exit::Success } else { Exit::Refused })
}

/// Shows the newest dead letters with their last errors, and how to redrive them. Exit code 1 if there are any.
pub(super) fn failed(cluster: &Cluster, address: Option<&String>) -> Result<Exit, Fault> {
    let (mut nodes, missing) = node::all(cluster, cluster.node(address)?);
    let mut letters = Vec::new();
    let mut counts: BTreeMap<Vec<u8>, u64> = BTreeMap::new();
    for queue in dead_queues(&mut nodes)? {
        for node in &mut nodes {
            let len = node.request(&[b"QLEN".as_slice(), &queue])?;
            match len {
                Reply::Integer(len @ 1..) => *counts.entry(queue.clone()).or_default() += len.unsigned_abs(),
                _ => continue,
            }
            // A negative count peeks at the newest jobs. 20 is `LETTERS_SHOWN`.
            let newest = node.request(&[b"QPEEK".as_slice(), &queue, b"-20"])?;
            for row in newest.elements().unwrap_or_default() {
                let Some(id) = row.elements().and_then(|row| row.get(1)?.bytes()) else { continue };
                letters.push(show_with_history(node, id)?);
            }
        }
    }
    letters.sort_by_key(|letter| std::cmp::Reverse(number(letter, "ctime")));
    letters.truncate(LETTERS_SHOWN);
    let mut stdout = io::stdout().lock();
    if cluster.json {
        let letters: Vec<Value> = letters.iter().map(dead_letter_object).collect();
        let queues: BTreeMap<String, u64> =
            counts.iter().map(|(queue, letters)| (shown_name(queue), *letters)).collect();
        let found = json!({ "letters": letters, "queues": queues, "unreachable": addresses(&missing) });
        writeln!(stdout, "{found}")?;
    } else {
        if !letters.is_empty() {
            let rows: Vec<_> = letters.iter().map(dead_letter_row).collect();
            let table = lines(&LETTERS, &rows, terminal_width());
            table.iter().try_for_each(|line| writeln!(stdout, "{line}"))?;
        }
        for (queue, letters) in &counts {
            let redrive = hint::for_shell(nodes[0].address(), &[b"MOVE", queue]);
            let (queue, letters) = (shown_name(queue), counted(*letters, "dead letter", "dead letters"));
            writeln!(stdout, "{queue}: {letters}. To redrive them: {redrive}")?;
        }
        unreachable(&missing, &mut stdout)?;
        if counts.is_empty() && missing.is_empty() {
            writeln!(stdout, "No dead letters.")?;
        }
    }
    Ok(if counts.is_empty() && missing.is_empty() { Exit::Success } else { Exit::Refused })
}

/// Shows the dead letter of the job with this ID, and how to redrive it. Exit code 1 if there is one.
pub(super) fn failed_job(cluster: &Cluster, address: Option<&String>, id: JobId) -> Result<Exit, Fault> {
    let (mut nodes, missing) = node::all(cluster, cluster.node(address)?);
    let mut letter = None;
    // A dead letter gets a new ID, derived from the job's, and so does each redriven job.
    'search: for id in [id].into_iter().chain(id.later_ids()) {
        for node in &mut nodes {
            let shown = show_with_history(node, &id.text())?;
            if is_unfinished(&shown) && field(&shown, "dead-letter").is_some() {
                letter = Some(shown);
                break 'search;
            }
        }
    }
    let mut stdout = io::stdout().lock();
    if cluster.json {
        let letters: Vec<Value> = letter.iter().map(dead_letter_object).collect();
        writeln!(stdout, "{}", json!({ "letters": letters, "unreachable": addresses(&missing) }))?;
    } else {
        if let Some(letter) = &letter {
            let table = lines(&LETTERS, &[dead_letter_row(letter)], terminal_width());
            table.iter().try_for_each(|line| writeln!(stdout, "{line}"))?;
            let from = field(letter, "dead-letter").map_or(&b""[..], |metadata| bytes(metadata, "from"));
            let words: [&[u8]; 7] =
                [b"ENQUEUE", b"IN", from, b"STATE", b"dead", b"FIND", bytes(letter, "id")];
            writeln!(stdout, "To redrive it: {}", hint::for_shell(nodes[0].address(), &words))?;
        } else {
            writeln!(stdout, "No dead letter of this job was found.")?;
        }
        unreachable(&missing, &mut stdout)?;
    }
    Ok(if letter.is_none() && missing.is_empty() { Exit::Success } else { Exit::Refused })
}

/// Describes each schedule whose due job is being refused, for `check`.
pub(super) fn refused_schedules(node: &mut Node) -> Result<Vec<String>, Fault> {
    let list = match node.request(&["CRON", "LIST"]) {
        // RC1 has no schedules, and a user may lack the permission.
        Err(Fault::Refused(_)) => return Ok(Vec::new()),
        list => list?,
    };
    let refused = list.elements().unwrap_or_default().iter().filter(|row| field(row, "last-error").is_some());
    Ok(Vec::from_iter(refused.map(|row| {
        let removal = hint::for_shell(node.address(), &[b"CRON", b"DEL", bytes(row, "name")]);
        let (name, why) = (text(row, "name"), readable_line(bytes(row, "last-error")));
        format!("the schedule {name} adds no jobs: {why}. If it is no longer needed: {removal}")
    })))
}

/// Runs SHOW with HISTORY, and falls back to plain SHOW for RC1, which rejects that option.
fn show_with_history(node: &mut Node, id: &[u8]) -> Result<Reply, Fault> {
    match node.request(&[b"SHOW".as_slice(), id, b"HISTORY"]) {
        Err(Fault::Refused(_)) => node.request(&[b"SHOW".as_slice(), id]),
        shown => shown,
    }
}

/// Finds the dead-letter queues: those whose names end in `.dead`, and those that a `dead-queue` policy names.
fn dead_queues(nodes: &mut [Node]) -> Result<BTreeSet<Vec<u8>>, Fault> {
    let mut queues = BTreeSet::new();
    for node in nodes {
        queues.extend(node.queue_names(MOST_QUEUES)?.into_iter().filter(|name| name.ends_with(b".dead")));
        // RC1 has no policies.
        let Ok(policies) = node.request(&["QCONF", "LIST"]) else { continue };
        for row in policies.elements().unwrap_or_default() {
            let words: Vec<&[u8]> =
                row.elements().unwrap_or_default().iter().filter_map(Reply::bytes).collect();
            if let [_, b"dead-queue", name] = words[..] {
                queues.insert(name.to_vec());
            }
        }
    }
    // The value `default` is not a name: it stands for the queue's own name with `.dead`.
    queues.remove(b"default".as_slice());
    Ok(queues)
}

/// The jobs of one queue in one state, on all nodes.
#[derive(Default)]
struct JobsInState {
    /// Each job once, however many nodes hold it.
    ids: BTreeSet<Vec<u8>>,
    /// Milliseconds until the first of them is queued again.
    next: Option<u64>,
    error: Option<String>,
}

/// Collects the jobs in `state` from all nodes, by queue. Snoozed jobs that have never failed are left out.
fn jobs_by_queue(nodes: &mut [Node], state: &str) -> Result<BTreeMap<String, JobsInState>, Fault> {
    let mut queues: BTreeMap<String, JobsInState> = BTreeMap::new();
    for node in nodes {
        let mut jobs = Vec::new();
        scan(node, state, |job| jobs.push(ScannedJob::of(job)))?;
        let snoozed = only_snoozed(node, &jobs)?;
        for job in jobs.into_iter().filter(|job| !snoozed.contains(&job.id)) {
            let of_queue = queues.entry(job.queue).or_default();
            of_queue.ids.insert(job.id);
            of_queue.next = Some(of_queue.next.map_or(job.next, |known| known.min(job.next)));
            of_queue.error = job.error.or(of_queue.error.take());
        }
    }
    Ok(queues)
}

/// What a [`JobsInState`] needs of one job.
struct ScannedJob {
    id: Vec<u8>,
    queue: String,
    next: u64,
    error: Option<String>,
    /// Whether it has returned only through snoozes or expired leases, which the counters do not tell apart.
    may_be_snoozed: bool,
}

impl ScannedJob {
    fn of(job: &Reply) -> ScannedJob {
        ScannedJob {
            id: bytes(job, "id").to_vec(),
            queue: text(job, "queue"),
            next: number(job, "next-requeue-within"),
            error: (!bytes(job, "last-error").is_empty()).then(|| error_summary(job)),
            may_be_snoozed: number(job, "nacks") == 0 && number(job, "additional-deliveries") > 0,
        }
    }
}

/// Returns the IDs of the snoozed jobs whose histories have no failure. Servers that record no history report none.
fn only_snoozed(node: &mut Node, jobs: &[ScannedJob]) -> Result<BTreeSet<Vec<u8>>, Fault> {
    let ids: Vec<&[u8]> = jobs.iter().filter(|job| job.may_be_snoozed).map(|job| &job.id[..]).collect();
    let mut snoozed = BTreeSet::new();
    for ids in ids.chunks(SHOWN_AT_ONCE) {
        let requests: Vec<Vec<&[u8]>> = ids.iter().map(|id| vec![&b"SHOW"[..], id, b"HISTORY"]).collect();
        for (id, shown) in ids.iter().zip(node.request_many(&requests)?) {
            if field(&shown, "history").and_then(Reply::elements).is_some_and(<[Reply]>::is_empty) {
                snoozed.insert(id.to_vec());
            }
        }
    }
    Ok(snoozed)
}

/// Jobs that failed, and wait for their next try.
fn failing_jobs(nodes: &mut [Node], found: &mut Vec<Finding>) -> Result<(), Fault> {
    for (queue, JobsInState { ids, next, error }) in jobs_by_queue(nodes, "retrying")? {
        let said = error.map_or(String::new(), |error| format!(". Last error: {error}"));
        let failed = counted(ids.len(), "job has", "jobs have");
        let next = span(next.unwrap_or_default().div_ceil(1000));
        found.push(Finding {
            queue,
            why: format!("{failed} failed, and the next attempt is in {next}{said}"),
        });
    }
    Ok(())
}

/// Finds the jobs whose producers are still waiting for replication.
fn jobs_awaiting_replicas(nodes: &mut [Node], found: &mut Vec<Finding>) -> Result<(), Fault> {
    for (queue, JobsInState { ids, .. }) in jobs_by_queue(nodes, "wait-repl")? {
        let jobs = counted(ids.len(), "job lacks", "jobs lack");
        let why = format!("{jobs} replicas on other nodes. disque --cluster check says which nodes are down");
        found.push(Finding { queue, why });
    }
    Ok(())
}

/// Jobs that a worker has had for long, or whose worker is gone.
fn jobs_with_workers(node: &mut Node, found: &mut Vec<Finding>) -> Result<(), Fault> {
    let mut jobs = Vec::new();
    scan(node, "working", |job| jobs.push((number(job, "ctime"), text(job, "id"), text(job, "queue"))))?;
    jobs.sort_unstable();
    for (_, id, queue) in jobs.into_iter().take(MOST_JOBS) {
        // RC1 does not support the WORKER option.
        let Ok(shown) = node.request(&["SHOW", id.as_str(), "WORKER"]) else { return Ok(()) };
        let (worker, name) = (text(&shown, "worker"), text(&shown, "worker-name"));
        let had_for =
            u64::try_from(millis_now()).unwrap_or(0).saturating_sub(number(&shown, "delivered-at")) / 1000;
        let back = span(number(&shown, "next-requeue-within").div_ceil(1000));
        let why = if number(&shown, "in-flight") == 0 {
            continue;
        } else if worker.is_empty() {
            format!("{id} is leased to a disconnected worker. It is requeued in {back}")
        } else if had_for >= LONG {
            let name = if name.is_empty() { name } else { format!(" ({name})") };
            format!("{id} has been with the worker at {worker}{name} for {}", span(had_for))
        } else {
            continue;
        };
        found.push(Finding { queue, why });
    }
    Ok(())
}

/// Calls `see` with the SHOW fields of each of the node's jobs in `state`. Does nothing if the server does not know
/// that state.
fn scan(node: &mut Node, state: &str, mut see: impl FnMut(&Reply)) -> Result<(), Fault> {
    let mut cursor = "0".to_string();
    for _ in 0..MOST_PAGES {
        let words = ["JSCAN", &cursor, "COUNT", "1000", "STATE", state, "REPLY", "all"];
        let reply = match node.request(&words) {
            Err(Fault::Refused(_)) => break,
            reply => reply?,
        };
        let Some([next, found]) = reply.elements() else { break };
        found.elements().unwrap_or_default().iter().for_each(&mut see);
        cursor = next.bytes().map_or(String::new(), |next| String::from_utf8_lossy(next).into_owned());
        if cursor == "0" {
            break;
        }
    }
    Ok(())
}

fn dead_letter_row(letter: &Reply) -> Vec<String> {
    let metadata = field(letter, "dead-letter");
    let metadata_text = |name| metadata.map_or(String::new(), |metadata| text(metadata, name));
    vec![
        metadata_text("from"),
        span(age(letter)),
        metadata_text("deliveries"),
        metadata_text("reason"),
        text(letter, "id"),
        error_summary(letter),
    ]
}

fn dead_letter_object(letter: &Reply) -> Value {
    let metadata = field(letter, "dead-letter");
    let metadata_text = |name| metadata.map_or(String::new(), |metadata| text(metadata, name));
    let first_failure = field(letter, "history").and_then(|history| history.elements()?.first());
    json!({
        "id": text(letter, "id"),
        "from": metadata_text("from"),
        "seconds_ago": age(letter),
        "first_failed_seconds_ago": first_failure.map(|failure| seconds_since(number(failure, "failed-at"))),
        "deliveries": metadata_text("deliveries").parse::<u64>().ok(),
        "reason": metadata_text("reason"),
        "error": String::from_utf8_lossy(bytes(letter, "last-error")),
    })
}

/// Seconds since a job was made.
fn age(job: &Reply) -> u64 {
    // `ctime` is in nanoseconds.
    seconds_since(number(job, "ctime") / 1_000_000)
}

fn seconds_since(millis: u64) -> u64 {
    u64::try_from(millis_now()).unwrap_or(0).saturating_sub(millis) / 1000
}

fn field<'a>(reply: &'a Reply, name: &str) -> Option<&'a Reply> {
    let pairs = reply.pairs()?;
    pairs.into_iter().find(|(key, _)| key.bytes() == Some(name.as_bytes())).map(|(_, value)| value)
}

/// A field that is a number; 0 if there is none.
pub(super) fn number(reply: &Reply, name: &str) -> u64 {
    match field(reply, name) {
        Some(Reply::Integer(number)) => u64::try_from(*number).unwrap_or(0),
        _ => 0,
    }
}

/// Returns a text field, escaped for display; empty if it is missing.
fn text(reply: &Reply, name: &str) -> String {
    field(reply, name).and_then(Reply::bytes).map_or(String::new(), shown_name)
}

/// Returns a text field as raw bytes; empty if it is missing.
pub(super) fn bytes<'a>(reply: &'a Reply, name: &str) -> &'a [u8] {
    field(reply, name).and_then(Reply::bytes).unwrap_or_default()
}

/// Returns the summary line of a job's last error, truncated for display.
fn error_summary(job: &Reply) -> String {
    let line = readable_line(error_text::summary(bytes(job, "last-error")));
    match line.char_indices().nth(ERROR_SHOWN) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}

fn addresses(missing: &[(Member, String)]) -> Vec<&str> {
    missing.iter().map(|(member, _)| member.address.as_str()).collect()
}

fn unreachable(missing: &[(Member, String)], out: &mut impl Write) -> io::Result<()> {
    missing.iter().try_for_each(|(member, why)| {
        writeln!(out, "{} cannot be reached ({why}); its jobs are not looked at", member.address)
    })
}
