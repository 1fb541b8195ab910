//! QLEN, QSTAT and QSCAN with GLOBAL: queue statistics from all nodes.
//!
//! The node that receives the command asks the others. It replies when all have answered, or after one second with the
//! answers that it has. No statistics need to be gossiped, and they are never older than the request. The reply counts
//! the nodes that did not answer, which include RC1 nodes. For QLEN it is an error if there are any.
//!
//! A scan orders queues by a hash of their name, which all nodes compute identically. Each node returns its next queues
//! in that order, and queues beyond the end of any node's incomplete page are left to the next call. A node builds an
//! index in that order when a scan begins; with many queues, the first answer waits for the index.
//!
//! The messages call statistics *figures*.

use std::collections::{BTreeMap, VecDeque};

use crate::bus::Message;
use crate::engine::api::reply::{GlobalAbout, GlobalFigures};
use crate::engine::api::request::Global;
use crate::engine::api::{ClientId, Effects, Outgoing, Refusal, Reply};
use crate::engine::features::bulk::purge_names::{queue_meant_by, refusal_of};
use crate::engine::features::why;
use crate::engine::local::Local;
use crate::engine::runtime::event::Lookup;
use crate::engine::runtime::{Event, Gather, Gathered, QueueId, WaitsFor};
use crate::engine::store::derived::is_derived_queue_hidden_from;
use crate::engine::store::queue_table::scan_order::scan_position;
use crate::engine::store::{Queue, Store};
use crate::types::{Filter, Holdups, Millis, NodeId, NodeIndex, QueueFigures, UnixMillis};

/// How long other nodes may take to answer.
const ANSWER_TIMEOUT: Millis = Millis(1000);
/// The same for the question why a job waits, which must not slow the polls of its status beside a silent node.
const EXPLAIN_TIMEOUT: Millis = Millis(250);
/// The most queues in one answer.
const MOST_QUEUES: usize = 10_000;
/// In a request for one queue, this count asks for the queue that a purge of the name may mean.
const FOR_PURGE: u32 = 2;
/// How many slots of the queue table one step indexes.
const INDEX_SLOTS: usize = 4096;
/// How long the index is kept after the last scan.
const INDEX_LIFETIME: Millis = Millis(60_000);

/// A client's request that is waiting for answers from other nodes.
#[derive(Debug)]
struct PendingRequest {
    client: ClientId,
    asked_at: UnixMillis,
    answered: u64,
    /// The merged statistics, in scan order.
    queues: BTreeMap<(u64, Box<[u8]>), QueueFigures>,
    about: GlobalAbout,
    /// The queue, unless this is a scan.
    name: Option<Box<[u8]>>,
    /// The scan position up to which all answers so far are complete.
    scanned: u64,
    /// The QPURGE that waits for the answers (`bulk/purge_names.rs`), with its filter.
    purge: Option<Option<Box<Filter>>>,
    /// The SHOW … GLOBAL that does, to say why its job waits.
    lookup: Option<Box<Lookup>>,
}

/// A request for the next queues of a scan, from another node or from this one.
#[derive(Debug)]
struct PageRequest {
    node: NodeId,
    request_id: u64,
    after: u64,
    count: u32,
}

/// The GLOBAL requests that this node has sent, and those that it has yet to answer.
#[derive(Debug, Default)]
pub(crate) struct GlobalQueries {
    asked: Gather<PendingRequest>,
    /// The requests that wait for the index.
    deferred: VecDeque<PageRequest>,
    /// When the index is dropped, if there is one.
    index_until: Option<UnixMillis>,
}

/// One node's answer to ASKFIGURES.
struct StatisticsPage {
    queues: Vec<QueueFigures>,
    /// False if the node has more queues than the page holds.
    whole: bool,
}

impl GlobalQueries {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        // Time 0 means at once.
        let index = if self.deferred.is_empty() { self.index_until } else { Some(UnixMillis(0)) };
        self.asked.next_deadline().into_iter().chain(index).min()
    }

    pub(crate) fn forget_node(&mut self, node: NodeIndex, now: UnixMillis) {
        self.asked.forget_node(node, now);
    }
}

impl GlobalQueries {
    /// Starts a client's GLOBAL command by sending a request to all nodes.
    pub(crate) fn ask_all_nodes(
        &mut self,
        local: &mut Local,
        client: ClientId,
        request: Global<'_>,
        out: &mut Effects,
    ) {
        let (about, queue, after, count) = match request {
            Global::Len(queue) => (GlobalAbout::Len, Some(queue), 0, 1),
            Global::Queue(queue) => (GlobalAbout::Queue, Some(queue), 0, 1),
            Global::Scan { cursor, count } => (GlobalAbout::Scan { cursor }, None, cursor, count),
        };
        self.ask(local, PendingRequest::new(client, about, queue, local.store.now), after, count, out);
    }

    /// Asks all nodes what the name in a client's QPURGE means. Then refuses the purge, or emits `PurgeNameChecked`.
    pub(crate) fn check_purge_name(
        &mut self,
        local: &mut Local,
        client: ClientId,
        name: &[u8],
        filter: Option<Box<Filter>>,
        out: &mut Effects,
    ) {
        let request = PendingRequest::new(client, GlobalAbout::Len, Some(name), local.store.now);
        let (after, count) = (0, FOR_PURGE);
        self.ask(local, PendingRequest { purge: Some(filter), ..request }, after, count, out);
    }

    /// Asks all nodes about the queue of a job that waits in line. Then emits `WaitExplained`.
    pub(crate) fn ask_for_job(&mut self, local: &mut Local, lookup: Box<Lookup>, out: &mut Effects) {
        let queue = Some(lookup.report.job.queue.as_deref().unwrap_or_default());
        let request = PendingRequest::new(lookup.client, GlobalAbout::Queue, queue, local.store.now);
        if local.rt.blocked.waits_for(lookup.client).is_some() {
            self.ask(local, PendingRequest { lookup: Some(lookup), ..request }, 0, 1, out);
        }
    }

    fn ask(&mut self, local: &mut Local, merged: PendingRequest, after: u64, count: u32, out: &mut Effects) {
        let timeout = if merged.lookup.is_some() { EXPLAIN_TIMEOUT } else { ANSWER_TIMEOUT };
        let (asked, deadline) = (local.nodes.query_recipients(), local.store.now + timeout);
        let (client, name) = (merged.client, merged.name.clone());
        let queue = name.as_deref();
        let request_id = self.asked.begin(merged, local.nodes.members(), asked, deadline);
        local.rt.blocked.insert(client, WaitsFor::Nodes);
        local.store.agenda.work_by(deadline);
        let message =
            Message::AskFigures { request_id, queue: queue.map(|queue| queue.to_vec().into()), after, count };
        local.nodes.send_all(asked, &message, out);
        self.answer_statistics_request(local, NodeIndex::MYSELF, request_id, queue, after, count, out);
    }

    /// Handles ASKFIGURES from another node or from this one: sends this node's statistics for one queue, or for the
    /// next queues of a scan.
    pub(crate) fn answer_statistics_request(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        request_id: u64,
        queue: Option<&[u8]>,
        after: u64,
        count: u32,
        out: &mut Effects,
    ) {
        if let Some(name) = queue {
            // A queue whose jobs are all delayed has a name entry, but no `Queue` yet.
            let id = if count == FOR_PURGE {
                queue_meant_by(&local.store, name)
            } else {
                local.store.queues.find(name)
            };
            let found = id.map(|id| match local.store.queues.queue(id) {
                Some(queue) => statistics_of(&local.store, id, queue),
                None => statistics_of(&local.store, id, &Queue::new(Default::default(), local.store.now)),
            });
            let found = found.or_else(|| sum_of_prefix(&local.store, name).filter(|_| count != FOR_PURGE));
            let page = StatisticsPage { queues: found.into_iter().collect(), whole: true };
            return self.send_statistics(local, sender, request_id, page, out);
        }
        self.deferred.push_back(PageRequest { node: local.nodes.id(sender), request_id, after, count });
        self.answer_deferred(local, out);
    }

    /// Indexes more queues, and answers the oldest request if the index is complete.
    fn answer_deferred(&mut self, local: &mut Local, out: &mut Effects) {
        let until = *self.index_until.insert(local.store.now + INDEX_LIFETIME);
        if local.store.queues.index_scan_order(INDEX_SLOTS)
            && let Some(PageRequest { node, request_id, after, count }) = self.deferred.pop_front()
            && let Some(node) =
                local.nodes.find_member(&node).or((node == local.nodes.me()).then_some(NodeIndex::MYSELF))
        {
            let (queues, whole) = page_of_statistics(&local.store, after, count as usize);
            self.send_statistics(local, node, request_id, StatisticsPage { queues, whole }, out);
        }
        local.store.agenda.work_by(if self.deferred.is_empty() { until } else { local.store.now });
    }

    fn send_statistics(
        &mut self,
        local: &mut Local,
        to: NodeIndex,
        request_id: u64,
        StatisticsPage { queues, whole }: StatisticsPage,
        out: &mut Effects,
    ) {
        if to == NodeIndex::MYSELF {
            return self.figures_message(local, to, request_id, whole, queues, out);
        }
        local.nodes.send(to, Outgoing::Other(Box::new(Message::Figures { request_id, whole, queues })), out);
    }

    /// Handles FIGURES, a node's answer.
    pub(crate) fn figures_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        request_id: u64,
        whole: bool,
        queues: Vec<QueueFigures>,
        out: &mut Effects,
    ) {
        if let Some(gathered) = self.asked.reply(request_id, sender, |pending| pending.take(queues, whole)) {
            answer_request(local, gathered, out);
        }
    }

    /// Continues building the index or drops an unused one, and replies to the requests that have timed out.
    pub(crate) fn continue_requests(&mut self, local: &mut Local, out: &mut Effects) {
        if !self.deferred.is_empty() {
            self.answer_deferred(local, out);
        } else if self.index_until.take_if(|until| *until <= local.store.now).is_some() {
            local.store.queues.forget_scan_order();
        }
        // Do not time out while this node's own answer is still pending, so that it is never omitted.
        let me = local.nodes.me();
        while self.deferred.iter().all(|request| request.node != me)
            && let Some(gathered) = self.asked.pop_overdue(local.store.now)
        {
            answer_request(local, gathered, out);
        }
    }
}

fn answer_request(local: &mut Local, gathered: Gathered<PendingRequest>, out: &mut Effects) {
    let (mut pending, silent) = match gathered {
        Gathered::Complete(pending) => (pending, 0),
        Gathered::Partial(pending, missing) => (pending, missing.len()),
    };
    if let (Some(name), Some(filter)) = (&pending.name, pending.purge.take()) {
        let found = Vec::from_iter(pending.queues.values().map(|queue| &*queue.name));
        return match refusal_of(name, &found) {
            Some(refusal) => local.rt.blocked.answer(pending.client, refusal, out),
            None => local.store.emit(Event::PurgeNameChecked {
                client: pending.client,
                name: name.clone(),
                filter,
            }),
        };
    }
    if let Some(mut lookup) = pending.lookup.take() {
        let unknown = QueueFigures { name: pending.name.unwrap_or_default(), ..QueueFigures::default() };
        why::add_queue(&local.store, &mut lookup, pending.queues.values().next().unwrap_or(&unknown));
        lookup.report.silent_about_queue = silent;
        return local.store.emit(Event::WaitExplained(lookup));
    }
    local.rt.blocked.answer(pending.client, pending.answer(&local.store, silent), out);
}

/// Returns the statistics of the next `count` queues after the scan position `after`, and whether these are the last.
fn page_of_statistics(store: &Store, after: u64, count: usize) -> (Vec<QueueFigures>, bool) {
    let mut next = store.queues.in_scan_order(after);
    let page = next.by_ref().take(count.clamp(1, MOST_QUEUES));
    let queues = page.filter_map(|id| Some(statistics_of(store, id, store.queues.queue(id)?))).collect();
    (queues, next.next().is_none())
}

/// Sums the statistics of the queues that a wildcard covers, without their dead letters and status checks.
fn sum_of_prefix(store: &Store, name: &[u8]) -> Option<QueueFigures> {
    let prefix = name.strip_suffix(b"*")?;
    let mut queues = store.queues.matching(name);
    queues.retain(|id| !is_derived_queue_hidden_from(prefix, store.queues.name(*id)));
    let all = queues.into_iter().filter_map(|id| Some(statistics_of(store, id, store.queues.queue(id)?)));
    let sum = all.reduce(|mut sum, queue| {
        sum.add(&queue);
        sum
    })?;
    Some(QueueFigures { name: name.into(), ..sum })
}

/// Returns this node's statistics for one queue.
pub(crate) fn statistics_of(store: &Store, id: QueueId, queue: &Queue) -> QueueFigures {
    let (pause, blocked) = (store.queues.policy(id).pause, store.queues.blocked(id, queue, &store.jobs));
    let (delayed, retrying) = store.statistics.delayed_and_retrying(id);
    let holdups = queue.holdups(blocked, store.now);
    QueueFigures {
        name: store.queues.name(id).into(),
        len: queue.len() as u64,
        blocked: blocked.into(),
        jobs_in: queue.jobs_in(),
        jobs_out: queue.jobs_out(),
        in_flight: u64::from(store.queues.in_flight(id)),
        oldest: store.jobs.oldest_in(queue).map_or(Millis(0), |created| store.now.since(created)),
        paused_in: u64::from(pause.input),
        paused_out: u64::from(pause.output),
        delayed,
        retrying,
        ended: queue.ended(),
        holdups: Holdups { limit: holdups.limit.or_else(|| queue.stopping_limit(store.now)), ..holdups },
        paused_jobs: if pause.output { queue.len() as u64 } else { 0 },
        paused_clients: if pause.output { blocked.into() } else { 0 },
        ..QueueFigures::default()
    }
}

impl PendingRequest {
    fn new(client: ClientId, about: GlobalAbout, queue: Option<&[u8]>, now: UnixMillis) -> PendingRequest {
        let (name, queues) = (queue.map(Into::into), BTreeMap::new());
        PendingRequest {
            client,
            asked_at: now,
            answered: 0,
            queues,
            about,
            name,
            scanned: u64::MAX,
            purge: None,
            lookup: None,
        }
    }

    /// Merges a node's answer.
    fn take(&mut self, queues: Vec<QueueFigures>, whole: bool) {
        self.answered += 1;
        if !whole && let Some(last) = queues.last() {
            self.scanned = self.scanned.min(scan_position(&last.name));
        }
        for queue in queues {
            let place = (scan_position(&queue.name), queue.name.clone());
            match self.queues.get_mut(&place) {
                Some(known) => known.add(&queue),
                None => drop(self.queues.insert(place, queue)),
            }
        }
    }

    /// Builds the reply from the merged answers. `silent` is the number of nodes that did not answer.
    fn answer(mut self, store: &Store, silent: u32) -> Reply {
        // The reply to QLEN has no field for silent nodes.
        if silent > 0 && matches!(self.about, GlobalAbout::Len) {
            let jobs = self.queues.values().map(|queue| queue.len).sum();
            return Reply::Refused(Refusal::PartialLength { jobs, silent });
        }
        self.queues.retain(|(place, _), _| *place <= self.scanned);
        // A silent node may have the queue, so the reply must not say that there is none.
        if let Some(name) = self.name.filter(|_| silent > 0 && self.queues.is_empty()) {
            self.queues.insert((0, name.clone()), QueueFigures { name, ..QueueFigures::default() });
        }
        // `u64::MAX` means that no answer was cut off, so the scan is over.
        let cursor = if self.scanned == u64::MAX { 0 } else { self.scanned };
        let queue = self.queues.values().next().filter(|_| matches!(self.about, GlobalAbout::Queue));
        Reply::Global(Box::new(GlobalFigures {
            why: queue.and_then(|queue| why::of_queue(store, queue)),
            about: match self.about {
                GlobalAbout::Scan { .. } => GlobalAbout::Scan { cursor },
                about => about,
            },
            queues: self.queues.into_values().collect(),
            nodes: self.answered,
            silent: u64::from(silent),
            age: store.now.since(self.asked_at),
        }))
    }
}
