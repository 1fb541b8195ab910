//! The progress of a *batch*: the jobs for which another job waits, which are its members.
//!
//! A barrier waits for the earlier jobs of its group. Any other job has its members from AFTER, and a task's
//! *callback* also lists them in its body.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::caller::{Caller, queue_of, source_queue_of};
use super::jobs::{id_of, may_have_successor, replicas_of, unknown_job};
use super::request::Request;
use super::response::Response;
use super::{App, json};
use crate::types::criteria::Criteria;
use crate::types::extras::{BARRIER, DEAD_LETTER, ENDED, GROUP};
use crate::types::failure::LastFailure;
use crate::types::search::Search;
use crate::types::{EndReason, FoundJob, JobId, after, callback};

/// How many members a response describes.
const MAX_LISTED_MEMBERS: usize = 10;

/// What has become of a member, in the order in which members are listed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Status {
    Failed,
    Retrying,
    Pending,
    Succeeded,
    Unknown,
}

struct Member {
    id: JobId,
    /// As a callback's body names it. This outlasts the member's completion record.
    queue: Option<String>,
    /// The member itself, or else its dead letter or redriven job.
    latest: Option<FoundJob<'static>>,
}

impl Member {
    fn status(&self) -> Status {
        let Some(found) = &self.latest else { return Status::Unknown };
        match (found.job.extras.get(ENDED).map(EndReason::from_name), json::state(found).0) {
            (Some(Some(EndReason::Acknowledged)), _) => Status::Succeeded,
            (Some(_), _) => Status::Failed,
            (None, "done") => Status::Unknown,
            (None, _) if found.job.extras.get(DEAD_LETTER).is_some() => Status::Failed,
            (None, "retrying") => Status::Retrying,
            (None, _) => Status::Pending,
        }
    }

    fn is_unfinished(&self) -> bool {
        matches!(self.status(), Status::Retrying | Status::Pending)
    }
}

/// Counts the members of a job by their status, and describes the first of them, beginning with those that failed.
pub(super) async fn progress(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    let id = id_of(request)?;
    if app.has_older_member().await? {
        return Err(Response::text(400, "a node of the cluster is too old to report on batches\n"));
    }
    let replicas =
        app.replicas(Criteria { contains: id.text().to_vec(), ..Criteria::default() }, caller).await?;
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
    look_up(&mut members, caller, app).await?;
    members.sort_by_cached_key(Member::status);
    let mut listed = Vec::new();
    for member in members.iter().take(MAX_LISTED_MEMBERS) {
        listed.push(describe(member, caller, app).await?);
    }
    let count = |status| members.iter().filter(|member| member.status() == status).count();
    let unfinished = members.iter().filter(|member| member.is_unfinished());
    let mut progress = json!({
        "members": members.len(),
        "truncated": is_truncated,
        "unfinished": unfinished.clone().count(),
        "succeeded": count(Status::Succeeded),
        "failed": count(Status::Failed),
        "unknown": count(Status::Unknown),
        "listed": listed,
    });
    if after::has_members(&job.job.extras) {
        progress["waits_for"] =
            unfinished.take(MAX_LISTED_MEMBERS).map(|member| member.id.to_string()).collect();
    }
    Ok(progress)
}

/// Whether a job has members, even if it no longer waits for them.
pub(super) fn has_members(found: &FoundJob<'_>) -> bool {
    after::members(&found.job.extras, 0).len() > 0
        || callback::members_of(found.job.body.bytes()).next().is_some()
}

/// Returns the first members of a job, and whether it may have more.
fn members_of(found: &FoundJob<'_>) -> Option<(Vec<Member>, bool)> {
    let body = found.job.body.bytes();
    let mut queues: BTreeMap<JobId, _> =
        callback::members_of(body).map(|(queue, id)| (id, Some(queue))).collect();
    let ids = after::members(&found.job.extras, 0);
    let is_truncated = if queues.is_empty() {
        ids.len() == after::MAX_SHOWN_MEMBERS
    } else {
        callback::data_of(body).is_none()
    };
    for id in ids {
        queues.entry(id).or_default();
    }
    let members: Vec<_> = queues.into_iter().map(|(id, queue)| Member { id, queue, latest: None }).collect();
    (!members.is_empty() || callback::data_of(body).is_some()).then_some((members, is_truncated))
}

/// Finds each member, and follows it through dead-lettering and redrives. Each round tries the next ID of all members
/// that may have one.
async fn look_up(members: &mut [Member], caller: &Caller, app: &App) -> Result<(), Response> {
    let mut open: Vec<_> =
        members.iter_mut().map(|member| (member.id, member.id.later_ids(), member)).collect();
    // The IDs of jobs and of dead letters alternate.
    let mut is_dead_letter = false;
    while !open.is_empty() {
        let mut states = app.states(&Vec::from_iter(open.iter().map(|(id, ..)| *id)), caller).await?;
        open.retain_mut(|(id, later_ids, member)| {
            let found = states.remove(id);
            let goes_on = may_have_successor(found.as_ref());
            // Acknowledging a dead letter does not make its job a success.
            if let Some(found) = found.filter(|found| !(is_dead_letter && json::state(found).0 == "done")) {
                member.latest = Some(found);
            }
            goes_on && later_ids.next().map(|next| *id = next).is_some()
        });
        is_dead_letter = !is_dead_letter;
    }
    Ok(())
}

/// Describes a member. One that has not ended is fetched whole, for its error and its own members.
async fn describe(member: &Member, caller: &Caller, app: &App) -> Result<Value, Response> {
    let mut row = json!({ "id": member.id.to_string(), "queue": member.queue, "state": "unknown" });
    let Some(found) = &member.latest else { return Ok(row) };
    row["id"] = found.job.id.to_string().into();
    row["has_failed"] = (member.status() == Status::Failed).into();
    if let Some(reason) = found.job.extras.get(ENDED) {
        row["state"] = json::bytes(reason);
        if let Some(queue) = queue_of(found) {
            row["queue"] = json::bytes(queue);
        }
        return Ok(row);
    }
    row["queue"] = json::bytes(source_queue_of(found));
    row["state"] = if member.status() == Status::Failed { "dead" } else { json::state(found).0 }.into();
    if let Some(whole) = replicas_of(found.job.id, caller, app).await?.best() {
        row["error"] =
            LastFailure::of(&whole.job.extras).map(|last| String::from_utf8_lossy(last.line)).into();
        row["has_members"] = has_members(whole).into();
        row["is_waiting_for_jobs"] = after::has_members(&whole.job.extras).into();
    }
    Ok(row)
}
