//! Asks the members whether their jobs have their replicas (ASKREPLICAS), and answers such requests (REPLICAS).
//!
//! A node asks all members during its bootstrap (`bootstrap.rs`), and otherwise only the unverified ones
//! (`cluster/unverified.rs`). A healthy cluster sends neither message.

use crate::bus::{Message, ReplicaStatus};
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::types::{Millis, NodeIndex, NodeSet};

const ASK_INTERVAL: Millis = Millis(250);

impl Replicator {
    /// Asks the unverified members that answer, if that is due. It has no deadline, since the membership's tick wakes
    /// the engine more often.
    pub(in crate::engine::replication) fn continue_verification(
        &mut self,
        local: &mut Local,
        out: &mut Effects,
    ) {
        let now = local.store.now;
        if self.verify_at > now {
            return;
        }
        self.verify_at = now + ASK_INTERVAL;
        let asked = local.nodes.unverified().intersection(local.nodes.readiness_sources());
        // RC1 cannot report, so it only has to be running.
        for node in asked.without(local.nodes.current_members()).iter() {
            local.nodes.verify(node, &[], now);
        }
        local.nodes.send_if_supported(asked, &Message::AskReplicas { round: 0, has_lost_jobs: false }, out);
    }

    /// Returns the answer to ASKREPLICAS of `requester`.
    pub(crate) fn replica_status(&self, local: &Local, requester: NodeIndex, round: u32) -> ReplicaStatus {
        // The requester may have lost its replicas, which the scan after its first PONG finds out.
        let is_settled =
            local.nodes.reliable_owners().contains(requester) && !self.resync.follows_node_change();
        let gaps = self.shortage_scan.gaps(local).filter(|_| is_settled);
        let ids = |nodes: NodeSet| nodes.iter().map(|node| local.nodes.id(node)).collect();
        ReplicaStatus {
            round,
            is_counting: gaps.is_none(),
            needs_receiver: gaps.is_some_and(|gaps| gaps.needed_nodes.contains(requester)),
            has_last_replicas: gaps.is_some_and(|gaps| gaps.has_last_replicas),
            is_bootstrapping: local.nodes.is_bootstrapping(),
            counted: ids(local.nodes.members().intersection(local.nodes.reported_holders(local.store.now))),
            unverified: ids(local.nodes.unverified()),
        }
    }

    /// Handles REPLICAS.
    pub(in crate::engine::replication) fn replicas_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        status: ReplicaStatus,
    ) {
        if !status.is_counting && !status.has_last_replicas {
            local.nodes.verify(sender, &status.counted, local.store.now);
        }
        self.bootstrap.note_status(local, sender, status);
    }
}
