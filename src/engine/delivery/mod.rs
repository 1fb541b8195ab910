//! Delivery: queued jobs reach workers, at this node or another, in their order and within their limits.

pub(crate) mod getjob;
pub(crate) mod groups;
pub(crate) mod lifecycle;
pub(crate) mod limits;
pub(crate) mod patterns;
pub(crate) mod routing;

use std::collections::BTreeSet;

use crate::engine::runtime::QueueId;
use crate::types::UnixMillis;
use getjob::waiters::Waiters;
use groups::Grouping;
use patterns::prefixes::Patterns;
use routing::Routing;

/// The workers that wait, and what has been asked of other nodes for them.
#[derive(Default)]
pub(crate) struct Delivery {
    waiters: Waiters,
    patterns: Patterns,
    routing: Routing,
    /// Queues, by the time at which their traffic between nodes is looked at again.
    queue_reviews: BTreeSet<(UnixMillis, QueueId)>,
    grouping: Grouping,
    /// The slot at which the limited queues are reviewed next, after links or members have changed.
    limits_scan: Option<usize>,
    /// Queues whose workers were blocked before the start barrier closed, and are served when it opens.
    held_by_start_barrier: BTreeSet<QueueId>,
    /// Queues of the GETJOB at hand; kept for its capacity.
    queue_buffer: Vec<QueueId>,
}
