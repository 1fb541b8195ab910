//! The option [`AddOptions::rerun`]: adds a job with a key so that a run follows, even if the key's job is running.
//!
//! The job is offered under one key after another, until the server says that it is new. All these jobs are in one
//! group, so they run one at a time. A reply of `known` never suffices, because a node that is cut off answers from old
//! replicas.

use std::time::Duration;

use super::jobs::{job_id, unexpected};
use super::options::millis;
use super::{AddOptions, Client, Error, Fields, JobId, Resend, words};

/// A call tries so many keys. It needs more than three only if many jobs of its group may run at once.
const KEYS_MAX: usize = 100;
/// The server's limit of 1 KiB, less the longest prefix.
const KEY_BYTES_MAX: usize = 1024 - "disque-rerun:99:".len();

/// Returns the key of a job with `rerun`, unless its other options rule that out.
pub(super) fn check(options: &AddOptions) -> Result<&[u8], Error> {
    let key = options.value("DEDUP").ok_or(Error::Invalid("rerun needs a key"))?;
    if key.len() > KEY_BYTES_MAX {
        return Err(Error::Invalid("with rerun, a key may have at most 1008 bytes"));
    }
    let conflict = options.entries().find_map(|entry| match (&entry[0][..], &entry[1..]) {
        (b"WINDOW", _) => Some("rerun cannot be combined with a window"),
        (b"PREPARED", _) => Some("rerun cannot be combined with a prepared job"),
        (b"AFTER", [_, _, ..]) => Some("rerun cannot be combined with after"),
        (b"BARRIER", _) => Some("rerun cannot be combined with a barrier"),
        (b"ASYNC", _) => Some("rerun cannot be combined with asynchronous"),
        _ => None,
    });
    let no_lease =
        (options.value("RETRY") == Some(b"0")).then_some("rerun cannot be combined with a lease of 0");
    conflict.or(no_lease).map_or(Ok(key), |why| Err(Error::Invalid(why)))
}

/// Fails if `rerun` is set. It takes several commands, so it is impossible wherever a job is added as part of one.
pub(super) fn refuse(options: &AddOptions) -> Result<(), Error> {
    if options.is_rerun {
        return Err(Error::Invalid(
            "rerun is for a single job, and not for batches, successors or schedules",
        ));
    }
    Ok(())
}

/// Returns the ID of the new job. `before_command` returns the replication timeout of each command.
pub(super) fn add(
    client: &mut Client,
    queue: &[u8],
    body: &[u8],
    options: &AddOptions,
    mut before_command: impl FnMut(&Client) -> Result<Duration, Error>,
) -> Result<JobId, Error> {
    let key = check(options)?;
    let group = options.value("GROUP").unwrap_or(key);
    let is_shared = |entry: &&[Vec<u8>]| !matches!(&entry[0][..], b"DEDUP" | b"REPLACE" | b"GROUP");
    let replaces = options.entries().any(|entry| entry[0] == b"REPLACE");
    // A job that was added during a run waits under the second key, also once the first is free again.
    let first_two = if replaces && is_taken(client, queue, &numbered(key, 1))? { [1, 0] } else { [0, 1] };
    for number in first_two.into_iter().chain(2..KEYS_MAX) {
        let timeout = before_command(client)?;
        let mut command = words(&[b"ADDJOB", queue, body, millis(timeout).to_string().as_bytes()]);
        command.extend(words(&[b"GROUP", group, b"DEDUP", &numbered(key, number), b"WITHSTATE"]));
        // The first job keeps its place in a backlog.
        if number > 0 || replaces {
            command.push(b"REPLACE".to_vec());
        }
        command.extend(options.entries().filter(is_shared).flatten().cloned());
        // A resend that finds its own job goes on to the next key.
        let reply = client.run(&command, Resend::Safe, options.timeout)?;
        let Some([id, state]) = reply.elements() else { return Err(unexpected(&command, &reply)) };
        if state.bytes() == Some(b"new") {
            return job_id(id).ok_or_else(|| unexpected(&command, &reply));
        }
    }
    let reply = format!("known, because {KEYS_MAX} jobs with this key are unfinished; the job was not added");
    Err(Error::Unexpected { command: "ADDJOB".to_owned(), reply })
}

fn numbered(key: &[u8], number: usize) -> Vec<u8> {
    let prefix = if number == 0 { String::new() } else { format!("disque-rerun:{number}:") };
    [prefix.as_bytes(), key].concat()
}

/// Returns whether an unfinished job has this key, as far as the server says. A wrong answer costs one more run.
fn is_taken(client: &mut Client, queue: &[u8], key: &[u8]) -> Result<bool, Error> {
    match client.run(&words(&[b"SHOW", b"KEY", queue, key]), Resend::Safe, Duration::ZERO) {
        Ok(reply) => {
            let state = Fields::from_reply(&reply).and_then(|shown| shown.text("state"));
            Ok(state.is_some_and(|state| state != "done" && state != "acked"))
        }
        Err(Error::Refused { .. } | Error::Lost { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}
