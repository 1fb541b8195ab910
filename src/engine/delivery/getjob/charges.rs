//! Computes and reserves the memory of a blocked GETJOB: its record, its entry in each queue's line of blocked clients,
//! and the queues that it creates.
//!
//! A [`Charge`] is an amount that has yet to be checked against the limits of the node and of tenants. Granting it gives
//! a [`Reservation`].

use super::waiters::{Continuation, Slot};
use crate::engine::api::{ClientId, Refusal};
use crate::engine::delivery::patterns::PatternWait;
use crate::engine::runtime::QueueId;
use crate::engine::store::heap::block_bytes;
use crate::engine::store::queue::line::WaiterKey;
use crate::engine::store::{Charge, Cost, Purpose, Reservation, Store};
use crate::types::UnixMillis;

/// The memory for each line that a client is in.
pub(super) const LINE_ENTRY_BYTES: usize = size_of::<QueueId>() + size_of::<WaiterKey>();
/// The memory for a blocked client, without its entries in lines.
const WAITER_BYTES: usize =
    size_of::<Slot>() + size_of::<(UnixMillis, u32)>() + size_of::<(ClientId, u32)>() + 32;
/// The charge is checked after every so many names, so that an oversized list is refused before all of it is collected.
const NAMES_PER_CHECK: usize = 1024;

/// Reserves the memory for waiting in the named queues, and returns their IDs in the same order. Creates all missing
/// queues, or none if the charge is refused.
pub(super) fn reserve_lines<'a>(
    store: &mut Store,
    names: impl Iterator<Item = &'a [u8]>,
) -> Result<(Vec<QueueId>, Reservation), Refusal> {
    let (mut ids, mut missing, mut charge) = (Vec::new(), Vec::new(), Charge::default());
    for (at, name) in names.enumerate() {
        charge.add(store, Some(name), Cost::wait(LINE_ENTRY_BYTES + if at == 0 { WAITER_BYTES } else { 0 }));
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

/// Returns the charge of a client that waits in `lines` and has a continuation.
pub(super) fn charge_for(store: &Store, lines: &[QueueId], continuation: &Continuation) -> Charge {
    match continuation {
        Continuation::Pattern(wait) => charge_for_pattern(store, wait, lines.len()),
        Continuation::Named { queues, .. } => {
            let name_bytes = queues.iter().map(|name| size_of_val(name) + block_bytes(name.len())).sum();
            charge_for_waiter(store, queues.first().map(|name| &**name), name_bytes, lines.len())
        }
    }
}

/// Returns the charge of a client that fetches by a pattern, and waits in `lines` lines.
pub(in crate::engine::delivery) fn charge_for_pattern(
    store: &Store,
    wait: &PatternWait,
    lines: usize,
) -> Charge {
    charge_for_waiter(store, Some(&wait.prefix), block_bytes(wait.prefix.len()), lines)
}

/// Returns the charge of a client whose request has `text_bytes` of names. The name `queue` selects the tenant to
/// charge.
fn charge_for_waiter(store: &Store, queue: Option<&[u8]>, text_bytes: usize, lines: usize) -> Charge {
    let mut charge = Charge::default();
    charge.add(store, queue, Cost::wait(WAITER_BYTES + text_bytes + lines * LINE_ENTRY_BYTES));
    charge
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
