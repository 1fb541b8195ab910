//! The table of the clients whose GETJOB has no reply yet, called waiters.
//!
//! Each queue has a line of waiters (`store/queue/line.rs`). A blocked waiter is in the line of each queue that it names, under
//! one generational key. When it leaves, its entries become stale and are skipped. A line is compacted when most of its
//! entries are stale, so waiting takes amortised constant time.
//!
//! Invariants:
//!
//! * A client has at most one waiter.
//! * The length of a line is the number of waiters that have its queue in [`Waiter::lines`].

use super::Fetch;
use crate::engine::api::request::Source;
use crate::engine::runtime::QueueId;
use crate::engine::store::Reservation;
use crate::engine::store::queue::line::WaiterKey;

/// The sources of a fetch that has outlived its request.
pub(super) type OwnedSources = Box<[Source<Box<[u8]>>]>;

/// A waiting client.
#[derive(Debug)]
pub(in crate::engine::delivery) struct Waiter {
    pub(super) fetch: Fetch,
    /// The queues in whose lines the client is, in the order of its request.
    pub(in crate::engine::delivery) lines: Box<[QueueId]>,
    /// Empty if the lines are all its sources.
    pub(super) sources: OwnedSources,
    pub(super) is_blocked: bool,
    pub(super) reservation: Reservation,
}

impl Waiter {
    /// Returns the prefixes under which the client is blocked.
    pub(in crate::engine::delivery) fn prefixes(&self) -> impl Iterator<Item = &[u8]> {
        self.sources.iter().filter(|_| self.is_blocked).filter_map(|source| source.as_ref().prefix())
    }
}

#[derive(Debug, Default)]
pub(super) struct Slot {
    /// Incremented for each new waiter, so that the keys of earlier waiters do not match.
    serial: u32,
    waiter: Option<Waiter>,
}

/// All waiting clients.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    slots: Vec<Slot>,
    free_slots: Vec<u32>,
    last_ticket: u64,
}

impl Waiters {
    pub(super) fn next_ticket(&mut self) -> u64 {
        self.last_ticket += 1;
        self.last_ticket
    }

    pub(in crate::engine::delivery) fn is_empty(&self) -> bool {
        self.slots.len() == self.free_slots.len()
    }

    /// One more than the highest slot that was ever in use.
    pub(in crate::engine::delivery) fn slots(&self) -> u32 {
        self.slots.len() as u32
    }

    pub(in crate::engine::delivery) fn in_slot(&self, slot: u32) -> Option<&Waiter> {
        self.slots.get(slot as usize)?.waiter.as_ref()
    }

    pub(super) fn fetch_mut(&mut self, slot: u32) -> &mut Fetch {
        &mut self.slots[slot as usize].waiter.as_mut().expect("the client waits").fetch
    }

    /// Whether the client with this key still waits.
    pub(super) fn is_live(&self, key: WaiterKey) -> bool {
        let slot = &self.slots[key.slot as usize];
        slot.serial == key.serial && slot.waiter.is_some()
    }

    /// Adds the waiter that `make` returns for its key.
    pub(super) fn insert(&mut self, make: impl FnOnce(WaiterKey) -> Waiter) -> WaiterKey {
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            self.slots.push(Slot::default());
            self.slots.len() as u32 - 1
        });
        let entry = &mut self.slots[slot as usize];
        debug_assert!(entry.waiter.is_none(), "slot {slot} is in use");
        entry.serial = entry.serial.wrapping_add(1);
        let key = WaiterKey { slot, serial: entry.serial };
        entry.waiter = Some(make(key));
        key
    }

    pub(super) fn remove(&mut self, slot: u32) -> Waiter {
        self.free_slots.push(slot);
        self.slots[slot as usize].waiter.take().expect("only slots in use are removed")
    }

    /// Counts the waiters of a queue by visiting all slots. The audit compares this with the length of the line.
    pub(crate) fn count_in(&self, queue_id: QueueId) -> u32 {
        let waits =
            |slot: &&Slot| slot.waiter.as_ref().is_some_and(|waiter| waiter.lines.contains(&queue_id));
        self.slots.iter().filter(waits).count() as u32
    }
}
