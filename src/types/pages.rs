//! The pages in which a node reports its queues and jobs to the dashboard of any node. `bus/batch/pages.rs` encodes
//! them.
//!
//! Each answer names the request for the next page, so the answering node keeps no state.

use super::failure::{FailureGroup, FailureKey};
use super::search::Search;
use super::{Activity, FoundJob, JobId, QueueFigures};

/// A request for one page. `slot` is the position in the node's table of jobs or queues at which the page begins.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the fields are the same in most variants, and are described above")]
pub enum PageRequest {
    /// The unfinished jobs that match. If the search includes completed jobs, `Outcomes` follows the last page.
    Jobs { search: Search, slot: u64 },
    /// The completion records that match.
    Outcomes { search: Search, position: u64 },
    /// The state and queue of each of these jobs, without its body. The answer is [`Page::Jobs`].
    States(Vec<JobId>),
    /// The statistics of queues that are counted from their jobs. The answer is [`Page::Queues`], and `Queues` follows
    /// the last page.
    Tallies { slot: u64 },
    /// The statistics that queues maintain.
    Queues { slot: u64 },
    /// The dead letters and retrying jobs, grouped by their errors.
    Failures { slot: u64 },
    /// The failure and duration counters of queues.
    Activity { slot: u64 },
    /// The statistics and counters of the queues that have changed within so many seconds, or since the node was last
    /// asked this by anyone.
    Changes { slot: u64, seconds: u8 },
    /// Data that only the node's network layer has.
    Report(Report),
}

impl PageRequest {
    pub(crate) fn search_mut(&mut self) -> Option<&mut Search> {
        match self {
            PageRequest::Jobs { search, .. } | PageRequest::Outcomes { search, .. } => Some(search),
            _ => None,
        }
    }
}

/// What a node's network layer can report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Report {
    /// The node's version, resource use and conditions.
    Node,
    /// One page of workers, from this connection slot on.
    Workers(u32),
}

/// The content of one page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Page {
    /// The jobs that match.
    Jobs(Matches),
    /// Every holder of a job has its record, so the page also has a fingerprint of each match, by which the requester
    /// counts it once.
    Outcomes(Matches, Vec<u64>),
    /// A queue may appear several times, each time for different jobs, so its entries must be summed.
    Queues(Vec<QueueFigures>),
    /// The failed jobs, grouped by what they have in common.
    Failures(Vec<(FailureKey, FailureGroup)>),
    /// Each queue's name with its counters.
    Activity(Vec<(Box<[u8]>, Activity)>),
    /// The changed queues, and the waiting and leased jobs of all queues in the page's slots.
    Changes(Vec<(QueueFigures, Activity)>, Box<QueueFigures>),
    /// JSON text. It is `None` from the engine.
    Report(Option<Box<[u8]>>),
}

impl Page {
    /// Returns the jobs or completion records on the page.
    pub(crate) fn into_matches(self) -> Matches {
        match self {
            Page::Jobs(matches) | Page::Outcomes(matches, _) => matches,
            _ => Matches::default(),
        }
    }
}

/// What a search has found on one page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Matches {
    /// How many match, including those outside the requested range.
    pub count: u64,
    /// The matches in the requested range, sorted.
    pub jobs: Vec<FoundJob<'static>>,
}

/// A node's answer to a [`PageRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The page that was requested.
    pub page: Page,
    /// The request for the next page, or `None` after the last.
    pub next: Option<PageRequest>,
}

impl Answer {
    pub(crate) fn last(page: Page) -> Answer {
        Answer { page, next: None }
    }
}
