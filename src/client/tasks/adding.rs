//! Sends a task's ADDJOB, and sends it again where that cannot add a second job.
//!
//! The job gets a generated key, by which a resend finds it. The server looks such a key up only if the command has
//! WITHSTATE, so the first sending costs no lookup.

use std::time::{Duration, Instant};

use super::options::Policy;
use super::producer::Caller;
use crate::client::jobs::{job_id, unexpected};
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
struct Adding<'a> {
    caller: &'a Caller,
    queue: &'a str,
    body: &'a str,
    options: AddOptions,
    start: Instant,
}

/// A generated key.
struct Key {
    text: String,
    window: Duration,
}

pub(super) fn add(
    client: &mut Client,
    caller: &Caller,
    (queue, body): (&str, &str),
    (stated, policy): (AddOptions, &Policy),
) -> Result<JobId, Error> {
    let window = resend_window(&stated, policy);
    let adding = Adding { caller, queue, body, options: policy.with_defaults(stated), start: Instant::now() };
    let node = connect(client, caller)?;
    match adding.send_with_resends(client, window.and_then(Key::generate)) {
        // A node that has just lost its peers accepts the job, and waits for them in vain. The client has left it.
        Err(error) if was_admitted(&error) && !adding.options.has_key => match connect(client, caller) {
            Ok(other) if other.address != node.address => {
                adding.send_with_resends(client, window.and_then(Key::generate))
            }
            _ => Err(error),
        },
        outcome => outcome,
    }
}

/// Returns the window of a generated key, or `None` if the key would not find the job that a lost command has added.
///
/// A prepared job takes its key only at the commit, and the only replica of a job that runs at most once may be on the
/// lost node.
fn resend_window(stated: &AddOptions, policy: &Policy) -> Option<Duration> {
    let is_at_most_once = stated.duration("RETRY").or(policy.duration("retry")) == Some(Duration::ZERO);
    if is_at_most_once || ["DEDUP", "WINDOW", "PREPARED"].iter().any(|name| stated.value(name).is_some()) {
        return None;
    }
    // An outcome lasts as long as its window, which must therefore not be longer than `keep`.
    let keep = stated.duration("KEEP").or(policy.duration("keep")).filter(|keep| !keep.is_zero());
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

impl Adding<'_> {
    /// If a reply was lost and the resends fail in any way, returns [`Error::Lost`]: the job may exist.
    fn send_with_resends(&self, client: &mut Client, key: Option<Key>) -> Result<JobId, Error> {
        let start = Instant::now();
        let lost = match self.send(client, key.as_ref(), Sending::First) {
            Err(lost @ Error::Lost { .. }) if key.is_some() || self.options.has_key => lost,
            outcome => return outcome,
        };
        for _ in 1..MAX_ATTEMPTS {
            let has_node = connect(client, self.caller).is_ok();
            if !has_node || key.as_ref().is_some_and(|key| start.elapsed() > key.window - WINDOW_MARGIN) {
                break;
            }
            match self.send(client, key.as_ref(), Sending::Resend) {
                Ok(id) => return Ok(id),
                Err(Error::Lost { .. }) => {}
                Err(_) => break,
            }
        }
        Err(lost)
    }

    /// Sends the command to the node to which the client is connected.
    fn send(&self, client: &mut Client, key: Option<&Key>, sending: Sending) -> Result<JobId, Error> {
        let node = client.current.as_ref().expect("the caller has connected").peer();
        let timeout = millis(self.replication_timeout()).to_string();
        let mut command =
            words(&[b"ADDJOB", self.queue.as_bytes(), self.body.as_bytes(), timeout.as_bytes()]);
        if let Some(Key { text, window }) = key {
            command.extend(words(&[b"DEDUP", text.as_bytes(), b"WINDOW", duration(*window).as_bytes()]));
            command.extend((sending == Sending::Resend).then(|| b"WITHSTATE".to_vec()));
        }
        command.extend(self.options.words.iter().cloned());
        self.caller.announce_add(node.address.to_string())?;
        let resend = if key.is_some() || self.options.has_key { Resend::ByCaller } else { Resend::Unsafe };
        let reply = client.run(&command, resend, Duration::ZERO).inspect_err(|error| {
            // NOREPL must mean that the job was not added, but a server may keep one that has a key.
            if let Some(key) = key.filter(|_| was_admitted(error)) {
                let cancel = words(&[b"CANCEL", b"KEY", self.queue.as_bytes(), key.text.as_bytes()]);
                drop(client.run_at(&node, &cancel));
            }
        })?;
        let id = reply.elements().and_then(<[_]>::first).unwrap_or(&reply);
        job_id(id).ok_or_else(|| unexpected(&command, &reply))
    }

    /// Returns what is left of the call's timeout, unless the options give less.
    fn replication_timeout(&self) -> Duration {
        let (timeout, own) = (self.caller.timeout, self.options.timeout);
        let left = timeout.saturating_sub(self.start.elapsed()).max(timeout.min(RESEND_TIMEOUT_MIN));
        [left, own].into_iter().filter(|limit| !limit.is_zero()).min().unwrap_or_default()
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

/// Whether the node had accepted the job before it found that replicas are missing.
fn was_admitted(error: &Error) -> bool {
    matches!(error, Error::Refused { text, .. } if crate::client::may_exist(text.as_bytes()))
}
