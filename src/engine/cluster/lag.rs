//! Tracks the members that are neither healthy nor failed, so that this node stops relying on a slow member long
//! before the node timeout (`Pace` in `health.rs`, and docs/internals/health.md).
//!
//! A node stays unstable for a probation period, whose end it announces itself. After an unconfirmed replica, a member
//! is sent *trial* replicas that nobody waits for, and is avoided until it has confirmed those promptly for a while.
//! The other states end when the member answers a ping in time, with one exception:
//! a node with a hung disk still answers pings. So a member that let another kind of request time out keeps lagging
//! until it answers such a request, or until some seconds have passed.
//!
//! `review_lag` recomputes the states on every tick.

use super::health::{Connection, Process};
use super::links::TICK;
use super::partial_partitions::PartialPartition;
use super::stalls::Stalls;
use super::{Cluster, Event, StepContext};
use crate::bus::{Features, Message};
use crate::engine::api::Effects;
use crate::engine::timeouts::{
    LAG_TIMEOUT, MIN_REQUEST_TIMEOUT, SILENCE_REPORT_INTERVAL, SILENCE_REPORT_LIFETIME,
};
use crate::types::{ExpBackoff, Millis, NodeId, NodeIndex, NodeSet, UnixMillis, limits};

/// How long a member is avoided after it has failed to confirm a replica. The time doubles if that happens again soon.
const AVOIDANCE_TIME: ExpBackoff = ExpBackoff::new(Millis(10_000), Millis(40_000));
/// A member that lags within this time after its recovery is avoided.
const RELAPSE_WINDOW: Millis = Millis(3000);
/// For how long the PONGs of a member do not end its lag, after it has let another kind of request time out.
const PING_IGNORED_FOR: Millis = Millis(4000);
/// The time between two trial replicas for one member.
const TRIAL_INTERVAL: Millis = Millis(100);
/// A trial replica that is not confirmed in this time, beyond two round trips, prolongs the avoidance.
const TRIAL_TIMEOUT: Millis = Millis(250);
/// The ping interval is this time multiplied by the size of the cluster, which keeps each node's idle traffic constant.
const PING_INTERVAL_PER_NODE: Millis = Millis(125);
const MIN_PING_INTERVAL: Millis = Millis(1000);
/// How long a node in a crash loop must stay up before it coordinates queues again.
const PROBATION_TIME: Millis = Millis(10_000);

/// Whether this node has crashed repeatedly, and has not stayed up for [`PROBATION_TIME`] yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Probation {
    None,
    /// The time starts at the first tick, because loading the AOF may take longer than the probation.
    BeforeFirstTick,
    Until(UnixMillis),
}

/// The content of a SILENT message: the members that are silent for its sender.
#[derive(Clone, Copy, Debug, Default)]
struct SilenceReport {
    pub(super) silent: NodeSet,
    /// When this node sent or received the report.
    at: UnixMillis,
}

/// How promptly one member has answered recently.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PeerLag {
    is_lagging: bool,
    /// Before this time, answering a ping does not end the lag. Answering another kind of request clears the time.
    ping_ignored_until: UnixMillis,
    /// When the member last stopped lagging.
    recovered_at: UnixMillis,
    /// The round-trip times of the last pings, the latest first.
    round_trips: [Millis; 6],
    /// The shortest round trip on the current link, and when that link was opened. Stalls do not lengthen it.
    shortest_round_trip: Option<(Millis, UnixMillis)>,
    avoided_until: UnixMillis,
    /// When the last trial replica was sent.
    trial_at: UnixMillis,
    /// How many times in a row the member was avoided again soon after an avoidance had ended.
    relapses: u8,
    /// When a message from the member last arrived, to the precision of a tick.
    last_message_at: UnixMillis,
    /// The member's latest report.
    report: SilenceReport,
    /// The members that were suspected or failed in its latest heartbeat.
    pub(super) gossiped_losses: NodeSet,
    pub(super) stalls: Stalls,
}

impl PeerLag {
    /// Returns the members that this one says it cannot reach.
    pub(super) fn lost_members(&self) -> NodeSet {
        self.report.silent.union(self.gossiped_losses)
    }

    fn shortest_round_trip(&self) -> Millis {
        self.shortest_round_trip.unwrap_or_default().0
    }

    /// Returns the shortest of the recent round trips. Stalls rarely lengthen them all, but a longer route does.
    pub(super) fn distance(&self) -> Millis {
        self.round_trips.into_iter().min().unwrap_or_default().max(self.shortest_round_trip())
    }

    pub(super) fn prolong_avoidance(&mut self, now: UnixMillis) {
        self.avoided_until = self.avoided_until.max(now + AVOIDANCE_TIME.delay(self.relapses));
    }
}

/// The members in each state, as of the last [`Cluster::review_lag`].
#[derive(Debug)]
pub(super) struct Lag {
    takeover_timeout: Millis,
    pub(super) lagging: NodeSet,
    pub(super) avoided: NodeSet,
    pub(super) overdue: NodeSet,
    pub(super) backlogged: NodeSet,
    pub(super) in_crash_loop: NodeSet,
    /// The members that have not confirmed their last trial replica.
    pub(super) on_trial: NodeSet,
    /// The members that have left a ping unanswered for [`LAG_TIMEOUT`].
    pub(super) unheard: NodeSet,
    /// The members that announce that they accept no replicas.
    pub(super) full: NodeSet,
    pub(super) silent: NodeSet,
    pub(super) down: NodeSet,
    last_down_at: Option<UnixMillis>,
    pub(super) partial_partition: PartialPartition,
    /// Whether no member is RC1, so that all replace a silent or unstable coordinator. Otherwise this node keeps such a
    /// coordinator until the node timeout.
    pub(super) all_support_silence: bool,
    /// The senders of messages since the last review.
    recent_senders: NodeSet,
    /// When this node sent its first END since the last message from any member, and the recipients of such ENDs.
    unanswered_ends: Option<(UnixMillis, NodeSet)>,
    /// The members that the next tick pings.
    to_ping: NodeSet,
    sent_report: SilenceReport,
    /// When this node last resumed after a stall of its own process.
    pub(super) resumed_at: UnixMillis,
    probation: Probation,
    /// Whether this node has restarted with many jobs, and is still at its start barrier.
    is_catching_up: bool,
    /// What this node announced of its room at the last tick.
    fullness: Features,
    /// The members that announced `Features::NEARLY_FULL` then.
    pub(super) nearly_full: NodeSet,
}

impl Default for Lag {
    fn default() -> Lag {
        Lag {
            takeover_timeout: limits::DEFAULT_TAKEOVER_TIMEOUT,
            lagging: NodeSet::EMPTY,
            avoided: NodeSet::EMPTY,
            overdue: NodeSet::EMPTY,
            backlogged: NodeSet::EMPTY,
            in_crash_loop: NodeSet::EMPTY,
            on_trial: NodeSet::EMPTY,
            unheard: NodeSet::EMPTY,
            full: NodeSet::EMPTY,
            silent: NodeSet::EMPTY,
            down: NodeSet::EMPTY,
            last_down_at: None,
            partial_partition: PartialPartition::default(),
            all_support_silence: false,
            recent_senders: NodeSet::EMPTY,
            unanswered_ends: None,
            to_ping: NodeSet::EMPTY,
            sent_report: SilenceReport::default(),
            resumed_at: UnixMillis(0),
            probation: Probation::None,
            is_catching_up: false,
            fullness: Features::NONE,
            nearly_full: NodeSet::EMPTY,
        }
    }
}

impl Lag {
    #[inline]
    pub(super) fn note_message(&mut self, sender: NodeIndex) {
        self.recent_senders.insert(sender);
        self.unanswered_ends = None;
    }

    /// Records that this node resumes after a stall. The answers to its earlier requests may be waiting unread, so
    /// those requests count against no member.
    pub(super) fn note_resumption(&mut self, now: UnixMillis) {
        self.resumed_at = now;
        self.unanswered_ends = None;
    }

    /// Whether this tick should ping a member ahead of its interval, provided that no ping to it is unanswered.
    pub(super) fn wants_ping(&self, node: NodeIndex) -> bool {
        self.lagging.union(self.to_ping).contains(node)
    }
}

impl Cluster {
    pub(in crate::engine) fn set_takeover_timeout(&mut self, timeout: Millis) {
        self.lag.takeover_timeout = timeout;
    }

    /// Returns how long a ping must be unanswered before its receiver counts as silent.
    pub(in crate::engine) fn takeover_timeout(&self, node_timeout: Millis) -> Millis {
        self.lag.takeover_timeout.min(node_timeout)
    }

    /// Returns the longest time for which this node exchanges no ping with a member.
    pub(in crate::engine) fn ping_interval(&self) -> Millis {
        Millis(PING_INTERVAL_PER_NODE.0 * self.size()).max(MIN_PING_INTERVAL)
    }

    /// Returns the round trip to a member, including the time that a ping waits behind other messages. It is the
    /// shorter of the last two, since one may have met a stall.
    pub(in crate::engine) fn round_trip(&self, node: NodeIndex) -> Millis {
        self.table.get(node).map_or(Millis(0), |row| row.lag.round_trips[0].min(row.lag.round_trips[1]))
    }

    /// Returns those of `nodes` that are avoided and due for a trial replica. The caller must send it.
    pub(in crate::engine) fn begin_trials(&mut self, nodes: NodeSet, now: UnixMillis) -> NodeSet {
        let idle = nodes.intersection(self.lag.avoided).without(self.lag.on_trial.union(self.lag.unheard));
        let due = idle.intersection(self.with(Connection::Up)).without(self.lag.full).filter(|node| {
            let lag = &self.table[node].lag;
            now < lag.avoided_until && now.since(lag.trial_at) >= TRIAL_INTERVAL
        });
        due.iter().for_each(|node| self.table.lag_mut(node).1.trial_at = now);
        self.lag.on_trial = self.lag.on_trial.union(due);
        due
    }

    /// Avoids the members that lag again soon after they have recovered, although their links are up. Such a member is
    /// short of processor time, and each of its next stalls would delay producers.
    fn avoid_relapsed(&mut self, now: UnixMillis) {
        for node in self.lag.lagging.intersection(self.with(Connection::Up)).iter() {
            let (_, lag) = self.table.lag_mut(node);
            if now.since(lag.recovered_at) < RELAPSE_WINDOW {
                lag.prolong_avoidance(now);
            }
        }
    }

    /// Prolongs the avoidance of the members whose trial replicas have timed out.
    fn review_trials(&mut self, now: UnixMillis) {
        self.lag.on_trial =
            self.lag.on_trial.intersection(self.members()).intersection(self.with(Connection::Up));
        for node in self.lag.on_trial.iter() {
            let resumed_at = self.lag.resumed_at;
            let (_, lag) = self.table.lag_mut(node);
            let timeout = Millis(TRIAL_TIMEOUT.0 + 2 * lag.shortest_round_trip().0);
            let waited = now.since(lag.trial_at);
            if waited >= timeout && resumed_at <= lag.trial_at {
                lag.prolong_avoidance(now);
            }
            // The replica may have been dropped, so another one follows.
            if waited.0 >= timeout.0 + LAG_TIMEOUT.0 {
                self.lag.on_trial.remove(node);
            }
        }
    }

    /// Makes this node announce that it is unstable, until it has stayed up for [`PROBATION_TIME`].
    pub(in crate::engine) fn begin_probation(&mut self) {
        self.lag.probation = Probation::BeforeFirstTick;
    }

    /// Sets whether this node announces that it is catching up. All members are pinged when that ends.
    pub(in crate::engine) fn set_catching_up(&mut self, is_catching_up: bool) {
        if std::mem::replace(&mut self.lag.is_catching_up, is_catching_up) && !is_catching_up {
            self.ping_soon(self.members());
        }
    }

    /// Pings all members if this node has more or less room than it has announced, since their new jobs depend on that.
    pub(in crate::engine) fn set_fullness(&mut self, fullness: Features) {
        if std::mem::replace(&mut self.lag.fullness, fullness) != fullness {
            self.ping_soon(self.members());
        }
    }

    /// Returns the feature bits by which this node announces that others should coordinate its limits.
    pub(in crate::engine) fn reasons_not_to_coordinate(&self) -> Features {
        let crashes = if self.lag.probation == Probation::None { Features::NONE } else { Features::UNSTABLE };
        if self.lag.is_catching_up { crashes.union(Features::CATCHING_UP) } else { crashes }
    }

    /// Returns when a member last went down.
    pub(super) fn last_down_at(&self) -> Option<UnixMillis> {
        self.lag.last_down_at
    }

    /// Returns the time by which the `lost` members, which this node can no longer reach, have found this node silent
    /// too, if they are running.
    pub(in crate::engine) fn loss_is_mutual_at(
        &self,
        lost: NodeSet,
        now: UnixMillis,
        node_timeout: Millis,
    ) -> UnixMillis {
        if !self.lag.all_support_silence {
            return now + node_timeout;
        }
        let lost_at = |node| self.table.get(node).and_then(|row| row.ping_sent).unwrap_or(now);
        let last_lost_at = lost.iter().map(lost_at).max().unwrap_or(now);
        // The other node sends its next ping, waits for the answer, and acts on the timeout at one of its next ticks.
        let noticed_at =
            last_lost_at + self.ping_interval() + self.takeover_timeout(node_timeout) + Millis(3 * TICK.0);
        noticed_at.min(now + node_timeout)
    }

    /// Returns the members whose latest report names `node` as silent.
    pub(in crate::engine) fn reporters_of_silence(&self, node: NodeIndex) -> NodeSet {
        self.members().filter(|reporter| self.table[reporter].lag.report.silent.contains(node))
    }

    /// Records that `nodes` have not answered a request sent at `asked_at`. Those without an excuse start to lag.
    pub(in crate::engine) fn note_timeout(&mut self, nodes: NodeSet, asked_at: UnixMillis, now: UnixMillis) {
        for node in self.timed_out(nodes, asked_at, now).iter() {
            // A linked member may answer pings although its disk hangs, so its PONGs do not end the lag for a while.
            let until = if self.with(Connection::Up).contains(node) { now + PING_IGNORED_FOR } else { now };
            let (_, lag) = self.table.lag_mut(node);
            if !std::mem::replace(&mut lag.is_lagging, true) {
                lag.ping_ignored_until = until;
            }
            self.lag.lagging.insert(node);
            self.lag.avoided.insert(node);
        }
    }

    /// Records that a member has answered a request of a kind that [`Cluster::note_timeout`] is called for.
    #[inline]
    pub(in crate::engine) fn note_answer(&mut self, node: NodeIndex) {
        if self.lag.lagging.contains(node) {
            let (_, lag) = self.table.lag_mut(node);
            lag.ping_ignored_until = UnixMillis(0);
        }
    }

    /// Avoids a member that has neither confirmed nor refused a replica since `asked_at`, unless it has an excuse.
    pub(super) fn avoid_unconfirmed(&mut self, node: NodeIndex, asked_at: UnixMillis, now: UnixMillis) {
        if self.timed_out(NodeSet::only(node), asked_at, now).is_empty() {
            return;
        }
        let (_, lag) = self.table.lag_mut(node);
        // A replica that was sent before the last avoidance ended does not start another one.
        if lag.avoided_until <= asked_at {
            let is_relapse = asked_at.since(lag.avoided_until) < AVOIDANCE_TIME.delay(lag.relapses);
            lag.relapses = if is_relapse { lag.relapses.saturating_add(1) } else { 0 };
            lag.avoided_until = now + AVOIDANCE_TIME.delay(lag.relapses);
        }
        self.lag.avoided.insert(node);
        self.lag.to_ping.insert(node);
    }

    /// Returns those of `nodes` that should have answered a request sent at `asked_at` by now.
    ///
    /// A member is excused if this node has stalled meanwhile, if the member has recovered since the request, or
    /// if its link is so slow that the wait is within two round trips.
    fn timed_out(&self, nodes: NodeSet, asked_at: UnixMillis, now: UnixMillis) -> NodeSet {
        let waited = now.since(asked_at);
        if waited < MIN_REQUEST_TIMEOUT || self.has_stalled_since(asked_at, now) {
            return NodeSet::EMPTY;
        }
        nodes.intersection(self.members()).filter(|node| {
            let PeerLag { round_trips: [last, earlier, ..], recovered_at, .. } = self.table[node].lag;
            recovered_at <= asked_at && waited.0 > 2 * last.min(earlier).0
        })
    }

    /// Whether this node's own process has stalled since `time`.
    pub(super) fn has_stalled_since(&self, time: UnixMillis, now: UnixMillis) -> bool {
        time < self.lag.resumed_at || now.since(self.tick_at) > MIN_REQUEST_TIMEOUT
    }

    /// Makes the next tick ping these members.
    pub(in crate::engine) fn ping_soon(&mut self, nodes: NodeSet) {
        self.lag.to_ping = self.lag.to_ping.union(nodes);
    }

    /// Records that `nodes` were sent an END that they must confirm.
    #[inline]
    pub(in crate::engine) fn note_end_sent(&mut self, nodes: NodeSet, now: UnixMillis) {
        let (_, recipients) = self.lag.unanswered_ends.get_or_insert((now, nodes));
        *recipients = recipients.union(nodes);
    }

    /// Whether a member was sent an END, and no member has sent a message for [`LAG_TIMEOUT`] since, as of the last tick.
    ///
    /// This node is probably cut off then, and each job that its workers finish runs again elsewhere. HELLO shows that
    /// without waiting for the next ping. An earlier ping would also make adds fail sooner if all peers merely stall.
    pub(super) fn has_ignored_end(&self, node: NodeIndex) -> bool {
        self.lag
            .unanswered_ends
            .is_some_and(|(at, nodes)| nodes.contains(node) && at + LAG_TIMEOUT + TICK <= self.tick_at)
    }

    /// Returns the members that have answered a ping at or after `time`.
    pub(in crate::engine) fn answered_since(&self, time: UnixMillis) -> NodeSet {
        self.members().filter(|node| self.table[node].pong_received >= Some(time))
    }

    /// Returns the members that have answered a ping which was sent after `time`.
    pub(in crate::engine) fn answered_ping_after(&self, time: UnixMillis) -> NodeSet {
        self.members().filter(|node| self.answered_ping_at(node) > Some(time))
    }

    /// Returns when the last ping was sent that a member has answered. It has read what this node sent before.
    pub(in crate::engine) fn answered_ping_at(&self, node: NodeIndex) -> Option<UnixMillis> {
        let row = self.table.get(node)?;
        Some(row.pong_received? - row.lag.round_trips[0])
    }

    /// Returns the members that have pinged this node since `time`.
    pub(in crate::engine) fn pinged_since(&self, time: UnixMillis) -> NodeSet {
        self.members().filter(|node| self.table[node].ping_received >= Some(time))
    }

    /// Records the round-trip time of a member's PONG, which may end its lag. Returns true if the PONG may have met a
    /// stall. Call this before the ping is marked as answered.
    pub(super) fn measure_round_trip(&mut self, node: NodeIndex, now: UnixMillis) -> bool {
        self.table.update(node, |row| {
            let Some(sent) = row.ping_sent else { return false };
            // `ping_sent` may date from an earlier link. The time without a link is no part of the round trip.
            let opened = row.link.map_or(sent, |link| link.opened);
            let round_trip = now.since(opened.max(sent));
            let lag = &mut row.lag;
            if lag.shortest_round_trip.is_none_or(|(shortest, link)| link != opened || round_trip < shortest)
            {
                lag.shortest_round_trip = Some((round_trip, opened));
            }
            lag.stalls.pongs.add(Millis(round_trip.0 - lag.shortest_round_trip().0), now);
            lag.stalls.background = None;
            lag.round_trips.rotate_right(1);
            lag.round_trips[0] = round_trip;
            if lag.is_lagging && round_trip < LAG_TIMEOUT && lag.ping_ignored_until <= now {
                (lag.is_lagging, lag.recovered_at) = (false, now);
            }
            std::mem::take(&mut lag.stalls.needs_ping) || round_trip >= LAG_TIMEOUT
        })
    }

    /// Handles SILENT, in which a member names all members that are silent for it.
    pub(in crate::engine) fn silent_message(
        &mut self,
        sender: NodeIndex,
        ids: &[NodeId],
        step: &mut StepContext<'_>,
    ) {
        let nodes = self.members().filter(|node| ids.contains(&self.id(node)));
        if ids.is_empty() && self.table[sender].lag.report.silent.is_empty() {
            // An empty report withdraws another. This node has not got that one, so it was named there.
            self.events.push(Event::WasSilent);
        }
        self.table.update(sender, |row| row.lag.report = SilenceReport { silent: nodes, at: step.now });
        self.ping_soon(nodes);
        self.review_lag(step);
    }

    /// Clears the requests of [`Cluster::ping_soon`]. Call this after a tick has sent its pings.
    pub(super) fn end_ping_round(&mut self) {
        self.lag.to_ping = NodeSet::EMPTY;
    }

    /// Brings the states of all members up to date.
    pub(super) fn review_lag(&mut self, step: &mut StepContext<'_>) {
        let (now, members, timeout) =
            (step.now, self.members(), self.takeover_timeout(step.settings.node_timeout));
        let recent_senders = std::mem::take(&mut self.lag.recent_senders);
        for node in members.iter() {
            let (unanswered_ping_at, lag) = self.table.lag_mut(node);
            let is_unheard = unanswered_ping_at.is_some_and(|ping| now.since(ping) >= LAG_TIMEOUT);
            lag.is_lagging |= is_unheard;
            self.lag.unheard.set(node, is_unheard);
            if recent_senders.contains(node) {
                lag.last_message_at = now;
            }
            if now.since(lag.report.at) > SILENCE_REPORT_LIFETIME {
                lag.report.silent = NodeSet::EMPTY;
            }
        }
        self.lag.lagging = members.filter(|node| self.table[node].lag.is_lagging);
        self.avoid_relapsed(now);
        self.review_trials(now);
        self.review_overdue(now);
        let slow = members.filter(|node| now < self.table[node].lag.avoided_until);
        self.lag.avoided = slow.union(self.lag.lagging);
        self.lag.in_crash_loop = self.with(Process::InCrashLoop);
        self.lag.full = self.members_with(Features::FULL);
        self.lag.nearly_full = self.members_with(Features::NEARLY_FULL);
        self.lag.all_support_silence = !self.has_rc1_member();
        self.lag.silent = members.filter(|node| self.silent_since(node, timeout, now).is_some());
        self.find_down_members(timeout, now);
        self.report_silence(now, step.out);
        self.review_partial_partition(now);
        self.review_probation(now);
        // A member may have been removed.
        if self
            .shared_zones()
            .iter()
            .any(|zone| !members.union(NodeSet::only(NodeIndex::MYSELF)).contains_all(*zone))
        {
            self.review_zones();
        }
    }

    /// Whether no member is in any of these states, and a tick would not change that before a ping goes unanswered.
    pub(super) fn is_lag_settled(&self, fullness: Features, now: UnixMillis) -> bool {
        let lag = &self.lag;
        let troubled =
            [lag.avoided, lag.overdue, lag.on_trial, lag.unheard, lag.silent, lag.sent_report.silent];
        let is_prompt = |member: &PeerLag| {
            member.avoided_until <= now && member.lost_members().is_empty() && member.stalls.are_over(now)
        };
        troubled.iter().all(|nodes| nodes.is_empty())
            && self.members().iter().all(|node| is_prompt(&self.table[node].lag))
            && self.with(Process::InCrashLoop).union(lag.in_crash_loop).is_empty()
            && lag.partial_partition.is_ruled_out()
            && lag.to_ping.is_empty()
            && lag.unanswered_ends.is_none()
            && lag.probation == Probation::None
            && lag.fullness == fullness
            && lag.nearly_full == self.members_with(Features::NEARLY_FULL)
            && lag.full == self.members_with(Features::FULL)
            && lag.all_support_silence != self.has_rc1_member()
    }

    /// Starts or ends this node's probation. At the end, pings all members, so that they learn of it at once.
    fn review_probation(&mut self, now: UnixMillis) {
        match self.lag.probation {
            Probation::BeforeFirstTick => self.lag.probation = Probation::Until(now + PROBATION_TIME),
            Probation::Until(end) if end <= now => {
                self.lag.probation = Probation::None;
                self.ping_soon(self.members());
            }
            Probation::Until(_) | Probation::None => {}
        }
    }

    /// Marks the members as down that are silent for this node and for a majority. A member that still sends other
    /// messages is not down, because its PONG may be waiting behind a large transfer.
    fn find_down_members(&mut self, timeout: Millis, now: UnixMillis) {
        let down = self.lag.silent.filter(|node| {
            let voters = self.possible_holders();
            // The 1 is this node's own vote.
            let votes = 1 + self.reporters_of_silence(node).intersection(voters).len();
            let row = &self.table[node];
            let last_message_at = row.lag.last_message_at.max(row.ping_received.unwrap_or_default());
            now.since(last_message_at) >= timeout && votes > voters.len() / 2
        });
        for node in down.without(self.lag.down).iter().filter(|node| !self.is_lost_owner(*node, now)) {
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

    /// Sends SILENT if the set of silent members has changed, and repeats it while the set is not empty.
    fn report_silence(&mut self, now: UnixMillis, out: &mut Effects) {
        let silent = self.lag.silent.filter(|node| !self.table[node].fail);
        let last = self.lag.sent_report;
        if silent != last.silent || !silent.is_empty() && now.since(last.at) >= SILENCE_REPORT_INTERVAL {
            self.lag.sent_report = SilenceReport { silent, at: now };
            let message = Message::Silent { nodes: silent.iter().map(|node| self.id(node)).collect() };
            self.send_if_supported(self.members().without(silent), &message, out);
        }
    }
}
