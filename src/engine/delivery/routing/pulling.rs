//! Pulls the jobs of other nodes that a fetch lacks, or that come before those of this node.
//!
//! Jobs move only when a worker asks. Sent ahead, they would wait beside a worker that has begun a long job, or has left. Quick
//! workers would then spend most of their time waiting, so their pulls also bring further jobs (`prefetch.rs`).

use super::prefetch::{max_prefetch, next_suppliers};
use super::rules::{self, Head, Precedence};
use super::{Peers, Routing, suppliers_among};
use crate::bus::routing::{Pull, Request, Want};
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::suppliers::{Supplier, WATCH_LIFETIME};
use crate::engine::store::{Queue, Store};
use crate::engine::timeouts::LAG_TIMEOUT;
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};

/// How many jobs are pulled from a late node. They must last until its next answer.
const JOBS_FROM_LATE_NODE: u32 = 16;
/// After this time a queue is pulled again from a late node that has not answered.
const LATE_PULL_INTERVAL: Millis = Millis(5000);

/// The pulls that a fetch waits for.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine::delivery) struct Pulled {
    /// The queue's total of pulled jobs, up to the last of them.
    total: u64,
    /// Whether any job will do, and not only one that comes before the local ones.
    takes_any: bool,
}

impl Pulled {
    /// Returns the earlier pulls that a fetch must wait for, because their fetches have claimed all permits of a queue under a shared
    /// limit. Those may have been granted for the priority of the pulled jobs.
    pub(in crate::engine::delivery) fn of_earlier_claims(queue: &Queue) -> Option<Pulled> {
        let requester = queue.requester().filter(|requester| requester.draws.have_rivals())?;
        let total = queue.traffic.as_ref()?.suppliers.pulled;
        (queue.incoming() > 0 && (1..queue.claimed()).contains(&requester.permits()))
            .then_some(Pulled { total, takes_any: false })
    }

    /// Whether a fetch that wants so many jobs of the queue must still wait.
    pub(in crate::engine::delivery) fn is_awaited(self, queue: &Queue, jobs: u32) -> bool {
        let is_open = queue.traffic.as_ref().is_some_and(|traffic| traffic.suppliers.settled < self.total);
        is_open && jobs > 0 && !(self.takes_any && queue.candidate_count() >= jobs)
    }
}

impl Peers {
    pub(in crate::engine::delivery) fn has_late_supplier(self, local: &Local, queue_id: QueueId) -> bool {
        let suppliers = local.store.queues.queue(queue_id).map_or(&[][..], Queue::suppliers);
        suppliers.iter().any(|supplier| !self.is_prompt(supplier.node))
    }

    /// Whether another node has a job of the queue that comes before the local ones.
    pub(in crate::engine::delivery) fn have_earlier_job(self, store: &Store, queue: &Queue) -> bool {
        self.suppliers(queue).any(|supplier| precedence_of(store, queue, supplier, 1) != Precedence::Later)
    }

    /// Whether a fetch would pull from a late node because a queue has no job here.
    pub(in crate::engine::delivery) fn may_pull_from_late(self, queue: &Queue, now: UnixMillis) -> bool {
        needs_refill(queue) && self.pullable_late_suppliers(queue, now).next().is_some()
    }

    /// Whether it would once the late nodes have answered what they owe.
    pub(in crate::engine::delivery) fn may_pull_from_late_soon(self, queue: &Queue) -> bool {
        needs_refill(queue) && suppliers_among(queue, self.all.without(self.prompt)).next().is_some()
    }

    fn pullable_late_suppliers(self, queue: &Queue, now: UnixMillis) -> impl Iterator<Item = &Supplier> {
        suppliers_among(queue, self.pullable_late).filter(move |supplier| supplier.next_late_pull <= now)
    }
}

fn needs_refill(queue: &Queue) -> bool {
    queue.candidate_count() == 0 && !queue.is_parked()
}

impl Routing {
    /// Drops a queue's outdated reports and pulls, and pulls from the late nodes, before a fetch considers it.
    pub(in crate::engine::delivery) fn review_suppliers(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        peers: &mut Peers,
    ) {
        let has_news = |queue: &&mut Queue| !queue.suppliers().is_empty() || queue.incoming() > 0;
        let (now, timeout) = (local.store.now, local.nodes.answer_timeout());
        let Some(queue) = local.store.queues.queue_mut(queue_id).filter(has_news) else { return };
        let suppliers = &mut queue.traffic_mut(now).suppliers;
        suppliers.retain(|supplier| {
            peers.all.contains(supplier.node) && now.since(supplier.reported_at) < WATCH_LIFETIME
        });
        if suppliers.incoming() > 0 && suppliers.pulled_at + timeout <= now {
            local.nodes.note_late(suppliers.give_up(), now);
            *peers = self.peers(local);
        }
        let queue = local.store.queues.queue(queue_id).expect("it was found above");
        let is_wanted = |supplier: &&Supplier| {
            !queue.is_parked() && precedence_of(&local.store, queue, supplier, 1) != Precedence::Later
        };
        let node = peers.pullable_late_suppliers(queue, now).find(is_wanted).map(|supplier| supplier.node);
        if let Some(node) = node {
            let extra = max_prefetch(&local.store, queue).min(JOBS_FROM_LATE_NODE - 1);
            self.pull(&mut local.store, queue_id, node, Pull { needed: 1, extra, ..Pull::default() }, *peers);
            let suppliers = &mut local.store.queues.open(queue_id, now).traffic_mut(now).suppliers;
            suppliers.settle(node, 1 + extra);
            suppliers.postpone_late_pull(node, now + LATE_PULL_INTERVAL);
            self.outbox.note_late_pull(node);
            peers.pullable_late.set(node, self.outbox.allows_late_pull(node));
        }
    }

    /// Forgets what the late nodes have reported about a queue, so that it leaves the indexes. They report it again soon.
    pub(in crate::engine::delivery) fn forget_late_suppliers(
        &mut self,
        store: &mut Store,
        queue_id: QueueId,
        peers: Peers,
    ) {
        let suppliers = &mut store.queues.open(queue_id, store.now).traffic_mut(store.now).suppliers;
        suppliers.retain(|supplier| peers.is_prompt(supplier.node));
        self.watch_anew(store, store.now + LAG_TIMEOUT);
    }

    /// Pulls what a claim on `jobs` jobs lacks. The first pull of a fetch also asks for the jobs that no claim covers, since the
    /// supplier may have more than it has reported. Returns what the fetch must wait for.
    pub(in crate::engine::delivery) fn pull_for(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        jobs: u32,
        unfilled: &mut u32,
        peers: Peers,
    ) -> Option<Pulled> {
        let store = &mut local.store;
        let queue = store.queues.queue(queue_id)?;
        let (claimed, here, incoming) = (queue.claimed(), queue.candidate_count(), queue.incoming());
        let ahead = peers.jobs_ahead(queue, store.now).min(max_prefetch(store, queue));
        let takes_any = here < claimed;
        if takes_any {
            // A single supplier gets one pull for all, and may have more jobs than it has reported.
            let is_single = ahead > 0 && incoming == 0 && next_suppliers(store, queue, peers).len() == 1;
            let mut extra = if is_single { ahead } else { 0 };
            let mut lacking = (claimed - here).saturating_sub(incoming);
            while lacking > 0
                && let Some(supplier) = best_supplier(store, queue_id, peers)
            {
                // Jobs that their groups hold are not counted. Nobody knows which of them an acknowledgement has released, so
                // all their nodes are asked.
                let needed = lacking.min(supplier.supply.jobs);
                lacking -= needed;
                let beyond = if lacking == 0 { std::mem::take(unfilled) } else { 0 };
                let pull = Pull {
                    needed: needed.max(1) + beyond,
                    extra: std::mem::take(&mut extra),
                    ..Pull::default()
                };
                self.pull(store, queue_id, supplier.node, pull, peers);
            }
            self.raise_stock(store, queue_id, ahead, peers);
        } else {
            if here.saturating_add(queue.expected()) < ahead / 2 {
                self.raise_stock(store, queue_id, here + ahead, peers);
            }
            let (queue, extra) = (store.queues.queue(queue_id)?, if incoming == 0 { ahead } else { 0 });
            let (node, pull, is_awaited) = pull_beside_local_jobs(store, queue, jobs, extra, peers)?;
            self.pull(store, queue_id, node, pull, peers);
            is_awaited.then_some(())?;
        }
        let suppliers = &store.queues.queue(queue_id)?.traffic.as_ref()?.suppliers;
        (suppliers.incoming() > 0).then_some(Pulled { total: suppliers.pulled, takes_any })
    }

    pub(super) fn pull(
        &mut self,
        store: &mut Store,
        queue_id: QueueId,
        node: NodeIndex,
        pull: Pull,
        peers: Peers,
    ) {
        let (now, queue) = (store.now, store.queues.open(queue_id, store.now));
        // The report of held jobs outlasts their pull, so their node must correct it.
        let is_emptied = |it: &Supplier| it.node == node && it.supply.ready_jobs() == pull.likely_jobs();
        let is_last = queue.suppliers().iter().any(is_emptied);
        let (acknowledged, jobs_out) = (queue.acknowledged(), queue.jobs_out());
        let traffic = queue.traffic_mut(now);
        traffic.suppliers.note_pull(node, pull, acknowledged, jobs_out, now);
        if pull.extra > 0 {
            traffic.watchers.keeps_until = now + peers.pull_period;
        }
        let name = store.queues.name(queue_id).into();
        self.outbox.request(node, Request { name, want: Want::Jobs(Pull { is_last, ..pull }) });
    }
}

/// Returns the prompt node that has the next job of a queue.
fn best_supplier(store: &Store, queue_id: QueueId, peers: Peers) -> Option<Supplier> {
    peers
        .suppliers(store.queues.queue(queue_id)?)
        .min_by_key(|supplier| rules::rank(supplier, store.now))
        .copied()
}

/// Returns the pull for a claim that local jobs could fill, if one is needed, and whether the fetch waits for it.
fn pull_beside_local_jobs(
    store: &Store,
    queue: &Queue,
    jobs: u32,
    extra: u32,
    peers: Peers,
) -> Option<(NodeIndex, Pull, bool)> {
    let ranked = peers
        .suppliers(queue)
        .map(|supplier| (precedence_of(store, queue, supplier, queue.claimed()), supplier));
    let (precedence, supplier) =
        ranked.min_by_key(|(precedence, supplier)| (*precedence, rules::rank(supplier, store.now)))?;
    let (is_quiet, priority) =
        (queue.incoming() == 0 && !store.is_short_of_memory(), queue.next_priority(&store.jobs));
    // Several nodes may have their turn one after another, and together should not bring more than one pull.
    let pull =
        Pull { needed: jobs, extra: extra.div_ceil(queue.suppliers().len() as u32), ..Pull::default() };
    let pull = match precedence {
        Precedence::Priority => {
            let min_priority = Some(supplier.supply.priority.min(priority.saturating_add(1)));
            return Some((supplier.node, Pull { min_priority, extra, ..pull }, true));
        }
        Precedence::OlderThan(created) => {
            Pull { min_priority: Some(priority), created_before: Some(created), ..pull }
        }
        Precedence::Turn => pull,
        Precedence::Later => return None,
    };
    // A quick worker gets these jobs with one of its next fetches.
    is_quiet.then_some((supplier.node, pull, extra == 0))
}

/// Returns whether a supplier's next job comes before one of the next `count` local ones.
fn precedence_of(store: &Store, queue: &Queue, supplier: &Supplier, count: u32) -> Precedence {
    let Some(next) = queue.likely_next(&store.jobs).filter(|_| queue.candidate_count() > 0) else {
        return Precedence::Turn;
    };
    let head = Head {
        priority: queue.next_priority(&store.jobs),
        created: store.jobs[next].ctime,
        is_outranked: queue.candidates_from(supplier.supply.priority, count, &store.jobs) < count,
        goes_by_age: queue.goes_by_age() && !supplier.supply.takes_turns,
        has_aging: !queue.policy().aging.is_zero(),
        jobs: queue.candidate_count(),
        jobs_out: queue.jobs_out(),
        suppliers: suppliers_among(queue, NodeSet::from_bits(u64::MAX)).count() as u32,
    };
    rules::precedence(head, supplier, store.now)
}
