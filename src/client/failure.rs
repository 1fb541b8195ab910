//! Why a job was not done, and what is to become of it.

use std::fmt::Display;
use std::time::Duration;

use super::JobId;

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
}

impl Failure {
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

    /// The NACK command that reports this failure.
    pub(super) fn nack(&self, id: &JobId) -> Vec<Vec<u8>> {
        let mut words = vec![b"NACK".to_vec(), id.text().to_vec()];
        if let Some(pause) = self.pause {
            words.extend([b"DELAY".to_vec(), format!("{}ms", pause.as_millis()).into_bytes()]);
        }
        words.extend([b"REASON".to_vec(), self.reason.clone().into_bytes()]);
        if self.for_good {
            words.push(b"DEAD".to_vec());
        }
        words
    }
}

// As with other types that every error becomes, this one is therefore no error itself.
impl<Reason: Display> From<Reason> for Failure {
    fn from(reason: Reason) -> Failure {
        Failure { reason: reason.to_string(), pause: None, for_good: false }
    }
}
