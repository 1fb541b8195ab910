//! Lets an idle node sleep through the ticks that would do nothing.
//!
//! A node *rests* while it has no input but heartbeats, every member answers, and no ping is due or unanswered. Each
//! call of the engine ends the rest, and then decides anew. The ticks that remain keep their times, so pings and
//! timeouts come exactly when they would without a rest.

use super::Cluster;
use super::links::TICK;
use super::node_table::Node;
use crate::bus::Features;
use crate::engine::timeouts::MAX_REST;
use crate::types::{Millis, UnixMillis};

/// How long ticks go on after input or trouble. Other work sees the result of a tick only when the next one is due.
const SETTLING_TIME: Millis = Millis(250);

#[derive(Debug, Default)]
pub(super) struct Rest {
    /// The tick that ends the current rest.
    pub(super) until: Option<UnixMillis>,
    not_before: UnixMillis,
}

impl Cluster {
    /// Keeps the ticks going for a while, because of an input that is not part of an idle cluster's routine.
    #[inline]
    pub(in crate::engine) fn stay_awake(&mut self, now: UnixMillis) {
        self.rest.not_before = now + SETTLING_TIME;
    }

    /// Ends the rest, if there is one, and returns when the next tick is due.
    #[inline]
    pub(in crate::engine) fn end_rest(&mut self, now: UnixMillis) -> Option<UnixMillis> {
        // A process that wakes late may have stalled at any time of its rest, so the skipped ticks count as missed.
        if now <= self.rest.until.take()? {
            self.tick_at = self.first_tick_from(now);
        }
        Some(self.tick_at)
    }

    /// Whether this node has had no reason to tick for a while.
    #[inline]
    pub(in crate::engine) fn may_rest(&self, now: UnixMillis) -> bool {
        self.rest.not_before <= now && !self.is_alone()
    }

    /// Skips the ticks before the next ping, if they would do nothing. Returns whether any is skipped. `fullness` is what
    /// this node announces of its room.
    pub(in crate::engine) fn begin_rest(
        &mut self,
        fullness: Features,
        node_timeout: Millis,
        now: UnixMillis,
    ) -> bool {
        let rows = || self.members().iter().map(|node| &self.table[node]);
        if !(self.handshakes.is_empty()
            && self.is_plainly_accepted()
            && self.is_lag_settled(fullness, now)
            && rows().all(|row| is_in_order(row, node_timeout, now)))
        {
            self.stay_awake(now);
            return false;
        }
        if rows().any(|row| row.ping_sent.is_some()) {
            return false;
        }
        let pings = self.members().iter().map(|node| self.next_ping_at(node, node_timeout));
        let latest = now + MAX_REST - TICK + Millis(1);
        let until = self.first_tick_from(pings.fold(self.random_ping_at.min(latest), UnixMillis::min));
        self.rest.until = Some(until).filter(|until| *until > self.tick_at);
        self.rest.until.is_some()
    }

    /// Returns the time of the first tick that is not before `time`.
    fn first_tick_from(&self, time: UnixMillis) -> UnixMillis {
        self.tick_at + Millis(time.since(self.tick_at).0.next_multiple_of(TICK.0))
    }
}

/// Whether a member answers and pings this node, and nothing about it waits for a timeout.
fn is_in_order(row: &Node, node_timeout: Millis, now: UnixMillis) -> bool {
    row.answers()
        && !(row.pfail || row.fail || row.needs_meet || row.has_forgotten_me)
        && row.absence.is_none()
        && row.hearsay.has_no_witness()
        && row.ping_received.is_some_and(|at| now.since(at).0 + MAX_REST.0 < node_timeout.0)
}
