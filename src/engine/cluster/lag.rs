//! Members that are neither healthy nor failed (docs/internals/protocol/bus.md, "Lagging nodes").
//!
//! | State | Begins when | Effect |
//! |---|---|---|
//! | lagging | a ping or any other request to it times out | Requests that would go on after their timeout do not wait for it. |
//! | avoided | it lags, or has lately been too slow to confirm a replica | New jobs get their replicas elsewhere, or do with fewer. |
//! | silent | a ping is unanswered for the takeover timeout | It coordinates no queues. |
//! | unstable | it says that it has crashed repeatedly | It coordinates no queues. |
//! | down | it is silent for a majority | Its jobs are taken over. |
//!
//! An unstable node announces the end of its probation itself. A prompt answer to a ping ends the other states.
//! But a node with a hung disk answers pings, so after another request has timed out,
//! the node must also answer one of those, or some seconds must pass.

use super::links::TICK;
use super::{Cluster, StepContext};
use crate::bus::Features;
use crate::bus::internal::Message;
use crate::engine::api::Effects;
use crate::types::{ExpBackoff, Millis, NodeId, NodeIndex, NodeSet, UnixMillis, limits};

/// A ping has timed out after this time.
const PING_TIMEOUT: Millis = Millis(1000);
/// A request that has waited for less proves nothing about its receiver.
const SHORTEST_TIMEOUT: Millis = Millis(500);
/// How long a member gets no new replicas after one has timed out. The time doubles if that happens again soon.
const AVOIDANCE: ExpBackoff = ExpBackoff::new(Millis(4000), Millis(32_000));
/// Each member is pinged at least once in this time for each node of the cluster, which keeps idle traffic per node constant.
const PING_SPACING: Millis = Millis(125);
const SHORTEST_PING_INTERVAL: Millis = Millis(1000);
/// How often a node repeats which members are silent, and how long such a report counts.
const REPORT_INTERVAL: Millis = Millis(1000);
const REPORT_LIFETIME: Millis = Millis(3000);
/// How long a node in a crash loop must stay up before it coordinates queues again.
const PROBATION: Millis = Millis(10_000);

/// Whether this node has crashed repeatedly, and has not stayed up for [`PROBATION`] yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Probation {
    None,
    /// The time begins with the first tick, since loading the AOF may take longer than the probation.
    BeforeFirstTick,
    Until(UnixMillis),
}

/// How one member has answered lately.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PeerLag {
    is_lagging: bool,
    /// Until then it lags, unless it answers a request other than a ping.
    owes_answer_until: UnixMillis,
    /// When it last stopped lagging.
    recovered_at: UnixMillis,
    /// The round trips of its last two pings.
    round_trips: [Millis; 2],
    avoided_until: UnixMillis,
    /// How often in a row it was avoided.
    avoidances: u8,
    /// When a message of it was last seen, to the precision of a tick.
    spoke_at: UnixMillis,

    /// The members that are silent for it, and when it said so.
    report: (NodeSet, UnixMillis),
}

/// The members in each state, as of the last review.
#[derive(Debug)]
pub(super) struct Lag {
    takeover_timeout: Millis,
    lagging: NodeSet,
    avoided: NodeSet,
    full: NodeSet,
    silent: NodeSet,
    down: NodeSet,
    last_down_at: Option<UnixMillis>,
    /// Whether all members move the coordinators of a silent node. Otherwise this node waits for the node timeout, as they do.
    is_common: bool,
    /// The senders of messages since the last review.
    speakers: NodeSet,
    /// The members that the next tick pings.
    wanted: NodeSet,
    /// What this node reported last, and when.
    reported: (NodeSet, UnixMillis),
    /// When this node last went on after it had not run.
    resumed_at: UnixMillis,
    probation: Probation,
}

impl Default for Lag {
    fn default() -> Lag {
        Lag {
            takeover_timeout: limits::DEFAULT_TAKEOVER_TIMEOUT,
            lagging: NodeSet::EMPTY,
            avoided: NodeSet::EMPTY,
            full: NodeSet::EMPTY,
            silent: NodeSet::EMPTY,
            down: NodeSet::EMPTY,
            last_down_at: None,
            is_common: false,
            speakers: NodeSet::EMPTY,
            wanted: NodeSet::EMPTY,
            reported: (NodeSet::EMPTY, UnixMillis(0)),
            resumed_at: UnixMillis(0),
            probation: Probation::None,
        }
    }
}

impl Lag {
    #[inline]
    pub(super) fn note_message(&mut self, sender: NodeIndex) {
        self.speakers.insert(sender);
    }

    /// This node has not run for a while, and may not have read the answers to its requests.
    pub(super) fn note_resumption(&mut self, now: UnixMillis) {
        self.resumed_at = now;
    }

    /// Whether a member is to be pinged at this tick, unless it owes an answer.
    pub(super) fn wants_ping(&self, node: NodeIndex) -> bool {
        self.lagging.union(self.wanted).contains(node)
    }
}

impl Cluster {
    pub(in crate::engine) fn set_takeover_timeout(&mut self, timeout: Millis) {
        self.lag.takeover_timeout = timeout;
    }

    /// How long a ping must be unanswered before its receiver is silent.
    pub(in crate::engine) fn takeover_timeout(&self, node_timeout: Millis) -> Millis {
        self.lag.takeover_timeout.min(node_timeout)
    }

    /// The longest time without an exchange of pings with a member.
    pub(super) fn ping_interval(&self) -> Millis {
        Millis(PING_SPACING.0 * self.size()).max(SHORTEST_PING_INTERVAL)
    }

    /// The members that have let a request time out, and have not answered in time since.
    #[inline]
    pub(in crate::engine) fn lagging(&self) -> NodeSet {
        self.lag.lagging
    }

    /// The lagging members that have not answered a ping lately either.
    pub(in crate::engine) fn unanswering(&self, now: UnixMillis) -> NodeSet {
        let is_quiet =
            |node| self.table[node].last_exchange().is_none_or(|at| now.since(at) >= SHORTEST_TIMEOUT);
        self.lag.lagging.intersection(self.members()).filter(is_quiet)
    }

    /// The members that are not expected to confirm a replica in time.
    #[inline]
    pub(in crate::engine) fn avoided(&self) -> NodeSet {
        self.lag.avoided
    }

    /// The members that say that they take no replicas.
    #[inline]
    pub(in crate::engine) fn full(&self) -> NodeSet {
        self.lag.full
    }

    /// The members that coordinate no queues because they are silent.
    pub(in crate::engine) fn silent_coordinators(&self) -> NodeSet {
        if self.lag.is_common { self.lag.silent.intersection(self.members()) } else { NodeSet::EMPTY }
    }

    /// Makes this node announce that it is unstable, until it has stayed up for [`PROBATION`].
    pub(in crate::engine) fn begin_probation(&mut self) {
        self.lag.probation = Probation::BeforeFirstTick;
    }

    pub(in crate::engine) fn is_on_probation(&self) -> bool {
        self.lag.probation != Probation::None
    }

    /// The members whose last heartbeat, on any link, said that they are in a crash loop.
    pub(in crate::engine) fn unstable_members(&self) -> NodeSet {
        let is_unstable = |features: Features| features.contains(Features::UNSTABLE);
        self.members().filter(|node| self.table[node].last_features.is_some_and(is_unstable))
    }

    /// The nodes, this one included, that coordinate no queues because they are in a crash loop. Each says so
    /// itself in every heartbeat, so all nodes that reach it agree.
    pub(in crate::engine) fn unstable_coordinators(&self) -> NodeSet {
        match self.unstable_members() {
            _ if !self.lag.is_common => NodeSet::EMPTY,
            others if self.is_on_probation() => others.union(NodeSet::only(NodeIndex::MYSELF)),
            others => others,
        }
    }

    /// The members that are silent for a majority.
    pub(in crate::engine) fn down(&self) -> NodeSet {
        self.lag.down.intersection(self.members())
    }

    /// When the last of them became one.
    pub(super) fn last_down_at(&self) -> Option<UnixMillis> {
        self.lag.last_down_at
    }

    /// By when these members, which this node has lost, have noticed that too if they are running.
    pub(in crate::engine) fn loss_is_mutual_at(
        &self,
        lost: NodeSet,
        now: UnixMillis,
        node_timeout: Millis,
    ) -> UnixMillis {
        if !self.lag.is_common {
            return now + node_timeout;
        }
        let lost_at = |node| self.table.get(node).and_then(|row| row.ping_sent).unwrap_or(now);
        let last = lost.iter().map(lost_at).max().unwrap_or(now);
        let noticed = last + self.ping_interval() + self.takeover_timeout(node_timeout) + Millis(3 * TICK.0);
        noticed.min(now + node_timeout)
    }

    /// The members whose last report names this one as silent.
    pub(super) fn reporters_of_silence(&self, node: NodeIndex) -> NodeSet {
        self.members().filter(|reporter| self.table[reporter].lag.report.0.contains(node))
    }

    /// These members have not answered a request that was sent at `asked_at`.
    pub(in crate::engine) fn note_timeout(&mut self, nodes: NodeSet, asked_at: UnixMillis, now: UnixMillis) {
        for node in self.overdue(nodes, asked_at, now).iter() {
            let until = if self.linked().contains(node) { now + AVOIDANCE.delay(0u8) } else { now };
            let lag = self.table.lag_mut(node).1;
            if !std::mem::replace(&mut lag.is_lagging, true) {
                lag.owes_answer_until = until;
            }
            self.lag.lagging.insert(node);
            self.lag.avoided.insert(node);
        }
    }

    /// A member has answered a request of a kind that [`Cluster::note_timeout`] is called for.
    #[inline]
    pub(in crate::engine) fn note_answer(&mut self, node: NodeIndex) {
        if self.lag.lagging.contains(node) {
            self.table.lag_mut(node).1.owes_answer_until = UnixMillis(0);
        }
    }

    /// These members have neither confirmed nor refused a replica that was sent at `asked_at`.
    pub(in crate::engine) fn note_unconfirmed(
        &mut self,
        nodes: NodeSet,
        asked_at: UnixMillis,
        now: UnixMillis,
    ) {
        for node in self.overdue(nodes.intersection(self.linked()), asked_at, now).iter() {
            self.table.update(node, |row| {
                let lag = &mut row.lag;
                if lag.avoided_until <= asked_at {
                    let is_relapse = asked_at.since(lag.avoided_until) < AVOIDANCE.delay(lag.avoidances);
                    lag.avoidances = if is_relapse { lag.avoidances.saturating_add(1) } else { 0 };
                    lag.avoided_until = now + AVOIDANCE.delay(lag.avoidances);
                }
            });
            self.lag.avoided.insert(node);
            self.lag.wanted.insert(node);
        }
    }

    /// Those of these members that are to blame if a request from `asked_at` is unanswered. A slow but steady link is not.
    fn overdue(&self, nodes: NodeSet, asked_at: UnixMillis, now: UnixMillis) -> NodeSet {
        let waited = now.since(asked_at);
        let has_paused = asked_at < self.lag.resumed_at || now.since(self.tick_at) > SHORTEST_TIMEOUT;
        if waited < SHORTEST_TIMEOUT || has_paused {
            return NodeSet::EMPTY;
        }
        nodes.intersection(self.members()).filter(|node| {
            let PeerLag { round_trips: [last, earlier], recovered_at, .. } = self.table[node].lag;
            recovered_at <= asked_at && waited.0 > 2 * last.min(earlier).0
        })
    }

    /// Has the next tick ping these members.
    pub(in crate::engine) fn ping_soon(&mut self, nodes: NodeSet) {
        self.lag.wanted = self.lag.wanted.union(nodes);
    }

    /// The members that have answered a ping at or after this time.
    pub(in crate::engine) fn answered_since(&self, time: UnixMillis) -> NodeSet {
        self.members().filter(|node| self.table[node].pong_received >= Some(time))
    }

    /// A member is about to be credited with a PONG. True if that has come late.
    pub(super) fn measure_round_trip(&mut self, node: NodeIndex, now: UnixMillis) -> bool {
        self.table.update(node, |row| {
            let Some(sent) = row.ping_sent else { return false };
            let (lag, round_trip) =
                (&mut row.lag, now.since(row.link.map_or(sent, |link| link.opened.max(sent))));
            lag.round_trips = [round_trip, lag.round_trips[0]];
            if lag.is_lagging && round_trip < PING_TIMEOUT && lag.owes_answer_until <= now {
                (lag.is_lagging, lag.recovered_at) = (false, now);
            }
            round_trip >= PING_TIMEOUT
        })
    }

    /// SILENT: a member names all members that are silent for it.
    pub(in crate::engine) fn silent_message(
        &mut self,
        sender: NodeIndex,
        ids: &[NodeId],
        step: &mut StepContext<'_>,
    ) {
        let nodes = self.members().filter(|node| ids.contains(&self.id(node)));
        self.table.update(sender, |row| row.lag.report = (nodes, step.now));
        self.ping_soon(nodes);
        self.review_lag(step);
    }

    /// The pings of this tick are sent.
    pub(super) fn end_ping_round(&mut self) {
        self.lag.wanted = NodeSet::EMPTY;
    }

    /// Brings the states of all members up to date.
    pub(super) fn review_lag(&mut self, step: &mut StepContext<'_>) {
        let (now, members, timeout) =
            (step.now, self.members(), self.takeover_timeout(step.settings.node_timeout));
        let speakers = std::mem::take(&mut self.lag.speakers);
        for node in members.iter() {
            let (owes_since, lag) = self.table.lag_mut(node);
            lag.is_lagging |= owes_since.is_some_and(|ping| now.since(ping) >= PING_TIMEOUT);
            if speakers.contains(node) {
                lag.spoke_at = now;
            }
            if now.since(lag.report.1) > REPORT_LIFETIME {
                lag.report.0 = NodeSet::EMPTY;
            }
        }
        self.lag.lagging = members.filter(|node| self.table[node].lag.is_lagging);
        self.lag.avoided =
            members.filter(|node| now < self.table[node].lag.avoided_until).union(self.lag.lagging);
        self.lag.full = self.members_with(Features::FULL);
        self.lag.is_common = !self.has_member_without(Features::SILENCE);
        self.lag.silent = members.filter(|node| self.silent_since(node, timeout, now).is_some());
        self.find_down_members(timeout, now);
        self.report_silence(now, step.out);
        self.review_probation(now);
    }

    fn review_probation(&mut self, now: UnixMillis) {
        match self.lag.probation {
            Probation::BeforeFirstTick => self.lag.probation = Probation::Until(now + PROBATION),
            Probation::Until(end) if end <= now => {
                self.lag.probation = Probation::None;
                self.ping_soon(self.members());
            }
            Probation::Until(_) | Probation::None => {}
        }
    }

    /// A member that still sends messages is not down: its pings may wait behind a large transfer.
    fn find_down_members(&mut self, timeout: Millis, now: UnixMillis) {
        let down = self.lag.silent.filter(|node| {
            let voters = self.alive();
            let votes = 1 + self.reporters_of_silence(node).intersection(voters).len();
            now.since(self.table[node].lag.spoke_at.max(self.table[node].ping_received.unwrap_or_default()))
                >= timeout
                && votes > voters.len() / 2
        });
        for node in down.without(self.lag.down).iter().filter(|node| !self.is_gone(*node, now)) {
            tracing::warn!(
                "node {} is silent for most nodes; its jobs are taken over",
                self.table[node].name()
            );
        }
        if !self.lag.down.contains_all(down) {
            self.lag.last_down_at = Some(now);
        }
        self.lag.down = down;
    }

    fn report_silence(&mut self, now: UnixMillis, out: &mut Effects) {
        let silent = self.lag.silent.filter(|node| !self.table[node].fail);
        let (reported, at) = self.lag.reported;
        if silent != reported || !silent.is_empty() && now.since(at) >= REPORT_INTERVAL {
            self.lag.reported = (silent, now);
            let message = Message::Silent { nodes: silent.iter().map(|node| self.id(node)).collect() };
            self.send_if_supported(self.members().without(silent), &message, out);
        }
    }
}
