//! Lets the queues that one fetch names take turns while they stand in line for the same limit.
//!
//! Say that a slow worker repeats `GETJOB FROM a b`, and that other workers use up the limit of both queues. By its next fetch, the
//! turns of both have come. If it always asked for `a`, then `b` would starve.

use std::cmp::Reverse;

use super::Sources;
use crate::engine::api::request::Source;
use crate::engine::runtime::QueueId;
use crate::engine::store::Store;

/// Returns the sources with the first queue in line swapped for the rival whose turn it is, if that is another one.
#[inline(never)]
pub(super) fn in_turn<'a>(
    store: &Store,
    sources: &impl Sources<'a>,
    queues: &[Option<QueueId>],
) -> Option<Vec<Source<&'a [u8]>>> {
    let mut in_line = queues.iter().enumerate().filter_map(|(at, queue_id)| {
        let queue = store.queues.queue((*queue_id)?)?;
        let requester = queue.requester().filter(|it| it.is_in_line() && !it.is_parked())?;
        let priority = requester.demand().urgency.first.max(queue.next_priority(&store.jobs));
        let turn = (Reverse(priority), requester.delivered_at(), at);
        (queue.obtainable_count() > 0).then(|| (requester.draws.root(), turn))
    });
    let (root, first) = in_line.next()?;
    let (.., next) =
        in_line.filter(|(other, _)| *other == root).map(|(_, turn)| turn).min().filter(|it| *it < first)?;
    let mut sources = Vec::from_iter(sources());
    sources.swap(first.2, next);
    Some(sources)
}
