//! Delivery: decides which worker gets which queued job, on this node or another, in order and within the queue's limits.
//!
//! A *waiter* is a client that is blocked in GETJOB, and a *pattern worker* is a client in `GETJOB … FROM PATTERN`. A
//! *continuation* is the rest of a request, which runs if its wait ends without a job.
//!
//! Read the modules in this order:
//!
//! 1. `getjob.rs`: GETJOB on one node, the clients that block in it, and those that first gather jobs from other nodes.
//! 2. `routing/`: moves jobs to the nodes at which workers wait or fetch.
//! 3. `limits.rs`: `rate` and `in-flight` limits, under which each delivery needs a permit.
//! 4. `groups/`: ordered groups, in which each delivery needs a vote of the nodes.
//! 5. `patterns.rs`: GETJOB from all queues with a prefix.
//! 6. `lifecycle.rs`: reactions to changes of the cluster, background work and the audit.
//!
//! Most changes to a queue do not serve its clients directly. They call `Agenda::mark_ready`, and at the end of
//! the step the router calls [`Delivery::serve_waiters`], [`Delivery::apply_limits`] and [`Delivery::balance`] for it.
//!
//! Invariants between steps, of which [`Delivery::audit_waiters`] checks the first two:
//!
//! * The length of a queue's line is the number of clients that are blocked on the queue.
//! * No queue has both a deliverable job and a blocked client, unless it is being purged or the start barrier is closed.
//! * A queue with a blocked client or a review timer is not removed.

pub(crate) mod getjob;
pub(crate) mod groups;
pub(crate) mod lifecycle;
pub(crate) mod limits;
pub(crate) mod patterns;
pub(crate) mod routing;

use std::collections::BTreeSet;

use crate::engine::runtime::QueueId;
use crate::types::UnixMillis;
use getjob::gathering::Gathering;
use getjob::waiters::Waiters;
use groups::Grouping;
use patterns::prefixes::Patterns;
use routing::Routing;

/// The blocked workers, and the requests that this node has sent to other nodes on their behalf.
#[derive(Default)]
pub(crate) struct Delivery {
    waiters: Waiters,
    patterns: Patterns,
    routing: Routing,
    gathering: Gathering,
    /// The review timers: when to re-evaluate the supply, demand and permits of each queue (`routing/reviews.rs`).
    queue_reviews: BTreeSet<(UnixMillis, QueueId)>,
    grouping: Grouping,
    /// The next slot of the queue table in the scan that repeats the messages about permits, if that scan is running.
    limits_scan: Option<usize>,
    /// The queues whose blocked workers are served when the start barrier opens. The barrier is closed while a node that has
    /// just joined, restarted or stalled learns what it has missed.
    held_by_start_barrier: BTreeSet<QueueId>,
    /// The queues of the current GETJOB. The buffer is reused, so that GETJOB does not allocate.
    queue_buffer: Vec<QueueId>,
}
