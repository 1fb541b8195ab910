//! Routes jobs to and from RC1 nodes, which neither watch nor report. `replication/rc1` is the other part
//! of the adapter.
//!
//! RC1 nodes request jobs directly with NEEDJOBS, and this node asks them in the same way. It asks all of them
//! rarely, and asks the providers, which have recently sent jobs, often. A queue's `traffic` holds its providers and
//! the two backoffs (`all` and `providers_asked`).

use super::rules;
use crate::bus::Message;
use crate::engine::api::Effects;
use crate::engine::delivery::Delivery;
use crate::engine::delivery::getjob::charges::intern_if_capacity;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::derived::is_derived_queue_hidden_from;
use crate::engine::store::queue::discipline::Taker;
use crate::types::{ExpBackoff, Millis, NodeIndex, NodeSet};

/// How many jobs a request to all RC1 nodes asks for. Its purpose is only to find providers.
const JOBS_PER_BROADCAST: u32 = 1;
/// The time between two requests to all RC1 nodes.
const BROADCAST_BACKOFF: ExpBackoff = ExpBackoff::new(Millis(2_000), Millis(30_000));
/// The time between two requests to the providers.
const PROVIDER_BACKOFF: ExpBackoff = ExpBackoff::new(Millis(25), Millis(2_000));

/// For how many of a pattern's queues RC1 nodes are asked. They cannot be asked about a prefix.
const MAX_QUEUES_BY_PREFIX: usize = 1000;

/// Why this node asks for jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// A client has found no job, or is blocked.
    Clients,
    /// The last job was taken. If other nodes have been supplying the queue, more jobs will soon be wanted.
    ReachedZero,
}

impl Delivery {
    /// Asks the RC1 nodes for jobs of a queue, as far as the backoffs allow.
    pub(in crate::engine::delivery) fn ask_rc1_nodes(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        need: Need,
        out: &mut Effects,
    ) {
        if local.nodes.is_alone() || local.nodes.is_leaving() {
            return;
        }
        let (now, rc1) = (local.store.now, local.nodes.rc1_members());
        if rc1.is_empty() {
            return;
        }
        let Some(queue) = local.store.queues.queue_mut(queue_id) else { return };
        if need == Need::ReachedZero
            && queue.traffic.as_ref().is_none_or(|traffic| traffic.import_rate(now) == 0)
        {
            return;
        }
        let waiting = queue.line.len();
        let traffic = queue.traffic_mut(now);
        traffic.purge_providers(now);
        let providers = traffic.provider_set(now).intersection(rc1);
        let wanted = traffic.wanted(providers.len(), waiting, now);
        let asks_all = now > traffic.all.next(BROADCAST_BACKOFF);
        if asks_all {
            traffic.all.asked(now);
        }
        let asks_providers = !providers.is_empty()
            && (need == Need::ReachedZero || now > traffic.providers_asked.next(PROVIDER_BACKOFF));
        if asks_providers {
            traffic.providers_asked.asked(now);
        }
        if asks_all {
            let others = if asks_providers { rc1.without(providers) } else { rc1 };
            self.send_need_jobs(local, others, queue_id, JOBS_PER_BROADCAST, out);
        }
        if asks_providers {
            self.send_need_jobs(local, providers, queue_id, wanted, out);
        }
    }

    fn send_need_jobs(
        &mut self,
        local: &mut Local,
        nodes: NodeSet,
        queue_id: QueueId,
        count: u32,
        out: &mut Effects,
    ) {
        let linked = nodes.intersection(local.nodes.recipients());
        if linked.is_empty() {
            return;
        }
        let queue = local.store.queues.name(queue_id).to_vec().into();
        self.routing.totals.messages += u64::from(linked.len());
        local.nodes.send_all(nodes, &Message::NeedJobs { queue, count }, out);
    }

    /// Asks the RC1 nodes on behalf of a queue's blocked clients, and schedules a review at which to ask again.
    pub(in crate::engine::delivery) fn keep_asking_rc1_nodes(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        out: &mut Effects,
    ) {
        if local.nodes.rc1_members().is_empty() {
            return;
        }
        self.ask_rc1_nodes(local, queue_id, Need::Clients, out);
        let now = local.store.now;
        let Some(traffic) = local.store.queues.queue_mut(queue_id).and_then(|queue| queue.traffic.as_mut())
        else {
            return;
        };
        let mut at = traffic.all.next(BROADCAST_BACKOFF);
        if !traffic.providers.is_empty() {
            at = at.min(traffic.providers_asked.next(PROVIDER_BACKOFF));
        }
        // `ask_rc1_nodes` asks only strictly after the end of a backoff.
        self.review_queue_by(&mut local.store, queue_id, at.max(now) + Millis(1));
    }

    /// Asks the RC1 nodes for jobs of the named queues that have none here.
    pub(in crate::engine::delivery) fn ask_rc1_nodes_for_empty_queues<'a>(
        &mut self,
        local: &mut Local,
        names: impl Iterator<Item = &'a [u8]>,
        out: &mut Effects,
    ) {
        for name in names {
            let has_job = local.store.queues.find_queue(name).is_some_and(|(_, queue)| queue.has_next());
            if !has_job && let Some(queue_id) = intern_if_capacity(&mut local.store, name) {
                local.store.queues.open(queue_id, local.store.now);
                self.ask_rc1_nodes(local, queue_id, Need::Clients, out);
            }
        }
    }

    /// Asks the RC1 nodes for jobs of the empty queues with a prefix that this node knows.
    pub(super) fn ask_rc1_nodes_by_prefix(&mut self, local: &mut Local, prefix: &[u8], out: &mut Effects) {
        let queues = &local.store.queues;
        let most = if local.nodes.rc1_members().is_empty() { 0 } else { MAX_QUEUES_BY_PREFIX };
        let is_wanted = |id: &QueueId| {
            queues.queue(*id).is_some_and(|queue| queue.is_empty() && !queue.policy().is_dead_queue())
                && !is_derived_queue_hidden_from(prefix, queues.name(*id))
        };
        for queue_id in Vec::from_iter(queues.with_prefix(prefix).take(most).filter(is_wanted)) {
            self.ask_rc1_nodes(local, queue_id, Need::Clients, out);
        }
    }

    /// Answers NEEDJOBS from an RC1 node with jobs, if there are any.
    pub(super) fn serve_rc1(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        name: &[u8],
        count: u32,
        out: &mut Effects,
    ) {
        let now = local.store.now;
        let Some((queue_id, _)) = local.store.queues.find_queue(name) else { return };
        let queue = local.store.queues.open(queue_id, now);
        let transferable = queue.transferable_count();
        // RC1 also asks for clients that have left. A queue that imports jobs sends it none, or jobs would circulate
        // among nodes that all ask.
        let is_importing = queue.traffic.as_ref().is_some_and(|traffic| traffic.import_rate(now) > 0);
        if !queue.has_next_for(Taker::Node) || is_importing {
            return;
        }
        self.transfer_jobs(local, queue_id, sender, rules::rc1_transfer_size(count, transferable), out);
    }
}
