//! Routing: moves queued jobs to the nodes at which workers fetch (docs/internals/protocol/routing.md).
//!
//! A node *watches* the queues and prefixes that its workers fetch from. Each other node *reports* its *supply* of those, and is
//! a *supplier* while it has jobs. A job moves only when a fetch *pulls* it.
//!
//! | Message | Rows | From |
//! | --- | --- | --- |
//! | WANTJOBS | watch, pull, or decline an offer | the node of the worker |
//! | HAVEJOBS | the supply, and how many pulled jobs are missing | the supplier |
//!
//! Read the files in this order:
//!
//! 1. `watching.rs`: watches, and receives the reports.
//! 2. `reporting.rs`: sends the reports. `interests.rs` lists who watches what.
//! 3. `pulling.rs`: pulls for a fetch, and `prefetch.rs` for later ones. `transfer.rs` answers a pull with jobs.
//! 4. `outbox.rs`: sends one message per node and step, and tracks the answers.
//! 5. `rc1.rs`: the protocol of Disque 1.0-rc1.
//!
//! `rules.rs` has their decisions, as pure functions.
//!
//! Invariant: all state is soft. A watch is renewed while workers fetch, and each renewal repeats the reports, so a lost message
//! only delays jobs.

mod interests;
mod outbox;
mod prefetch;
pub(super) mod pulling;
pub(super) mod rc1;
mod reporting;
mod rules;
mod transfer;
mod watching;

use super::Delivery;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::store::Queue;
use crate::engine::store::queue::suppliers::Supplier;
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};

/// For how many round trips a pull brings jobs, so that quick workers spend little of their time waiting for pulls.
const ROUND_TRIPS_PER_PULL: u64 = 8;
/// The bound of that time, except between nodes that are so far apart that it would not last for two and a half round trips.
const MAX_PULL_PERIOD: Millis = Millis(100);

/// The routing state that all queues share. Each queue has its own state in its `Traffic`.
#[derive(Debug, Default)]
pub(crate) struct Routing {
    outbox: outbox::Outbox,
    watching: watching::Watching,
    reporting: reporting::Reporting,
    /// The peers at the last change of the cluster.
    last_peers: NodeSet,
    pub(super) totals: TransferTotals,
}

/// Routing statistics since the node started.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TransferTotals {
    /// The jobs that came from other nodes.
    pub(crate) imported: u64,
    /// The jobs that went to other nodes.
    pub(crate) exported: u64,
    /// The messages that this node has sent to route jobs.
    pub(crate) messages: u64,
}

/// The nodes from which a fetch can get jobs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Peers {
    all: NodeSet,
    /// Those that answer quickly enough for a worker to wait for them. The others are *late*.
    prompt: NodeSet,
    /// The late ones that may be sent another pull, for which no worker waits.
    pullable_late: NodeSet,
    /// For how long the jobs of one pull should keep the workers busy.
    pull_period: Millis,
}

impl Peers {
    pub(super) fn is_prompt(self, node: NodeIndex) -> bool {
        self.prompt.contains(node)
    }

    pub(super) fn pull_period(self) -> Millis {
        self.pull_period
    }

    pub(super) fn are_all_prompt(self) -> bool {
        self.prompt == self.all
    }

    /// Returns the prompt nodes from which a pull may bring a job.
    pub(super) fn suppliers(self, queue: &Queue) -> impl Iterator<Item = &Supplier> {
        suppliers_among(queue, self.prompt)
    }

    /// Returns how many jobs of a queue the local workers will take before a later pull is needed.
    pub(super) fn jobs_ahead(self, queue: &Queue, now: UnixMillis) -> u32 {
        queue.traffic.as_ref().map_or(0, |traffic| traffic.taken.within(self.pull_period, now))
    }
}

fn suppliers_among(queue: &Queue, nodes: NodeSet) -> impl Iterator<Item = &Supplier> {
    let is_useful =
        move |supplier: &&Supplier| nodes.contains(supplier.node) && supplier.jobs(queue.acknowledged()) > 0;
    queue.suppliers().iter().filter(is_useful)
}

impl Routing {
    pub(super) fn peers(&self, local: &Local) -> Peers {
        let all = if local.nodes.is_leaving() { NodeSet::EMPTY } else { local.coordinators.peers() };
        let prompt =
            all.without(local.nodes.passed_over_peers(local.store.now)).without(self.overdue_peers(local));
        let round_trip = local.nodes.longest_distance().0;
        let longest = MAX_PULL_PERIOD.max(Millis(round_trip * 5 / 2));
        let pull_period = Millis(ROUND_TRIPS_PER_PULL * round_trip).clamp(reporting::HEAD_START, longest);
        let pullable_late = all.without(prompt).filter(|node| self.outbox.allows_late_pull(node));
        Peers { all, prompt, pullable_late, pull_period }
    }

    /// Begins all watches anew, and has the peers do so that may have missed reports of this node.
    pub(super) fn expect_lost_messages(
        &mut self,
        local: &mut Local,
        returned: Option<NodeIndex>,
        out: &mut Effects,
    ) {
        let peers = local.coordinators.peers();
        let new = peers.without(std::mem::replace(&mut self.last_peers, peers));
        self.announce_loss(local, returned.map_or(new, |node| new.union(NodeSet::only(node))), out);
        self.outbox.forget_requests();
        let now = local.store.now;
        self.watch_anew(&mut local.store, now);
    }

    /// Drops the state that refers to queues, after all queues were deleted.
    pub(super) fn forget_queues(&mut self, local: &mut Local, out: &mut Effects) {
        self.reporting.forget_queues();
        self.announce_loss(local, local.coordinators.peers(), out);
    }

    pub(super) fn forget_node(&mut self, node: NodeIndex) {
        self.reporting.forget_node(node);
        self.watching.report_links.remove(&node);
        self.last_peers.remove(node);
    }

    pub(super) fn next_deadline(&self, now: UnixMillis) -> Option<UnixMillis> {
        self.watching.next_deadline().into_iter().chain(self.reporting.next_deadline(now)).min()
    }
}

impl Delivery {
    pub(super) fn do_routing_work(&mut self, local: &mut Local, out: &mut Effects) {
        self.renew_due_watches(local, out);
        self.continue_reporting(local);
    }
}
