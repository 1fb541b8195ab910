//! Finds out what has become of the *members* of a job: the jobs for which it waits, or has waited.
//!
//! A job has its members from AFTER, and a task's *callback* also lists them in its body. Both lists keep the original
//! IDs, whereas a member gets a new ID each time it is dead-lettered or redriven.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::json;
use crate::net::http::App;
use crate::net::http::caller::{Caller, queue_of, source_queue_of};
use crate::net::http::mailbox::Unavailable;
use crate::net::http::response::Response;
use crate::types::criteria::Criteria;
use crate::types::extras::{DEAD_LETTER, ENDED};
use crate::types::failure::LastFailure;
use crate::types::{Derivation, EndReason, FoundJob, JobId, after, callback};

/// A member is followed through this many IDs, which is two for each redrive.
const MAX_FOLLOWED_IDS: usize = 64;
/// It is given up after this many unknown IDs in a row. Like the packages, that looks three redrives ahead.
const MAX_UNKNOWN_IDS: usize = 7;

/// A member is followed through this many successors.
const MAX_FOLLOWED_SUCCESSORS: usize = 1000;

/// What has become of a member, in the order in which members are listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Status {
    Failed,
    Retrying,
    Pending,
    Succeeded,
    Cancelled,
    Unknown,
}

impl Status {
    pub(super) fn of(found: &FoundJob<'_>) -> Status {
        match (found.job.extras.get(ENDED).map(EndReason::from_name), json::state(found).0) {
            (Some(Some(EndReason::Acknowledged | EndReason::Distributed)), _) => Status::Succeeded,
            (Some(Some(EndReason::Cancelled)), _) => Status::Cancelled,
            (Some(_), _) => Status::Failed,
            (None, "done") => Status::Unknown,
            (None, _) if found.job.extras.get(DEAD_LETTER).is_some() => Status::Failed,
            (None, "retrying") => Status::Retrying,
            (None, _) => Status::Pending,
        }
    }
}

pub(super) struct Member {
    pub(super) id: JobId,
    /// As a callback's body names it. This outlasts the member's completion record.
    pub(super) queue: Option<String>,
    /// The member itself, or else its dead letter or redriven job.
    pub(super) latest: Option<FoundJob<'static>>,
}

impl Member {
    pub(super) fn new(id: JobId) -> Member {
        Member { id, queue: None, latest: None }
    }

    /// Returns the ID that the member has now.
    pub(super) fn latest_id(&self) -> JobId {
        self.latest.as_ref().map_or(self.id, |found| found.job.id)
    }

    pub(super) fn status(&self) -> Status {
        self.latest.as_ref().map_or(Status::Unknown, Status::of)
    }
}

/// Whether a job has members, even if it no longer waits for them.
pub(super) fn has_members(found: &FoundJob<'_>) -> bool {
    after::members(&found.job.extras, 0).len() > 0
        || callback::members_of(found.job.body.bytes()).next().is_some()
}

/// Returns the first members of a job, and whether it may have more.
pub(super) fn members_of(found: &FoundJob<'_>) -> Option<(Vec<Member>, bool)> {
    let body = found.job.body.bytes();
    let mut queues: BTreeMap<JobId, _> =
        callback::members_of(body).map(|(queue, id)| (id, Some(queue))).collect();
    let ids = after::members(&found.job.extras, 0);
    let is_truncated =
        callback::data_of(body).is_none() && !(1..after::MAX_SHOWN_MEMBERS).contains(&ids.len());
    for id in ids {
        queues.entry(id).or_default();
    }
    let members: Vec<_> = queues.into_iter().map(|(id, queue)| Member { id, queue, latest: None }).collect();
    (!members.is_empty() || callback::data_of(body).is_some()).then_some((members, is_truncated))
}

/// Finds each job, and follows it through dead-lettering and redrives. Each round tries the next ID of all jobs that may
/// have one.
pub(super) async fn look_up(
    members: &mut [Member],
    is_shown: impl Fn(&FoundJob<'_>) -> bool,
    app: &App,
) -> Result<(), Unavailable> {
    follow_redrives(members.iter_mut().map(|member| (member.id, member)).collect(), &is_shown, app).await
}

/// Like [`look_up`], but goes on to the successors, as AFTER does.
pub(super) async fn look_up_with_successors(
    members: &mut [Member],
    is_shown: impl Fn(&FoundJob<'_>) -> bool,
    app: &App,
) -> Result<(), Unavailable> {
    look_up(members, &is_shown, app).await?;
    for _ in 0..MAX_FOLLOWED_SUCCESSORS {
        let successor = |member: &Member| after::successor_in(&member.latest.as_ref()?.job.extras);
        let mut open =
            Vec::from_iter(members.iter_mut().filter_map(|member| Some((successor(member)?, member))));
        if open.is_empty() {
            break;
        }
        open.iter_mut().for_each(|(_, member)| member.latest = None);
        follow_redrives(open, &is_shown, app).await?;
    }
    Ok(())
}

async fn follow_redrives(
    first_ids: Vec<(JobId, &mut Member)>,
    is_shown: &impl Fn(&FoundJob<'_>) -> bool,
    app: &App,
) -> Result<(), Unavailable> {
    let mut open: Vec<_> = first_ids.into_iter().map(|(id, member)| (id, 0, member)).collect();
    // The IDs of jobs and of dead letters alternate.
    for next in [Derivation::DeadLetter, Derivation::Move].into_iter().cycle().take(MAX_FOLLOWED_IDS) {
        if open.is_empty() {
            break;
        }
        let is_dead_letter = next == Derivation::Move;
        let mut states = app.states(&Vec::from_iter(open.iter().map(|(id, ..)| *id)), is_shown).await?;
        open.retain_mut(|(id, unknown, member)| {
            let found = states.remove(id);
            *unknown = if found.is_some() { 0 } else { *unknown + 1 };
            let goes_on = found.as_ref().is_none_or(may_have_successor) && *unknown < MAX_UNKNOWN_IDS;
            // Acknowledging a dead letter does not make its job a success.
            if let Some(found) = found.filter(|found| !(is_dead_letter && json::state(found).0 == "done")) {
                member.latest = Some(found);
            }
            if goes_on {
                *id = id.derive(next, b"");
            }
            goes_on
        });
    }
    Ok(())
}

/// Whether a job may have ended by being dead-lettered or moved.
fn may_have_successor(found: &FoundJob<'_>) -> bool {
    let reason = found.job.extras.get(ENDED).and_then(EndReason::from_name);
    json::state(found).0 == "done" && matches!(reason, None | Some(EndReason::Dead | EndReason::Moved))
}

/// Returns the state of a job, or why it has ended. A dead letter is `dead`.
pub(super) fn state_of(found: &FoundJob<'_>) -> Value {
    let state = if Status::of(found) == Status::Failed { "dead" } else { json::state(found).0 };
    json::bytes(found.job.extras.get(ENDED).unwrap_or(state.as_bytes()))
}

/// Describes a member. One that has not ended is fetched whole, for its error and its own members.
pub(super) async fn describe(member: &Member, caller: &Caller, app: &App) -> Result<Value, Response> {
    let mut row = json!({ "id": member.id.to_string(), "queue": member.queue, "state": "unknown" });
    let Some(found) = &member.latest else { return Ok(row) };
    row["id"] = found.job.id.to_string().into();
    row["has_failed"] = (member.status() == Status::Failed).into();
    row["state"] = state_of(found);
    if found.job.extras.get(ENDED).is_some() {
        if let Some(queue) = queue_of(found) {
            row["queue"] = json::bytes(queue);
        }
        return Ok(row);
    }
    row["queue"] = json::bytes(source_queue_of(found));
    let replicas = app.replicas(Criteria::finding(&found.job.id.text()), |found| caller.sees(found)).await?;
    if let Some(whole) = replicas.best() {
        row["error"] =
            LastFailure::of(&whole.job.extras).map(|last| String::from_utf8_lossy(last.line)).into();
        row["has_members"] = has_members(whole).into();
        row["is_waiting_for_jobs"] = after::is_awaiting(&whole.job.extras).into();
    }
    Ok(row)
}
