//! What the driver asks of other nodes for its own purposes.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::{JobId, JobSearch, Millis, NodeId};

/// How long a node may be silent before a reply does without it.
pub(crate) const PAGE_TIMEOUT: Millis = Millis(1000);

/// The dashboard wants one page from each of some nodes.
#[derive(Debug)]
#[non_exhaustive]
pub struct AskPages {
    /// The reply repeats it.
    pub ticket: u64,
    /// The nodes, which may include this one, and where their last pages have ended.
    pub cursors: Vec<(NodeId, u64)>,
    /// The jobs that are looked for; `None` asks for all queues.
    pub search: Option<JobSearch<'static>>,
}

/// What the other nodes have said about some jobs.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct FoundQueues {
    /// The queue of each job that was found.
    pub queues: BTreeMap<JobId, Vec<u8>>,
    /// The jobs that were not found while some member did not answer.
    pub unresolved: BTreeSet<JobId>,
}
