//! The released types for the engine's input, which are frozen copies of the server's internal enums (see
//! `compat/mod.rs`).
//!
//! `released_enum!` declares each enum, and its conversion to the internal one. In a variant, what follows a
//! `;` is not a field: it is the value for a field that only the internal variant has. `from_core` converts
//! the variants that only the internal enum has.

use std::net::SocketAddr;

use crate::bus::Header;
use crate::compat::bus::Message;
use crate::compat::{Convert, released_enum};
use crate::engine::internal::{Control as CoreControl, Input as CoreInput};
use crate::engine::{ClientId, EngineSettings, HandedJob, LinkId, Persistence, Request, UsersChange, Via};

released_enum! {
    /// An event for the engine. The driver passes it with the time, and performs the effects before the next
    /// one.
    #[derive(Debug)]
    pub enum Input<'a> = CoreInput {
        /// A client's request. The driver must hold back that client's next request until this one is
        /// answered.
        Request { client: ClientId, request: Request<'a> },
        /// The connection has closed, or its client no longer waits for a reply.
        ClientGone { client: ClientId },
        /// These jobs were delivered to a worker, but the connection closed before the reply reached it.
        NotReached { jobs: &'a [HandedJob] },
        /// A link that the engine requested is connected. Messages sent on it arrive unless it breaks.
        LinkUp { link: LinkId },
        /// A link that the engine requested could not be opened, or has closed.
        LinkDown { link: LinkId },
        /// A message from another node. The sender is known only from the header, which is not verified.
        Message { via: Via, header: &'a Header, message: Message<'a> },
        /// A change by the operator or the driver.
        Control(value: Control),
    }
}

released_enum! {
    /// Changes that come from the operator or the driver, instead of a client's request.
    #[derive(Debug)]
    pub enum Control = CoreControl {
        /// Sets whether steps produce records for the append-only file.
        Persist(value: Persistence),
        /// The loaded append-only file lacks records, so the engine asks other nodes which jobs it should
        /// hold.
        RecordsLost,
        /// Whether the append-only file cannot be written. While it cannot, the engine accepts no replicas.
        DiskFailing(value: bool),
        /// How many milliseconds the wall clock is ahead of the engine's time. Records use the wall clock,
        /// because the next process starts from it. Records that were written before this change must be
        /// rewritten.
        WallClock { ahead: i64 },
        /// An operator has changed users on this node.
        Users(value: Box<UsersChange>),
        /// Whether the bus accepts only nodes that know the cluster secret. Only then do nodes exchange their
        /// users.
        BusClosed(value: bool),
        /// New settings are in force.
        Settings(value: EngineSettings),
        /// The links between nodes hold this many bytes, mostly of jobs; they count against `maxmemory`.
        ShellMemory(value: u64),
        /// The resolved addresses of `cluster-seeds`, with their client ports: the nodes to meet while this
        /// node is not in a cluster with them. They replace the previous list, and CLUSTER RESET clears it.
        Seeds(value: Vec<SocketAddr>),
    }
}
