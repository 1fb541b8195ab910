//! Computes and reserves the memory of a blocked GETJOB: its record, its entry in each queue's line of blocked clients,
//! and the queues that it creates.
//!
//! A [`Charge`] is an amount that has yet to be checked against the limits of the node and of tenants. Granting it gives
//! a [`Reservation`].

use super::waiters::Slot;
use crate::engine::api::request::Source;
use crate::engine::api::{ClientId, Refusal};
use crate::engine::runtime::QueueId;
use crate::engine::store::heap::block_bytes;
use crate::engine::store::queue::line::WaiterKey;
use crate::engine::store::{Charge, Cost, Purpose, Reservation, Store};
use crate::types::UnixMillis;

/// The memory for each line that a client is in.
const LINE_ENTRY_BYTES: usize = size_of::<QueueId>() + size_of::<WaiterKey>();
/// The memory for a blocked client, without its entries in lines.
const WAITER_BYTES: usize =
    size_of::<Slot>() + size_of::<(UnixMillis, u32)>() + size_of::<(ClientId, u32)>() + 32;
/// The charge is checked after every so many names, so that an oversized list is refused before all of it is collected.
const NAMES_PER_CHECK: usize = 1024;

/// Reserves the memory for blocking on `sources`, and returns the IDs of the named queues in the same order. Creates all missing
/// queues, or none if the charge is refused.
pub(super) fn reserve_lines<'a>(
    store: &mut Store,
    sources: impl Iterator<Item = Source<&'a [u8]>>,
) -> Result<(Vec<QueueId>, Reservation), Refusal> {
    let (mut ids, mut missing, mut charge) = (Vec::new(), Vec::new(), Charge::default());
    for (at, source) in sources.enumerate() {
        let record = if at == 0 { WAITER_BYTES } else { 0 };
        let Some(name) = source.queue() else {
            charge.add(store, source.prefix(), Cost::wait(record + source_bytes(source)));
            continue;
        };
        charge.add(store, Some(name), Cost::wait(record + LINE_ENTRY_BYTES));
        let at = ids.len();
        // A missing queue gets a placeholder, which is replaced below once the charge is granted.
        ids.push(store.queues.find(name).unwrap_or_else(|| {
            charge.add(store, Some(name), Cost::queue(name));
            missing.push((at, name));
            QueueId::NONE
        }));
        if ids.len().is_multiple_of(NAMES_PER_CHECK) {
            store.check_charge(&charge)?;
        }
    }
    let reservation = store.reserve(charge)?;
    for (at, name) in missing {
        ids[at] = store.queues.intern(name);
    }
    for id in &ids {
        store.queues.open(*id, store.now);
    }
    Ok((ids, reservation))
}

/// Returns the charge of a client that waits in no line. Its first source selects the tenant to charge.
pub(super) fn charge_for<'a>(store: &Store, sources: impl Iterator<Item = Source<&'a [u8]>>) -> Charge {
    let (mut charge, mut sources) = (Charge::default(), sources.peekable());
    let first = sources.peek().and_then(|source| source.prefix().or(source.queue()));
    charge.add(store, first, Cost::wait(WAITER_BYTES + sources.map(source_bytes).sum::<usize>()));
    charge
}

fn source_bytes(source: Source<&[u8]>) -> usize {
    size_of::<Source<Box<[u8]>>>() + block_bytes(source.text().len())
}

/// Returns the ID of a queue that a worker names, or `None` if the name is new and there is no capacity for another queue.
/// The caller must then open the queue.
pub(crate) fn intern_if_capacity(store: &mut Store, name: &[u8]) -> Option<QueueId> {
    store.queues.find(name).or_else(|| {
        store
            .check_capacity(Purpose::Wait, &store.queues.policies.policy_of(name), Cost::queue(name))
            .ok()?;
        Some(store.queues.intern(name))
    })
}
