//! Follows a job through its redrives.
//!
//! The IDs of a dead letter and of its redriven job derive from the job's ID, so they can be looked up.

use super::status::{self, SilentNodes};
use crate::client::{Client, Error, Fields, JobId};

/// The search stops after this many redrives in a row of which no node knows.
const UNKNOWN_REDRIVES_MAX: usize = 3;

/// The latest job that redrives have made of a job, or that job itself.
pub(super) struct Latest {
    pub(super) id: JobId,
    pub(super) standing: Standing,
}

pub(super) enum Standing {
    /// No node knows a dead letter or a redrive.
    Unknown,
    Unfinished,
    /// Its dead letter, which was added at this `ctime`, waits for a redrive.
    DeadLetter {
        since: Option<i64>,
    },
    /// It has ended for this reason, and has no dead letter.
    Ended(String),
}

/// Follows a job that is dead or unknown. `show` finds a job on any node.
pub(super) fn follow(
    first: JobId,
    mut show: impl FnMut(&JobId) -> Result<Option<Fields>, Error>,
) -> Result<Latest, Error> {
    let (mut id, mut latest, mut unknown) = (first, Latest { id: first, standing: Standing::Unknown }, 0);
    while unknown < UNKNOWN_REDRIVES_MAX {
        let [letter_id, redriven_id] = [0, 1].map(|at| id.later_ids().nth(at).expect("it yields six IDs"));
        if let Some(letter) = show(&letter_id)?.filter(|letter| !status::has_ended(letter)) {
            return Ok(Latest { id, standing: Standing::DeadLetter { since: letter.number("ctime") } });
        }
        id = redriven_id;
        let Some(shown) = show(&id)?.filter(is_redriven) else {
            unknown += 1;
            continue;
        };
        let reason = shown.text("ended");
        let is_dead = reason.as_deref() == Some("dead");
        (latest, unknown) =
            (Latest { id, standing: reason.map_or(Standing::Unfinished, Standing::Ended) }, 0);
        if !is_dead {
            break;
        }
    }
    Ok(latest)
}

/// Like [`follow`], for a call with a deadline, which waits at most once for each node.
pub(super) fn of_handle(client: &mut Client, id: &JobId, silent: &mut SilentNodes) -> Result<Latest, Error> {
    let mut is_over = false;
    follow(*id, |id| {
        if is_over {
            return Ok(None);
        }
        let shown = find_if_permitted(client, id, silent)?;
        // A redrive ends a dead letter as `moved`, so nothing follows one that was acknowledged or removed.
        let reason = shown.as_ref().and_then(|shown| shown.text("ended"));
        is_over = reason.is_some_and(|reason| reason != "dead" && reason != "moved");
        Ok(shown)
    })
}

pub(super) fn is_redriven(shown: &Fields) -> bool {
    shown.get("redriven").is_some()
}

/// Finds a job on any node. One that this user may not read counts as unknown.
pub(super) fn find_if_permitted(
    client: &mut Client,
    id: &JobId,
    silent: &mut SilentNodes,
) -> Result<Option<Fields>, Error> {
    match status::find_skipping(client, id, |shown| !status::is_placeholder(shown), silent) {
        Err(Error::Refused { code, .. }) if code == "NOPERM" || code == "ERR" => Ok(None),
        found => Ok(found?.shown),
    }
}
