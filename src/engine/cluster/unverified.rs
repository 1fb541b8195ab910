//! Tracks which members may hold the last replica of a job.
//!
//! The running nodes cannot count a job whose holders are all down, so they have to rule it out. When a member is
//! lost, each other member may have shared a job with it alone. That member is *unverified* until the lost one returns,
//! or until it reports that each of its replicated jobs has two replicas without the lost one
//! (`replication/repair/verification.rs`).
//!
//! Members that are lost one after the other, with such a report in between, are therefore harmless. Members that are
//! lost together stay unverified, which stops a bootstrap and `disque --cluster wait`. `nodes.conf` stores the mark.

use super::Cluster;
use super::health::{Process, Verdict};
use super::node_table::Node;
use crate::bus::Features;
use crate::types::{NodeId, NodeIndex, NodeSet, UnixMillis};

/// The losses on which a member has not reported yet.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Losses {
    /// The members that are down, and may return with their replicas.
    down: NodeSet,
    /// Whether there is also a loss that no return undoes: a node was removed, or has restarted without its jobs.
    /// The losses of the previous run count as such.
    pub(super) has_permanent: bool,
}

impl Losses {
    pub(super) fn is_empty(self) -> bool {
        self.down.is_empty() && !self.has_permanent
    }
}

impl Cluster {
    /// Returns the members that may hold the last replica of a job. Replaced ones are left out, since waiting does not
    /// bring them back.
    pub(in crate::engine) fn unverified(&self) -> NodeSet {
        self.members()
            .filter(|node| !self.table[node].losses.is_empty())
            .without(self.with(Process::Replaced))
    }

    /// Returns the members whose jobs have ended with their process, because they had no AOF. A member that has not
    /// answered in this run is taken to be configured like this node.
    pub(in crate::engine) fn exited_without_aof(&self, has_aof: bool, now: UnixMillis) -> NodeSet {
        self.with(Process::Exited(now)).filter(|node| {
            !self.table[node].last_features.map_or(has_aof, |last| last.contains(Features::DISK))
        })
    }

    /// Records the loss of a member. Call this before it is marked as suspected or failed.
    pub(super) fn note_loss(&mut self, lost: NodeIndex) {
        let (row, trusted) = (&self.table[lost], self.with(Verdict::Trusted));
        if !trusted.contains(lost) {
            return;
        }
        if row.leaving && (row.answers() || self.stopped_at(lost).is_some()) {
            // A drained node has handed its jobs over.
            return self.edit_losses(NodeSet::only(lost), |losses| *losses = Losses::default());
        }
        // A node that has joined since the lost one stopped answering shares no job with it alone. The last PONG does not
        // show when that was, because a running node may not be pinged for seconds.
        let has_met = |other: &Node| row.ping_sent.is_none() || other.admitted_at <= row.ping_sent;
        let others = trusted.filter(|node| node != lost && has_met(&self.table[node]));
        self.edit_losses(others.union(row.losses.down), |losses| losses.down.insert(lost));
    }

    /// Records that a lost member answers again.
    pub(super) fn note_return(&mut self, node: NodeIndex) {
        self.edit_losses(self.members(), |losses| losses.down.remove(node));
    }

    /// Makes the loss of a member permanent. Call this before it is forgotten.
    pub(super) fn note_removal(&mut self, node: NodeIndex) {
        self.note_loss(node);
        self.edit_losses(self.members(), |losses| {
            losses.has_permanent |= losses.down.contains(node);
            losses.down.remove(node);
        });
    }

    /// Records that a node, which may be this one, has restarted without its jobs. It cannot report on those any more,
    /// so the members with which it may have shared one alone must.
    pub(in crate::engine) fn note_empty_restart(&mut self, node: NodeIndex) {
        let others = if node == NodeIndex::MYSELF {
            self.with(Verdict::Trusted)
        } else {
            self.table[node].losses.down
        };
        self.edit_losses(others, |losses| losses.has_permanent = true);
    }

    /// Handles a member's report that it holds no last replica, if those on the nodes `counted` count.
    pub(in crate::engine) fn verify(&mut self, node: NodeIndex, counted: &[NodeId], now: UnixMillis) {
        let still_counted = self.members().filter(|other| counted.contains(&self.id(other)));
        let counts_removed_node = counted.iter().any(|id| self.forgotten.contains(id, now));
        self.edit_losses(NodeSet::only(node), |losses| {
            losses.down = losses.down.intersection(still_counted);
            losses.has_permanent &= counts_removed_node;
        });
    }

    fn edit_losses(&mut self, nodes: NodeSet, edit: impl Fn(&mut Losses)) {
        for node in nodes.iter() {
            self.unsaved |= self.table.update(node, |row| {
                let was_empty = row.losses.is_empty();
                edit(&mut row.losses);
                was_empty != row.losses.is_empty()
            });
        }
    }
}
