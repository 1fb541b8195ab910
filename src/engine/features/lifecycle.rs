//! Dispatches lifecycle events (changes of the cluster or of this node) to the features, and runs their background
//! work.

use super::FeatureSet;
use super::bulk::moving::Moves;
use super::bulk::purge_guard::{Guard, Purge};
use super::bulk::purge_names;
use crate::engine::admission::unique::KeyLookups;
use crate::engine::api::{ClientId, Effects};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::runtime::{Bulk, Lifecycle};
use crate::types::{Filter, UnixMillis};

impl FeatureSet {
    pub(crate) fn on_lifecycle(&mut self, local: &mut Local, event: &Lifecycle, out: &mut Effects) {
        if event.may_follow_lost_messages() {
            self.watch.messages_may_be_lost(&mut local.store);
            self.batches.messages_may_be_lost(local);
            self.commands.forwarded_commits.messages_may_be_lost(&mut local.store);
        }
        match *event {
            Lifecycle::NodeForgotten(node) => {
                self.global_queries.forget_node(node, local.store.now);
                self.statuses.forget_node(node);
                self.pages.forget_node(node, local.store.now);
                self.readings.forget_node(node, local.store.now);
                self.bulk.forget_node(node, local.store.now);
                self.moves.forget_node(node);
                self.purge_guard.forget_node(node, local.store.now);
                self.forwards.forget_node(node, local.store.now);
                local.store.agenda.work_by(local.store.now);
            }
            Lifecycle::PolicyChanged => {
                self.subscriptions.subscriptions_have_changed(&mut local.store);
                self.resumption.scan_for_suspended_jobs(&mut local.store);
            }
            Lifecycle::Restored => {
                if local.store.queues.policies.purges().len() > 0 {
                    // Loading has applied the purges. The pass only finds the topic jobs that still need them.
                    local.store.queues.policies.take_earliest_new_purge();
                    self.purges.request_pass(&mut local.store);
                    self.retirement.purges_were_stored(&mut local.store);
                }
                self.schedules.load_schedules(&mut local.store);
                self.subscriptions.subscriptions_have_changed(&mut local.store);
                self.missed_bindings.look_for_missed_bindings(&mut local.store);
            }
            Lifecycle::Flushed => {
                self.moves = Moves::default();
                self.commands.flush(local, out);
                self.replays.clear();
                self.watch = Default::default();
                self.batches.jobs_were_flushed(local, &mut self.watch, out);
                self.keyed_batches = Default::default();
                self.joining.jobs_were_flushed();
                self.bulk.jobs_were_flushed();
                self.schedules.load_schedules(&mut local.store);
            }
            Lifecycle::Leaving(true) => self.moves.stop_for_drain(),
            Lifecycle::NodeSuspected(_) | Lifecycle::CoordinatorsChanged => {
                self.bulk.give_up_on_silent_nodes(local)
            }
            Lifecycle::NodeBack(_)
            | Lifecycle::NodeAnswers(_)
            | Lifecycle::NodeMeetsAgain(_)
            | Lifecycle::Removed
            | Lifecycle::NodeFailed(_)
            | Lifecycle::Leaving(false) => {}
        }
    }

    /// Runs a client's purge of the queues that match `name`, as soon as that is safe.
    pub(crate) fn purge(
        &mut self,
        local: &mut Local,
        client: ClientId,
        name: &[u8],
        purge: Purge,
        guard: Guard,
        out: &mut Effects,
    ) {
        self.purge_guard.begin(local, &mut self.purges, client, name, purge, guard, out);
    }

    /// Runs QPURGE, unless its name is meant as that of a prefix's dead letters.
    pub(crate) fn purge_jobs(
        &mut self,
        local: &mut Local,
        client: ClientId,
        name: &[u8],
        filter: Option<Box<Filter>>,
        guard: Guard,
        out: &mut Effects,
    ) {
        if purge_names::is_doubtful(name) {
            // A transaction cannot wait for other nodes.
            if guard == Guard::Pending && !local.nodes.is_alone() {
                return self.global_queries.check_purge_name(local, client, name, filter, out);
            }
            let found = purge_names::queue_meant_by(&local.store, name).map(|id| local.store.queues.name(id));
            if let Some(refusal) = purge_names::refusal_of(name, found.as_slice()) {
                return out.reply(client, refusal);
            }
        }
        self.purge(local, client, name, Purge::Jobs(filter), guard, out);
    }

    /// Continues a QPURGE whose name all nodes have checked, unless its client has disconnected.
    pub(crate) fn purge_named(
        &mut self,
        local: &mut Local,
        client: ClientId,
        name: &[u8],
        filter: Option<Box<Filter>>,
        out: &mut Effects,
    ) {
        if local.rt.blocked.remove(client).is_some() {
            self.purge(local, client, name, Purge::Jobs(filter), Guard::Pending, out);
        }
    }

    /// Applies a purge of the queues that match `name`, from this or another node.
    pub(crate) fn queues_were_purged(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        name: &[u8],
        out: &mut Effects,
    ) {
        self.purges.queues_were_purged(local, replicator, name, out);
        self.retirement.purges_were_stored(&mut local.store);
        self.answer_purges(local, out);
    }

    fn answer_purges(&mut self, local: &mut Local, out: &mut Effects) {
        self.purges.take_finished().into_iter().for_each(|client| self.retirement.answer(local, client, out));
    }

    /// Returns when any feature next has background work.
    pub(crate) fn next_feature_work(&self, local: &Local) -> Option<UnixMillis> {
        let windows = &local.rt.windows;
        let has_transfers = self.transfers.has_work() && windows.is_open(Bulk::Policies);
        let scans = (self.purges.has_work() || self.resumption.has_work() || has_transfers)
            .then_some(local.store.now);
        // Moves and replays add jobs, which the start barrier holds back.
        let adding = [
            self.moves.next_deadline().filter(|_| windows.is_open(Bulk::Move)),
            self.replays.next_deadline(),
        ];
        let times = [
            scans,
            self.purge_guard.next_deadline(),
            self.retirement.next_deadline(),
            adding.into_iter().flatten().min().filter(|_| !local.rt.is_joining),
            self.missed_bindings.next_deadline().filter(|_| windows.is_open(Bulk::Move)),
            self.watch.next_deadline(),
            self.batches.next_deadline(),
            self.schedules.next_deadline(),
            self.shipments.next_deadline().filter(|_| windows.is_open(Bulk::Shipment)),
            self.readings.next_deadline(),
            self.global_queries.next_deadline(),
            self.statuses.next_deadline(),
            self.keyed_batches.next_deadline(),
            self.pages.next_deadline(),
            self.forwards.next_deadline(),
            self.commands.forwarded_commits.next_deadline(local),
            self.joining.next_deadline(),
            self.catch_ups.next_deadline(),
            self.bulk.next_deadline(windows.is_open(Bulk::ByState)),
            self.subscriptions.next_deadline(),
        ];
        times.into_iter().flatten().min().map(|at| at.max(local.store.now))
    }

    /// Runs one bounded batch of each feature's due work.
    pub(crate) fn do_feature_work(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        searches: &mut KeyLookups,
        out: &mut Effects,
    ) {
        self.purges.continue_purging(local, replicator, out);
        self.answer_purges(local, out);
        self.purge_guard.continue_due(local, &mut self.purges, out);
        self.retirement.continue_retiring(local, &mut self.purges, out);
        self.resumption.resume_suspended_jobs(&mut local.store);
        self.missed_bindings.hand_off_missed_jobs(local, replicator, out);
        self.continue_watching(local, replicator, out);
        self.schedules.run_schedules(local, replicator, searches, out);
        self.moves.continue_moves(local, replicator, out);
        self.shipments.continue_shipping(local, out);
        if !local.rt.is_joining {
            self.replays.continue_replays(local, replicator, searches, &mut self.readings, out);
        }
        for page in self.readings.continue_reads(local, out) {
            self.replays.replay_page(local, replicator, searches, page, out);
        }
        self.global_queries.continue_requests(local, out);
        self.statuses.continue_inquiries(local, out);
        self.keyed_batches.continue_batches(local, replicator, searches, out);
        self.pages.time_out_pages(local, out);
        self.forwards.time_out_forwards(local, out);
        self.commands.forwarded_commits.continue_forwarding(local, out);
        for (client, request) in self.joining.continue_joining(local, out) {
            request.run(|request| self.add(local, replicator, searches, client, request, out));
        }
        self.transfers.continue_transfers(local, out);
        self.catch_ups.continue_catch_ups(local, &self.transfers, out);
        self.continue_chains(local, replicator, searches, out);
        self.bulk.continue_bulk(local, replicator, out);
        self.bulk.start_waiting_bulk(local, replicator, out);
        self.subscriptions.check_subscriptions(local, replicator, &mut self.bulk, out);
    }
}
