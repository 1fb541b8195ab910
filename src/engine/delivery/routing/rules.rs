//! The decisions of routing, as pure functions.
//!
//! A *supplier* is a node with spare jobs. `rc1.rs` says which nodes count as RC1 here.

use crate::bus::MAX_JOBS;
use crate::bus::pulls::Pull;
use crate::engine::store::queue::demand::DeferredCall;

/// The minimum number of jobs that a node pulls into an empty queue.
const MIN_PULL_INTO_EMPTY: u32 = 8;
/// The most jobs of one queue that a node pulls for busy pattern workers. A larger request comes from idle ones.
pub(super) const MAX_PULL_FOR_BUSY_PATTERN: u32 = MIN_PULL_INTO_EMPTY - 1;

/// A coordinator's call for jobs. The store keeps it in the same form if it has to be deferred.
pub(super) type Call = DeferredCall;

/// What the supplier knows of the node to which a call tells it to send jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Receiver {
    /// It is the supplier itself.
    Myself,
    Available,
    /// It is unreachable, slow or leaving. It repeats its own demand, but not a poll.
    Unavailable,
}

/// Returns how many jobs the supplier reports as MISSING after it has sent `sent` jobs for a call, or `None` if it
/// reports nothing. The coordinator then looks for another supplier.
pub(super) fn missing_jobs(call: Call, sent: u32, receiver: Receiver) -> Option<u32> {
    debug_assert!(sent <= call.jobs, "{sent} jobs were sent for {call:?}");
    // One job is enough to answer a poll.
    let is_unanswered = if call.is_poll { sent == 0 } else { sent < call.jobs };
    let needs_other_supplier = match receiver {
        Receiver::Myself => false,
        Receiver::Available => true,
        Receiver::Unavailable => call.is_poll,
    };
    (is_unanswered && needs_other_supplier).then_some(call.jobs - sent)
}

/// The state of a queue that pulls jobs (`pulling.rs`).
#[derive(Clone, Copy, Debug)]
pub(super) struct PeriodicPull {
    pub(super) has_length_limit: bool,
    pub(super) is_empty: bool,
    /// How many jobs local workers have taken since the previous pull.
    pub(super) taken: u32,
    /// How many nodes are asked.
    pub(super) nodes: u32,
}

/// Returns how many jobs a pull requests from each node.
pub(super) fn pull_size(pull: PeriodicPull) -> u32 {
    let size = if pull.has_length_limit {
        // Imported jobs are never refused, so they must not overfill the queue.
        1
    } else if pull.is_empty {
        pull.taken.saturating_mul(2).max(MIN_PULL_INTO_EMPTY)
    } else {
        // Replace only the jobs that were taken, so that the backlog does not grow.
        pull.taken.div_ceil(pull.nodes.max(1)).max(1)
    };
    size.min(MAX_JOBS)
}

/// Returns how many of a queue's `spare` jobs to send for a PULL. Beyond those that workers wait for, a node with workers of its
/// own keeps half, and all for a periodic pull.
pub(super) fn answer_size(pull: Pull, spare: u32, has_workers: bool) -> u32 {
    let needed = pull.needed.min(spare);
    let rest = match has_workers {
        false => spare - needed,
        true if pull.needed > 0 => (spare - needed) / 2,
        true => 0,
    };
    (needed + pull.extra.min(rest)).min(MAX_JOBS)
}

/// Returns how many jobs to send to an RC1 node that has requested `requested`. It gets at most half of the
/// `available` ones, so that one request cannot empty the queue, but at least one.
pub(super) fn rc1_transfer_size(requested: u32, available: usize) -> usize {
    let requested = requested.clamp(1, MAX_JOBS) as usize;
    if available >= 2 * requested { requested } else { (available / 2).max(1) }
}
