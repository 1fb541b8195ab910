//! What clients ask about topics, about queues that they name by a pattern, and about jobs that are over and were kept.

use super::{Wait, With};
use crate::types::{Ctime, Filter, Millis};

/// The arguments of GETJOB with a pattern instead of names.
#[derive(Debug)]
pub struct GetByPattern<'a> {
    /// What the names of the queues begin with, and a star.
    pub pattern: &'a [u8],
    /// Most jobs to return, above zero; one after waiting.
    pub count: u64,
    /// What to do when there is nothing.
    pub wait: Wait,
    /// What to tell about each job beside queue, ID and body.
    pub with: With,
    /// How long the worker needs for a job.
    pub lease: Option<Millis>,
}

/// Which of the jobs that are over and were kept are read.
#[derive(Debug)]
pub struct ReadKept<'a> {
    /// The queue in which they were.
    pub queue: &'a [u8],
    /// Created then or later.
    pub from: Ctime,
    /// Created then or earlier.
    pub to: Ctime,
    /// About how many.
    pub count: u32,
    /// Only those whose attributes pass.
    pub filter: Option<Filter>,
}

/// What REPLAY is told to do about a queue.
#[derive(Debug)]
pub enum ReplayJobs<'a> {
    /// Begin.
    Start {
        /// Jobs that were created then or later.
        from: Ctime,
        /// Then or earlier.
        to: Ctime,
        /// The queue that gets them, if not the same.
        into: Option<&'a [u8]>,
        /// Only those whose attributes pass.
        filter: Option<Filter>,
        /// A replay with the same name delivers nothing twice.
        name: Option<&'a [u8]>,
    },
    /// Tell how far it is.
    State,
    /// Stop.
    Stop,
}

/// What the user that makes a binding may do with the bound queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Binder {
    /// Read and write it, and so remove its jobs.
    #[default]
    Owner,
    /// Only add jobs. Its binding must not make `idle-delete` remove the queue.
    Writer,
}

/// What is said or asked about topics.
#[derive(Debug)]
pub enum TopicRequest<'a> {
    /// QBIND: jobs that are added to the topic go to this queue, too.
    Bind {
        /// The topic; with `*` at its end all queues whose names begin so.
        topic: &'a [u8],
        /// The queue.
        queue: &'a [u8],
        /// Which jobs; all if there is none.
        filter: Option<Filter>,
    },
    /// QUNBIND: no more.
    Unbind {
        /// The topic, as it was bound.
        topic: &'a [u8],
        /// The queue.
        queue: &'a [u8],
    },
    /// QBINDINGS.
    List {
        /// Only of this topic.
        topic: Option<&'a [u8]>,
    },
}
