//! The hand-off protocol: a job is replaced by a successor, which is its dead letter or the same job in another queue.
//!
//! Invariant: a holder releases its replica only after the successor is equally durable. The sequence is always the same:
//!
//! 1. Admit the successor. A refusal leaves the source as it is.
//! 2. Suspend delivery of the source on all holders.
//! 3. Create the successor, on the same holders if possible, and await their confirmations.
//! 4. End the source. A holder that lacks the successor gets it first, and keeps the source if it has to refuse.
//!
//! An at-most-once job takes the reverse order: its end is logged first, so that it is rather lost than delivered twice.
//!
//! The successor's ID derives from the source's ID alone. So a hand-off that is repeated, by another holder after a crash or
//! on the other side of a partition, makes the same job. Fan-out and drain keep the invariant by their own messages, since
//! they make no single successor: see `features/topics/fan_out.rs` and `drain.rs`.

use super::pending::Then;
use super::{Replicator, ack, copy, create, unreadable};
use crate::engine::api::effect::Effects;
use crate::engine::api::request::states::JobState;
use crate::engine::runtime::handles::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::job::JobFlags;
use crate::engine::store::journal::Change;
use crate::engine::store::lifecycle::create::Draft;
use crate::engine::store::lifecycle::due::Due;
use crate::engine::store::outcomes::successor_of;
use crate::types::{Derivation, EndReason, JobId, Millis, NodeIndex, NodeSet};

/// How long no node delivers a job that another one is about to take the place of. Then somebody looks again.
pub(crate) const HAND_OVER: Millis = Millis(30_000);

impl Replicator {
    /// Another node tells why a job ends.
    pub(crate) fn end_reason_message(
        &mut self,
        store: &mut Store,
        job: &JobId,
        why: EndReason,
        out: &mut Effects,
    ) {
        if why == EndReason::Acknowledged {
            self.withdraw_letter(store, job, out);
        } else {
            store.note_end_reason(job, why);
        }
    }

    /// A worker has done a job. If it was given up meanwhile, its dead letter is withdrawn, unless somebody has that already.
    pub(super) fn withdraw_letter(&mut self, store: &mut Store, job: &JobId, out: &mut Effects) {
        if !store.jobs.has_dead_letters() {
            return;
        }
        let Some(index) = store.jobs.find(&successor_of(job, Derivation::DeadLetter)) else { return };
        let letter = &store.jobs[index];
        match letter.state() {
            JobState::WaitReplication => self.abandon(store, index, out),
            JobState::Acked => {}
            JobState::Active | JobState::Queued if letter.flags.contains(JobFlags::DELIVERED) => {}
            JobState::Active | JobState::Queued => {
                store.acknowledged_elsewhere(index, false);
                ack::collect(store, index, out);
            }
        }
    }

    /// Replaces a job by the successor that was admitted for it, and ends it for this reason.
    pub(crate) fn hand_off(
        &mut self,
        store: &mut Store,
        index: JobIndex,
        mut successor: Draft,
        why: EndReason,
        out: &mut Effects,
    ) {
        let job = &store.jobs[index];
        let id = job.id;
        if job.is_at_most_once() {
            // The name of the successor's queue must outlive the source, which may be the last job that refers to it.
            let queue = successor.queue;
            store.queues.retain(queue);
            self.ack_known(store, index, why, out);
            successor.holders = NodeSet::EMPTY;
            self.create(store, successor, Then::Nothing, out);
            return store.queues.release(queue);
        }
        store.begin_hand_off(index, HAND_OVER, out);
        self.create(store, successor, Then::End(id, why), out);
    }
}

/// These nodes are about to hear that the job is over. A holder that was away gets the successor first, on the same link, so
/// that the holder trades one copy for the other. Returns the nodes that cannot be sent the successor yet, and must keep the job.
#[cold]
pub(super) fn send_successor_ahead(
    store: &mut Store,
    index: JobIndex,
    nodes: NodeSet,
    out: &mut Effects,
) -> NodeSet {
    let mut unserved = NodeSet::EMPTY;
    let job = &store.jobs[index];
    let (id, is_repeated, nodes) = (job.id, job.flags.tries() > 0, nodes.intersection(store.nodes.linked()));
    if nodes.is_empty() || job.is_at_most_once() || job.is_dummy() {
        return unserved;
    }
    for why in [Derivation::DeadLetter, Derivation::Move] {
        let Some(next) = store.jobs.find(&successor_of(&id, why)) else { continue };
        let successor = &store.jobs[next];
        // Only the node that made the successor knows which holders have confirmed it, and only until it restarts.
        let may_lack = is_repeated || !successor.replicas.confirmed().contains_all(nodes);
        if may_lack && matches!(successor.state(), JobState::Active | JobState::Queued) {
            store.doubt(next, nodes);
            // This node may have heard of some holders of the job only after it made the successor.
            store.add_holders(next, nodes);
            let missing =
                u32::from(store.jobs[next].replicate).saturating_sub(store.jobs[next].holders().len());
            unreadable::note_source(store, next, id);
            copy::copy_to_more(store, next, missing, out);
            unserved = nodes.without(store.takers_of(next));
        }
    }
    unserved
}

/// A holder has missed the end of a job, and so perhaps its successor too, although that lists it.
pub(super) fn doubt_successor(store: &mut Store, index: JobIndex, node: NodeIndex) {
    let job = &store.jobs[index];
    if job.flags.contains(JobFlags::DONE) {
        return;
    }
    let id = job.id;
    for why in [Derivation::DeadLetter, Derivation::Move] {
        let next = store.jobs.find(&successor_of(&id, why));
        if let Some(next) =
            next.filter(|next| matches!(store.jobs[*next].state(), JobState::Active | JobState::Queued))
        {
            store.doubt(next, NodeSet::only(node));
        }
    }
}

/// Another node says that the job is over. If this node has refused its successor, it keeps the job without delivering
/// it, and returns true. The sender gets no confirmation, so it offers the successor again.
#[cold]
pub(super) fn keep_until_replaced(store: &mut Store, index: JobIndex) -> bool {
    let job = &store.jobs[index];
    let was_refused = |why| {
        let next = successor_of(&job.id, why);
        store.refused_copies.contains(&next, store.rt.now) && !store.remembers(&next)
    };
    let keeps = matches!(job.state(), JobState::Active | JobState::Queued)
        && !job.is_at_most_once()
        && !store.nodes.is_leaving()
        && [Derivation::DeadLetter, Derivation::Move].into_iter().any(was_refused);
    if keeps {
        store.take_out_of_queue(index);
        store.set_due(index, Due::HeldElsewhere(HAND_OVER));
        store.mark_changed(index, Change::Standing);
    }
    keeps
}

/// If another job has taken the place of this one, ends it, or waits for the other one's copies. False if there is none.
pub(crate) fn follow_successor(store: &mut Store, index: JobIndex, out: &mut Effects) -> bool {
    let id = store.jobs[index].id;
    for (why, end) in [(Derivation::DeadLetter, EndReason::Dead), (Derivation::Move, EndReason::Moved)] {
        let next = successor_of(&id, why);
        match store.jobs.find(&next).map(|next| store.jobs[next].state()) {
            Some(JobState::WaitReplication) => store.set_due(index, Due::HandOff(HAND_OVER)),
            Some(_) => create::created(store, Then::End(id, end), next, out),
            None if store.recently_removed.contains(&next, store.rt.now) => {
                create::created(store, Then::End(id, end), next, out);
            }
            None => continue,
        }
        return true;
    }
    false
}

/// A worker has done a job of which this node keeps no record. A dead letter of it that arrives later is refused.
#[cold]
pub(crate) fn refuse_late_letter(store: &mut Store, job: &JobId) {
    store.recently_removed.insert(successor_of(job, Derivation::DeadLetter), store.rt.now);
}

/// Goes on with a hand-off of this job that was begun before, here or elsewhere. False if there is none.
pub(crate) fn resume_hand_off(store: &mut Store, index: JobIndex, out: &mut Effects) -> bool {
    if !is_replaced(store, &store.jobs[index].id) {
        return false;
    }
    store.begin_hand_off(index, HAND_OVER, out);
    follow_successor(store, index, out)
}

/// Whether a hand-off of this job has begun, here or elsewhere. The job then must not be queued or counted as waiting.
pub(crate) fn is_replaced(store: &Store, id: &JobId) -> bool {
    let is_known = |next: JobId| {
        store.jobs.find(&next).is_some() || store.recently_removed.contains(&next, store.rt.now)
    };
    [Derivation::DeadLetter, Derivation::Move].into_iter().any(|why| is_known(successor_of(id, why)))
}
