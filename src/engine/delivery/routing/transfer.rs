//! Jobs that change their node, and the times at which a queue's traffic between nodes is reviewed.
//!
//! `replication/ownership/transfer.rs` hands the jobs over.

use crate::engine::api::Effects;
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::replication::ownership::transfer;
use crate::engine::runtime::QueueId;
use crate::engine::store::Store;
use crate::types::{NodeIndex, NodeSet, UnixMillis};

/// How many queues ask again in one call of `advance`.
pub(crate) const ASKING_PER_ADVANCE: usize = 100;

impl Delivery {
    /// Has a queue with traffic reviewed by this time.
    pub(crate) fn review_queue_by(&mut self, store: &mut Store, name: QueueId, at: UnixMillis) {
        let traffic = store.queues.queue_mut(name).and_then(|queue| queue.traffic.as_mut());
        let Some(traffic) = traffic.filter(|traffic| traffic.ask_at.is_none_or(|before| at < before)) else {
            return;
        };
        if let Some(before) = traffic.ask_at.replace(at) {
            self.queue_reviews.remove(&(before, name));
        }
        self.queue_reviews.insert((at, name));
        store.agenda.work_by(at);
    }

    /// Looks at the queues whose time has come.
    pub(crate) fn review_due_queues(&mut self, local: &mut Local, out: &mut Effects) {
        for _ in 0..ASKING_PER_ADVANCE {
            let Some(&(at, name)) = self.queue_reviews.first() else { return };
            if at > local.store.now {
                return;
            }
            self.queue_reviews.pop_first();
            let queue = local.store.queues.queue_mut(name).expect("a queue that asks others stays");
            let traffic = queue.traffic.as_mut().expect("a queue that asks others has traffic");
            traffic.ask_at = None;
            if queue.line.blocking_count() > 0 {
                self.keep_asking_legacy_nodes(local, name, out);
            }
            self.balance(local, name, out);
            // Its limits may allow another job now.
            local.store.agenda.ready.push(name);
            local.store.queues.watch_idle(name, local.store.now);
        }
    }

    /// Members can be talked to, again or for the first time, and do not know who waits here: the queue in a slot asks
    /// them if it has waiting clients.
    pub(super) fn ask_returned_members(
        &mut self,
        local: &mut Local,
        slot: usize,
        nodes: NodeSet,
        out: &mut Effects,
    ) {
        self.remind_coordinator(local, slot, out);
        self.ask_returned_legacy(local, slot, nodes, out);
    }

    /// NEEDJOBS: another node has waiting consumers.
    pub(crate) fn need_jobs(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        name: &[u8],
        count: u32,
        out: &mut Effects,
    ) {
        if local.nodes.current().contains(sender) {
            return self.pulled(local, sender, name, count, out);
        }
        self.serve_legacy(local, sender, name, count, out);
    }

    /// Hands the first jobs of a queue to another node.
    pub(super) fn transfer_jobs(
        &mut self,
        local: &mut Local,
        name: QueueId,
        to: NodeIndex,
        count: usize,
        out: &mut Effects,
    ) {
        // RC1 takes them out first, and loses them if there is no link.
        let may_lose_extras =
            local.store.jobs.extras_bytes() > 0 && local.nodes.members_with_unknown_features().contains(to);
        if local.nodes.link_up(to).is_none() || may_lose_extras {
            return;
        }
        let jobs: Vec<_> = std::iter::from_fn(|| local.store.take_for_node(name)).take(count).collect();
        self.routing.totals.messages += transfer::send_to_queue(local, &jobs, to, out);
        let (now, went) = (local.store.now, jobs.len() as u64);
        local.store.queues.open(name, now).traffic_mut(now).demand.moved.went += went;
        self.routing.totals.went += went;
    }

    /// A job that was created then has come from the queue of another node.
    pub(crate) fn job_arrived(
        &mut self,
        store: &mut Store,
        name: QueueId,
        created: UnixMillis,
        from: NodeIndex,
    ) {
        let now = store.now;
        let Some(queue) = store.queues.queue_mut(name) else { return };
        let traffic = queue.traffic_mut(now);
        traffic.add_provider(from, now);
        traffic.count_import(now);
        traffic.pulls.on_job_imported();
        if let Some(took) = traffic.demand.on_job_imported(created, now) {
            self.routing.note_fetch(took);
        }
        self.routing.totals.came += 1;
    }
}
