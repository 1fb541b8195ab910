//! Hints for common mistakes whose error replies do not name the remedy.

use clap::ValueEnum as _;

use super::cluster::Action;
use super::output::is;
use crate::client::session::Session;
use crate::resp::Reply;
use crate::types::quoting::shell_words;
use crate::types::{JobId, duration_advice};

/// Returns a hint for a command that the server has refused, if the mistake is a known one.
pub(super) fn advice(command: &[Vec<u8>], reply: &Reply) -> Option<String> {
    let Reply::Error(text) = reply else { return None };
    text.starts_with(b"ERR ").then(|| {
        missing_timeout(command)
            .or_else(|| cluster_action(command))
            .or_else(|| duration_advice(command, text))
    })?
}

/// Returns an error for a command that must not be sent. A session skips pushes, so it would wait forever for the
/// reply to a subscription.
pub(super) fn unsupported(command: &[Vec<u8>]) -> Option<Reply> {
    let subscribes =
        ["subscribe", "psubscribe", "unsubscribe", "punsubscribe"].iter().any(|name| is(command, name));
    subscribes
        .then(|| Reply::Error(b"ERR This program does not support subscriptions; use redis-cli".to_vec()))
}

/// Detects an ADDJOB whose body is followed by nothing, or by a word instead of a number.
fn missing_timeout(command: &[Vec<u8>]) -> Option<String> {
    let is_missing = command.get(3).is_none_or(|word| word.first().is_some_and(u8::is_ascii_alphabetic));
    (is(command, "addjob") && command.len() >= 3 && is_missing).then(|| {
        "The timeout is missing. It follows the body, and says how many milliseconds to wait for replicas: \
         ADDJOB queue body 1000 [options]. A body with spaces needs quotes."
            .to_owned()
    })
}

/// Detects `cluster check` and the like, which are actions of this program and not commands of the server.
pub(super) fn cluster_action(command: &[Vec<u8>]) -> Option<String> {
    let [_, action, addresses @ ..] = command else { return None };
    let action = str::from_utf8(action).ok().filter(|_| is(command, "cluster"))?.to_lowercase();
    // CLUSTER INFO is a command too.
    let is_action =
        Action::from_str(&action, false).is_ok_and(|action| action != Action::Info || !addresses.is_empty());
    let words = [b"disque".as_slice(), b"--cluster", action.as_bytes()]
        .into_iter()
        .chain(addresses.iter().map(Vec::as_slice));
    is_action.then(|| format!("Did you mean: {}", shell_words(&words.collect::<Vec<_>>())))
}

/// Prints the current ID of a job that SHOW has not found alive, if the job was dead-lettered. Dead-lettering
/// and redriving each give a job a new ID, derived from the old one, while a worker's log has only the old
/// one.
pub(super) fn point_to_dead_letter(session: &mut Session, command: &[Vec<u8>], reply: &Reply) {
    let Some(id) = command.get(1).filter(|_| is(command, "show")).and_then(|id| JobId::parse(id).ok()) else {
        return;
    };
    if !reply.is_nil() && field(reply, "ended") != Some(b"dead") {
        return;
    }
    for later in id.later_ids() {
        let Ok(shown) = session.request(&[b"SHOW".to_vec(), later.text().to_vec()]) else { return };
        if is_unfinished(&shown) {
            let fate = if has_field(&shown, "dead-letter") {
                "is now a dead letter"
            } else {
                "was dead-lettered and redriven"
            };
            return eprintln!("Note: this job {fate}. To see it: SHOW {later}");
        }
    }
}

/// Returns whether a reply to SHOW describes a job that has not ended.
pub(super) fn is_unfinished(shown: &Reply) -> bool {
    field(shown, "state").is_some_and(|state| state != b"acked") && !has_field(shown, "ended")
}

fn has_field(shown: &Reply, name: &str) -> bool {
    shown.pairs().unwrap_or_default().iter().any(|(key, _)| key.bytes() == Some(name.as_bytes()))
}

fn field<'a>(shown: &'a Reply, name: &str) -> Option<&'a [u8]> {
    shown.pairs()?.into_iter().find(|(key, _)| key.bytes() == Some(name.as_bytes()))?.1.bytes()
}
