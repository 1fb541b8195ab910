//! Follows the failed members of a callback to the jobs that redrives have made of them.

use super::Job;
use super::callbacks::{Reasons, is_success};
use super::error::is_ruled_out;
use super::lookup::{self, Latest, Standing, is_redriven};
use crate::client::{Client, Error, Fields, JobId};

/// Returns the jobs that a callback waits for, with the latest job of each redriven one, and adds their ends to `reasons`. Returns
/// `None` if the callback has to wait.
pub(super) fn follow(
    client: &mut Client,
    job: &Job,
    mut members: Vec<JobId>,
    reasons: &mut Reasons,
) -> Result<Option<Vec<JobId>>, Error> {
    let needs_success = job.0.batch.only_if_succeeded;
    let may_be_redriven = |reason: Option<&String>| reason.map_or(needs_success, |reason| reason == "dead");
    if !members.iter().any(|member| may_be_redriven(reasons.get(member))) {
        return Ok(Some(members));
    }
    let redriven_at = show(client, &job.0.id)?.filter(is_redriven).and_then(|own| own.number("ctime"));
    if !needs_success && redriven_at.is_none() {
        return Ok(Some(members));
    }
    for member in &mut members {
        if may_be_redriven(reasons.get(member)) {
            let Some(id) = latest_of(client, *member, redriven_at.filter(|_| needs_success), reasons)? else {
                return Ok(None);
            };
            *member = id;
        }
        if needs_success && !reasons.get(member).is_some_and(|reason| is_success(reason)) {
            break;
        }
    }
    Ok(Some(members))
}

/// Returns the latest job of a member. Returns `None` if that is unfinished, or is a dead letter from before
/// `redriven_at`, whose redrive is still to come.
fn latest_of(
    client: &mut Client,
    member: JobId,
    redriven_at: Option<i64>,
    reasons: &mut Reasons,
) -> Result<Option<JobId>, Error> {
    let Latest { id, standing } = lookup::latest(client, &member)?;
    match standing {
        Standing::Unfinished => return Ok(None),
        Standing::DeadLetter(letter) if letter.number("ctime") < redriven_at => return Ok(None),
        Standing::DeadLetter(_) => _ = reasons.insert(id, "dead".to_owned()),
        Standing::Ended(reason) => _ = reasons.insert(id, reason),
        Standing::Unknown => {}
    }
    Ok(Some(id))
}

/// Finds a job. One that this user may not read counts as unknown.
fn show(client: &mut Client, id: &JobId) -> Result<Option<Fields>, Error> {
    match lookup::find(client, id) {
        Err(error) if is_ruled_out(&error) => Ok(None),
        found => Ok(found?.shown),
    }
}
