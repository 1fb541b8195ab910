//! The failure detector. A node is marked PFAIL (suspected) when it misses this node's ping timeout, and FAIL when
//! a majority agrees. See "Failures" in docs/internals/protocol/bus.md.
//!
//! These states decide which nodes get replicas, whose jobs are taken over, and which nodes HELLO recommends. A
//! PONG clears both states at once.
//!
//! Disque 1.0-rc1 accepts every FAIL message, so one mistaken node makes all others avoid a healthy node until its
//! next PONG. Here, a FAIL about a node that answered within half the node timeout counts only as the sender's
//! failure report. The node is pinged at once, and the outcome of that ping decides.

use rand::Rng as _;

use super::health::{Connection, Pace, Verdict};
use super::{Cluster, Event, StepContext};
use crate::bus::Message;
use crate::types::{Millis, NodeId, NodeIndex, NodeSet, UnixMillis, limits};

/// The interval of the extra ping to a randomly chosen member.
const RANDOM_PING_INTERVAL: Millis = Millis(1000);
/// How many nodes are drawn for the random ping. The one that has been silent longest is pinged.
const PING_DRAWS: u32 = 5;
/// How long a member may take to connect back after this node has sent it MEET.
const CONNECT_BACK_TIMEOUT: Millis = Millis(5000);
/// How long a node that seems to have moved may take to answer at its old address.
const ADDRESS_PROBE_TIMEOUT: Millis = Millis(1000);

/// Returns how long a ping may go unanswered before the node's alternate address is tried.
pub(super) fn probe_timeout(step: &StepContext<'_>) -> Millis {
    ADDRESS_PROBE_TIMEOUT.min(Millis(step.settings.node_timeout.0 / 2))
}

/// Formats a duration for the log.
fn seconds(span: Millis) -> String {
    if span.0 < 10_000 {
        format!("{}.{} s", span.0 / 1000, span.0 % 1000 / 100)
    } else {
        format!("{} s", span.0 / 1000)
    }
}

/// Returns how long a failure report stays valid.
fn report_lifetime(step: &StepContext<'_>) -> Millis {
    Millis(step.settings.node_timeout.0.saturating_mul(2))
}

impl Cluster {
    /// Sends the pings that are due, closes broken links, and suspects silent members. Runs on every tick.
    pub(super) fn watch_nodes(&mut self, step: &mut StepContext<'_>) {
        if self.random_ping_at <= step.now {
            self.random_ping_at = step.now + RANDOM_PING_INTERVAL;
            self.ping_random_member(step);
            self.remind_replacements(step);
        }
        self.watch_stalls(step.now);
        for node in self.table.members().iter() {
            self.watch(node, step);
        }
        self.end_ping_round();
        self.review_lag(step);
        self.ask_for_witnesses(step);
    }

    /// Pings a member if a ping is due. If a ping is outstanding, tries the alternate address, closes the link or
    /// suspects the member, depending on how long the ping has waited.
    fn watch(&mut self, node: NodeIndex, step: &mut StepContext<'_>) {
        let row = &self.table[node];
        let timeout = step.settings.node_timeout;
        let ping_age = row.ping_sent.map(|ping| step.now.since(ping));
        if ping_age.is_none() {
            if self.next_ping_at(node, timeout) <= step.now || self.lag.wants_ping(node) {
                self.ping(node, step);
            }
            return;
        }
        if let Some(alternate_address) = row.alternate_address
            && ping_age > Some(probe_timeout(step))
            && row.link.is_some_and(|link| step.now.since(link.opened) > probe_timeout(step))
        {
            // The node was seen at another address, and is silent at this one.
            return self.move_node(node, alternate_address, step);
        }
        // A node that has lost its address to another one will not restart there, so nothing is gained by waiting for it.
        let is_replaced = row.address.is_none() && row.absence.has_exited(step.now);
        let is_newly_suspected = (ping_age > Some(timeout) || is_replaced) && !row.pfail && !row.fail;
        if self.should_close_link(node, step) {
            self.close_link(node, step);
        }
        if is_newly_suspected {
            self.suspect(node, step);
        }
    }

    /// Returns when a member that has answered all pings is due for the next.
    pub(super) fn next_ping_at(&self, node: NodeIndex, node_timeout: Millis) -> UnixMillis {
        let (row, (watched, interval)) = (&self.table[node], self.watched);
        let interval = if watched.contains(node) { interval } else { self.ping_interval() };
        let (Some(pong), Some(start)) = (row.pong_received, row.ping_interval_start()) else {
            return UnixMillis(0);
        };
        (start + interval).min(pong + Millis(node_timeout.0 / 2 + 1))
    }

    /// Marks a member as suspected, and lets the others know.
    pub(super) fn suspect(&mut self, node: NodeIndex, step: &mut StepContext<'_>) {
        self.note_loss(node);
        self.table.update(node, |row| row.pfail = true);
        self.mark_away(node, step.now);
        let row = &self.table[node];
        let silence = row.away_since.map_or(step.settings.node_timeout, |since| step.now.since(since));
        tracing::warn!(
            "node {} does not answer since {}{}",
            row.name(),
            seconds(silence),
            self.refusal_log_suffix()
        );
        self.seeds.retry_soon(step.now);
        self.events.push(Event::Suspected(node));
        self.fail_if_majority_agrees(node, step);
        if self.table[node].pfail {
            // Heartbeats carry the suspicion, and the node's jobs wait until a majority shares it.
            self.with(Connection::Up)
                .without(NodeSet::only(node))
                .iter()
                .for_each(|other| self.ping(other, step));
        }
    }

    /// Detects that other nodes answer, but that none of them treats this node as a member, and logs each change.
    ///
    /// PONGs alone do not show membership, since non-members get them too. Only a ping from the peer does.
    pub(super) fn detect_refusal(&mut self, step: &StepContext<'_>) {
        let timeout = step.settings.node_timeout;
        let (mut answering, mut accepting) = (0, 0);
        for node in self.table.members().iter() {
            let row = &self.table[node];
            let answers = row.pong_received.is_some_and(|pong| step.now.since(pong) <= timeout);
            let Some(link) = row.link.filter(|link| link.answered && answers && !row.pfail) else { continue };
            answering += 1;
            // Members ping each other twice per node timeout, and connect back to a new member at once. The limits
            // have a floor, so that a short node timeout on a busy machine does not make a member refuse jobs.
            let limit = if row.needs_meet {
                CONNECT_BACK_TIMEOUT
            } else {
                Millis(timeout.0 * 2).max(Millis(CONNECT_BACK_TIMEOUT.0 * 2))
            };
            let since = row.ping_received.unwrap_or_default().max(link.opened);
            if step.now.since(since) <= limit {
                accepting += 1;
            } else if self.is_bootstrapping
                && row.admitted_at.is_some()
                && !row.has_forgotten_me
                && self.current_members().contains(node)
            {
                // The member would report a ban, so its handshake must have timed out while this node was stalled.
                self.table.update(node, |row| row.needs_meet = true);
            }
        }
        let refused = answering > 0 && accepting == 0;
        if refused == std::mem::replace(&mut self.refused, refused) {
            return;
        }
        if !refused {
            tracing::info!("this node takes jobs again: others accept it as a member, or it is alone");
        } else if self.table.size() >= u64::from(NodeSet::CAPACITY) {
            tracing::warn!(
                "this node is no member of the cluster, which has {} others, the most there can be; it \
                takes no jobs",
                self.table.size() - 1
            );
        } else {
            tracing::warn!(
                "this node is no member of the cluster: others answer, but do not call back; it takes no jobs. \
                They have a full node table, were told to forget it, or cannot reach its port for nodes, {}",
                step.settings.bus_port
            );
        }
    }

    /// Records when a node became unreachable, unless that is already recorded. Uses the time of its last PONG, if
    /// any.
    pub(super) fn mark_away(&mut self, node: NodeIndex, now: UnixMillis) {
        self.table.update(node, |row| {
            let since = row.pong_received.or(row.ping_sent).unwrap_or(now);
            row.away_since.get_or_insert(since);
        });
    }

    /// Returns a suffix for the log that says which jobs are refused now that fewer nodes are reachable.
    fn refusal_log_suffix(&self) -> String {
        let (replicas, size) = (u64::from(self.expected_targets().len()) + 1, self.size());
        match replicas {
            1 => {
                "; no other node can be reached, and jobs that need 2 replicas or more are refused".to_owned()
            }
            replicas if replicas < size.min(limits::DEFAULT_REPLICATE_MAX.into()) => {
                format!("; jobs that need {} replicas or more are refused", replicas + 1)
            }
            _ => String::new(),
        }
    }

    /// Pings the longest-silent of a few randomly drawn members. Called once a second, so that this node has recent
    /// information well before the node timeout.
    fn ping_random_member(&mut self, step: &mut StepContext<'_>) {
        let total = self.known();
        let mut oldest: Option<NodeIndex> = None;
        for _ in 0..PING_DRAWS {
            let Some(node) = self.nth_member(step.rng.next_u64() % total) else { continue };
            let row = &self.table[node];
            // Skip the members that cannot be pinged, have a ping outstanding, or are pinged often anyway.
            if row.link_up().is_none() || row.ping_sent.is_some() || self.watched.0.contains(node) {
                continue;
            }
            let pong = |node: NodeIndex| self.table[node].pong_received;
            if oldest.is_none_or(|other| pong(node) < pong(other)) {
                oldest = Some(node);
            }
        }
        if let Some(node) = oldest {
            self.ping(node, step);
        }
    }

    /// Restarts the timeouts of all outstanding pings. Call this after this process has stalled, since the answers
    /// may be waiting unread.
    pub(super) fn restart_ping_clocks(&mut self, now: UnixMillis) {
        self.lag.note_resumption(now);
        for node in self.table.members().iter() {
            self.table.update(node, |row| row.ping_sent = row.ping_sent.map(|_| now));
        }
    }

    /// Handles a PONG on this node's link to a member: clears PFAIL and FAIL, and reports the member as back if it
    /// was away.
    pub(super) fn pong(&mut self, node: NodeIndex, step: &mut StepContext<'_>) {
        let now = step.now;
        let is_late = self.measure_round_trip(node, now);
        let (is_first_on_link, was_suspected, had_failed) = self.table.update(node, |row| {
            let is_first_on_link = row.link.is_some_and(|link| !link.answered);
            let before = (is_first_on_link, row.pfail, row.fail);
            row.pong_received = Some(now);
            row.ping_sent = None;
            row.pfail = false;
            row.fail = false;
            row.dial.failures = 0;
            row.absence.note_pong(is_first_on_link, now);
            if is_first_on_link {
                row.about.announce_soon();
            }
            if let Some(link) = &mut row.link {
                link.answered = true;
            }
            before
        });
        // `nodes.conf` stores FAIL, but not PFAIL.
        self.unsaved |= had_failed;
        if let Some(since) = self.table.update(node, |row| row.away_since.take()) {
            tracing::info!(
                "node {} answers again after {}",
                self.table[node].name(),
                seconds(now.since(since))
            );
        }
        if was_suspected || had_failed {
            self.note_return(node);
        }
        if is_first_on_link || was_suspected || had_failed {
            self.events.push(Event::Back(node));
        }
        if self.with(Pace::Lagging).contains(node) {
            self.review_lag(step);
        }
        // A late answer does not show that the node answers in time again.
        if is_late {
            self.ping(node, step);
        }
    }

    /// Records or withdraws the report of member `source` that `node` is failing, and drops expired reports about
    /// `node`.
    pub(super) fn record_report(
        &mut self,
        source: NodeIndex,
        node: NodeIndex,
        failing: bool,
        step: &mut StepContext<'_>,
    ) {
        let now = step.now;
        let lifetime = report_lifetime(step);
        let is_fresh = |at| now.since(at) <= lifetime;
        if !failing && self.table[node].reports.is_empty() {
            return;
        }
        self.table.update(node, |row| {
            row.reports.retain(|(reporter, at)| *reporter != source && is_fresh(*at));
            if failing {
                row.reports.push((source, now));
            }
        });
        if failing {
            self.fail_if_majority_agrees(node, step);
        }
    }

    /// Marks a node as failed if this node suspects it and a majority does.
    ///
    /// Members that have failed before do not count: they cannot vote, and replaced nodes stay members until they are removed.
    fn fail_if_majority_agrees(&mut self, node: NodeIndex, step: &mut StepContext<'_>) {
        let row = &self.table[node];
        if !row.pfail || row.fail {
            return;
        }
        let lifetime = report_lifetime(step);
        let counts = |(reporter, at): &&(NodeIndex, UnixMillis)| {
            step.now.since(*at) <= lifetime && !self.table[*reporter].fail
        };
        // The 1 is this node's own vote.
        let votes = 1 + row.reports.iter().filter(counts).count() as u32;
        if votes <= self.possible_holders().len() / 2 {
            return;
        }
        let id = row.id;
        tracing::warn!(
            "node {} has failed: most nodes cannot reach it; its jobs get new replicas",
            row.name()
        );
        self.set_fail(node);
        self.send_all(self.with(Connection::Up), &Message::Fail { node: id }, step.out);
    }

    /// Turns a member's state to FAIL, and reports the event.
    fn set_fail(&mut self, node: NodeIndex) {
        self.note_loss(node);
        self.table.update(node, |row| {
            row.pfail = false;
            row.fail = true;
        });
        self.unsaved = true;
        self.events.push(Event::Failed(node));
    }

    /// Handles a FAIL message, in which `sender` says that a majority considers node `id` failed.
    pub(in crate::engine) fn fail_message(
        &mut self,
        sender: NodeIndex,
        id: NodeId,
        step: &mut StepContext<'_>,
    ) {
        let Some(node) = self.table.find_member(&id) else { return };
        let row = &self.table[node];
        if row.fail {
            return;
        }
        let recent = Millis(step.settings.node_timeout.0 / 2);
        let answers =
            row.link_up().is_some() && row.pong_received.is_some_and(|pong| step.now.since(pong) <= recent);
        let is_ping_pending = row.ping_sent.is_some();
        if answers && !row.pfail {
            let (name, by) = (row.name(), self.table[sender].name());
            tracing::info!("node {name} answers, although node {by} says that it has failed");
            self.record_report(sender, node, true, step);
        } else {
            let (name, by) = (row.name(), self.table[sender].name());
            tracing::warn!("node {name} has failed, says node {by}; its jobs get new replicas");
            self.set_fail(node);
        }
        if !is_ping_pending {
            self.ping(node, step);
        }
    }

    /// Discards the failure reports that `source` has made about other nodes.
    pub(super) fn drop_reports_of(&mut self, source: NodeIndex) {
        for node in self.table.members().iter() {
            self.table.update(node, |row| row.reports.retain(|(reporter, _)| *reporter != source));
        }
    }

    /// Returns the suspected members, followed by the failed ones.
    pub(super) fn suspected_or_failed(&self) -> impl Iterator<Item = NodeIndex> {
        self.members().filter(|node| self.table[node].pfail).iter().chain(self.with(Verdict::Failed).iter())
    }

    /// Returns this node and the members whose latest report says that they cannot reach `suspect` either.
    pub(in crate::engine) fn unable_to_reach(&self, suspect: NodeIndex) -> NodeSet {
        let reporters = self.table[suspect].reports.iter().map(|(reporter, _)| NodeSet::only(*reporter));
        reporters
            .fold(NodeSet::only(NodeIndex::MYSELF), NodeSet::union)
            .union(self.reporters_of_silence(suspect))
    }
}
