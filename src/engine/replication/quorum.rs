//! When enough nodes have answered a request about a group.

use crate::bus::internal::Message;
use crate::bus::{Features, GroupWord};
use crate::engine::api::policy::values::GroupOrder;
use crate::engine::api::{Effects, Outgoing};
use crate::engine::local::Local;
use crate::types::{Millis, NodeSet, UnixMillis};

/// How long a node waits for a silent node before the answers of the others are enough.
pub(crate) const QUORUM_TIMEOUT: Millis = Millis(500);

/// The other nodes that this node asks now. Every version that knows keys knows groups.
pub(crate) fn voters(local: &Local) -> NodeSet {
    local.nodes.mutual_members().intersection(local.nodes.members_with(Features::KEYS))
}

/// Whether enough other nodes have answered a question that was first asked at `since`.
pub(crate) fn is_quorum(local: &Local, answered: NodeSet, since: UnixMillis, order: GroupOrder) -> bool {
    let members = local.nodes.members();
    let silent = members.without(answered).without(local.nodes.members_known_without(Features::KEYS));
    let expected = silent
        .intersection(local.nodes.linked())
        .intersection(local.nodes.alive())
        .without(local.nodes.lagging());
    if !expected.is_empty() && local.store.now < since + QUORUM_TIMEOUT {
        return false;
    }
    let is_majority = answered.intersection(members).len() + 1 >= u32::from(local.nodes.majority());
    // A node that has just started has no links yet, and must not take that for a cut.
    let is_cut_off =
        silent.intersection(local.nodes.reachable()).without(local.nodes.exited(local.store.now)).is_empty();
    is_majority || (order == GroupOrder::Soft && is_cut_off)
}

/// Marks the nodes as lagging that have not answered a question from `asked_at` in time.
pub(crate) fn note_timeouts(local: &mut Local, answered: NodeSet, asked_at: UnixMillis) {
    if asked_at + QUORUM_TIMEOUT <= local.store.now {
        local.nodes.note_timeout(voters(local).without(answered), asked_at, local.store.now);
    }
}

pub(crate) fn send_group_message(local: &mut Local, nodes: NodeSet, message: &GroupWord, out: &mut Effects) {
    for node in nodes.iter() {
        local.nodes.send(node, Outgoing::Other(Box::new(Message::Group(Box::new(message.clone())))), out);
    }
}
