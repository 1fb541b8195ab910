//! Lets the queues that one fetch names take turns while they stand in line for the same limit.
//!
//! Say that a slow worker repeats `GETJOB FROM a b`, and that other workers use up the limit of both queues. By its next fetch, the
//! turns of both have come. If it always asked for `a`, then `b` would starve.

use std::cmp::Reverse;

use super::Sources;
use crate::engine::api::request::Source;
use crate::engine::runtime::QueueId;
use crate::engine::store::Store;

/// Returns the sources with the first of the rivals swapped for the one whose turn it is, if that is another one.
#[inline(never)]
pub(super) fn in_turn<'a>(
    store: &Store,
    sources: &impl Sources<'a>,
    queues: &[Option<QueueId>],
) -> Option<Vec<Source<&'a [u8]>>> {
    let open = queues.iter().enumerate().filter_map(|(at, queue_id)| {
        let queue = store.queues.queue((*queue_id)?)?;
        let requester = queue.requester().filter(|it| !it.is_parked() && queue.obtainable_count() > 0)?;
        let priority = requester.demand().urgency.first.max(queue.next_priority(&store.jobs));
        Some((requester, (Reverse(priority), requester.delivered_at(), at)))
    });
    // A rival need not be in line itself. It would never get there if no fetch asked for it.
    let root = open.clone().find(|(requester, _)| requester.is_in_line())?.0.draws.root();
    let mut rivals = open.filter(|(requester, _)| requester.draws.root() == root).map(|(_, turn)| turn);
    let first = rivals.next()?;
    let (.., next) = rivals.min().filter(|turn| *turn < first)?;
    let mut sources = Vec::from_iter(sources());
    sources.swap(first.2, next);
    Some(sources)
}
