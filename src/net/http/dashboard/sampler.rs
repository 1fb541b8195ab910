//! Samples the cluster for the history, at a cost that depends on the queues that have changed.
//!
//! The sampler remembers each node's queues, and asks it only for the changed ones. It lists all queues of a node if it
//! has missed a sample of that node, or if the node's sums differ from its own, as after a queue was removed.
//!
//! Each node's counters are compared with that node's own earlier ones. A node that was silent for one of the two samples
//! contributes no traffic, so its lifetime totals never appear as a burst when it returns.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::cluster::{Sources, add_row, holds_only_dead_letters, totals_of};
use super::traffic::{ByQueue, Counters, Interval};
use crate::net::http::App;
use crate::net::http::mailbox::Unavailable;
use crate::types::pages::{Page, PageRequest};
use crate::types::{Activity, EndReason, Millis, NodeId, QueueFigures, UnixMillis};

/// A node reports the changes of so many more seconds than have passed since the last sample began.
const MARGIN_SECONDS: u64 = 2;
/// The removed queues that may be remembered, beyond as many as the last full list had.
const MAX_REMOVED: usize = 1000;

/// The cluster at one moment.
#[derive(Debug, Default)]
pub(super) struct Snapshot {
    /// The queues that have changed, have failed or delayed jobs, or were asked for.
    pub(super) rows: Vec<QueueFigures>,
    pub(super) totals: QueueFigures,
    /// The traffic since the previous sample.
    pub(super) traffic: Interval,
    pub(super) sources: Sources,
    pub(super) now: UnixMillis,
}

#[derive(Debug, Default)]
struct Queue {
    len: u64,
    in_flight: u64,
    counters: Counters,
}

/// What is remembered of one node.
#[derive(Debug, Default)]
struct Node {
    queues: HashMap<Box<[u8]>, Queue>,
    /// The sums over `queues` of the waiting and the leased jobs.
    sums: [u64; 2],
    /// How many queues the last full list had.
    listed: usize,
}

/// One node's part of the sample that is being taken.
#[derive(Debug, Default)]
struct Reading {
    node: Node,
    /// Whether the node was in the previous sample.
    has_baseline: bool,
    /// The rows that were counted from jobs.
    tallies: Vec<QueueFigures>,
    reported: BTreeSet<Box<[u8]>>,
    traffic: ByQueue,
    /// The sums that the node has reported.
    sums: [u64; 2],
    is_complete: bool,
}

#[derive(Debug, Default)]
pub(super) struct Sampler {
    /// The nodes of the previous sample.
    nodes: BTreeMap<NodeId, Node>,
    sampled_at: Option<UnixMillis>,
}

impl Sampler {
    /// Takes a sample. Its rows include the queues in `wanted`.
    pub(super) async fn sample(
        &mut self,
        app: &App,
        mut wanted: BTreeSet<Box<[u8]>>,
    ) -> Result<(Snapshot, Sources), Unavailable> {
        let now = app.event_loop.read(|_, now| now).await?;
        let length = self.sampled_at.replace(now).map_or(Millis(0), |earlier| now.since(earlier));
        let seconds = u8::try_from(length.secs_ceil() + MARGIN_SECONDS).ok();
        let (mut earlier, mut readings) = (std::mem::take(&mut self.nodes), BTreeMap::new());
        let take = |id, request: &PageRequest, page, next: &mut Option<PageRequest>| {
            readings
                .entry(id)
                .or_insert_with(|| Reading::after(earlier.remove(&id)))
                .take(request, page, next, seconds)
        };
        let (sources, _) = app.scan_nodes(PageRequest::Tallies { slot: 0 }, take).await?;
        let (mut rows, mut traffic) = (BTreeMap::new(), Interval { length, queues: ByQueue::new() });
        for (id, reading) in readings.into_iter().filter(|(_, reading)| reading.is_complete) {
            reading.tallies.into_iter().for_each(|row| add_row(&mut rows, row));
            for (name, growth) in reading.traffic {
                let sum = traffic.queues.entry(name).or_default();
                *sum = sum.plus(growth);
            }
            wanted.extend(reading.reported);
            self.nodes.insert(id, reading.node);
        }
        let sums = self.nodes.values().map(|node| figures(Box::default(), node.sums, 0));
        let totals = totals_of(rows.values().chain(&Vec::from_iter(sums)));
        wanted.extend(rows.keys().cloned());
        for name in wanted {
            for queue in self.nodes.values().filter_map(|node| node.queues.get(&name)) {
                add_row(
                    &mut rows,
                    figures(name.clone(), [queue.len, queue.in_flight], queue.counters.enqueued),
                );
            }
        }
        let rows = rows.into_values().filter(|row| !holds_only_dead_letters(row)).collect();
        Ok((Snapshot { rows, totals, traffic, sources, now }, sources))
    }
}

fn figures(name: Box<[u8]>, [len, in_flight]: [u64; 2], jobs_in: u64) -> QueueFigures {
    QueueFigures { name, len, in_flight, jobs_in, ..QueueFigures::default() }
}

impl Reading {
    fn after(earlier: Option<Node>) -> Reading {
        Reading { has_baseline: earlier.is_some(), node: earlier.unwrap_or_default(), ..Reading::default() }
    }

    /// Merges a page, and chooses the next request. `seconds` covers the time since the previous sample, if it can.
    fn take(
        &mut self,
        request: &PageRequest,
        page: Page,
        next: &mut Option<PageRequest>,
        seconds: Option<u8>,
    ) {
        match (request, page) {
            (PageRequest::Tallies { .. }, Page::Queues(rows)) => {
                self.tallies.extend(rows);
                if let (Some(PageRequest::Queues { .. }), Some(seconds)) =
                    (&next, seconds.filter(|_| self.has_baseline))
                {
                    *next = Some(PageRequest::Changes { slot: 0, seconds });
                }
            }
            (_, Page::Changes(queues, sum)) => {
                queues.into_iter().for_each(|(row, activity)| self.update(row, Some(activity)));
                let [len, in_flight] = self.sums;
                self.sums = [len.saturating_add(sum.len), in_flight.saturating_add(sum.in_flight)];
                let is_exact = self.sums == self.node.sums
                    && self.node.queues.len() <= 2 * self.node.listed + MAX_REMOVED;
                if next.is_none() && !is_exact {
                    self.reported.clear();
                    *next = Some(PageRequest::Queues { slot: 0 });
                }
            }
            (_, Page::Queues(rows)) => {
                rows.into_iter().for_each(|row| self.update(row, None));
                if next.is_none() {
                    self.forget_unreported();
                    *next = Some(PageRequest::Activity { slot: 0 });
                }
            }
            (_, Page::Activity(rows)) => rows
                .into_iter()
                .for_each(|(name, activity)| self.count(name, |known| Counters { activity, ..known })),
            _ => {}
        }
        self.is_complete = next.is_none();
    }

    /// Replaces what is remembered of a queue.
    fn update(&mut self, row: QueueFigures, activity: Option<Activity>) {
        let (queue, [len, in_flight]) =
            (self.node.queues.entry(row.name.clone()).or_default(), self.node.sums);
        self.node.sums = [
            len.wrapping_sub(queue.len).wrapping_add(row.len),
            in_flight.wrapping_sub(queue.in_flight).wrapping_add(row.in_flight),
        ];
        (queue.len, queue.in_flight) = (row.len, row.in_flight);
        self.reported.insert(row.name.clone());
        let (enqueued, published, delivered) =
            (row.jobs_in, row.ended.by(EndReason::Distributed), row.jobs_out);
        self.count(row.name, |known| Counters {
            enqueued,
            published,
            delivered,
            activity: activity.unwrap_or(known.activity),
        });
    }

    /// Changes a queue's counters, and adds their growth to the traffic.
    fn count(&mut self, name: Box<[u8]>, change: impl FnOnce(Counters) -> Counters) {
        let Some(Queue { counters, .. }) = self.node.queues.get_mut(&name) else { return };
        let earlier = std::mem::replace(counters, change(*counters));
        let growth = counters.growth_since(earlier);
        if self.has_baseline && growth != Counters::default() {
            let sum = self.traffic.entry(name).or_default();
            *sum = sum.plus(growth);
        }
    }

    /// Forgets the queues that a full list has left out.
    fn forget_unreported(&mut self) {
        let Node { queues, sums, listed } = &mut self.node;
        queues.retain(|name, _| self.reported.contains(name));
        let add = |[len, in_flight]: [u64; 2], queue: &Queue| {
            [len.wrapping_add(queue.len), in_flight.wrapping_add(queue.in_flight)]
        };
        (*sums, *listed) = (queues.values().fold([0; 2], add), queues.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHANGES: PageRequest = PageRequest::Changes { slot: 0, seconds: 4 };

    fn row(name: &str, len: u64, jobs_in: u64) -> QueueFigures {
        figures(name.as_bytes().into(), [len, 0], jobs_in)
    }

    /// Gives a reading its last page of one kind, and returns the next request.
    fn give(reading: &mut Reading, request: PageRequest, page: Page) -> Option<PageRequest> {
        let mut next = None;
        reading.take(&request, page, &mut next, Some(4));
        next
    }

    fn listed(earlier: Option<Node>, rows: Vec<QueueFigures>) -> Reading {
        let mut reading = Reading::after(earlier);
        give(&mut reading, PageRequest::Queues { slot: 0 }, Page::Queues(rows));
        reading
    }

    #[test]
    fn the_counters_of_a_node_that_returns_or_restarts_are_not_traffic() {
        let growth = |before: Option<u64>, after| {
            let earlier = before.map(|jobs| listed(None, vec![row("q", 0, jobs)]).node);
            listed(earlier, vec![row("q", 0, after)])
                .traffic
                .values()
                .map(|traffic| traffic.enqueued)
                .sum::<u64>()
        };
        assert_eq!([growth(Some(3000), 3002), growth(None, 3000), growth(Some(3000), 0)], [2, 0, 0]);
    }

    #[test]
    fn all_queues_are_listed_only_if_the_changes_do_not_explain_the_sums() {
        for (sum, is_enough) in [(12, true), (7, false)] {
            let mut reading =
                Reading::after(Some(listed(None, vec![row("busy", 1, 1), row("quiet", 5, 5)]).node));
            let page =
                Page::Changes(vec![(row("busy", 7, 7), Activity::default())], Box::new(row("", sum, 0)));
            assert_eq!(
                give(&mut reading, CHANGES, page),
                (!is_enough).then_some(PageRequest::Queues { slot: 0 })
            );
            if !is_enough {
                give(&mut reading, PageRequest::Queues { slot: 0 }, Page::Queues(vec![row("busy", 7, 7)]));
            }
            assert_eq!(reading.node.sums, [sum, 0]);
            assert_eq!(Vec::from_iter(reading.traffic.values().map(|traffic| traffic.enqueued)), [6]);
        }
    }
}
