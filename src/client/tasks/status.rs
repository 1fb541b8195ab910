//! [`Status`], and how it is read from the reply to SHOW.

use std::fmt;
use std::time::{Duration, SystemTime};

use super::BatchProgress;
use crate::client::{Fields, Reply};
use crate::types::extras::NO_RESULT;

/// Where a job stands. It is displayed in lower case, as Python and Node.js name it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum State {
    /// It waits for [`Handle::commit`](super::Handle::commit).
    Prepared,
    /// It waits for its delay or its batch, or was snoozed.
    Delayed,
    /// It waits for a worker.
    Waiting,
    /// A worker has it.
    Running,
    /// It waits for the backoff after a failure.
    Retrying,
    /// A worker has finished it.
    Succeeded,
    /// It is dead-lettered, or has ended in another way than those below.
    Failed,
    /// It was cancelled or replaced.
    Cancelled,
    /// Its TTL has ended.
    Expired,
    /// No node remembers it.
    Unknown,
}

impl State {
    /// Whether the job will not run again.
    pub fn has_ended(self) -> bool {
        matches!(self, State::Succeeded | State::Failed | State::Cancelled | State::Expired | State::Unknown)
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{self:?}").to_lowercase())
    }
}

/// What [`Handle::status`](super::Handle::status) reports.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// Where the job stands.
    pub state: State,
    /// How many attempts have begun. 0 once the job has ended, unless it is dead-lettered.
    pub attempt: u64,
    /// The running attempt's latest [`Job::progress`](super::Job::progress).
    pub progress: Option<String>,
    /// The error of the last attempt. For a job that has succeeded, why its result could not be stored.
    pub error: Option<String>,
    /// The progress of a callback's members. The final counts stay with its outcome or its dead letter.
    pub batch: Option<BatchProgress>,
    /// Why the job waits, if it does.
    pub why: Option<Why>,
}

/// What holds a job back, according to the server. It is displayed as its `text`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Why {
    /// A word, such as `pause`, `limit` or `no-worker`. `docs/operations/troubleshooting.md` lists them.
    pub reason: String,
    /// The name of what holds the job back, such as a queue, a limit or another job.
    pub on: Option<String>,
    /// When that ends, if it is known.
    pub until: Option<SystemTime>,
    /// The same in a sentence for people.
    pub text: String,
}

impl Why {
    fn of(shown: &Fields) -> Option<Why> {
        let time = |millis: i64| SystemTime::UNIX_EPOCH + Duration::from_millis(millis.unsigned_abs());
        Some(Why {
            reason: shown.text("wait-reason")?,
            on: shown.text("wait-on"),
            until: shown.number("wait-until").map(time),
            text: shown.text("wait-text").unwrap_or_default(),
        })
    }
}

impl fmt::Display for Why {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.text)
    }
}

impl Status {
    pub(super) fn of_state(state: State) -> Status {
        Status { state, attempt: 0, progress: None, error: None, batch: None, why: None }
    }
}

/// Returns the status of a job that has ended, and has no dead letter.
pub(super) fn of_ended(shown: &Fields) -> Status {
    match shown.text("ended").as_deref() {
        Some("acknowledged" | "distributed") => {
            let error =
                shown.text("result").and_then(|result| Some(result.strip_prefix(NO_RESULT)?.to_owned()));
            Status { error, ..Status::of_state(State::Succeeded) }
        }
        Some("cancelled" | "replaced") => Status::of_state(State::Cancelled),
        Some("expired") => Status::of_state(State::Expired),
        _ => Status::of_state(State::Failed),
    }
}

/// Returns the status of a job from its dead letter.
pub(super) fn of_letter(letter: &Fields) -> Status {
    let origin = letter.get("dead-letter").and_then(Fields::from_reply);
    let attempt = origin.and_then(|origin| origin.text("deliveries")?.parse().ok()).unwrap_or(0);
    Status { attempt, error: last_error(letter), ..Status::of_state(State::Failed) }
}

pub(super) fn of_unfinished(shown: &Fields, state: State, attempt: u64) -> Status {
    Status {
        state,
        attempt,
        progress: shown.text("progress"),
        error: shown.text("last-error"),
        batch: BatchProgress::of(shown),
        why: Why::of(shown),
    }
}

/// Returns why the last attempt has failed, also if its worker could not say so.
pub(super) fn last_error(shown: &Fields) -> Option<String> {
    let last = shown.get("history").and_then(Reply::elements).and_then(<[Reply]>::last);
    match last.and_then(|failure| Fields::from_reply(failure)?.text("cause")).as_deref() {
        Some("timeout") => Some("ProcessDied: the lease of the last attempt expired".to_owned()),
        _ => shown.text("last-error"),
    }
}

fn is_in(shown: &Fields, state: &str) -> bool {
    shown.get("state").and_then(Reply::bytes) == Some(state.as_bytes())
}

pub(super) fn has_ended(shown: &Fields) -> bool {
    is_in(shown, "done") || is_in(shown, "acked")
}
