//! Engines in one process that make a cluster: joining, failing, moving, leaving, forgetting, the odd ones, and the life
//! of a job on several nodes.
#![allow(missing_docs, unreachable_pub, reason = "a test program has no public interface")]

use testkit::{budget, rng};

mod clients;
mod crew;
mod net;
mod support;

mod cross_feature;
mod delivery;
mod faults;
mod jobs;
mod membership;
mod operations;
mod replication;
