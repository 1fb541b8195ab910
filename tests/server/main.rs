//! The built server as a process: what reaches it over sockets, signals, files and limits.
//!
//! Each test starts servers of its own. What a test must not disturb by its load, or be disturbed in, waits its
//! turn (`tools::alone`). Measured numbers are printed, not asserted: `cargo test --test server -- --nocapture`.
#![allow(missing_docs, unreachable_pub, reason = "a test program has no public interface")]

use testkit::{budget, support};

mod clusters;
mod tools;

mod cli;
mod client;
mod cluster;
mod connections;
mod http;
mod jobs;
mod limits;
mod process;
mod security;
mod storage;
mod tasks;
