//! Cluster-wide job searches. The server uses [`Search`]. `JobSearch` and `Piece` are the forms in which 0.13.0 sends a
//! search and a page (`bus/packed_pages.rs`).

use std::borrow::Cow;

#[cfg(feature = "server")]
use super::criteria::Criteria;
use super::{Ctime, JobId, JobImage, QueueFigures};

/// A job's position in sorted search results: its sort time, then its ID.
pub type Place = (u64, JobId);

/// Which jobs a search selects, and the range of matches to return.
#[cfg(feature = "server")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Search {
    /// The queue to search, or `None` for all queues. For dead letters, this is the queue that they came from.
    pub queue: Option<Vec<u8>>,
    /// Whether to search for dead letters. If false, dead letters match only when `queue` names the queue they are in.
    pub dead: bool,
    /// A bit mask of states, as in the STATE option of JSCAN. Zero matches all jobs that have not ended.
    pub states: u8,
    /// The further conditions.
    pub criteria: Criteria,
    /// Whether the latest come first.
    pub latest_first: bool,
    /// Returns only matches after this position.
    pub after: Option<Place>,
    /// Returns only matches before this position.
    pub before: Option<Place>,
    /// The maximum number of matches to return, counted from the first.
    pub most: u32,
    pub(crate) mode: Mode,
}

/// What a search asks of a node in addition. The numbers are sent in ASKPAGE.
#[cfg(feature = "server")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    #[default]
    Plain = 0,
    /// Sorts waiting jobs by their priority first.
    ByPriority = 1,
    /// In a bulk operation: reports if the node has no queue of exactly this name.
    ReportsUnknownName = 2,
    /// In a bulk operation: takes the name for a prefix.
    Prefix = 3,
}

#[cfg(feature = "server")]
impl Search {
    /// Returns the queue's name without its final `*`, if it has one.
    pub(crate) fn prefix(&self) -> Option<&[u8]> {
        self.queue.as_deref()?.strip_suffix(b"*")
    }

    /// Whether `place` lies between `after` and `before` in the search's sort order.
    pub(crate) fn is_in_range(&self, place: Place) -> bool {
        let (low, high) =
            if self.latest_first { (self.before, self.after) } else { (self.after, self.before) };
        low.is_none_or(|low| place > low) && high.is_none_or(|high| place < high)
    }
}

/// The criteria of a job search, and the range of matches to return.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobSearch<'a> {
    /// The queue to search, or `None` for all queues. For dead letters, this is the queue that they came
    /// from.
    pub queue: Option<Cow<'a, [u8]>>,
    /// Whether to search for dead letters. If false, dead letters match only when `queue` names the queue
    /// they are in.
    pub dead: bool,
    /// A bit mask of states, as in the STATE option of JSCAN. Zero matches all jobs that have not ended.
    pub states: u8,
    /// Text that the key, an attribute, the last error or the start of the body must contain, ignoring ASCII
    /// case. `name=value` matches an attribute, and empty text matches all jobs.
    pub text: Cow<'a, [u8]>,
    /// Whether the latest come first.
    pub latest_first: bool,
    /// Returns only matches after this position.
    pub after: Option<Place>,
    /// Returns only matches before this position.
    pub before: Option<Place>,
    /// The maximum number of matches to return, counted from the first.
    pub most: u32,
}

impl JobSearch<'_> {
    /// A copy that borrows nothing.
    pub fn to_static(&self) -> JobSearch<'static> {
        JobSearch {
            queue: self.queue.as_ref().map(|queue| queue.to_vec().into()),
            text: self.text.to_vec().into(),
            ..*self
        }
    }
}

/// A job that was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundJob<'a> {
    /// The sort time. This is the requeue time or the end of the lease if the job waits for one, and
    /// otherwise the time at which the job was created or ended.
    pub at: Ctime,
    /// The length of the whole body, in bytes.
    pub size: u64,
    /// The job, with only the start of its body. Its state is one of those that JSCAN distinguishes.
    pub job: JobImage<'a>,
}

impl FoundJob<'_> {
    /// The job's position in the sorted results.
    pub fn place(&self) -> Place {
        (self.at.0, self.job.id)
    }
}

/// One page of a node's answer to a search or a request for statistics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Piece<'a> {
    /// The cursor of the next page, or 0 if this is the last page.
    pub next: u64,
    /// The statistics, if only queues were requested. A queue may appear several times, each time for
    /// different jobs, so its entries must be summed.
    pub queues: Vec<QueueFigures>,
    /// How many jobs were found.
    pub matches: u64,
    /// The matches in the requested range, sorted.
    pub jobs: Vec<FoundJob<'a>>,
}

impl Piece<'_> {
    /// A copy that borrows nothing.
    pub fn to_static(&self) -> Piece<'static> {
        let jobs = self.jobs.iter();
        Piece {
            next: self.next,
            queues: self.queues.clone(),
            matches: self.matches,
            jobs: jobs.map(|found| FoundJob { job: found.job.to_static(), ..*found }).collect(),
        }
    }
}
