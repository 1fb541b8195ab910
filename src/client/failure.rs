//! Why a job was not done, and what is to become of it.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::Display;
use std::time::Duration;

use super::{Error, JobId, words};

const MAX_CAUSES: usize = 16;

/// What a worker's function says of a job that it could not do. Every error becomes one, so `?` is enough.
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
    reason: String,
    pause: Option<Duration>,
    pub(super) for_good: bool,
    counts: bool,
}

impl Failure {
    /// A failure whose reason lists the causes of `error`. With `RUST_BACKTRACE` set, it ends with the stack of this call.
    pub fn from_error(error: &(impl std::error::Error + ?Sized)) -> Failure {
        let causes = std::iter::successors(error.source(), |cause| cause.source()).take(MAX_CAUSES);
        let mut reason = causes.fold(error.to_string(), |text, cause| format!("{text}\nCaused by: {cause}"));
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            reason = format!("{reason}\n{backtrace}");
        }
        Failure::from(reason)
    }

    /// The job is delivered again after so long, and no failure counts towards its `max-deliveries`. Servers without
    /// NACK's NOCOUNT count one.
    #[must_use]
    pub fn snooze(self, pause: Duration) -> Failure {
        Failure { counts: false, ..self.try_again_in(pause) }
    }

    /// For a handler that a shutdown has ended.
    pub(super) fn interrupted(self) -> Failure {
        Failure { counts: false, ..self }
    }

    /// No other try will help: the job becomes a dead letter at once.
    #[must_use]
    pub fn for_good(self) -> Failure {
        Failure { for_good: true, ..self }
    }

    /// The job is tried again after so long; its queue decides if this is not said.
    #[must_use]
    pub fn try_again_in(self, pause: Duration) -> Failure {
        Failure { pause: Some(pause), ..self }
    }

    /// Reports this failure with NACK, and with fewer options if the server does not know them. A token of 0 is none.
    pub(super) fn nack<T>(
        &self,
        id: &JobId,
        token: u64,
        mut send: impl FnMut(&[Vec<u8>]) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut command = words(&[b"NACK", &id.text()]);
        if token > 0 {
            command.extend([b"TOKEN".to_vec(), token.to_string().into_bytes()]);
        }
        if let Some(pause) = self.pause {
            command.extend([b"DELAY".to_vec(), format!("{}ms", pause.as_millis()).into_bytes()]);
        }
        command.extend([b"REASON".to_vec(), self.reason.clone().into_bytes()]);
        if self.for_good {
            command.push(b"DEAD".to_vec());
        } else if !self.counts {
            match send(&[&command[..], &words(&[b"NOCOUNT"])].concat()) {
                Err(error) if matches!(error.code(), Some("ERR" | "BADID")) => {}
                outcome => return outcome,
            }
        }
        match send(&command) {
            Err(error) if error.code() == Some("BADID") => send(&command[..2]),
            outcome => outcome,
        }
    }
}

// As with other types that every error becomes, this one is therefore no error itself.
impl<Reason: Display> From<Reason> for Failure {
    fn from(reason: Reason) -> Failure {
        Failure { reason: reason.to_string(), pause: None, for_good: false, counts: true }
    }
}
