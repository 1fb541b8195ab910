//! Tracks whether each member's process is answering, silent or gone. The holders of a member's jobs use this to
//! decide when to take them over.
//!
//! A node that shuts down gracefully sends STOPPING.

use super::health::{Pace, Verdict};
use super::links::Owner;
use super::{Cluster, StepContext};
use crate::engine::api::input::LinkId;
use crate::engine::timeouts::REFUSAL_GRACE;
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};

/// How long after STOPPING a PONG may still come from the stopping process, and so does not indicate a restart.
const LATE_PONG_GRACE: Millis = Millis(2000);

/// The evidence that a member's process has ended.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Absence {
    /// Since when its port refuses connections, or another node answers there.
    refused_since: Option<UnixMillis>,
    /// When the member sent STOPPING.
    stopped_at: Option<UnixMillis>,
}

impl Absence {
    /// Returns the time from which the process counts as ended, if it does.
    fn exited_at(&self, now: UnixMillis) -> Option<UnixMillis> {
        self.stopped_at.or(self.refused_since.map(|since| since + REFUSAL_GRACE).filter(|at| *at <= now))
    }

    pub(super) fn is_none(&self) -> bool {
        self.refused_since.is_none() && self.stopped_at.is_none()
    }

    pub(super) fn has_exited(&self, now: UnixMillis) -> bool {
        self.exited_at(now).is_some()
    }

    pub(super) fn note_refusal(&mut self, now: UnixMillis) {
        self.refused_since.get_or_insert(now);
    }

    /// Clears the evidence after a PONG. STOPPING stays on record if the PONG may still come from the stopping
    /// process.
    pub(super) fn note_pong(&mut self, is_new_link: bool, now: UnixMillis) {
        self.refused_since = None;
        self.stopped_at.take_if(|at| is_new_link || now.since(*at) > LATE_PONG_GRACE);
    }

    /// Records a heartbeat from the member, which proves that a process with its ID is running.
    pub(super) fn note_heartbeat(&mut self) {
        self.refused_since = None;
    }
}

impl Cluster {
    /// Handles a refused connection: nothing listens at the link's address.
    pub(in crate::engine) fn link_refused(&mut self, link: LinkId, step: &mut StepContext<'_>) {
        let owner = self.owner(link);
        if let Some(Owner::Node(node)) = owner {
            self.table.update(node, |row| row.absence.note_refusal(step.now));
        }
        self.link_closed(link, step);
        // This comes last, because `link_closed` clears the refusal.
        if let Some(Owner::Handshake(at)) = owner {
            self.seeds.note_refusal(self.handshakes[at].address);
        }
    }

    /// Handles STOPPING, which says that a member has announced all its leases and will deliver no more jobs.
    pub(in crate::engine) fn stopping_message(&mut self, node: NodeIndex, now: UnixMillis) {
        self.table.update(node, |row| row.absence.stopped_at = Some(now));
    }

    /// Clears the evidence that a member has exited. Call this on a message that only a running process sends,
    /// which may arrive before its first PONG.
    pub(in crate::engine) fn note_running(&mut self, node: NodeIndex) {
        self.table.update(node, |row| row.absence = Absence::default());
    }

    /// Returns when a member sent STOPPING.
    pub(in crate::engine) fn stopped_at(&self, node: NodeIndex) -> Option<UnixMillis> {
        self.table.get(node)?.absence.stopped_at
    }

    /// When a member last exited, or became silent for a majority.
    pub(in crate::engine) fn last_exit(&self, now: UnixMillis) -> Option<UnixMillis> {
        self.members()
            .iter()
            .filter_map(|node| self.table[node].absence.exited_at(now))
            .max()
            .max(self.last_down_at())
    }

    /// Returns when the oldest unanswered ping to a node was sent.
    pub(in crate::engine) fn unanswered_ping_at(&self, node: NodeIndex) -> Option<UnixMillis> {
        self.table.get(node)?.ping_sent
    }

    /// Returns since when a member has been silent, if a ping to it has been unanswered for at least `timeout`.
    pub(in crate::engine) fn silent_since(
        &self,
        node: NodeIndex,
        timeout: Millis,
        now: UnixMillis,
    ) -> Option<UnixMillis> {
        let row = self.table.get(node)?;
        let ping = row.ping_sent.filter(|ping| now.since(*ping) >= timeout)?;
        Some(row.last_exchange().map_or(ping, |at| at.min(ping)))
    }

    /// Returns since when a member has answered pings without sending any, if that has lasted longer than
    /// `timeout`. Such a member has forgotten this node.
    pub(in crate::engine) fn ignoring_since(&self, node: NodeIndex, timeout: Millis) -> Option<UnixMillis> {
        let row = self.table.get(node)?;
        let since = row.ping_received.unwrap_or_default().max(row.link.filter(|link| link.answered)?.opened);
        (row.pong_received?.since(since) > timeout).then_some(since)
    }

    /// Finds out which members are left now that `newcomer` has arrived, since it may have replaced one. Suspects
    /// those that are gone or silent, without waiting for the node timeout, and pings those that have not answered since.
    ///
    /// Returns whether every member has either answered or is suspected.
    pub(in crate::engine) fn take_roll_call(
        &mut self,
        newcomer: NodeIndex,
        step: &mut StepContext<'_>,
    ) -> bool {
        let since = self.table[newcomer].link.map_or(step.now, |link| link.opened);
        let mut is_complete = true;
        for node in self.with(Verdict::Trusted).iter() {
            let row = &self.table[node];
            // Silence suffices, since the newcomer has not met such a member and cannot vote on it.
            if node != newcomer
                && (self.is_lost_owner(node, step.now) || self.with(Pace::Silent).contains(node))
            {
                self.suspect(node, step);
            } else if !row.answers() || row.pong_received.is_none_or(|pong| pong < since) {
                is_complete = false;
                if row.ping_sent.is_none() {
                    self.ping(node, step);
                }
            }
        }
        is_complete
    }

    /// Pings `nodes` at least once per `interval` from now on. Replaces the set of the previous call.
    pub(in crate::engine) fn watch_closely(&mut self, nodes: NodeSet, interval: Millis) {
        self.watched = (nodes, interval);
    }
}
