//! Sends the removed bindings of a job's queue to other nodes, ahead of the job and on the same link.
//!
//! A node that has missed a QUNBIND would otherwise conclude that the job has missed the binding, and fan it out when it
//! imports the job or takes it over. The periodic comparison of policies may come too late to prevent that.

use crate::bus::Message;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::runtime::JobIndex;
use crate::types::NodeSet;
use crate::types::extras::TARGETS;

const ROWS_PER_MESSAGE: usize = 200;

/// Sends the removed bindings of a job's queue to those of `receivers` that may lack them. Call this before sending
/// them the job or its ownership.
#[inline]
pub(in crate::engine::replication) fn send_ahead(
    local: &mut Local,
    index: JobIndex,
    receivers: NodeSet,
    out: &mut Effects,
) {
    if !local.store.queues.policies.is_empty() && !local.policies.agreeing.contains_all(receivers) {
        send(local, index, receivers.without(local.policies.agreeing), out);
    }
}

#[cold]
fn send(local: &mut Local, index: JobIndex, receivers: NodeSet, out: &mut Effects) {
    // A job that lists its bound queues fans out to those, whatever bindings a node knows.
    if local.store.jobs.extras_at(index).get(TARGETS).is_some() {
        return;
    }
    let queues = &local.store.queues;
    for name in queues.policies.names_matching(queues.name(local.store.jobs[index].queue)) {
        for node in receivers.intersection(local.nodes.current_members()).iter() {
            let Some(link) = local.nodes.link_up(node) else { continue };
            if !local.policies.sent_removed_bindings.insert((link, name.clone())) {
                continue;
            }
            for rows in queues.policies.removed_bindings(&name).chunks(ROWS_PER_MESSAGE) {
                local.nodes.send_all(NodeSet::only(node), &Message::Policies { rows: rows.to_vec() }, out);
            }
        }
    }
}
