//! Fetches the attempt history of a job.

use std::time::{Duration, SystemTime};

use super::global::{Answer, Follow, is_unanswered};
use super::{Client, Error, Fields, JobId, Reply};

/// One failed delivery of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FailedAttempt {
    /// 1 for the first delivery.
    pub attempt: u64,
    /// When it failed.
    pub failed_at: SystemTime,
    /// `nack`, or `timeout` if the lease expired.
    pub cause: String,
    /// The line of the worker's reason that says what went wrong, cut to 256 bytes.
    pub reason: Option<String>,
}

impl FailedAttempt {
    fn from_reply(entry: &Reply) -> Option<FailedAttempt> {
        let fields = Fields::from_reply(entry)?;
        Some(FailedAttempt {
            attempt: fields.number("attempt")?.unsigned_abs(),
            failed_at: SystemTime::UNIX_EPOCH
                + Duration::from_millis(fields.number("failed-at")?.unsigned_abs()),
            cause: fields.text("cause")?,
            reason: fields.text("reason"),
        })
    }
}

impl Client {
    /// SHOW … HISTORY: the first and the last four failures of a job or dead letter, oldest first. `None` if no reachable node
    /// knows it.
    pub fn history(&mut self, id: &JobId) -> Result<Option<Vec<FailedAttempt>>, Error> {
        match self.show_global(id, Follow::Nothing) {
            // Of a failed job without an outcome, only its dead letter is left.
            Ok(Answer::Job(shown)) if shown.get("letter").is_some() && shown.get("ended-at").is_none() => {
                Ok(None)
            }
            Ok(Answer::Job(shown)) => Ok(history_in(&shown)),
            Err(error) if !is_unanswered(&error) => Err(error),
            Ok(Answer::Unknown) | Err(_) => Ok(None),
        }
    }
}

fn history_in(shown: &Fields) -> Option<Vec<FailedAttempt>> {
    shown.get("history")?.elements()?.iter().map(FailedAttempt::from_reply).collect()
}
