//! What the holders of a job say to each other about queueing it: WILLQUEUE, QUEUED, WORKING and ENQUEUE, so that
//! it is in one queue or with one worker at a time (docs/internals/protocol/jobs.md, "Who queues a job").
//!
//! There is no consensus on it: half a second before a holder queues a job it says so; the one that
//! has the job in its queue, or whose worker has it, answers, and all others wait another retry period. If two have
//! queued it, the comparison decides. A fault can break each of these; then the job is delivered once more.

use std::cmp::Ordering;

use super::ack;
use super::handoff::HAND_OVER;
use crate::bus::internal::Message;
use crate::bus::{Counts, Notice, Totals, compare_for_job};
use crate::engine::api::effect::Effects;
use crate::engine::api::request::PauseState;
use crate::engine::api::request::states::JobState;
use crate::engine::runtime::handles::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::job::JobFlags;
use crate::engine::store::journal::Change;
use crate::engine::store::lifecycle::Cause;
use crate::engine::store::lifecycle::due::{Due, SHORT_WARNING_TIME, is_in_transit, pause_left};
use crate::engine::store::phase::Phase;
use crate::types::extras::PREPARED;
use crate::types::{JobId, Millis, NodeIndex, NodeSet, Span32};

/// WILLQUEUE: another holder is about to queue the job.
pub(crate) fn will_queue(store: &mut Store, sender: NodeIndex, id: JobId, out: &mut Effects) {
    let Some(index) = store.jobs.find(&id) else { return ack::answer_for_the_gone(store, sender, id, out) };
    note_holder(store, index, sender);
    let (now, job) = (store.rt.now, &store.jobs[index]);
    match job.state() {
        // The sender would take WORKING for the commit.
        JobState::WaitReplication if store.jobs.extras(job).get(PREPARED).is_some() => {}
        // Nobody may deliver a job before it has its replicas.
        JobState::WaitReplication => store.tell(sender, id, Notice::Working, out),
        JobState::Acked => ack::tell_of_ack(store, sender, index, out),
        JobState::Queued => {
            // To all: the other holders are about to ask too.
            store.tell_that_queued(index, Counts::NONE, out);
            store.claim_for(NodeSet::only(sender), index);
        }
        JobState::Active => {
            // The lease of a worker of this node lasts.
            if job.is_leased(now) {
                store.tell_leased(NodeSet::only(sender), index, out);
            } else if is_in_transit(job, now) {
                // Not WORKING: the sender may be the node that gets the job, and would take it out of its queue.
                store.send_if_supported(NodeSet::only(sender), &Message::InTransit { job: id }, out);
            } else if job.phase == Phase::Suspended {
                store.tell(sender, id, Notice::Working, out);
                store.claim_for(NodeSet::only(sender), index);
            } else if job.phase == Phase::Standby && store.claims.is_restored(index) {
                // This node gets ahead of the sender, since here the job returns without counting as a delivery.
                if job.requeue_at > now + SHORT_WARNING_TIME {
                    store.set_due(index, Due::Reclaimed);
                }
            } else if let Some(pause) = pause_left(job, now) {
                store.tell_that_held_to(NodeSet::only(sender), index, pause, Counts::NONE, out);
            } else if job.phase.is_held() && !store.nodes.those_with_backoff().contains(sender) {
                // This node queues the job in a moment, which the sender cannot know.
                store.tell(sender, id, Notice::Working, out);
            }
        }
    }
}

/// QUEUED: another holder has put the job into its queue.
pub(crate) fn queued_message(
    store: &mut Store,
    sender: NodeIndex,
    id: JobId,
    counts: Counts,
    totals: Option<Totals>,
    out: &mut Effects,
) {
    let Some(index) = store.jobs.find(&id) else { return ack::disown(store, sender, id, out) };
    let job = &store.jobs[index];
    // One node has an at-most-once job. This one was it, and has handed it on since.
    if job.is_at_most_once() && job.phase != Phase::Ended && !job.holders().contains(sender) {
        return;
    }
    note_holder(store, index, sender);
    store.claims.set_restored(index, false);
    match store.jobs[index].state() {
        JobState::Acked => return ack::tell_of_ack(store, sender, index, out),
        // It only says that it has queued the job some time ago, and did not hear that a worker here has it.
        JobState::Active if counts == Counts::NONE && store.jobs[index].is_leased(store.rt.now) => {
            count(store, index, counts, totals);
            return store.tell_leased(NodeSet::only(sender), index, out);
        }
        JobState::WaitReplication | JobState::Active => {}
        JobState::Queued if keeps_against(store, sender, id) => {
            // Both have queued it. The other one may not have heard of this node's queueing.
            count(store, index, counts, totals);
            return store.tell_that_queued_to(NodeSet::only(sender), index, Counts::NONE, out);
        }
        JobState::Queued => {
            store.take_out_of_queue(index);
        }
    }
    let job = &store.jobs[index];
    if job.state() == JobState::Active {
        // Whatever lease this node knew of is over if the job has been queued again.
        let is_again = counts != Counts::NONE && !job.is_at_most_once();
        let phase = job.phase;
        if phase != Phase::Standby {
            store.mark_changed(index, Change::Standing);
        }
        if phase.is_parked() {
            store.is_queued_elsewhere(index);
        }
        store.set_due(index, if is_again { Due::Restarted } else { Due::Elsewhere });
    }
    count(store, index, counts, totals);
}

/// WORKING: a worker of another holder has the job.
pub(crate) fn working_message(store: &mut Store, sender: NodeIndex, id: JobId, out: &mut Effects) {
    leave_to(store, sender, id, Due::Elsewhere, out);
}

/// HELDBACK: a worker could not do the job, and no node queues it before `pause` is over.
pub(crate) fn held_back_message(
    store: &mut Store,
    sender: NodeIndex,
    id: JobId,
    pause: Millis,
    totals: Totals,
    out: &mut Effects,
) {
    if let Some(index) = store.jobs.find(&id)
        && let job = &store.jobs[index]
        && totals.nacks <= job.nacks
        && totals.additional_deliveries <= job.additional_deliveries
        && match job.phase {
            // Holders round a backoff down when they repeat it to each other.
            Phase::BackingOff => pause_left(job, store.rt.now).is_some_and(|left| left >= pause),
            // The sender was away, and repeats the backoff that preceded this delivery.
            Phase::Leased => pause != HAND_OVER,
            _ => false,
        }
    {
        return note_holder(store, index, sender);
    }
    if let Some(index) = leave_to(store, sender, id, Due::HeldElsewhere(pause), out) {
        store.mark_changed(index, Change::Standing);
        count(store, index, Counts::NONE, Some(totals));
    }
}

/// Another holder sees to the job: this one does not queue it before `due`. Returns the job, unless it is over.
fn leave_to(
    store: &mut Store,
    sender: NodeIndex,
    id: JobId,
    due: Due,
    out: &mut Effects,
) -> Option<JobIndex> {
    let Some(index) = store.jobs.find(&id) else {
        ack::disown(store, sender, id, out);
        return None;
    };
    match store.jobs[index].state() {
        JobState::Acked => ack::tell_of_ack(store, sender, index, out),
        JobState::WaitReplication => {}
        JobState::Active | JobState::Queued => {
            store.take_out_of_queue(index);
            note_holder(store, index, sender);
            store.claims.set_restored(index, false);
            if store.jobs[index].phase.is_parked() {
                store.is_queued_elsewhere(index);
            }
            store.set_due(index, due);
            return Some(index);
        }
    }
    None
}

/// ENQUEUE: a node that keeps no copy itself asks this one to be the first that queues the job.
pub(crate) fn enqueue_message(
    store: &mut Store,
    sender: NodeIndex,
    id: JobId,
    delay: Span32,
    out: &mut Effects,
) {
    let Some(index) = store.jobs.find(&id) else { return };
    let job = &store.jobs[index];
    if job.state() != JobState::Active || job.is_leased(store.rt.now) {
        return;
    }
    store.jobs[index].flags.remove(JobFlags::ANNOUNCED);
    store.release_reserved(index);
    // The job was admitted where it was added, so a pause of its queue does not keep it out.
    if delay.is_zero() {
        let is_drained = store.nodes.without_leaving(NodeSet::only(sender)).is_empty();
        store.queue(index, if is_drained { Cause::TakenOver } else { Cause::First }, out);
    } else {
        store.set_due(index, Due::In(delay.millis()));
        store.mark_changed(index, Change::Standing);
    }
}

/// A worker of another holder has leased the job for longer than its retry time.
pub(crate) fn lease_message(
    store: &mut Store,
    sender: NodeIndex,
    id: JobId,
    left: Millis,
    out: &mut Effects,
) {
    let is_known = store.jobs.find(&id).is_some_and(|index| !store.jobs[index].is_at_most_once());
    if is_known && let Some(index) = leave_to(store, sender, id, Due::LeasedElsewhere(left), out) {
        store.mark_changed(index, Change::Standing);
    }
}

/// This node is about to stop, and will not object to WILLQUEUE: the other holders must know of its workers' leases.
pub(crate) fn announce_leases(store: &mut Store, out: &mut Effects) {
    if store.nodes.is_alone() || store.count_in(Phase::Leased) == 0 {
        return;
    }
    let leased = store.jobs.iter().filter(|(_, job)| job.is_leased(store.rt.now) && !job.is_at_most_once());
    for (index, holders) in leased.map(|(index, job)| (index, job.holders())).collect::<Vec<_>>() {
        store.tell_leased(holders, index, out);
    }
}

/// PAUSE: a node that has no map of policies was told to pause a queue everywhere.
pub(crate) fn pause_message(store: &mut Store, queue: &[u8], input: bool, output: bool) {
    store.pause_here(queue, PauseState { input, output });
}

/// A node speaks as a holder of a job that is not over. That node must hear of the job's end, also after a restart of this one.
fn note_holder(store: &mut Store, index: JobIndex, node: NodeIndex) {
    if store.jobs[index].phase != Phase::Ended {
        store.add_holders(index, NodeSet::only(node));
    }
}

/// Whether this node keeps a job that the sender has queued too.
fn keeps_against(store: &Store, sender: NodeIndex, id: JobId) -> bool {
    let (me, other) = (store.nodes.me(), store.nodes.id(sender));
    compare_for_job(id, me, other) != Ordering::Less
}

/// Counts what another holder counted. Counters only grow, so the greater value is the right one; peers that
/// cannot tell theirs say what to add.
fn count(store: &mut Store, index: JobIndex, counts: Counts, totals: Option<Totals>) {
    let job = &mut store.jobs[index];
    let before = (job.nacks, job.additional_deliveries);
    match totals {
        Some(totals) => {
            job.nacks = job.nacks.max(totals.nacks);
            job.additional_deliveries = job.additional_deliveries.max(totals.additional_deliveries);
        }
        None => {
            job.nacks = job.nacks.saturating_add(u16::from(counts.nack));
            job.additional_deliveries = job.additional_deliveries.saturating_add(u16::from(counts.delivery));
        }
    }
    if before != (job.nacks, job.additional_deliveries) {
        store.mark_changed(index, Change::Standing);
        store.clear_progress(index);
    }
}

/// A job is on its way to the queue of another node: a holder that was about to queue it waits another retry period.
pub(crate) fn in_transit_message(store: &mut Store, id: JobId) {
    if let Some(index) = store.jobs.find(&id).filter(|index| store.jobs[*index].phase == Phase::Standby) {
        store.set_due(index, Due::Elsewhere);
    }
}
