//! Sends the ADDJOBs of tasks, and sends them again where that cannot add a second job.
//!
//! A job gets a generated key, by which a resend finds it. The server looks such a key up only if the command has
//! WITHSTATE, so the first sending costs no lookup.

use std::time::{Duration, Instant};

use super::error::duplicate;
use super::pipeline::{self, was_admitted};
use super::producer::Caller;
use crate::client::jobs::added_job;
use crate::client::options::{duration, millis};
use crate::client::peers::Peer;
use crate::client::{AddOptions, Client, Error, JobId, MAX_ATTEMPTS, Resend, words};

pub(super) const RESEND_PREFIX: &str = "disque-resend:";
/// The time for which a generated key outlasts a job that ends early.
const WINDOW: Duration = Duration::from_secs(60);
/// No resend begins later than this before the end of the window, since the key may be free again.
const WINDOW_MARGIN: Duration = Duration::from_secs(5);
/// The least time for replication that a resend gets.
const RESEND_TIMEOUT_MIN: Duration = Duration::from_millis(750);

/// A job on its way to the cluster.
pub(super) struct Adding<'a> {
    caller: &'a Caller,
    queue: &'a str,
    body: &'a str,
    options: AddOptions,
    start: Instant,
    /// `None` if the job gets no generated key.
    window: Option<Duration>,
    key: Option<Key>,
    outcome: Result<JobId, Error>,
}

/// A generated key.
struct Key {
    text: String,
    window: Duration,
}

/// Adds jobs in one pipeline, and returns the outcome of each. The client is connected.
pub(super) fn add_all(client: &mut Client, mut jobs: Vec<Adding<'_>>) -> Vec<Result<JobId, Error>> {
    let node = client.node();
    send_with_resends(client, jobs.iter_mut().collect());
    // A node that has just lost its peers accepts a job, and waits for them in vain. The client has left it.
    let is_stranded =
        |job: &&mut Adding| job.outcome.as_ref().is_err_and(was_admitted) && !job.options.has_key;
    let stranded: Vec<_> = jobs.iter_mut().filter(is_stranded).collect();
    if stranded.last().is_some_and(|job| connect(client, job.caller).is_ok()) && client.node() != node {
        send_with_resends(client, stranded);
    }
    jobs.into_iter().map(|job| job.outcome).collect()
}

/// If a reply was lost and the resends fail in any way, the outcome stays [`Error::Lost`]: the job may exist.
fn send_with_resends(client: &mut Client, mut jobs: Vec<&mut Adding<'_>>) {
    let start = Instant::now();
    jobs.iter_mut().for_each(|job| job.key = job.window.and_then(Key::generate));
    for attempt in 0..MAX_ATTEMPTS {
        let sending = if attempt == 0 { Sending::First } else { Sending::Resend };
        let Some(latest) = jobs.iter().rfind(|job| !job.caller.has_left()) else { return };
        let outcomes = match connect(client, latest.caller) {
            Ok(node) => {
                let is_late =
                    |key: &Key| sending == Sending::Resend && start.elapsed() > key.window - WINDOW_MARGIN;
                jobs.retain(|job| {
                    !job.key.as_ref().is_some_and(is_late)
                        && job.caller.announce_add(node.address.to_string()).is_ok()
                });
                send(client, &node, &jobs, sending)
            }
            Err(error) => jobs.iter().map(|_| Err(duplicate(&error))).collect(),
        };
        for (job, outcome) in std::mem::take(&mut jobs).into_iter().zip(outcomes) {
            let is_lost = matches!(outcome, Err(Error::Lost { .. }));
            if sending == Sending::First || outcome.is_ok() {
                job.outcome = outcome;
            }
            if is_lost && job.may_be_resent() {
                jobs.push(job);
            }
        }
    }
}

/// Sends the jobs to `node`, to which the client is connected.
fn send(
    client: &mut Client,
    node: &Peer,
    jobs: &[&mut Adding<'_>],
    sending: Sending,
) -> Vec<Result<JobId, Error>> {
    let commands: Vec<_> = jobs.iter().map(|job| job.command(sending)).collect();
    let resend = if jobs.iter().all(|job| job.may_be_resent()) { Resend::ByCaller } else { Resend::Unsafe };
    let replies = pipeline::run(client, &commands, resend);
    // NOREPL must mean that the job was not added, but a server may keep one that has a key.
    for (job, reply) in jobs.iter().zip(&replies) {
        if let Some(key) = job.key.as_ref().filter(|_| reply.as_ref().is_err_and(was_admitted)) {
            let cancel = words(&[b"CANCEL", b"KEY", job.queue.as_bytes(), key.text.as_bytes()]);
            if client.run_at(node, &cancel).is_err_and(|error| error.code().is_none()) {
                break;
            }
        }
    }
    replies.into_iter().zip(commands).map(|(reply, command)| added_job(&command, &reply?)).collect()
}

/// Returns the window of a generated key, or `None` if the key would not find the job that a lost command has added.
///
/// A prepared job takes its key only at the commit, and the only replica of a job that runs at most once may be on the
/// lost node.
fn resend_window(stated: &AddOptions) -> Option<Duration> {
    let is_at_most_once = stated.duration("RETRY") == Some(Duration::ZERO);
    if is_at_most_once || ["DEDUP", "WINDOW", "PREPARED"].iter().any(|name| stated.value(name).is_some()) {
        return None;
    }
    // An outcome lasts as long as its window, which must therefore not be longer than `keep`.
    let keep = stated.duration("KEEP").filter(|keep| !keep.is_zero());
    Some(keep.map_or(WINDOW, |keep| keep.min(WINDOW))).filter(|window| *window > WINDOW_MARGIN)
}

impl Key {
    /// Returns `None` if the system has no randomness. The job is then sent only once.
    fn generate(window: Duration) -> Option<Key> {
        const BASE64URL: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
        let mut random = [0; 16];
        getrandom::fill(&mut random).ok()?;
        let characters = random.iter().map(|byte| char::from(BASE64URL[usize::from(byte % 64)]));
        Some(Key { text: RESEND_PREFIX.chars().chain(characters).collect(), window })
    }
}

impl<'a> Adding<'a> {
    pub(super) fn new(caller: &'a Caller, queue: &'a str, body: &'a str, stated: AddOptions) -> Adding<'a> {
        let options = stated.for_task();
        let window = resend_window(&options);
        // This outcome remains only if the caller leaves before the job is sent.
        let outcome = Err(Error::Unreachable { tried: Vec::new() });
        Adding { caller, queue, body, options, start: Instant::now(), window, key: None, outcome }
    }

    /// Without a window, the job may have ended and freed a key of its own before a resend arrives.
    fn may_be_resent(&self) -> bool {
        let has_window = self.options.duration("WINDOW").is_some_and(|window| !window.is_zero());
        self.key.is_some() || (self.options.has_key && has_window) || self.options.replaces()
    }

    fn command(&self, sending: Sending) -> Vec<Vec<u8>> {
        let timeout = millis(self.replication_timeout()).to_string();
        let mut command =
            words(&[b"ADDJOB", self.queue.as_bytes(), self.body.as_bytes(), timeout.as_bytes()]);
        if let Some(Key { text, window }) = &self.key {
            command.extend(words(&[b"DEDUP", text.as_bytes(), b"WINDOW", duration(*window).as_bytes()]));
            command.extend((sending == Sending::Resend).then(|| b"WITHSTATE".to_vec()));
        }
        command.extend(self.options.words.iter().cloned());
        command
    }

    /// Returns what is left of the call's timeout, unless the options give less.
    fn replication_timeout(&self) -> Duration {
        let timeout = self.caller.timeout;
        let left = timeout.saturating_sub(self.start.elapsed()).max(timeout.min(RESEND_TIMEOUT_MIN));
        [left, self.options.timeout].into_iter().filter(|limit| !limit.is_zero()).min().unwrap_or_default()
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Sending {
    First,
    Resend,
}

/// Connects the client, and returns its node.
fn connect(client: &mut Client, caller: &Caller) -> Result<Peer, Error> {
    if client.current.is_none() {
        caller.connect(client)?;
    }
    Ok(client.current.as_ref().expect("it is connected").peer())
}
