//! Engines in one process that make a cluster: joining, failing, moving, leaving, forgetting, the odd ones, and the life
//! of a job on several nodes.
#![allow(missing_docs, unreachable_pub, reason = "a test program has no public interface")]

use testkit::{budget, rng};

mod acks;
mod arbitration;
mod away;
mod backlog;
mod batch_fetches;
mod batches;
mod combined;
mod copies;
mod dead_letters;
mod disks;
mod edges;
mod ends;
mod extras;
mod failing;
mod faults;
mod federation;
mod filters;
mod forgetting;
mod global;
mod groups;
mod growth;
mod invalid_messages;
mod joining;
mod keys;
mod leaving;
mod leftovers;
mod limits;
mod load;
mod matching;
mod medley;
mod moves;
mod net;
mod networks;
mod node_changes;
mod order;
mod patterns;
mod policy;
mod policy_space;
mod prepared;
mod promises;
mod removals;
mod repair;
mod replacing;
mod replay;
mod resends;
mod rest;
mod rollouts;
mod scaling;
mod schedules;
mod searches;
mod selection;
mod sentinel;
mod shares;
mod sick;
mod talk;
mod throttling;
mod topics;
mod uncounted;

// What an operator sees of all jobs, and does to them.
mod orders;
mod pieces;
