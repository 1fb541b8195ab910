//! Keeps messages to other nodes until the disk has what they confirm.
//!
//! For example, a node confirms a replica only once the replica's record is written. Gossip and requests are never held,
//! so a slow disk delays confirmations but does not make this node look dead.

use std::collections::VecDeque;

use super::{Aof, OpenFile};
use crate::bus::Message;
use crate::engine::{Engine, SendTo};
use crate::net::peers::{LinkContext, Peers};
use crate::net::storage::Storage;
use crate::net::storage::hold::OutputHold;

/// The held messages, in one queue for each thing that they wait for. A message that waits for a slow sync therefore does
/// not block those that wait only for a write.
#[derive(Debug, Default)]
pub(super) struct HeldMessages {
    /// These wait until their records are as durable as `appendfsync` requires.
    for_write: VecDeque<HeldMessage>,
    /// These wait for a sync, whatever `appendfsync` says.
    for_sync: VecDeque<HeldMessage>,
    /// These wait until the node table is saved.
    for_node_table: VecDeque<HeldMessage>,
}

#[derive(Debug)]
struct HeldMessage {
    hold: OutputHold,
    to: SendTo,
    message: Message<'static>,
}

impl Aof {
    /// Keeps a message until `hold` allows it.
    pub(in crate::net::storage) fn hold_back(&mut self, hold: OutputHold, to: SendTo, message: &Message<'_>) {
        let queue = if !hold.awaits_only_records() {
            &mut self.held_messages.for_node_table
        } else if hold.needs_sync() {
            &mut self.held_messages.for_sync
        } else {
            &mut self.held_messages.for_write
        };
        queue.push_back(HeldMessage { hold, to, message: message.to_static() });
    }

    /// Drops the messages that wait for node table changes after `saved`. Those changes could not be saved, so no node
    /// may be told that they were.
    pub(in crate::net::storage) fn drop_messages_for_table(&mut self, saved: u64) {
        self.held_messages.for_node_table.retain(|held| held.hold.table() <= saved);
    }

    /// Stops holding the messages that transfer at-least-once jobs. Call this when the disk starts failing: later
    /// transfers will not wait either, and if the records are lost, the jobs are only delivered again.
    ///
    /// The transfers get the weaker hold of `OutputHold::of_ends`, and move to the front of their queue. The next
    /// `release_messages` sends them, except under `appendfsync always`.
    pub(super) fn release_transfers(&mut self) {
        let queue = &mut self.held_messages.for_write;
        let is_transfer = |held: &HeldMessage| OutputHold::is_lifted_by_failure(&held.message);
        let (transfers, others): (VecDeque<_>, VecDeque<_>) = queue.drain(..).partition(is_transfer);
        let released = transfers.into_iter().map(|held| HeldMessage { hold: held.hold.of_ends(), ..held });
        *queue = released.chain(others).collect();
    }
}

impl Storage {
    /// Keeps a message until its hold allows it.
    pub(in crate::net) fn hold_message(&mut self, hold: OutputHold, to: SendTo, message: &Message<'_>) {
        self.aof.hold_back(hold, to, message);
    }

    /// Whether the last message that waits for a write is for this link.
    pub(in crate::net) fn has_just_held(&self, to: SendTo) -> bool {
        self.aof.held_messages.for_write.back().is_some_and(|held| held.to == to)
    }

    pub(in crate::net) fn holds_messages(&self) -> bool {
        let HeldMessages { for_write, for_sync, for_node_table } = &self.aof.held_messages;
        !(for_write.is_empty() && for_sync.is_empty() && for_node_table.is_empty())
    }

    /// Sends the held messages whose records are safe. Positions only grow, so each queue is released in order.
    pub(in crate::net) fn release_messages(
        &mut self,
        peers: &mut Peers,
        engine: &Engine,
        cx: LinkContext<'_>,
    ) {
        let header = engine.header();
        let progress = self.aof.file.as_deref().map(OpenFile::progress);
        let settled = self.nodes.settled();
        let is_due = |first: &mut HeldMessage| {
            first.hold.table() <= settled && progress.is_none_or(|progress| progress.allows(first.hold))
        };
        let HeldMessages { for_write, for_sync, for_node_table } = &mut self.aof.held_messages;
        for queue in [for_write, for_sync, for_node_table] {
            while let Some(HeldMessage { to, message, .. }) = queue.pop_front_if(is_due) {
                // Drop the confirmation of a replica that this node has given away while the message waited.
                if !engine.is_withdrawn(&message) {
                    peers.send(to, &header, &message, cx);
                }
            }
        }
    }
}
