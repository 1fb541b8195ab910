//! The body of REPLICAS, in which a node reports whether its jobs have their replicas.

use crate::types::NodeId;

/// The state of a node's jobs, as it concerns the node that has sent ASKREPLICAS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// The request ID.
    pub(crate) round: u32,
    /// Whether the sender is still counting, so that the next two fields mean nothing.
    pub(crate) is_counting: bool,
    /// Whether a job has too few replicas, and none at the receiver.
    pub(crate) needs_receiver: bool,
    /// Whether a job that should have several replicas has only one.
    pub(crate) has_last_replicas: bool,
    /// Whether the sender waits for its own replicas.
    pub(crate) is_bootstrapping: bool,
    /// The other nodes whose replicas the sender has counted.
    pub(crate) counted: Vec<NodeId>,
    /// The members that may hold the last replica of a job, as far as the sender knows.
    pub(crate) unverified: Vec<NodeId>,
}

impl ReplicaStatus {
    /// Encodes the request ID in the low 32 bits, and the flags above it.
    pub(super) fn number(&self) -> u64 {
        let flags = [self.is_counting, self.needs_receiver, self.has_last_replicas, self.is_bootstrapping];
        flags
            .into_iter()
            .zip(32..)
            .fold(self.round.into(), |number, (flag, bit)| number | u64::from(flag) << bit)
    }

    pub(super) fn from_wire(number: u64, counted: Vec<NodeId>, unverified: Vec<NodeId>) -> ReplicaStatus {
        let [is_counting, needs_receiver, has_last_replicas, is_bootstrapping] =
            [32, 33, 34, 35].map(|bit| number >> bit & 1 != 0);
        let round = number as u32;
        ReplicaStatus {
            round,
            is_counting,
            needs_receiver,
            has_last_replicas,
            is_bootstrapping,
            counted,
            unverified,
        }
    }
}
