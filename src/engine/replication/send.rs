//! Sends notices, which are the short messages about one job, and the messages that the outbox has batched.

use crate::bus::Notice;
use crate::engine::api::{Effects, Outgoing};
use crate::engine::local::Local;
use crate::types::{JobId, NodeIndex, NodeSet};

/// Sends the messages in the outbox to those of their receivers that support them.
pub(crate) fn flush_outbox(local: &mut Local, out: &mut Effects) {
    for (node, messages) in local.rt.outbox.take() {
        for message in messages {
            if !local.nodes.able_to_read(NodeSet::only(node), &message).is_empty() {
                local.nodes.send(node, Outgoing::Other(Box::new(message)), out);
            }
        }
    }
}

/// Sends one node a notice about a job.
pub(crate) fn send_notice(local: &mut Local, node: NodeIndex, job: JobId, notice: Notice, out: &mut Effects) {
    local.nodes.send(node, Outgoing::Notice { job, notice }, out);
}

/// Sends a notice about a job to those of `nodes` that have a link, which excludes this node.
pub(crate) fn send_notice_to_all(
    local: &mut Local,
    nodes: NodeSet,
    job: JobId,
    notice: Notice,
    out: &mut Effects,
) {
    for node in nodes.intersection(local.nodes.recipients()).iter() {
        send_notice(local, node, job, notice, out);
    }
}
