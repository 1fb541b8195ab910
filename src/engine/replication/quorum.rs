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
    local.nodes.acquainted().intersection(local.nodes.those_with(Features::KEYS))
}

/// Whether enough other nodes have answered a question that was first asked at `since`.
pub(crate) fn is_quorum(local: &Local, answered: NodeSet, since: UnixMillis, order: GroupOrder) -> bool {
    let members = local.nodes.members();
    let silent = members.without(answered).without(local.nodes.those_known_without(Features::KEYS));
    let expected = silent.intersection(local.nodes.linked()).intersection(local.nodes.alive());
    if !expected.is_empty() && local.store.now < since + QUORUM_TIMEOUT {
        return false;
    }
    let is_majority = answered.intersection(members).len() + 1 >= u32::from(local.nodes.majority());
    // A node that has just started has no links yet, and must not take that for a cut.
    let is_cut_off =
        silent.intersection(local.nodes.reachable()).without(local.nodes.exited(local.store.now)).is_empty();
    is_majority || (order == GroupOrder::Soft && is_cut_off)
}

pub(crate) fn say_of_groups(local: &mut Local, nodes: NodeSet, word: &GroupWord, out: &mut Effects) {
    for node in nodes.iter() {
        local.nodes.send(node, Outgoing::Other(Box::new(Message::Group(Box::new(word.clone())))), out);
    }
}
