//! The error type of the client library. Its messages name the cause and, where possible, a remedy.

use std::fmt;
use std::time::Duration;

use super::JobId;
use super::session::{is_connection_limit, is_tls_alert};

/// Why a call failed. Its text names the cause and the remedy.
#[derive(Debug)]
#[non_exhaustive]
pub enum Error {
    /// An address could not be parsed. No connection was attempted.
    BadAddress {
        /// Which entry of the list it is. Its text is left out, since any part of it may be a password.
        address: String,
        /// What is wrong with it.
        reason: String,
    },
    /// No node could be reached within all rounds of attempts.
    Unreachable {
        /// Each address of the last round, and why it failed.
        tried: Vec<(String, String)>,
    },
    /// Every node that answers rejects the password, or requires one.
    Denied {
        /// The node.
        node: String,
        /// The node's error message.
        text: String,
    },
    /// The node answered the command with an error; nothing was done.
    Refused {
        /// The node.
        node: String,
        /// The first word of the error, such as `NOREPL`.
        code: String,
        /// The whole error.
        text: String,
    },
    /// The connection was lost while a command was in progress. The command may have been executed.
    Lost {
        /// The node.
        node: String,
        /// The name of the command.
        command: String,
        /// How the connection was lost.
        reason: String,
    },
    /// The reply does not have the form that the command should return.
    Unexpected {
        /// The name of the command.
        command: String,
        /// The reply.
        reply: String,
    },
    /// No connection of a pool became free in time.
    PoolBusy {
        /// The size of the pool.
        size: usize,
        /// How long the caller waited.
        waited: Duration,
    },
    /// A thread, such as the one that renews leases, could not be started.
    NoThread(std::io::Error),
    /// The job of [`Client::call`](super::Client::call) ended without being acknowledged.
    JobFailed {
        /// The job.
        id: JobId,
        /// `dead`, `expired`, `cancelled` or another reason of WAITJOB; `unknown` if no node knows the job.
        reason: String,
    },
    /// The job of [`Client::call`](super::Client::call) has not ended within the timeout. It may still run.
    TimedOut(JobId),
    /// The transaction of [`Client::prepared`](super::Client::prepared) succeeded, but its job may not be queued.
    /// Enqueue it, or leave it to the status check. If the cause is [`Error::JobFailed`], the job is gone: add it again.
    CommitUnconfirmed {
        /// The job.
        id: JobId,
        /// Why ENQUEUE failed.
        cause: Box<Error>,
    },
    /// The arguments contradict each other; nothing was sent.
    Invalid(&'static str),
}

impl Error {
    /// Returns the code of a refusal, such as `NOREPL`, and `None` for all other errors.
    pub fn code(&self) -> Option<&str> {
        match self {
            Error::Refused { code, .. } => Some(code),
            _ => None,
        }
    }

    /// Returns the time until a call that [`Client::take_limit`](super::Client::take_limit) has refused with `LIMITED`
    /// may succeed, and `None` for all other errors.
    pub fn retry_after(&self) -> Option<Duration> {
        let Error::Refused { text, .. } = self else { return None };
        let millis = text.strip_prefix("LIMITED retry in ")?.strip_suffix(" ms")?;
        millis.parse().ok().map(Duration::from_millis)
    }

    /// Whether the error is transient: the same call may succeed later, with the same arguments and configuration.
    pub fn is_passing(&self) -> bool {
        match self {
            Error::Unreachable { .. } | Error::Lost { .. } | Error::PoolBusy { .. } => true,
            Error::Refused { code, .. } => {
                matches!(
                    &**code,
                    "LEAVING"
                        | "LOADING"
                        | "NOREPL"
                        | "OOM"
                        | "PAUSED"
                        | "MAXLEN"
                        | "FULL"
                        | "MISCONF"
                        | "LIMITED"
                )
            }
            _ => false,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::BadAddress { address, reason } => {
                write!(f, "invalid address {address}: {reason}; write host:port or ")?;
                f.write_str("disque://[user:password@]host[:port]")
            }
            Error::Unreachable { tried } => {
                f.write_str("no node could be reached")?;
                for (n, (address, reason)) in tried.iter().enumerate() {
                    write!(f, "{}{address}: {reason}", if n == 0 { " (" } else { "; " })?;
                }
                if tried.iter().any(|(_, reason)| is_connection_limit(reason.as_bytes())) {
                    return f.write_str("); close other connections, or raise the limit");
                }
                if tried.iter().any(|(_, reason)| is_tls_alert(reason)) {
                    return f.write_str("); the port speaks TLS, so use a disques:// address");
                }
                let end = if tried.is_empty() { "" } else { ")" };
                write!(f, "{end}; check that a server runs there and that the network lets you through")
            }
            Error::Denied { node, text } => {
                write!(f, "{node} did not let us in: {text}; check the password in the URL")
            }
            Error::Refused { node, code, text } => {
                write!(f, "{node} refused: {text}")?;
                remedy(code).map_or(Ok(()), |remedy| write!(f, "; {remedy}"))
            }
            Error::Lost { node, command, reason } => {
                write!(f, "the connection to {node} was lost during {command}: {reason}")?;
                match &**command {
                    "ADDJOB" => f.write_str(
                        "; the job may have been added or not. With a key and a window, it is safe to send again",
                    ),
                    _ => f.write_str("; it may have been done or not"),
                }
            }
            Error::Unexpected { command, reply } => {
                write!(f, "{command} was answered by {reply}; is this a disque server?")
            }
            Error::TimedOut(id) => {
                write!(f, "job {id} has not ended yet; it may still run, so wait longer or cancel it")
            }
            Error::PoolBusy { size, waited } => {
                write!(f, "all {size} connections were in use for {waited:?}; make the pool larger")
            }
            Error::NoThread(error) => write!(f, "no thread could be started: {error}"),
            Error::JobFailed { id, reason } => write!(f, "job {id} ended without success: {reason}"),
            Error::CommitUnconfirmed { id, cause } => {
                write!(f, "the transaction committed, but job {id} could not be enqueued: {cause}")
            }
            Error::Invalid(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for Error {}

/// Replaces the refusal of a user who lacks the permission with an empty answer.
pub(super) fn unless_denied<T: Default>(outcome: Result<T, Error>) -> Result<T, Error> {
    outcome.or_else(|error| if error.code() == Some("NOPERM") { Ok(T::default()) } else { Err(error) })
}

/// Returns advice for the error codes whose message has none.
fn remedy(code: &str) -> Option<&'static str> {
    Some(match code {
        "NOREPL" => "bring nodes back or ask for fewer replicas (REPLICATE)",
        "OOM" => "let workers catch up, add nodes, or raise maxmemory",
        "MAXLEN" => "let workers catch up, or raise MAXLEN",
        "PAUSED" => "wait until the queue is resumed with PAUSE queue none",
        "CANCELLED" => "the result is no longer needed",
        "STALE" => "leave the job to the worker that has it now",
        "LEAVING" => "add the addresses of other nodes",
        "LOADING" => "wait until the server has read its file",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_end_with_a_remedy_where_one_is_known() {
        let refused =
            |code: &str| Error::Refused { node: "h:1".into(), code: code.into(), text: format!("{code} no") };
        let text = refused("NOREPL").to_string();
        assert_eq!(text, "h:1 refused: NOREPL no; bring nodes back or ask for fewer replicas (REPLICATE)");
        assert_eq!(refused("ERR").to_string(), "h:1 refused: ERR no");
        assert!(refused("OOM").is_passing() && !refused("ERR").is_passing());
    }

    #[test]
    fn a_lost_addjob_says_that_the_outcome_is_unknown() {
        let lost = Error::Lost { node: "h:1".into(), command: "ADDJOB".into(), reason: "closed".into() };
        assert!(lost.to_string().ends_with("With a key and a window, it is safe to send again"));
    }

    #[test]
    fn every_address_that_was_tried_is_named() {
        let tried = vec![("a:1".to_string(), "refused".to_string()), ("b:2".to_string(), "late".to_string())];
        let text = Error::Unreachable { tried }.to_string();
        assert!(text.starts_with("no node could be reached (a:1: refused; b:2: late); check"), "{text}");
    }
}
