//! disque: a distributed, in-memory job queue server that speaks the Redis protocol.
//!
//! # For applications
//!
#![cfg_attr(feature = "tasks", doc = " * [`tasks`]:")]
#![cfg_attr(not(feature = "tasks"), doc = " * `tasks`:")]
//!   typed, async tasks and their workers, on tokio. Needs the feature `tasks`.
//! * [`client`]: a blocking client and worker, for jobs with any body.
//!
//! # The server and its tools
//!
//! These modules are listed from the bottom up; ARCHITECTURE.md describes their dependencies.
//!
//! * [`types`]: the basic types: IDs, times, bodies, arguments, limits.
//! * [`resp`]: the incremental codec of the client protocol.
//! * [`bus`]: the codec of the messages between nodes, and the format of the node table.
//! * [`aof`]: the format of the append-only file (AOF), and the logic that writes and loads it.
//! * [`disk`]: the AOF on a real disk: files, the lock, and the I/O threads.
//! * [`engine`]: the deterministic state machine, which uses no I/O, clock or system entropy.
//! * [`command`]: the command table, which parses requests and encodes replies.
//! * [`acl`]: users and their permissions.
//! * [`config`]: the parameter table, for the configuration file, the command line and CONFIG.
//! * [`admin`]: INFO, SLOWLOG, LATENCY and statistics.
//! * [`net`]: the event loop, connections and signals.
//! * [`cli`]: the command line client `disque`.
//! * [`check`]: the program `disque-check-aof`, which verifies, repairs and converts append-only files.
//! * [`benchmark`]: the program `disque-benchmark`, a load generator for this server and for Redis.
//!
//! The glossary in `docs/concepts.md` defines the terms that the modules share, such as holder, outcome and RC1.
//!
//! # Features
//!
//! `types`, `resp` and `client` are always built. The feature `tools` adds `cli` and `benchmark`, and the
//! feature `server` adds all others. Both are default features, which a program that only uses the client can
//! turn off with `default-features = false`.

#![cfg_attr(
    not(all(feature = "server", feature = "tools")),
    allow(dead_code, reason = "the modules that are left out would use them")
)]
#![warn(clippy::too_many_lines)]
#![cfg_attr(test, allow(clippy::too_many_lines, reason = "a test may list many cases"))]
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

#[cfg(feature = "tasks")]
#[doc(inline)]
pub use client::tasks;

/// The server's internal types, for this package's own tests and tools. Unsupported: they may change in any
/// release.
#[cfg(all(feature = "server", feature = "internals"))]
#[doc(hidden)]
pub mod internals {
    pub use crate::acl::internal::*;
    pub use crate::aof::internal::*;
    pub use crate::bus::internal::*;
    pub use crate::command::internal::*;
    pub use crate::engine::internal::*;
    pub use crate::net::internal::*;
}

/// Includes the user documentation, so that its Rust examples are compiled as doctests.
#[cfg(doctest)]
mod documents {
    #[doc = include_str!("../README.md")]
    struct Readme;
    #[doc = include_str!("../docs/guides/clients.md")]
    struct Clients;
    #[doc = include_str!("../docs/guides/rust.md")]
    struct Tasks;
}
