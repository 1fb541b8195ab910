//! Rows for the nodes that jobs name as holders. That of a stranger is freed when no job names it any more.

use super::Cluster;
use crate::types::{Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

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

    /// Those of a job's nodes that a new job, which follows from that job, may name too. The new job may get a slot that the
    /// pass has left behind, so this does at once what the pass would do.
    pub(crate) fn inherit(&mut self, nodes: NodeSet) -> NodeSet {
        self.note(nodes);
        nodes.without(self.removing)
    }
}

impl Cluster {
    /// The pass has seen all jobs: frees the rows of the non-members that no job refers to.
    pub(crate) fn release_unused_rows(&mut self, now: UnixMillis) {
        self.references.removing = NodeSet::EMPTY;
        for node in self.strangers().iter() {
            if self.references.referred.contains(node) {
                self.references.check_at.get_or_insert(now + STRANGERS_PERIOD);
            } else {
                self.release_row(node);
            }
        }
    }

    /// The row of a node that a job names as a holder; that of a stranger is kept as long as jobs refer to it. `None` for a
    /// node that was forgotten, and for strangers that there is no room for.
    pub(crate) fn holder_row(&mut self, id: NodeId, now: UnixMillis) -> Option<NodeIndex> {
        let row = self.row_of(id, now)?;
        if self.is_stranger(row) {
            self.references.referred.insert(row);
            self.references.check_at.get_or_insert(now + STRANGERS_PERIOD);
        }
        Some(row)
    }
}
