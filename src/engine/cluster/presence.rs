//! What is known of a member's process, for the holders of its jobs: it answers, it is silent, or it is gone.

use super::links::Owner;
use super::{Cluster, Turn};
use crate::engine::api::input::LinkId;
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};

/// How long a node's port must refuse connections. Meanwhile its workers reconnect, and renew the leases that it did not announce.
const REFUSED_FOR: Millis = Millis(1000);
/// How long after STOPPING a PONG may still come from the process that stops.
const LAST_WORDS: Millis = Millis(2000);

/// The evidence that a member's process has ended.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Absence {
    /// Since when its port refuses connections, or another node answers there.
    refused_since: Option<UnixMillis>,
    /// When it said that it stops.
    stopped_at: Option<UnixMillis>,
}

impl Absence {
    /// Since when the process counts as ended.
    fn exited_at(&self, now: UnixMillis) -> Option<UnixMillis> {
        self.stopped_at.or(self.refused_since.map(|since| since + REFUSED_FOR).filter(|at| *at <= now))
    }

    pub(super) fn has_exited(&self, now: UnixMillis) -> bool {
        self.exited_at(now).is_some()
    }

    pub(super) fn note_refusal(&mut self, now: UnixMillis) {
        self.refused_since.get_or_insert(now);
    }

    pub(super) fn note_pong(&mut self, is_new_link: bool, now: UnixMillis) {
        self.refused_since = None;
        self.stopped_at.take_if(|at| is_new_link || now.since(*at) > LAST_WORDS);
    }

    /// It speaks, so a process runs under its name.
    pub(super) fn note_heartbeat(&mut self) {
        self.refused_since = None;
    }
}

impl Cluster {
    /// Nothing listens at the address of a link.
    pub(in crate::engine) fn link_refused(&mut self, link: LinkId, turn: &mut Turn<'_>) {
        if let Some(Owner::Node(node)) = self.owner(link) {
            self.table.update(node, |row| row.absence.note_refusal(turn.now));
        }
        self.link_closed(link, turn);
    }

    /// STOPPING: a member has announced all its leases, and delivers nothing more.
    pub(in crate::engine) fn stopping_message(&mut self, node: NodeIndex, now: UnixMillis) {
        self.table.update(node, |row| row.absence.stopped_at = Some(now));
    }

    /// A member has sent what only a process that goes on running sends. That may come before its first PONG.
    pub(in crate::engine) fn note_running(&mut self, node: NodeIndex) {
        self.table.update(node, |row| row.absence = Absence::default());
    }

    /// Whether a member has stopped in order, so that nothing is unknown of its jobs.
    pub(in crate::engine) fn has_stopped(&self, node: NodeIndex) -> bool {
        self.stopped_at(node).is_some()
    }

    /// When it said so.
    pub(in crate::engine) fn stopped_at(&self, node: NodeIndex) -> Option<UnixMillis> {
        self.table.get(node)?.absence.stopped_at
    }

    /// Whether a node has stopped, refuses connections, is silent for a majority, or is forgotten.
    pub(in crate::engine) fn is_gone(&self, node: NodeIndex, now: UnixMillis) -> bool {
        self.table.get(node).is_some_and(|row| {
            row.fail || self.down().contains(node) || row.absence.has_exited(now) || self.is_forgotten(node)
        })
    }

    /// The members whose process has ended: they have stopped, or refuse connections.
    pub(in crate::engine) fn exited(&self, now: UnixMillis) -> NodeSet {
        let exited = self.members().iter().filter(|node| self.table[*node].absence.has_exited(now));
        exited.fold(NodeSet::EMPTY, |nodes, node| nodes.union(NodeSet::only(node)))
    }

    /// The members whose address another node has taken, and that have not been found elsewhere.
    pub(in crate::engine) fn replaced(&self) -> NodeSet {
        self.members().without(self.table.trusted()).filter(|node| self.table[node].address.is_none())
    }

    /// When a member last exited, or became silent for a majority.
    pub(in crate::engine) fn last_exit(&self, now: UnixMillis) -> Option<UnixMillis> {
        self.members()
            .iter()
            .filter_map(|node| self.table[node].absence.exited_at(now))
            .max()
            .max(self.last_down_at())
    }

    /// When a member last answered, if a ping has been unanswered for longer than `patience` since.
    pub(in crate::engine) fn silent_since(
        &self,
        node: NodeIndex,
        patience: Millis,
        now: UnixMillis,
    ) -> Option<UnixMillis> {
        let row = self.table.get(node)?;
        let ping = row.ping_sent.filter(|ping| now.since(*ping) >= patience)?;
        Some(row.last_exchange().map_or(ping, |at| at.min(ping)))
    }

    /// Since when a member answers pings but sends none, if that is longer than `timeout`: it has forgotten this node.
    pub(in crate::engine) fn ignoring_since(&self, node: NodeIndex, timeout: Millis) -> Option<UnixMillis> {
        let row = self.table.get(node)?;
        let since = row.heard.unwrap_or_default().max(row.link.filter(|link| link.answered)?.opened);
        (row.pong_received?.since(since) > timeout).then_some(since)
    }

    /// Whether a member has answered on a link that is still up.
    pub(in crate::engine) fn is_answering(&self, node: NodeIndex) -> bool {
        self.table.get(node).is_some_and(|row| row.answers() && !row.pfail && !row.fail)
    }

    /// These members are pinged at least once in this interval, in place of those that were named before.
    pub(in crate::engine) fn watch_closely(&mut self, nodes: NodeSet, interval: Millis) {
        self.watched = (nodes, interval);
    }

    /// The members that are known to speak the ownership protocol.
    #[inline]
    pub(in crate::engine) fn current(&self) -> NodeSet {
        self.table.current()
    }

    /// The members that are known not to: Disque 1.0-rc1, and versions before 0.4.
    #[inline]
    pub(in crate::engine) fn legacy(&self) -> NodeSet {
        self.table.legacy()
    }
}
