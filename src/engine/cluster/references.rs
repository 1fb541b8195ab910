//! Garbage collection of node table rows. A non-member keeps its row while any job names it as a holder. Each pass
//! of the repair scan marks the rows that jobs refer to, and then frees the unmarked non-member rows.
//!
//! The repair scan visits all jobs to restore missing replicas. For each pass it calls `begin_pass`, then `note` for
//! the jobs, and then `release_unused_rows`.

use super::Cluster;
use crate::types::{Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// How often this node checks whether jobs still refer to non-members.
const NON_MEMBER_CHECK_INTERVAL: Millis = Millis(60_000);

/// The marks that the repair scan needs before it can free rows of the node table.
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
    /// The nodes that have returned, and may not have said yet which of their replicas they have lost.
    unchecked: NodeSet,
}

impl NodeReferences {
    pub(crate) fn next_check(&self) -> Option<UnixMillis> {
        self.check_at
    }

    /// Whether a pass is due to check the non-member rows. Returns true once per scheduled check.
    pub(crate) fn take_due_check(&mut self, now: UnixMillis) -> bool {
        self.check_at.take_if(|at| *at <= now).is_some()
    }

    /// Clears the marks for a new pass, which removes the `forgotten` nodes from all jobs.
    pub(crate) fn begin_pass(&mut self, forgotten: NodeSet) {
        (self.referred, self.removing) = (NodeSet::EMPTY, forgotten);
    }

    /// Records that `nodes` may not have received the message that this node lacks a replica.
    pub(crate) fn note_unanswered(&mut self, nodes: NodeSet) {
        self.unanswered = self.unanswered.union(nodes);
    }

    /// Whether `node` must still be told that this node lacks some of its replicas. Clears the flag.
    pub(crate) fn take_unanswered(&mut self, node: NodeIndex) -> bool {
        let is_owed = self.unanswered.contains(node);
        self.unanswered.remove(node);
        is_owed
    }

    /// Records that a pass is to ask `node` for its replicas.
    pub(crate) fn note_unchecked(&mut self, node: NodeIndex) {
        self.unchecked.insert(node);
    }

    /// Records that all such nodes have been asked, and have had time to answer.
    pub(crate) fn note_all_checked(&mut self) {
        self.unchecked = NodeSet::EMPTY;
    }

    /// Marks `nodes` as referred to by a job.
    pub(crate) fn note(&mut self, nodes: NodeSet) {
        self.referred = self.referred.union(nodes);
    }

    /// Returns the holders that a derived job may inherit from its source job, and marks them.
    ///
    /// The new job may get a slot that the running pass has already visited, so this applies the pass to it at
    /// once.
    ///
    /// A derived job is one that is made from another, such as a dead letter.
    pub(crate) fn inherit(&mut self, nodes: NodeSet) -> NodeSet {
        self.note(nodes);
        nodes.without(self.removing)
    }
}

impl Cluster {
    /// Returns the members that may have lost replicas in a restart without this node knowing which.
    pub(crate) fn unchecked_holders(&self) -> NodeSet {
        self.members().without(self.reliable_owners()).union(self.references.unchecked)
    }

    /// Frees the rows of the non-members that no job refers to. Call this when a pass has visited all jobs.
    pub(crate) fn release_unused_rows(&mut self, now: UnixMillis) {
        self.references.removing = NodeSet::EMPTY;
        for node in self.non_members().iter() {
            if self.references.referred.contains(node) {
                self.references.check_at.get_or_insert(now + NON_MEMBER_CHECK_INTERVAL);
            } else {
                self.release_row(node);
            }
        }
    }

    /// Returns the row of a node that a job names as a holder, and marks it if it is a non-member's. Returns `None`
    /// for a forgotten node, and for a non-member when no row is available.
    pub(crate) fn holder_row(&mut self, id: NodeId, now: UnixMillis) -> Option<NodeIndex> {
        let row = self.row_of(id, now)?;
        if self.is_non_member(row) {
            self.references.referred.insert(row);
            self.references.check_at.get_or_insert(now + NON_MEMBER_CHECK_INTERVAL);
        }
        Some(row)
    }
}
