//! The routing part of the adapter for older nodes, whose other part is `replication/legacy`.
//!
//! Disque 1.0-rc1 and version 0.1.0 know no coordinators (`matching.rs`). They ask for jobs by NEEDJOBS, and are asked so: all
//! of them rarely, and those that lately had jobs often. Version 0.1.0 is told by HAVEJOBS when there are jobs after all.

use crate::bus::MAX_JOBS;
use crate::bus::internal::Message;
use crate::engine::api::Effects;
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::discipline::Taker;
use crate::types::{ExpBackoff, Millis, NodeIndex, NodeSet};

/// How many are asked of everybody: the point is to find out who has any.
const WANTED_OF_ALL: u32 = 1;
/// First and longest pause between two questions to everybody.
const ALL_PAUSE: ExpBackoff = ExpBackoff::new(Millis(2_000), Millis(30_000));
/// First and longest pause between two questions to known providers.
const PROVIDERS_PAUSE: ExpBackoff = ExpBackoff::new(Millis(25), Millis(2_000));
/// How long it is remembered that a node of version 0.1.0 asked in vain: longer than its questions lie apart.
const INTEREST: Millis = Millis(65_000);
/// How long after HAVEJOBS the next nodes are told, if jobs still wait: several round trips.
const NEXT_OFFER: Millis = Millis(50);

/// Why jobs are asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// A client found nothing, or waits.
    Clients,
    /// The last job was taken; more will soon be wanted if others send them.
    ReachedZero,
}

impl Delivery {
    /// Takes in a message that only older nodes send. Returns any other.
    pub(crate) fn legacy_message<'a>(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        message: Message<'a>,
        out: &mut Effects,
    ) -> Option<Message<'a>> {
        let Message::HaveJobs { queue } = message else { return Some(message) };
        self.have_jobs(local, sender, &queue, out);
        None
    }

    /// Asks other nodes for jobs of a queue that exists, if it is time to.
    pub(crate) fn ask_legacy_nodes(
        &mut self,
        local: &mut Local,
        name: QueueId,
        need: Need,
        out: &mut Effects,
    ) {
        if local.nodes.is_alone() || local.nodes.is_leaving() {
            return;
        }
        let (now, old) = (local.store.now, local.coordinators.old_members());
        if old.is_empty() {
            return;
        }
        let Some(queue) = local.store.queues.queue_mut(name) else { return };
        if need == Need::ReachedZero
            && queue.traffic.as_ref().is_none_or(|traffic| traffic.import_rate(now) == 0)
        {
            return;
        }
        let waiting = queue.line.len();
        let traffic = queue.traffic_mut(now);
        traffic.purge_providers(now);
        let providers = traffic.provider_set(now).intersection(old);
        let wanted = traffic.wanted(providers.len(), waiting, now);
        let ask_all = now > traffic.all.next(ALL_PAUSE);
        if ask_all {
            traffic.all.asked(now);
        }
        let ask_providers = !providers.is_empty()
            && (need == Need::ReachedZero || now > traffic.providers_asked.next(PROVIDERS_PAUSE));
        if ask_providers {
            traffic.providers_asked.asked(now);
        }
        if ask_all {
            let others = if ask_providers { old.without(providers) } else { old };
            self.ask(local, others, name, WANTED_OF_ALL, out);
        }
        if ask_providers {
            self.ask(local, providers, name, wanted, out);
        }
    }

    fn ask(&mut self, local: &mut Local, nodes: NodeSet, name: QueueId, count: u32, out: &mut Effects) {
        if nodes.intersection(local.nodes.linked()).is_empty() {
            return;
        }
        let queue = local.store.queues.name(name).to_vec().into();
        self.routing.totals.messages += u64::from(nodes.intersection(local.nodes.linked()).len());
        local.nodes.send_all(nodes, &Message::NeedJobs { queue, count }, out);
    }

    /// Asks old nodes on behalf of a queue's waiting clients, and sees to it that it asks again while they wait.
    pub(crate) fn keep_asking_legacy_nodes(&mut self, local: &mut Local, name: QueueId, out: &mut Effects) {
        if local.coordinators.old_members().is_empty() {
            return;
        }
        self.ask_legacy_nodes(local, name, Need::Clients, out);
        let now = local.store.now;
        let Some(traffic) = local.store.queues.queue_mut(name).and_then(|queue| queue.traffic.as_mut())
        else {
            return;
        };
        let mut at = traffic.all.next(ALL_PAUSE);
        if !traffic.providers.is_empty() {
            at = at.min(traffic.providers_asked.next(PROVIDERS_PAUSE));
        }
        // Strictly later than the pause allows.
        self.review_queue_by(&mut local.store, name, at.max(now) + Millis(1));
    }

    /// Asks the older ones of these nodes for the queue in a slot, if it has waiting clients.
    pub(super) fn ask_returned_legacy(
        &mut self,
        local: &mut Local,
        slot: usize,
        nodes: NodeSet,
        out: &mut Effects,
    ) {
        let nodes = nodes.intersection(local.coordinators.old_members());
        let Some((name, queue)) = local.store.queues.slot(slot) else { return };
        if !nodes.is_empty() && !local.nodes.is_leaving() && !queue.line.is_empty() {
            self.ask(local, nodes, name, WANTED_OF_ALL, out);
            self.keep_asking_legacy_nodes(local, name, out);
        }
    }

    /// NEEDJOBS from an older node.
    pub(super) fn serve_legacy(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        name: &[u8],
        count: u32,
        out: &mut Effects,
    ) {
        let now = local.store.now;
        let hears_offers =
            local.nodes.extended().intersection(local.coordinators.old_members()).contains(sender);
        let found = local.store.queues.find_queue(name).map(|(id, _)| id);
        let Some(id) = found.or_else(|| hears_offers.then(|| local.store.queues.intern(name))) else {
            return;
        };
        let queue = local.store.queues.open(id, now);
        let len = queue.transferable_count();
        // RC1 asks for clients that may be gone. What was imported is not passed on to it, or jobs would be passed around
        // among nodes that all ask.
        let imports = queue.traffic.as_ref().is_some_and(|traffic| traffic.import_rate(now) > 0);
        if !queue.has_next_for(Taker::Node) || (imports && !hears_offers) {
            if hears_offers {
                queue.traffic_mut(now).add_asker(sender, now + INTEREST);
            }
            return;
        }
        let count = count.clamp(1, MAX_JOBS) as usize;
        // One question must not empty the queue.
        let count = if len >= 2 * count { count } else { (len / 2).max(1) };
        self.transfer_jobs(local, id, sender, count, out);
    }

    /// If jobs wait here that nobody here takes, tells nodes that have asked for some: one node for each job.
    pub(super) fn notify_askers(&mut self, local: &mut Local, name: QueueId, out: &mut Effects) {
        let (now, linked) = (local.store.now, local.nodes.linked());
        let Some(queue) = local.store.queues.queue_mut(name) else { return };
        if !queue.has_next_for(Taker::Node) || !queue.line.is_empty() {
            return;
        }
        let (jobs, mut told) = (queue.len(), NodeSet::EMPTY);
        let traffic = queue.traffic_mut(now);
        traffic.askers.retain(|(node, until)| {
            let tell = (told.len() as usize) < jobs && linked.contains(*node) && *until > now;
            if tell {
                told.insert(*node);
            }
            !tell && *until > now
        });
        if traffic.has_askers() {
            // Those who are told may need it no more.
            self.review_queue_by(&mut local.store, name, now + NEXT_OFFER);
        }
        let queue = local.store.queues.name(name).to_vec().into();
        local.nodes.send_all(told, &Message::HaveJobs { queue }, out);
    }

    /// HAVEJOBS: jobs wait at another node that was asked in vain.
    fn have_jobs(&mut self, local: &mut Local, sender: NodeIndex, name: &[u8], out: &mut Effects) {
        let now = local.store.now;
        let Some(id) = local.store.queues.find(name) else { return };
        let Some(queue) = local.store.queues.queue_mut(id) else { return };
        let waiting = queue.line.len();
        let traffic = queue.traffic_mut(now);
        traffic.add_provider(sender, now);
        if waiting > 0 && !local.nodes.is_leaving() {
            let wanted = traffic.wanted(1, waiting, now);
            traffic.providers_asked.asked(now);
            self.ask(local, NodeSet::only(sender), id, wanted, out);
        }
    }
}
