//! Sends SHOW … GLOBAL, with which any node says what has become of a job.

use std::time::Duration;

use super::{Client, Error, Fields, JobId, Resend, words};

/// How long the server waits for other nodes.
pub(super) const SERVER_WAIT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Follow {
    Nothing,
    /// This leaves out the body, and counts the members.
    #[cfg(feature = "tasks")]
    Redrives,
}

pub(super) enum Answer {
    Job(Fields),
    Unknown,
}

impl Client {
    pub(super) fn show_global(&mut self, id: &JobId, follow: Follow) -> Result<Answer, Error> {
        let command = words(&[b"SHOW", &id.text(), b"GLOBAL", b"HISTORY"]);
        let reply = match follow {
            Follow::Nothing => self.run(&command, Resend::Safe, SERVER_WAIT)?,
            #[cfg(feature = "tasks")]
            Follow::Redrives => {
                let command = [command.as_slice(), &words(&[b"FOLLOW", b"BRIEF"])].concat();
                self.run(&command, Resend::Safe, SERVER_WAIT)?
            }
        };
        match Fields::from_reply(&reply) {
            Some(shown) => Ok(Answer::Job(shown)),
            // GLOBAL hides a job that this user may not read. A plain SHOW fails with the reason.
            None => self.run(&command[..2], Resend::Safe, Duration::ZERO).map(|_| Answer::Unknown),
        }
    }
}

/// Whether no node that has answered knows the job, but a silent one may.
pub(super) fn is_unanswered(error: &Error) -> bool {
    error.code() == Some("PARTIAL")
}
