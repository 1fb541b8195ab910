//! Handles the messages by which RC1 nodes, which know no owners, agree on who queues a job. `mod.rs` calls the
//! handlers.
//!
//! QUEUED, WORKING and HELDBACK make their sender the owner in this node's record. ENQUEUE, TAKEJOBS, RELEASE and
//! YOURJOBS pass the job to this node.

use std::cmp::Ordering;

use super::super::Replicator;
use super::super::ownership::{self, live_job, rules};
use super::announce;
use crate::bus::{Counts, Message, Notice, Totals, compare_for_job};
use crate::engine::api::{Effects, Hold};
use crate::engine::local::Local;
use crate::engine::replication::adding::images::ownership_of;
use crate::engine::replication::ends::cancel;
use crate::engine::replication::send;
use crate::engine::runtime::{Event, JobIndex};
use crate::engine::store::{Change, Phase, Store};
use crate::engine::timeouts::HAND_OFF_TIMEOUT;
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
        _ if local.nodes.with_ownership().contains(sender) => {
            ownership::report(local, NodeSet::only(sender), index)
        }
        // Answer all RC1 holders, since their timers are about to fire too.
        Phase::Queued => {
            let nodes =
                job.holders().intersection(local.nodes.without_ownership()).union(NodeSet::only(sender));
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
/// `span`, but never earlier than already planned.
fn takeover_time(store: &Store, index: JobIndex, span: Millis) -> UnixMillis {
    let job = &store.jobs[index];
    // The time that is already planned, if the job has one.
    let earlier = Some(job.requeue_at())
        .filter(|at| !at.is_never() && !job.phase.is_parked() && job.phase != Phase::Queued);
    (store.now + span).max(earlier.unwrap_or_default())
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
            takeover_time(&local.store, index, job.holder_timeout())
        } else {
            now + job.holder_timeout()
        };
        self.follow_rc1_owner(local, sender, index, Stage::Waiting, due);
        update_counters(&mut local.store, index, counts, totals);
    }

    /// Handles WORKING, and LEASE, which adds the duration of a lease that outlasts the retry time.
    pub(super) fn leased_elsewhere(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        id: JobId,
        lease: Option<Millis>,
        out: &mut Effects,
    ) {
        if let Some(index) = job_of_holder_message(local, sender, id, out) {
            let due =
                takeover_time(&local.store, index, lease.unwrap_or(local.store.jobs[index].holder_timeout()));
            self.follow_rc1_owner(
                local,
                sender,
                index,
                if lease.is_some() { Stage::Leased } else { Stage::Dequeued },
                due,
            );
        }
    }

    /// Handles HELDBACK: no node may queue the job before `backoff` has passed.
    pub(super) fn on_backoff_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        id: JobId,
        backoff: Millis,
        totals: Totals,
        out: &mut Effects,
    ) {
        let Some(index) = job_of_holder_message(local, sender, id, out) else { return };
        let (job, due) = (&local.store.jobs[index], local.store.now + backoff);
        // The message counts no attempt that is new to this node.
        let is_known =
            totals.nacks <= job.nacks() && totals.additional_deliveries <= job.additional_deliveries();
        let is_repeated = match job.stage() {
            // Holders round a backoff down when they repeat it to each other.
            Stage::BackingOff => job.requeue_at() >= due || job.is_owned(),
            // The sender was away, and repeats the backoff that preceded this delivery.
            Stage::Leased => job.is_owned(),
            _ => false,
        };
        // HELDBACK has no field for the stage. A hand-off is recognized by its duration.
        let is_hand_off = backoff == HAND_OFF_TIMEOUT;
        if !is_known || !is_repeated || is_hand_off {
            let stage = if is_hand_off { Stage::HandingOff } else { Stage::BackingOff };
            self.follow_rc1_owner(local, sender, index, stage, due);
            update_counters(&mut local.store, index, Counts::NONE, Some(totals));
        }
    }

    /// Handles INTRANSIT: the job is on its way to another node's queue, so this node withdraws its bid.
    pub(super) fn in_transit(&mut self, local: &mut Local, id: JobId) {
        if self.bids.withdraw(&id)
            && let Some(index) =
                local.store.jobs.find(&id).filter(|index| local.store.jobs[*index].phase == Phase::Standby)
        {
            local.store.follow_rc1(
                index,
                None,
                Stage::Waiting,
                takeover_time(&local.store, index, local.store.jobs[index].holder_timeout()),
            );
            self.watch(local, index);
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

    /// Handles a job of TAKEJOBS, which is for this node's workers. This node has confirmed a replica before.
    pub(super) fn take_job(&mut self, local: &mut Local, sender: NodeIndex, id: JobId, out: &mut Effects) {
        match local.store.jobs.find(&id) {
            Some(index) if local.store.is_purged(&local.store.jobs[index]) => {
                cancel::refuse_purged(local, sender, id, out)
            }
            None if !local.store.was_removed(&id) => local.rt.outbox.report_missing(sender, id),
            _ => {
                if let Some(index) = live_job(local, sender, id, out) {
                    self.import_from_rc1(local, sender, index, out);
                }
            }
        }
    }

    /// Handles RELEASE: the sender passes on an at-most-once job of which this node has a replica. The message may be
    /// repeated.
    pub(super) fn released_to_me(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        id: JobId,
        delay: Millis,
        out: &mut Effects,
    ) {
        // RELEASED makes the sender drop its stub, so it must wait until this node's AOF has the job.
        local.store.journal.hold_replies(Hold::Policy);
        local.nodes.send_if_supported(NodeSet::only(sender), &Message::Released { job: id }, out);
        // This node has only the replica so far, so the message is not a repetition.
        let is_reserved = |index: &JobIndex| {
            let job = &local.store.jobs[*index];
            !job.is_owned() && !job.is_stub() && job.phase != Phase::Ended && job.holders().contains(sender)
        };
        match local.store.jobs.find(&id).filter(is_reserved) {
            Some(index) if delay == Millis(0) && !local.store.jobs.is_parked_job(index) => {
                _ = self.import_from_rc1(local, sender, index, out)
            }
            Some(index) => self.take_from_rc1(local, index, delay),
            None => {}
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
            store.emit(Event::JobArrived { queue: job.queue, created: job.ctime.millis(), from: sender });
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
