//! Bootstrap: a node that has started without jobs waits until repair has given it its replicas.
//!
//! The node works as usual meanwhile, but does not report itself ready. A rollout that replaces one node after the
//! other therefore takes the next one only when every job is safe again.
//!
//! The node sends ASKREPAIRED to the members until all of them answer REPAIRED. A member answers once none of its jobs
//! lacks a replica that some node could take. The wait also ends when repair makes no progress, which covers full
//! nodes and members that are too old to answer.

use super::Replicator;
use crate::bus::internal::Message;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::types::{Ctime, Millis, NodeIndex, NodeSet, UnixMillis};

const ASK_INTERVAL: Millis = Millis(100);
/// The wait ends when no missing replica has arrived for the node timeout and this time. Members may begin to repair
/// only when the timeout of the replaced node has passed.
const STALL_MARGIN: Millis = Millis(5000);

/// The progress of this node's bootstrap.
#[derive(Debug, Default)]
pub(crate) enum Bootstrap {
    /// The node has loaded no jobs, and has not reached a member yet.
    #[default]
    Pending,
    Waiting(Wait),
    /// The bootstrap is over, or was not needed.
    Done,
}

#[derive(Debug)]
pub(crate) struct Wait {
    began: UnixMillis,
    /// When the latest replica of a job from before `began` arrived.
    progress_at: UnixMillis,
    ask_at: UnixMillis,
    /// The members that have answered REPAIRED.
    repaired: NodeSet,
    /// The largest number of other nodes that any of them reaches.
    reached_by_peers: u32,
}

impl Bootstrap {
    pub(crate) fn is_waiting(&self) -> bool {
        matches!(self, Bootstrap::Waiting(_))
    }

    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        if let Bootstrap::Waiting(wait) = self { Some(wait.ask_at) } else { None }
    }

    /// Skips the bootstrap if the node has loaded jobs.
    pub(super) fn restored(&mut self, local: &Local) {
        if local.store.jobs.len() > 0 {
            *self = Bootstrap::Done;
        }
    }

    /// Begins the wait when the first member answers, unless this node has already served jobs on its own.
    pub(super) fn member_answers(&mut self, local: &mut Local) {
        if !matches!(self, Bootstrap::Pending) {
            return;
        }
        let now = local.store.now;
        *self = if local.store.jobs.iter().any(|(_, job)| !job.is_shared()) {
            Bootstrap::Done
        } else {
            local.store.agenda.work_by(now);
            let repaired = NodeSet::EMPTY;
            Bootstrap::Waiting(Wait {
                began: now,
                progress_at: now,
                ask_at: now,
                repaired,
                reached_by_peers: 0,
            })
        };
    }

    /// Notes the arrival of a replica. Those of new jobs are no sign that repair makes progress.
    #[inline]
    pub(super) fn replica_arrived(&mut self, created: Ctime, now: UnixMillis) {
        if let Bootstrap::Waiting(wait) = self
            && created.millis() < wait.began
        {
            wait.progress_at = now;
        }
    }

    /// Handles REPAIRED.
    pub(super) fn repaired_message(&mut self, local: &Local, sender: NodeIndex, reached: u32) {
        let Bootstrap::Waiting(wait) = self else { return };
        wait.repaired.insert(sender);
        wait.reached_by_peers = wait.reached_by_peers.max(reached);
        if wait.is_over(local) {
            *self = Bootstrap::Done;
        }
    }

    /// Asks the members again, or ends the wait.
    pub(super) fn advance(&mut self, local: &mut Local, out: &mut Effects) {
        let now = local.store.now;
        let Bootstrap::Waiting(wait) = self else { return };
        if wait.ask_at > now {
            return;
        }
        if wait.is_over(local) {
            *self = Bootstrap::Done;
        } else if now >= wait.progress_at + local.rt.settings.node_timeout + STALL_MARGIN {
            tracing::warn!(
                "this node receives no more replicas, but not all members have confirmed that their jobs have enough; \
                 run disque --cluster wait before you take another node away"
            );
            *self = Bootstrap::Done;
        } else {
            wait.ask_at = now + ASK_INTERVAL;
            let awaited = local.nodes.linked().without(wait.repaired);
            local.nodes.send_if_supported(awaited, &Message::AskRepaired, out);
        }
    }
}

impl Wait {
    /// Whether this node has met all nodes that its peers reach, and all that may be up have answered. Legacy nodes
    /// are not waited for.
    fn is_over(&self, local: &Local) -> bool {
        let up = local.nodes.maybe_up().intersection(local.nodes.trusted()).without(local.nodes.silent());
        up.len() >= self.reached_by_peers && self.repaired.contains_all(up.without(local.nodes.legacy()))
    }
}

impl Replicator {
    /// Handles ASKREPAIRED: answers if repair has nothing left to do at this node.
    pub(crate) fn ask_repaired_message(&self, local: &mut Local, sender: NodeIndex, out: &mut Effects) {
        if !self.resync.follows_node_change() && self.shortage_scan.finds_nothing_to_repair(local) {
            let answering = local.nodes.members().filter(|node| local.nodes.is_answering(node));
            local.nodes.send_if_supported(
                NodeSet::only(sender),
                &Message::Repaired { reached: answering.len() },
                out,
            );
        }
    }
}
