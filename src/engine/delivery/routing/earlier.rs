//! Routes jobs to and from the nodes of 0.12.0, during a rolling upgrade.
//!
//! Their busy workers watch and pull one queue at a time, with PULL and SUPPLY, and find the queues of a prefix with ASKNAMES. This
//! file translates those messages in both directions.
//!
//! Their idle workers rely on each queue's coordinator instead. A node reports its demand (SEEK, POLL) or its supply (OFFER) to
//! it, and the coordinator sends a CALL to a supplier. So while such a node is a member, this one offers its jobs, answers calls,
//! and keeps the *directory* of the queues that it coordinates.

use std::collections::BTreeMap;

use super::Routing;
use super::outbox::ROWS_PER_MESSAGE;
use super::reporting::{supply_of, watchers_mut};
use crate::bus::routing::{Availability, EarlierPull, Pull, Report, Request, Supply, Want};
use crate::bus::{MAX_JOBS, Matching, Message};
use crate::engine::api::Effects;
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::suppliers::WATCH_LIFETIME;
use crate::engine::timeouts::LAG_TIMEOUT;
use crate::types::{Ctime, NodeId, NodeIndex, NodeSet, UnixMillis};

/// The directory is emptied when it has this many queues. All nodes repeat their reports within half a minute.
const MAX_DIRECTORY_QUEUES: usize = 100_000;

/// How many jobs each node seeks and offers, by queue.
#[derive(Debug, Default)]
pub(super) struct Directory(BTreeMap<Box<[u8]>, Entry>);

#[derive(Debug, Default)]
struct Entry {
    sought: BTreeMap<NodeId, u32>,
    offered: BTreeMap<NodeId, u32>,
}

impl Directory {
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

impl Routing {
    pub(super) fn send_earlier_requests(
        &mut self,
        local: &mut Local,
        node: NodeIndex,
        rows: Vec<Request>,
        out: &mut Effects,
    ) {
        for Request { name, want } in rows {
            let (queue, watch) =
                (name.into_vec().into(), EarlierPull { min_priority: i64::MIN, ..EarlierPull::default() });
            let message = match want {
                Want::Reports => Message::Pull { queue, pull: EarlierPull { is_first: true, ..watch } },
                Want::ReportsByPrefix => Message::AskNames { prefix: queue },
                Want::Jobs(Pull { needed, extra, min_priority, .. }) => {
                    let min_priority = min_priority.unwrap_or(i64::MIN);
                    Message::Pull {
                        queue,
                        pull: EarlierPull { needed, extra, min_priority, is_awaited: true, ..watch },
                    }
                }
                Want::Nothing { .. } => continue,
            };
            self.send(local, NodeSet::only(node), &message, out);
        }
    }

    pub(super) fn send_earlier_reports(
        &mut self,
        local: &mut Local,
        node: NodeIndex,
        rows: Vec<Report>,
        out: &mut Effects,
    ) {
        for Report { queue, supply, .. } in rows {
            let message =
                Message::Supply { queue: queue.into_vec().into(), supply, is_answer: false, following: 0 };
            self.send(local, NodeSet::only(node), &message, out);
        }
    }
}

impl Delivery {
    /// Handles a routing message of 0.12.0.
    pub(crate) fn earlier_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        message: Message<'_>,
        out: &mut Effects,
    ) {
        let from = local.nodes.id(sender);
        match message {
            Message::Pull { queue, pull } => self.earlier_pull(local, sender, &queue, pull, out),
            Message::Supply { queue, supply, is_answer, .. } => {
                let report = earlier_report(&queue, supply, if is_answer { u32::MAX } else { 0 });
                self.have_jobs(local, sender, (0, false), vec![report]);
            }
            Message::AskNames { prefix } => {
                self.patterns.touch(&mut local.store, &prefix);
                let queues = &local.store.queues;
                let with_jobs = queues
                    .with_jobs(&prefix)
                    .filter(|id| queues.queue(*id).is_some_and(|queue| queue.spare_count() > 0));
                let names = Vec::from_iter(with_jobs.take(ROWS_PER_MESSAGE).map(|id| queues.name(id).into()));
                self.routing.send(
                    local,
                    NodeSet::only(sender),
                    &Message::Names { prefix: prefix.to_vec().into(), names },
                    out,
                );
            }
            Message::Names { names, .. } => {
                let supply = Supply {
                    availability: Availability::Ready,
                    oldest: Ctime::at(local.store.now),
                    ..Supply::default()
                };
                let is_known = |name: &[u8]| {
                    local.store.queues.find_queue(name).is_some_and(|(_, queue)| {
                        queue.suppliers().iter().any(|it| it.node == sender && it.supply.ready_jobs() > 0)
                    })
                };
                let rows = names
                    .iter()
                    .filter(|name| !is_known(name))
                    .map(|name| earlier_report(name, supply, 0))
                    .collect();
                self.have_jobs(local, sender, (0, false), rows);
            }
            Message::Match { queue, word } => self.match_message(local, from, &queue, word, out),
            Message::PollMany { queue, jobs } => {
                self.call_suppliers(local, &queue, Some((from, jobs.clamp(1, MAX_JOBS))), out)
            }
            Message::Reports { reports } => {
                for report in reports {
                    report
                        .messages()
                        .for_each(|word| self.match_message(local, from, &report.queue, word, out));
                }
            }
            _ => unreachable!("the caller has handled the others"),
        }
    }

    fn earlier_pull(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        name: &[u8],
        pull: EarlierPull,
        out: &mut Effects,
    ) {
        let EarlierPull { needed, extra, min_priority, is_awaited, .. } = pull;
        let queue_id = local.store.queues.find_queue(name).map(|(queue_id, _)| queue_id);
        if needed == 0 {
            // This is its periodic pull, which only a node without workers answers.
            (extra > 0).then(|| self.need_jobs(local, sender, name, extra, out));
        } else if let Some(queue_id) = queue_id {
            let pull = Pull { needed, extra, min_priority: Some(min_priority), ..Pull::default() };
            self.send_pulled_jobs(local, queue_id, sender, pull, out);
        }
        self.routing.add_watcher(local, sender, name);
        if is_awaited {
            let supply = queue_id.map_or(Supply::default(), |queue_id| supply_of(local, queue_id));
            let answer =
                Message::Supply { queue: name.to_vec().into(), supply, is_answer: true, following: 0 };
            self.routing.send(local, NodeSet::only(sender), &answer, out);
        }
    }

    /// Offers a queue's jobs to its coordinator, unless the last offer still stands.
    pub(super) fn offer_to_coordinator(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) {
        let (jobs, now) = (supply_of(local, queue_id).ready_jobs(), local.store.now);
        let Some(coordinator) = local.routing_coordinator(queue_id).filter(|_| jobs > 0) else { return };
        let due = &mut watchers_mut(&mut local.store, queue_id).coordinator_offer_due;
        let is_due = *due <= now;
        *due = if is_due { now + WATCH_LIFETIME } else { *due };
        let review_at = *due;
        self.review_queue_by(&mut local.store, queue_id, review_at);
        if is_due {
            let name = local.store.queues.name(queue_id).to_vec();
            self.send_or_handle(local, coordinator, &name, Matching::Offer { jobs }, out);
        }
    }

    /// Handles a replica whose flag offers its job, if this node is the queue's coordinator.
    pub(crate) fn offered_with_replica(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        by: NodeIndex,
        out: &mut Effects,
    ) {
        if local.store.queues.has_jobs(queue_id)
            && local.routing_coordinator(queue_id) == Some(local.nodes.me())
        {
            let name = local.store.queues.name(queue_id).to_vec();
            self.match_message(local, local.nodes.id(by), &name, Matching::Offer { jobs: 1 }, out);
        }
    }

    fn send_or_handle(
        &mut self,
        local: &mut Local,
        to: NodeId,
        name: &[u8],
        word: Matching,
        out: &mut Effects,
    ) {
        match local.nodes.find_member(&to) {
            Some(node) => self.routing.send(
                local,
                NodeSet::only(node),
                &Message::Match { queue: name.to_vec().into(), word },
                out,
            ),
            None if to == local.nodes.me() => self.match_message(local, to, name, word, out),
            None => {}
        }
    }

    fn match_message(
        &mut self,
        local: &mut Local,
        from: NodeId,
        name: &[u8],
        word: Matching,
        out: &mut Effects,
    ) {
        if let Matching::Call { node, jobs, is_poll } = word {
            return self.answer_call(local, (from, name), (node, jobs, is_poll), out);
        }
        let directory = &mut self.routing.directory.0;
        if directory.len() >= MAX_DIRECTORY_QUEUES {
            directory.clear();
        }
        let Entry { sought, offered } = directory.entry(name.into()).or_default();
        let mut seek = |node, change: &dyn Fn(u32) -> u32| {
            _ = sought.insert(node, change(sought.get(&node).copied().unwrap_or(0)))
        };
        let mut poll = None;
        match word {
            Matching::Seek { jobs, in_all } => {
                seek(from, &|before| if in_all { jobs } else { before.saturating_add(jobs) })
            }
            Matching::Withdraw { jobs } => seek(from, &|before| before.saturating_sub(jobs)),
            Matching::Offer { jobs } => _ = offered.insert(from, jobs),
            Matching::Poll => poll = Some((from, 1)),
            Matching::Missing { node, jobs, is_poll } => {
                offered.remove(&from);
                poll = is_poll.then_some((node, jobs));
                seek(node, &|before| before.saturating_add(if is_poll { 0 } else { jobs }));
            }
            _ => {}
        }
        self.call_suppliers(local, name, poll, out);
    }

    /// As the coordinator, answers a poll, and sends a CALL for each pair of a supplier and a node that seeks jobs.
    fn call_suppliers(
        &mut self,
        local: &mut Local,
        name: &[u8],
        poll: Option<(NodeId, u32)>,
        out: &mut Effects,
    ) {
        let Entry { mut sought, mut offered } = self.routing.directory.0.remove(name).unwrap_or_default();
        let is_available =
            |node: &NodeId| local.coordinators.is_available(&local.nodes, node, local.store.now);
        let mut messages = Vec::new();
        let mut call = |node: NodeId, wanted: u32, is_poll: bool| {
            let supplier = offered
                .iter_mut()
                .find(|(supplier, jobs)| **jobs > 0 && **supplier != node && is_available(supplier));
            let (supplier, jobs) = supplier?;
            let called = wanted.min(*jobs);
            *jobs -= called;
            messages.push((*supplier, Matching::Call { node, jobs: called, is_poll }));
            Some(called)
        };
        let unanswered = poll.filter(|(node, jobs)| call(*node, *jobs, true).is_none());
        for (node, jobs) in sought.iter_mut().filter(|(node, _)| is_available(node)) {
            while *jobs > 0
                && let Some(called) = call(*node, *jobs, false)
            {
                *jobs -= called;
            }
        }
        messages.extend(unanswered.map(|(node, _)| (node, Matching::Nothing)));
        [&mut sought, &mut offered].into_iter().for_each(|nodes| nodes.retain(|_, jobs| *jobs > 0));
        if !sought.is_empty() || !offered.is_empty() {
            self.routing.directory.0.insert(name.into(), Entry { sought, offered });
        }
        messages.into_iter().for_each(|(to, word)| self.send_or_handle(local, to, name, word, out));
    }

    /// Sends the jobs that a coordinator calls for, and reports the rest as MISSING.
    fn answer_call(
        &mut self,
        local: &mut Local,
        (from, name): (NodeId, &[u8]),
        (node, jobs, is_poll): (NodeId, u32, bool),
        out: &mut Effects,
    ) {
        let mut sent = 0;
        if let Some((queue_id, _)) = local.store.queues.find_queue(name) {
            if let Some(member) = local.nodes.find_member(&node) {
                sent = self.send_pulled_jobs(
                    local,
                    queue_id,
                    member,
                    Pull { needed: jobs, ..Pull::default() },
                    out,
                );
            }
            // A node that cannot be sent jobs would be called for again at once.
            let is_stuck = sent == 0 && supply_of(local, queue_id).jobs > 0;
            let due = if is_stuck { local.store.now + LAG_TIMEOUT } else { UnixMillis(0) };
            watchers_mut(&mut local.store, queue_id).coordinator_offer_due = due;
            local.store.agenda.mark_ready(queue_id);
        }
        if if is_poll { sent == 0 } else { sent < jobs } {
            self.send_or_handle(
                local,
                from,
                name,
                Matching::Missing { node, jobs: jobs - sent, is_poll },
                out,
            );
        }
    }
}

/// Has a queue's jobs offered again, because its coordinator may have changed.
pub(in crate::engine::delivery) fn offer_again(local: &mut Local, queue_id: QueueId) {
    if !local.coordinators.earlier_peers().is_empty() {
        watchers_mut(&mut local.store, queue_id).coordinator_offer_due = UnixMillis(0);
        local.store.agenda.mark_ready(queue_id);
    }
}

/// Completes a report of 0.12.0, which does not say how many jobs the node has, or whether it has workers.
fn earlier_report(queue: &[u8], supply: Supply, missing: u32) -> Report {
    let jobs = if supply.availability == Availability::Ready { MAX_JOBS } else { 0 };
    let supply = Supply { jobs, next_created: supply.oldest, has_workers: true, ..supply };
    Report { queue: queue.into(), supply, missing, is_offer: false }
}
