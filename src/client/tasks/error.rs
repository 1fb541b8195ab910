//! The error type of tasks.

use std::fmt;

use crate::client::{self, JobId};

/// Why a call of a task, a handle or a worker failed.
#[derive(Debug)]
#[non_exhaustive]
pub enum Error {
    /// The cluster could not be reached, or has refused. After [`client::Error::Lost`], the job may exist.
    Client(client::Error),
    /// The data would change its meaning, or the result does not have the task's type.
    Json(String),
    /// The tasks or schedules of a worker contradict each other.
    Declaration(String),
    /// The job has ended without success.
    #[non_exhaustive]
    Failed {
        /// The job.
        id: JobId,
        /// `dead`, `cancelled`, `expired` or another reason of WAITJOB.
        reason: String,
        /// The error of its last attempt, if it is a dead letter.
        error: Option<String>,
    },
    /// The job has not ended within the time to wait.
    TimedOut(JobId),
    /// The job has succeeded, but its result was not stored, or was evicted. In the first case, the `error` of its
    /// [status](super::Handle::status) says why.
    NoResult(JobId),
    /// No node remembers the job.
    ResultExpired(JobId),
}

impl From<client::Error> for Error {
    fn from(error: client::Error) -> Error {
        Error::Client(error)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Client(error) => error.fmt(f),
            Error::Json(text) | Error::Declaration(text) => f.write_str(text),
            Error::Failed { id, error: Some(error), .. } => write!(f, "job {id} has failed: {error}"),
            Error::Failed { id, reason, .. } => write!(f, "job {id} ended without success: {reason}"),
            Error::TimedOut(id) => {
                write!(f, "job {id} has not ended yet; it may still run, so wait longer or cancel it")
            }
            Error::NoResult(id) => {
                write!(
                    f,
                    "job {id} is done, but its result was not stored (its status says why), or was evicted"
                )
            }
            Error::ResultExpired(id) => {
                write!(f, "no node remembers job {id}; a result is stored for the task's keep time")
            }
        }
    }
}

impl std::error::Error for Error {}

/// Whether no node could take the command, whatever it was.
pub(super) fn is_outage(error: &client::Error) -> bool {
    error.is_passing() && matches!(error.code(), None | Some("LEAVING" | "LOADING"))
}

/// Whether the server does not know the command in this form, or the user may not send it.
pub(super) fn is_ruled_out(error: &client::Error) -> bool {
    matches!(error.code(), Some("ERR" | "NOPERM"))
}

/// Copies the error of a connection or a command, for another call that it has failed.
pub(super) fn duplicate(error: &client::Error) -> client::Error {
    use client::Error::{Denied, Lost, Refused, Unreachable};
    match error {
        Unreachable { tried } => Unreachable { tried: tried.clone() },
        Denied { node, text } => Denied { node: node.clone(), text: text.clone() },
        Refused { node, code, text } => {
            Refused { node: node.clone(), code: code.clone(), text: text.clone() }
        }
        Lost { node, command, reason } => {
            Lost { node: node.clone(), command: command.clone(), reason: reason.clone() }
        }
        other => Unreachable { tried: vec![("any node".to_owned(), other.to_string())] },
    }
}
