//! Follows the failed members of a callback to the jobs that redrives have made of them.
//!
//! The IDs of a dead letter and of its redriven job derive from the job's ID, so they can be looked up.

use super::callbacks::{Member, Reasons, is_success};
use super::{Job, status};
use crate::client::{Client, Error, Fields, JobId};

/// The search for a member stops after this many redrives in a row of which no node knows.
const UNKNOWN_REDRIVES_MAX: usize = 3;

/// Returns a callback's members, with the latest job of each redriven one, and adds their ends to `reasons`. Returns
/// `None` if the callback has to wait.
pub(super) fn follow(
    client: &mut Client,
    job: &Job,
    reasons: &mut Reasons,
) -> Result<Option<Vec<Member>>, Error> {
    let (mut members, needs_success) = (job.0.batch.members.clone(), job.0.batch.only_if_succeeded);
    let may_be_redriven = |reason: Option<&String>| reason.map_or(needs_success, |reason| reason == "dead");
    if !members.iter().any(|member| may_be_redriven(reasons.get(&member.id))) {
        return Ok(Some(members));
    }
    let redriven_at = show(client, &job.0.id)?.filter(is_redriven).and_then(|own| own.number("ctime"));
    if !needs_success && redriven_at.is_none() {
        return Ok(Some(members));
    }
    for member in &mut members {
        if may_be_redriven(reasons.get(&member.id)) {
            let Some(id) = latest(client, member.id, redriven_at.filter(|_| needs_success), reasons)? else {
                return Ok(None);
            };
            member.id = id;
        }
        if needs_success && !reasons.get(&member.id).is_some_and(|reason| is_success(reason)) {
            break;
        }
    }
    Ok(Some(members))
}

/// Returns the latest job of a member. Returns `None` if that is unfinished, or is a dead letter from before
/// `redriven_at`, whose redrive is still to come.
fn latest(
    client: &mut Client,
    member: JobId,
    redriven_at: Option<i64>,
    reasons: &mut Reasons,
) -> Result<Option<JobId>, Error> {
    let (mut id, mut latest, mut unknown) = (member, member, 0);
    while unknown < UNKNOWN_REDRIVES_MAX {
        let [letter_id, redriven_id] = [0, 1].map(|at| id.later_ids().nth(at).expect("it yields six IDs"));
        if let Some(letter) = show(client, &letter_id)?.filter(|letter| !status::has_ended(letter)) {
            reasons.insert(id, "dead".to_owned());
            return Ok((letter.number("ctime") >= redriven_at).then_some(id));
        }
        id = redriven_id;
        let Some(shown) = show(client, &id)?.filter(is_redriven) else {
            unknown += 1;
            continue;
        };
        let Some(reason) = shown.text("ended") else { return Ok(None) };
        (latest, unknown) = (id, 0);
        reasons.insert(id, reason);
        if reasons[&id] != "dead" {
            break;
        }
    }
    Ok(Some(latest))
}

fn is_redriven(shown: &Fields) -> bool {
    shown.get("redriven").is_some()
}

/// Finds a job on any node. One that this user may not read counts as unknown.
fn show(client: &mut Client, id: &JobId) -> Result<Option<Fields>, Error> {
    match status::find(client, id, |_| true) {
        Err(Error::Refused { code, .. }) if code == "NOPERM" || code == "ERR" => Ok(None),
        found => Ok(found?.shown),
    }
}
