//! Requests about topics, about queues that are selected by a pattern, and about retained jobs.

use crate::types::{Ctime, Filter};

/// The arguments of QREAD, which select a range of retained jobs.
#[derive(Debug)]
pub struct ReadKept<'a> {
    /// The queue that retains the jobs.
    pub queue: &'a [u8],
    /// The earliest creation time, inclusive.
    pub from: Ctime,
    /// The latest creation time, inclusive.
    pub to: Ctime,
    /// The approximate page size.
    pub count: u32,
    /// Only jobs that pass this filter.
    pub filter: Option<Filter>,
}

/// The subcommands of REPLAY.
#[derive(Debug)]
pub enum ReplayJobs<'a> {
    /// Start a replay.
    Start {
        /// The earliest creation time, inclusive.
        from: Ctime,
        /// The latest creation time, inclusive.
        to: Ctime,
        /// The destination. `None` means the same queue.
        into: Option<&'a [u8]>,
        /// Only jobs that pass this filter.
        filter: Option<Filter>,
        /// The replay's name. Replays with the same name do not deliver a job twice.
        name: Option<&'a [u8]>,
    },
    /// Report the progress.
    State,
    /// Stop.
    Stop,
}

/// The permissions on the bound queue of the user that makes a binding.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Binder {
    /// The user may read and write the queue, and so may remove its jobs.
    #[default]
    Owner,
    /// The user may only add jobs, so the binding must not let `idle-delete` remove the queue.
    Writer,
}

/// A request that changes or lists the bindings of topics.
#[derive(Debug)]
pub enum TopicRequest<'a> {
    /// QBIND: makes a queue receive the jobs that are added to a topic.
    Bind {
        /// The topic's name, or a prefix followed by `*`.
        topic: &'a [u8],
        /// The queue.
        queue: &'a [u8],
        /// Selects the jobs. `None` selects all.
        filter: Option<Filter>,
    },
    /// QUNBIND: removes a binding.
    Unbind {
        /// The topic, as it was bound.
        topic: &'a [u8],
        /// The queue.
        queue: &'a [u8],
    },
    /// QBINDINGS.
    List {
        /// The topic whose bindings to list, or `None` for all.
        topic: Option<&'a [u8]>,
    },
}
