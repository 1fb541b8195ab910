//! The progress of a *batch*: the jobs for which another job waits, which are its members.
//!
//! A barrier waits for the earlier jobs of its group. Any other job has its members from AFTER, and a task's
//! *callback* also lists them in its body.

use serde_json::{Value, json};

use super::jobs::{id_of, unknown_job};
use super::{actions, json};
use crate::net::http::App;
use crate::net::http::caller::{Caller, queue_of};
use crate::net::http::request::Request;
use crate::net::http::response::Response;
use crate::net::http::session::Session;
use crate::resp::Reply;
use crate::types::JobId;
use crate::types::criteria::Criteria;
use crate::types::extras::{BARRIER, GROUP};
use crate::types::search::Search;

/// Counts the members of a job by their status.
pub(super) async fn progress(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    let id = id_of(request)?;
    if app.has_older_member().await? {
        return Err(Response::text(400, "a node of the cluster is too old to report on batches\n"));
    }
    let replicas = app.replicas(Criteria::finding(&id.text()), |found| caller.sees(found)).await?;
    let job = replicas.best().ok_or_else(unknown_job)?;
    if let Some(group) = job.job.extras.get(BARRIER).and(job.job.extras.get(GROUP)) {
        let criteria = Criteria { group: group.to_vec(), ..Criteria::default() };
        let queue = queue_of(job).map(Vec::from);
        let found =
            app.cluster_jobs(Search { queue, criteria, most: 1, ..Search::default() }, caller).await?;
        // The barrier is one of the matches.
        return Ok(json!({ "group": json::bytes(group), "unfinished": found.matches.saturating_sub(1) }));
    }
    count_members(id, caller, app).await
}

/// Returns the counts of `SHOW … BRIEF`, which the caller would get from any client.
async fn count_members(id: JobId, caller: &Caller, app: &App) -> Result<Value, Response> {
    let failed = |(code, why)| Response::text(code, why);
    let mut session = Session::open(caller, app).await.map_err(failed)?;
    let reply = session.ask(&[&b"SHOW"[..], &id.text(), b"GLOBAL", b"BRIEF"], app).await.map_err(failed)?;
    if let Reply::Error(text) = &reply {
        return Err(actions::refusal(text));
    }
    let fields = reply.elements().unwrap_or_default().as_chunks().0;
    let number = |name: &str| match fields.iter().find(|[field, _]| field.bytes() == Some(name.as_bytes())) {
        Some([_, Reply::Integer(number)]) => Ok(*number),
        _ => Err(Response::text(404, "this job waits for no batch\n")),
    };
    Ok(json!({
        "unfinished": number("members-open")?,
        "succeeded": number("members-succeeded")?,
        "failed": number("members-failed")?,
        "unknown": number("members-unknown")?,
        "silent": number("silent")?,
    }))
}
