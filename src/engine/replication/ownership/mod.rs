//! Gives each job one owner, which alone queues, delivers and times it (docs/internals/protocol/jobs.md, "Ownership").
//!
//! Each holder has an ownership record of the job: a version, the stage that the job is in at its owner, a due time
//! and the attempt counters. The version consists of the term, the owner and the step. The term grows with each
//! change of owner, and the step with each change that the owner makes. A new job's record is *implied* by its first
//! replica, and needs no message. A report carries a record to another node.
//!
//! The owner changes in two ways. It can *transfer* the job, by issuing the next term to another node. Or a holder
//! bids for the job, and takes it over unless another holder objects. A replica is *contested* if another node may be
//! about to own the job, so that this node must bid even if the record names it.
//!
//! # Invariants
//!
//! - The record with the higher version wins, and a node that receives an older record answers with its own.
//! - Two nodes own a job at the same time only if a bid has timed out. Once messages arrive again, one of them remains.
//! - A won bid skips a term, so it outranks a transfer that the former owner has issued meanwhile. A holder that has
//!   consented to a bid treats such a transfer to itself as void.
//! - No record undoes the commit of a prepared job.
//! - An at-most-once job is never taken over.
//!
//! # Reading order
//!
//! 1. `rules.rs` has the decisions, and `model.rs` checks them exhaustively.
//! 2. `reports.rs` sends records, `merge.rs` receives them, and `missing.rs` handles the answer that a node has no
//!    replica.
//! 3. `transfer.rs` gives a job to another node.
//! 4. `takeover.rs` decides when to bid, `bids.rs` runs the bid, and `resume.rs` decides how the winner continues the
//!    job.
//! 5. `restored.rs`, `resign.rs` and `recheck.rs` handle a restart, the removal of this node, and lost messages.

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
