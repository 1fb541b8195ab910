//! Follows a job through its redrives.
//!
//! The IDs of a dead letter and of its redriven job derive from the job's ID, so they can be looked up.

use std::time::{Duration, Instant};

use super::status::{self, Found};
use crate::client::{Client, Error, Fields, JobId};

/// The search stops after this many redrives in a row of which no node knows.
const UNKNOWN_REDRIVES_MAX: usize = 3;
/// While a node is silent, the search of a handle ends when it has found nothing for so long.
const SEARCH_IN_VAIN: Duration = Duration::from_millis(1500);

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

/// Like [`follow`], for a call with a deadline. Each lookup takes a second while a node is frozen.
pub(super) fn of_handle(client: &mut Client, id: &JobId) -> Result<Latest, Error> {
    let (mut found_at, mut is_over) = (Instant::now(), false);
    follow(*id, |id| {
        if is_over {
            return Ok(None);
        }
        let Found { shown, has_all_answers } = find_if_permitted(client, id)?;
        if shown.is_some() {
            found_at = Instant::now();
        }
        // A redrive ends a dead letter as `moved`, so nothing follows one that was acknowledged or removed.
        let reason = shown.as_ref().and_then(|shown| shown.text("ended"));
        let is_last = reason.is_some_and(|reason| reason != "dead" && reason != "moved");
        is_over = is_last || !has_all_answers && found_at.elapsed() > SEARCH_IN_VAIN;
        Ok(shown)
    })
}

pub(super) fn is_redriven(shown: &Fields) -> bool {
    shown.get("redriven").is_some()
}

/// Finds a job on any node. One that this user may not read counts as unknown.
pub(super) fn find_if_permitted(client: &mut Client, id: &JobId) -> Result<Found, Error> {
    match status::find(client, id, |shown| !status::is_placeholder(shown)) {
        Err(Error::Refused { code, .. }) if code == "NOPERM" || code == "ERR" => {
            Ok(Found { shown: None, has_all_answers: true })
        }
        found => found,
    }
}
