//! Decides when enough nodes have answered a request about an ordered group.
//!
//! Both the request for a sequence number (`sequence.rs`) and the vote on a delivery (`delivery/groups`) use this rule.

use crate::bus::{GroupMessage, Message};
use crate::engine::api::policy::values::GroupOrder;
use crate::engine::api::{Effects, Outgoing};
use crate::engine::local::Local;
use crate::engine::timeouts::QUORUM_TIMEOUT;
use crate::types::{NodeSet, UnixMillis};

/// Whether the nodes in `answered` suffice for a request that was first sent at `since`.
///
/// The request waits up to [`QUORUM_TIMEOUT`] for all connected nodes, and then needs a majority. A soft group does
/// without the majority if none of the silent members can be expected to answer.
pub(crate) fn is_quorum(local: &Local, answered: NodeSet, since: UnixMillis, order: GroupOrder) -> bool {
    let members = local.nodes.members();
    let silent = members.without(answered).without(local.nodes.rc1_members());
    let expected = silent
        .intersection(local.nodes.recipients())
        .intersection(local.nodes.possible_holders())
        .without(local.nodes.unawaited_peers());
    if !expected.is_empty() && local.store.now < since + QUORUM_TIMEOUT {
        return false;
    }
    // The 1 is this node.
    let is_majority = answered.intersection(members).len() + 1 >= u32::from(local.nodes.majority());
    let is_cut_off = silent.intersection(local.nodes.missed_voters(local.store.now)).is_empty();
    is_majority || (order == GroupOrder::Soft && is_cut_off)
}

/// Marks the nodes as lagging that have not answered a request from `asked_at` in time.
pub(crate) fn note_timeouts(local: &mut Local, answered: NodeSet, asked_at: UnixMillis) {
    if asked_at + QUORUM_TIMEOUT <= local.store.now {
        local.nodes.note_timeout(local.nodes.voters().without(answered), asked_at, local.store.now);
    }
}

pub(crate) fn send_group_message(
    local: &mut Local,
    nodes: NodeSet,
    message: &GroupMessage,
    out: &mut Effects,
) {
    for node in nodes.iter() {
        local.nodes.send(node, Outgoing::Other(Box::new(Message::Group(Box::new(message.clone())))), out);
    }
}
