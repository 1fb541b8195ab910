//! Collects the requests and reports of one step, sends them in one message to each node, and tracks the answers.
//!
//! A WANTJOBS that needs an answer has a *request ID*. The IDs rise, and a link keeps the order of messages, so an answer also
//! covers all earlier requests.

use std::collections::{BTreeMap, VecDeque};

use super::Routing;
use crate::bus::Message;
use crate::bus::routing::{Report, Request};
use crate::engine::api::{Effects, Outgoing};
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::types::{NodeIndex, NodeSet, UnixMillis};

/// The most rows in one message.
pub(super) const ROWS_PER_MESSAGE: usize = 1000;
/// The most pulls that a late node may leave unanswered. It serves them all when it catches up, even if the workers have left.
const MAX_LATE_PULLS: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// The watches, which go to all peers.
    watches: Vec<Request>,
    requests: BTreeMap<NodeIndex, Vec<Request>>,
    reports: BTreeMap<NodeIndex, Reports>,
    /// The nodes that must answer the next request.
    to_answer: NodeSet,
    is_for_all: bool,
    last_request_id: u64,
    /// The unanswered requests of each node that has any, oldest first, and when they were sent.
    open: BTreeMap<NodeIndex, VecDeque<(u64, UnixMillis)>>,
    /// The request ID of each unanswered pull from a late node, oldest first.
    late_pulls: BTreeMap<NodeIndex, VecDeque<u64>>,
}

#[derive(Debug, Default)]
struct Reports {
    /// The request that they answer, or 0.
    request_id: u64,
    rows: Vec<Report>,
}

impl Outbox {
    /// Returns the ID of the request that leaves at the end of this step.
    pub(super) fn next_request_id(&self) -> u64 {
        self.last_request_id + 1
    }

    /// Adds a watch. Returns the ID of its request.
    pub(super) fn watch(&mut self, request: Request) -> u64 {
        self.watches.push(request);
        self.is_for_all = true;
        self.next_request_id()
    }

    pub(super) fn request(&mut self, node: NodeIndex, request: Request) {
        self.requests.entry(node).or_default().push(request);
    }

    /// Counts a pull of this step from a late node, and has that node answer.
    pub(super) fn note_late_pull(&mut self, node: NodeIndex) {
        let request_id = self.next_request_id();
        self.to_answer.insert(node);
        self.late_pulls.entry(node).or_default().push_back(request_id);
    }

    /// Whether a late node may be sent another pull.
    pub(super) fn allows_late_pull(&self, node: NodeIndex) -> bool {
        self.late_pulls.get(&node).is_none_or(|pulls| pulls.len() < MAX_LATE_PULLS)
    }

    pub(super) fn report(&mut self, node: NodeIndex, report: Report) {
        self.reports.entry(node).or_default().rows.push(report);
    }

    /// Answers a node's request, after the reports of this step.
    pub(super) fn answer(&mut self, node: NodeIndex, request_id: u64) {
        self.reports.entry(node).or_default().request_id = request_id;
    }

    pub(super) fn note_answer(&mut self, node: NodeIndex, request_id: u64) {
        if let Some(pulls) = self.late_pulls.get_mut(&node) {
            pulls.retain(|id| *id > request_id);
        }
        let Some(open) = self.open.get_mut(&node) else { return };
        while open.pop_front_if(|(id, _)| *id <= request_id).is_some() {}
        if open.is_empty() {
            self.open.remove(&node);
        }
    }

    /// Returns the nodes that have yet to answer a request with at most this ID.
    fn with_open_request(&self, request_id: u64) -> NodeSet {
        self.with_first_request(|id, _| id <= request_id)
            .union(self.to_answer.filter(|_| request_id > self.last_request_id))
    }

    fn with_first_request(&self, matches: impl Fn(u64, UnixMillis) -> bool) -> NodeSet {
        let nodes =
            self.open.iter().filter(|(_, open)| open.front().is_some_and(|(id, at)| matches(*id, *at)));
        nodes.fold(NodeSet::EMPTY, |set, (node, _)| set.union(NodeSet::only(*node)))
    }

    /// Whether all nodes have answered a request.
    #[inline]
    pub(super) fn is_answered(&self, request_id: u64) -> bool {
        request_id <= self.last_request_id
            && (self.open.is_empty() || self.with_open_request(request_id).is_empty())
    }

    pub(super) fn forget_requests(&mut self) {
        self.open.clear();
        self.late_pulls.clear();
    }

    #[inline]
    fn is_empty(&self) -> bool {
        !self.is_for_all && self.requests.is_empty() && self.reports.is_empty()
    }
}

impl Routing {
    /// Has all peers send the reports that they owe this node. Returns the ID of that request.
    pub(in crate::engine::delivery) fn request_answers(&mut self) -> u64 {
        self.outbox.is_for_all = true;
        self.outbox.next_request_id()
    }

    /// Returns the ID of the request to all peers that leaves at the end of this step, if there is one.
    pub(in crate::engine::delivery) fn request_in_outbox(&self) -> Option<u64> {
        self.outbox.is_for_all.then(|| self.outbox.next_request_id())
    }

    /// Whether this step has sent a pull to a late node, for which no claim waits.
    pub(in crate::engine::delivery) fn has_pulled_from_late_node(&self) -> bool {
        !self.outbox.to_answer.is_empty()
    }

    /// Whether a prompt peer has yet to answer a request to all peers.
    pub(in crate::engine::delivery) fn awaits_prompt_peers(&self, local: &Local, request_id: u64) -> bool {
        self.awaits(self.peers(local).prompt, request_id)
    }

    /// The same for any peer that may still answer in a moment.
    pub(in crate::engine::delivery) fn awaits_any_peer(&self, local: &Local, request_id: u64) -> bool {
        self.awaits(local.coordinators.peers().without(local.nodes.unawaited_peers()), request_id)
    }

    pub(super) fn awaits(&self, nodes: NodeSet, request_id: u64) -> bool {
        let is_unsent = request_id > self.outbox.last_request_id;
        !(if is_unsent { nodes } else { nodes.intersection(self.outbox.with_open_request(request_id)) })
            .is_empty()
    }

    /// Returns the nodes that have left a request unanswered for longer than a worker waits.
    pub(in crate::engine::delivery) fn overdue_peers(&self, local: &Local) -> NodeSet {
        self.outbox.with_first_request(|_, at| at + local.nodes.answer_timeout() <= local.store.now)
    }

    /// Tells nodes that they must watch their queues anew.
    pub(super) fn announce_loss(&mut self, local: &mut Local, nodes: NodeSet, out: &mut Effects) {
        let nodes = if self.reporting.has_ignored_watch {
            nodes
        } else {
            nodes.intersection(self.reporting.watchers)
        };
        self.send(
            local,
            nodes,
            &Message::HaveJobs { request_id: 0, follows_loss: true, rows: Vec::new() },
            out,
        );
    }

    pub(super) fn send(
        &mut self,
        local: &mut Local,
        nodes: NodeSet,
        message: &Message<'static>,
        out: &mut Effects,
    ) {
        self.totals.messages += u64::from(nodes.len());
        local.nodes.send_if_supported(nodes, message, out);
    }

    /// Sends rows to a node. `message` gets each part of them, and whether it is the last.
    fn send_rows<Row>(
        &mut self,
        local: &mut Local,
        node: NodeIndex,
        rows: Vec<Row>,
        message: impl Fn(Vec<Row>, bool) -> Message<'static>,
        out: &mut Effects,
    ) {
        let mut rest = rows;
        loop {
            let later = rest.split_off(rest.len().min(ROWS_PER_MESSAGE));
            self.totals.messages += 1;
            local.nodes.send(node, Outgoing::Other(Box::new(message(rest, later.is_empty()))), out);
            if later.is_empty() {
                return;
            }
            rest = later;
        }
    }

    fn send_requests(&mut self, local: &mut Local, out: &mut Effects) {
        let (peers, outbox) =
            (local.coordinators.peers().intersection(local.nodes.request_recipients()), &mut self.outbox);
        let (watches, mut requests) =
            (std::mem::take(&mut outbox.watches), std::mem::take(&mut outbox.requests));
        let mut to_answer = std::mem::take(&mut outbox.to_answer);
        let is_for_all = std::mem::take(&mut outbox.is_for_all);
        outbox.last_request_id += u64::from(is_for_all || !to_answer.is_empty());
        if is_for_all {
            to_answer = peers;
            peers.iter().for_each(|node| requests.entry(node).or_default().extend(watches.iter().cloned()));
        }
        for (node, rows) in requests.into_iter().filter(|(node, _)| peers.contains(*node)) {
            let id = if to_answer.contains(node) { self.outbox.last_request_id } else { 0 };
            if id != 0 {
                self.outbox.open.entry(node).or_default().push_back((id, local.store.now));
            }
            let message =
                |rows, is_last| Message::WantJobs { request_id: if is_last { id } else { 0 }, rows };
            self.send_rows(local, node, rows, message, out);
        }
    }

    fn send_reports(&mut self, local: &mut Local, out: &mut Effects) {
        for (node, Reports { request_id: id, mut rows }) in std::mem::take(&mut self.outbox.reports) {
            if local.nodes.request_recipients().contains(node) {
                if local.nodes.runs_last_release(node) {
                    // It would read this flag as `has_workers`.
                    rows.iter_mut().for_each(|row| row.supply.takes_turns = false);
                }
                let message = |rows, is_last| Message::HaveJobs {
                    request_id: if is_last { id } else { 0 },
                    follows_loss: false,
                    rows,
                };
                self.send_rows(local, node, rows, message, out);
            }
        }
    }
}

impl Delivery {
    /// Whether this step has messages to send, or answers for the clients that ask.
    #[inline]
    pub(crate) fn has_messages(&self) -> bool {
        !self.routing.outbox.is_empty() || !self.permit_outbox.is_empty() || self.asking.has_reports
    }

    /// Sends the requests and reports of this step.
    #[inline]
    pub(crate) fn send_messages(&mut self, local: &mut Local, out: &mut Effects) {
        if !self.permit_outbox.is_empty() {
            self.send_permit_messages(local, out);
        }
        if !self.routing.outbox.is_empty() {
            self.routing.send_reports(local, out);
            self.routing.send_requests(local, out);
        }
    }
}
