//! Delivery: decides which worker gets which queued job, on this node or another, in order and within the queue's limits.
//!
//! A *fetch* is one GETJOB, and its *sources* are the queues and patterns that it lists. A *waiter* is a client whose fetch has
//! no reply yet. It is either *blocked* until there is a job, or *asks* other nodes for one that it knows of.
//!
//! Read the modules in this order:
//!
//! 1. `getjob.rs`: runs a fetch, and decides whether it takes, asks or blocks.
//! 2. `routing/`: knows which other nodes have jobs, and moves them here.
//! 3. `limits.rs`: `rate`, `cost-rate` and `in-flight`, under which each delivery needs a permit.
//! 4. `groups/`: ordered groups, in which each delivery needs a vote of the nodes.
//! 5. `patterns.rs`: the prefixes that patterns use.
//! 6. `lifecycle.rs`: reactions to changes of the cluster, background work and the audit.
//!
//! Most changes to a queue do not serve its clients directly. They call `Agenda::mark_ready`, and at the end of
//! the step the router calls [`Delivery::serve_waiters`], [`Delivery::apply_limits`] and [`Delivery::inform_peers`] for it.
//!
//! Invariants between steps, of which [`Delivery::audit_waiters`] checks the first three:
//!
//! * The length of a queue's line is the number of clients that are blocked on the queue.
//! * A queue's claimed jobs are the sum of the claims of the asking clients.
//! * No queue has both an unclaimed, deliverable job and a client in its line, unless it is being purged or the start barrier is
//!   closed.
//! * A queue with a blocked client, a claim or a review timer is not removed.

pub(crate) mod getjob;
pub(crate) mod groups;
pub(crate) mod lifecycle;
pub(crate) mod limits;
pub(crate) mod patterns;
mod reviews;
pub(crate) mod routing;
mod shares;

use std::collections::BTreeSet;

use crate::engine::runtime::QueueId;
use crate::engine::runtime::gather::Gather;
use crate::types::UnixMillis;
use getjob::asking::Asking;
use getjob::waiters::Waiters;
use groups::Grouping;
use limits::LimitsScan;
use patterns::Patterns;
use routing::Routing;

/// The waiting workers, and the requests that this node has sent to other nodes on their behalf.
#[derive(Default)]
pub(crate) struct Delivery {
    waiters: Waiters,
    asking: Asking,
    patterns: Patterns,
    routing: Routing,
    /// When to review the reports and the permits of each queue (`reviews.rs`).
    queue_reviews: BTreeSet<(UnixMillis, QueueId)>,
    grouping: Grouping,
    limits_scan: Option<LimitsScan>,
    permit_outbox: limits::Outbox,
    limit_workers: limits::Workers,
    /// The clients of LIMIT that wait for a coordinator.
    limit_commands: Gather<limits::Caller>,
    /// When budgets have last woken queues, and how many in that millisecond.
    woken: (UnixMillis, u32),
    /// The queues whose blocked workers are served when the start barrier opens. The barrier is closed while a node that has
    /// just joined, restarted or stalled learns what it has missed.
    held_by_start_barrier: BTreeSet<QueueId>,
    /// The queue of each source of the current fetch. The buffer is reused, so that GETJOB does not allocate.
    queue_buffer: Vec<Option<QueueId>>,
}
