//! Each job has one owner, which alone queues, delivers and times it (docs/internals/protocol/jobs.md, "Ownership").
//!
//! This file spreads and merges ownership records. `transfer.rs` hands a job to another node, `bids.rs` takes one, and
//! `takeover.rs` decides when.

pub(super) mod bids;
mod merge;
mod missing;
#[cfg(test)]
mod model;
mod recheck;
mod reports;
pub(super) mod resign;
mod restored;
mod resume;
pub(crate) mod rules;
pub(super) mod takeover;
pub(crate) mod transfer;

pub(super) use reports::report_no_replica;
pub(crate) use reports::{announce, announce_stop, live_job, report};
