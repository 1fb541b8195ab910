//! Asks the cluster what has become of a job.

use super::error::is_ruled_out;
use super::{BatchProgress, State, Status, status};
use crate::client::global::{Answer, Follow, is_unanswered};
use crate::client::jobs::stored_result;
use crate::client::partitions::covers;
use crate::client::{Client, End, Error, Fields, JobId};

/// What the nodes know about one job.
pub(super) struct Found {
    pub(super) shown: Option<Fields>,
    pub(super) has_all_answers: bool,
}

impl Found {
    pub(super) fn is_open(&self) -> bool {
        self.shown.as_ref().is_some_and(|shown| !status::has_ended(shown))
    }

    pub(super) fn end(&self) -> End {
        let Some(shown) = &self.shown else {
            return if self.has_all_answers { End::Unknown } else { End::Open };
        };
        let result = shown.get("result").and_then(stored_result);
        shown.text("ended").map_or(End::Open, |reason| End::Done { reason, result })
    }
}

/// The latest job that redrives have made of a job, or that job itself.
pub(super) struct Latest {
    pub(super) id: JobId,
    pub(super) standing: Standing,
}

pub(super) enum Standing {
    /// No node knows the job, a dead letter or a redrive.
    Unknown,
    Unfinished,
    /// This dead letter waits for a redrive.
    DeadLetter(Fields),
    /// It has ended for this reason, and has no dead letter.
    Ended(String),
}

impl Standing {
    pub(super) fn of_job(shown: &Fields) -> Standing {
        match letter_of(shown) {
            Some(letter) => Standing::DeadLetter(letter),
            None if shown.get("replaced-by").is_some() => Standing::Ended("replaced".to_owned()),
            None => shown.text("ended").map_or(Standing::Unfinished, Standing::Ended),
        }
    }
}

/// Finds a job, and follows no redrive.
pub(super) fn find(client: &mut Client, id: &JobId) -> Result<Found, Error> {
    match client.show_global(id, Follow::Nothing) {
        Ok(Answer::Job(shown)) => Ok(Found { shown: Some(shown), has_all_answers: true }),
        Ok(Answer::Unknown) => Ok(Found { shown: None, has_all_answers: true }),
        Err(error) if is_unanswered(&error) => Ok(Found { shown: None, has_all_answers: false }),
        Err(error) => Err(error),
    }
}

/// Returns the status of the latest job that redrives have made of a job, which must belong to `task`.
pub(super) fn status(client: &mut Client, id: &JobId, task: Option<&str>) -> Result<Status, Error> {
    let answer = client.show_global(id, Follow::Redrives);
    let shown =
        match answer.or_else(|error| if is_unanswered(&error) { Ok(Answer::Unknown) } else { Err(error) })? {
            Answer::Job(shown) => shown,
            Answer::Unknown => return Ok(Status::of_state(State::Unknown)),
        };
    task.map_or(Ok(()), |task| refuse_other_task(&shown, task))?;
    if status::has_ended(&shown) {
        let ended =
            letter_of(&shown).map_or_else(|| status::of_ended(&shown), |letter| status::of_letter(&letter));
        return Ok(Status { batch: BatchProgress::of(&shown), ..ended });
    }
    let state = match shown.text("status").as_deref() {
        Some("prepared") => State::Prepared,
        Some("delayed") => State::Delayed,
        Some("running") => State::Running,
        Some("retrying") => State::Retrying,
        _ => State::Waiting,
    };
    Ok(status::of_unfinished(&shown, state, shown.number("attempt").map_or(0, i64::unsigned_abs)))
}

/// Follows a job through its redrives. It counts as unknown if this user may not read it, or an RC1 member may hold it.
pub(super) fn latest(client: &mut Client, id: &JobId) -> Result<Latest, Error> {
    match client.show_global(id, Follow::Redrives) {
        Ok(Answer::Job(shown)) => {
            let latest = shown.text("id").and_then(|id| JobId::parse(id.as_bytes()).ok());
            Ok(Latest { id: latest.unwrap_or(*id), standing: Standing::of_job(&shown) })
        }
        Err(error) if !is_ruled_out(&error) => Err(error),
        Ok(Answer::Unknown) | Err(_) => Ok(Latest { id: *id, standing: Standing::Unknown }),
    }
}

/// Like [`refuse_other_task`], for a job that this user can look up.
pub(super) fn check_task(client: &mut Client, id: &JobId, task: &str) -> Result<(), Error> {
    match client.show_global(id, Follow::Redrives) {
        Ok(Answer::Job(shown)) => refuse_other_task(&shown, task),
        Err(error) if !is_ruled_out(&error) && !is_unanswered(&error) => Err(error),
        Ok(Answer::Unknown) | Err(_) => Ok(()),
    }
}

/// Fails if the reply to SHOW names a queue that is neither that of `task`, nor one of its partitions.
fn refuse_other_task(shown: &Fields, task: &str) -> Result<(), Error> {
    let origin = letter_of(shown).as_ref().unwrap_or(shown).get("dead-letter").and_then(Fields::from_reply);
    match origin.map_or_else(|| shown.text("queue"), |origin| origin.text("from")) {
        Some(queue) if !covers(task.as_bytes(), queue.as_bytes()) => {
            Err(Error::Invalid("the job belongs to another task; use the handle of that task"))
        }
        _ => Ok(()),
    }
}

fn letter_of(shown: &Fields) -> Option<Fields> {
    Fields::from_reply(shown.get("letter")?)
}
