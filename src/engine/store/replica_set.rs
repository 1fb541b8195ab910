//! The nodes that hold a job, and which of them have confirmed. Only this file changes either set.
//!
//! When a job ends, every holder must confirm that it knows of the end. Nodes are named by their rows in the node
//! table.
//!
//! The confirmed set has two meanings in succession. While the job is live, it holds the nodes that confirmed their
//! replica. After the job has ended, it holds those that confirmed the end. Separate methods keep the two meanings
//! apart. New holders are also marked for the journal here.

use super::Store;
use super::job_table::JobTable;
use super::journal::Change;
use super::phase::Phase;
use crate::engine::runtime::JobIndex;
use crate::types::{NodeIndex, NodeSet};

/// The holders of one job.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplicaSet {
    holders: NodeSet,
    confirmed: NodeSet,
}

impl ReplicaSet {
    pub(crate) const NONE: ReplicaSet = ReplicaSet::new(NodeSet::EMPTY, NodeSet::EMPTY);

    /// The set of a job that is about to enter the table.
    pub(crate) const fn new(holders: NodeSet, confirmed: NodeSet) -> ReplicaSet {
        ReplicaSet { holders, confirmed }
    }

    /// The nodes that may hold a replica.
    #[inline]
    pub(crate) fn holders(self) -> NodeSet {
        self.holders
    }

    /// For a live job: the nodes that are believed to have their replica.
    #[inline]
    pub(crate) fn confirmed(self) -> NodeSet {
        self.confirmed
    }

    /// For an ended job: the nodes that have confirmed the end.
    #[inline]
    pub(crate) fn acknowledged(self) -> NodeSet {
        self.confirmed
    }

    /// The holders and the confirmed nodes: all rows of the node table to which this set refers.
    pub(crate) fn named(self) -> NodeSet {
        self.holders.union(self.confirmed)
    }
}

impl JobTable {
    /// Records that `nodes` have confirmed the end of a job.
    #[inline]
    pub(crate) fn confirm_end(&mut self, index: JobIndex, nodes: NodeSet) {
        let mut job = self.edit(index);
        debug_assert_eq!(job.phase, Phase::Ended);
        job.set_confirmed(job.replicas().confirmed.union(nodes));
    }

    /// Discards the confirmations of `nodes` only. They stay holders.
    pub(crate) fn reset_confirmation(&mut self, index: JobIndex, nodes: NodeSet) {
        let mut job = self.edit(index);
        job.set_confirmed(job.replicas().confirmed.without(nodes));
    }

    /// Discards the confirmations of all nodes but this one. Returns the nodes whose confirmations were discarded.
    #[inline]
    pub(crate) fn reset_confirmations(&mut self, index: JobIndex) -> NodeSet {
        let myself = NodeSet::only(NodeIndex::MYSELF);
        let mut job = self.edit(index);
        let before = job.replicas().confirmed;
        job.set_confirmed(myself);
        before.without(myself)
    }

    /// Handles holders of an ended job that are reachable again. If one of `returned` has not confirmed the end, it
    /// may meanwhile have sent the job to nodes that had already confirmed. All other nodes must then confirm again.
    /// Returns the nodes whose confirmations were discarded.
    pub(crate) fn reconfirm_end(&mut self, index: JobIndex, returned: NodeSet) -> NodeSet {
        if self[index].replicas().confirmed.contains_all(returned) {
            NodeSet::EMPTY
        } else {
            self.reset_confirmations(index)
        }
    }

    /// Removes `nodes` from the holders. This needs no AOF record: a restart skips forgotten nodes, and any other
    /// surplus holder only costs a message.
    pub(crate) fn remove_holders(&mut self, index: JobIndex, nodes: NodeSet) {
        let mut job = self.edit(index);
        job.set_holders(job.holders().without(nodes));
        self.reset_confirmation(index, nodes);
    }

    /// Sets the holders and confirmations from an AOF record.
    pub(super) fn restore_replicas(&mut self, index: JobIndex, holders: NodeSet, confirmed: NodeSet) {
        let mut job = self.edit(index);
        job.set_holders(holders);
        job.set_confirmed(confirmed);
    }
}

impl Store {
    /// Adds `nodes` to the holders and logs that, so that they are notified of the job's end even after this node
    /// restarts.
    #[inline]
    pub(crate) fn add_holders(&mut self, index: JobIndex, nodes: NodeSet) {
        let mut job = self.jobs.edit(index);
        if !job.holders().contains_all(nodes) {
            job.set_holders(job.holders().union(nodes));
            // The first record of a job is written when it has its replicas.
            if job.phase != Phase::Replicating {
                self.journal.mark_changed(index, Change::Holders);
            }
        }
    }

    /// Records that `nodes` have a replica of a live job.
    #[inline]
    pub(crate) fn confirm_replicas(&mut self, index: JobIndex, nodes: NodeSet) {
        self.add_holders(index, nodes);
        let mut job = self.jobs.edit(index);
        debug_assert_ne!(job.phase, Phase::Ended);
        job.set_confirmed(job.replicas().confirmed.union(nodes));
    }
}
