//! The dashboard's files and its JSON API. Each view needs the permission for the command that shows the same data, and
//! each action runs as a command of the caller.

use std::cmp::Reverse;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::timeout;

use super::call::Call;
use super::caller::Caller;
use super::reports::{self, Report};
use super::request::{Method, Request};
use super::response::Response;
use super::routes::only;
use super::session::Session;
use super::{App, access, edits, json, policy, schedules};
use crate::engine::JobStates;
use crate::resp::Reply;
use crate::types::quoting::shell_words;
use crate::types::{EndReason, JobId, JobSearch, QueueFigures};

/// Default and maximum page sizes.
const QUEUES_SHOWN: usize = 100;
const MAX_QUEUES_SHOWN: usize = 1000;
const JOBS_SHOWN: usize = 50;
const MAX_JOBS_SHOWN: usize = 500;

/// A little longer than a bulk operation keeps its client waiting.
const ACTION_TIMEOUT: Duration = Duration::from_secs(70);

macro_rules! script {
    ($name:literal) => {
        (concat!("/", $name), "text/javascript; charset=utf-8", include_str!(concat!("page/", $name)))
    };
}

/// Path, media type and content of the files that are compiled in.
const FILES: &[(&str, &str, &str)] = &[
    ("/", "text/html; charset=utf-8", include_str!("page/index.html")),
    ("/page.css", "text/css; charset=utf-8", include_str!("page/page.css")),
    script!("page.js"),
    script!("charts.js"),
    script!("attempts.js"),
    script!("fields.js"),
    script!("forms.js"),
    script!("jobs.js"),
    script!("json.js"),
    script!("nodes.js"),
    script!("orders.js"),
    script!("plots.js"),
    script!("policy.js"),
    script!("queues.js"),
    script!("schedules.js"),
    script!("selection.js"),
    script!("tables.js"),
    script!("words.js"),
    script!("workers.js"),
];

/// The command whose permission a view needs.
fn command_of_view(path: &str) -> Option<&'static str> {
    Some(match path {
        "/api/overview" | "/api/nodes" => "info",
        "/api/queues" | "/api/queue" | "/api/plots" => "qstat",
        "/api/jobs" => "jscan",
        "/api/job" | "/api/workers" => "show",
        "/api/policy" => "qconf|get",
        "/api/topics" => "qbindings",
        "/api/schedules" => "cron|list",
        _ => return None,
    })
}

/// `None` for an unknown path.
pub(super) async fn respond(
    request: &Request,
    caller: &Caller,
    app: &App,
) -> Result<Option<Response>, Response> {
    let path = request.path();
    if let Some((_, kind, text)) = FILES.iter().find(|(known, _, _)| *known == path) {
        only(Method::Get, request)?;
        return Ok(Some(Response::new(200, kind, *text)));
    }
    if let Some(command) = command_of_view(path) {
        only(Method::Get, request)?;
        caller.check_command(command)?;
    }
    let value = match path {
        "/api/overview" => overview(caller, app).await?,
        "/api/nodes" => json!({ "nodes": app.reports(Report::Node).await?.0 }),
        "/api/workers" => reports::workers(request.parameter("queue").as_deref(), caller, app).await?,
        "/api/queues" => queues(request, caller, app).await?,
        "/api/queue" => queue(&queue_name(request, caller)?, app).await?,
        "/api/policy" => policy::of_queue(queue_name(request, caller)?, caller, app).await?,
        "/api/topics" => policy::topics(caller, app).await?,
        "/api/plots" => plots(request, caller, app),
        "/api/jobs" => jobs(request, caller, app).await?,
        "/api/job" => job(request, caller, app).await?,
        "/api/schedules" => schedules::list(caller, app).await?,
        "/api/pause" => act(request, caller, app, json::pause, json::PAUSE_USAGE).await?,
        "/api/order" => act(request, caller, app, json::bulk_operation, json::BULK_USAGE).await?,
        "/api/schedule" => act(request, caller, app, schedules::action, schedules::USAGE).await?,
        "/api/add-job" => act(request, caller, app, edits::add_job, edits::JOB_USAGE).await?,
        "/api/set-policy" => act(request, caller, app, edits::set_policy, edits::POLICY_USAGE).await?,
        "/api/set-schedule" => act(request, caller, app, edits::set_schedule, edits::SCHEDULE_USAGE).await?,
        _ => return Ok(None),
    };
    Ok(Some(Response::json(&value)))
}

/// This node and its view of the cluster, and which tabs the caller can use.
async fn overview(caller: &Caller, app: &App) -> Result<Value, Response> {
    let mut overview = json::overview(&app.event_loop.call(Call::Overview).await?);
    let may_view = |path| command_of_view(path).is_some_and(|command| caller.check_command(command).is_ok());
    overview["user"] = json::bytes(caller.user.name());
    overview["may"] = json!({
        "all_queues": caller.user.has_all_queues(),
        "policy": may_view("/api/policy"),
        "topics": may_view("/api/topics"),
        "workers": may_view("/api/workers"),
        "schedules": may_view("/api/schedules"),
        "add_job": caller.check_command("addjob").is_ok(),
        "set_policy": caller.check_command("qconf|set").is_ok(),
        "set_schedule": caller.check_command("cron|set").is_ok(),
    });
    Ok(overview)
}

/// The queues that match the search, in the requested order.
async fn queues(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    let all = app.cluster_queues().await?.seen_by(&caller.user);
    let mut rows: Vec<&QueueFigures> = all.rows.iter().collect();
    if let Some(find) = request.parameter("find").filter(|find| !find.is_empty()) {
        let find = find.to_ascii_lowercase();
        let has = |name: &[u8]| name.to_ascii_lowercase().windows(find.len()).any(|part| part == find);
        rows.retain(|row| has(&row.name));
    }
    let sort = request.parameter("sort").unwrap_or_default();
    rows.sort_by_cached_key(|row| (sort_key(&sort, row), &row.name));
    let found = rows.len();
    rows.truncate(request.number("limit").unwrap_or(QUEUES_SHOWN).min(MAX_QUEUES_SHOWN));
    let history = app.history.borrow();
    let sparklines: Vec<Vec<u32>> =
        rows.iter().map(|row| history.sparkline(&row.name, range(request))).collect();
    Ok(json::queues(&all, &rows, &sparklines, found))
}

/// Numbers sort descending. Any other column leaves the order to the names.
fn sort_key(sort: &[u8], queue: &QueueFigures) -> Reverse<u64> {
    Reverse(match sort {
        b"waiting" => queue.len,
        b"delayed" => queue.delayed,
        b"retrying" => queue.retrying,
        b"working" => queue.in_flight,
        b"dead" => queue.dead,
        b"workers" => queue.blocked,
        b"age" => queue.oldest.0,
        b"in" => queue.jobs_in + queue.ended.by(EndReason::Distributed),
        b"out" => queue.jobs_out,
        _ => 0,
    })
}

fn queue_name(request: &Request, caller: &Caller) -> Result<Vec<u8>, Response> {
    let name = request.parameter("name").ok_or_else(|| Response::text(400, "name=… is missing\n"))?;
    caller.check_queue(Some(&name))?;
    Ok(name)
}

/// One queue. An unknown queue is empty.
async fn queue(name: &[u8], app: &App) -> Result<Value, Response> {
    let all = app.cluster_queues().await?;
    let unknown = QueueFigures { name: name.into(), ..QueueFigures::default() };
    Ok(json::one_queue(&all, all.get(name).unwrap_or(&unknown)))
}

/// One page of jobs, by queue, state and text.
async fn jobs(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    let mut states = JobStates::default();
    let state = request.parameter("state").unwrap_or_default();
    let dead = state == b"dead";
    if !state.is_empty() && !dead && !states.insert(&state) {
        let text = "state=… is waiting, delayed, retrying, working, dead, done or copying\n";
        return Err(Response::text(400, text));
    }
    let after = match request.parameter("after") {
        Some(place) => Some(json::place(&place).ok_or_else(|| Response::text(400, "after=… is no place\n"))?),
        None => None,
    };
    let queue = request.parameter("queue");
    if queue.is_some() {
        caller.check_queue(queue.as_deref())?;
    }
    let search = JobSearch {
        queue: queue.map(Into::into),
        dead,
        states: states.bits(),
        text: request.parameter("find").unwrap_or_default().into(),
        latest_first: request.parameter("order").is_some_and(|order| order == b"latest"),
        after,
        before: None,
        most: request.number("limit").unwrap_or(JOBS_SHOWN).clamp(1, MAX_JOBS_SHOWN) as u32,
    };
    Ok(json::jobs(&app.cluster_jobs(search, caller).await?))
}

/// One job, as each node knows it.
async fn job(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    let id = request.parameter("id").unwrap_or_default();
    JobId::parse(&id).map_err(|_| Response::text(400, "id=… is not the ID of a job\n"))?;
    let (mut replicas, now) = app.replicas(&id).await?;
    replicas.retain(|(_, job)| caller.sees(job));
    json::job_everywhere(&replicas, now)
        .ok_or_else(|| Response::text(404, "no node knows this job: it has ended, or never existed\n"))
}

/// How far back charts reach.
fn range(request: &Request) -> Option<Duration> {
    request.number("range").map(|millis| Duration::from_millis(millis as u64))
}

/// The history of one queue, or of all that the user may read.
fn plots(request: &Request, caller: &Caller, app: &App) -> Value {
    let (history, user) = (app.history.borrow(), &caller.user);
    json::plots(&match request.parameter("queue") {
        None if user.may_read(b"*") => history.total(range(request)),
        None => history.sum(range(request), |name| user.may_read(name)),
        Some(queue) => history.sum(range(request), |name| name == queue && user.may_read(name)),
    })
}

/// Runs the command that `parse` makes of the body.
async fn act(
    request: &Request,
    caller: &Caller,
    app: &App,
    parse: fn(&[u8]) -> Option<Vec<Vec<u8>>>,
    usage: &'static str,
) -> Result<Value, Response> {
    only(Method::Post, request)?;
    access::check_same_origin(request)?;
    let text = request.json_text().map_err(|why| Response::text(400, why))?;
    let words = parse(&text).ok_or_else(|| Response::text(400, usage))?;
    // Bodies stay out of the log.
    let command = shell_words(match &words[0][..] {
        b"ADDJOB" => &words[..2],
        b"CRON" => &words[..3],
        _ => &words[..],
    });
    tracing::info!(command, peer = %caller.peer, "the dashboard runs a command");
    let failed = |(code, why)| Response::text(code, why);
    let mut session = Session::open(caller, app).await.map_err(failed)?;
    let reply = timeout(ACTION_TIMEOUT, session.ask(&words, app)).await;
    let reply = reply.map_err(|_| Response::unavailable("it takes longer than a minute, and goes on\n"))?;
    app.queue_cache.invalidate().await;
    match reply.map_err(failed)? {
        Reply::Error(text) => {
            let code = if text.starts_with(b"NOPERM ") { 403 } else { 400 };
            Err(Response::text(code, String::from_utf8_lossy(&text)))
        }
        _ if words[0] == b"CRON" || words[0] == b"QCONF" => Ok(json!({})),
        reply if words[0] == b"ADDJOB" => {
            let id = reply.elements().and_then(<[Reply]>::first).unwrap_or(&reply);
            Ok(json!({ "id": id.bytes().map(String::from_utf8_lossy) }))
        }
        Reply::Integer(jobs) => Ok(json!({ "jobs": jobs })),
        reply => Ok(json!({ "state": reply.bytes().map(String::from_utf8_lossy) })),
    }
}
