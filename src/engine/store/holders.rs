//! Which nodes hold a job: their rows in the node table, and which of them acts for all.

use std::cmp::Ordering;

use super::Store;
use super::job::{Job, JobFlags};
use super::phase::Phase;
use crate::bus::compare_for_job;
use crate::engine::runtime::handles::JobIndex;
use crate::types::{JobId, Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// How often this node checks whether jobs still refer to strangers.
const STRANGERS_PERIOD: Millis = Millis(60_000);

/// Which rows of the node table jobs refer to, as far as the repair scan has to know before it frees rows.
#[derive(Debug, Default)]
pub(crate) struct NodeReferences {
    /// The nodes that jobs have referred to since the running pass began.
    referred: NodeSet,
    /// The forgotten nodes that the running pass removes from all jobs.
    removing: NodeSet,
    /// When a pass must check next whether jobs still refer to non-members.
    check_at: Option<UnixMillis>,
    /// The nodes that may count on a replica which this node lacks, since the message that says so may have been lost.
    unanswered: NodeSet,
}

impl NodeReferences {
    pub(crate) fn next_check(&self) -> Option<UnixMillis> {
        self.check_at
    }

    /// Whether a pass is due for the sake of non-members. True once for each time.
    pub(crate) fn take_due_check(&mut self, now: UnixMillis) -> bool {
        self.check_at.take_if(|at| *at <= now).is_some()
    }

    /// A pass begins that removes these nodes from all jobs.
    pub(crate) fn begin_pass(&mut self, forgotten: NodeSet) {
        (self.referred, self.removing) = (NodeSet::EMPTY, forgotten);
    }

    pub(crate) fn note_unanswered(&mut self, nodes: NodeSet) {
        self.unanswered = self.unanswered.union(nodes);
    }

    /// Whether this node owes that one such an answer. True once.
    pub(crate) fn take_unanswered(&mut self, node: NodeIndex) -> bool {
        let is_owed = self.unanswered.contains(node);
        self.unanswered.remove(node);
        is_owed
    }

    pub(crate) fn note(&mut self, nodes: NodeSet) {
        self.referred = self.referred.union(nodes);
    }
}

impl Store {
    /// The pass has seen all jobs: frees the rows of the non-members that no job refers to.
    pub(crate) fn release_unused_rows(&mut self) {
        self.references.removing = NodeSet::EMPTY;
        for node in self.nodes.strangers().iter() {
            if self.references.referred.contains(node) {
                self.references.check_at.get_or_insert(self.rt.now + STRANGERS_PERIOD);
            } else {
                self.nodes.release_row(node);
            }
        }
    }

    /// The row of a node that a job names as a holder; that of a stranger is kept as long as jobs refer to it. `None` for a
    /// node that was forgotten, and for strangers that there is no room for.
    pub(crate) fn holder_row(&mut self, id: NodeId) -> Option<NodeIndex> {
        let row = self.nodes.row_of(id, self.rt.now)?;
        if self.nodes.is_stranger(row) {
            self.references.referred.insert(row);
            let look_at = *self.references.check_at.get_or_insert(self.rt.now + STRANGERS_PERIOD);
            self.rt.work_by(look_at);
        }
        Some(row)
    }

    /// The rows of these nodes; those for whom there is none are left out.
    pub(crate) fn rows_of(&mut self, nodes: &[NodeId]) -> NodeSet {
        let mut rows = NodeSet::EMPTY;
        for id in nodes {
            if let Some(node) = self.holder_row(*id) {
                rows.insert(node);
            }
        }
        rows
    }

    /// Those of a job's nodes that a new job, which follows from that job, may name too. The new job may get a slot that the
    /// pass has left behind, so this does at once what the pass would do.
    pub(super) fn inherit_nodes(&mut self, nodes: NodeSet) -> NodeSet {
        self.references.note(nodes);
        nodes.without(self.references.removing)
    }

    /// Whether this node wins the comparison among the holders: one of them is to act.
    pub(crate) fn is_first_of(&self, holders: NodeSet, id: JobId) -> bool {
        let me = self.nodes.me();
        holders
            .iter()
            .filter(|node| *node != NodeIndex::MYSELF)
            .all(|node| compare_for_job(id, me, self.nodes.id(node)) == Ordering::Greater)
    }

    /// Whether this node does a task that one of the job's holders must do, if these other nodes could do it too.
    pub(crate) fn acts_for_holders(&self, job: &Job, others: NodeSet) -> bool {
        self.is_first_of(self.nodes.without_leaving(job.holders().intersection(others)), job.id)
    }

    /// Whether this node counts an end that all holders see, such as an expiry: the owner does, or else the holder that wins the
    /// comparison. A job that may be delivered once, and was, has had all that it could get.
    pub(crate) fn is_counted_here(&self, index: JobIndex) -> bool {
        let job = &self.jobs[index];
        if job.is_at_most_once() {
            return job.is_owned() && !job.flags.contains(JobFlags::DELIVERED);
        }
        let (now, legacy) = (self.rt.now, job.holders().intersection(self.nodes.legacy()));
        match job.owner() {
            // Legacy nodes go by the comparison alone.
            Some(NodeIndex::MYSELF) if legacy.is_empty() => true,
            Some(owner)
                if legacy.is_empty() && job.has_announcing_owner() && !self.nodes.is_gone(owner, now) =>
            {
                false
            }
            _ => {
                let lacking = match job.phase {
                    Phase::Ended => NodeSet::EMPTY,
                    _ => job.holders().without(job.replicas().confirmed()),
                };
                self.acts_for_holders(job, self.nodes.alive().without(lacking))
            }
        }
    }
}
