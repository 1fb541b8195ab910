//! The progress of a *batch*: the jobs for which another job waits, which are its members.
//!
//! A barrier waits for the earlier jobs of its group. Any other job has its members from AFTER, and a task's
//! *callback* also lists them in its body.

use serde_json::{Value, json};

use super::jobs::{id_of, unknown_job};
use super::json;
use super::members::{Status, look_up, members_of};
use crate::net::http::App;
use crate::net::http::caller::{Caller, queue_of};
use crate::net::http::request::Request;
use crate::net::http::response::Response;
use crate::types::criteria::Criteria;
use crate::types::extras::{BARRIER, GROUP};
use crate::types::search::Search;

/// Counts the members of a job by their status.
pub(super) async fn progress(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    let id = id_of(request)?;
    if app.has_older_member().await? {
        return Err(Response::text(400, "a node of the cluster is too old to report on batches\n"));
    }
    let replicas = app.replicas(Criteria::containing(&id.text()), |found| caller.sees(found)).await?;
    let job = replicas.best().ok_or_else(unknown_job)?;
    if let Some(group) = job.job.extras.get(BARRIER).and(job.job.extras.get(GROUP)) {
        let criteria = Criteria { group: group.to_vec(), ..Criteria::default() };
        let queue = queue_of(job).map(Vec::from);
        let found =
            app.cluster_jobs(Search { queue, criteria, most: 1, ..Search::default() }, caller).await?;
        // The barrier is one of the matches.
        return Ok(json!({ "group": json::bytes(group), "unfinished": found.matches.saturating_sub(1) }));
    }
    let (mut members, is_truncated) =
        members_of(job).ok_or_else(|| Response::text(404, "this job waits for no batch\n"))?;
    look_up(&mut members, |found| caller.sees(found), app).await?;
    let count = |status| members.iter().filter(|member| member.status() == status).count();
    Ok(json!({
        "members": members.len(),
        "truncated": is_truncated,
        "unfinished": count(Status::Retrying) + count(Status::Pending),
        "succeeded": count(Status::Succeeded),
        "failed": count(Status::Failed),
        "unknown": count(Status::Unknown),
    }))
}
