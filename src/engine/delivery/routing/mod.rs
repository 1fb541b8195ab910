//! Routing: moves queued jobs to the nodes at which workers wait (docs/internals/protocol/routing.md, "Routing").
//!
//! Each queue has a coordinator (`local/coordinators.rs`). Nodes report to it their supply and their demand. The
//! coordinator matches the two, and calls on the supplier to transfer the jobs directly to the other node.
//!
//! Read the files in this order:
//!
//! 1. `matching.rs`: reports, matches and calls. It serves workers that block.
//! 2. `transfer.rs`: sends and counts the jobs.
//! 3. `polls.rs`: serves `GETJOB NOHANG`.
//! 4. `watching.rs` and `pulling.rs`: serve workers that never block, because they always find a local job.
//! 5. `reviews.rs`: repeats reports on a timer, and after the cluster has changed. `repeats.rs` batches those of limited
//!    queues.
//! 6. `bypass.rs`: does without a coordinator that stalls, and without any during a partial partition.
//! 7. `rc1.rs`: the protocol of nodes that are too old to support coordinators.
//!
//! `rules.rs` has their decisions on how many jobs to request and to send, as pure functions.
//!
//! Invariants:
//!
//! * The coordinator's directory is soft state. Nodes repeat their reports, so a lost message or a new coordinator only
//!   delays jobs.
//! * A [`Matching`] message from this node to itself is queued, and handled before the step ends.
//! * A queue has an entry in `Delivery::queue_reviews` exactly if its `Traffic::ask_at` is set, and with that time.

mod bypass;
mod matching;
pub(super) mod polls;
pub(super) mod pulling;
pub(super) mod rc1;
mod repeats;
mod reviews;
mod rules;
mod transfer;
pub(super) mod watching;

use crate::bus::Matching;
use crate::engine::runtime::QueueId;
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};
use repeats::Repeats;

/// The routing state that all queues share. Each queue has its own state in its `Traffic`.
#[derive(Debug, Default)]
pub(crate) struct Routing {
    /// The moving average of the time from a request for jobs to the arrival of a job.
    fetch_time: Millis,
    messages_to_self: Vec<MessageToSelf>,
    pub(super) totals: TransferTotals,
    /// The next slot of the queue table in the scan that reports to new coordinators, if that scan is running.
    coordinator_scan: Option<usize>,
    reminder_scan: Option<ReminderScan>,
    repeats: Repeats,
    /// The moving average of the time from a PULL to its answer, in quarters of a millisecond.
    pull_quarters: u64,
    /// The nodes that have left a PULL unanswered. No worker waits for them until they report their supply.
    silent: NodeSet,
    /// The nodes that have done so lately, and until when no worker waits for them even if they answer.
    slow: (NodeSet, UnixMillis),
}

/// A message between this node and the coordinator of a queue, where the coordinator is this node.
#[derive(Debug)]
struct MessageToSelf {
    queue_id: QueueId,
    message: Matching,
}

/// A running scan of the queue table that repeats each queue's supply and demand, which other nodes may have missed.
#[derive(Clone, Copy, Debug)]
struct ReminderScan {
    /// The members that have become reachable, and do not know which workers wait here.
    returned: NodeSet,
    next_slot: usize,
}

/// Routing statistics since the node started.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TransferTotals {
    /// The jobs that came from other nodes.
    pub(crate) imported: u64,
    /// The jobs that went to other nodes.
    pub(crate) exported: u64,
    /// The messages that this node has sent to route jobs.
    pub(crate) messages: u64,
}

impl Routing {
    /// Drops the state that refers to queues, after all queues were deleted.
    pub(super) fn forget_queues(&mut self) {
        self.messages_to_self.clear();
        self.coordinator_scan = None;
        self.repeats = Repeats::default();
    }

    /// Returns when the next batch of repeated reports is due.
    pub(super) fn repeats_at(&self) -> Option<UnixMillis> {
        self.repeats.send_at
    }

    /// Whether a scan is running.
    pub(super) fn has_work(&self) -> bool {
        self.coordinator_scan.is_some() || self.reminder_scan.is_some()
    }

    /// Adds the time that a requested job took to arrive to the moving average.
    fn note_fetch(&mut self, duration: Millis) {
        // The new sample has a weight of a quarter.
        self.fetch_time = Millis((3 * self.fetch_time.0 + duration.0) / 4);
    }

    pub(super) fn has_messages_to_self(&self) -> bool {
        !self.messages_to_self.is_empty()
    }

    /// Restarts the scan that reports to new coordinators. A node without peers needs none.
    pub(super) fn schedule_coordinator_scan(&mut self, has_peers: bool) {
        self.coordinator_scan = has_peers.then_some(0);
    }

    /// Restarts the reminder scan, because `nodes` have become reachable.
    pub(super) fn schedule_reminders(&mut self, nodes: NodeSet) {
        let returned = self.reminder_scan.map_or(nodes, |scan| scan.returned.union(nodes));
        self.reminder_scan = Some(ReminderScan { returned, next_slot: 0 });
    }

    pub(super) fn forget_node(&mut self, node: NodeIndex) {
        if let Some(scan) = &mut self.reminder_scan {
            scan.returned.remove(node);
        }
    }
}
