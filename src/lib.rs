//! The Rust clients of disque, a distributed job queue server that speaks the Redis protocol.
//!
#![cfg_attr(feature = "tasks", doc = " * [`tasks`]:")]
#![cfg_attr(not(feature = "tasks"), doc = " * `tasks`:")]
//!   typed, async tasks and their workers, on tokio. Needs the feature `tasks`.
//! * [`client`]: a blocking client and worker, for jobs with any body.
//!
//! The default features `server` and `tools` build the programs. An application turns them off with
//! `default-features = false`. The feature `tls` adds encrypted connections.

#![cfg_attr(
    not(all(feature = "server", feature = "tools")),
    allow(dead_code, reason = "the modules that are left out would use them")
)]
#![warn(clippy::too_many_lines)]
#![cfg_attr(test, allow(clippy::too_many_lines, reason = "a test may list many cases"))]
#![cfg_attr(not(feature = "internals"), allow(unreachable_pub, reason = "`internals` would export them"))]
#![cfg_attr(
    not(all(feature = "server", feature = "tools", feature = "internals")),
    allow(unused_imports, reason = "the features that are left out would use or export them")
)]

pub mod client;

#[cfg(feature = "tasks")]
#[doc(inline)]
pub use client::tasks;

// The other modules are private; ARCHITECTURE.md describes them. The feature `internals` opens them to this package's
// own tests and tools.
#[cfg(all(feature = "server", not(feature = "internals")))]
mod acl;
#[cfg(all(feature = "server", feature = "internals"))]
pub mod acl;
#[cfg(all(feature = "server", not(feature = "internals")))]
mod admin;
#[cfg(all(feature = "server", feature = "internals"))]
pub mod admin;
#[cfg(all(feature = "server", not(feature = "internals")))]
mod aof;
#[cfg(all(feature = "server", feature = "internals"))]
pub mod aof;
#[cfg(all(feature = "tools", not(feature = "internals")))]
mod benchmark;
#[cfg(all(feature = "tools", feature = "internals"))]
pub mod benchmark;
#[cfg(all(feature = "server", not(feature = "internals")))]
mod bus;
#[cfg(all(feature = "server", feature = "internals"))]
pub mod bus;
#[cfg(all(feature = "server", not(feature = "internals")))]
mod check;
#[cfg(all(feature = "server", feature = "internals"))]
pub mod check;
#[cfg(all(feature = "tools", not(feature = "internals")))]
mod cli;
#[cfg(all(feature = "tools", feature = "internals"))]
pub mod cli;
#[cfg(all(feature = "server", not(feature = "internals")))]
mod command;
#[cfg(all(feature = "server", feature = "internals"))]
pub mod command;
#[cfg(all(feature = "server", not(feature = "internals")))]
mod config;
#[cfg(all(feature = "server", feature = "internals"))]
pub mod config;
#[cfg(all(feature = "server", not(feature = "internals")))]
mod disk;
#[cfg(all(feature = "server", feature = "internals"))]
pub mod disk;
#[cfg(all(feature = "server", not(feature = "internals")))]
mod engine;
#[cfg(all(feature = "server", feature = "internals"))]
pub mod engine;
#[cfg(all(feature = "server", not(feature = "internals")))]
mod net;
#[cfg(all(feature = "server", feature = "internals"))]
pub mod net;
#[cfg(not(feature = "internals"))]
mod resp;
#[cfg(feature = "internals")]
pub mod resp;
#[cfg(all(feature = "tls", not(feature = "internals")))]
mod tunnel;
#[cfg(all(feature = "tls", feature = "internals"))]
pub mod tunnel;
#[cfg(not(feature = "internals"))]
mod types;
#[cfg(feature = "internals")]
pub mod types;

/// The entry points of the programs in `src/bin`.
#[doc(hidden)]
pub mod programs {
    #[cfg(feature = "tools")]
    pub use crate::{benchmark::run as benchmark, cli::run as cli};
    #[cfg(feature = "server")]
    pub use crate::{check::main as check_aof, net::main as server};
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
