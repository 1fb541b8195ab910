//! Sends the waiting jobs of a queue to another node that runs a MOVE. Such a transfer is a *shipment*.
//!
//! 1. That node sends NEEDMATCHES, with the MOVE's filter if it has one.
//! 2. This node searches its jobs (`matches.rs`), and transfers the matches in batches, oldest first.
//! 3. SHIPPED reports that none is left.

use super::matches::{Matches, SEARCH_PAUSE};
use super::moving::TICK;
use crate::bus::Message;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::replication::ownership::transfer;
use crate::engine::runtime::{Bulk, JobIndex};
use crate::types::{Filter, NodeId, NodeIndex, NodeSet, UnixMillis};

/// A transfer of matching jobs to the node that runs a MOVE.
#[derive(Debug)]
struct Shipment {
    to: NodeId,
    queue: Box<[u8]>,
    matches: Matches,
    next_at: UnixMillis,
}

/// The most jobs in one message of a shipment.
const BATCH: usize = 100;
/// The most concurrent shipments on a node: enough for a hundred users who each run as many MOVEs as they may.
const MOST_SHIPMENTS: usize = 10_000;
/// The most shipments that advance in one event-loop iteration.
const SHIPMENTS_AT_ONCE: usize = 100;

/// The shipments that other nodes have requested for their MOVEs.
#[derive(Debug, Default)]
pub(crate) struct Shipments(Vec<Shipment>);

impl Shipments {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.0.iter().map(|shipment| shipment.next_at).min()
    }

    /// Handles NEEDMATCHES: starts a shipment of the jobs that match `filter`, or of all jobs if it is empty.
    pub(crate) fn need_matches(&mut self, local: &mut Local, sender: NodeIndex, queue: &[u8], filter: &[u8]) {
        let to = local.nodes.id(sender);
        let is_known = self.0.iter().any(|shipment| shipment.to == to && *shipment.queue == *queue);
        // Ignore the request if its filter cannot be parsed, its shipment is running, or there are too many shipments.
        if let Ok(filter) = (!filter.is_empty()).then(|| Filter::parse(filter)).transpose()
            && !is_known
            && self.0.len() < MOST_SHIPMENTS
        {
            local.store.spill.for_filters.forget_failed_reads();
            self.0.push(Shipment {
                to,
                queue: queue.into(),
                matches: Matches::new(filter),
                next_at: local.store.now,
            });
            local.store.agenda.work_by(local.store.now);
        }
    }

    /// Advances the due shipments, beginning with those that have been due longest.
    pub(crate) fn continue_shipping(&mut self, local: &mut Local, out: &mut Effects) {
        let mut shipments = std::mem::take(&mut self.0);
        shipments.sort_by_key(|shipment| shipment.next_at);
        // Keep the shipments that are not due, that get no turn in this call, or that have not ended after their turn.
        let mut turns = 0..SHIPMENTS_AT_ONCE;
        shipments.retain_mut(|shipment| {
            let is_due = shipment.next_at <= local.store.now && local.rt.windows.is_open(Bulk::Shipment);
            !is_due || turns.next().is_none() || ship_some(local, shipment, out)
        });
        self.0 = shipments;
    }
}

/// Continues a shipment's search, or sends its next batch. Returns false when the shipment has ended.
fn ship_some(local: &mut Local, shipment: &mut Shipment, out: &mut Effects) -> bool {
    let takers = local.nodes.request_recipients().without(local.nodes.departing_holders());
    let to = local.nodes.find_member(&shipment.to).filter(|node| takers.contains(*node));
    let Some(to) = to else { return false };
    if shipment.matches.is_searching() {
        shipment.matches.search(&mut local.store, &shipment.queue);
    }
    let mut jobs = Vec::new();
    while jobs.len() < BATCH
        && local.rt.windows.is_open(Bulk::Shipment)
        && let Some(job) = shipment.matches.next(&local.store.jobs)
    {
        if !local.store.is_purged(&local.store.jobs[job]) {
            local.rt.windows.count(Bulk::Shipment, transfer::bytes_to_send(&local.store, job, to));
            jobs.push(job);
        }
    }
    if jobs.is_empty() {
        shipment.next_at = local.store.now + SEARCH_PAUSE;
        if !shipment.matches.is_searching() {
            let end = Message::Shipped {
                queue: shipment.queue.to_vec().into(),
                is_partial: shipment.matches.has_unreadable,
            };
            local.nodes.send_if_supported(NodeSet::only(to), &end, out);
        }
        return shipment.matches.is_searching();
    }
    let jobs: Vec<JobIndex> =
        jobs.into_iter().filter(|job| local.store.take_specific_for_node(*job)).collect();
    transfer::send_to_queue(local, &jobs, to, out);
    // After a batch that has filled the send window, the link sets the pace.
    shipment.next_at =
        local.store.now + if local.rt.windows.is_open(Bulk::Shipment) { TICK } else { SEARCH_PAUSE };
    true
}
