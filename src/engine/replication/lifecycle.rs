//! Dispatches changes of the cluster and of this node to the parts of replication, and runs their background work.
//!
//! The router calls this file. `mod.rs` defines the terms, and lists the files that implement each part.

use super::add_variants::batch_parts::BatchParts;
use super::add_variants::sequence::Sequencer;
use super::adding::pending::Requester;
use super::adding::pipelines::Pipelines;
use super::drain::outcome_transfer::OutcomeTransfer;
use super::repair::Repairs;
use super::repair::bootstrap::Bootstrap;
use super::repair::resync::Resync;
use super::{Replicator, handoff};
use crate::engine::api::{Effects, Refusal};
use crate::engine::cluster::references::NodeReferences;
use crate::engine::local::Local;
use crate::engine::runtime::{Bulk, Lifecycle, QueueId, WaitsFor};
use crate::engine::store::{Phase, Store, Usage};
use crate::types::{NodeIndex, UnixMillis};

impl Replicator {
    /// Acts on what a tick of the cluster has found out about the other nodes.
    pub(crate) fn nodes_were_checked(&mut self, local: &mut Local) {
        self.takeovers.follow_tick(&mut local.store);
        self.repairs.follow_refusals(local);
    }

    /// Passes a change of the cluster, or of this node, to the parts of replication that it concerns.
    pub(crate) fn on_lifecycle(&mut self, local: &mut Local, event: &Lifecycle, out: &mut Effects) {
        match *event {
            Lifecycle::NodeBack(node) => {
                local.nodes.references.note_unchecked(node);
                self.peer_is_back(&mut local.store, node);
            }
            Lifecycle::NodeAnswers(node) => {
                self.batch_parts.repeat_withdrawals(local, node, out);
                self.body_requests.send_postponed(local, node, out);
                self.repeat_bids(local, node, out);
                self.on_link_answered(local, node, out);
                self.bootstrap.begin(local);
            }
            Lifecycle::NodeMeetsAgain(node) => self.member_meets_again(&mut local.store, node),
            Lifecycle::NodeSuspected(node) => self.peer_has_failed(&mut local.store, node),
            Lifecycle::NodeFailed(node) => {
                self.takeovers.check_owners_now(&mut local.store);
                self.peer_has_failed(&mut local.store, node);
            }
            Lifecycle::NodeForgotten(node) => {
                self.drain.forget_node(node);
                self.bids.forget_node(node);
                self.numbering.reset(&mut local.store);
                self.recovery.forget_node(node);
                self.takeovers.forget_node(&mut local.store, node);
                self.peer_is_forgotten(&mut local.store, node);
                // The open offers refer to the node's row, which may be reused, so the transfer starts again.
                if local.nodes.is_leaving() {
                    self.begin_outcome_transfer(&mut local.store);
                }
            }
            Lifecycle::Leaving(true) => self.begin_drain(&mut local.store),
            Lifecycle::Removed => self.resignation.begin(&mut local.store),
            Lifecycle::Restored => {
                // Jobs that other nodes hold too may have ended while this node was down, so it must not take
                // them yet.
                if local.store.jobs.iter().any(|(_, job)| job.is_shared() && job.phase != Phase::Ended) {
                    local.nodes.begin_restart_hold(local.store.now);
                }
                self.takeovers.restored(&mut local.store);
                if local.nodes.is_leaving() {
                    self.begin_drain(&mut local.store);
                }
            }
            Lifecycle::Leaving(false) => {
                self.drain.stop();
                self.outcome_transfer = OutcomeTransfer::default();
            }
            Lifecycle::Flushed => {
                self.pending.clear();
                self.pipelines = Pipelines::default();
                self.batches.clear();
                self.batch_parts = BatchParts::default();
                self.bids.clear(&mut local.store);
                self.takeovers.clear();
                self.repairs = Repairs::default();
                self.numbering.reset(&mut local.store);
                self.sequencer = Sequencer::default();
            }
            Lifecycle::CoordinatorsChanged | Lifecycle::PolicyChanged => {}
        }
    }

    /// Answers NOREPL to the adds that still wait for replicas when this node stops, and withdraws their replicas. A
    /// producer that gets no answer would add the jobs a second time.
    pub(crate) fn refuse_open_adds(&mut self, local: &mut Local, out: &mut Effects) {
        let ids = Vec::from_iter(self.pending.jobs().into_iter().map(|index| local.store.jobs[index].id));
        for id in ids {
            // The refusal of a batch removes all its jobs.
            if let Some(index) = local.store.jobs.find(&id)
                && local.store.jobs[index].phase == Phase::Replicating
                && matches!(self.pending.of(index).requester, Requester::Client(_) | Requester::Batch(_))
            {
                self.fail_replication(local, index, Refusal::NotReplicated, out);
            }
        }
    }

    /// Handles STOPPING: a node is shutting down, so its jobs can be taken over at once.
    pub(crate) fn stopping_message(&mut self, local: &mut Local, sender: NodeIndex) {
        local.nodes.stopping_message(sender, local.store.now);
        self.takeovers.check_owners_now(&mut local.store);
    }

    /// Applies the setting `cluster-fast-takeover`.
    pub(crate) fn set_fast_takeover(&mut self, store: &mut Store, is_fast: bool) {
        if std::mem::replace(&mut self.takeovers.is_fast, is_fast) != is_fast {
            self.takeovers.scan_all(store);
        }
    }

    /// Discards the references to other nodes, after CLUSTER RESET has freed their rows in the node table.
    pub(crate) fn reset_repair(&mut self, local: &mut Local) {
        self.resync = Resync::default();
        self.bootstrap = Bootstrap::default();
        local.nodes.references = NodeReferences::default();
    }

    /// Returns when replication next has background work.
    pub(crate) fn next_replication_work(&self, local: &Local) -> Option<UnixMillis> {
        let has_jobs = local.store.jobs.len() + self.outcomes_to_hand_over(local) > 0;
        let times = [
            self.resync.next_deadline().filter(|_| local.rt.windows.is_open(Bulk::Resync)),
            self.repairs.next_deadline().filter(|_| local.rt.windows.is_open(Bulk::Repair)),
            self.shortage_scan.next_deadline(),
            self.bootstrap.next_deadline(),
            local.nodes.references.next_check(),
            self.drain.next_deadline(has_jobs).filter(|_| local.rt.windows.is_open(Bulk::Drain)),
            self.sequencer.next_deadline(),
            self.bids.next_deadline(),
            self.takeovers.next_deadline(),
            self.resignation.next_deadline(),
            self.batch_parts.next_deadline(),
            self.numbering.next_deadline(),
        ];
        times.into_iter().flatten().min()
    }

    /// Does a bounded amount of each kind of background work that is due.
    pub(crate) fn do_replication_work(&mut self, local: &mut Local, out: &mut Effects) {
        self.numbering.advance(local, out);
        self.time_out_bids(local, out);
        self.continue_takeovers(local, out);
        self.continue_resigning(local);
        // Read first, because `continue_resync` may finish its scan.
        let was_resyncing = self.resync.follows_node_change();
        self.continue_resync(local, out);
        self.shortage_scan.advance(local, was_resyncing);
        if !self.shortage_scan.shortage(local).is_outdated {
            local.nodes.references.note_all_checked();
        }
        self.continue_repairs(local, out);
        self.bootstrap.advance(local, out);
        self.continue_verification(local, out);
        self.continue_drain(local, out);
        self.ask_for_clocks(local, out);
        self.batch_parts.expire(&mut local.store);
    }

    /// Deletes the job or batch whose producer has disconnected while waiting for replicas.
    pub(crate) fn producer_gone(&mut self, local: &mut Local, what: WaitsFor, out: &mut Effects) {
        match what {
            WaitsFor::Replicas(job) => self.abandon(local, job, out),
            WaitsFor::Batch(batch) => {
                self.withdraw_batch(local, batch, out);
                self.abandon_batch(local, batch, out);
            }
            _ => {}
        }
    }

    /// Returns the capacity that jobs waiting for their replicas have reserved in a queue.
    pub(crate) fn reserved_in(&self, queue: QueueId) -> Usage {
        self.pending.reserved_in(queue)
    }

    /// Checks that exactly the jobs in `Phase::Replicating` have a registered wait, and that none is a successor.
    pub(crate) fn audit_pending(&self, store: &Store) -> Result<(), String> {
        let mut waiting = store.jobs.iter().filter(|(_, job)| job.phase == Phase::Replicating);
        if let Some((_, job)) = waiting.find(|(_, job)| handoff::is_successor(store, job)) {
            return Err(format!("successor {} waits for its replicas", job.id));
        }
        match store
            .jobs
            .iter()
            .find(|(index, job)| (job.phase == Phase::Replicating) != self.pending.is_waited_for(*index))
        {
            Some((_, job)) => Err(format!("job {} is {:?}, but its client disagrees", job.id, job.phase)),
            None => Ok(()),
        }
    }
}
