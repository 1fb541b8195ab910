//! Which nodes are taken for failing: PFAIL by this node's own experience, FAIL by majority; docs/internals/protocol/bus.md, "Failures".
//!
//! It decides who is asked to keep copies, whose jobs are taken over, and what HELLO recommends. A node that answers is not failing:
//! a PONG ends both states at once.
//!
//! RC1 believes any FAIL message, so that one confused node makes all others avoid a healthy one until its next PONG.
//! Here a FAIL about a node that answered within half the node timeout is the sender's report and no
//! more; the node is pinged at once, and what it does then decides.

use rand::Rng as _;

use super::{Cluster, Event, Turn};
use crate::bus::internal::Message;
use crate::types::{Millis, NodeId, NodeIndex, NodeSet, UnixMillis, limits};

/// How often one node is pinged that need not be.
const RANDOM_PING: Millis = Millis(1000);
/// Of how many nodes the one is pinged that has been silent for longest.
const PING_DRAWS: u32 = 5;
/// How long a node may take to call back one that has introduced itself.
const ACCEPTANCE: Millis = Millis(5000);
/// How long a node that seems to have moved has got to answer at its old address.
const PROBE: Millis = Millis(1000);

/// How long a ping may be unanswered before the address that it went to is doubted.
pub(super) fn probe(turn: &Turn<'_>) -> Millis {
    PROBE.min(Millis(turn.settings.node_timeout.0 / 2))
}

/// A span as the log tells it.
fn seconds(span: Millis) -> String {
    if span.0 < 10_000 {
        format!("{}.{} s", span.0 / 1000, span.0 % 1000 / 100)
    } else {
        format!("{} s", span.0 / 1000)
    }
}

/// How long a report counts.
fn report_life(turn: &Turn<'_>) -> Millis {
    Millis(turn.settings.node_timeout.0.saturating_mul(2))
}

impl Cluster {
    /// Pings, gives up broken links, suspects: what is looked at with every tick.
    pub(super) fn watch_nodes(&mut self, turn: &mut Turn<'_>) {
        if self.random_ping_at <= turn.now {
            self.random_ping_at = turn.now + RANDOM_PING;
            self.ping_somebody(turn);
        }
        for node in self.table.members().iter() {
            self.watch(node, turn);
        }
        self.end_ping_round();
        self.review_lag(turn);
    }

    fn watch(&mut self, node: NodeIndex, turn: &mut Turn<'_>) {
        let row = &self.table[node];
        let timeout = turn.settings.node_timeout;
        let owes_since = row.ping_sent.map(|ping| turn.now.since(ping));
        if owes_since.is_none() {
            let (watched, interval) = self.watched;
            let interval = if watched.contains(node) { interval } else { self.ping_interval() };
            let quiet = row.pong_received.is_none_or(|pong| turn.now.since(pong) > Millis(timeout.0 / 2))
                || row.last_exchange().is_none_or(|at| turn.now.since(at) >= interval)
                || self.lag.wants_ping(node);
            if quiet {
                self.ping(node, turn);
            }
            return;
        }
        if let Some(elsewhere) = row.elsewhere
            && owes_since > Some(probe(turn))
            && row.link.is_some_and(|link| turn.now.since(link.opened) > probe(turn))
        {
            return self.move_node(node, elsewhere, turn);
        }
        // A node that has lost its address to another one will not restart there, so nothing is gained by waiting for it.
        let is_replaced = row.address.is_none() && row.absence.has_exited(turn.now);
        let suspect = (owes_since > Some(timeout) || is_replaced) && !row.pfail && !row.fail;
        if self.is_link_spent(node, turn) {
            self.close_link(node, turn);
        }

        if suspect {
            self.table.update(node, |row| row.pfail = true);
            self.is_away(node, turn.now);
            let row = &self.table[node];
            let silence = row.away_since.map_or(timeout, |since| turn.now.since(since));
            tracing::warn!(
                "node {} does not answer since {}{}",
                row.name(),
                seconds(silence),
                self.consequence()
            );
            self.seeds.look_again(turn.now);
            self.events.push(Event::Suspected(node));
            self.judge(node, turn);
            if self.table[node].pfail {
                // Heartbeats carry the suspicion, and the node's jobs wait until a majority shares it.
                self.table
                    .linked()
                    .without(NodeSet::only(node))
                    .iter()
                    .for_each(|other| self.ping(other, turn));
            }
        }
    }

    /// Notices whether any of the nodes that answer takes this one for a member. A node gets a PONG from everybody, and would
    /// else believe that all is well.
    pub(super) fn notice_refusal(&mut self, turn: &Turn<'_>) {
        let timeout = turn.settings.node_timeout;
        let (mut answering, mut accepting) = (0, 0);
        for node in self.table.members().iter() {
            let row = &self.table[node];
            let answers = row.pong_received.is_some_and(|pong| turn.now.since(pong) <= timeout);
            let Some(link) = row.link.filter(|link| link.answered && answers && !row.pfail) else { continue };
            answering += 1;
            // Members ping each other twice per node timeout. A new one is called back at once.
            // A short node timeout shortens neither by much: a busy machine must not make a member refuse jobs.
            let patience =
                if row.introduce { ACCEPTANCE } else { Millis(timeout.0 * 2).max(Millis(ACCEPTANCE.0 * 2)) };
            let since = row.heard.unwrap_or_default().max(link.opened);
            accepting += u64::from(turn.now.since(since) <= patience);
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
                turn.settings.bus_port
            );
        }
    }

    /// Notes since when a node is silent: since it answered last.
    pub(super) fn is_away(&mut self, node: NodeIndex, now: UnixMillis) {
        self.table.update(node, |row| {
            let since = row.pong_received.or(row.ping_sent).unwrap_or(now);
            row.away_since.get_or_insert(since);
        });
    }

    /// What it means for producers that fewer nodes can be reached.
    fn consequence(&self) -> String {
        let (copies, size) = (u64::from(self.table.reachable().len()) + 1, self.size());
        match copies {
            1 => {
                "; no other node can be reached, and jobs that need 2 replicas or more are refused".to_owned()
            }
            copies if copies < size.min(limits::DEFAULT_REPLICATE_MAX.into()) => {
                format!("; jobs that need {} replicas or more are refused", copies + 1)
            }
            _ => String::new(),
        }
    }

    /// One node a second, so that even long before the timeout something is known of each.
    fn ping_somebody(&mut self, turn: &mut Turn<'_>) {
        let total = self.known();
        let mut oldest: Option<NodeIndex> = None;
        for _ in 0..PING_DRAWS {
            let Some(node) = self.nth_member(turn.chance.next_u64() % total) else { continue };
            let row = &self.table[node];
            if row.link_up().is_none() || row.ping_sent.is_some() || self.watched.0.contains(node) {
                continue;
            }
            let pong = |node: NodeIndex| self.table[node].pong_received;
            if oldest.is_none_or(|other| pong(node) < pong(other)) {
                oldest = Some(node);
            }
        }
        if let Some(node) = oldest {
            self.ping(node, turn);
        }
    }

    /// This node did not run for a while, and may not have read the answers yet.
    pub(super) fn restart_ping_clocks(&mut self, now: UnixMillis) {
        self.lag.note_resumption(now);
        for node in self.table.members().iter() {
            self.table.update(node, |row| row.ping_sent = row.ping_sent.map(|_| now));
        }
    }

    /// A PONG came on the link to a member.
    pub(super) fn pong(&mut self, node: NodeIndex, turn: &mut Turn<'_>) {
        let now = turn.now;
        let is_late = self.measure_round_trip(node, now);
        let (first, pfail, fail) = self.table.update(node, |row| {
            let before = (row.link.is_some_and(|link| !link.answered), row.pfail, row.fail);
            row.pong_received = Some(now);
            row.ping_sent = None;
            row.pfail = false;
            row.fail = false;
            row.dial.failures = 0;
            row.absence.note_pong(before.0, now);
            if let Some(link) = &mut row.link {
                link.answered = true;
            }
            before
        });
        self.unsaved |= fail;
        if let Some(since) = self.table.update(node, |row| row.away_since.take()) {
            tracing::info!(
                "node {} answers again after {}",
                self.table[node].name(),
                seconds(now.since(since))
            );
        }
        if first || pfail || fail {
            self.events.push(Event::Back(node));
        }
        if self.lagging().contains(node) {
            self.review_lag(turn);
        }
        // A late answer does not show that the node answers in time again.
        if is_late {
            self.ping(node, turn);
        }
    }

    /// A member says how it finds another one.
    pub(super) fn take_report(
        &mut self,
        source: NodeIndex,
        node: NodeIndex,
        failing: bool,
        turn: &mut Turn<'_>,
    ) {
        let now = turn.now;
        let life = report_life(turn);
        let is_fresh = |at| now.since(at) <= life;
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
            self.judge(node, turn);
        }
    }

    /// Marks a node as failed if this node suspects it and a majority does.
    ///
    /// Members that have failed before do not count: they cannot vote, and replaced nodes stay members until they are removed.
    fn judge(&mut self, node: NodeIndex, turn: &mut Turn<'_>) {
        let row = &self.table[node];
        if !row.pfail || row.fail {
            return;
        }
        let life = report_life(turn);
        let counts = |(reporter, at): &&(NodeIndex, UnixMillis)| {
            turn.now.since(*at) <= life && !self.table[*reporter].fail
        };
        let votes = 1 + row.reports.iter().filter(counts).count() as u32;
        if votes <= self.alive().len() / 2 {
            return;
        }
        let id = row.id;
        tracing::warn!(
            "node {} has failed: most nodes cannot reach it; its jobs get new replicas",
            row.name()
        );
        self.set_fail(node);
        self.send_all(self.table.linked(), &Message::Fail { node: id }, turn.out);
    }

    fn set_fail(&mut self, node: NodeIndex) {
        self.table.update(node, |row| {
            row.pfail = false;
            row.fail = true;
        });
        self.unsaved = true;
        self.events.push(Event::Failed(node));
    }

    /// FAIL: a member says that another one is failing by majority.
    pub(in crate::engine) fn fail_message(&mut self, sender: NodeIndex, id: NodeId, turn: &mut Turn<'_>) {
        let Some(node) = self.table.find_member(&id) else { return };
        let row = &self.table[node];
        if row.fail {
            return;
        }
        let recent = Millis(turn.settings.node_timeout.0 / 2);
        let answers =
            row.link_up().is_some() && row.pong_received.is_some_and(|pong| turn.now.since(pong) <= recent);
        let owes = row.ping_sent.is_some();
        if answers && !row.pfail {
            let (name, by) = (row.name(), self.table[sender].name());
            tracing::info!("node {name} answers, although node {by} says that it has failed");
            self.take_report(sender, node, true, turn);
        } else {
            let (name, by) = (row.name(), self.table[sender].name());
            tracing::warn!("node {name} has failed, says node {by}; its jobs get new replicas");
            self.set_fail(node);
        }
        if !owes {
            self.ping(node, turn);
        }
    }

    /// What a node said about others means nothing any more.
    pub(super) fn drop_reports_of(&mut self, source: NodeIndex) {
        for node in self.table.members().iter() {
            self.table.update(node, |row| row.reports.retain(|(reporter, _)| *reporter != source));
        }
    }

    /// Members that this node suspects, not yet taken for failing.
    pub(in crate::engine) fn suspects(&self) -> impl Iterator<Item = NodeIndex> {
        let members: NodeSet = self.table.members();
        members.iter().filter(|node| self.table[*node].pfail)
    }

    /// The suspects, and behind them the members that are taken for failing.
    pub(in crate::engine) fn out_of_reach(&self) -> impl Iterator<Item = NodeIndex> {
        self.suspects().chain(self.table.members().iter().filter(|node| self.table[*node].fail))
    }

    /// This node, and the members whose last word about a suspect was that they cannot reach it either.
    pub(in crate::engine) fn cut_off_from(&self, suspect: NodeIndex) -> NodeSet {
        let reporters = self.table[suspect].reports.iter().map(|(reporter, _)| NodeSet::only(*reporter));
        reporters
            .fold(NodeSet::only(NodeIndex::MYSELF), NodeSet::union)
            .union(self.reporters_of_silence(suspect))
    }
}
