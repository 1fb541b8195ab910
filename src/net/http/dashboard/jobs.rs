//! The dashboard's job search, and one job. What has become of a job is the reply to `SHOW … GLOBAL FOLLOW`.

use serde_json::{Value, json};

use super::cluster::{Jobs, Replicas};
use super::queries::{self, field};
use super::{batches, json, waits};
use crate::command::NULL_IN_FILTER;
use crate::engine::JobStates;
use crate::net::http::App;
use crate::net::http::caller::Caller;
use crate::net::http::request::Request;
use crate::net::http::response::Response;
use crate::resp::Reply;
use crate::types::criteria::{Criteria, MAX_SEARCH_TEXT};
use crate::types::search::{Mode, Search};
use crate::types::{Ctime, Derivation, Filter, FoundJob, JobId, Millis, failure};

/// The default and the largest page size.
const JOBS_SHOWN: usize = 50;
const MAX_JOBS_SHOWN: usize = 500;

/// Returns one page of jobs, selected by queue, state, text, filter, exception and group.
pub(super) async fn list(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    let after = match request.parameter("after") {
        Some(place) => Some(
            json::place(&place).ok_or_else(|| Response::text(400, "this is not the position of a page\n"))?,
        ),
        None => None,
    };
    if let Some(queue) = request.parameter("queue") {
        caller.check_queue(Some(&queue))?;
    }
    let order = request.parameter("order").unwrap_or_default();
    let id = JobId::parse(&request.parameter("find").unwrap_or_default()).ok();
    let is_by_priority =
        id.is_none() && order == b"priority" && request.parameter("state").is_some_and(|it| it == b"waiting");
    let found = if let Some(id) = id {
        let Latest { job, replicas, .. } = latest(id, caller, app).await?;
        Jobs::of(job, &replicas)
    } else {
        let search = Search {
            latest_first: order == b"latest",
            mode: if is_by_priority { Mode::ByPriority } else { Mode::Plain },
            after,
            most: request.number("limit").unwrap_or(JOBS_SHOWN).clamp(1, MAX_JOBS_SHOWN) as u32,
            ..search_of(request, app).await?
        };
        app.cluster_jobs(search, caller).await?
    };
    let mut answer = json::jobs(&found);
    for (row, job) in answer["jobs"].as_array_mut().into_iter().flatten().zip(&found.jobs) {
        row["may"] = caller.actions_on_job(job);
        // The sort key of this order is no time.
        if is_by_priority {
            row["at"] = row["created"].clone();
        }
    }
    if let Some(rows) = answer["jobs"].as_array_mut() {
        batches::add_progress(rows, caller, app).await;
    }
    Ok(answer)
}

/// Returns the search for the queue, state and conditions of a request. The caller sets its order and range.
pub(super) async fn search_of(request: &Request, app: &App) -> Result<Search, Response> {
    let (states, dead) = states_of(request)?;
    Ok(Search {
        queue: request.parameter("queue"),
        dead,
        states: states.bits(),
        criteria: criteria(request, states, app).await?,
        ..Search::default()
    })
}

/// Returns the states that a request selects, and whether it selects dead letters instead.
fn states_of(request: &Request) -> Result<(JobStates, bool), Response> {
    let mut states = JobStates::default();
    let state = request.parameter("state").unwrap_or_default();
    let dead = state == b"dead" || state == b"failed";
    if !state.is_empty() && !dead && (!states.insert(&state) || states.bits() == 0) {
        let text = "state=… is waiting, delayed, running, retrying, failed, done or copying\n";
        return Err(Response::text(400, text));
    }
    Ok((states, dead))
}

/// Checks and returns the conditions of a request. While an older node is a member, only the plain text search works.
async fn criteria(request: &Request, states: JobStates, app: &App) -> Result<Criteria, Response> {
    let refusal = |text: &str| Err(Response::text(400, format!("{text}\n")));
    let [text, filter, error, group] =
        ["find", "where", "error", "group"].map(|name| request.parameter(name).unwrap_or_default());
    let error = failure::pattern(&error);
    if !filter.is_empty() {
        match Filter::parse(&filter) {
            Err(why) => return refusal(&why.to_string()),
            Ok(filter) if filter.compares_with_null() => {
                return refusal(NULL_IN_FILTER.trim_start_matches("ERR "));
            }
            Ok(_) => {}
        }
    }
    let mut criteria = Criteria { filter, error, group, ..Criteria::default() };
    if criteria.is_extended() && states.admits_done() {
        return refusal("completed jobs can be searched only by text or ID");
    }
    let is_mixed = app.has_older_member().await?;
    if criteria.is_extended() && is_mixed {
        return refusal("a node of the cluster is too old for this search; upgrade all nodes first");
    }
    // `contains` searches whole bodies. `find` searches only their first 256 bytes, but older nodes support it.
    if is_mixed || text.len() > MAX_SEARCH_TEXT {
        criteria.find = text;
    } else {
        criteria.contains = text;
    }
    Ok(criteria)
}

/// Returns a job, or the dead letter or redriven job that it has become, with its state on each node.
pub(super) async fn one(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    let Latest { job, replicas, shown } = latest(id_of(request)?, caller, app).await?;
    let found = job.ok_or_else(unknown_job)?;
    let mut job = json::job(&found);
    job["may"] = caller.actions_on_job(&found);
    (job["wait"], job["batch"]) = (waits::reason_in(&shown), batches::progress_in(&shown));
    let is_confirmed = field(&shown, "silent") == Some(&Reply::Integer(0));
    let nodes: Value =
        replicas.jobs.iter().map(|(node, found)| json!([node.to_string(), json::state(found).0])).collect();
    Ok(json!({ "now": replicas.now.0, "job": job, "nodes": nodes, "is_confirmed": is_confirmed }))
}

pub(super) fn id_of(request: &Request) -> Result<JobId, Response> {
    let id = request.parameter("id").unwrap_or_default();
    JobId::parse(&id).map_err(|_| Response::text(400, "this is not the ID of a job\n"))
}

pub(super) fn unknown_job() -> Response {
    Response::text(404, "no node knows this job: it has ended, never existed, or is hidden from this user\n")
}

/// Runs SHOW as the caller.
pub(super) async fn show(arguments: &[&[u8]], caller: &Caller, app: &App) -> Reply {
    queries::ask(&[&[&b"SHOW"[..]][..], arguments].concat(), caller, app).await
}

/// What has become of a job.
struct Latest {
    job: Option<FoundJob<'static>>,
    replicas: Replicas,
    /// The reply to SHOW.
    shown: Reply,
}

/// Asks SHOW for the job's latest ID and its status, and then the nodes for the details that SHOW lacks.
async fn latest(id: JobId, caller: &Caller, app: &App) -> Result<Latest, Response> {
    let mut shown = show(&[&id.text(), b"GLOBAL", b"FOLLOW", b"BRIEF"], caller, app).await;
    // SHOW does not follow a move, such as the redrive of a job that is itself a dead letter.
    if shown.is_nil() || field(&shown, "ended").and_then(Reply::bytes) == Some(b"moved") {
        let moved_id = id.derive(Derivation::Move, b"").text();
        let moved = show(&[&moved_id, b"GLOBAL", b"FOLLOW", b"BRIEF"], caller, app).await;
        shown = if field(&moved, "id").is_some() { moved } else { shown };
    }
    let named = field(field(&shown, "letter").unwrap_or(&shown), "id").and_then(Reply::bytes);
    let replicas =
        app.replicas(Criteria::finding(named.unwrap_or(&id.text())), |found| caller.sees(found)).await?;
    if let (Reply::Error(why), []) = (&shown, &replicas.jobs[..]) {
        let silence = why.starts_with(b"PARTIAL").then_some("a node that may know this job does not answer");
        return Err(Response::text(503, silence.map_or(String::from_utf8_lossy(why), Into::into)));
    }
    let state: &[u8] = match field(&shown, "status").and_then(Reply::bytes).unwrap_or_default() {
        b"running" => b"working",
        b"prepared" => b"delayed",
        status => status,
    };
    // A replica may lag behind its owner, but an end is final.
    let rank = |job: &&FoundJob<'_>| (json::state(job).0 == "done", json::state(job).0.as_bytes() == state);
    let mut job = replicas.jobs.iter().map(|(_, job)| job).chain(replicas.best()).max_by_key(rank).cloned();
    if let Some(job) = job.as_mut().filter(|job| json::state(job).0 != "done")
        && let Some(number) = json::STATES.iter().position(|(name, _)| name.as_bytes() == state)
    {
        job.job.state = number as u8;
        if let (b"working" | b"retrying", Some(Reply::Integer(left))) =
            (state, field(&shown, "next-requeue-within"))
        {
            job.at = Ctime::at(replicas.now + Millis(left.unsigned_abs()));
        }
    }
    Ok(Latest { job, replicas, shown })
}
