//! Decides how much of a queue's limits its coordinator may grant, and from when.
//!
//! During a network partition each side has a coordinator, which grants a *share* of the limits in proportion to the
//! number of nodes on its side. Nodes do not notice a partition or its end at the same moment, so:
//!
//! * A node that replaces a silent coordinator waits until that node has noticed the loss too, because it may still be
//!   granting permits. A node that leaves or stops grants no more, so its successor waits only until it can know the
//!   leases of all nodes.
//! * A coordinator whose side grows keeps its smaller share for [`SHARE_GROWTH_DELAY`], because the other side may still
//!   have its own coordinator. So does one that has stalled.
//! * A node that was unstable keeps its share until all members have answered it, or until it would have noticed a
//!   partition, because the node that stood in for it may not have learned that it coordinates again.
//! * A node that reaches two coordinators counts for the one that ranks higher for the queue, since it asks that one.
//!
//! [`allowance_of`] collects the inputs, and [`decide`] is a pure function of them.
//!
//! An *unstable* node is one in a crash loop, or catching up after a restart.

use super::pace;
use crate::engine::cluster::placement::RendezvousKey;
use crate::engine::local::Local;
use crate::engine::local::coordinators::FormerSide;
use crate::engine::store::queue::limits::{Draws, Share};
use crate::engine::store::queue::series::REPORT_TIME;
use crate::types::{Meter, Millis, NodeIndex, NodeSet, UnixMillis};

/// How long a coordinator keeps its smaller share after its side has grown. Within this time, all nodes that can reach
/// each other know that they can.
///
/// It must be longer than both ends of a link take to notice its return, because when a partition heals, the other
/// side's coordinator must notice before this one uses a larger share.
pub(super) const SHARE_GROWTH_DELAY: Millis = Millis(2000);

/// What the coordinator of a queue may grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Allowance {
    /// The part of each limit, for all nodes together.
    pub(super) share: Share,
    /// Nothing may be granted before this time.
    pub(super) from: UnixMillis,
}

/// What the coordinator knows of a queue and of the cluster.
struct Inputs<'a> {
    now: UnixMillis,
    limits_in_flight: bool,
    /// The number of nodes among which the limits are divided, including this one.
    sharing_nodes: u32,
    /// The nodes on this node's side that ask this coordinator and no other, including this node.
    represented: NodeSet,
    /// The other nodes on this node's side.
    others_on_side: NodeSet,
    /// The nodes that cannot be granting permits unnoticed: those on this side, and those that are leaving, have exited
    /// or are unstable. An unstable node has restarted, so its former process grants nothing.
    accounted_for: NodeSet,
    former_sides: &'a [FormerSide],
    /// When this node last ceased to be unstable, if all members have answered it since.
    confirmed_stable_at: Option<UnixMillis>,
    /// Whether the rate depends on what a previous coordinator has granted.
    needs_pace: bool,
    /// The last time at which this node may have missed leases, or another may have been the coordinator by its policies.
    unsure_at: Option<UnixMillis>,
}

/// Returns what this node may grant as the coordinator of the queue `name`. `has_granted` is whether it has done so before.
pub(super) fn allowance_of(local: &Local, name: &[u8], draws: &Draws, has_granted: bool) -> Allowance {
    let (now, side, members) = (local.store.now, local.coordinators.side(), local.nodes.members());
    let ranks_first_among = |others: NodeSet| {
        let key = RendezvousKey::of_queue(draws.root().unwrap_or(name));
        local.nodes.coordinator_of(key, others.union(NodeSet::only(NodeIndex::MYSELF)))
            == Some(NodeIndex::MYSELF)
    };
    let is_alone = local.coordinators.may_be_replaced(&local.nodes, now);
    let asking = if is_alone { NodeSet::only(NodeIndex::MYSELF) } else { side };
    // A node that still reaches a lost node of higher rank asks that node for permits.
    let represented = local
        .nodes
        .lost_coordinators()
        .iter()
        .filter(|node| !ranks_first_among(NodeSet::only(*node)))
        .fold(asking, |side, rival| side.intersection(local.nodes.unable_to_reach(rival)));
    let limits_in_flight = draws.have(Meter::InFlight);
    let moved_at = local.store.queues.policies.moved_at(name).filter(|_| !members.is_empty());
    let inputs = Inputs {
        now,
        limits_in_flight,
        sharing_nodes: members.len() + 1 - local.nodes.retired_coordinators().without(side).len(),
        represented,
        others_on_side: local.coordinators.others_on_side(),
        accounted_for: side.union(local.nodes.inactive_coordinators(now)),
        former_sides: if members.is_empty() { &[] } else { local.coordinators.former_sides() },
        confirmed_stable_at: confirmed_stable_at(local),
        needs_pace: !has_granted || pace::has_slow_rate(draws),
        unsure_at: leases_unknown_at(local).filter(|_| limits_in_flight).max(moved_at),
    };
    decide(&inputs, ranks_first_among)
}

/// Returns when this node last ceased to be unstable, if all members have answered a later ping.
/// Every ping says whether its sender is unstable, so they know of the change.
fn confirmed_stable_at(local: &Local) -> Option<UnixMillis> {
    let stable_at = local.coordinators.former_sides().iter().rfind(|side| side.was_unstable)?.until;
    local.nodes.answered_ping_after(stable_at).contains_all(local.nodes.members()).then_some(stable_at)
}

/// Returns the last time at which this node may have missed leases. When a node exits, its leases have yet to be taken
/// over. When this node joins, the other nodes report their leases only after they have sent the policies.
fn leases_unknown_at(local: &Local) -> Option<UnixMillis> {
    let joined_at = if local.rt.is_joining { Some(local.store.now) } else { local.rt.joined_at };
    local.nodes.last_exit(local.store.now).max(joined_at)
}

/// Decides what the coordinator may grant. `ranks_first_among` returns whether this node would be the queue's
/// coordinator if it reached exactly the given other nodes.
fn decide(inputs: &Inputs<'_>, ranks_first_among: impl Fn(NodeSet) -> bool) -> Allowance {
    debug_assert!(inputs.represented.contains(NodeIndex::MYSELF), "a share is never empty");
    let mut share_nodes = inputs.represented.len();
    let mut wait_until = inputs.unsure_at.map_or(UnixMillis(0), |at| at + REPORT_TIME);
    for former in inputs.former_sides {
        let may_have_stand_in = former.was_unstable && inputs.now < former.loss_is_mutual_at;
        let may_have_rival = inputs.now.since(former.until) < SHARE_GROWTH_DELAY || may_have_stand_in;
        if may_have_rival && !(former.was_unstable && inputs.confirmed_stable_at == Some(former.until)) {
            // `former.nodes` does not include this node.
            share_nodes = share_nodes.min(former.nodes.len() + 1);
        }
        let has_lost_nodes = !inputs.accounted_for.contains_all(former.nodes);
        if has_lost_nodes && !ranks_first_among(former.nodes) {
            wait_until = wait_until.max(former.loss_is_mutual_at);
        }
        // Wait for the nodes to report their leases, or the pace. The previous coordinator may not know yet of a node
        // that has joined the side.
        let has_gained_nodes = !former.nodes.contains_all(inputs.others_on_side);
        if inputs.limits_in_flight || inputs.needs_pace && has_gained_nodes {
            wait_until = wait_until.max(former.until + REPORT_TIME);
        }
    }
    Allowance { share: Share::of(share_nodes, inputs.sharing_nodes), from: wait_until }
}
