//! Sending notices about single jobs, and the lists of the outbox.

use crate::bus::Notice;
use crate::engine::api::{Effects, Outgoing};
use crate::engine::local::Local;
use crate::types::{JobId, NodeIndex, NodeSet};

/// Sends what the outbox has collected.
pub(crate) fn flush_outbox(local: &mut Local, out: &mut Effects) {
    for (node, messages) in local.rt.outbox.take() {
        for message in messages {
            if !local.nodes.able_to_read(NodeSet::only(node), &message).is_empty() {
                local.nodes.send(node, Outgoing::Other(Box::new(message)), out);
            }
        }
    }
}

/// Tells one node something about a job.
pub(crate) fn send_notice(local: &mut Local, node: NodeIndex, job: JobId, notice: Notice, out: &mut Effects) {
    local.nodes.send(node, Outgoing::Notice { job, notice }, out);
}

/// Tells several nodes something about a job; this node is not among them even if it is in the set.
pub(crate) fn send_notice_to_all(
    local: &mut Local,
    nodes: NodeSet,
    job: JobId,
    notice: Notice,
    out: &mut Effects,
) {
    for node in nodes.intersection(local.nodes.linked()).iter() {
        send_notice(local, node, job, notice, out);
    }
}
