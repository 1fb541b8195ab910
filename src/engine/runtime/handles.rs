//! Handles by which all layers refer to jobs and queues.

/// A job's slot in the job table; never leaves the process. Stays the same for the job's whole life.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, PartialOrd, Ord)]
pub(crate) struct JobIndex(pub(crate) u32);

/// An interned queue name. The queue table stores each name once, with a reference count.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub(crate) struct QueueId(pub(crate) u32);

impl QueueId {
    /// For records without a queue: acknowledgements of jobs that this node does not know.
    pub(crate) const NONE: QueueId = QueueId(u32::MAX);
}
