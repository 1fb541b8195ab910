//! Encodes the engine's replies as RESP.
//!
//! The shapes and types are those of Disque 1.0-rc1, on which client libraries depend: an added job's ID is a
//! simple string, while IDs inside lists and HELLO's ports are bulk strings. RESP3 differs only in its nulls.
//! See docs/internals/protocol/clients.md.
//!
//! Frequent replies are written straight into the output, and long bodies are not copied.

mod details;
pub(super) mod encoding;
mod last_release;
pub(super) mod refusal;

use std::net::IpAddr;

pub use details::{WorkerFacts, job_and_worker};
pub(crate) use details::{job_and_worker_with, status_with};
pub(crate) use encoding::{hello, node_address};

use crate::resp::Protocol;

/// The properties of a connection that affect how its replies are encoded.
#[derive(Clone, Copy, Debug)]
pub struct ReplyContext {
    /// The connection's RESP version.
    pub protocol: Protocol,
    /// The local address of the connection. HELLO reports it if the node does not know its own address.
    pub local_ip: Option<IpAddr>,
    /// The port that this server listens on. HELLO reports it if the engine does not know it.
    pub port: u16,
}

#[cfg(test)]
mod tests;
