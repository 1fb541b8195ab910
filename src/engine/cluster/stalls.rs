//! Finds the members that stall too briefly to miss a timeout, as in a garbage collection or a throttled container.
//!
//! A member is *behind* from when another one has confirmed a replica that both were sent, until its own next
//! confirmation or refusal. What its distance does not explain of that time is a *stall*. This measures silence, and not
//! the age of a job, so a member that is slow but keeps confirming still slows the producers.
//!
//! During a stall, the member is overdue. It is avoided (`lag.rs`) if the stall lasts for a second, or if it spends much
//! of its time in stalls and the others do not.
//!
//! To tell stalls from distance, a member is pinged right after a late confirmation. It is running then, so it answers
//! as fast as its link allows. Two other members are pinged often meanwhile, because their own stalls do not show while
//! producers wait for this one.

use super::health::{Connection, Pace};
use super::{Cluster, StepContext};
use crate::engine::timeouts::{MIN_STALL, REPLICA_TIMEOUT, ROUND_TRIP};
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};

/// Shorter delays are not counted.
const MIN_DELAY: Millis = Millis(10);
/// One stall counts for no more than this, so that it takes several to be avoided.
const MAX_COUNTED_STALL: Millis = Millis(400);
/// A member's total covers about this time.
const WINDOW: Millis = Millis(4000);
/// The total at which a member is avoided, and the one at which it stays so. Its few trial replicas meet fewer stalls.
const TOTAL_TO_AVOID: Millis = Millis(1000);
const TOTAL_TO_PROLONG: Millis = Millis(500);
/// The total from which the others are pinged often.
const TOTAL_TO_WATCH: Millis = Millis(200);
/// A member is avoided only if its total is so many times that of another.
const MIN_RATIO: u64 = 8;
/// For how long a member is late after a worker has waited for it in vain. One that has stalled once often stalls again.
const LATE_PERIOD: Millis = Millis(2000);

/// The sum of the delays of about the last [`WINDOW`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Total {
    sum: Millis,
    updated_at: UnixMillis,
}

impl Total {
    fn at(self, now: UnixMillis) -> Millis {
        Millis(self.sum.0 * (self.updated_at + WINDOW).since(now).min(WINDOW).0 / WINDOW.0)
    }

    pub(super) fn add(&mut self, delay: Millis, now: UnixMillis) {
        if delay >= MIN_DELAY {
            *self = Total { sum: Millis(self.at(now).0 + delay.min(MAX_COUNTED_STALL).0), updated_at: now };
        }
    }
}

/// The recent stalls of one member.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Stalls {
    behind_since: Option<UnixMillis>,
    /// The bytes of the replicas that were placed while it has been overdue.
    backlog: u64,
    /// When it was sent the first background replica since its last answer, and the bytes of those replicas.
    pub(super) background: Option<(UnixMillis, u64)>,
    confirmations: Total,
    /// By how much its PONGs have exceeded the shortest round trip.
    pub(super) pongs: Total,
    /// Whether the member is pinged again when it has answered the outstanding ping.
    pub(super) needs_ping: bool,
    late_until: UnixMillis,
}

impl Stalls {
    /// Whether the member is neither behind nor being compared with others.
    pub(super) fn are_over(&self, now: UnixMillis) -> bool {
        self.behind_since.is_none() && self.confirmations.at(now) < TOTAL_TO_WATCH
    }
}

impl Cluster {
    /// Returns from when on a member has stalled, if it answers nothing that it was sent at `since`.
    ///
    /// This allows for the distance and not for the latest round trips, which may have met a stall themselves and would
    /// then hide the next one.
    #[inline]
    fn stalled_at(&self, node: NodeIndex, since: UnixMillis) -> UnixMillis {
        let distance = self.table[node].lag.distance();
        since + MIN_STALL + distance + distance
    }

    /// Records that `sender` has confirmed a replica, and `others` have not yet. `sent_at` is when its last byte had left.
    #[inline]
    pub(in crate::engine) fn note_lead(
        &mut self,
        sender: NodeIndex,
        others: NodeSet,
        sent_at: UnixMillis,
        now: UnixMillis,
    ) {
        // The sender has answered, so this is no test for a stall: it has needed at most about one round trip.
        let is_prompt = now < sent_at + MIN_STALL || now < sent_at + MIN_STALL + self.round_trip(sender);
        // A late confirmation suggests that all nodes are busy, so the others get as long again.
        let since = if is_prompt { now.max(sent_at) } else { now + now.since(sent_at).min(REPLICA_TIMEOUT) };
        others.intersection(self.members()).iter().for_each(|node| self.note_behind(node, since));
    }

    /// Records that a member is behind, unless that is known.
    #[inline]
    pub(in crate::engine) fn note_behind(&mut self, node: NodeIndex, since: UnixMillis) {
        self.table.lag_mut(node).1.stalls.behind_since.get_or_insert(since);
    }

    /// Records that a member has confirmed or refused a replica. Returns since when it was behind, if that may have been a
    /// stall.
    #[inline]
    pub(in crate::engine) fn note_caught_up(
        &mut self,
        node: NodeIndex,
        now: UnixMillis,
    ) -> Option<UnixMillis> {
        self.lag.on_trial.remove(node);
        let stalls = &mut self.table.lag_mut(node).1.stalls;
        stalls.background = None;
        let since = stalls.behind_since.take()?;
        self.lag.overdue.remove(node);
        self.lag.backlogged.remove(node);
        (now.since(since) >= MIN_DELAY).then_some(since)
    }

    /// Returns when the first of `nodes` becomes overdue, unless it answers before.
    pub(in crate::engine) fn overdue_at(&self, nodes: NodeSet) -> Option<UnixMillis> {
        let of_node = |node| {
            let since = self.table[node].lag.stalls.behind_since?;
            Some(self.stalled_at(node, since.max(self.lag.resumed_at)))
        };
        nodes.intersection(self.members()).iter().filter_map(of_node).min()
    }

    /// Finds the overdue members, and avoids those that have been behind for [`REPLICA_TIMEOUT`]. Otherwise a node with a
    /// hung disk would be sent replicas for ever.
    pub(in crate::engine) fn review_overdue(&mut self, now: UnixMillis) {
        for node in self.members().iter() {
            let Some(since) = self.table[node].lag.stalls.behind_since else { continue };
            // The answer may have been lost with a link.
            let has_same_link = self.with(Connection::Up).contains(node)
                && self.table[node].link.is_some_and(|link| link.opened <= since);
            if !has_same_link || now.since(since.max(self.lag.resumed_at)) >= REPLICA_TIMEOUT {
                self.table.lag_mut(node).1.stalls.behind_since = None;
                if has_same_link {
                    self.avoid_unconfirmed(node, since.max(self.lag.resumed_at), now);
                }
            }
        }
        let overdue =
            self.members().filter(|node| self.overdue_at(NodeSet::only(node)).is_some_and(|at| at <= now));
        // The members that a job needs for its second zone are waited for until they are slow.
        let unable = overdue.union(self.lag.avoided).union(self.lag.full);
        let mut prompt = self.replica_targets().without(unable);
        prompt.set(NodeIndex::MYSELF, !self.is_leaving());
        let overdue = overdue.without(self.outside_only_zone(prompt, overdue));
        for node in overdue.without(self.lag.overdue).iter() {
            self.table.lag_mut(node).1.stalls.backlog = 0;
        }
        (self.lag.overdue, self.lag.backlogged) = (overdue, self.lag.backlogged.intersection(overdue));
    }

    /// Counts replicas of `bytes` that are about to be placed against the overdue ones of `nodes`. A member whose count
    /// exceeds `limit` is backlogged until it answers.
    pub(in crate::engine) fn add_backlog(&mut self, nodes: NodeSet, bytes: u64, limit: u64) {
        for node in nodes.intersection(self.lag.overdue).iter() {
            let backlog = &mut self.table.lag_mut(node).1.stalls.backlog;
            *backlog += bytes;
            self.lag.backlogged.set(node, *backlog > limit);
        }
    }

    /// Records that `nodes` were sent a background replica of `bytes`, which is one that no producer waits for.
    #[inline]
    pub(in crate::engine) fn note_background_replica(&mut self, nodes: NodeSet, bytes: u64, now: UnixMillis) {
        for node in nodes.intersection(self.members()).iter() {
            self.table.lag_mut(node).1.stalls.background.get_or_insert((now, 0)).1 += bytes;
        }
    }

    /// Returns those of `nodes` that have answered nothing for the time of a stall, although they were sent more than `limit`
    /// bytes of background replicas. Such replicas make no member overdue, because they are refused without an answer.
    pub(in crate::engine) fn with_background_backlog(
        &self,
        nodes: NodeSet,
        limit: u64,
        now: UnixMillis,
    ) -> NodeSet {
        nodes.filter(|node| {
            let background = self.table[node].lag.stalls.background;
            background.is_some_and(|(since, bytes)| bytes > limit && self.stalled_at(node, since) <= now)
        })
    }

    /// Handles the late confirmation of a member that was behind from `since` on.
    #[cold]
    pub(in crate::engine) fn count_stall(
        &mut self,
        node: NodeIndex,
        since: UnixMillis,
        step: &mut StepContext<'_>,
    ) {
        let now = step.now;
        if now.since(since) >= MIN_STALL {
            self.measure_distance(node, step);
        }
        if self.has_stalled_since(since, now) {
            return;
        }
        let stall = now.since(since + self.round_trip(node) + self.round_trip(node));
        let total_of = |stalls: Stalls| stalls.confirmations.at(now).max(stalls.pongs.at(now));
        let least = self.peers_to_compare(node).map(|other| total_of(self.table[other].lag.stalls)).min();
        let limit = if self.with(Pace::Slow).contains(node) { TOTAL_TO_PROLONG } else { TOTAL_TO_AVOID };
        let (_, lag) = self.table.lag_mut(node);
        lag.stalls.confirmations.add(stall, now);
        let total = lag.stalls.confirmations.at(now);
        if stall >= MIN_STALL && total >= limit && least.is_some_and(|least| total.0 >= MIN_RATIO * least.0) {
            lag.prolong_avoidance(now);
        }
    }

    /// Makes this tick ping the members with which a stalling one is compared.
    pub(super) fn watch_stalls(&mut self, now: UnixMillis) {
        let is_stalling = |node| self.table[node].lag.stalls.confirmations.at(now) >= TOTAL_TO_WATCH;
        let peers = self.members().filter(is_stalling).iter().flat_map(|node| self.peers_to_compare(node));
        self.ping_soon(peers.map(NodeSet::only).fold(NodeSet::EMPTY, NodeSet::union));
    }

    fn peers_to_compare(&self, node: NodeIndex) -> impl Iterator<Item = NodeIndex> {
        self.readiness_sources().without(self.with(Pace::Slow)).without(NodeSet::only(node)).iter().take(2)
    }

    /// Returns from when on the unanswered ping of a member shows a stall, or `None` if there is no such ping.
    pub(in crate::engine) fn ping_late_at(&self, node: NodeIndex) -> Option<UnixMillis> {
        Some(self.stalled_at(node, self.table[node].ping_sent?))
    }

    /// Returns those of `nodes` that have left a ping unanswered for longer than their distance explains. A PONG waits for
    /// no disk, so the process or the link of such a member has stalled.
    pub(in crate::engine) fn with_late_ping(&self, nodes: NodeSet, now: UnixMillis) -> NodeSet {
        nodes.filter(|node| self.ping_late_at(node).is_some_and(|at| at <= now))
    }

    /// Returns how long a worker waits for the answer of a member. That answer may have to wait for the disk too.
    pub(in crate::engine) fn answer_timeout(&self) -> Millis {
        Millis(2 * (MIN_STALL.0 + self.longest_distance().0))
    }

    /// Returns the round trip to the farthest member, without its stalls.
    pub(in crate::engine) fn longest_distance(&self) -> Millis {
        let distances = self.with(Connection::Answered).iter().map(|node| self.table[node].lag.distance());
        distances.max().unwrap_or_default().min(Millis(ROUND_TRIP))
    }

    /// Records that a worker has waited in vain for these members.
    pub(in crate::engine) fn note_late(&mut self, nodes: NodeSet, now: UnixMillis) {
        for node in nodes.intersection(self.members()).iter() {
            self.table.lag_mut(node).1.stalls.late_until = now + LATE_PERIOD;
        }
    }

    pub(super) fn late_members(&self, now: UnixMillis) -> NodeSet {
        let members = self.members();
        members
            .filter(|node| now < self.table[node].lag.stalls.late_until)
            .union(self.with_late_ping(members, now))
    }

    /// Pings those of `nodes` that have no unanswered ping.
    pub(in crate::engine) fn ping_unless_pinged(&mut self, nodes: NodeSet, step: &mut StepContext<'_>) {
        nodes
            .filter(|node| self.table[node].ping_sent.is_none())
            .iter()
            .for_each(|node| self.ping(node, step));
    }

    /// Pings a member now, or when it has answered the outstanding ping.
    fn measure_distance(&mut self, node: NodeIndex, step: &mut StepContext<'_>) {
        if self.table[node].ping_sent.is_some() {
            self.table.lag_mut(node).1.stalls.needs_ping = true;
        } else {
            self.ping(node, step);
        }
    }
}
