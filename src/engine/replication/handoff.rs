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
use super::images::takers_of;
use super::outcome::known_end;
use super::pending::Then;
use super::{Replicator, copy, create, unreadable};
use crate::engine::api::{Effects, JobState};
use crate::engine::local::Local;
use crate::engine::runtime::{Event, JobIndex};
use crate::engine::store::{Draft, Due, Job, JobFlags, Phase, Store, successor_of};
use crate::types::ownership::Stage;
use crate::types::{Derivation, EndReason, JobId, Millis, NodeIndex, NodeSet};

/// How long no node delivers a job that another one is about to take the place of. Then somebody looks again.
pub(crate) const HAND_OVER: Millis = Millis(30_000);
/// Each costs a hash per job. Bound jobs in further queues depend on the node that made them, and on repair.
const MOST_QUEUES_TRIED: usize = 256;

impl Replicator {
    /// A worker has done a job. If it was given up meanwhile, its dead letter is withdrawn, unless somebody has that already.
    pub(super) fn withdraw_letter(&mut self, local: &mut Local, job: &JobId, out: &mut Effects) {
        if !local.store.jobs.has_dead_letters() {
            return;
        }
        let Some(index) = local.store.jobs.find(&successor_of(job, Derivation::DeadLetter)) else { return };
        let letter = &local.store.jobs[index];
        match letter.state() {
            JobState::WaitReplication => self.abandon(local, index, out),
            JobState::Acked => {}
            JobState::Active | JobState::Queued
                if letter.flags.contains(JobFlags::DELIVERED) || letter.stage() == Stage::Leased => {}
            JobState::Active | JobState::Queued => {
                local.store.acknowledged_elsewhere(index, None);
                collect::collect(local, index, out);
            }
        }
    }

    /// A job expires while it awaits replicas. If it is a moved job that another node holds, it expires there too, perhaps with a
    /// dead letter. So it takes the place of its source after all. False for any other job.
    pub(crate) fn finish_expiring_move(
        &mut self,
        local: &mut Local,
        index: JobIndex,
        out: &mut Effects,
    ) -> bool {
        let is_moved = matches!(self.pending.of(index).then, Then::End(_, EndReason::Moved))
            && is_held_elsewhere(&local.store.jobs[index]);
        if is_moved {
            let then = self.end_waiting(local, index);
            local.store.activate(index);
            create::created(local, then, local.store.jobs[index].id, out);
        }
        is_moved
    }

    /// A redriven job has a TTL of its own, and expires before any other node has taken it. If its source lives on, this drops
    /// the job without a trace, which would count as a finished hand-off. Returns the source.
    pub(crate) fn withdraw_expiring_move(&mut self, local: &mut Local, index: JobIndex) -> Option<JobIndex> {
        let Then::End(source, EndReason::Moved) = self.pending.of(index).then else { return None };
        let lives_on = |source: &JobIndex| {
            let job = &local.store.jobs[*source];
            job.phase == Phase::HandingOff
                && job.is_owned()
                && job.expires_at() > local.store.now + Millis(1000)
        };
        let source = local.store.jobs.find(&source).filter(lives_on)?;
        self.end_waiting(local, index);
        local.store.drop_record(index);
        Some(source)
    }

    /// A job has expired while it was being moved. A successor that outlives it must not wait for the nodes that refuse it, since
    /// only a job that exists is repaired.
    pub(crate) fn finish_move_of_expired(&mut self, local: &mut Local, source: &JobId, out: &mut Effects) {
        let Some(next) = local.store.jobs.find(&successor_of(source, Derivation::Move)) else { return };
        let job = &local.store.jobs[next];
        if job.phase == Phase::Replicating && job.expires_at() > local.store.now + Millis(1000) {
            self.replicated(local, next, out);
        }
    }

    /// Another node has completed a hand-off that this one had begun too, and counts this node's successor as a replica. That is
    /// not in the AOF while it awaits replicas of its own, so it must stop waiting before the source is released.
    #[cold]
    pub(super) fn keep_rival_successor(&mut self, local: &mut Local, source: &JobId, out: &mut Effects) {
        for why in [Derivation::DeadLetter, Derivation::Move] {
            let next = local.store.jobs.find(&successor_of(source, why));
            if let Some(next) = next.filter(|next| local.store.jobs[*next].phase == Phase::Replicating) {
                self.end_waiting(local, next);
                local.store.jobs.contest(next);
                self.set_free(local, next, out);
            }
        }
    }

    /// Replaces a job by the successor that was admitted for it, and ends it for this reason.
    pub(crate) fn hand_off(
        &mut self,
        local: &mut Local,
        index: JobIndex,
        mut successor: Draft,
        why: EndReason,
        out: &mut Effects,
    ) {
        let job = &local.store.jobs[index];
        let id = job.id;
        if job.is_at_most_once() {
            // The name of the successor's queue must outlive the source, which may be the last job that refers to it.
            let queue = successor.queue;
            local.store.queues.retain(queue);
            self.end_known(local, index, why, out);
            successor.holders = NodeSet::EMPTY;
            self.create(local, successor, Then::Nothing, out);
            return local.store.queues.release(queue);
        }
        local.store.begin_hand_off(index, HAND_OVER);
        self.create(local, successor, Then::End(id, why), out);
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
    local: &mut Local,
    index: JobIndex,
    nodes: NodeSet,
    out: &mut Effects,
) -> (NodeSet, NodeSet) {
    let job = &local.store.jobs[index];
    let (id, is_repeated, nodes) = (job.id, job.flags.tries() > 0, nodes.intersection(local.nodes.linked()));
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
            |next: &JobIndex| matches!(local.store.jobs[*next].state(), JobState::Active | JobState::Queued);
        let Some(next) = local.store.jobs.find(&successor_of(&id, why)).filter(is_live) else { continue };
        found.0 = nodes;
        // A legacy node does not say that it lacks the successor.
        let is_unchecked = !nodes.intersection(local.nodes.legacy()).is_empty();
        if is_repeated || is_unchecked || !local.store.jobs[next].replicas().confirmed().contains_all(nodes) {
            local.store.jobs.doubt(next, nodes);
            // This node may have heard of some holders of the job only after it made the successor.
            local.store.add_holders(next, nodes);
            let missing = u32::from(local.store.jobs[next].replicate())
                .saturating_sub(local.store.jobs[next].holders().len());
            unreadable::note_source(local, next, id);
            copy::copy_to_more(local, next, missing, out);
            found.1 = nodes.without(takers_of(local, next));
        }
    }
    if found.0.is_empty() {
        found.0 = send_bound_jobs_ahead(local, index, nodes, out);
    }
    found
}

/// The same if the successor has fanned out. Returns the nodes that have yet to confirm a bound job.
fn send_bound_jobs_ahead(local: &mut Local, index: JobIndex, nodes: NodeSet, out: &mut Effects) -> NodeSet {
    let store = &mut local.store;
    let (jobs, new) = store.outcomes.topic_successors.bound(&store.jobs, &{ store.jobs[index].id }, nodes);
    let mut lacking = NodeSet::EMPTY;
    for bound in jobs {
        local.store.jobs.doubt(bound, new);
        let job = &local.store.jobs[bound];
        let confirmed = job.replicas().confirmed().intersection(local.nodes.alive());
        if confirmed.len() < u32::from(job.replicate()) && !confirmed.contains_all(nodes) {
            lacking = lacking.union(nodes.without(confirmed));
            local.store.add_holders(bound, nodes);
            copy::copy_to_more(local, bound, 0, out);
        }
    }
    if !lacking.intersection(new).is_empty() {
        // The next attempt releases the job, so it must not wait out a long backoff.
        let mut job = local.store.jobs.marks(index);
        let tries = job.flags.tries().min(1);
        job.flags_mut().set_tries(tries);
    }
    lacking
}

/// Another node has ended the job. This one may pass that on, and must then send the bound jobs ahead as well, also those of a
/// successor that has fanned out without it.
#[inline]
pub(super) fn find_bound_jobs(store: &mut Store, id: JobId, why: Option<EndReason>) {
    let why = match why {
        Some(EndReason::Dead) => Derivation::DeadLetter,
        Some(EndReason::Moved) => Derivation::Move,
        _ => return,
    };
    let next = successor_of(&id, why);
    if !store.remembers(&next) || known_end(store, &next) == Some(EndReason::Distributed) {
        let queues = store.queues.policies.bound_queues().take(MOST_QUEUES_TRIED);
        store.outcomes.topic_successors.search(&store.jobs, id, why, queues);
    }
}

/// Another node has replaced the job. If this node lacks the successor, it keeps the job without delivering it, and returns true.
/// The sender gets no confirmation, so it offers the successor again.
#[cold]
pub(super) fn keep_until_replaced(local: &mut Local, sender: NodeIndex, index: JobIndex) -> bool {
    let job = &local.store.jobs[index];
    let keeps = lacks_successor(local, job);
    if keeps {
        local.store.emit(Event::BecameReplica(job.id));
        local.store.follow_legacy(index, Some(sender), Stage::HandingOff, local.store.now + HAND_OVER);
    }
    keeps
}

/// Whether the job is kept on the word of another node than `sender`. Only that one knows which bound jobs are missing here.
#[inline]
pub(super) fn is_kept_for_another(
    local: &Local,
    sender: NodeIndex,
    index: JobIndex,
    why: Option<EndReason>,
) -> bool {
    why.is_some_and(has_successor) && {
        let job = &local.store.jobs[index];
        let is_other =
            |node| node != sender && local.nodes.current().contains(node) && local.nodes.is_answering(node);
        job.stage() == Stage::HandingOff
            && !job.has_announcing_owner()
            && job.owner().is_some_and(is_other)
            && lacks_successor(local, job)
    }
}

fn lacks_successor(local: &Local, job: &Job) -> bool {
    matches!(job.state(), JobState::Active | JobState::Queued)
        && !job.is_at_most_once()
        && !local.nodes.is_leaving()
        && ![Derivation::DeadLetter, Derivation::Move].map(|why| successor_of(&job.id, why)).iter().any(
            |next| {
                local.store.remembers(next) && known_end(&local.store, next) != Some(EndReason::Distributed)
            },
        )
}

/// If another job has taken the place of this one, ends it, or waits for the other one's copies. False if there is none.
pub(crate) fn follow_successor(local: &mut Local, index: JobIndex, out: &mut Effects) -> bool {
    let id = local.store.jobs[index].id;
    for (why, end) in [(Derivation::DeadLetter, EndReason::Dead), (Derivation::Move, EndReason::Moved)] {
        let next = successor_of(&id, why);
        match local.store.jobs.find(&next).map(|next| local.store.jobs[next].state()) {
            Some(JobState::WaitReplication) => local.store.set_due(index, Due::HandOff(HAND_OVER)),
            Some(_) => create::created(local, Then::End(id, end), next, out),
            None if local.store.was_removed(&next) => {
                create::created(local, Then::End(id, end), next, out);
            }
            None => continue,
        }
        return true;
    }
    false
}

/// A job of which this node keeps no record is done or moved. A dead letter of it that arrives later is refused.
#[cold]
pub(crate) fn refuse_late_letter(local: &mut Local, job: &JobId) {
    local.store.tombstones.removed.insert(successor_of(job, Derivation::DeadLetter), local.store.now);
}

/// Goes on with a hand-off of this job that was begun before, here or elsewhere. False if there is none.
pub(crate) fn resume_hand_off(local: &mut Local, index: JobIndex, out: &mut Effects) -> bool {
    let store = &mut local.store;
    if !is_replaced(store, &store.jobs[index].id) {
        return false;
    }
    store.begin_hand_off(index, HAND_OVER);
    // Only the node that makes the successor knows when it has its replicas, and ends the job then.
    let is_made_elsewhere = |why| {
        let next = store.jobs.find(&successor_of(&store.jobs[index].id, why)).map(|next| &store.jobs[next]);
        let maker = next.filter(|next| next.phase != Phase::Ended && next.term() == 0).and_then(Job::owner);
        maker.is_some_and(|node| local.nodes.current().contains(node) && local.nodes.is_answering(node))
    };
    [Derivation::DeadLetter, Derivation::Move].into_iter().any(is_made_elsewhere)
        || follow_successor(local, index, out)
}

/// Whether the owner of an expiring job was moving it, and no new job will outlive it or get a dead letter.
pub(crate) fn is_move_unfinished(store: &Store, job: &Job) -> bool {
    let next = store.jobs.find(&successor_of(&job.id, Derivation::Move));
    job.phase == Phase::HandingOff
        && next.map(|next| &store.jobs[next]).is_none_or(|next| {
            next.phase == Phase::Replicating
                && !is_held_elsewhere(next)
                && next.expires_at() <= store.now + Millis(1000)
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
    let is_known = |next: JobId| store.jobs.find(&next).is_some() || store.was_removed(&next);
    [Derivation::DeadLetter, Derivation::Move].into_iter().any(|why| is_known(successor_of(id, why)))
}
