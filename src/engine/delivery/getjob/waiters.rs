//! The table of the clients that are blocked in GETJOB, called waiters.
//!
//! Each queue has a line of waiters (`store/queue/line.rs`). A waiter is in the line of each of its queues, under one
//! generational key. When it leaves, its entries become stale and are skipped. A line is compacted when most of its
//! entries are stale, so waiting takes amortised constant time.
//!
//! Invariants:
//!
//! * A client has at most one waiter.
//! * The length of a line is the number of waiters that have its queue in [`Waiter::queues`].

use super::Terms;
use super::gatherers::{Gatherer, Gatherers};
use super::shares::Share;
use crate::engine::api::ClientId;
use crate::engine::api::request::{Wait, With};
use crate::engine::delivery::patterns::PatternWait;
use crate::engine::local::Local;
use crate::engine::runtime::{QueueId, WaitsFor};
use crate::engine::store::Reservation;
use crate::engine::store::queue::line::WaiterKey;
use crate::types::{Millis, UnixMillis};

/// A blocked client.
#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) client: ClientId,
    /// The queues in whose lines the client is, sorted and without duplicates.
    pub(super) queues: Box<[QueueId]>,
    pub(super) deadline: UnixMillis,
    pub(super) with: With,
    /// How many jobs the client takes from one transfer between nodes: its `COUNT`, from 1 to
    /// [`MAX_JOBS`](crate::bus::MAX_JOBS).
    pub(super) batch_size: u8,
    pub(super) lease: Option<Millis>,
    /// The remaining polls of a `NOHANG` client. `None` for any other client.
    pub(super) polls: Option<Box<Polls>>,
    /// What the client does if this wait ends without a job. With `None`, it gets the reply that there is no job.
    pub(super) continuation: Option<Box<Continuation>>,
    pub(super) reservation: Reservation,
}

impl Waiter {
    pub(super) fn terms(&self) -> Terms<'_> {
        match self.continuation.as_deref() {
            Some(Continuation::Pattern(wait)) => wait.terms(),
            _ => Terms { lease: self.lease, prefix: None },
        }
    }
}

/// The queues for which a `NOHANG` client has yet to poll other nodes.
#[derive(Debug)]
pub(in crate::engine::delivery) struct Polls {
    /// The next one is last.
    pub(in crate::engine::delivery) pending: Vec<QueueId>,
    /// The queues whose poll has left out a stalled node, in the order of the request.
    pub(in crate::engine::delivery) incomplete: Vec<QueueId>,
}

/// How a request continues after a wait that has ended without a job.
#[derive(Debug)]
pub(in crate::engine::delivery) enum Continuation {
    /// The client has given a pattern, and fetches by it again.
    Pattern(PatternWait),
    /// The client has named its queues, and fetches from them again. It may gather again until `gathers_until`.
    Named { queues: Vec<Box<[u8]>>, count: u64, wait: Wait, gathers_until: UnixMillis },
}

#[derive(Debug, Default)]
pub(super) struct Slot {
    /// Incremented for each new waiter, so that the keys of earlier waiters do not match.
    serial: u32,
    pub(super) waiter: Option<Waiter>,
}

/// All blocked clients.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    pub(super) slots: Vec<Slot>,
    free_slots: Vec<u32>,
    pub(super) gatherers: Gatherers,
    /// How many waiters have a `batch_size` above 1.
    pub(super) taking_batches: u32,
}

impl Waiters {
    /// Whether the client with this key is still blocked.
    pub(crate) fn is_live(&self, key: WaiterKey) -> bool {
        let slot = &self.slots[key.slot as usize];
        slot.serial == key.serial && slot.waiter.is_some()
    }

    /// Whether a client, which must be blocked, is in the line of a queue.
    pub(in crate::engine::delivery) fn is_in_line(&self, key: WaiterKey, queue_id: QueueId) -> bool {
        debug_assert!(self.is_live(key), "{key:?} is stale");
        self.slots[key.slot as usize]
            .waiter
            .as_ref()
            .is_some_and(|waiter| waiter.queues.binary_search(&queue_id).is_ok())
    }

    /// Returns the pattern workers that gather, each with its prefix.
    pub(in crate::engine::delivery) fn gathering_patterns(&self) -> impl Iterator<Item = (WaiterKey, &[u8])> {
        self.gatherers.iter().filter_map(|Gatherer { key, .. }| {
            match self.slots[key.slot as usize].waiter.as_ref()?.continuation.as_deref()? {
                Continuation::Pattern(wait) => Some((*key, &*wait.prefix)),
                Continuation::Named { .. } => None,
            }
        })
    }

    pub(super) fn insert(&mut self, waiter: Waiter) -> WaiterKey {
        debug_assert!(waiter.queues.is_sorted_by(|a, b| a < b), "{:?}", waiter.queues);
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            self.slots.push(Slot::default());
            self.slots.len() as u32 - 1
        });
        self.taking_batches += u32::from(waiter.batch_size > 1);
        let entry = &mut self.slots[slot as usize];
        debug_assert!(entry.waiter.is_none(), "slot {slot} is in use");
        entry.serial = entry.serial.wrapping_add(1);
        entry.waiter = Some(waiter);
        WaiterKey { slot, serial: entry.serial }
    }

    /// Returns the remaining polls of a `NOHANG` client, or `None` if it no longer waits.
    pub(in crate::engine::delivery) fn polls_mut(&mut self, key: WaiterKey) -> Option<&mut Polls> {
        let slot = &mut self.slots[key.slot as usize];
        if slot.serial != key.serial {
            return None;
        }
        slot.waiter.as_mut()?.polls.as_deref_mut()
    }

    /// Sets the timer of a blocked client for `delay` from now, or for its deadline if that is earlier.
    pub(in crate::engine::delivery) fn wake_after(&self, local: &mut Local, key: WaiterKey, delay: Millis) {
        let waiter = self.slots[key.slot as usize].waiter.as_ref().expect("the client waits");
        let at = waiter.deadline.min(local.store.now + delay);
        local.rt.blocked.insert_until(waiter.client, WaitsFor::Job(key.slot), at);
        local.store.agenda.work_by(at);
    }

    /// Returns the key of the waiter in `slot`.
    pub(super) fn key_of(&self, slot: u32) -> WaiterKey {
        WaiterKey { slot, serial: self.slots[slot as usize].serial }
    }

    pub(super) fn remove(&mut self, slot: u32) -> Waiter {
        let waiter = self.slots[slot as usize].waiter.take().expect("only slots in use are removed");
        self.taking_batches -= u32::from(waiter.batch_size > 1);
        self.free_slots.push(slot);
        waiter
    }

    /// Sums the shares of a queue. The audit compares this with its earmarks.
    pub(crate) fn earmarks_on(&self, queue_id: QueueId) -> u32 {
        let shares = self.gatherers.iter().flat_map(|gatherer| &gatherer.shares);
        shares.filter(|share| share.queue_id == queue_id).map(Share::earmarks).sum()
    }

    /// Counts the waiters of a queue by visiting all slots. The audit compares this with the length of the line.
    pub(crate) fn count_in(&self, queue_id: QueueId) -> u32 {
        let waits =
            |slot: &&Slot| slot.waiter.as_ref().is_some_and(|waiter| waiter.queues.contains(&queue_id));
        self.slots.iter().filter(waits).count() as u32
    }
}
