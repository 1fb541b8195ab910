//! disque: a distributed, in-memory job queue server that speaks the Redis protocol.
//!
//! The modules, from the bottom up; ARCHITECTURE.md describes their dependencies.
//!
//! * [`types`]: leaf vocabulary: IDs, times, bodies, arguments, limits.
//! * [`resp`]: bytes to client protocol values and back, incremental.
//! * [`bus`]: what nodes tell each other, and the node table as text.
//! * [`aof`]: what is kept on disk: records, frames, reading them back, the duties of the writer.
//! * [`disk`]: the append-only file on a real disk: files, the lock, and the threads that wait for them.
//! * [`engine`]: the state machine. No I/O, no clock, no entropy.
//! * [`command`]: the command table; arguments to requests, replies to RESP.
//! * [`config`]: the parameter table; file, command line, CONFIG.
//! * [`admin`]: what operators look at: INFO, SLOWLOG, LATENCY, statistics.
//! * [`net`]: the event loop, connections, signals: everything that touches the world.
//! * [`client`]: a client of the server for programs in Rust.
//! * [`cli`]: the command line client `disque`.
//! * [`check`]: the program `disque-check-aof`: verifies, repairs and converts append-only files.
//! * [`benchmark`]: the program `disque-benchmark`: load for this server and for Redis, and what it costs them.
//!
//! `types`, `resp` and `client` are always there. The feature `tools` adds `cli` and `benchmark`, the feature `server` all
//! others; both are on unless a program that only uses the client says `default-features = false`.

#![cfg_attr(
    not(all(feature = "server", feature = "tools")),
    allow(dead_code, reason = "the rooms that are left out would use them")
)]
#![cfg_attr(not(feature = "internals"), allow(unreachable_pub, reason = "`internals` would export them"))]
#![cfg_attr(
    not(all(feature = "server", feature = "tools", feature = "internals")),
    allow(unused_imports, reason = "the features that are left out would use them")
)]

#[cfg(feature = "server")]
pub mod acl;
#[cfg(feature = "server")]
pub mod admin;
#[cfg(feature = "server")]
pub mod aof;
#[cfg(feature = "tools")]
pub mod benchmark;
#[cfg(feature = "server")]
pub mod bus;
#[cfg(feature = "server")]
pub mod check;
#[cfg(feature = "tools")]
pub mod cli;
pub mod client;
#[cfg(feature = "server")]
pub mod command;
#[cfg(all(feature = "server", not(test)))]
mod compat;
#[cfg(feature = "server")]
pub mod config;
#[cfg(feature = "server")]
pub mod disk;
#[cfg(feature = "server")]
pub mod engine;
#[cfg(feature = "server")]
pub mod net;
pub mod resp;
#[cfg(feature = "tls")]
pub mod tunnel;
pub mod types;

/// The core, for this package's own tests and tools. Unsupported: it changes in any release.
#[cfg(all(feature = "server", feature = "internals"))]
#[doc(hidden)]
pub mod internals {
    pub use crate::acl::internal::*;
    pub use crate::aof::internal::*;
    pub use crate::bus::internal::*;
    pub use crate::command::internal::*;
    pub use crate::engine::internal::*;
}

/// The examples in Rust of the documents for users, which the tests compile.
#[cfg(doctest)]
mod documents {
    #[doc = include_str!("../README.md")]
    struct Readme;
    #[doc = include_str!("../docs/guides/clients.md")]
    struct Clients;
    #[doc = include_str!("../docs/guides/workers.md")]
    struct Workers;
}
