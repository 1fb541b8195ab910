//! Tells a broken link from a lost node, by asking the other members whether they still hear the node.
//!
//! A node whose ping is overdue sends ASKHEARD to the others. Each pings the member in question, and answers HEARD if
//! it gets a PONG. Such a *witness* proves that the member's process is running, even if its port refuses this node. A
//! job is not taken over while one of its holders is a witness for its owner. A lost node has no witness, so asking does
//! not delay the takeover of its jobs.

use super::health::Pace;
use super::{Cluster, StepContext};
use crate::bus::Message;
use crate::types::{Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// How long a ping may be unanswered, beyond its usual round trip, before the others are asked.
const DOUBT_AFTER: Millis = Millis(200);
const ASK_INTERVAL: Millis = Millis(300);

/// What is known about who hears one member.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Hearsay {
    /// The members that have answered HEARD, for each of this node's last three requests. The latest request is first.
    witnesses: [NodeSet; 3],
    asked_at: UnixMillis,
    /// The members that have asked about this member. They get HEARD when its next PONG arrives.
    requesters: NodeSet,
}

impl Hearsay {
    pub(super) fn has_no_witness(&self) -> bool {
        self.witnesses.iter().all(|witnesses| witnesses.is_empty())
    }
}

impl Cluster {
    /// Asks about the members whose pings are overdue. Runs on every tick.
    pub(super) fn ask_for_witnesses(&mut self, step: &mut StepContext<'_>) {
        for node in self.members().iter() {
            let (row, now) = (&self.table[node], step.now);
            let is_overdue =
                row.ping_sent.is_some_and(|ping| now >= ping + DOUBT_AFTER + self.round_trip(node));
            let Hearsay { witnesses: [last, earlier, _], asked_at, .. } = row.hearsay;
            if !is_overdue || row.fail || self.with(Pace::Down).contains(node) {
                if !self.witnesses(node).is_empty() {
                    self.table.update(node, |row| row.hearsay.witnesses = Default::default());
                }
            } else if now.since(asked_at) >= ASK_INTERVAL {
                let message = Message::AskHeard { node: row.id };
                let others = self.members().without(NodeSet::only(node));
                self.table.update(node, |row| {
                    row.hearsay.witnesses = [NodeSet::EMPTY, last, earlier];
                    row.hearsay.asked_at = now;
                });
                self.send_if_supported(others.without(self.with(Pace::Lagging)), &message, step.out);
            }
        }
    }

    /// Handles ASKHEARD.
    pub(in crate::engine) fn ask_heard_message(
        &mut self,
        sender: NodeIndex,
        id: NodeId,
        step: &mut StepContext<'_>,
    ) {
        let Some(node) = self.table.find_member(&id) else { return };
        self.table.update(node, |row| row.hearsay.requesters.insert(sender));
        if self.table[node].ping_sent.is_none() {
            self.ping(node, step);
        }
    }

    /// Sends HEARD to the members that have asked about `node`, which has just answered a ping.
    pub(super) fn bear_witness(&mut self, node: NodeIndex, step: &mut StepContext<'_>) {
        let requesters = self.table[node].hearsay.requesters.intersection(self.members());
        if !requesters.is_empty() {
            self.table.update(node, |row| row.hearsay.requesters = NodeSet::EMPTY);
            self.send_if_supported(requesters, &Message::Heard { node: self.id(node) }, step.out);
        }
    }

    /// Handles HEARD.
    pub(in crate::engine) fn heard_message(&mut self, sender: NodeIndex, id: NodeId) {
        let Some(node) = self.table.find_member(&id) else { return };
        self.table.update(node, |row| {
            row.hearsay.witnesses[0].insert(sender);
            row.absence.note_heartbeat();
        });
    }

    /// Returns the members that have heard `node` in the last second, while this node has not.
    pub(in crate::engine) fn witnesses(&self, node: NodeIndex) -> NodeSet {
        let all = self.table.get(node).into_iter().flat_map(|row| row.hearsay.witnesses);
        all.fold(NodeSet::EMPTY, NodeSet::union)
    }
}
