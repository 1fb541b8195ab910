//! Takes the jobs of a fetch whose sources have `CHUNK`.
//!
//! The first source with a deliverable job decides. One with `CHUNK` gives one call: jobs of one queue, within the chunk's bounds.
//! Any other gives up to `COUNT` jobs, together with the later sources without `CHUNK`.

use super::Fetch;
use super::taking::Terms;
use crate::engine::api::Effects;
use crate::engine::api::request::{Chunk, Source};
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::queue::rules::cost_of;
use crate::engine::store::{Queue, Store};
use crate::types::Millis;
use crate::types::extras::COST;

/// Each failure of a job divides the size of its chunks by this.
const SHRINKAGE: u32 = 4;

/// A source, with its queue if it names an existing one.
type Entry<'a> = (Source<&'a [u8]>, Option<QueueId>);

/// Returns the size of the chunks that a job may join. Workers run a job that has failed in ever smaller calls, and one with
/// `RETRY 0` alone. A shared limit must count each of those calls, so it gives them one by one.
fn call_size(store: &Store, queue_id: QueueId, job: JobIndex, size: u32) -> u32 {
    match store.queues.queue(queue_id).and_then(Queue::requester) {
        Some(requester) if requester.draws.count_calls() && store.jobs[job].is_at_most_once() => 1,
        Some(requester) if requester.draws.count_calls() => {
            (size / SHRINKAGE.saturating_pow(store.jobs.failures(job))).max(1)
        }
        _ => size,
    }
}

impl Delivery {
    #[cold]
    pub(super) fn take_with_chunks(
        &mut self,
        local: &mut Local,
        fetch: &Fetch,
        entries: Vec<Entry<'_>>,
        out: &mut Effects,
    ) {
        let (mark, is_plain) = (out.rows_mark(), |entry: &Entry<'_>| entry.0.chunk().is_none());
        for run in entries.chunk_by(|one, next| is_plain(one) && is_plain(next)) {
            let taken = out.rows_since(mark).len() as u64;
            match run[0].0.chunk() {
                Some(chunk) if taken == 0 && self.take_chunk(local, run[0], chunk, fetch.lease, out) => {
                    return;
                }
                None if taken < fetch.wanted && (taken == 0 || !out.is_reply_full()) => {
                    let (rest, queues) = (
                        Fetch { wanted: fetch.wanted - taken, ..*fetch },
                        Vec::from_iter(run.iter().map(|it| it.1)),
                    );
                    self.take(local, &rest, &|| run.iter().map(|entry| entry.0), &queues, out);
                }
                _ => {}
            }
        }
    }

    /// Takes a chunk from the queue of a source whose turn it is. Returns false if no job is deliverable.
    fn take_chunk(
        &mut self,
        local: &mut Local,
        (source, queue_id): Entry<'_>,
        chunk: Chunk,
        lease: Option<Millis>,
        out: &mut Effects,
    ) -> bool {
        let Some(prefix) = source.prefix() else {
            return queue_id
                .is_some_and(|queue_id| self.deliver_chunk(local, queue_id, chunk, lease, None, out));
        };
        let mut position = None;
        while let Some(next @ (_, queue_id)) =
            local.store.queues.next_by_age(prefix, position, &local.store.jobs)
        {
            if self.deliver_chunk(local, queue_id, chunk, lease, Some(prefix), out) {
                self.patterns.note_served(&mut local.store, prefix, queue_id);
                return true;
            }
            position = Some(next);
        }
        false
    }

    /// Adds a chunk of one queue to the reply. Returns false if no job is deliverable.
    pub(super) fn deliver_chunk(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        chunk: Chunk,
        lease: Option<Millis>,
        prefix: Option<&[u8]>,
        out: &mut Effects,
    ) -> bool {
        let (mark, size) = (out.rows_mark(), chunk.size.get());
        let mut terms = Terms { lease, prefix, permits: size };
        let (mut jobs, mut cost) = (Vec::new(), 0);
        let default_cost = local.store.queues.policy(queue_id).default_cost();
        while self.deliver_one(local, queue_id, u64::from(size) - jobs.len() as u64, terms, out) {
            let (store, rows) = (&local.store, out.rows_since(mark));
            let last = out
                .rows(rows)
                .last()
                .and_then(|row| store.jobs.find(&row.id))
                .expect("it was just delivered");
            jobs.push(last);
            let own_cost = u64::from(cost_of(&store.jobs, last, default_cost));
            cost += own_cost;
            if default_cost != 1 {
                out.set_extra_of_last_row(COST, &own_cost.to_le_bytes());
            }
            let next = store.queues.queue(queue_id).and_then(|queue| queue.likely_next(&store.jobs));
            let next_cost = next.map_or(0, |job| u64::from(cost_of(&store.jobs, job, default_cost)));
            let is_too_costly = chunk.max_cost.is_some_and(|most| cost + next_cost > most.get().into());
            let size_with = |job| call_size(store, queue_id, job, size);
            let is_full = jobs.len() >= size_with(last) as usize;
            let is_unlike = next.is_some_and(|next| size_with(next) != size_with(last));
            if is_full || is_unlike || is_too_costly || out.is_reply_full() {
                break;
            }
            // Further permits would be another call.
            terms.permits = 0;
        }
        if !jobs.is_empty()
            && let Some(requester) = local.store.queues.queue_mut(queue_id).and_then(Queue::requester_mut)
        {
            requester.note_chunk(&jobs, size);
            local.store.agenda.mark_ready(queue_id);
        }
        !jobs.is_empty()
    }
}
