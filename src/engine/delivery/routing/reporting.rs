//! Reports the supply of this node's queues to the nodes that watch them.
//!
//! A new job is first *offered* to one watcher, in turn, which pulls or declines it. So a job for an idle worker costs the same in
//! any cluster. The other watchers are told only if the job is still here after a [`HEAD_START`].
//!
//! A node that declines because all its workers are busy says so once. It gets no further offer until it has an idle worker.

use std::collections::{BTreeSet, VecDeque};

use super::Routing;
use super::interests::Interests;
use super::outbox::ROWS_PER_MESSAGE;
use super::rules::{self, Urgency};
use crate::bus::routing::{Availability, Report, Request, Supply, Want};
use crate::engine::api::Effects;
use crate::engine::api::request::Source;
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::Store;
use crate::engine::store::derived::derived_suffix;
use crate::engine::store::queue::suppliers::WATCH_LIFETIME;
use crate::engine::store::queue::watchers::Watchers;
use crate::engine::store::queue_table::prefixes::Position;
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};

/// How long new supply is not reported. A job that a local or an idle worker gets within this time costs the busy nodes nothing.
pub(super) const HEAD_START: Millis = Millis(10);

#[derive(Debug, Default)]
pub(super) struct Reporting {
    interests: Interests,
    /// The queues in their head start. Each has a review timer.
    unreported: BTreeSet<QueueId>,
    /// The watched prefixes whose queues do not fit into one message.
    listings: VecDeque<Listing>,

    /// The nodes that have ever watched a queue here, and whether a node has tried to before it was a member.
    pub(super) watchers: NodeSet,
    pub(super) has_ignored_watch: bool,
    /// The nodes without an idle worker, and the node that got the last offer.
    busy: NodeSet,
    last_offer: Option<NodeIndex>,
}

#[derive(Debug)]
struct Listing {
    node: NodeIndex,
    prefix: Box<[u8]>,
    after: Option<Position>,
}

impl Reporting {
    pub(super) fn next_deadline(&self, now: UnixMillis) -> Option<UnixMillis> {
        if self.listings.is_empty() { self.interests.expires_at } else { Some(now + Millis(1)) }
    }

    pub(super) fn forget_queues(&mut self) {
        self.unreported.clear();
        self.listings.clear();
    }

    pub(super) fn forget_node(&mut self, node: NodeIndex) {
        self.busy.remove(node);
        self.watchers.remove(node);
        self.listings.retain(|listing| listing.node != node);
    }

    /// Returns the nodes that watch a queue. A pattern does not watch a queue whose next job is hidden from it.
    fn watchers_of(&self, store: &mut Store, queue_id: QueueId) -> NodeSet {
        let (nodes, version) = watchers_mut(store, queue_id).cached;
        if version == self.interests.version {
            return nodes;
        }
        let (queues, name) = (&store.queues, store.queues.name(queue_id));
        let prefixes =
            queues.prefixes_of(name).filter(|prefix| !queues.hides_next_job(prefix, queue_id, &store.jobs));
        let sources = prefixes.map(Source::Pattern).chain([Source::Queue(name)]);
        let nodes =
            sources.fold(NodeSet::EMPTY, |nodes, source| nodes.union(self.interests.watchers_of(source)));
        if derived_suffix(name).is_none() && !queues.policy(queue_id).is_dead_queue() {
            watchers_mut(store, queue_id).cached = (nodes, self.interests.version);
        }
        nodes
    }
}

/// Why a node is told of a queue's supply.
#[derive(Clone, Copy, Debug)]
pub(super) enum Occasion {
    /// The node watches the queue.
    Update,
    /// The node is offered a job, which it pulls or declines.
    Offer,
    /// The node has pulled jobs, and `missing` of them will not come.
    Pull { missing: u32 },
}

impl Routing {
    /// Reports a queue's supply to a node, and records that.
    pub(super) fn tell(
        &mut self,
        store: &mut Store,
        node: NodeIndex,
        queue_id: QueueId,
        supply: Supply,
        occasion: Occasion,
    ) {
        let (missing, is_offer) = match occasion {
            Occasion::Update => (0, false),
            Occasion::Offer => (0, true),
            Occasion::Pull { missing } => (missing, false),
        };
        let since = store.now - WATCH_LIFETIME;
        let watch = store.queues.open(queue_id, store.now).traffic_mut(store.now).suppliers.watch;
        let has_workers = rules::is_in_force(watch, store.now)
            || store.queues.is_wanted_by_pattern(queue_id, since, &store.jobs);
        watchers_mut(store, queue_id).note_told(node, supply);
        let queue = store.queues.name(queue_id).into();
        self.outbox
            .report(node, Report { queue, supply: Supply { has_workers, ..supply }, missing, is_offer });
    }

    /// Begins or renews a node's watch of a queue, and reports the supply unless the node knows that there is none.
    pub(super) fn add_watcher(&mut self, local: &mut Local, node: NodeIndex, name: &[u8]) {
        self.reporting.interests.insert(&mut local.store, Source::Queue(name), node);
        if let Some((queue_id, _)) = local.store.queues.find_queue(name) {
            self.repeat_report(local, node, queue_id);
        }
    }

    fn repeat_report(&mut self, local: &mut Local, node: NodeIndex, queue_id: QueueId) {
        let supply = supply_of(local, queue_id);
        let traffic = local.store.queues.queue(queue_id).and_then(|queue| queue.traffic.as_ref());
        let is_informed = traffic.is_some_and(|traffic| traffic.watchers.informed().contains(node));
        if is_informed || supply.availability != Availability::NoJobs {
            self.tell(&mut local.store, node, queue_id, supply, Occasion::Update);
        }
    }

    /// Offers jobs to as many of the `uninformed` watchers as may have an idle worker for one.
    fn offer(&mut self, local: &mut Local, queue_id: QueueId, supply: Supply, uninformed: NodeSet) {
        let mut candidates = uninformed.without(self.reporting.busy);
        while watchers_mut(&mut local.store, queue_id).offered_to.len() < supply.ready_jobs() {
            let next = candidates.iter().find(|node| Some(*node) > self.reporting.last_offer);
            let Some(node) = next.or(candidates.iter().next()) else { return };
            candidates.remove(node);
            self.reporting.last_offer = Some(node);
            self.tell(&mut local.store, node, queue_id, supply, Occasion::Offer);
            watchers_mut(&mut local.store, queue_id).offered_to.insert(node);
        }
    }
}

impl Delivery {
    /// Tells the other nodes what they need to know after a queue has changed.
    pub(crate) fn inform_peers(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) {
        let now = local.store.now;
        let is_routed = !local.nodes.is_alone() || !self.routing.reporting.unreported.is_empty();
        let Some(queue) = local.store.queues.queue_mut(queue_id).filter(|_| is_routed) else { return };
        let traffic = queue.traffic_mut(now);
        let (offers, watchers) = (std::mem::take(&mut traffic.suppliers.offers), &mut traffic.watchers);
        if let Some((node, pull)) = watchers.deferred_pull.take_if(|_| watchers.promised.is_none()) {
            self.serve_pull(local, node, queue_id, pull, out);
        }
        if !offers.is_empty() {
            self.routing.decline_offers(local.store.queues.name(queue_id), offers, self.waiters.is_empty());
        }
        self.report_supply(local, queue_id, NodeSet::EMPTY);
    }

    /// Sends the reports and offers of a queue that are due. The nodes in `at_once` get no head start.
    fn report_supply(&mut self, local: &mut Local, queue_id: QueueId, at_once: NodeSet) {
        let now = local.store.now;
        let nodes = self
            .routing
            .reporting
            .watchers_of(&mut local.store, queue_id)
            .intersection(local.coordinators.peers());
        let watchers = watchers_mut(&mut local.store, queue_id);
        let (informed, since) = (watchers.informed(), watchers.unreported_since);
        if nodes.union(informed).is_empty() && since.is_none() {
            return;
        }
        let are_ages_due = watchers.ages_due.take_if(|at| *at <= now).is_some();
        let since_ages = now.since(watchers.ages_reported_at);
        if are_ages_due {
            watchers.ages_reported_at = now;
        }
        let Timing { report_at, may_offer, is_idle } = timing_of(local, queue_id);
        let (supply, mut waiting, mut uninformed) = (supply_of(local, queue_id), false, NodeSet::EMPTY);
        let promised =
            watchers_mut(&mut local.store, queue_id).promised.filter(|_| supply == Supply::default());
        for node in nodes.union(informed).iter() {
            let watchers = watchers_mut(&mut local.store, queue_id);
            let (told, supply) =
                (watchers.told(node), if nodes.contains(node) { supply } else { Supply::default() });
            uninformed.set(node, nodes.contains(node) && told.availability != Availability::Ready);
            match rules::urgency(told, supply, is_idle, since_ages) {
                Urgency::Never => continue,
                // The node may be about to pull the promised job.
                Urgency::Now if promised.is_some() && watchers.offered_to.contains(node) => continue,
                Urgency::Soon if now < report_at && !at_once.contains(node) => waiting = true,
                Urgency::Later if !are_ages_due => {
                    watchers.ages_due = Some(UnixMillis((now.0 + 1).next_multiple_of(rules::AGE_INTERVAL.0)));
                }
                _ => {
                    uninformed.remove(node);
                    self.routing.tell(&mut local.store, node, queue_id, supply, Occasion::Update);
                }
            }
        }
        let is_pulled = watchers_mut(&mut local.store, queue_id).deferred_pull.is_some();
        if may_offer && !is_pulled {
            self.routing.offer(local, queue_id, promised.unwrap_or(supply), uninformed);
        }
        let watchers = watchers_mut(&mut local.store, queue_id);
        watchers.unreported_since = waiting.then(|| since.unwrap_or(now));
        let review_at = waiting.then_some(report_at).into_iter().chain(watchers.ages_due).min();
        match (since, waiting) {
            (None, true) => _ = self.routing.reporting.unreported.insert(queue_id),
            (Some(_), false) => _ = self.routing.reporting.unreported.remove(&queue_id),
            _ => {}
        }
        review_at.into_iter().for_each(|at| self.review_queue_by(&mut local.store, queue_id, at));
    }

    /// Records a WANTJOBS whose sender is not a member yet. From now on, every new peer is asked to repeat its watches.
    pub(crate) fn note_ignored_watch(&mut self) {
        self.routing.reporting.has_ignored_watch = true;
    }

    /// Handles WANTJOBS.
    pub(crate) fn want_jobs(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        request_id: u64,
        rows: Vec<Request>,
        out: &mut Effects,
    ) {
        self.routing.reporting.watchers.insert(sender);
        if request_id != 0 || rows.is_empty() {
            self.routing.reporting.busy.remove(sender);
        }
        for Request { name, want } in rows {
            match want {
                Want::Reports => self.routing.add_watcher(local, sender, &name),
                Want::ReportsByPrefix => self.add_prefix_watcher(local, sender, name),
                Want::Jobs(pull) => self.pull_message(local, sender, name, pull, out),
                Want::Nothing { is_busy } => {
                    self.routing.reporting.busy.set(sender, is_busy);
                    if let Some((queue_id, _)) = local.store.queues.find_queue(&name) {
                        watchers_mut(&mut local.store, queue_id).offered_to.remove(sender);
                        local.store.agenda.mark_ready(queue_id);
                    }
                }
            }
        }
        if request_id != 0 {
            for queue_id in self.routing.reporting.unreported.clone() {
                self.report_supply(local, queue_id, NodeSet::only(sender));
            }
            self.routing.outbox.answer(sender, request_id);
        }
    }

    /// Begins or renews a node's watch of a prefix, and reports its queues, oldest first.
    fn add_prefix_watcher(&mut self, local: &mut Local, node: NodeIndex, prefix: Box<[u8]>) {
        self.patterns.touch(&mut local.store, &prefix);
        let Reporting { interests, listings, .. } = &mut self.routing.reporting;
        interests.insert(&mut local.store, Source::Pattern(&prefix), node);
        if !listings.iter().any(|listing| listing.node == node && listing.prefix == prefix) {
            self.list_page(local, Listing { node, prefix, after: None });
        }
    }

    /// Reports the next queues of a prefix that have jobs, and has the rest follow.
    fn list_page(&mut self, local: &mut Local, mut listing: Listing) {
        let Some(pattern) = self.patterns.by_prefix.get(&listing.prefix) else { return };
        for _ in 0..if pattern.is_indexed { ROWS_PER_MESSAGE } else { 0 } {
            listing.after = local.store.queues.next_by_age(&listing.prefix, listing.after, &local.store.jobs);
            let Some((_, queue_id)) = listing.after else { return };
            local.store.agenda.effort.add_jobs(1);
            self.routing.repeat_report(local, listing.node, queue_id);
        }
        self.routing.reporting.listings.push_back(listing);
        local.store.agenda.work_by(local.store.now + Millis(1));
    }

    pub(super) fn continue_reporting(&mut self, local: &mut Local) {
        self.routing.reporting.interests.expire(local.store.now);
        if let Some(listing) = self.routing.reporting.listings.pop_front() {
            self.list_page(local, listing);
        }
    }
}

/// When a queue's new supply is made known.
struct Timing {
    /// The end of its head start.
    report_at: UnixMillis,
    may_offer: bool,
    /// Whether no local worker has taken a job lately.
    is_idle: bool,
}

fn timing_of(local: &Local, queue_id: QueueId) -> Timing {
    let (store, now) = (&local.store, local.store.now);
    let queue = store.queues.queue(queue_id).expect("the caller has opened it");
    let traffic = queue.traffic.as_ref().expect("the caller has opened it");
    // An offer, or a local request for a permit, takes a round trip.
    let awaits_permit = queue.limiter().is_some() && queue.claimed() + queue.line.len() > 0;
    let is_asking = awaits_permit || !traffic.watchers.offered_to.is_empty();
    let head_start = Millis(HEAD_START.0 + if is_asking { local.nodes.longest_distance().0 } else { 0 });
    let report_at =
        (traffic.watchers.unreported_since.unwrap_or(now) + head_start).max(traffic.watchers.keeps_until);
    let is_taken_here = traffic.taken.within(HEAD_START, now) > 1
        || now < traffic.watchers.keeps_until
        || queue.is_empty() && store.queues.blocked(queue_id, queue, &store.jobs) > 0;
    Timing {
        report_at,
        may_offer: !awaits_permit && !is_taken_here,
        is_idle: !awaits_permit && !rules::has_taken_lately(traffic.taken.last_at, now),
    }
}

pub(super) fn supply_of(local: &Local, queue_id: QueueId) -> Supply {
    // During a partial partition, another node may have another coordinator, and get permits.
    let ignores_limits = local.coordinators.is_partially_partitioned();
    local
        .store
        .queues
        .queue(queue_id)
        .map_or(Supply::default(), |queue| queue.supply(&local.store.jobs, ignores_limits))
}

#[inline]
pub(super) fn watchers_mut(store: &mut Store, queue_id: QueueId) -> &mut Watchers {
    &mut store.queues.open(queue_id, store.now).traffic_mut(store.now).watchers
}
