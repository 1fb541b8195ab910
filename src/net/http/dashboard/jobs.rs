//! The dashboard's job search, and one job with its dead letter.
//!
//! A job continues under a new ID, as its successor, when it is dead-lettered or moved.

use serde_json::Value;

use super::cluster::{Jobs, Replicas};
use super::json;
use crate::engine::JobStates;
use crate::net::http::App;
use crate::net::http::caller::Caller;
use crate::net::http::request::Request;
use crate::net::http::response::Response;
use crate::types::criteria::{Criteria, MAX_SEARCH_TEXT};
use crate::types::extras::ENDED;
use crate::types::search::{Mode, Search};
use crate::types::{Derivation, EndReason, Filter, FoundJob, JobId, failure};

/// The default and the largest page size.
const JOBS_SHOWN: usize = 50;
const MAX_JOBS_SHOWN: usize = 500;

/// Returns one page of jobs, selected by queue, state, text, filter, exception and group.
pub(super) async fn list(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    let after = match request.parameter("after") {
        Some(place) => Some(json::place(&place).ok_or_else(|| Response::text(400, "after=… is no place\n"))?),
        None => None,
    };
    if let Some(queue) = request.parameter("queue") {
        caller.check_queue(Some(&queue))?;
    }
    let (states, _) = states_of(request)?;
    let order = request.parameter("order").unwrap_or_default();
    let is_by_priority =
        order == b"priority" && request.parameter("state").is_some_and(|it| it == b"waiting");
    // A search for an ID shows the job's latest successor, unless completed jobs are wanted and this one is known.
    let found = if let Ok(id) = JobId::parse(&request.parameter("find").unwrap_or_default()) {
        let asked = replicas_of(id, caller, app).await?;
        let later = if states.admits_done() && asked.best().is_some() {
            None
        } else {
            successor(id, &asked, caller, app).await?
        };
        Jobs::of(later.as_ref().unwrap_or(&asked))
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
    let dead = state == b"dead";
    if !state.is_empty() && !dead && !states.insert(&state) {
        let text = "state=… is waiting, delayed, retrying, working, dead, done or copying\n";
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
    if !filter.is_empty()
        && let Err(why) = Filter::parse(&filter)
    {
        return refusal(&why.to_string());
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

/// Returns one job with its state on each node. If the job continues under another ID, for example as a dead letter,
/// that job is included as `successor`. If only the successor remains, it is returned instead.
pub(super) async fn one(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    let id = id_of(request)?;
    let describe = |replicas: &Replicas| {
        let mut answer = json::job_everywhere(replicas)?;
        answer["job"]["may"] = caller.actions_on_job(replicas.best()?);
        Some(answer)
    };
    let asked = replicas_of(id, caller, app).await?;
    let later = successor(id, &asked, caller, app).await?;
    match (describe(&asked), later.as_ref().and_then(describe)) {
        (Some(mut answer), later) => {
            answer["successor"] = later.unwrap_or_default();
            Ok(answer)
        }
        (None, later) => later.ok_or_else(unknown_job),
    }
}

pub(super) fn id_of(request: &Request) -> Result<JobId, Response> {
    let id = request.parameter("id").unwrap_or_default();
    JobId::parse(&id).map_err(|_| Response::text(400, "id=… is not the ID of a job\n"))
}

pub(super) fn unknown_job() -> Response {
    Response::text(404, "no node knows this job: it has ended, or never existed\n")
}

pub(super) async fn replicas_of(id: JobId, caller: &Caller, app: &App) -> Result<Replicas, Response> {
    Ok(app.replicas(Criteria::finding(&id.text()), |found| caller.sees(found)).await?)
}

/// Follows an ended or unknown job through dead-lettering and redrives, and returns its latest successor.
async fn successor(
    id: JobId,
    asked: &Replicas,
    caller: &Caller,
    app: &App,
) -> Result<Option<Replicas>, Response> {
    if !may_have_successor(asked.best()) {
        return Ok(None);
    }
    // If `id` is itself a dead letter, its first successor results from a redrive.
    let redriven = id.derive(Derivation::Move, b"");
    let mut latest = None;
    // The IDs of successors are computed from the job's own ID, so try each in order.
    for id in id.later_ids().chain([redriven]).chain(redriven.later_ids().take(2)) {
        let replicas = replicas_of(id, caller, app).await?;
        if !may_have_successor(replicas.best()) {
            return Ok(Some(replicas));
        }
        if replicas.best().is_some() {
            latest = Some(replicas);
        }
    }
    Ok(latest)
}

/// Whether a job is unknown, or may have ended by being dead-lettered or moved.
pub(super) fn may_have_successor(found: Option<&FoundJob<'_>>) -> bool {
    found.is_none_or(|job| match job.job.extras.get(ENDED) {
        Some(reason) => matches!(EndReason::from_name(reason), Some(EndReason::Dead | EndReason::Moved)),
        None => json::state(job).0 == "done",
    })
}
