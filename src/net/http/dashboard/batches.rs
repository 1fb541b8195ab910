//! The progress of a *batch*: the jobs for which another job waits, which are its members.
//!
//! A barrier waits for the earlier jobs of its group. Any other job has its members from AFTER, and is their *callback*.

use serde_json::{Value, json};

use super::jobs::{id_of, unknown_job};
use super::{actions, json, queries};
use crate::net::http::App;
use crate::net::http::caller::{Caller, queue_of};
use crate::net::http::request::Request;
use crate::net::http::response::Response;
use crate::resp::Reply;
use crate::types::JobId;
use crate::types::criteria::Criteria;
use crate::types::extras::{BARRIER, GROUP};
use crate::types::search::Search;

const STATES: [&str; 5] = ["open", "succeeded", "failed", "cancelled", "unknown"];
/// How many members a page lists.
const MEMBERS_SHOWN: usize = 100;

/// Returns the counts in a reply to `SHOW … GLOBAL BRIEF`, or null if the job has no members.
pub(super) fn progress_in(shown: &Reply) -> Value {
    let has_counts = |reply: &&Reply| queries::field(reply, "members-open").is_some();
    let Some(counted) = [shown].into_iter().chain(queries::field(shown, "letter")).find(has_counts) else {
        return Value::Null;
    };
    let [members, descendants] = ["members-", "descendants-"].map(|of| queries::values(counted, of, &STATES));
    json!({ "members": members, "descendants": descendants, "silent": queries::value(shown, "silent") })
}

/// Adds `batch` to the descriptions of those jobs that wait for their members, as far as the time allows.
pub(super) async fn add_progress(jobs: &mut [Value], caller: &Caller, app: &App) {
    let mut callbacks = Vec::from_iter(jobs.iter_mut().filter(|job| job["is_waiting_for_jobs"] == true));
    let ids = callbacks.iter().map(|job| job["id"].as_str().unwrap_or_default());
    let commands = Vec::from_iter(ids.map(|id| ["SHOW", id, "GLOBAL", "BRIEF"].map(Vec::from).to_vec()));
    for (job, shown) in callbacks.iter_mut().zip(queries::ask_in_time(&commands, caller, app).await) {
        job["batch"] = progress_in(&shown);
    }
}

/// Lists the members of a callback that are in one state, from a cursor on.
pub(super) async fn members(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    let (id, state) = (id_of(request)?.text(), request.parameter("state").unwrap_or_default());
    let (cursor, count) = (request.parameter("cursor").unwrap_or(b"0".to_vec()), MEMBERS_SHOWN.to_string());
    let words: [&[u8]; 7] = [b"MEMBERS", &id, &cursor, b"COUNT", count.as_bytes(), b"STATE", &state];
    let reply = queries::ask(&words, caller, app).await;
    if let Reply::Error(text) = &reply {
        return Err(actions::refusal(text));
    }
    let Some([next, rows]) = reply.elements() else { return Err(unknown_job()) };
    let text = |reply: &Reply| reply.bytes().map(json::bytes);
    let members = rows.elements().unwrap_or_default().iter().filter_map(|row| match row.elements()? {
        [_, _, latest, queue, ..] => Some(json!({ "id": text(latest), "queue": text(queue) })),
        _ => None,
    });
    let next = if let Reply::Integer(next) = next { Some(next.to_string().into()) } else { text(next) };
    Ok(json!({ "members": members.collect::<Value>(), "next": next.filter(|next| next != "0") }))
}

/// Cancels a callback with its open descendants, and returns how many jobs that were.
pub(super) async fn cancel(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    let words = actions::parse(request, |body| {
        let id = JobId::parse(json::object(body, &["id"])?["id"].as_str()?.as_bytes()).ok()?;
        Some(vec![b"CANCEL".to_vec(), b"BATCH".to_vec(), id.text().to_vec()])
    })?;
    match actions::run(words, caller, app).await? {
        Reply::Integer(jobs) => Ok(json!({ "jobs": jobs })),
        _ => Err(Response::text(500, "the command has not replied with a number\n")),
    }
}

/// Counts the other jobs of a barrier's group.
pub(super) async fn barrier(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    let id = id_of(request)?;
    if app.has_older_member().await? {
        return Err(Response::text(400, "a node of the cluster is too old to report on batches\n"));
    }
    let replicas = app.replicas(Criteria::finding(&id.text()), |found| caller.sees(found)).await?;
    let job = replicas.best().ok_or_else(unknown_job)?;
    let group = job.job.extras.get(BARRIER).and(job.job.extras.get(GROUP));
    let group = group.ok_or_else(|| Response::text(404, "this job is no barrier\n"))?;
    let criteria = Criteria { group: group.to_vec(), ..Criteria::default() };
    let queue = queue_of(job).map(Vec::from);
    let found = app.cluster_jobs(Search { queue, criteria, most: 1, ..Search::default() }, caller).await?;
    // The barrier is one of the matches.
    Ok(json!({ "group": json::bytes(group), "unfinished": found.matches.saturating_sub(1) }))
}
