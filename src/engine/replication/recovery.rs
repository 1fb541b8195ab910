//! After a start on a damaged file, a node asks the others which jobs it should hold.
//!
//! A record that cannot be read may have been a job, or the end of one. The other nodes do not notice the loss, since this node
//! answers again. So it sends LOSTJOBS on every link that comes up for a while. A node that is asked goes through its jobs
//! (`resync.rs`). For each job that it believes to be held by this node it sends STATE, or END if the job is over. If this node
//! lacks the job, it says so, and the owner makes a new copy, here or elsewhere. A job that this node still has costs one
//! message that was not needed.
//!
//! A node asks in the same way on a new link if an unconfirmed DELJOB, or its answer about a job that it lacks, may have been lost.

use super::Replicator;
use crate::bus::Features;
use crate::bus::internal::Message;
use crate::engine::api::{Effects, Outgoing};
use crate::engine::local::Local;
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};

/// How long after a start a node asks the others. By then each of them has most likely had a link to it.
const LOSS_REPORT_PERIOD: Millis = Millis(10 * 60 * 1000);

/// Losses of this node, and of others that have asked.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    ask_until: Option<UnixMillis>,
    /// Nodes that have asked. When the next link to one of them comes up it is told once more: what was said on the one before
    /// may not have reached it, which was just started.
    requesters: NodeSet,
}

impl Recovery {
    pub(crate) fn forget_node(&mut self, node: NodeIndex) {
        self.requesters.remove(node);
    }
}

impl Replicator {
    /// The file lacked records.
    pub(crate) fn records_were_lost(&mut self, local: &mut Local, out: &mut Effects) {
        self.recovery.ask_until = Some(local.store.now + LOSS_REPORT_PERIOD);
        for node in local.nodes.linked().iter() {
            self.ask_about_losses(local, node, out);
        }
    }

    /// A link to a node has been answered for the first time: asks it, and tells it what it has asked.
    pub(super) fn on_link_answered(&mut self, local: &mut Local, node: NodeIndex, out: &mut Effects) {
        if self.recovery.requesters.contains(node) {
            self.recovery.requesters.remove(node);
            self.peer_has_lost_records(&mut local.store, node);
        }
        self.ask_about_losses(local, node, out);
    }

    /// Asks one node, if there is something to ask and the node knows the question.
    fn ask_about_losses(&mut self, local: &mut Local, node: NodeIndex, out: &mut Effects) {
        let asks = local.nodes.references.take_unanswered(node)
            || self.recovery.ask_until.is_some_and(|until| local.store.now < until);
        if asks && local.nodes.members_with(Features::LOSSES).contains(node) {
            local.nodes.send(node, Outgoing::Other(Box::new(Message::LostJobs)), out);
        }
    }

    /// LOSTJOBS: a node has lost records, or what it has said about some.
    pub(crate) fn lost_jobs(&mut self, local: &mut Local, sender: NodeIndex) {
        tracing::info!(node = %local.nodes.id(sender), "a node has lost records or messages, and is told of its jobs");
        self.recovery.requesters.insert(sender);
        self.peer_has_lost_records(&mut local.store, sender);
    }
}
