//! The dashboard's files and its JSON API. Each view needs the permission for the command that shows the same data, and
//! each action runs as a command of the caller.
//!
//! A *view* is a GET request for data, and an *action* is a POST request that changes something. The `Caller` is the
//! authenticated user of the request.
//!
//! A node is *silent* if it does not send all its pages, and so is missing from a result.
//!
//! * Views: `jobs`, `failures` with `failure_groups`, `policy`, `pauses`, `limits`, `waits`, `schedules` and
//!   `partitions`. `json` converts their data.
//! * Actions: `actions`, with `bulk` and `edits`.
//! * Workflows: `members` and `steps` find their jobs, and `consequences` relates their failures. `batches`, `workflow`
//!   and `causes` are the views.
//! * Data sources: `cluster` and `reports` ask all nodes, and `traffic` and `history` follow the counters over time.
//!   `queries` runs commands as the caller. `searches` limits and cancels job searches.

mod actions;
mod batches;
mod bulk;
mod causes;
pub(super) mod cluster;
mod consequences;
mod edits;
mod failure_groups;
pub(super) mod failures;
pub(super) mod history;
mod jobs;
pub(super) mod json;
mod limits;
mod members;
mod partitions;
mod pauses;
pub(super) mod policy;
mod queries;
mod reports;
mod sampler;
mod schedules;
pub(super) mod searches;
pub(super) mod steps;
mod traffic;
mod waits;
mod workflow;

use std::cmp::Reverse;
use std::time::Duration;

use serde_json::Value;

use super::App;
use super::call::Call;
use super::caller::Caller;
use super::request::{Method, Request};
use super::response::Response;
use super::routes::only;
use crate::acl::Right;
use crate::engine::is_derived_queue_hidden_from;
use crate::types::pages::Report;
use crate::types::text_search::Needle;
use crate::types::{EndReason, QueueFigures};
use actions::parse;
use cluster::Queues;
use partitions::Sum;
use traffic::{Counters, Interval};

/// Default and maximum page sizes.
const QUEUES_SHOWN: usize = 100;
const MAX_QUEUES_SHOWN: usize = 1000;

macro_rules! script {
    ($name:literal) => {
        (concat!("/", $name), "text/javascript; charset=utf-8", include_str!(concat!("../page/", $name)))
    };
}

/// Path, media type and content of the files that are compiled in.
const FILES: &[(&str, &str, &str)] = &[
    ("/", "text/html; charset=utf-8", include_str!("../page/index.html")),
    ("/page.css", "text/css; charset=utf-8", include_str!("../page/page.css")),
    script!("page.js"),
    script!("charts.js"),
    script!("attempts.js"),
    script!("batches.js"),
    script!("bodies.js"),
    script!("failures.js"),
    script!("fields.js"),
    script!("focus.js"),
    script!("forms.js"),
    script!("jobs.js"),
    script!("json.js"),
    script!("late.js"),
    script!("limits.js"),
    script!("nodes.js"),
    script!("notices.js"),
    script!("orders.js"),
    script!("patch.js"),
    script!("pauses.js"),
    script!("plots.js"),
    script!("policy.js"),
    script!("queues.js"),
    script!("resume.js"),
    script!("schedules.js"),
    script!("search.js"),
    script!("selection.js"),
    script!("slow.js"),
    script!("states.js"),
    script!("tables.js"),
    script!("traces.js"),
    script!("waits.js"),
    script!("words.js"),
    script!("workers.js"),
    script!("workflow.js"),
];

/// The command whose permission a view needs.
fn command_of_view(path: &str) -> Option<&'static str> {
    Some(match path {
        "/api/overview" | "/api/nodes" => "info",
        "/api/queues" | "/api/queue" | "/api/plots" => "qstat",
        "/api/jobs" | "/api/job-ids" | "/api/causes" | "/api/resume" => "jscan",
        "/api/job" | "/api/members" | "/api/barrier" | "/api/workflow" | "/api/workers" => "show",
        "/api/limit" => "limit",
        "/api/policy" => "qconf|get",
        "/api/topics" => "qbindings",
        "/api/schedules" => "cron|list",
        _ => return None,
    })
}

/// Serves a dashboard file, view or action. Returns `None` for an unknown path. An `Err` is the response to a refused
/// request.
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
    let run = async |words| actions::run(words, caller, app).await.map(|_| serde_json::json!({}));
    let value = match path {
        "/api/overview" => overview(caller, app).await?,
        "/api/nodes" => serde_json::json!({ "nodes": app.reports(Report::Node).await?.0 }),
        "/api/workers" => reports::workers(request.parameter("queue").as_deref(), caller, app).await?,
        "/api/queues" => queues(request, caller, app).await?,
        "/api/queue" => queue(&queue_name(request, caller)?, caller, app).await?,
        "/api/policy" => policy::of_queue(queue_name(request, caller)?, caller, app).await?,
        "/api/topics" => policy::topics(caller, app).await?,
        "/api/plots" => plots(request, caller, app),
        "/api/jobs" => jobs::list(request, caller, app).await?,
        "/api/job-ids" => bulk::matching_ids(request, caller, app).await?,
        "/api/job" => jobs::one(request, caller, app).await?,
        "/api/limit" => limits::usage(&queue_name(request, caller)?, caller, app).await?,
        "/api/barrier" => batches::barrier(request, caller, app).await?,
        "/api/members" => batches::members(request, caller, app).await?,
        "/api/cancel-batch" => batches::cancel(request, caller, app).await?,
        "/api/causes" => causes::list(request, caller, app).await?,
        "/api/resume" => bulk::ids_to_resume(request, caller, app).await?,
        "/api/workflow" => workflow::around_job(request, caller, app).await?,
        "/api/schedules" => schedules::list(caller, app).await?,
        "/api/pause" => run(parse(request, json::pause)?).await?,
        "/api/order" => bulk::run(request, caller, app).await?,
        "/api/schedule" => schedules::act(request, caller, app).await?,
        "/api/add-job" => actions::add_job(parse(request, edits::add_job)??, caller, app).await?,
        "/api/set-policy" => run(parse(request, edits::set_policy)?).await?,
        "/api/set-schedule" => run(parse(request, edits::set_schedule)??).await?,
        _ => return Ok(None),
    };
    Ok(Some(Response::json(&value)))
}

/// This node and its view of the cluster, and which tabs the caller can use.
async fn overview(caller: &Caller, app: &App) -> Result<Value, Response> {
    let mut overview = json::overview(&app.event_loop.call(Call::Overview).await?);
    let may_view = |path| command_of_view(path).is_some_and(|command| caller.check_command(command).is_ok());
    overview["user"] = json::bytes(caller.user.name());
    overview["has_older_member"] = app.has_older_member().await.unwrap_or(false).into();
    let rights = caller.user.restriction();
    let is_own = |pattern| rights.readable.contains(pattern) || caller.user.may_read(pattern);
    overview["may"] = serde_json::json!({
        "on_all_queues": caller.actions_on(b"*"),
        "failures": may_view("/api/causes"),
        "policy": may_view("/api/policy"),
        "limit": may_view("/api/limit"),
        "topics": may_view("/api/topics"),
        "workers": may_view("/api/workers"),
        "schedules": may_view("/api/schedules"),
        "add_job": caller.check_command("addjob").is_ok() && !rights.writable.is_empty(),
        "set_schedule": caller.check_command("cron|set").is_ok() && rights.writable.iter().any(is_own),
    });
    Ok(overview)
}

/// A line of the queue list: one queue, or the sum of a prefix.
struct Line<'a> {
    figures: &'a QueueFigures,
    traffic: Counters,
    sum: Option<&'a Sum>,
}

impl<'a> Line<'a> {
    fn of_queue(figures: &'a QueueFigures, interval: &Interval) -> Line<'a> {
        Line { figures, traffic: interval.of(&figures.name), sum: None }
    }

    fn of_sum(sum: &'a Sum, interval: &Interval, caller: &Caller) -> Line<'a> {
        let prefix = sum.figures.name.strip_suffix(b"*").unwrap_or_default();
        let traffic = interval.total(|name| {
            name.starts_with(prefix)
                && !is_derived_queue_hidden_from(prefix, name)
                && caller.user.may_read(name)
        });
        Line { figures: &sum.figures, traffic, sum: Some(sum) }
    }

    fn to_json(&self, interval: &Interval) -> Value {
        let mut queue = json::queue_with_rates(self.figures, self.traffic, interval);
        if let Some(Sum { queues, paused, .. }) = self.sum {
            queue["sum"] = serde_json::json!({ "queues": queues, "paused": paused });
        }
        queue
    }
}

/// Returns the queues whose names contain `find`, and the sums of prefixes.
fn select<'a>(all: &'a Queues, find: &[u8], caller: &Caller) -> (Vec<&'a QueueFigures>, Vec<Sum>) {
    let mut rows: Vec<&QueueFigures> = all.rows.iter().collect();
    if find.is_empty() {
        let names = all.rows.iter().map(|row| &*row.name);
        let prefixes = partitions::shared_prefixes(names, partitions::MIN_LISTED, caller);
        rows.retain(|row| partitions::folded_under(&row.name, &prefixes).is_none());
        return (rows, prefixes.iter().map(|prefix| Sum::of(prefix, &all.rows)).collect());
    }
    // A search for `sync/` or `api.*` begins with the sum of that prefix.
    let prefix = find.strip_suffix(b"*").or(find.ends_with(b"/").then_some(find)).filter(|prefix| {
        let pattern = partitions::pattern(prefix);
        !prefix.is_empty() && all.get(&pattern).is_none() && caller.user.may_read(&pattern)
    });
    let needle = Needle::new(prefix.unwrap_or(find));
    rows.retain(|row| partitions::has_text(&row.name, &needle));
    (rows, Vec::from_iter(prefix.map(|prefix| Sum::of(prefix, &all.rows)).filter(|sum| sum.queues > 0)))
}

/// The queues and the shared limits that match the search.
async fn queues(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    let all = app.cluster_queues().await?.seen_by(&caller.user);
    let find = request.parameter("find").unwrap_or_default();
    let mut answer = queue_list(request, &all, &find, caller, app);
    // Each answer would take a second beside a silent node.
    if let Some(rows) = answer["queues"].as_array_mut().filter(|_| all.sources.silent == 0) {
        let explained = rows.len().min(QUEUES_SHOWN);
        waits::explain(&mut rows[..explained], caller, app).await;
    }
    answer["limits"] = limits::matching(&find, &*app.policy_outline().await?, &all, caller);
    Ok(answer)
}

/// The queues that match the search, in the requested order.
fn queue_list(request: &Request, all: &Queues, find: &[u8], caller: &Caller, app: &App) -> Value {
    let (rows, sums) = select(all, find, caller);
    let sort = request.parameter("sort").unwrap_or_default();
    let history = app.history.borrow();
    let interval = history.traffic();
    let mut lines = Vec::from_iter(rows.iter().map(|row| Line::of_queue(row, interval)));
    lines.extend(sums.iter().map(|sum| Line::of_sum(sum, interval, caller)));
    let is_heading = |line: &Line<'_>| line.sum.is_some() && !find.is_empty();
    lines.sort_by_cached_key(|line| (!is_heading(line), sort_key(&sort, line), &line.figures.name));
    let shown = lines.iter().take(request.number("limit").unwrap_or(QUEUES_SHOWN).min(MAX_QUEUES_SHOWN));
    let shown = shown.map(|line| {
        let mut queue = line.to_json(interval);
        queue["line"] = serde_json::json!(history.sparkline(&line.figures.name, range(request)));
        queue
    });
    let totals =
        json::queue_with_rates(&all.totals, interval.total(|name| caller.user.may_read(name)), interval);
    let mut answer = json::queues(all, shown.collect(), totals, lines.len());
    answer["failing"] = causes::failing_queues(&partitions::failing(&all.rows, caller), |_| 0);
    answer
}

/// Returns a queue's sort key for the column `sort`. Numbers sort in descending order, and rates use the latest
/// interval. For any other column all keys are equal, so queues sort by name.
fn sort_key(sort: &[u8], line: &Line<'_>) -> Reverse<(u64, u64)> {
    let Line { figures: queue, traffic, .. } = line;
    Reverse(match sort {
        b"waiting" => (queue.len, 0),
        b"delayed" => (queue.delayed, 0),
        b"retrying" => (queue.retrying, 0),
        b"working" => (queue.in_flight, 0),
        b"dead" => (queue.dead, 0),
        b"jobs" => (queue.len + queue.in_flight + queue.retrying + queue.delayed + queue.dead, 0),
        b"workers" => (queue.blocked, 0),
        b"age" => (queue.oldest.0, 0),
        b"in" => (traffic.incoming(), queue.jobs_in + queue.ended.by(EndReason::Distributed)),
        b"out" => (traffic.delivered, queue.jobs_out),
        _ => (0, 0),
    })
}

/// Returns the parameter `name`, if the caller may read that queue.
fn queue_name(request: &Request, caller: &Caller) -> Result<Vec<u8>, Response> {
    let name = request.parameter("name").ok_or_else(|| Response::text(400, "name=… is missing\n"))?;
    caller.check_queue(Some(&name))?;
    Ok(name)
}

/// One queue, or the sum of a prefix. An unknown queue is empty.
async fn queue(name: &[u8], caller: &Caller, app: &App) -> Result<Value, Response> {
    let all = app.cluster_queues().await?;
    let unknown = QueueFigures { name: name.into(), ..QueueFigures::default() };
    let prefix = name.strip_suffix(b"*").filter(|_| all.get(name).is_none());
    let sum = prefix.map(|prefix| Sum::of(prefix, &all.clone().seen_by(&caller.user).rows));
    let row = all.get(name).or_else(|| all.dead_letter_queues.iter().find(|row| *row.name == *name));
    let mut queue = {
        let history = app.history.borrow();
        let interval = history.traffic();
        let of_queue = || Line::of_queue(row.unwrap_or(&unknown), interval);
        sum.as_ref().map_or_else(of_queue, |sum| Line::of_sum(sum, interval, caller)).to_json(interval)
    };
    waits::explain(std::slice::from_mut(&mut queue), caller, app).await;
    let outline = app.policy_outline().await?;
    let is_shared = !name.ends_with(b"*") && outline.tasks_of(name).next().is_some();
    queue["pause"] = pauses::of(name, &outline, caller, app).await?;
    queue["is_shared_limit"] = is_shared.into();
    queue["has_limit"] = (is_shared || (outline.limited.contains(name) && !name.ends_with(b"*"))).into();
    queue["exists"] = (row.is_some() || sum.is_some_and(|sum| sum.queues > 0)).into();
    queue["may"] = caller.actions_on(name);
    queue["may_add"] =
        (caller.check_command("addjob").is_ok() && caller.user.has_right(name, Right::Write)).into();
    Ok(
        serde_json::json!({ "now": all.now.0, "nodes": all.sources.nodes, "silent": all.sources.silent, "queue": queue }),
    )
}

/// Returns the time range that the request asks charts to cover.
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
