//! What the features do when the cluster or this node changes, and their background work.

use super::FeatureSet;
use super::bulk::moving::Moves;
use crate::engine::admission::unique::Searches;
use crate::engine::api::effect::Effects;
use crate::engine::replication::Replicator;
use crate::engine::runtime::event::Lifecycle;
use crate::engine::store::Store;
use crate::types::UnixMillis;

impl FeatureSet {
    pub(crate) fn features_hear(&mut self, store: &mut Store, event: &Lifecycle, out: &mut Effects) {
        match *event {
            Lifecycle::NodeForgotten(node) => {
                self.questions.forget_node(node, store.rt.now);
                self.pages.forget_node(node, store.rt.now);
                self.readings.forget_node(node, store.rt.now);
                self.bulk.forget_node(node, store.rt.now);
                self.moves.forget_node(node);
                self.forwards.forget_node(node, store.rt.now);
                store.rt.work_by(store.rt.now);
            }
            Lifecycle::PolicyChanged => {
                self.subscriptions.subscriptions_have_changed(store);
                self.resumption.look_for_suspended_jobs(store);
            }
            Lifecycle::Restored => {
                self.schedules.load_schedules(store);
                self.subscriptions.subscriptions_have_changed(store);
                self.missed_bindings.look_for_missed_bindings(store);
            }
            Lifecycle::Flushed => {
                self.moves = Moves::default();
                self.commands.flush(store, out);
                self.replays.clear();
                self.end_waits.forget_subscriptions(store);
                self.joining.jobs_were_flushed();
                self.bulk.jobs_were_flushed();
                self.schedules.load_schedules(store);
            }
            Lifecycle::Leaving(true) => self.moves.stop_for_drain(),
            Lifecycle::NodeBack(_)
            | Lifecycle::NodeAnswers(_)
            | Lifecycle::NodeMeetsAgain(_)
            | Lifecycle::NodeFailed(_)
            | Lifecycle::CatchingUp(_)
            | Lifecycle::CoordinatorsChanged
            | Lifecycle::Leaving(false) => {}
        }
    }

    /// When a feature has background work next.
    pub(crate) fn next_feature_work(&self, store: &Store) -> Option<UnixMillis> {
        let scans = (self.purges.has_work() || self.resumption.has_work() || self.transfers.has_work())
            .then_some(store.rt.now);
        // Moves and replays add jobs, which the start barrier holds back.
        let adding = [self.moves.next_deadline(), self.replays.next_deadline()];
        let times = [
            scans,
            adding.into_iter().flatten().min().filter(|_| !store.rt.is_joining),
            self.missed_bindings.next_deadline(),
            self.end_waits.next_deadline(),
            self.schedules.next_deadline(),
            self.shipments.next_deadline(),
            self.readings.next_deadline(),
            self.questions.next_deadline(),
            self.pages.next_deadline(),
            self.forwards.next_deadline(),
            self.joining.next_deadline(),
            self.catch_ups.next_deadline(),
            self.bulk.next_deadline(),
            self.subscriptions.next_deadline(),
        ];
        times.into_iter().flatten().min().map(|at| at.max(store.rt.now))
    }

    pub(crate) fn do_feature_work(
        &mut self,
        store: &mut Store,
        replicator: &mut Replicator,
        searches: &mut Searches,
        out: &mut Effects,
    ) {
        self.purges.go_on_purging(store, replicator, out);
        self.resumption.resume_suspended_jobs(store);
        self.missed_bindings.hand_off_missed_jobs(store, replicator, out);
        self.end_waits.poll_for_due_ends(store, out);
        self.schedules.run_schedules(store, replicator, searches, out);
        self.moves.continue_moves(store, replicator, out);
        self.shipments.go_on_shipping(store, out);
        if !store.rt.is_joining {
            self.replays.continue_replays(store, replicator, searches, &mut self.readings, out);
        }
        for page in self.readings.continue_readings(store, out) {
            self.replays.replay_page(store, replicator, searches, page, out);
        }
        self.questions.continue_questions(store, out);
        self.pages.time_out_pages(store, out);
        self.forwards.time_out_forwards(store, out);
        for (client, request) in self.joining.continue_joining(store, out) {
            request.run(|request| self.add(store, replicator, searches, client, request, out));
        }
        self.transfers.continue_transfers(store, out);
        self.catch_ups.continue_catch_ups(store, &self.transfers, out);
        self.continue_chains(store, replicator, searches, out);
        self.bulk.continue_bulk(store, replicator, out);
        self.bulk.start_waiting_bulk(store, replicator, out);
        self.subscriptions.look_at_subscriptions(store, replicator, &mut self.bulk, out);
    }
}
