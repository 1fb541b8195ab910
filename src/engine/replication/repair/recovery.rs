//! Asks the other nodes which jobs this node should hold, after it has started from a damaged AOF.
//!
//! An unreadable record may have been a job, or the end of one. The other nodes do not notice the loss, since this node
//! answers again. So for a while it sends LOSTJOBS on every link that comes up. The receiver scans its jobs
//! (`resync.rs`), and for each that this node should hold it sends STATE, or END if the job has ended. If this node
//! lacks the job, it says so, and the owner creates a new replica, here or elsewhere. A job that was not lost costs one
//! needless message.
//!
//! A node also sends LOSTJOBS on a new link if the previous link may have lost a message that nobody confirms: DELJOB,
//! or the answer that it lacks a job.

use crate::bus::Message;
use crate::engine::api::{Effects, Outgoing};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};

/// For how long after a start LOSTJOBS is sent. By then every other node has most likely had a link to this one.
const LOSS_REPORT_PERIOD: Millis = Millis(10 * 60 * 1000);

/// The state of the LOSTJOBS requests, sent and received.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    /// Until when this node sends LOSTJOBS on new links.
    ask_until: Option<UnixMillis>,
    /// The nodes that have sent LOSTJOBS. Each is answered once more when the next link to it comes up, because it has
    /// just started and may have missed the answers on the previous link.
    requesters: NodeSet,
}

impl Recovery {
    pub(crate) fn forget_node(&mut self, node: NodeIndex) {
        self.requesters.remove(node);
    }
}

impl Replicator {
    /// Starts sending LOSTJOBS, because the AOF lacked records.
    pub(crate) fn records_were_lost(&mut self, local: &mut Local, out: &mut Effects) {
        self.recovery.ask_until = Some(local.store.now + LOSS_REPORT_PERIOD);
        for node in local.nodes.recipients().iter() {
            self.ask_about_losses(local, node, out);
        }
    }

    /// Handles the first answer on a new link: repeats the answers to the node's LOSTJOBS, and sends this node's own.
    pub(in crate::engine::replication) fn on_link_answered(
        &mut self,
        local: &mut Local,
        node: NodeIndex,
        out: &mut Effects,
    ) {
        if self.recovery.requesters.contains(node) {
            self.recovery.requesters.remove(node);
            self.peer_has_lost_records(&mut local.store, node);
        }
        self.ask_about_losses(local, node, out);
    }

    /// Sends a node LOSTJOBS, if something may have been lost and the node supports the message.
    fn ask_about_losses(&mut self, local: &mut Local, node: NodeIndex, out: &mut Effects) {
        let asks = local.nodes.references.take_unanswered(node)
            || self.recovery.ask_until.is_some_and(|until| local.store.now < until);
        if asks && local.nodes.current_members().contains(node) {
            local.nodes.send(node, Outgoing::Other(Box::new(Message::LostJobs)), out);
        }
    }

    /// Handles LOSTJOBS: the sender has lost records, or its messages about some.
    pub(crate) fn lost_jobs(&mut self, local: &mut Local, sender: NodeIndex) {
        tracing::info!(node = %local.nodes.id(sender), "a node has lost records or messages, and is told of its jobs");
        self.recovery.requesters.insert(sender);
        self.peer_has_lost_records(&mut local.store, sender);
    }
}
