//! Sending notices about single jobs, and the lists of the outbox.

use crate::bus::Notice;
use crate::engine::api::effect::{Effects, Outgoing};
use crate::engine::store::Store;
use crate::types::{JobId, NodeIndex, NodeSet};

/// Sends what the outbox has collected.
pub(crate) fn flush_outbox(store: &mut Store, out: &mut Effects) {
    for (node, messages) in store.rt.outbox.take() {
        for message in messages {
            if !store.nodes.able_to_read(NodeSet::only(node), &message).is_empty() {
                store.nodes.send(node, Outgoing::Other(Box::new(message)), out);
            }
        }
    }
}

/// Tells one node something about a job.
pub(crate) fn tell(store: &mut Store, node: NodeIndex, job: JobId, notice: Notice, out: &mut Effects) {
    store.nodes.send(node, Outgoing::Notice { job, notice }, out);
}

/// Tells several nodes something about a job; this node is not among them even if it is in the set.
pub(crate) fn tell_all(store: &mut Store, nodes: NodeSet, job: JobId, notice: Notice, out: &mut Effects) {
    for node in nodes.intersection(store.nodes.linked()).iter() {
        tell(store, node, job, notice, out);
    }
}
