//! [`Failure`]: why a handler failed, and whether and when its job is retried.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::Display;
use std::time::Duration;

use super::{JobId, words};

/// The most causes of an error that a reason lists.
const MAX_CAUSES: usize = 16;
/// The server groups failures by the start of their message, so a cause that comes later is repeated after it.
const MAX_WORDS_BEFORE_CAUSE: usize = 12;
/// A longer first line is broken, so that the server's limit on a reason does not cut off the cause.
const MAX_BYTES_BEFORE_CAUSE: usize = 500;

/// The error that a worker's handler returns for a failed job. Every error converts into it, so `?` is enough.
///
/// An error of `anyhow` keeps its causes. For the causes of other errors, use [`Failure::from_error`].
///
/// ```
/// use disque::client::{Failure, Job};
///
/// fn send(job: &Job) -> Result<(), Failure> {
///     let text = std::str::from_utf8(&job.body)?; // tried again, and SHOW tells the error
///     if !text.contains('@') {
///         return Err(Failure::from("nobody to send it to").for_good());
///     }
///     Ok(())
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub(super) reason: String,
    pub(super) delay: Option<Duration>,
    /// Whether the job is dead-lettered instead of retried.
    pub(super) for_good: bool,
    /// Whether the failure counts towards the job's `max-deliveries`.
    pub(super) counts: bool,
}

impl Failure {
    /// Creates a failure whose reason lists `error` and its causes. Its first line, by which failures are grouped, also
    /// names the root cause. With `RUST_BACKTRACE` set, the reason ends with the backtrace of this call.
    pub fn from_error(error: &(impl std::error::Error + ?Sized)) -> Failure {
        let causes = std::iter::successors(error.source(), |cause| cause.source()).take(MAX_CAUSES);
        let head =
            with_root_cause(error.to_string(), causes.clone().last().map(ToString::to_string).as_deref());
        let mut reason = causes.fold(head, |text, cause| format!("{text}\nCaused by: {cause}"));
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            reason = format!("{reason}\n{backtrace}");
        }
        Failure::from(reason)
    }

    /// Delivers the job again after this delay, without counting a failure towards its `max-deliveries`. Servers
    /// without NACK's NOCOUNT option do count one.
    #[must_use]
    pub fn snooze(self, delay: Duration) -> Failure {
        Failure { counts: false, ..self.try_again_in(delay) }
    }

    /// Marks the failure as caused by a shutdown, so that it does not count as an attempt.
    pub(super) fn interrupted(self) -> Failure {
        Failure { counts: false, ..self }
    }

    /// Marks the failure as permanent: the job is dead-lettered at once.
    #[must_use]
    pub fn for_good(self) -> Failure {
        Failure { for_good: true, ..self }
    }

    /// Retries the job after this delay, instead of the backoff of its queue.
    #[must_use]
    pub fn try_again_in(self, delay: Duration) -> Failure {
        Failure { delay: Some(delay), ..self }
    }

    /// Returns the text that the job's status and its dead letter show.
    pub fn reason(&self) -> &str {
        &self.reason
    }

    /// Returns the delay if the handler has asked for a retry, with [`Failure::try_again_in`] or [`Failure::snooze`].
    pub fn delay(&self) -> Option<Duration> {
        self.delay
    }

    /// Returns the NACK that reports this failure. A `token` of 0 means no fencing token.
    pub(super) fn nack(&self, id: &JobId, token: u64) -> Vec<Vec<u8>> {
        let mut command = words(&[b"NACK", &id.text()]);
        if token > 0 {
            command.extend([b"TOKEN".to_vec(), token.to_string().into_bytes()]);
        }
        if let Some(delay) = self.delay {
            command.extend([b"DELAY".to_vec(), format!("{}ms", delay.as_millis()).into_bytes()]);
        }
        command.extend([b"REASON".to_vec(), self.reason.clone().into_bytes()]);
        if self.for_good {
            command.push(b"DEAD".to_vec());
        } else if !self.counts {
            command.push(b"NOCOUNT".to_vec());
        }
        command
    }
}

/// Adds the root cause to the first line of a message, unless the start of that line names it.
fn with_root_cause(message: String, cause: Option<&str>) -> String {
    let first_line = message.lines().next().unwrap_or_default();
    let is_early = |at| first_line[..at].split(' ').count() <= MAX_WORDS_BEFORE_CAUSE;
    match cause.and_then(|cause| cause.lines().next()) {
        Some(cause) if !first_line.find(cause).is_some_and(is_early) => {
            let (start, rest) = message.split_at(first_line.floor_char_boundary(MAX_BYTES_BEFORE_CAUSE));
            let separator = if start.len() < first_line.len() { "\n" } else { "" };
            format!("{start} (caused by {cause}){separator}{rest}")
        }
        _ => message,
    }
}

// This blanket conversion is why `Failure` implements neither `Display` nor `Error`: it would overlap
// `From<T> for T`.
impl<Reason: Display> From<Reason> for Failure {
    fn from(reason: Reason) -> Failure {
        // In the alternate form, anyhow and eyre append the causes. Other types, such as JSON values, only change their layout.
        let (plain, alternate) = (reason.to_string(), format!("{reason:#}"));
        let reason = match alternate.strip_prefix(&plain) {
            Some(causes) => with_root_cause(alternate.clone(), causes.strip_prefix(": ")),
            None => plain,
        };
        Failure { reason, delay: None, for_good: false, counts: true }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_names_the_root_cause_unless_the_message_does() {
        let long = "the query has failed: select a from b where 'Mary Ann Smith'";
        let (late, wide) = (format!("{long}: refused"), "é".repeat(250));
        for (message, cause, expected) in [
            (&*late, Some("refused"), &*format!("{late} (caused by refused)")),
            (&format!("{wide}x"), Some("refused"), &format!("{wide} (caused by refused)\nx")),
            ("no sync", None, "no sync"),
            ("no sync", Some("refused"), "no sync (caused by refused)"),
            ("no sync: refused", Some("refused"), "no sync: refused"),
            ("no\nsync", Some("refused\ntwice"), "no (caused by refused)\nsync"),
            (long, Some("refused"), &format!("{long} (caused by refused)")),
        ] {
            assert_eq!(with_root_cause(message.to_owned(), cause), expected);
        }
    }
}
