//! The queries and result pages of cluster-wide job searches and queue statistics. Each node answers one page
//! at a time.

use std::borrow::Cow;

use super::{Ctime, JobId, JobImage, QueueFigures};

/// A job's position in sorted search results: its sort time, then its ID.
pub type Place = (u64, JobId);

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

    /// Whether `place` lies between `after` and `before` in the search's sort order.
    pub fn tells(&self, place: Place) -> bool {
        let [after, before] =
            if self.latest_first { [self.before, self.after] } else { [self.after, self.before] };
        after.is_none_or(|after| place > after) && before.is_none_or(|before| place < before)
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
