//! Handles the messages by which RC1 nodes, which know no owners, agree on who queues a job. `mod.rs` calls the
//! handlers.
//!
//! QUEUED and WORKING make their sender the owner in this node's record. ENQUEUE and YOURJOBS pass the job to this node.

use std::cmp::Ordering;

use super::super::Replicator;
use super::super::ownership::{self, live_job, rules};
use super::announce;
use crate::bus::{Counts, Notice, Totals, compare_for_job};
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::replication::adding::images::ownership_of;
use crate::engine::replication::send;
use crate::engine::runtime::{Event, JobIndex};
use crate::engine::store::{Change, Phase, Store};
use crate::types::ownership::Stage;
use crate::types::{JobId, Millis, NodeIndex, NodeSet, UnixMillis};

/// Handles WILLQUEUE: a holder is about to queue the job. This node objects if it has the job.
pub(super) fn will_queue(local: &mut Local, sender: NodeIndex, id: JobId, out: &mut Effects) {
    if local.store.jobs.find(&id).is_none() {
        return super::super::ends::collect::answer_for_removed_job(local, sender, id, out);
    }
    let Some(index) = job_of_holder_message(local, sender, id, out) else { return };
    let job = &local.store.jobs[index];
    match job.phase {
        // No node may deliver a job before it has its replicas. A prepared job gets no objection, because the sender
        // would take WORKING for its commit.
        Phase::Replicating if ownership_of(local, index).stage == Stage::Prepared => {}
        Phase::Replicating => send::send_notice(local, sender, id, Notice::Working, out),
        // The sender only took this node for an RC1 one, because their link was new. QUEUED has no version, so it
        // could displace a newer owner.
        _ if local.nodes.current_members().contains(sender) => {
            ownership::report(local, NodeSet::only(sender), index)
        }
        // Answer all RC1 holders, since their timers are about to fire too.
        Phase::Queued => {
            let nodes = job.holders().intersection(local.nodes.rc1_members()).union(NodeSet::only(sender));
            announce(local, nodes, index, Counts::NONE, out)
        }
        _ => announce(local, NodeSet::only(sender), index, Counts::NONE, out),
    }
}

/// Returns the live job that a holder's message is about. Adds the sender to the holders, so that it receives the job's
/// end.
fn job_of_holder_message(
    local: &mut Local,
    sender: NodeIndex,
    id: JobId,
    out: &mut Effects,
) -> Option<JobIndex> {
    live_job(local, sender, id, out).inspect(|index| local.store.add_holders(*index, NodeSet::only(sender)))
}

/// Updates a job's attempt counters. They only grow, so the greater total wins. A node that sends no `totals` sends the
/// increments in `counts`.
fn update_counters(store: &mut Store, index: JobIndex, counts: Counts, totals: Option<Totals>) {
    let mut job = store.jobs.marks(index);
    let before = Totals { nacks: job.nacks(), additional_deliveries: job.additional_deliveries() };
    let after = match totals {
        Some(totals) => Totals {
            nacks: before.nacks.max(totals.nacks),
            additional_deliveries: before.additional_deliveries.max(totals.additional_deliveries),
        },
        None => Totals {
            nacks: before.nacks.saturating_add(counts.nack.into()),
            additional_deliveries: before.additional_deliveries.saturating_add(counts.delivery.into()),
        },
    };
    if before != after {
        job.set_counters(after.nacks, after.additional_deliveries);
        store.journal.mark_changed(index, Change::Standing);
        store.clear_progress(index);
    }
}

/// Returns when this node takes over a job that an RC1 node has just reported, unless it is reported again: after
/// its retry time, but never earlier than already planned.
fn takeover_time(store: &Store, index: JobIndex) -> UnixMillis {
    let job = &store.jobs[index];
    // The time that is already planned, if the job has one.
    let earlier = Some(job.requeue_at())
        .filter(|at| !at.is_never() && !job.phase.is_parked() && job.phase != Phase::Queued);
    (store.now + job.holder_timeout()).max(earlier.unwrap_or_default())
}

impl Replicator {
    /// Records that the RC1 node `sender` owns a job, and withdraws any bid for it. Does nothing for a job that
    /// still waits for its replicas, or an at-most-once job that this node has delivered or transferred.
    fn follow_rc1_owner(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        index: JobIndex,
        stage: Stage,
        due: UnixMillis,
    ) {
        let job = &local.store.jobs[index];
        if job.phase == Phase::Replicating
            || job.is_at_most_once() && (job.phase == Phase::Leased || job.is_stub())
        {
            return;
        }
        let due = if job.is_at_most_once() { UnixMillis::NEVER } else { due };
        self.bids.withdraw(&job.id);
        local.store.follow_rc1(index, Some(sender), stage, due);
        self.watch(local, index);
    }

    /// Handles QUEUED. If both nodes have queued the job, the one that ranks higher for it keeps it.
    pub(super) fn queued_elsewhere(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        id: JobId,
        counts: Counts,
        totals: Option<Totals>,
        out: &mut Effects,
    ) {
        // Only one node has an at-most-once job. A sender that is no longer a holder has passed it on since.
        let is_outdated = |index: JobIndex| {
            local.store.jobs[index].is_at_most_once() && !local.store.jobs[index].holders().contains(sender)
        };
        if local.store.jobs.find(&id).is_some_and(is_outdated) {
            return;
        }
        let Some(index) = job_of_holder_message(local, sender, id, out) else { return };
        let (job, now) = (&local.store.jobs[index], local.store.now);
        let wins = compare_for_job(id, local.nodes.me(), local.nodes.id(sender)) != Ordering::Less;
        // Without an increment, the message only says that the sender queued the job some time ago, so a lease here is
        // newer.
        if job.phase == Phase::Queued && wins || counts == Counts::NONE && job.is_leased(now) {
            update_counters(&mut local.store, index, counts, totals);
            local.store.next_step(index);
            ownership::report(local, local.store.jobs[index].holders(), index);
            return announce(local, NodeSet::only(sender), index, Counts::NONE, out);
        }
        // With an increment the job was queued again, so any lease that this node knew of has ended.
        let due = if counts == Counts::NONE {
            takeover_time(&local.store, index)
        } else {
            now + job.holder_timeout()
        };
        self.follow_rc1_owner(local, sender, index, Stage::Waiting, due);
        update_counters(&mut local.store, index, counts, totals);
    }

    /// Handles WORKING.
    pub(super) fn leased_elsewhere(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        id: JobId,
        out: &mut Effects,
    ) {
        if let Some(index) = job_of_holder_message(local, sender, id, out) {
            let due = takeover_time(&local.store, index);
            self.follow_rc1_owner(local, sender, index, Stage::Dequeued, due);
        }
    }

    /// Handles ENQUEUE: a node that keeps no replica asks this node to queue the job after `delay`.
    pub(super) fn enqueue_here(&mut self, local: &mut Local, id: JobId, delay: Millis) {
        if let Some(index) =
            local.store.jobs.find(&id).filter(|index| can_accept_transfer(&local.store, *index))
        {
            self.take_from_rc1(local, index, delay);
        }
    }

    /// Queues a job that comes from the queue of an RC1 node. Returns false if it is already queued here, or a worker
    /// has it.
    pub(in crate::engine::replication) fn import_from_rc1(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        index: JobIndex,
        out: &mut Effects,
    ) -> bool {
        if local.store.jobs[index].is_at_most_once() {
            // The sender has deleted the job, although it still lists itself as a holder.
            local.store.jobs.remove_holders(index, NodeSet::only(sender));
        } else {
            local.store.add_holders(index, NodeSet::only(sender));
        }
        if !can_accept_transfer(&local.store, index) {
            if local.store.jobs[index].is_leased(local.store.now) {
                announce(local, NodeSet::only(sender), index, Counts::NONE, out);
            }
            return false;
        }
        // The job was queued at the sender, so its producer has committed it.
        if local.store.jobs[index].phase.is_uncommitted() {
            local.store.commit(index);
        }
        self.take_from_rc1(local, index, Millis(0));
        let store = &mut local.store;
        let job = &store.jobs[index];
        if job.phase == Phase::Queued {
            store.emit(Event::JobArrived { queue: job.queue, from: sender });
        }
        true
    }

    /// Makes this node the owner of a job that an RC1 node has passed to it, to be queued after `delay`.
    fn take_from_rc1(&mut self, local: &mut Local, index: JobIndex, delay: Millis) {
        let job = &local.store.jobs[index];
        let (id, term) = (job.id, rules::term_after_bid(job.term()));
        let stage = match job.phase {
            Phase::Prepared | Phase::AwaitingJobs => Stage::Prepared,
            _ if delay == Millis(0) => Stage::Waiting,
            _ => Stage::Delayed,
        };
        local.store.follow_rc1(index, None, stage, local.store.now + delay);
        local.store.assume_ownership(index, term, stage);
        ownership::report(local, local.store.jobs[index].holders(), index);
        self.bids.settle(&mut local.store, &id);
    }
}

/// Whether the job is active here, and neither queued nor with a worker.
fn can_accept_transfer(store: &Store, index: JobIndex) -> bool {
    let job = &store.jobs[index];
    let is_running = job.is_leased(store.now) || job.is_in_flight() && job.is_at_most_once();
    !matches!(job.phase, Phase::Replicating | Phase::Queued | Phase::Ended) && !is_running
}
