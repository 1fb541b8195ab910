//! The table of open connections, in which each has a numbered *slot*.
//!
//! The low bits of a [`ClientId`] are the slot, so a lookup is O(1). The high bits come from a counter, so an ID
//! never refers to a later connection in the same slot.

use super::client::{Client, ClientDetails};
use crate::engine::ClientId;
use crate::net::socket::stream::Stream;
use crate::types::UnixMillis;

#[derive(Debug, Default)]
pub(super) struct ClientTable {
    slots: Vec<Option<Box<Client>>>,
    /// The empty slots that a new connection may take.
    free: Vec<u32>,
    /// The slots freed in this event-loop iteration. They are not reused before the next one, since pending
    /// readiness events may still refer to the closed connections.
    just_freed: Vec<u32>,
    /// The counter for the numbers that CLIENT ID shows.
    last_serial: u64,
    /// The counter for [`ClientTable::new_id`].
    last_id: u64,
}

impl ClientTable {
    pub(super) fn len(&self) -> usize {
        self.slots.len() - self.free.len() - self.just_freed.len()
    }

    /// Adds a connection and returns its slot.
    pub(super) fn insert(&mut self, stream: Stream, peer: String, now: UnixMillis) -> u32 {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() as u32 - 1
        });
        self.last_serial += 1;
        let id = self.new_id(slot);
        let details =
            ClientDetails { serial: self.last_serial, peer, created: now, ..ClientDetails::default() };
        self.slots[slot as usize] = Some(Box::new(Client::new(id, stream, details, now)));
        slot
    }

    /// Returns a new ID for a client, or for its next pipelined request. The counter wraps after 2⁴⁰ IDs, by which
    /// time no request with the same ID can still be pending.
    pub(super) fn new_id(&mut self, slot: u32) -> ClientId {
        self.last_id += 1;
        ClientId(self.last_id << ClientId::CONNECTION_BITS | u64::from(slot))
    }

    pub(super) fn remove(&mut self, slot: u32) -> Option<Box<Client>> {
        let client = self.slots.get_mut(slot as usize)?.take()?;
        self.just_freed.push(slot);
        Some(client)
    }

    /// Lets new connections take the slots that were freed in this iteration.
    pub(super) fn recycle_slots(&mut self) {
        self.free.append(&mut self.just_freed);
    }

    pub(super) fn get(&self, slot: u32) -> Option<&Client> {
        self.slots.get(slot as usize)?.as_deref()
    }

    pub(super) fn get_mut(&mut self, slot: u32) -> Option<&mut Client> {
        self.slots.get_mut(slot as usize)?.as_deref_mut()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, &Client)> {
        self.slots.iter().enumerate().filter_map(|(slot, client)| Some((slot as u32, client.as_deref()?)))
    }

    pub(super) fn clients_mut(&mut self) -> impl Iterator<Item = &mut Client> {
        self.slots.iter_mut().filter_map(Option::as_deref_mut)
    }

    pub(super) fn into_clients(self) -> impl Iterator<Item = Box<Client>> {
        self.slots.into_iter().flatten()
    }
}
