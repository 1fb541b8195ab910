//! Decides whether the name in ENQUEUE IN or CANCEL IN, if it ends with `*`, is that of one queue or a prefix.
//!
//! It is a prefix unless some node has a queue of exactly that name. So the operation first runs for the exact name, as
//! every release understands it, and each node reports if it has no such queue. If all that answer report so, it runs
//! again for the prefix. Nodes before 0.11.0 report nothing, and so never get a prefix.

use crate::engine::store::Store;
use crate::engine::store::derived::DEAD_SUFFIX;
use crate::types::NodeSet;

/// Whether this node has jobs or dead letters of the queue `name`, or had any since the queue was last retired. Workers
/// that only wait for the name do not count.
pub(super) fn has_queue(store: &Store, name: &[u8]) -> bool {
    [name, &[name, DEAD_SUFFIX].concat()].into_iter().filter_map(|name| store.queues.find(name)).any(|id| {
        store.queues.has_jobs(id) || store.queues.queue(id).is_some_and(|queue| queue.jobs_in() > 0)
    })
}

/// What the nodes have reported about the exact name.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct NameReports {
    /// The nodes that have sent their count.
    pub(super) answered: NodeSet,
    pub(super) with_queue: NodeSet,
    pub(super) without_queue: NodeSet,
}

/// What a name that ends with `*` stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    Queue,
    Prefix,
    /// A node that does not know prefixes has answered.
    Unknown,
}

impl NameReports {
    /// Returns the meaning of the name, after the run for the exact name has handled `jobs` jobs.
    pub(super) fn meaning(&self, jobs: u64) -> Meaning {
        if jobs > 0 || !self.with_queue.is_empty() {
            Meaning::Queue
        } else if self.without_queue.contains_all(self.answered) {
            Meaning::Prefix
        } else {
            Meaning::Unknown
        }
    }
}
