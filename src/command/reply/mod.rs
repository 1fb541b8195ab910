//! Replies of the engine as RESP.
//!
//! The shapes and types are those of the reference server, on which client libraries depend (docs/internals/protocol/clients.md):
//! an added job's ID is a status, IDs inside lists are bulk strings, HELLO's ports are bulk strings. In
//! version 3 of the protocol only nulls differ (docs/internals/protocol/clients.md).
//!
//! What is answered often is written straight into the output; long bodies are not copied on their way.

mod details;
pub(super) mod encoding;
pub(super) mod refusal;

use std::net::IpAddr;

#[cfg(not(test))]
pub use crate::compat::command::{encode, refusal_text};
pub(crate) use details::job_and_worker_with;
pub use details::{WorkerFacts, job_and_worker};
pub(crate) use encoding::{hello, jobs_with_attempts};

use crate::resp::Protocol;

/// What the encoding of a reply depends on beside the reply.
#[derive(Clone, Copy, Debug)]
pub struct ReplyContext {
    /// The version that the connection speaks.
    pub protocol: Protocol,
    /// The address of this side of the connection: what HELLO tells if the node does not know its own.
    pub local_ip: Option<IpAddr>,
    /// The port that this server listens on: what HELLO tells if the engine does not know it.
    pub port: u16,
}

#[cfg(test)]
mod tests;
