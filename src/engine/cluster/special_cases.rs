//! Answers the questions of single features for which none of the sets in `purposes.rs` is exact.
//!
//! Prefer a purpose in new code, since these are not in the table of `purposes.md`.

use super::Cluster;
use super::health::{Capacity, Connection, Intent, Pace, Process, Verdict};
use crate::bus::Features;
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};

// Adding jobs.
impl Cluster {
    /// Returns the members that are asked for a replica only if there are too few others. Those in a crash loop are then
    /// waited for as usual.
    #[inline]
    pub(crate) fn unhealthy_targets(&self) -> NodeSet {
        self.unawaited_targets().union(self.lag.in_crash_loop)
    }

    /// Returns the members that have no room for the tasks that have filled them.
    #[inline]
    pub(crate) fn nearly_full_members(&self) -> NodeSet {
        self.lag.nearly_full
    }

    /// Whether silent members leave fewer than `count` nodes for a job's replicas, including this one. A producer that
    /// can resend its job should then try another node, long before the node timeout.
    #[inline]
    pub(crate) fn hears_fewer_than(&self, count: u32) -> bool {
        let silent = self.with(Pace::Silent);
        !silent.is_empty() && self.expected_targets().without(silent).len() + 1 < count
    }

    /// Returns the members for whose missing link a key lookup does not wait. One in a crash loop would cost that wait at
    /// every crash.
    pub(crate) fn unawaited_links(&self, now: UnixMillis) -> NodeSet {
        self.unawaited_for_keys(now).union(self.with(Process::InCrashLoop))
    }

    /// Returns the members that a key lookup asks, without waiting for their answers.
    pub(crate) fn unawaited_for_keys(&self, now: UnixMillis) -> NodeSet {
        self.unawaited_peers().union(self.with(Process::Exited(now)))
    }

    /// Returns the members whose silence may be a network partition that a soft group should wait out. A node that has
    /// just started has no links yet, and must not take that for one.
    pub(crate) fn missed_voters(&self, now: UnixMillis) -> NodeSet {
        self.expected_targets().without(self.with(Process::Exited(now)))
    }
}

// Requests.
impl Cluster {
    /// Returns the members that may have missed a message: they have no link, are suspected, or have failed.
    pub(crate) fn absent_peers(&self) -> NodeSet {
        self.members().without(self.recipients().intersection(self.with(Verdict::Trusted)))
    }

    /// Like [`Cluster::absent_peers`], with the members that would not answer because they do not know this node.
    pub(crate) fn unpollable_peers(&self) -> NodeSet {
        self.absent_peers().union(self.members().without(self.with(Connection::Mutual)))
    }

    /// Returns the unawaited peers that answer no pings either. The others have a hung disk, and still answer a request that
    /// needs none.
    pub(crate) fn unanswering_peers(&self, now: UnixMillis) -> NodeSet {
        self.with(Pace::Unanswering(now))
    }

    /// Returns the members for which the start barrier waits: those that answer, or to which no connection has failed yet.
    pub(crate) fn barrier_peers(&self) -> NodeSet {
        self.members()
            .filter(|node| self.table[node].dial.failures == 0)
            .union(self.with(Connection::Answered))
    }

    /// Whether a member has no address, or has not answered on its link.
    pub(crate) fn misses_members(&self) -> bool {
        !self.with(Connection::Answered).contains_all(self.members())
    }
}

// Coordinators and limits.
impl Cluster {
    /// Returns the members that coordinate no queues because they are silent. While an RC1 member would keep such a
    /// coordinator until the node timeout, all do, so that they choose alike.
    pub(crate) fn silent_coordinators(&self) -> NodeSet {
        if self.lag.all_support_silence {
            self.with(Pace::Silent).intersection(self.members())
        } else {
            NodeSet::EMPTY
        }
    }

    /// Returns the nodes, possibly including this one, that are passed over as coordinators because they are in a
    /// crash loop or catching up. Each announces that in every heartbeat, so all nodes that reach it agree.
    ///
    /// No node is passed over unless the others are a majority. Their share of a small `in-flight` limit would be zero.
    pub(crate) fn unstable_coordinators(&self) -> NodeSet {
        let mut nodes = self.with(Process::InCrashLoop).union(self.with(Process::CatchingUp));
        nodes.set(NodeIndex::MYSELF, self.reasons_not_to_coordinate() != Features::NONE);
        let are_minority = 2 * nodes.len() < self.members().len() + 1;
        if self.lag.all_support_silence && are_minority { nodes } else { NodeSet::EMPTY }
    }

    /// Returns the members whose work as coordinators this node no longer waits for.
    pub(crate) fn lost_coordinators(&self) -> NodeSet {
        self.members().without(self.with(Verdict::Trusted)).union(self.silent_coordinators())
    }

    /// Returns the members that need no share of a limit, because they have announced that they leave or stop. Refused
    /// connections prove nothing, because a firewall can cause them too.
    pub(crate) fn retired_coordinators(&self) -> NodeSet {
        self.with(Intent::Leaving)
            .union(self.with(Process::Stopped))
            .intersection(self.with(Verdict::Trusted))
    }

    /// Returns the nodes that are known to grant no permits on the other side of a partition.
    pub(crate) fn inactive_coordinators(&self, now: UnixMillis) -> NodeSet {
        let leaving = self.with(Intent::Leaving).intersection(self.members());
        leaving.union(self.with(Process::Exited(now))).union(self.unstable_coordinators())
    }

    /// Returns the members whose permits stay reserved. That includes a leaving node, whose workers still have their leases.
    pub(crate) fn permit_holders(&self, now: UnixMillis) -> NodeSet {
        self.with(Verdict::Trusted).filter(|node| !self.is_lost_owner(node, now))
    }
}

// Drains and repair.
impl Cluster {
    /// Returns the members that a drain waits for rather than lower a job's replicas. A node that is restarting, or that
    /// only a minority cannot reach, will soon take jobs again. A leaving one that has been silent for `silence` may have
    /// stopped leaving.
    pub(crate) fn future_targets(&self, silence: Millis, now: UnixMillis) -> NodeSet {
        self.members().without(self.with(Verdict::Failed)).filter(|node| {
            !self.with(Intent::Leaving).contains(node)
                || !self.is_lost_owner(node, now) && self.silent_since(node, silence, now).is_some()
        })
    }

    /// Returns the members for which an operator can wait. One that was replaced does not come back.
    pub(crate) fn returnable_members(&self) -> NodeSet {
        self.members().without(self.with(Process::Replaced))
    }
}

// Sentinel mode.
impl Cluster {
    /// Returns the members that answer, and treat this node as a member.
    pub(super) fn peers_on_this_side(&self) -> NodeSet {
        self.readiness_sources().intersection(self.with(Connection::Mutual))
    }

    /// Whether this node reaches less than half of the nodes. Members that have exited cannot be the other side of a
    /// partition, and so do not count.
    pub(crate) fn is_in_minority(&self, now: UnixMillis) -> bool {
        let may_be_running = self.members().without(self.with(Process::Exited(now)));
        2 * (self.peers_on_this_side().len() + 1) < may_be_running.len() + 1
    }

    /// Returns the members that clients are moved away from while another is left, because they may refuse jobs.
    pub(crate) fn full_masters(&self) -> NodeSet {
        self.with(Capacity::AnnouncedFull)
    }

    /// Returns the members that are named as the master only if no other is left. Such a node may refuse jobs or
    /// connections, and its clients would be sent back to it.
    pub(crate) fn last_resort_masters(&self) -> NodeSet {
        self.full_masters().union(self.with(Capacity::AtMaxClients))
    }

    /// Returns the members among which the others have probably chosen the master, for a node that cannot speak for them.
    /// In a minority, these are the ones that it does not reach. The second set is for the case that the first is empty.
    pub(crate) fn likely_masters(&self, now: UnixMillis) -> [NodeSet; 2] {
        let staying = self
            .with(Connection::Addressed)
            .without(self.with(Intent::Leaving))
            .without(self.last_rc1_members());
        let running = staying.without(self.with(Process::Exited(now)));
        let best = if self.is_in_minority(now) {
            running.without(self.peers_on_this_side())
        } else {
            self.sentinel_candidates().without(self.last_resort_masters())
        };
        [best.without(self.with(Verdict::Failed)), running]
    }

    /// Returns the time by which the members that this node does not reach have stopped naming it as the master.
    pub(crate) fn deposed_at(&self, now: UnixMillis, node_timeout: Millis) -> UnixMillis {
        let lost = self.members().without(self.peers_on_this_side()).without(self.with(Process::Exited(now)));
        self.loss_is_mutual_at(lost, now, node_timeout)
    }
}
