//! Only for servers up to 0.11.0, which lack SHOW … GLOBAL: asks the nodes in turn, and computes the IDs of dead letters
//! and redriven jobs.
//!
//! `lookup.rs` is the only caller. Each public function stands in for the one with the same name there.

use std::time::Duration;

use super::error::is_ruled_out;
use super::lookup::{Found, Latest, Standing, is_redriven};
use super::status::{self, has_ended, history, is_in};
use super::{State, Status};
use crate::client::{Client, Error, Fields, JobId, Resend, words};

/// The server keeps the first and the last four failed attempts of a job.
const HISTORY_MAX: usize = 5;
/// The search stops after this many redrives in a row of which no node knows.
const UNKNOWN_REDRIVES_MAX: usize = 3;
/// How long each other node gets to answer, once the usual one has.
const OTHER_NODE_TIMEOUT: Duration = Duration::from_secs(1);
/// A dead letter is added just after its job has ended, so a look for it may have to be repeated after these pauses.
const DEAD_LETTER_PAUSES: [Duration; 2] = [Duration::from_millis(20), Duration::from_millis(200)];

pub(super) fn find(client: &mut Client, id: &JobId) -> Result<Found, Error> {
    find_skipping(client, id, |_| true, &mut SilentNodes::default())
}

pub(super) fn status(client: &mut Client, id: &JobId) -> Result<Status, Error> {
    let silent = &mut SilentNodes::default();
    // Only one node knows that a job is queued or running. To the others it is `active`.
    let knows_state = |shown: &Fields| has_ended(shown) || is_in(shown, "queued") || is_running(shown);
    let shown = find_skipping(client, id, knows_state, silent)?.shown;
    match shown {
        Some(shown) if !has_ended(&shown) => return Ok(open_status(&shown)),
        Some(shown) if shown.text("ended").is_some_and(|reason| reason != "dead") => {
            return Ok(status::of_ended(&shown));
        }
        _ => {}
    }
    let is_dead = shown.is_some_and(|shown| shown.get("ended").is_some());
    let latest = after_end(client, *id, is_dead, silent)?;
    match latest.standing {
        Standing::DeadLetter(letter) => Ok(status::of_letter(&letter)),
        _ if latest.id != *id => status(client, &latest.id),
        _ => Ok(Status::of_state(if is_dead { State::Failed } else { State::Unknown })),
    }
}

pub(super) fn latest(client: &mut Client, id: &JobId) -> Result<Latest, Error> {
    let silent = &mut SilentNodes::default();
    // `acked` does not say how a job has ended.
    let shown = find_if_permitted(client, id, silent)?.filter(|shown| !is_in(shown, "acked"));
    match shown.map(|shown| Standing::of_job(&shown)) {
        Some(Standing::Ended(reason)) if reason == "dead" => after_end(client, *id, true, silent),
        Some(standing) => Ok(Latest { id: *id, standing }),
        None => after_end(client, *id, false, silent),
    }
}

/// Follows a job that is dead or unknown through its redrives.
fn after_end(
    client: &mut Client,
    mut id: JobId,
    is_dead: bool,
    silent: &mut SilentNodes,
) -> Result<Latest, Error> {
    let standing = if is_dead { Standing::Ended("dead".to_owned()) } else { Standing::Unknown };
    let (mut latest, mut unknown) = (Latest { id, standing }, 0);
    let mut expects_letter = is_dead;
    while unknown < UNKNOWN_REDRIVES_MAX {
        let [letter_id, redriven_id] = [0, 1].map(|at| id.later_ids().nth(at).expect("it yields six IDs"));
        match find_if_permitted(client, &letter_id, silent)? {
            Some(letter) if !has_ended(&letter) => {
                return Ok(Latest { id, standing: Standing::DeadLetter(letter) });
            }
            // A redrive ends a dead letter as `moved`, so nothing follows one that was acknowledged or removed.
            Some(letter) if letter.text("ended").is_some_and(|reason| reason != "moved") => {
                return Ok(latest);
            }
            Some(_) => expects_letter = false,
            None => {}
        }
        id = redriven_id;
        let Some(shown) = find_if_permitted(client, &id, silent)?.filter(is_redriven) else {
            unknown += 1;
            continue;
        };
        (latest, unknown, expects_letter) = (Latest { id, standing: Standing::of_job(&shown) }, 0, true);
        if shown.text("ended").as_deref() != Some("dead") {
            return Ok(latest);
        }
    }
    if expects_letter && let Some(letter) = await_dead_letter(client, &latest.id, silent)? {
        latest.standing = Standing::DeadLetter(letter);
    }
    Ok(latest)
}

fn await_dead_letter(
    client: &mut Client,
    id: &JobId,
    silent: &mut SilentNodes,
) -> Result<Option<Fields>, Error> {
    let letter_id = id.later_ids().next().expect("it yields six IDs");
    for pause in DEAD_LETTER_PAUSES {
        std::thread::sleep(pause);
        if let Some(letter) = find_if_permitted(client, &letter_id, silent)? {
            return Ok(Some(letter).filter(|letter| !has_ended(letter)));
        }
    }
    Ok(None)
}

/// Finds a job on any node. One that this user may not read counts as unknown.
fn find_if_permitted(
    client: &mut Client,
    id: &JobId,
    silent: &mut SilentNodes,
) -> Result<Option<Fields>, Error> {
    match find_skipping(client, id, |shown| !is_placeholder(shown), silent) {
        Err(error) if is_ruled_out(&error) => Ok(None),
        found => Ok(found?.shown),
    }
}

/// The IDs of the nodes that have not answered a lookup. Later lookups of the same call skip them, since each would wait a
/// second for a frozen node.
#[derive(Default)]
struct SilentNodes(Vec<Option<String>>);

/// Asks the usual node for a job, and then the others, until an answer is conclusive. Skips the `silent` nodes, and adds
/// those that do not answer.
fn find_skipping(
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
    let numbered = history(shown)
        .last()
        .filter(|_| failures >= HISTORY_MAX)
        .and_then(Fields::from_reply)
        .and_then(|last| last.number("attempt"));
    let attempt = numbered.map_or(failures as u64, i64::unsigned_abs) + u64::from(is_running(shown));
    status::of_unfinished(shown, state, attempt)
}

/// Whether the node only passes on an ACKJOB or a CANCEL of a job that it does not know.
fn is_placeholder(shown: &Fields) -> bool {
    is_in(shown, "acked") && shown.text("queue").is_none()
}

fn is_running(shown: &Fields) -> bool {
    shown.number("in-flight") == Some(1)
}
