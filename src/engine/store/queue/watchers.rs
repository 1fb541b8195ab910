//! What the other nodes know of this node's supply of one queue (`delivery/routing/reporting.rs`).

use crate::bus::routing::{Availability, Pull, Supply};
use crate::types::{NodeIndex, NodeSet, UnixMillis};

/// The reports about one queue.
#[derive(Clone, Debug, Default)]
pub(crate) struct Watchers {
    /// The nodes that watch the queue, as of this version of `delivery/routing/interests.rs`.
    pub(crate) cached: (NodeSet, u64),
    /// The last report to each node that believes this one to have jobs.
    told: Vec<(NodeIndex, Supply)>,
    /// The nodes that were offered a job, and have not answered.
    pub(crate) offered_to: NodeSet,
    /// Since when the supply is better than some watcher knows.
    pub(crate) unreported_since: Option<UnixMillis>,
    /// When changes of the jobs' age are next reported, and when they last were.
    pub(crate) ages_due: Option<UnixMillis>,
    pub(crate) ages_reported_at: UnixMillis,
    /// Until this time new supply is not reported, because this node has pulled those jobs for its own workers.
    pub(crate) keeps_until: UnixMillis,
    /// A new job that is offered while it waits for its replicas, and the pull that waits for it.
    pub(crate) promised: Option<Supply>,
    pub(crate) deferred_pull: Option<(NodeIndex, Pull)>,
}

impl Watchers {
    /// Returns the nodes that believe this one to have jobs.
    #[inline]
    pub(crate) fn informed(&self) -> NodeSet {
        self.told.iter().fold(NodeSet::EMPTY, |nodes, (node, _)| nodes.union(NodeSet::only(*node)))
    }

    /// Returns what a node believes the supply to be.
    pub(crate) fn told(&self, node: NodeIndex) -> Supply {
        self.told.iter().find(|(other, _)| *other == node).map_or(Supply::default(), |(_, supply)| *supply)
    }

    pub(crate) fn note_told(&mut self, node: NodeIndex, supply: Supply) {
        self.told.retain(|(other, _)| *other != node);
        if supply.availability != Availability::NoJobs {
            self.told.push((node, supply));
        }
        if supply.availability != Availability::Ready {
            self.offered_to.remove(node);
        }
    }
}
