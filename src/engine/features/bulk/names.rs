//! Decides whether the name in ENQUEUE IN or CANCEL IN, if it ends with `*`, is that of one queue or a prefix.
//!
//! It is a prefix unless some node has a queue of exactly that name. So the operation first runs for the exact name,
//! and each node reports if it has no such queue. If all that answer report so, it runs
//! again for the prefix.

use std::collections::BTreeMap;

use crate::engine::store::Store;
use crate::engine::store::derived::DEAD_SUFFIX;
use crate::types::{Millis, NodeSet, UnixMillis};

/// How long a name stays that of one queue after the queue was last found.
const RETENTION: Millis = Millis(24 * 3_600_000);
const MAX_KNOWN_QUEUES: usize = 1000;
const MAX_KNOWN_NAME_LEN: usize = 1024;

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

/// The names that have turned out to be queues, each with the time until which that counts.
///
/// Say that CANCEL IN removes the last jobs of a queue that is named `a*`, or that the only node with this queue falls
/// silent. If the client repeats the command, no node reports the queue. Without this memory, the name would now be a
/// prefix, and the command would cancel the jobs of `ab`.
#[derive(Debug, Default)]
pub(super) struct KnownQueues(BTreeMap<Box<[u8]>, UnixMillis>);

impl KnownQueues {
    /// Returns the meaning of a name for which the nodes' reports say `reported`.
    pub(super) fn meaning(&mut self, name: &[u8], reported: Meaning, now: UnixMillis) -> Meaning {
        self.0.retain(|_, until| *until > now);
        let is_known = self.0.contains_key(name);
        let has_room = self.0.len() < MAX_KNOWN_QUEUES && name.len() <= MAX_KNOWN_NAME_LEN;
        if reported == Meaning::Queue && (is_known || has_room) {
            self.0.insert(name.into(), now + RETENTION);
        }
        if is_known { Meaning::Queue } else { reported }
    }
}
