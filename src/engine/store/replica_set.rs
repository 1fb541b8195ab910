//! The nodes that hold a job, and what they have confirmed. Nothing outside this file changes either.
//!
//! One set serves two purposes in turn: while the job lives it has the nodes that confirmed their replica, and once the job
//! has ended, those that confirmed the end. The interface keeps the two apart, and new holders are noted for the log here.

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

    /// Of a job that lives: the nodes that are believed to have their replica.
    #[inline]
    pub(crate) fn confirmed(self) -> NodeSet {
        self.confirmed
    }

    /// Of a job that has ended: the nodes that know it.
    #[inline]
    pub(crate) fn acknowledged(self) -> NodeSet {
        self.confirmed
    }

    /// All nodes whose rows the job refers to.
    pub(crate) fn named(self) -> NodeSet {
        self.holders.union(self.confirmed)
    }
}

impl JobTable {
    /// These nodes know that a job has ended.
    #[inline]
    pub(crate) fn confirm_end(&mut self, index: JobIndex, nodes: NodeSet) {
        let mut job = self.edit(index);
        debug_assert_eq!(job.phase, Phase::Ended);
        job.set_confirmed(job.replicas().confirmed.union(nodes));
    }

    /// What these nodes have confirmed counts no more. They stay holders.
    pub(crate) fn doubt(&mut self, index: JobIndex, nodes: NodeSet) {
        let mut job = self.edit(index);
        job.set_confirmed(job.replicas().confirmed.without(nodes));
    }

    /// All other nodes must confirm again. Returns those that had.
    #[inline]
    pub(crate) fn reset_confirmations(&mut self, index: JobIndex) -> NodeSet {
        let myself = NodeSet::only(NodeIndex::MYSELF);
        let mut job = self.edit(index);
        let before = job.replicas().confirmed;
        job.set_confirmed(myself);
        before.without(myself)
    }

    /// Holders of an ended job are back. One that has not confirmed the end may have replicated the job to nodes that had, so
    /// those must confirm again. Returns them.
    pub(crate) fn doubt_end(&mut self, index: JobIndex, back: NodeSet) -> NodeSet {
        if self[index].replicas().confirmed.contains_all(back) {
            NodeSet::EMPTY
        } else {
            self.reset_confirmations(index)
        }
    }

    /// These nodes hold the job no more. Needs no record: a restart skips forgotten nodes, and any other surplus holder only
    /// costs a message.
    pub(crate) fn remove_holders(&mut self, index: JobIndex, nodes: NodeSet) {
        let mut job = self.edit(index);
        job.set_holders(job.holders().without(nodes));
        self.doubt(index, nodes);
    }

    /// Takes over what a record of the append-only file says.
    pub(super) fn restore_replicas(&mut self, index: JobIndex, holders: NodeSet, confirmed: NodeSet) {
        let mut job = self.edit(index);
        job.set_holders(holders);
        job.set_confirmed(confirmed);
    }
}

impl Store {
    /// These nodes may hold a job too, and must hear of its end, also after a restart of this node.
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

    /// These nodes have a replica of a job that lives.
    #[inline]
    pub(crate) fn confirm_replicas(&mut self, index: JobIndex, nodes: NodeSet) {
        self.add_holders(index, nodes);
        let mut job = self.jobs.edit(index);
        debug_assert_ne!(job.phase, Phase::Ended);
        job.set_confirmed(job.replicas().confirmed.union(nodes));
    }
}
