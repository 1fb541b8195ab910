//! The store's view of the cluster. The store may depend on nothing else about other nodes.

use crate::types::{NodeId, NodeIndex, UnixMillis};

/// This node's status in its cluster. It is updated after each membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Membership {
    pub(crate) me: NodeId,
    /// No other node is a member.
    pub(crate) is_alone: bool,
    pub(crate) is_leaving: bool,
}

/// Translates between rows of the node table, by which jobs refer to nodes, and node IDs, which AOF records use.
pub(crate) trait NodeRows {
    fn id_of(&self, row: NodeIndex) -> NodeId;

    /// Returns the row for a node ID, or `None` for a node that jobs may not refer to.
    fn row_for(&mut self, id: NodeId, now: UnixMillis) -> Option<NodeIndex>;
}
