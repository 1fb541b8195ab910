//! Garbage-collects the policy map's tombstones early when there are many, once every member has stored them.
//!
//! A node with too many tombstones proposes to drop the oldest: it saves its map, and sends the time and a digest of
//! those tombstones to all members. A member with the same digest saves its map and sends the same message to all. A
//! node drops the tombstones when every member has confirmed. By then, no member has a value that they deleted, either
//! on its disk or in transit to this node.
//!
//! While a member is unreachable or runs RC1, tombstones stay for their full lifetime.
//!
//! A tombstone keeps a node that still has the deleted value from bringing it back.

use std::collections::BTreeMap;

use crate::bus::Message;
use crate::engine::api::{Effect, Effects};
use crate::engine::local::Local;
use crate::engine::store::Store;
use crate::types::{HybridClock, Millis, NodeId, NodeIndex, PolicyRow, UnixMillis};

/// The minimum time between two failed proposals, and between two confirmations of one proposal.
const RETRY_DELAY: Millis = Millis(2000);
/// How long dropped tombstones are ignored when they arrive from members that have not dropped theirs yet.
const IGNORE_DROPPED_FOR: Millis = Millis(10_000);
/// The maximum number of open proposals. Each member may have made one.
const MAX_PROPOSALS: usize = 64;

/// The latest time of the tombstones, and their digest.
type Proposal = (HybridClock, u64);

#[derive(Debug, Default)]
struct Confirmations {
    /// The members that have confirmed. They are stored by ID, because the index of a forgotten node is reused.
    members: Vec<NodeId>,
    /// When this node may resend its own confirmation.
    own_again_at: UnixMillis,
}

/// The state of the agreement.
#[derive(Debug, Default)]
pub(crate) struct Deletions {
    proposals: BTreeMap<Proposal, Confirmations>,
    propose_at: UnixMillis,
    /// The time up to which tombstones were last dropped, and until when they are ignored.
    dropped: (HybridClock, UnixMillis),
}

impl Deletions {
    /// Returns the confirmations of a proposal. Registers a new one, which may evict the oldest.
    fn confirmations(&mut self, proposal: Proposal) -> &mut Confirmations {
        if self.proposals.len() >= MAX_PROPOSALS && !self.proposals.contains_key(&proposal) {
            self.proposals.pop_first();
        }
        self.proposals.entry(proposal).or_default()
    }

    /// Proposes to drop tombstones if there are many, and every member can answer.
    pub(crate) fn collect(&mut self, local: &mut Local, out: &mut Effects) {
        let threshold = local.store.tombstone_threshold();
        if !local.store.queues.policies.has_more_deletions_than(threshold)
            || local.store.now < self.propose_at
        {
            return;
        }
        if !can_all_confirm(local) {
            return;
        }
        let Some(until) = local.store.queues.policies.next_deletions(threshold) else { return };
        if local.nodes.is_alone() {
            local.store.queues.policies.drop_deletions(until);
            return super::publish::note_deletions(&mut local.store);
        }
        self.propose_at = local.store.now + RETRY_DELAY;
        self.confirm(local, (until, local.store.queues.policies.digest_of_deletions(until)), out);
    }

    /// Handles a member's confirmation that it has stored exactly the tombstones of `proposal`.
    pub(crate) fn confirmed_by(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        proposal: Proposal,
        out: &mut Effects,
    ) {
        // Record it even if this node still lacks some of the tombstones. By the time it has all, the sender may have
        // dropped them.
        let (sender, members) = (local.nodes.id(sender), &mut self.confirmations(proposal).members);
        if !members.contains(&sender) {
            members.push(sender);
        }
        if can_all_confirm(local) && local.store.queues.policies.digest_of_deletions(proposal.0) == proposal.1
        {
            self.confirm(local, proposal, out);
        }
    }

    /// Confirms a proposal whose tombstones this node has, and drops them if all members have confirmed.
    fn confirm(&mut self, local: &mut Local, proposal: Proposal, out: &mut Effects) {
        let confirmations = self.confirmations(proposal);
        let is_agreed =
            local.nodes.members().iter().all(|node| confirmations.members.contains(&local.nodes.id(node)));
        if confirmations.own_again_at <= local.store.now {
            confirmations.own_again_at = local.store.now + RETRY_DELAY;
            send_confirmation(local, proposal, out);
        }
        if is_agreed {
            let (until, _) = proposal;
            local.store.queues.policies.drop_deletions(until);
            self.proposals.retain(|(later, _), _| *later > until);
            self.propose_at = local.store.now;
            self.dropped = (until, local.store.now + IGNORE_DROPPED_FOR);
            // A member that has dropped them earlier may have proposed the next ones already.
            let matches = |(until, digest): &Proposal| {
                local.store.queues.policies.digest_of_deletions(*until) == *digest
            };
            if let Some(next) = self.proposals.keys().copied().find(matches) {
                self.confirm(local, next, out);
            }
            super::publish::note_deletions(&mut local.store);
        }
    }

    /// Whether a row from another node is a tombstone that this node has just dropped.
    pub(crate) fn is_dropped(&self, store: &Store, row: &PolicyRow) -> bool {
        let (until, kept_out_until) = self.dropped;
        row.value.is_none()
            && store.now < kept_out_until
            && row.stamp.is_some_and(|stamp| stamp.clock <= until)
            && store.queues.policies.value(&row.queue, &row.field).is_none()
    }
}

/// Whether every member is linked and supports this agreement.
fn can_all_confirm(local: &Local) -> bool {
    let able = local.nodes.request_recipients();
    able.contains_all(local.nodes.members())
}

fn send_confirmation(local: &mut Local, proposal: Proposal, out: &mut Effects) {
    // Save the map first. The I/O layer does not send the confirmation if the save fails.
    if !out.iter().any(|effect| matches!(effect, Effect::SaveNodes(_))) {
        local.save_nodes(out);
    }
    let message = Message::DeletionsStored { until: proposal.0, digest: proposal.1 };
    local.nodes.send_if_supported(local.nodes.members(), &message, out);
}
