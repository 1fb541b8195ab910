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

use super::ends::collect;
use super::pending::Then;
use super::{Replicator, copy, create, unreadable};
use crate::engine::api::effect::Effects;
use crate::engine::api::request::states::JobState;
use crate::engine::runtime::event::Event;
use crate::engine::runtime::handles::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::job::{Job, JobFlags};
use crate::engine::store::lifecycle::create::Draft;
use crate::engine::store::lifecycle::due::Due;
use crate::engine::store::outcomes::successor_of;
use crate::engine::store::phase::Phase;
use crate::types::ownership::Stage;
use crate::types::{Derivation, EndReason, JobId, Millis, NodeIndex, NodeSet};

/// How long no node delivers a job that another one is about to take the place of. Then somebody looks again.
pub(crate) const HAND_OVER: Millis = Millis(30_000);

impl Replicator {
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
            JobState::Active | JobState::Queued
                if letter.flags.contains(JobFlags::DELIVERED) || letter.stage() == Stage::Leased => {}
            JobState::Active | JobState::Queued => {
                store.acknowledged_elsewhere(index, None);
                collect::collect(store, index, out);
            }
        }
    }

    /// A job expires while it awaits replicas. If it is a moved job that another node holds, it expires there too, perhaps with a
    /// dead letter. So it takes the place of its source after all. False for any other job.
    pub(crate) fn finish_expiring_move(
        &mut self,
        store: &mut Store,
        index: JobIndex,
        out: &mut Effects,
    ) -> bool {
        let is_moved = matches!(self.pending.of(index).then, Then::End(_, EndReason::Moved))
            && is_held_elsewhere(&store.jobs[index]);
        if is_moved {
            let then = self.end_waiting(store, index);
            store.activate(index);
            create::created(store, then, store.jobs[index].id, out);
        }
        is_moved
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
            self.end_known(store, index, why, out);
            successor.holders = NodeSet::EMPTY;
            self.create(store, successor, Then::Nothing, out);
            return store.queues.release(queue);
        }
        store.begin_hand_off(index, HAND_OVER);
        self.create(store, successor, Then::End(id, why), out);
    }
}

/// Whether a job that ends for this reason is replaced by one other job.
pub(super) fn has_successor(why: EndReason) -> bool {
    matches!(why, EndReason::Dead | EndReason::Moved)
}

/// These nodes are about to hear that the job is over. One that may lack the successor gets it first, on the same link. Returns
/// the nodes that are to keep the job unless they have the successor, and those that cannot be sent it yet.
#[inline]
pub(super) fn send_successor_ahead(
    store: &mut Store,
    index: JobIndex,
    nodes: NodeSet,
    out: &mut Effects,
) -> (NodeSet, NodeSet) {
    let job = &store.jobs[index];
    let (id, is_repeated, nodes) = (job.id, job.flags.tries() > 0, nodes.intersection(store.nodes.linked()));
    let mut found = (NodeSet::EMPTY, NodeSet::EMPTY);
    if nodes.is_empty()
        || job.is_at_most_once()
        || job.is_dummy()
        || !job.end_reason().is_none_or(has_successor)
    {
        return found;
    }
    for why in [Derivation::DeadLetter, Derivation::Move] {
        let is_live =
            |next: &JobIndex| matches!(store.jobs[*next].state(), JobState::Active | JobState::Queued);
        let Some(next) = store.jobs.find(&successor_of(&id, why)).filter(is_live) else { continue };
        found.0 = nodes;
        // A legacy node does not say that it lacks the successor.
        let is_unchecked = !nodes.intersection(store.nodes.legacy()).is_empty();
        if is_repeated || is_unchecked || !store.jobs[next].replicas().confirmed().contains_all(nodes) {
            store.doubt(next, nodes);
            // This node may have heard of some holders of the job only after it made the successor.
            store.add_holders(next, nodes);
            let missing =
                u32::from(store.jobs[next].replicate()).saturating_sub(store.jobs[next].holders().len());
            unreadable::note_source(store, next, id);
            copy::copy_to_more(store, next, missing, out);
            found.1 = nodes.without(store.takers_of(next));
        }
    }
    if found.0.is_empty() {
        found.0 = send_bound_jobs_ahead(store, index, nodes, out);
    }
    found
}

/// The same if the successor has fanned out. Returns the nodes that have yet to confirm a bound job.
fn send_bound_jobs_ahead(store: &mut Store, index: JobIndex, nodes: NodeSet, out: &mut Effects) -> NodeSet {
    let (jobs, new) = store.bound_successors(&{ store.jobs[index].id }, nodes);
    let mut lacking = NodeSet::EMPTY;
    for bound in jobs {
        store.doubt(bound, new);
        let job = &store.jobs[bound];
        let confirmed = job.replicas().confirmed().intersection(store.nodes.alive());
        if confirmed.len() < u32::from(job.replicate()) && !confirmed.contains_all(nodes) {
            lacking = lacking.union(nodes.without(confirmed));
            store.add_holders(bound, nodes);
            copy::copy_to_more(store, bound, 0, out);
        }
    }
    if !lacking.intersection(new).is_empty() {
        // The next attempt releases the job, so it must not wait out a long backoff.
        let flags = &mut store.jobs[index].flags;
        flags.set_tries(flags.tries().min(1));
    }
    lacking
}

/// Another node has replaced the job. If this node lacks the successor, it keeps the job without delivering it, and returns true.
/// The sender gets no confirmation, so it offers the successor again.
#[cold]
pub(super) fn keep_until_replaced(store: &mut Store, sender: NodeIndex, index: JobIndex) -> bool {
    let job = &store.jobs[index];
    let keeps = lacks_successor(store, job);
    if keeps {
        store.emit(Event::BecameReplica(job.id));
        store.follow_legacy(index, Some(sender), Stage::HandingOff, store.rt.now + HAND_OVER);
    }
    keeps
}

/// Whether the job is kept on the word of another node than `sender`. Only that one knows which bound jobs are missing here.
#[inline]
pub(super) fn is_kept_for_another(
    store: &Store,
    sender: NodeIndex,
    index: JobIndex,
    why: Option<EndReason>,
) -> bool {
    why.is_some_and(has_successor) && {
        let job = &store.jobs[index];
        let is_other =
            |node| node != sender && store.nodes.current().contains(node) && store.nodes.is_answering(node);
        job.stage() == Stage::HandingOff
            && !job.has_announcing_owner()
            && job.owner().is_some_and(is_other)
            && lacks_successor(store, job)
    }
}

fn lacks_successor(store: &Store, job: &Job) -> bool {
    matches!(job.state(), JobState::Active | JobState::Queued)
        && !job.is_at_most_once()
        && !store.nodes.is_leaving()
        && ![Derivation::DeadLetter, Derivation::Move]
            .map(|why| successor_of(&job.id, why))
            .iter()
            .any(|next| store.remembers(next) && store.known_end(next) != Some(EndReason::Distributed))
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

/// A job of which this node keeps no record is done or moved. A dead letter of it that arrives later is refused.
#[cold]
pub(crate) fn refuse_late_letter(store: &mut Store, job: &JobId) {
    store.recently_removed.insert(successor_of(job, Derivation::DeadLetter), store.rt.now);
}

/// Goes on with a hand-off of this job that was begun before, here or elsewhere. False if there is none.
pub(crate) fn resume_hand_off(store: &mut Store, index: JobIndex, out: &mut Effects) -> bool {
    if !is_replaced(store, &store.jobs[index].id) {
        return false;
    }
    store.begin_hand_off(index, HAND_OVER);
    // Only the node that makes the successor knows when it has its replicas, and ends the job then.
    let is_made_elsewhere = |why| {
        let next = store.jobs.find(&successor_of(&store.jobs[index].id, why)).map(|next| &store.jobs[next]);
        let maker = next.filter(|next| next.phase != Phase::Ended && next.term() == 0).and_then(Job::owner);
        maker.is_some_and(|node| store.nodes.current().contains(node) && store.nodes.is_answering(node))
    };
    [Derivation::DeadLetter, Derivation::Move].into_iter().any(is_made_elsewhere)
        || follow_successor(store, index, out)
}

/// Whether the owner of an expiring job was moving it, and no new job will outlive it or get a dead letter.
pub(crate) fn is_move_unfinished(store: &Store, job: &Job) -> bool {
    let next = store.jobs.find(&successor_of(&job.id, Derivation::Move));
    job.phase == Phase::HandingOff
        && next.map(|next| &store.jobs[next]).is_none_or(|next| {
            next.phase == Phase::Replicating
                && !is_held_elsewhere(next)
                && next.expires_at() <= store.rt.now + Millis(1000)
        })
        && !store.remembers(&successor_of(&job.id, Derivation::DeadLetter))
}

/// Whether this node has made the job that is to take this one's place in another queue, and that exists elsewhere too.
pub(crate) fn is_being_moved(store: &Store, job: &Job) -> bool {
    let next = || store.jobs.find(&successor_of(&job.id, Derivation::Move));
    job.phase == Phase::HandingOff && next().is_some_and(|next| is_held_elsewhere(&store.jobs[next]))
}

fn is_held_elsewhere(job: &Job) -> bool {
    !job.replicas().confirmed().without(NodeSet::only(NodeIndex::MYSELF)).is_empty()
}

/// Whether a hand-off of this job has begun, here or elsewhere. The job then must not be queued or counted as waiting.
pub(crate) fn is_replaced(store: &Store, id: &JobId) -> bool {
    let is_known = |next: JobId| {
        store.jobs.find(&next).is_some() || store.recently_removed.contains(&next, store.rt.now)
    };
    [Derivation::DeadLetter, Derivation::Move].into_iter().any(|why| is_known(successor_of(id, why)))
}
