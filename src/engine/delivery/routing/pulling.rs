//! Workers that always find a job never wait, so the coordinator hears of no demand (`matching.rs`). Their node therefore sends
//! NEEDJOBS now and then, which only nodes without workers answer. Else the jobs of those nodes would be passed over without bound.

use crate::bus::MAX_JOBS;
use crate::bus::internal::Message;
use crate::engine::api::Effects;
use crate::engine::api::request::GetJob;
use crate::engine::delivery::Delivery;
use crate::engine::delivery::getjob::claims::intern_if_capacity;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::discipline::Taker;
use crate::engine::store::{Queue, Store};
use crate::types::{NodeIndex, NodeSet};

/// How many jobs are pulled into an empty queue at least.
const FIRST_PULL: u32 = 8;

impl Delivery {
    /// Asks all nodes for jobs of a queue that exists.
    #[cold]
    pub(in crate::engine::delivery) fn pull(&mut self, local: &mut Local, name: QueueId, out: &mut Effects) {
        self.pull_among(local, local.coordinators.peers(), name, out);
    }

    fn pull_among(&mut self, local: &mut Local, nodes: NodeSet, name: QueueId, out: &mut Effects) {
        let (now, nodes) = (local.store.now, nodes.intersection(local.nodes.current()));
        let queue = local.store.queues.open(name, now);
        let taken = queue.traffic_mut(now).pulls.begin(now);
        let count = match queue.is_empty() {
            // Jobs from other nodes are never refused, so they must not fill the queue.
            _ if queue.policy().has_length_limit() => 1,
            true => taken.saturating_mul(2).max(FIRST_PULL),
            // No more than keeps the backlog as it is.
            false => taken.div_ceil(nodes.len().max(1)).max(1),
        };
        if !queue.policy().pause.output && !local.nodes.is_leaving() && !local.store.is_short_of_memory() {
            let queue = local.store.queues.name(name).to_vec().into();
            self.routing.totals.messages += u64::from(nodes.len());
            local.nodes.send_all(nodes, &Message::NeedJobs { queue, count: count.min(MAX_JOBS) }, out);
        }
    }

    /// A worker has got a job from one of several queues: pulls for those that are empty here.
    #[inline(never)]
    pub(in crate::engine::delivery) fn pull_for_empty_queues(
        &mut self,
        local: &mut Local,
        request: &GetJob<'_>,
        out: &mut Effects,
    ) {
        for name in request.queues.iter() {
            let Some(name) = empty_queue(&mut local.store, name) else { continue };
            if local
                .store
                .queues
                .open(name, local.store.now)
                .traffic_mut(local.store.now)
                .pulls
                .is_due(local.store.now)
            {
                self.pull(local, name, out);
            }
        }
    }

    /// A node has named queues with jobs for workers that fetch by a pattern, and none of those waits.
    pub(in crate::engine::delivery) fn pull_from(
        &mut self,
        local: &mut Local,
        node: NodeIndex,
        names: &[Box<[u8]>],
        out: &mut Effects,
    ) {
        for name in names {
            if let Some(name) = empty_queue(&mut local.store, name) {
                self.pull_among(local, NodeSet::only(node), name, out);
            }
        }
    }

    /// Another node pulls.
    pub(super) fn pulled(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        name: &[u8],
        count: u32,
        out: &mut Effects,
    ) {
        let now = local.store.now;
        let is_unattended = |queue: &Queue| {
            queue.line.is_empty()
                && queue.has_next_for(Taker::Node)
                && queue.traffic.as_ref().is_none_or(|traffic| !traffic.pulls.has_workers(now))
        };
        if let Some((name, _)) = local.store.queues.find_queue(name).filter(|(_, queue)| is_unattended(queue))
        {
            self.transfer_jobs(local, name, sender, count.clamp(1, MAX_JOBS) as usize, out);
            local.store.agenda.ready.push(name);
        }
    }
}

/// The queue of this name, unless jobs wait in it here, or there is no room for it.
fn empty_queue(store: &mut Store, name: &[u8]) -> Option<QueueId> {
    match store.queues.find_queue(name) {
        Some((name, queue)) => queue.is_empty().then_some(name),
        None => intern_if_capacity(store, name),
    }
}
