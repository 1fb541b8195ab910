//! The codec of the client protocol: RESP2, RESP3 and inline commands.
//!
//! * [`RequestReader`] parses the bytes of a connection into the arguments of requests, incrementally.
//! * [`Value`] is a reply that the server builds. [`mod@write`] encodes frequent replies directly, without a
//!   `Value`.
//! * [`Reply`] is a reply that a client has read with [`decode_reply`]. [`encode_request`] encodes requests.
//! * [`Output`] holds the bytes that a connection still has to send.
//!
//! The module performs no I/O, and knows no commands. The network layer reads and writes the buffers.

mod inline;
mod other_protocol;
mod output;
mod reader;
mod reply;
mod skip;
mod value;
pub mod write;

pub(crate) use inline::command_lines;
pub use inline::{UnbalancedQuotes, split_quoted};
pub use output::Output;
pub use reader::{LARGE_FROM, LargeArg, Next, ProtocolError, RequestReader};
pub use reply::{Garbled, Reply, decode_reply, encode_request};
pub use value::Value;

/// The protocol that a connection has chosen for replies. Requests have the same form in both.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// The protocol of a new connection.
    #[default]
    Resp2,
    /// Chosen by `HELLO 3`.
    Resp3,
}
