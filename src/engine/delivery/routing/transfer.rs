//! Sends queued jobs to another node's queue, and counts the jobs that leave and arrive.
//!
//! `replication/ownership/transfer.rs` changes the jobs' owner.

use crate::engine::api::Effects;
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::replication::ownership::transfer;
use crate::engine::runtime::QueueId;
use crate::engine::store::Store;
use crate::types::{NodeIndex, UnixMillis};

/// How many jobs a transfer has moved, and how many of them are delivered at most once.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Transferred {
    pub(super) jobs: u32,
    pub(super) at_most_once: u32,
}

impl Delivery {
    /// Handles NEEDJOBS, a direct request for jobs. A current node sends it to pull (`pulling.rs`), and an RC1 node
    /// for its blocked workers (`rc1.rs`).
    pub(crate) fn need_jobs(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        name: &[u8],
        count: u32,
        out: &mut Effects,
    ) {
        if local.nodes.current_members().contains(sender) {
            return self.serve_pull(local, sender, name, count, out);
        }
        self.serve_rc1(local, sender, name, count, out);
    }

    /// Transfers up to `count` jobs from the front of a queue to another node.
    ///
    /// Transfers nothing if the link is down; Disque 1.0-rc1 dequeues the jobs first, and then loses them. Also transfers
    /// nothing while the receiver may not understand the jobs' extras.
    pub(super) fn transfer_jobs(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        to: NodeIndex,
        count: usize,
        out: &mut Effects,
    ) -> Transferred {
        debug_assert!(count > 0, "a transfer has at least one job");
        let may_lose_extras =
            local.store.jobs.extras_bytes() > 0 && local.nodes.unknown_members().contains(to);
        if local.nodes.link_up(to).is_none() || may_lose_extras {
            return Transferred::default();
        }
        let jobs: Vec<_> = std::iter::from_fn(|| local.store.take_for_node(queue_id)).take(count).collect();
        let at_most_once = jobs.iter().filter(|job| local.store.jobs[**job].is_at_most_once()).count() as u32;
        self.routing.totals.messages += transfer::send_to_queue(local, &jobs, to, out);
        let (now, exported) = (local.store.now, jobs.len() as u64);
        local.store.queues.open(queue_id, now).traffic_mut(now).demand.moved.went += exported;
        self.routing.totals.exported += exported;
        Transferred { jobs: exported as u32, at_most_once }
    }

    /// Records that a job has arrived from the queue of another node. `created` is the job's creation time.
    pub(crate) fn job_arrived(
        &mut self,
        store: &mut Store,
        queue_id: QueueId,
        created: UnixMillis,
        from: NodeIndex,
    ) {
        let now = store.now;
        let Some(queue) = store.queues.queue_mut(queue_id) else { return };
        let (is_held, traffic) = (queue.has_groups() || queue.limiter().is_some(), queue.traffic_mut(now));
        if is_held {
            self.hold_oldest_poll(traffic);
        }
        traffic.add_provider(from, now);
        traffic.count_import(now);
        traffic.pulls.on_job_imported();
        traffic.suppliers.note_import();
        if let Some(fetch_time) = traffic.demand.on_job_imported(created, now) {
            self.routing.note_fetch(fetch_time);
        }
        self.routing.totals.imported += 1;
    }
}
