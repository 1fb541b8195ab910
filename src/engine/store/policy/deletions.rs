//! Drops tombstones early when there are many, once every member has stored them.
//!
//! A node with too many proposes the oldest: it stores its map, and sends the time and a digest of those tombstones to all
//! members. A member with the same digest stores its map and sends the same to all. A node drops the tombstones when it has heard
//! every member. By then no member has a value that they deleted, on its disk or on its link to this node.
//!
//! While a member is away or runs an earlier release, tombstones stay for their full time.

use std::collections::BTreeMap;

use crate::bus::Features;
use crate::bus::internal::Message;
use crate::engine::api::effect::Effects;
use crate::engine::store::Store;
use crate::types::{HybridClock, Millis, NodeId, NodeIndex, PolicyRow, UnixMillis};

/// The shortest time between two proposals that fail, and between two confirmations of one proposal.
const RETRY: Millis = Millis(2000);
/// For how long dropped tombstones are not taken back from members that have yet to drop theirs.
const SETTLING: Millis = Millis(10_000);
/// Most open proposals. Each member may have made one.
const MAX_PROPOSALS: usize = 64;

/// The latest time of the tombstones, and their digest.
type Proposal = (HybridClock, u64);

#[derive(Debug, Default)]
struct Confirmations {
    /// By ID, since a forgotten node's index is used again.
    members: Vec<NodeId>,
    /// When this node may send its own again.
    own_again_at: UnixMillis,
}

/// The state of the agreement.
#[derive(Debug, Default)]
pub(crate) struct Collection {
    proposals: BTreeMap<Proposal, Confirmations>,
    propose_at: UnixMillis,
    /// Up to which time tombstones were dropped last, and until when they are kept out.
    dropped: (HybridClock, UnixMillis),
}

impl Collection {
    fn confirmations(&mut self, proposal: Proposal) -> &mut Confirmations {
        if self.proposals.len() >= MAX_PROPOSALS && !self.proposals.contains_key(&proposal) {
            self.proposals.pop_first();
        }
        self.proposals.entry(proposal).or_default()
    }
}

impl Store {
    /// Proposes to drop tombstones if there are many, and every member can answer.
    pub(crate) fn collect_deletions(&mut self, out: &mut Effects) {
        if !self.queues.policies.has_many_deletions() || self.rt.now < self.collection.propose_at {
            return;
        }
        if !self.can_all_confirm() {
            return;
        }
        let Some(until) = self.queues.policies.next_deletions() else { return };
        if self.nodes.is_alone() {
            return self.queues.policies.drop_deletions(until);
        }
        self.collection.propose_at = self.rt.now + RETRY;
        self.confirm_deletions((until, self.queues.policies.digest_of_deletions(until)), out);
    }

    /// A member has stored exactly these tombstones.
    pub(crate) fn deletions_message(&mut self, sender: NodeIndex, proposal: Proposal, out: &mut Effects) {
        // Also if this node lacks some of them yet: the sender may have dropped them by the time it has all.
        let (sender, members) = (self.nodes.id(sender), &mut self.collection.confirmations(proposal).members);
        if !members.contains(&sender) {
            members.push(sender);
        }
        if self.can_all_confirm() && self.queues.policies.digest_of_deletions(proposal.0) == proposal.1 {
            self.confirm_deletions(proposal, out);
        }
    }

    fn can_all_confirm(&self) -> bool {
        let able = self.nodes.responsive().intersection(self.nodes.those_with(Features::LARGE_POLICIES));
        able.contains_all(self.nodes.members())
    }

    /// This node has these tombstones: tells the members, and drops them if all have confirmed.
    fn confirm_deletions(&mut self, proposal: Proposal, out: &mut Effects) {
        let confirmations = self.collection.confirmations(proposal);
        let is_agreed =
            self.nodes.members().iter().all(|node| confirmations.members.contains(&self.nodes.id(node)));
        if confirmations.own_again_at <= self.rt.now {
            confirmations.own_again_at = self.rt.now + RETRY;
            self.send_confirmation(proposal, out);
        }
        if is_agreed {
            let (until, _) = proposal;
            self.queues.policies.drop_deletions(until);
            self.collection.proposals.retain(|(later, _), _| *later > until);
            self.collection.propose_at = self.rt.now;
            self.collection.dropped = (until, self.rt.now + SETTLING);
            // A member that has dropped them earlier may have proposed the next ones already.
            let matches =
                |(until, digest): &Proposal| self.queues.policies.digest_of_deletions(*until) == *digest;
            if let Some(next) = self.collection.proposals.keys().copied().find(matches) {
                self.confirm_deletions(next, out);
            }
        }
    }

    fn send_confirmation(&mut self, proposal: Proposal, out: &mut Effects) {
        // The shell sends no confirmation if this fails.
        self.storing_policies.not_later_than(UnixMillis(0));
        self.save_changed_nodes(out);
        let message = Message::DeletionsStored { until: proposal.0, digest: proposal.1 };
        self.send_if_supported(self.nodes.members(), &message, out);
    }

    /// Whether a row from another node is a tombstone that this node has just dropped.
    pub(crate) fn is_dropped_deletion(&self, row: &PolicyRow) -> bool {
        let (until, kept_out_until) = self.collection.dropped;
        row.value.is_none()
            && self.rt.now < kept_out_until
            && row.stamp.is_some_and(|stamp| stamp.clock <= until)
            && self.queues.policies.value(&row.queue, &row.field).is_none()
    }
}
