//! Decides whether the other members still accept this node, and so whether it may deliver its replicated jobs.
//!
//! While a node is away, other holders take over its jobs and finish them. A member learns which jobs ended when it
//! reconnects. Two kinds of node have not learned this, and must not deliver the jobs that they share with others:
//!
//! * A **removed** node. Nodes that have banned it say so in each PONG.
//! * A **restarted** node that no member has connected back to yet. It holds its jobs back for as long as any
//!   member answers its pings, and otherwise for `cluster-restart-hold`, since the others may be gone for good.

use super::gossip::without_address;
use super::node_table::Node;
use super::{Cluster, Event, StepContext};
use crate::bus::{Gossip, NodeFlags};
use crate::types::limits::DEFAULT_RESTART_HOLD;
use crate::types::{Millis, NodeId, NodeIndex, UnixMillis};

/// How long the restart hold lasts before it is logged. Members that are up connect back much sooner.
const LOG_HOLD_AFTER: Millis = Millis(1000);

/// For this long, a node that this one has just met may be too new to know of a removal.
const TIME_TO_LEARN_BANS: Millis = Millis(3000);

/// The flags of the gossip entry by which a PONG tells its receiver that it was forgotten.
/// In a PING, such an entry releases the receiver's address (`expectation.rs`).
pub(super) const FORGOTTEN: NodeFlags =
    NodeFlags::from_bits(NodeFlags::HANDSHAKE.bits() | NodeFlags::NOADDR.bits() | NodeFlags::LEAVING.bits());

/// Whether this node has been removed, or is still in its restart hold.
#[derive(Debug)]
pub(super) struct Acceptance {
    /// Whether the members that have forgotten this node outnumber those that answer and accept it.
    is_removed: bool,
    /// Whether a non-member has reported a ban of this node, and no member has accepted it since.
    is_banned_by_non_member: bool,
    hold: Option<RestartHold>,
    /// The value of `cluster-restart-hold`.
    max_hold: Millis,
}

/// The period in which a restarted node waits for a member to connect back to it.
#[derive(Debug)]
struct RestartHold {
    since: UnixMillis,
    is_logged: bool,
}

impl Default for Acceptance {
    fn default() -> Acceptance {
        Acceptance {
            is_removed: false,
            is_banned_by_non_member: false,
            hold: None,
            max_hold: DEFAULT_RESTART_HOLD,
        }
    }
}

/// Whether the gossip of a PONG says that `node` was removed.
pub(super) fn reports_removal(gossip: &[Gossip], node: NodeId) -> bool {
    gossip.iter().any(|about| about.node == node && about.flags == FORGOTTEN)
}

/// Whether a member has had the time to learn of a removal.
pub(super) fn knows_bans(member: &Node, now: UnixMillis) -> bool {
    member.admitted_at.is_none_or(|at| now.since(at) >= TIME_TO_LEARN_BANS)
}

impl Cluster {
    /// Whether the other members have removed this node from their cluster.
    pub(in crate::engine) fn is_removed(&self) -> bool {
        self.acceptance.is_removed
    }

    /// Whether this node must not take ownership of shared jobs, since they may have ended without its knowledge.
    pub(in crate::engine) fn holds_back_shared_jobs(&self) -> bool {
        self.acceptance.is_removed || self.acceptance.hold.is_some()
    }

    /// Whether nothing suggests that the members do not accept this node.
    pub(super) fn is_plainly_accepted(&self) -> bool {
        !(self.refused || self.holds_back_shared_jobs() || self.acceptance.is_banned_by_non_member)
    }

    /// Begins the restart hold, unless this node is alone. Call this after loading shared jobs.
    pub(in crate::engine) fn begin_restart_hold(&mut self, now: UnixMillis) {
        self.acceptance.hold = (!self.is_alone()).then_some(RestartHold { since: now, is_logged: false });
    }

    pub(in crate::engine) fn set_restart_hold(&mut self, longest: Millis) {
        self.acceptance.max_hold = longest;
    }

    /// Returns the gossip entries for a PONG to `node`: one if it was forgotten here, and one if this node was removed.
    /// The second keeps a new node, which has no bans yet, from admitting this one.
    pub(super) fn removal_notices(&self, node: NodeId, now: UnixMillis) -> impl Iterator<Item = Gossip> {
        let removed =
            [self.forgotten.contains(&node, now).then_some(node), self.is_removed().then(|| self.me())];
        removed.into_iter().flatten().map(|id| without_address(id, FORGOTTEN))
    }

    /// Notes and returns whether the PONG of a node that need not be a member reports a ban of this node. All members
    /// that this node knows may have been replaced since its removal.
    pub(super) fn read_non_member_notice(
        &mut self,
        sender: NodeId,
        gossip: &[Gossip],
        now: UnixMillis,
    ) -> bool {
        let has_notice = reports_removal(gossip, self.me());
        // After a split, both sides have banned each other.
        self.acceptance.is_banned_by_non_member |= has_notice && !self.forgotten.contains(&sender, now);
        has_notice
    }

    /// Notes whether the gossip in a member's PONG says that the member has forgotten this node.
    pub(super) fn read_removal_notice(&mut self, sender: NodeIndex, gossip: &[Gossip]) {
        let has_notice = reports_removal(gossip, self.me());
        self.table.update(sender, |row| row.has_forgotten_me = has_notice);
    }

    /// Re-evaluates whether this node is removed, and whether its restart hold is over.
    pub(super) fn review_acceptance(&mut self, step: &StepContext<'_>) {
        self.review_removal();
        self.review_hold(step);
    }

    /// Updates `is_removed` from the members' answers, and reports the event when this node becomes removed.
    fn review_removal(&mut self) {
        let (mut rejecting, mut accepting) = (0, 0);
        for row in self.table.members().iter().map(|node| &self.table[node]) {
            // A member that has forgotten this node counts even while it is down.
            rejecting += u32::from(row.has_forgotten_me);
            // Non-members get PONGs too, so only a ping can end a removal.
            let is_mutual = row.ping_received.is_some() || !self.acceptance.is_removed;
            accepting += u32::from(!row.has_forgotten_me && row.answers() && is_mutual);
        }
        self.acceptance.is_banned_by_non_member &= accepting == 0 && !self.is_alone();
        let is_removed = rejecting > accepting || self.acceptance.is_banned_by_non_member;
        let was_removed = std::mem::replace(&mut self.acceptance.is_removed, is_removed);
        if is_removed && !was_removed {
            self.events.push(Event::Removed);
        }
    }

    /// Ends the restart hold if a member has connected back, if this node is alone, or if the hold has timed out.
    fn review_hold(&mut self, step: &StepContext<'_>) {
        let Some(hold) = &mut self.acceptance.hold else { return };
        let rows = || self.table.members().iter().map(|node| &self.table[node]);
        let is_accepted = rows().any(|row| {
            row.ping_received.is_some() && row.answers() && !row.has_forgotten_me && knows_bans(row, step.now)
        });
        let waited = step.now.since(hold.since);
        let has_timed_out =
            waited >= self.acceptance.max_hold && !rows().any(|row| row.answers() && !row.pfail);
        if is_accepted || self.table.is_alone() {
            if hold.is_logged {
                tracing::info!("this node delivers its replicated jobs again");
            }
        } else if has_timed_out {
            if hold.is_logged {
                tracing::warn!(
                    "no other node has answered; this node delivers its replicated jobs, which may have run before"
                );
            }
        } else {
            if waited >= LOG_HOLD_AFTER && !std::mem::replace(&mut hold.is_logged, true) {
                tracing::warn!(
                    cluster_restart_hold_ms = self.acceptance.max_hold.0,
                    "this node holds back its replicated jobs until it reaches another node, which may have finished them"
                );
            }
            return;
        }
        self.acceptance.hold = None;
        // During the hold, this node has only searched the seeds for its members (`seeds.rs`). Now it may meet them.
        self.seeds.retry_soon(step.now);
    }
}
