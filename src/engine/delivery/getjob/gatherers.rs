//! The table of the clients that gather (`gathering.rs`), indexed so that no operation on one client visits the others.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::shares::Share;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::line::WaiterKey;

/// A waiter that waits briefly for the answers of other nodes.
#[derive(Debug)]
pub(super) struct Gatherer {
    pub(super) key: WaiterKey,
    pub(super) shares: Box<[Share]>,
}

/// All gatherers. Each has a *ticket*, its position in the order of arrival.
#[derive(Debug, Default)]
pub(super) struct Gatherers {
    by_ticket: BTreeMap<u64, Gatherer>,
    tickets_by_slot: BTreeMap<u32, u64>,
    /// The queue of each share, with the ticket of its gatherer.
    shares: BTreeSet<(QueueId, u64)>,
    next_ticket: u64,
}

impl Gatherers {
    pub(super) fn insert(&mut self, gatherer: Gatherer) {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.shares.extend(gatherer.shares.iter().map(|share| (share.queue_id, ticket)));
        self.tickets_by_slot.insert(gatherer.key.slot, ticket);
        self.by_ticket.insert(ticket, gatherer);
    }

    /// Removes the waiter in `slot`, if it gathers.
    pub(super) fn remove(&mut self, slot: u32) -> Option<Gatherer> {
        let ticket = self.tickets_by_slot.remove(&slot)?;
        let gatherer = self.by_ticket.remove(&ticket)?;
        gatherer.shares.iter().for_each(|share| _ = self.shares.remove(&(share.queue_id, ticket)));
        Some(gatherer)
    }

    /// Returns the waiter in `slot`, if it gathers.
    pub(super) fn in_slot(&self, slot: u32) -> Option<&Gatherer> {
        self.by_ticket.get(self.tickets_by_slot.get(&slot)?)
    }

    /// Returns a range with the tickets of all present gatherers, and of no later one.
    pub(super) fn tickets(&self) -> Range<u64> {
        0..self.next_ticket
    }

    /// Returns the oldest gatherer among `tickets` that has a share of a queue, and advances the range past it.
    pub(super) fn next_with_share(&self, queue_id: QueueId, tickets: &mut Range<u64>) -> Option<&Gatherer> {
        let (_, ticket) = self.shares.range((queue_id, tickets.start)..(queue_id, tickets.end)).next()?;
        tickets.start = ticket + 1;
        self.by_ticket.get(ticket)
    }

    /// Oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Gatherer> {
        self.by_ticket.values()
    }
}
