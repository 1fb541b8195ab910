//! Finds a job on any node, and turns the reply to SHOW into a [`Status`].

use std::fmt;
use std::time::Duration;

use crate::client::jobs::stored_result;
use crate::client::{Client, End, Error, Fields, JobId, Reply, Resend, words};
use crate::types::extras::NO_RESULT;

/// The server keeps the first and the last four failed attempts of a job.
const HISTORY_MAX: usize = 5;
/// How long each other node gets to answer, once the usual one has.
const OTHER_NODE_TIMEOUT: Duration = Duration::from_secs(1);
/// A dead letter is added just after its job has ended, so a look for it may have to be repeated after these pauses.
const DEAD_LETTER_PAUSES: [Duration; 2] = [Duration::from_millis(20), Duration::from_millis(200)];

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
}

impl Status {
    pub(super) fn of_state(state: State) -> Status {
        Status { state, attempt: 0, progress: None, error: None }
    }
}

/// The outcome of a search for a job.
pub(super) struct Found {
    pub(super) shown: Option<Fields>,
    pub(super) has_all_answers: bool,
}

impl Found {
    pub(super) fn is_open(&self) -> bool {
        self.shown.as_ref().is_some_and(|shown| !has_ended(shown))
    }

    pub(super) fn end(&self) -> End {
        let Some(shown) = &self.shown else {
            return if self.has_all_answers { End::Unknown } else { End::Open };
        };
        let result = shown.get("result").and_then(stored_result);
        shown.text("ended").map_or(End::Open, |reason| End::Done { reason, result })
    }
}

/// The IDs of the nodes that have not answered a lookup. Later lookups of the same call skip them, since each would wait a
/// second for a frozen node.
#[derive(Default)]
pub(super) struct SilentNodes(Vec<Option<String>>);

/// Asks the usual node for a job, and then the others, until an answer is conclusive.
pub(super) fn find(
    client: &mut Client,
    id: &JobId,
    is_conclusive: fn(&Fields) -> bool,
) -> Result<Found, Error> {
    find_skipping(client, id, is_conclusive, &mut SilentNodes::default())
}

/// Like [`find`], but skips the `silent` nodes, and adds those that do not answer.
pub(super) fn find_skipping(
    client: &mut Client,
    id: &JobId,
    is_conclusive: fn(&Fields) -> bool,
    silent: &mut SilentNodes,
) -> Result<Found, Error> {
    let command = words(&[b"SHOW", &id.text(), b"WORKER", b"HISTORY"]);
    let mut shown = Fields::from_reply(&client.run(&command, Resend::Safe, Duration::ZERO)?);
    let mut is_refused = false;
    let own = client.current.as_ref().expect("it has just answered").peer();
    let timeouts = (client.config.connect_timeout, client.config.reply_timeout);
    (client.config.connect_timeout, client.config.reply_timeout) = (OTHER_NODE_TIMEOUT, OTHER_NODE_TIMEOUT);
    for node in client.config.topology.nodes_from(&own).iter().filter(|node| node.id != own.id) {
        // The nodes that have failed come last, and are only worth their timeout if no other one knows the job.
        let has_failed = client.config.topology.has_failed(&node.address);
        if shown.as_ref().is_some_and(|shown| has_failed || is_conclusive(shown)) {
            break;
        }
        if !silent.0.contains(&node.id) {
            match client.run_at(node, &command) {
                Ok(reply) => shown = Fields::from_reply(&reply).or(shown),
                // The node may still show another job, as to a user who cannot read dead letters.
                Err(Error::Refused { .. }) => is_refused = true,
                Err(_) => silent.0.push(node.id.clone()),
            }
        }
    }
    (client.config.connect_timeout, client.config.reply_timeout) = timeouts;
    Ok(Found { shown, has_all_answers: !is_refused && silent.0.is_empty() })
}

/// Finds the node that knows best where a job stands.
pub(super) fn show(client: &mut Client, id: &JobId) -> Result<Option<Fields>, Error> {
    // Only one node knows that a job is queued or running. To the others it is `active`.
    let is_conclusive = |shown: &Fields| has_ended(shown) || is_in(shown, "queued") || is_running(shown);
    Ok(find(client, id, is_conclusive)?.shown)
}

/// Returns the status of a job, for which [`show`] has returned `shown`.
pub(super) fn status(client: &mut Client, id: &JobId, shown: Option<Fields>) -> Status {
    if let Some(shown) = shown.as_ref().filter(|shown| !has_ended(shown)) {
        return open_status(shown);
    }
    let error =
        shown.as_ref().and_then(|shown| Some(shown.text("result")?.strip_prefix(NO_RESULT)?.to_owned()));
    match shown.and_then(|shown| shown.text("ended")).as_deref() {
        Some("acknowledged" | "distributed") => Status { error, ..Status::of_state(State::Succeeded) },
        Some("cancelled" | "replaced") => Status::of_state(State::Cancelled),
        Some("expired") => Status::of_state(State::Expired),
        Some("dead") => await_dead_letter(client, id).unwrap_or(Status::of_state(State::Failed)),
        Some(_) => Status::of_state(State::Failed),
        None => dead_letter(client, id).unwrap_or(Status::of_state(State::Unknown)),
    }
}

/// Returns the status of a job that has just been dead-lettered.
pub(super) fn await_dead_letter(client: &mut Client, id: &JobId) -> Option<Status> {
    dead_letter(client, id).or_else(|| {
        DEAD_LETTER_PAUSES.into_iter().find_map(|pause| {
            std::thread::sleep(pause);
            dead_letter(client, id)
        })
    })
}

/// Returns the status of a job from its dead letter, if there is one that this user may read.
pub(super) fn dead_letter(client: &mut Client, id: &JobId) -> Option<Status> {
    let letter = find(client, &id.later_ids().next()?, |_| true).ok()?.shown?;
    let origin = letter.get("dead-letter").and_then(Fields::from_reply);
    let attempt = origin.and_then(|origin| origin.text("deliveries")?.parse().ok()).unwrap_or(0);
    Some(Status { attempt, error: last_error(&letter), ..Status::of_state(State::Failed) })
}

/// Returns why the last attempt has failed, also if its worker could not say so.
pub(super) fn last_error(shown: &Fields) -> Option<String> {
    match expired_leases(shown) {
        0 => shown.text("last-error"),
        _ => Some("ProcessDied: the lease of the last attempt expired".to_owned()),
    }
}

/// Returns how many of the latest failures in a row were expired leases.
pub(super) fn expired_leases(shown: &Fields) -> usize {
    let causes = history(shown).iter().rev().map_while(|failure| Fields::from_reply(failure)?.text("cause"));
    causes.take_while(|cause| cause == "timeout").count()
}

fn open_status(shown: &Fields) -> Status {
    let is_positive = |name| shown.number(name) > Some(0);
    let failures = history(shown).len();
    let state = if is_running(shown) {
        State::Running
    } else if shown.get("prepared").is_some() {
        State::Prepared
    } else if shown.get("after").is_some() {
        State::Delayed
    } else if is_in(shown, "active") && (is_positive("nacks") || failures > 0) {
        State::Retrying
    } else if is_in(shown, "active") && (is_positive("delay") || is_positive("additional-deliveries")) {
        State::Delayed
    } else {
        State::Waiting
    };
    // The numbers in a history include snoozes, so they are used only once it may have dropped entries.
    let numbered =
        last_failure(shown).filter(|_| failures >= HISTORY_MAX).and_then(|last| last.number("attempt"));
    let attempt = numbered.map_or(failures as u64, i64::unsigned_abs) + u64::from(is_running(shown));
    Status { state, attempt, progress: shown.text("progress"), error: shown.text("last-error") }
}

fn history(shown: &Fields) -> &[Reply] {
    shown.get("history").and_then(Reply::elements).unwrap_or_default()
}

fn last_failure(shown: &Fields) -> Option<Fields> {
    Fields::from_reply(history(shown).last()?)
}

pub(super) fn is_in(shown: &Fields, state: &str) -> bool {
    shown.get("state").and_then(Reply::bytes) == Some(state.as_bytes())
}

pub(super) fn has_ended(shown: &Fields) -> bool {
    is_in(shown, "done") || is_in(shown, "acked")
}

/// Whether the node only passes on an ACKJOB or a CANCEL of a job that it does not know.
pub(super) fn is_placeholder(shown: &Fields) -> bool {
    is_in(shown, "acked") && shown.text("queue").is_none()
}

fn is_running(shown: &Fields) -> bool {
    shown.number("in-flight") == Some(1)
}
