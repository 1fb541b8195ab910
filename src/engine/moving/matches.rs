//! MOVE … WHERE: finding the waiting jobs that a filter lets pass, and sending them to the node that moves them.
//!
//! Few jobs of a long queue may match, so a node goes through its job table in pieces first, and then takes the matches by age.

use std::collections::BTreeSet;

use super::super::Engine;
use super::super::effect::{Effects, Outgoing};
use super::super::job::JobIndex;
use super::super::request::JobState;
use super::{BATCH, MOST_TASKS, TURN};
use crate::bus::Message;
use crate::types::{Ctime, Filter, JobId, Millis, NodeId, NodeIndex, UnixMillis};

/// How many slots of the job table one piece of a search looks at.
const SLOTS: usize = 4096;
/// The pause between two pieces.
pub(super) const PAUSE: Millis = Millis(1);
/// How often the node that moves asks the others, each of which then goes through all its jobs.
pub(super) const ASK_EVERY: Millis = Millis(1000);

/// The message that asks other nodes for the jobs of a queue that a filter lets pass, or for all jobs of the queue.
pub(super) fn request(queue: &[u8], filter: Option<&Filter>) -> Message<'static> {
    Message::NeedMatches { queue: queue.into(), filter: filter.map_or(&b""[..], Filter::text).into() }
}

/// One search.
#[derive(Debug)]
pub(super) struct Matches {
    /// All jobs match if there is none.
    filter: Option<Filter>,
    /// Where the search goes on; `None` when it has seen all jobs.
    cursor: Option<u64>,
    found: BTreeSet<(Ctime, JobId)>,
}

impl Matches {
    pub(super) fn new(filter: Option<Filter>) -> Matches {
        Matches { filter, cursor: Some(0), found: BTreeSet::new() }
    }

    pub(super) fn is_searching(&self) -> bool {
        self.cursor.is_some()
    }

    /// Begins another search, and returns the message that makes the other nodes search too.
    pub(super) fn begin_again(&mut self, queue: &[u8]) -> Message<'static> {
        self.cursor = Some(0);
        request(queue, self.filter.as_ref())
    }

    /// The oldest match that still waits in the queue. While the search lasts: does a piece of it, and has none.
    pub(super) fn next(&mut self, engine: &Engine, queue: &[u8]) -> Option<JobIndex> {
        let jobs = &engine.jobs;
        if let Some(cursor) = self.cursor {
            let name = engine.queues.find(queue);
            let next = jobs.scan(cursor, SLOTS, |_, job| {
                if Some(job.queue) == name
                    && job.state == JobState::Queued
                    && self.filter.as_ref().is_none_or(|filter| filter.admits(jobs.extras(job)))
                {
                    self.found.insert(job.order());
                }
                true
            });
            self.cursor = Some(next).filter(|next| *next > 0);
        }
        if self.is_searching() {
            return None;
        }
        let mut found = std::iter::from_fn(|| self.found.pop_first()).filter_map(|(_, id)| jobs.find(&id));
        found.find(|job| jobs[*job].state == JobState::Queued)
    }
}

/// Jobs that go to the MOVE of another node.
#[derive(Debug)]
pub(in super::super) struct Shipment {
    to: NodeId,
    queue: Box<[u8]>,
    matches: Matches,
    next_at: UnixMillis,
}

impl Engine {
    /// NEEDMATCHES: another node moves jobs by a filter, or all jobs if the filter is empty.
    pub(in super::super) fn need_matches(&mut self, sender: NodeIndex, queue: &[u8], filter: &[u8]) {
        let to = self.nodes.id(sender);
        let is_known = self.shipments.iter().any(|shipment| shipment.to == to && *shipment.queue == *queue);
        if let Ok(filter) = (!filter.is_empty()).then(|| Filter::parse(filter)).transpose()
            && !is_known
            && self.shipments.len() < MOST_TASKS
        {
            self.shipments.push(Shipment {
                to,
                queue: queue.into(),
                matches: Matches::new(filter),
                next_at: self.now,
            });
            self.work_by(self.now);
        }
    }

    pub(in super::super) fn next_shipment(&self) -> Option<UnixMillis> {
        self.shipments.iter().map(|shipment| shipment.next_at).min()
    }

    pub(in super::super) fn go_on_shipping(&mut self, out: &mut Effects) {
        let mut shipments = std::mem::take(&mut self.shipments);
        shipments.retain_mut(|shipment| shipment.next_at > self.now || self.ship_some(shipment, out));
        self.shipments = shipments;
    }

    /// False when the shipment is over.
    fn ship_some(&mut self, shipment: &mut Shipment, out: &mut Effects) -> bool {
        let to = self.nodes.find_member(&shipment.to).filter(|node| self.able_to_tell().contains(*node));
        let Some(to) = to else { return false };
        let jobs: Vec<JobIndex> = std::iter::from_fn(|| shipment.matches.next(self, &shipment.queue))
            .take(BATCH as usize)
            .collect();
        if jobs.is_empty() {
            shipment.next_at = self.now + PAUSE;
            return shipment.matches.is_searching();
        }
        let mark = out.images_mark();
        jobs.into_iter().for_each(|job| self.deliver_out_of_turn(job, to, out));
        let images = out.images_since(mark);
        shipment.next_at = self.now + TURN;
        self.send(to, Outgoing::YourJobs { images }, out)
    }
}
