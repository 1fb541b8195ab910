//! Converts the counters of queues to the traffic between two samples of the cluster.
//!
//! Each node's counters are compared with that node's own earlier ones. A node that was silent for one of the two samples
//! contributes nothing, so its lifetime totals never appear as a burst when it returns.

use std::collections::{BTreeMap, HashMap};

use crate::types::{Activity, Millis, NodeId};

/// A queue's counters: either one node's totals since it started, or all nodes' increase during an [`Interval`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counters {
    pub(super) enqueued: u64,
    /// Jobs that were added to the queue as a topic.
    pub(super) published: u64,
    pub(super) delivered: u64,
    /// Failed deliveries, and the waiting and running times.
    pub(super) activity: Activity,
}

impl Counters {
    fn combine(self, other: Counters, operation: fn(u64, u64) -> u64) -> Counters {
        let (ours, theirs) = (self.activity, other.activity);
        Counters {
            enqueued: operation(self.enqueued, other.enqueued),
            published: operation(self.published, other.published),
            delivered: operation(self.delivered, other.delivered),
            activity: Activity {
                failed: operation(ours.failed, theirs.failed),
                waits: operation(ours.waits, theirs.waits),
                wait_ms: operation(ours.wait_ms, theirs.wait_ms),
                runs: operation(ours.runs, theirs.runs),
                run_ms: operation(ours.run_ms, theirs.run_ms),
            },
        }
    }

    pub(super) fn plus(self, other: Counters) -> Counters {
        self.combine(other, u64::saturating_add)
    }

    /// Returns the jobs that were enqueued in a queue, or published to a topic.
    pub(super) fn incoming(self) -> u64 {
        self.enqueued.saturating_add(self.published)
    }
}

/// Counters by the name of their queue. Queues with nothing but zeros are left out.
pub(super) type ByQueue = HashMap<Box<[u8]>, Counters>;

/// The counters of each node that has reported all its queues.
pub(super) type ByNode = BTreeMap<NodeId, ByQueue>;

/// The traffic of the cluster between two samples.
#[derive(Debug, Default)]
pub(super) struct Interval {
    /// Zero until there have been two samples.
    pub(super) length: Millis,
    pub(super) queues: ByQueue,
}

impl Interval {
    pub(super) fn between(before: &ByNode, after: &ByNode, length: Millis) -> Interval {
        let mut queues = ByQueue::new();
        for (earlier, later) in after.iter().filter_map(|(node, later)| Some((before.get(node)?, later))) {
            for (name, counters) in later {
                // The subtraction saturates, because counters start again from zero when a node restarts.
                let growth =
                    counters.combine(earlier.get(name).copied().unwrap_or_default(), u64::saturating_sub);
                if growth != Counters::default() {
                    let sum = queues.entry(name.clone()).or_default();
                    *sum = sum.plus(growth);
                }
            }
        }
        Interval { length, queues }
    }

    pub(super) fn of(&self, queue: &[u8]) -> Counters {
        self.queues.get(queue).copied().unwrap_or_default()
    }

    /// Returns the traffic of the selected queues together. A published job counts only in the queues that receive it.
    pub(super) fn total(&self, selects: impl Fn(&[u8]) -> bool) -> Counters {
        let selected = self.queues.iter().filter(|(name, _)| selects(name));
        Counters {
            published: 0,
            ..selected.fold(Counters::default(), |sum, (_, counters)| sum.plus(*counters))
        }
    }

    /// Converts a count of this interval to a rate. Returns `None` until there have been two samples.
    pub(super) fn per_second(&self, count: u64) -> Option<f64> {
        (self.length.0 > 0).then(|| count as f64 * 1000.0 / self.length.0 as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One queue, with this many enqueued jobs on each of these nodes.
    fn sample(nodes: &[(u8, u64)]) -> ByNode {
        let queue =
            |enqueued| ByQueue::from([(b"q"[..].into(), Counters { enqueued, ..Counters::default() })]);
        nodes.iter().map(|(node, enqueued)| (NodeId::from_bytes([*node; 20]), queue(*enqueued))).collect()
    }

    #[test]
    fn the_counters_of_a_node_that_returns_or_restarts_are_not_traffic() {
        let growth = |before, after| {
            Interval::between(&sample(before), &sample(after), Millis(2000)).of(b"q").enqueued
        };
        assert_eq!(growth(&[(1, 10), (2, 3000)], &[(1, 15), (2, 3002)]), 7);
        assert_eq!(growth(&[(1, 10)], &[(1, 15), (2, 3000)]), 5);
        assert_eq!(growth(&[(1, 10), (3, 0)], &[(1, 15), (2, 3000)]), 5);
        assert_eq!(growth(&[(1, 10), (2, 3000)], &[(1, 15), (2, 0)]), 5);
    }
}
