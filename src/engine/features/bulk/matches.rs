//! MOVE … WHERE: finds the waiting jobs that match a filter. `shipments.rs` sends them to the node that runs the MOVE.
//!
//! Only a few jobs of a long queue may match, so a node first scans its job table in batches, and then takes the
//! matches oldest first.

use std::collections::BTreeSet;

use crate::bus::Message;
use crate::engine::runtime::JobIndex;
use crate::engine::store::{Job, JobScan, JobTable, Phase, Store};
use crate::types::{Ctime, Filter, JobId, Millis};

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
        let is_waiting = |job: &Job| Some(job.queue) == queue && job.phase == Phase::Queued;
        // If the filter reads bodies, stop before the first job whose body has yet to be read from disk.
        let end = match (&self.filter, self.scan.cursor()) {
            (Some(filter), Some(cursor)) if filter.reads_body() => {
                store.filterable_slots(cursor, slots, filter, is_waiting)
            }
            _ => None,
        };
        for index in self.scan.next_before(&store.jobs, slots, end, is_waiting) {
            self.add_if_matching(store, &store.jobs[index]);
        }
    }

    /// Applies the filter to a waiting job, and records the result.
    fn add_if_matching(&mut self, store: &Store, job: &Job) {
        let verdict = match &self.filter {
            Some(filter) => store.spill.for_filters.verdict(&store.jobs, job, filter),
            None => Ok(true),
        };
        match verdict {
            Ok(true) => _ = self.found.insert(job.order()),
            Ok(false) => {}
            Err(_) => self.has_unreadable = true,
        }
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
    pub(super) fn put_back(&mut self, created: Ctime, job: JobId) {
        self.found.insert((created, job));
    }
}
