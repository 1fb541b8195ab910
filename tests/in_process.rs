//! Single parts of the server in this process, without sockets or a disk: the engine of a node beside a model, the
//! append-only file on a simulated disk, bytes recorded from Disque 1.0-rc1, and the corpus of the fuzz targets.
//!
//! `cargo test --test in_process rc1_formats` runs one of them.
#![allow(missing_docs, unreachable_pub, reason = "a test program has no public interface")]

mod aof;
mod engine_model;
mod fuzz_corpus;
mod rc1_formats;

use testkit::{budget, spilling, support};
