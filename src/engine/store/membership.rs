//! All that the store may know of the cluster.

use crate::types::{NodeId, NodeIndex, UnixMillis};

/// This node's place in its cluster. It is set anew after each change of membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Membership {
    pub(crate) me: NodeId,
    /// No other node is a member.
    pub(crate) is_alone: bool,
    pub(crate) is_leaving: bool,
}

/// Jobs name nodes by their rows in the node table, and records by their identities.
pub(crate) trait NodeRows {
    fn id_of(&self, row: NodeIndex) -> NodeId;

    /// `None` for a node that no job may name.
    fn row_for(&mut self, id: NodeId, now: UnixMillis) -> Option<NodeIndex>;
}
