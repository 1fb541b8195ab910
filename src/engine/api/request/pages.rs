//! The requests that the server itself makes to other nodes, without a client's command: pages of jobs or
//! queues for the dashboard, and queue lookups for permission checks.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::pages::{Answer, PageRequest};
use crate::types::{JobId, Millis, NodeId};

/// How long to wait for a node before replying without its page.
pub(crate) const PAGE_TIMEOUT: Millis = Millis(1000);

/// The dashboard's request for one page from each of several nodes.
#[derive(Debug)]
pub struct AskPages {
    /// The request ID, which the reply repeats.
    pub ticket: u64,
    /// The nodes to ask, which may include this one, each with its request.
    pub pages: Vec<(NodeId, PageRequest)>,
}

/// The answers of the nodes that have answered [`AskPages`] in time.
#[derive(Clone, Debug)]
pub struct Answers {
    pub(crate) ticket: u64,
    /// In order of arrival.
    pub pages: Vec<(NodeId, Answer)>,
}

/// The result of asking the other nodes for the queues of some jobs.
#[derive(Clone, Debug, Default)]
pub struct FoundQueues {
    /// The queue of each job that was found.
    pub queues: BTreeMap<JobId, Vec<u8>>,
    /// The jobs that were not found while some member did not answer.
    pub unresolved: BTreeSet<JobId>,
}
