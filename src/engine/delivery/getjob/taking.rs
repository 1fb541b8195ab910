//! Adds the jobs that are deliverable on this node to the reply of a fetch.
//!
//! The sources take turns, with one job each. Within a pattern, the queues take turns in the order of their oldest jobs.

use super::{Fetch, Sources};
use crate::engine::api::Effects;
use crate::engine::delivery::Delivery;
use crate::engine::delivery::routing::rc1::Need;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue_table::prefixes::Position;
use crate::engine::store::{Queue, Store};
use crate::types::Millis;

/// How many queues without a deliverable job a pattern passes over, once the fetch has a job.
const MAX_SKIPPED_QUEUES: usize = 32;

/// The terms on which a worker gets a job.
#[derive(Clone, Copy, Debug)]
pub(super) struct Terms<'a> {
    pub(super) lease: Option<Millis>,
    /// The prefix of its pattern, from which dead letters and status checks may be hidden.
    pub(super) prefix: Option<&'a [u8]>,
    /// How many permits to request if the queue has none, and this node grants them.
    pub(super) permits: u32,
}

/// How far a fetch has come in one of its patterns.
#[derive(Default)]
struct Cursor {
    position: Option<Position>,
    skipped: usize,
    /// The queues that have delivered. After the index has ended, they take turns from `next` on.
    served: Vec<QueueId>,
    next: Option<usize>,
}

impl Delivery {
    /// Takes up to as many jobs as the fetch wants. `queues` has the queue of each source that names an existing one.
    #[inline(always)]
    pub(super) fn take<'a>(
        &mut self,
        local: &mut Local,
        fetch: &Fetch,
        sources: &impl Sources<'a>,
        queues: &[Option<QueueId>],
        out: &mut Effects,
    ) {
        let (mut wanted, mut cursors) = (fetch.wanted, Vec::<Cursor>::new());
        loop {
            let (wanted_before, mut patterns) = (wanted, 0);
            for (source, queue_id) in sources().zip(queues) {
                let terms = Terms { lease: fetch.lease, prefix: source.prefix(), permits: 1 };
                let is_delivered = if terms.prefix.is_some() {
                    patterns += 1;
                    cursors.resize_with(cursors.len().max(patterns), Cursor::default);
                    self.deliver_by_pattern(
                        local,
                        &mut cursors[patterns - 1],
                        wanted,
                        fetch.wanted,
                        terms,
                        out,
                    )
                } else {
                    queue_id.is_some_and(|queue_id| self.deliver_one(local, queue_id, wanted, terms, out))
                };
                if is_delivered {
                    wanted = if out.is_reply_full() { 0 } else { wanted - 1 };
                }
                if wanted == 0 {
                    break;
                }
            }
            if wanted == 0 || wanted == wanted_before {
                break;
            }
        }
        for (prefix, cursor) in sources().filter_map(|source| source.prefix()).zip(cursors) {
            cursor.served.into_iter().for_each(|id| self.patterns.note_served(&mut local.store, prefix, id));
        }
    }

    /// Adds the next job of a pattern to the reply. The fetch still wants `wanted` of its `total` jobs.
    #[inline(never)]
    fn deliver_by_pattern(
        &mut self,
        local: &mut Local,
        cursor: &mut Cursor,
        wanted: u64,
        total: u64,
        terms: Terms<'_>,
        out: &mut Effects,
    ) -> bool {
        let prefix = terms.prefix.expect("the source is a pattern");
        while cursor.next.is_none() {
            let next = local.store.queues.next_by_age(prefix, cursor.position, &local.store.jobs);
            let Some((_, queue_id)) = next.filter(|_| cursor.skipped < MAX_SKIPPED_QUEUES) else {
                cursor.next = Some(0);
                break;
            };
            cursor.position = next;
            if self.deliver_one(local, queue_id, wanted, terms, out) {
                cursor.served.push(queue_id);
                return true;
            }
            // A queue that is parked now has left the index.
            let is_parked = local.store.queues.queue(queue_id).is_some_and(Queue::is_parked);
            cursor.skipped += usize::from(wanted < total && !is_parked);
        }
        (0..cursor.served.len()).any(|_| {
            let at = cursor.next.map_or(0, |next| next % cursor.served.len());
            cursor.next = Some(at + 1);
            self.deliver_one(local, cursor.served[at], wanted, terms, out)
        })
    }

    /// Adds the next job of a queue to the reply. Returns false if no job is deliverable. `wanted` is the number of jobs
    /// that the client still wants, including this one.
    pub(super) fn deliver_one(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        wanted: u64,
        Terms { lease, prefix, permits }: Terms<'_>,
        out: &mut Effects,
    ) -> bool {
        debug_assert!(wanted > 0, "the client wants a job");
        let deliver = |store: &mut Store, out: &mut Effects| match prefix {
            None => store.deliver(queue_id, lease, out),
            Some(prefix) => store.deliver_by_pattern(queue_id, prefix, lease, out),
        };
        let is_delivered = deliver(&mut local.store, out)
            || (self.try_to_make_deliverable(local, queue_id, wanted, permits, out)
                && deliver(&mut local.store, out));
        if is_delivered && !local.nodes.is_alone() {
            prefix.into_iter().for_each(|prefix| self.patterns.get(prefix).taken.note(local.store.now));
            self.on_job_delivered(local, queue_id, out);
        }
        is_delivered
    }

    /// Skips purged jobs, calls the vote that the queue's next job lacks, and requests its permit if this node grants that.
    /// Returns true if a job is deliverable now.
    #[cold]
    fn try_to_make_deliverable(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        wanted: u64,
        permits: u32,
        out: &mut Effects,
    ) -> bool {
        if local.store.queues.queue(queue_id).is_some_and(Queue::is_purging) {
            local.store.skip_purged(queue_id);
            local.store.signal(queue_id);
        }
        if local.store.queues.queue(queue_id).is_some_and(Queue::has_groups) {
            self.call_votes(local, queue_id, wanted, out);
        }
        if permits > 0 {
            self.try_own_permits(local, queue_id, permits, out);
        }
        local.store.queues.queue(queue_id).is_some_and(Queue::has_next)
    }

    fn on_job_delivered(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) {
        let now = local.store.now;
        let Some(queue) = local.store.queues.queue_mut(queue_id) else { return };
        queue.traffic_mut(now).taken.note(now);
        if queue.is_empty() {
            self.ask_rc1_nodes(local, queue_id, Need::ReachedZero, out);
        }
        // Other nodes may need to know that this one has fewer jobs.
        local.store.agenda.mark_ready(queue_id);
    }
}
