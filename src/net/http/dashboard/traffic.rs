//! The traffic between two samples of the cluster (`sampler.rs`).

use std::collections::HashMap;

use crate::types::{Activity, Millis};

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

    /// The subtraction saturates, because counters start again from zero when a node restarts.
    pub(super) fn growth_since(self, earlier: Counters) -> Counters {
        self.combine(earlier, u64::saturating_sub)
    }

    /// Returns the jobs that were enqueued in a queue, or published to a topic.
    pub(super) fn incoming(self) -> u64 {
        self.enqueued.saturating_add(self.published)
    }
}

/// Counters by the name of their queue. Queues with nothing but zeros are left out.
pub(super) type ByQueue = HashMap<Box<[u8]>, Counters>;

/// The traffic of the cluster between two samples.
#[derive(Clone, Debug, Default)]
pub(super) struct Interval {
    /// Zero until there have been two samples.
    pub(super) length: Millis,
    pub(super) queues: ByQueue,
}

impl Interval {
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
