//! What a blocked GETJOB reserves: its place in each line, and the queues that it creates.

use super::{Next, Slot};
use crate::engine::api::{ClientId, Refusal};
use crate::engine::delivery::patterns::PatternWait;
use crate::engine::runtime::QueueId;
use crate::engine::store::heap::block_bytes;
use crate::engine::store::queue::line::WaiterKey;
use crate::engine::store::{Claim, Cost, Purpose, Reservation, Store};
use crate::types::UnixMillis;

/// A place in a line.
pub(super) const LINE_BYTES: usize = size_of::<QueueId>() + size_of::<WaiterKey>();
/// A client that waits, without its places.
const WAITER_BYTES: usize =
    size_of::<Slot>() + size_of::<(UnixMillis, u32)>() + size_of::<(ClientId, u32)>() + 32;
/// A long list is checked after so many names each, so that it is refused before it is collected.
const NAMES_PER_CHECK: usize = 1024;

/// The queues with these names, in their order. Creates all that are missing, or none.
pub(super) fn reserve_lines<'a>(
    store: &mut Store,
    names: impl Iterator<Item = &'a [u8]>,
) -> Result<(Vec<QueueId>, Reservation), Refusal> {
    let (mut ids, mut missing, mut claim) = (Vec::new(), Vec::new(), Claim::default());
    for (at, name) in names.enumerate() {
        claim.add(store, Some(name), Cost::wait(LINE_BYTES + if at == 0 { WAITER_BYTES } else { 0 }));
        ids.push(store.queues.find(name).unwrap_or_else(|| {
            claim.add(store, Some(name), Cost::queue(name));
            missing.push((at, name));
            QueueId::NONE
        }));
        if ids.len().is_multiple_of(NAMES_PER_CHECK) {
            store.check_claim(&claim)?;
        }
    }
    let reservation = store.reserve(claim)?;
    for (at, name) in missing {
        ids[at] = store.queues.intern(name);
    }
    for id in &ids {
        store.queues.open(*id, store.now);
    }
    Ok((ids, reservation))
}

/// The claim of a client that waits in these lines for a while, and then goes on with `next`.
pub(super) fn claim_for(store: &Store, lines: &[QueueId], next: &Next) -> Claim {
    match next {
        Next::Pattern(wait) => claim_for_pattern(store, wait, lines.len()),
        Next::Fetch { queues, .. } => {
            let names = queues.iter().map(|name| size_of_val(name) + block_bytes(name.len())).sum();
            claim_for_waiter(store, queues.first().map(|name| &**name), names, lines.len())
        }
    }
}

/// The claim of a client that waits by a pattern, in so many lines.
pub(in crate::engine::delivery) fn claim_for_pattern(
    store: &Store,
    wait: &PatternWait,
    lines: usize,
) -> Claim {
    claim_for_waiter(store, Some(&wait.prefix), block_bytes(wait.prefix.len()), lines)
}

fn claim_for_waiter(store: &Store, queue: Option<&[u8]>, text_bytes: usize, lines: usize) -> Claim {
    let mut claim = Claim::default();
    claim.add(store, queue, Cost::wait(WAITER_BYTES + text_bytes + lines * LINE_BYTES));
    claim
}

/// The ID of a queue that a worker names, unless the name is new and there is no room for it. A queue must follow.
pub(crate) fn intern_if_capacity(store: &mut Store, name: &[u8]) -> Option<QueueId> {
    store.queues.find(name).or_else(|| {
        store
            .check_capacity(Purpose::Wait, &store.queues.policies.policy_of(name), Cost::queue(name))
            .ok()?;
        Some(store.queues.intern(name))
    })
}
