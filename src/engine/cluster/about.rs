//! ABOUT: the message in which a node tells each member its zone, the time of its wall clock and its protocol level.
//!
//! It follows the first PONG on a link and each change. It is repeated at growing intervals, because the receiver may
//! not have known the sender yet, and because clocks drift.

use super::{Cluster, StepContext};
use crate::bus::Message;
use crate::bus::level::Level;
use crate::types::{ExpBackoff, Millis, NodeIndex, NodeSet, UnixMillis};

const INTERVAL: ExpBackoff = ExpBackoff::new(Millis(500), Millis(16_000));
/// Wall clocks that differ by more than this are reported.
const MAX_SKEW: Millis = Millis(5000);

/// What one member has announced, and when it is next told about this node.
#[derive(Clone, Debug, Default)]
pub(super) struct About {
    /// Its zone; empty if it has none.
    pub(super) zone: Box<[u8]>,
    /// How many milliseconds its wall clock was ahead of the engine's time, in the last two messages. One message may
    /// have been delayed.
    clock_ahead: [Option<i64>; 2],
    /// Whether its level is that of 0.13.0.
    runs_last_release: bool,
    next_at: UnixMillis,
    sent: u8,
}

impl About {
    pub(super) fn announce_soon(&mut self) {
        (self.next_at, self.sent) = (UnixMillis(0), 0);
    }
}

impl Cluster {
    /// Sets how many milliseconds the wall clock is ahead of the engine's time.
    pub(in crate::engine) fn set_wall_clock(&mut self, ahead: i64) {
        self.wall_ahead = ahead;
        self.announce_soon();
    }

    pub(super) fn announce_soon(&mut self) {
        self.members().iter().for_each(|node| self.table.update(node, |row| row.about.announce_soon()));
        self.ping_soon(self.members());
    }

    /// Sends ABOUT and BANS to a member that has just answered, if that is due.
    pub(super) fn announce(&mut self, node: NodeIndex, step: &mut StepContext<'_>) {
        if self.table[node].about.next_at > step.now {
            return;
        }
        self.table.update(node, |row| {
            row.about.next_at = step.now + INTERVAL.delay(row.about.sent);
            row.about.sent = row.about.sent.saturating_add(1);
        });
        let wall_time = UnixMillis(step.now.0.saturating_add_signed(self.wall_ahead));
        let message = Message::About { zone: self.zones.own.to_vec(), wall_time, level: Level::OURS };
        self.send_if_supported(NodeSet::only(node), &message, step.out);
        self.send_bans(NodeSet::only(node), step);
    }

    /// Handles ABOUT. The driver has checked its level.
    pub(in crate::engine) fn about_message(
        &mut self,
        sender: NodeIndex,
        zone: Vec<u8>,
        wall_time: UnixMillis,
        level: Level,
        now: UnixMillis,
    ) {
        self.confirm_release();
        let ahead = (wall_time.0 as i64).saturating_sub(now.0 as i64);
        let has_moved = self.table.update(sender, |row| {
            row.about.runs_last_release = level < Level::OURS;
            row.about.clock_ahead = [Some(ahead), row.about.clock_ahead[0]];
            *std::mem::replace(&mut row.about.zone, zone.as_slice().into()) != *zone
        });
        if has_moved {
            self.review_zones();
        }
    }

    /// Whether a member has last announced the level of 0.13.0, and so skips the messages that this version has added. It is false
    /// until the first ABOUT, which follows the first PONG.
    pub(crate) fn runs_last_release(&self, node: NodeIndex) -> bool {
        node != NodeIndex::MYSELF && self.table[node].about.runs_last_release
    }

    /// Returns the members whose wall clocks are far from this node's, and how many milliseconds each is ahead.
    pub(in crate::engine) fn skewed_members(&self) -> impl Iterator<Item = (NodeIndex, i64)> {
        self.reliable_owners().iter().filter_map(|node| {
            let [last, earlier] = self.table[node].about.clock_ahead;
            let [last, earlier] = [last?, earlier?].map(|ahead| ahead.saturating_sub(self.wall_ahead));
            (last.unsigned_abs().min(earlier.unsigned_abs()) > MAX_SKEW.0).then_some((node, last))
        })
    }
}
