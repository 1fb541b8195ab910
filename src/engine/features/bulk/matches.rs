//! MOVE … WHERE: finds the waiting jobs that match a filter, and sends them to the node that runs the MOVE.
//!
//! Only a few jobs of a long queue may match, so a node first scans its job table in batches, and then takes the
//! matches oldest first.

use std::cell::Cell;
use std::collections::BTreeSet;

use super::moving::TICK;
use crate::bus::internal::Message;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::replication::ownership::transfer;
use crate::engine::runtime::{Bulk, JobIndex};
use crate::engine::store::{Job, JobScan, JobTable, Phase, Store};
use crate::types::{Ctime, Filter, JobId, Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// The time between two batches of a search.
pub(crate) const SEARCH_PAUSE: Millis = Millis(1);
/// How often the node that runs the MOVE asks the others for matches. Each request makes them scan all their jobs.
pub(crate) const SEARCH_EVERY: Millis = Millis(1000);

/// Builds the message that asks other nodes for a queue's jobs that match `filter`, or for all its jobs.
pub(super) fn matches_request(queue: &[u8], filter: Option<&Filter>) -> Message<'static> {
    Message::NeedMatches { queue: queue.into(), filter: filter.map_or(&b""[..], Filter::text).into() }
}

/// The state of one search of the job table.
#[derive(Debug)]
pub(crate) struct Matches {
    /// `None` matches all jobs.
    filter: Option<Filter>,
    scan: JobScan,
    found: BTreeSet<(Ctime, JobId)>,
    /// Whether the filter could not be applied to some job because its body is unreadable.
    pub(super) has_unreadable: bool,
}

impl Matches {
    pub(crate) fn new(filter: Option<Filter>) -> Matches {
        Matches { filter, scan: JobScan::START, found: BTreeSet::new(), has_unreadable: false }
    }

    pub(super) fn is_searching(&self) -> bool {
        self.scan.is_running()
    }

    /// Begins another search, and returns the message that makes the other nodes search too.
    pub(super) fn begin_again(&mut self, queue: &[u8]) -> Message<'static> {
        self.scan = JobScan::START;
        self.request(queue)
    }

    /// Builds the message that makes the other nodes search.
    pub(super) fn request(&self, queue: &[u8]) -> Message<'static> {
        matches_request(queue, self.filter.as_ref())
    }

    /// Scans the next batch of job slots.
    pub(crate) fn search(&mut self, store: &mut Store, queue: &[u8]) {
        let (slots, queue) = (store.agenda.scan_slots.take(), store.queues.find(queue));
        let waits = |job: &Job| Some(job.queue) == queue && job.phase == Phase::Queued;
        let by_body = self.filter.as_ref().filter(|filter| filter.reads_body()).zip(self.scan.cursor());
        // If the filter reads bodies, stop before the first job whose body has yet to be read from disk.
        let end = by_body.and_then(|(filter, cursor)| store.filterable_slots((cursor, slots), filter, waits));
        let jobs = &store.jobs;
        let verdict = |job: &Job| {
            self.filter
                .as_ref()
                .map_or(Ok(true), |filter| store.spill.for_filters.verdict(&store.jobs, job, filter))
        };
        let is_unreadable = Cell::new(false);
        let found = self.scan.next_before(jobs, slots, end, |job| {
            waits(job) && verdict(job).inspect_err(|_| is_unreadable.set(true)).unwrap_or(false)
        });
        self.has_unreadable |= is_unreadable.get();
        self.found.extend(found.into_iter().map(|job| jobs[job].order()));
    }

    /// Takes the oldest match that is still queued. Returns `None` until the scan has finished.
    pub(crate) fn next(&mut self, jobs: &JobTable) -> Option<JobIndex> {
        if self.is_searching() {
            return None;
        }
        let mut found = std::iter::from_fn(|| self.found.pop_first()).filter_map(|(_, id)| jobs.find(&id));
        found.find(|job| jobs[*job].phase == Phase::Queued)
    }

    /// Puts back a match that could not be moved, so that it is retried next.
    pub(super) fn put_back(&mut self, job: (Ctime, JobId)) {
        self.found.insert(job);
    }
}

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
}

impl Shipments {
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
