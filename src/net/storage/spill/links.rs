//! Messages to other nodes that wait for spilled job bodies to be read from disk.
//!
//! Later messages about jobs wait behind them, because the protocol relies on their order. Gossip does not
//! wait, so that a slow disk does not look like a failed node. A link is closed if a body cannot be read in
//! time, because peers recover from a lost link but not from one missing message.

use std::collections::{BTreeMap, VecDeque};

use crate::bus::Message;
use crate::engine::{Effects, Engine, LinkId, Outgoing, SendTo};
use crate::net::peers::{LinkContext, Peers};
use crate::net::storage::Storage;
use crate::net::storage::hold::OutputHold;
use crate::types::{Millis, PendingBody, UnixMillis};

/// How long a message may wait. It is well below the lifetime of the tombstones of ended jobs.
const READ_TIMEOUT: Millis = Millis(10_000);

#[derive(Debug)]
struct Waiting {
    message: Message<'static>,
    bodies: Vec<PendingBody>,
    /// The AOF records that the message must also wait for, once it has its bodies.
    hold: Option<OutputHold>,
    since: UnixMillis,
}

/// The waiting messages of each outgoing link, oldest first.
#[derive(Debug, Default)]
pub(crate) struct WaitingMessages(BTreeMap<LinkId, VecDeque<Waiting>>);

impl WaitingMessages {
    #[inline(never)]
    fn defer_if_blocked(
        &mut self,
        to: SendTo,
        outgoing: &Outgoing,
        effects: &Effects,
        hold: OutputHold,
        now: UnixMillis,
    ) -> bool {
        // Jobs travel only on outgoing links.
        let SendTo::Own(link) = to else { return false };
        // Collect the missing bodies before building the message. A read that completes in between is then just filled
        // in twice.
        let bodies = effects.missing_bodies(outgoing);
        if bodies.is_empty() && (!self.0.contains_key(&link) || is_gossip(outgoing)) {
            return false;
        }
        // Only a promise, such as the confirmation of a replica, also waits for the AOF.
        let hold = Some(hold).filter(|hold| !hold.is_none() && outgoing.is_promise());
        let message = effects.message(outgoing).to_static();
        self.0.entry(link).or_default().push_back(Waiting { message, bodies, hold, since: now });
        true
    }

    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.oldest().map(|since| since + READ_TIMEOUT)
    }

    fn oldest(&self) -> Option<UnixMillis> {
        self.0.values().filter_map(|queue| Some(queue.front()?.since)).min()
    }
}

fn is_gossip(outgoing: &Outgoing) -> bool {
    let Outgoing::Other(message) = outgoing else { return false };
    matches!(
        **message,
        Message::Ping { .. } | Message::Pong { .. } | Message::Meet { .. } | Message::Fail { .. }
    )
}

impl Storage {
    /// Returns since when the oldest deferred message has waited.
    pub(in crate::net) fn oldest_deferred_message(&self) -> Option<UnixMillis> {
        self.spill.messages.oldest()
    }

    /// Keeps a message that must wait for a body, or behind such a message. Returns whether it did.
    #[inline]
    pub(in crate::net) fn defer_message(
        &mut self,
        to: SendTo,
        message: &Outgoing,
        effects: &Effects,
        hold: OutputHold,
        now: UnixMillis,
    ) -> bool {
        let messages = &mut self.spill.messages;
        (effects.needs_reads() || !messages.0.is_empty())
            && messages.defer_if_blocked(to, message, effects, hold, now)
    }

    /// Sends the messages whose bodies were read. Closes and returns the links whose bodies failed or timed out.
    pub(in crate::net) fn release_spilled_messages(
        &mut self,
        peers: &mut Peers,
        engine: &Engine,
        cx: LinkContext<'_>,
    ) -> Vec<LinkId> {
        if self.spill.messages.0.is_empty() {
            return Vec::new();
        }
        let header = engine.header();
        let mut broken = Vec::new();
        self.spill.messages.0.retain(|link, queue| {
            let is_ready = |first: &mut Waiting| first.bodies.iter().all(|body| body.bytes().is_some());
            while let Some(Waiting { mut message, bodies, hold, .. }) = queue.pop_front_if(is_ready) {
                message.fill_bodies(&bodies);
                match hold {
                    Some(hold) => self.aof.hold_back(hold, SendTo::Own(*link), &message),
                    // Drop the confirmation of a replica that this node has given away while the message
                    // waited.
                    None if engine.is_withdrawn(&message) => {}
                    None => peers.send(SendTo::Own(*link), &header, &message, cx),
                }
            }
            let Some(first) = queue.front() else { return false };
            let is_broken = first.since + READ_TIMEOUT <= cx.now()
                || first.bodies.iter().any(|body| body.failure().is_some());
            if is_broken {
                peers.close_link(*link, cx);
                broken.push(*link);
            }
            !is_broken
        });
        for _ in &broken {
            tracing::warn!("closing a link between nodes: a spilled body for it could not be read in time");
        }
        broken
    }
}
