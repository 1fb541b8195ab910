//! MOVE … WHERE: finding the waiting jobs that a filter lets pass, and sending them to the node that moves them.
//!
//! Few jobs of a long queue may match, so a node goes through its job table in pieces first, and then takes the matches by age.

use std::cell::Cell;
use std::collections::BTreeSet;

use super::moving::TICK;
use crate::bus::internal::Message;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::replication::ownership::transfer;
use crate::engine::runtime::JobIndex;
use crate::engine::store::{Job, JobScan, JobTable, Phase, Store};
use crate::types::{Ctime, Filter, JobId, Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// The pause between two pieces.
pub(crate) const SEARCH_PAUSE: Millis = Millis(1);
/// How often the node that moves asks the others, each of which then goes through all its jobs.
pub(crate) const SEARCH_EVERY: Millis = Millis(1000);

/// The message that asks other nodes for the jobs of a queue that a filter lets pass, or for all jobs of the queue.
pub(super) fn matches_request(queue: &[u8], filter: Option<&Filter>) -> Message<'static> {
    Message::NeedMatches { queue: queue.into(), filter: filter.map_or(&b""[..], Filter::text).into() }
}

/// One search.
#[derive(Debug)]
pub(crate) struct Matches {
    /// All jobs match if there is none.
    filter: Option<Filter>,
    scan: JobScan,
    found: BTreeSet<(Ctime, JobId)>,
    /// Whether a job may match whose body cannot be read.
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

    /// The message that makes the other nodes search.
    pub(super) fn request(&self, queue: &[u8]) -> Message<'static> {
        matches_request(queue, self.filter.as_ref())
    }

    /// Does a piece of the search.
    pub(crate) fn search(&mut self, store: &mut Store, queue: &[u8]) {
        let (slots, queue) = (store.agenda.scan_slots.take(), store.queues.find(queue));
        let waits = |job: &Job| Some(job.queue) == queue && job.phase == Phase::Queued;
        let by_body = self.filter.as_ref().filter(|filter| filter.reads_body()).zip(self.scan.cursor());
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

    /// The oldest match that still waits in the queue; none while the search lasts.
    pub(crate) fn next(&mut self, jobs: &JobTable) -> Option<JobIndex> {
        if self.is_searching() {
            return None;
        }
        let mut found = std::iter::from_fn(|| self.found.pop_first()).filter_map(|(_, id)| jobs.find(&id));
        found.find(|job| jobs[*job].phase == Phase::Queued)
    }

    /// A match could not be moved, and is the next one again.
    pub(super) fn put_back(&mut self, job: (Ctime, JobId)) {
        self.found.insert(job);
    }
}

/// Jobs that go to the MOVE of another node.
#[derive(Debug)]
struct Shipment {
    to: NodeId,
    queue: Box<[u8]>,
    matches: Matches,
    next_at: UnixMillis,
}

/// How many jobs one message of a shipment brings.
const BATCH: usize = 100;
/// How many shipments a node keeps: enough for a hundred users with all the MOVEs that they may have.
const MOST_SHIPMENTS: usize = 10_000;
/// How many of them go on in one iteration.
const SHIPMENTS_AT_ONCE: usize = 100;

/// What the MOVEs of other nodes have asked for.
#[derive(Debug, Default)]
pub(crate) struct Shipments(Vec<Shipment>);

impl Shipments {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.0.iter().map(|shipment| shipment.next_at).min()
    }
}

impl Shipments {
    /// NEEDMATCHES: another node moves jobs by a filter, or all jobs if the filter is empty.
    pub(crate) fn need_matches(&mut self, local: &mut Local, sender: NodeIndex, queue: &[u8], filter: &[u8]) {
        let to = local.nodes.id(sender);
        let is_known = self.0.iter().any(|shipment| shipment.to == to && *shipment.queue == *queue);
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

    pub(crate) fn go_on_shipping(&mut self, local: &mut Local, out: &mut Effects) {
        let mut shipments = std::mem::take(&mut self.0);
        shipments.sort_by_key(|shipment| shipment.next_at);
        let mut turns = 0..SHIPMENTS_AT_ONCE;
        shipments.retain_mut(|shipment| {
            shipment.next_at > local.store.now || turns.next().is_none() || ship_some(local, shipment, out)
        });
        self.0 = shipments;
    }
}

/// False when the shipment is over.
fn ship_some(local: &mut Local, shipment: &mut Shipment, out: &mut Effects) -> bool {
    let takers = local.nodes.without_leaving(local.nodes.responsive());
    let to = local.nodes.find_member(&shipment.to).filter(|node| takers.contains(*node));
    let Some(to) = to else { return false };
    if shipment.matches.is_searching() {
        shipment.matches.search(&mut local.store, &shipment.queue);
    }
    let matches = std::iter::from_fn(|| shipment.matches.next(&local.store.jobs));
    let jobs: Vec<JobIndex> =
        matches.filter(|job| !local.store.is_purged(&local.store.jobs[*job])).take(BATCH).collect();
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
    let jobs: Vec<JobIndex> = jobs.into_iter().filter(|job| local.store.take_out_of_turn(*job)).collect();
    transfer::send_to_queue(local, &jobs, to, out);
    shipment.next_at = local.store.now + TICK;
    true
}
