//! Single parts of the server in this process, without sockets or a disk: the engine of a node beside a model, the
//! append-only file on a simulated disk, bytes recorded from Disque 1.0-rc1, and the corpus of the fuzz targets.
//!
//! `cargo test --test parts compat` runs one of them.
#![allow(missing_docs, unreachable_pub, reason = "a test program has no public interface")]

mod aof;
mod compat;
mod engine_model;
mod fuzz_corpus;

use testkit::{budget, spilling, support};
