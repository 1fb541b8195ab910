//! Watches the queues and prefixes that local workers fetch from, and records the reports of the other nodes.
//!
//! A fetch renews the watches of its sources, and a timer those of the blocked clients. A watch does not end when its workers
//! turn busy, so a job costs no message for a worker's other queues.

use std::collections::BTreeMap;

use super::rules::{self, WatchState};
use super::{Peers, Routing};
use crate::bus::Message;
use crate::bus::routing::{Availability, Report, Request, Want};
use crate::engine::api::Effects;
use crate::engine::api::input::Via;
use crate::engine::delivery::Delivery;
use crate::engine::delivery::getjob::Sources;
use crate::engine::delivery::getjob::charges::intern_if_capacity;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::suppliers::Watch;
use crate::engine::store::{Queue, Store};
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};

/// After this time a watch is renewed.
const RENEW_AFTER: Millis = Millis(10_000);
/// Replaces that for a prefix while some member reports only the queues that it is asked about.
const RENEW_BY_POLLING_AFTER: Millis = Millis(1000);
/// For how many sources of blocked clients one run of background work renews the watches.
const SOURCES_PER_RUN: usize = 4096;
/// How many reported queues one message may create on a node without capacity, whose workers must still get jobs.
const QUEUES_BEYOND_CAPACITY: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Watching {
    /// The watches that were renewed before this request may not have reached all peers.
    valid_from: u64,
    /// When all watches begin anew.
    restart_at: Option<UnixMillis>,
    /// When the watches of the blocked clients are next renewed, and the slot of the first client.
    renewal: Option<(UnixMillis, u32)>,
    /// The nodes that were told that all workers are busy.
    told_busy: NodeSet,
    /// The link on which each node's last report came.
    pub(super) report_links: BTreeMap<NodeIndex, Via>,
}

impl Watching {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.renewal.map(|(at, _)| at).into_iter().chain(self.restart_at).min()
    }
}

impl Routing {
    #[inline]
    fn state_of(&self, watch: Watch, renew_after: Millis, now: UnixMillis) -> WatchState {
        rules::watch_state(watch, self.watching.valid_from, renew_after, now)
    }

    /// Whether this node knows that no other has a job of a queue.
    #[inline]
    pub(in crate::engine::delivery) fn is_alone_with(&self, queue: &Queue, now: UnixMillis) -> bool {
        queue.traffic.as_ref().map(|traffic| &traffic.suppliers).is_some_and(|suppliers| {
            suppliers.all().is_empty()
                && suppliers.incoming() == 0
                && self.state_of(suppliers.watch, RENEW_AFTER, now) == WatchState::Fresh
                && self.outbox.is_answered(suppliers.watch.begun_by)
        })
    }

    /// Has all watches begin anew at `at`, so that all reports are repeated.
    pub(super) fn watch_anew(&mut self, store: &mut Store, at: UnixMillis) {
        if at > store.now {
            self.watching.restart_at.get_or_insert(at);
        } else {
            let valid_from = self.outbox.next_request_id();
            let watching = &mut self.watching;
            (watching.valid_from, watching.restart_at, watching.renewal) = (valid_from, None, Some((at, 0)));
        }
        store.agenda.work_by(at);
    }

    /// Begins or renews a watch if that is due. Returns its former state.
    fn renew(
        &mut self,
        watch: &mut Watch,
        name: &[u8],
        want: Want,
        renew_after: Millis,
        now: UnixMillis,
    ) -> WatchState {
        let state = self.state_of(*watch, renew_after, now);
        if state != WatchState::Fresh {
            let request_id = self.outbox.watch(Request { name: name.into(), want });
            if state != WatchState::Due {
                (watch.begun_by, watch.has_lapsed) = (request_id, state == WatchState::Lapsed);
            }
            (watch.renewed_at, watch.renewed_by) = (now, request_id);
        }
        state
    }

    /// Declines the offers of a queue that no fetch has pulled.
    pub(super) fn decline_offers(&mut self, name: &[u8], nodes: NodeSet, is_busy: bool) {
        nodes.iter().for_each(|node| {
            self.outbox.request(node, Request { name: name.into(), want: Want::Nothing { is_busy } })
        });
        if is_busy {
            self.watching.told_busy = self.watching.told_busy.union(nodes);
        }
    }
}

impl Delivery {
    /// Watches the sources of a fetch, if one of the `considered` first ones needs that. Returns the request whose answers the
    /// fetch must await, because they may change its plan.
    pub(in crate::engine::delivery) fn watch_for_fetch<'a>(
        &mut self,
        local: &mut Local,
        sources: &impl Sources<'a>,
        queues: &mut [Option<QueueId>],
        considered: usize,
        wanted: u64,
        peers: Peers,
        out: &mut Effects,
    ) -> Option<u64> {
        let mut awaited = None;
        for (at, (source, queue_id)) in sources().zip(queues).enumerate() {
            // The later sources join a message that leaves anyway.
            if at >= considered && self.routing.request_in_outbox().is_none() {
                break;
            }
            let (watch, has_enough) = if let Some(prefix) = source.prefix() {
                (self.watch_prefix(local, prefix, out), false)
            } else {
                *queue_id = queue_id.or_else(|| intern_if_capacity(&mut local.store, source.text()));
                let Some(queue_id) = *queue_id else { continue };
                let watch = self.watch_queue(local, queue_id);
                (
                    watch,
                    local
                        .store
                        .queues
                        .queue(queue_id)
                        .is_some_and(|queue| u64::from(queue.candidate_count()) >= wanted),
                )
            };
            // The first fetch from a queue takes the local jobs at once. A worker that is seldom here must not keep doing so.
            if at < considered && (watch.has_lapsed || !has_enough) {
                awaited = awaited.max(Some(watch.begun_by));
            }
        }
        awaited.filter(|request_id| self.routing.awaits(peers.prompt, *request_id))
    }

    /// Watches the sources of a blocked client, and tells the nodes that take all workers for busy.
    pub(in crate::engine::delivery) fn watch_for_blocked(
        &mut self,
        local: &mut Local,
        slot: u32,
        out: &mut Effects,
    ) {
        self.watch_sources_of(local, slot, out);
        let at = local.store.now + prefix_renewal(local);
        local.store.agenda.work_by(self.routing.watching.renewal.get_or_insert((at, 0)).0);
        let told_busy = std::mem::take(&mut self.routing.watching.told_busy);
        if !told_busy.is_empty() {
            self.routing.send(local, told_busy, &Message::WantJobs { request_id: 0, rows: Vec::new() }, out);
        }
    }

    /// Renews the watches of the waiter in `slot`, if it is blocked. Returns for how many sources.
    fn watch_sources_of(&mut self, local: &mut Local, slot: u32, out: &mut Effects) -> usize {
        let Some(waiter) = self.waiters.in_slot(slot) else { return 0 };
        let (lines, prefixes) =
            (waiter.lines.len(), Vec::from_iter(waiter.prefixes().map(Box::<[u8]>::from)));
        for at in 0..lines {
            let queue_id = self.waiters.in_slot(slot).expect("it was found above").lines[at];
            self.watch_queue(local, queue_id);
            self.keep_asking_rc1_nodes(local, queue_id, out);
        }
        prefixes.iter().for_each(|prefix| _ = self.watch_prefix(local, prefix, out));
        lines + prefixes.len()
    }

    fn watch_queue(&mut self, local: &mut Local, queue_id: QueueId) -> Watch {
        let (queues, now) = (&mut local.store.queues, local.store.now);
        let mut watch = queues.open(queue_id, now).traffic_mut(now).suppliers.watch;
        let state = self.routing.renew(&mut watch, queues.name(queue_id), Want::Reports, RENEW_AFTER, now);
        let traffic = queues.open(queue_id, now).traffic_mut(now);
        traffic.suppliers.watch = watch;
        if state == WatchState::Lapsed {
            // An RC1 node may have returned, and does not know that workers wait here.
            traffic.all = Default::default();
        }
        watch
    }

    fn watch_prefix(&mut self, local: &mut Local, prefix: &[u8], out: &mut Effects) -> Watch {
        let (renew_after, now) = (prefix_renewal(local), local.store.now);
        let watch = &mut self.patterns.get(prefix).watch;
        let state = self.routing.renew(watch, prefix, Want::ReportsByPrefix, renew_after, now);
        let watch = *watch;
        if state != WatchState::Fresh {
            self.ask_rc1_nodes_by_prefix(local, prefix, out);
        }
        watch
    }

    /// Renews the watches of a batch of blocked clients, if that is due.
    pub(super) fn renew_due_watches(&mut self, local: &mut Local, out: &mut Effects) {
        let now = local.store.now;
        if self.routing.watching.restart_at.is_some_and(|at| at <= now) {
            self.routing.watch_anew(&mut local.store, now);
        }
        let Some((_, mut slot)) = self.routing.watching.renewal.take_if(|(at, _)| *at <= now) else { return };
        if local.nodes.is_alone() || self.waiters.is_empty() {
            return;
        }
        let mut sources = 0;
        while slot < self.waiters.slots() && sources < SOURCES_PER_RUN {
            (sources, slot) = (sources + self.watch_sources_of(local, slot, out).max(1), slot + 1);
        }
        let is_done = slot == self.waiters.slots();
        self.routing.watching.renewal =
            Some(if is_done { (now + prefix_renewal(local), 0) } else { (now, slot) });
    }

    /// Records the link of a HAVEJOBS. What an old link still delivers may replace newer reports, so after a change of links all
    /// reports are repeated.
    pub(crate) fn note_report_link(&mut self, store: &mut Store, sender: NodeIndex, via: Via) {
        if self.routing.watching.report_links.insert(sender, via).is_some_and(|before| before != via) {
            let now = store.now;
            self.routing.watch_anew(store, now);
        }
    }

    /// Handles HAVEJOBS.
    pub(crate) fn have_jobs(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        request_id: u64,
        follows_loss: bool,
        rows: Vec<Report>,
    ) {
        let mut spare_queues = QUEUES_BEYOND_CAPACITY;
        for report in rows {
            match self.queue_of_report(&mut local.store, &report, &mut spare_queues) {
                Some(queue_id) => self.record_report(local, sender, queue_id, &report),
                None if report.is_offer => {
                    self.routing.decline_offers(&report.queue, NodeSet::only(sender), false)
                }
                None => {}
            }
        }
        if follows_loss {
            let now = local.store.now;
            self.routing.watch_anew(&mut local.store, now);
        }
        if follows_loss || request_id != 0 {
            self.routing.outbox.note_answer(sender, if follows_loss { u64::MAX } else { request_id });
            self.asking.has_reports = true;
        }
    }

    /// Returns the queue of a report. Creates it if it has jobs and a watched prefix matches it.
    fn queue_of_report(
        &self,
        store: &mut Store,
        report: &Report,
        spare_queues: &mut usize,
    ) -> Option<QueueId> {
        if let Some((queue_id, _)) = store.queues.find_queue(&report.queue) {
            return Some(queue_id);
        }
        let is_watched = |prefix: &[u8]| {
            let watch = self.patterns.by_prefix.get(prefix).map(|pattern| pattern.watch);
            watch.is_some_and(|watch| rules::is_in_force(watch, store.now))
        };
        if report.supply.availability == Availability::NoJobs
            || !store.queues.prefixes_of(&report.queue).any(is_watched)
        {
            return None;
        }
        let queue_id = intern_if_capacity(store, &report.queue).or_else(|| {
            *spare_queues = spare_queues.checked_sub(1)?;
            Some(store.queues.intern(&report.queue))
        })?;
        store.queues.open(queue_id, store.now);
        Some(queue_id)
    }

    fn record_report(&mut self, local: &mut Local, sender: NodeIndex, queue_id: QueueId, report: &Report) {
        let (&Report { supply, missing, is_offer, .. }, now) = (report, local.store.now);
        let queue = local.store.queues.queue(queue_id).expect("the caller has found it");
        let follows_pull = queue.traffic.as_ref().is_some_and(|traffic| {
            traffic.suppliers.pulled_from.contains(sender) || now < traffic.watchers.keeps_until
        });
        let yields = follows_pull && supply.priority < queue.next_priority(&local.store.jobs);
        let yields_until = if yields { now + self.routing.peers(local).pull_period } else { UnixMillis(0) };
        let queue = local.store.queues.open(queue_id, now);
        queue.touch(now);
        let (acknowledged, suppliers) = (queue.acknowledged(), &mut queue.traffic_mut(now).suppliers);
        if let Some(supplier) = suppliers.record(sender, supply, acknowledged, now) {
            supplier.yields_until = yields_until;
        }
        suppliers.settle(sender, missing);
        if is_offer {
            suppliers.offers.insert(sender);
        }
        // A fetch that is resumed for one queue of the message must see the others too.
        local.store.queues.update_prefixes(queue_id, &local.store.jobs);
        local.store.agenda.mark_ready(queue_id);
    }
}

fn prefix_renewal(local: &Local) -> Millis {
    let must_poll = !local.nodes.rc1_members().is_empty();
    if must_poll { RENEW_BY_POLLING_AFTER } else { RENEW_AFTER }
}
