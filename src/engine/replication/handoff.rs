//! The hand-off protocol: replaces a source job by a successor, which is its dead letter or the same job in another
//! queue.
//!
//! The owner creates the successor and ends the source in one step. The successor is an ordinary job from the start: it
//! is logged, deliverable and repaired. One rule protects the replicas:
//!
//! **Each holder receives the successor ahead of the END, and keeps the source for as long as it lacks the successor.**
//!
//! The owner repeats the END until the holder confirms it. A holder that loses contact with the owner before that bids for
//! the source, and takes it over unless another holder objects.
//!
//! An at-most-once job takes the reverse order: its end is logged first, so that a crash loses it instead of
//! duplicating it. A successor in a topic fans out at once into bound jobs, which are then sent in its place.
//!
//! The successor's ID derives from the source's ID alone. So a hand-off that is repeated, by another holder after a
//! crash or on the other side of a partition, creates the same job. Fan-out and drain protect the replicas by their own
//! messages, since they create no single successor: see `features/topics/fan_out.rs` and `drain/mod.rs`.

use super::adding::images::possible_receivers;
use super::adding::{holders, replica_sender};
use super::ends::collect;
use super::ends::outcome::known_end;
use super::repair::unreadable;
use super::{Replicator, ownership, repair, send};
use crate::bus::{Counts, Notice};
use crate::engine::api::{Effects, JobState};
use crate::engine::local::Local;
use crate::engine::runtime::{Event, JobIndex};
use crate::engine::store::{Draft, Job, JobFlags, Phase, Store, is_derived, successor_of};
use crate::engine::timeouts::HAND_OFF_TIMEOUT;
use crate::types::extras::{DEAD_LETTER, KEY};
use crate::types::ownership::Stage;
use crate::types::ttl::is_unlimited;
use crate::types::{Derivation, EndReason, JobId, Millis, NodeIndex, NodeSet};

/// The most queues that are searched for a successor's bound jobs, since each costs a hash per job. Bound jobs in
/// further queues depend on the node that created them, and on repair.
const MAX_QUEUES_SEARCHED: usize = 256;

impl Replicator {
    /// Ends the dead letter of a job that a worker has completed after all, unless another worker has fetched it.
    pub(super) fn withdraw_dead_letter(&mut self, local: &mut Local, job: &JobId, out: &mut Effects) {
        if !local.store.jobs.has_dead_letters() {
            return;
        }
        let Some(index) = local.store.jobs.find(&successor_of(job, Derivation::DeadLetter)) else { return };
        let dead_letter = &local.store.jobs[index];
        let was_fetched =
            dead_letter.flags.contains(JobFlags::DELIVERED) || dead_letter.stage() == Stage::Leased;
        if dead_letter.phase != Phase::Ended && !was_fetched {
            local.store.acknowledged_elsewhere(index, None);
            collect::collect(local, index, out);
        }
    }

    /// Replaces `source` by the successor that was admitted for it, and ends the source for the reason `why`.
    ///
    /// Each holder receives the source's new stage, the successor and the END, in that order. A holder that misses the END
    /// therefore looks for the successor after a takeover, and does not deliver the source again.
    pub(crate) fn hand_off(
        &mut self,
        local: &mut Local,
        source: JobIndex,
        mut successor: Draft,
        why: EndReason,
        out: &mut Effects,
    ) {
        let job = &local.store.jobs[source];
        debug_assert!(!matches!(job.phase, Phase::Ended | Phase::Replicating), "{job:?} cannot be replaced");
        debug_assert!(has_successor(why));
        if job.is_at_most_once() {
            // The name of the successor's queue must outlive the source, which may be the last job that refers to it.
            let queue = successor.queue;
            local.store.queues.retain(queue);
            self.end_known(local, source, why, out);
            successor.holders = NodeSet::EMPTY;
            self.create_successor(local, successor, out);
            return local.store.queues.release(queue);
        }
        // No holder delivers a prepared job, but each would take a new stage for its commit.
        if job.phase != Phase::Prepared {
            let id = job.id;
            local.store.begin_hand_off(source, HAND_OFF_TIMEOUT);
            // Send the new stage to the holders. `Counts::NONE` means that it counts as neither a NACK nor a delivery.
            ownership::announce(local, &id, Counts::NONE, out);
            send::flush_outbox(local, out);
        }
        self.create_successor(local, successor, out);
        end_source(local, source, why, out);
    }

    /// Creates a dead letter or a moved job, which is deliverable at once.
    ///
    /// The holders of the source get their replicas from [`send_successor_ahead`], or from repair.
    pub(crate) fn create_successor(
        &mut self,
        local: &mut Local,
        successor: Draft,
        out: &mut Effects,
    ) -> JobIndex {
        debug_assert!(successor.is_stored_locally);
        let (replicate, is_stored_locally) = (successor.replicate, true);
        let index = local.make(successor);
        self.start_without_waiting(local, index, replicate, is_stored_locally, out);
        index
    }
}

/// Ends a source whose successor exists, and notifies its holders.
fn end_source(local: &mut Local, source: JobIndex, why: EndReason, out: &mut Effects) {
    debug_assert!(has_successor(why), "{why:?}");
    // `acknowledge` marks a job as ended for any reason. `collect` sends END, and deletes the job once all holders
    // have confirmed it.
    local.store.acknowledge(source, why);
    collect::collect(local, source, out);
}

/// Whether a holder that can store the successor of this source has yet to confirm the source's end.
///
/// Bulk commands limit the number of such sources, and thereby the replicas in transit. A holder that is down, slow or
/// full keeps its sources, and does not delay the command.
pub(crate) fn is_in_transit(local: &Local, source: &JobId) -> bool {
    local.store.jobs.find_ended(source).is_some_and(|index| {
        let job = &local.store.jobs[index];
        let awaited = job.holders().without(job.replicas().acknowledged());
        let able = local.nodes.expected_targets().intersection(local.nodes.recipients());
        !awaited
            .intersection(able)
            .without(local.nodes.refusing_targets())
            .without(local.nodes.avoided_targets())
            .is_empty()
    })
}

/// Whether a job that ends for this reason is replaced by one other job.
pub(super) fn has_successor(why: EndReason) -> bool {
    matches!(why, EndReason::Dead | EndReason::Moved)
}

/// How the END of a job is to be sent to its holders.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EndPlan {
    /// The holders whose END instructs them to keep the source unless they have the successor.
    pub(super) must_keep_source: NodeSet,
    /// The holders that get no END in this attempt.
    pub(super) postponed: NodeSet,
}

/// Sends the successor of an ended job to each of `nodes` that may lack it. Call this before sending END on the same links.
#[inline]
pub(super) fn send_successor_ahead(
    local: &mut Local,
    index: JobIndex,
    nodes: NodeSet,
    out: &mut Effects,
) -> EndPlan {
    let job = &local.store.jobs[index];
    let (id, is_repeated, nodes) =
        (job.id, job.end_repeats() > 0, nodes.intersection(local.nodes.recipients()));
    let mut plan = EndPlan::default();
    if nodes.is_empty()
        || job.is_at_most_once()
        // A placeholder only records the acknowledgement of a job that this node does not hold.
        || job.is_ack_placeholder()
        // A job whose end reason is unknown may have a successor.
        || !job.end_reason().is_none_or(has_successor)
    {
        return plan;
    }
    for why in [Derivation::DeadLetter, Derivation::Move] {
        let Some(successor) = live_successor(&local.store, &successor_of(&id, why)) else { continue };
        plan.must_keep_source = nodes;
        let (rc1, confirmed) = (
            nodes.intersection(local.nodes.rc1_members()),
            local.store.jobs[successor].replicas().confirmed(),
        );
        // An earlier confirmation of the successor is not relied on in two cases. A repeated END goes to holders that
        // have not confirmed the end, which they withhold while they lack the successor. And an RC1 node cannot be
        // told to keep the source. Resetting the confirmations makes `send_successor` send it again.
        if is_repeated || !rc1.is_empty() || !confirmed.contains_all(nodes) {
            local.store.jobs.reset_confirmation(successor, nodes);
            // This node may have learned of some holders of the source only after it created the successor.
            local.store.add_holders(successor, nodes);
            // Remember the source in case the successor's body is on disk and cannot be read back: the holders may
            // have that body only under the source's ID.
            unreadable::note_source(local, successor, id);
            replica_sender::send_successor(local, successor, out);
            // An RC1 node drops the source even if it has refused the successor, so it must confirm that first.
            let unconfirmed_rc1 = rc1.intersection(local.nodes.expected_targets()).without(confirmed);
            plan.postponed = nodes.without(possible_receivers(local, successor)).union(unconfirmed_rc1);
        }
        // A leaving holder drops the source without taking the successor, so that must have its replicas first.
        let leaving = nodes.intersection(local.nodes.departing_holders());
        if !leaving.is_empty() && repair::needs_repair(local, &local.store.jobs[successor]) {
            plan.postponed = plan.postponed.union(leaving);
        }
    }
    // No successor is live here. It may have gone to a topic, and fanned out.
    if plan.must_keep_source.is_empty() {
        plan.must_keep_source = send_bound_jobs_ahead(local, index, nodes, out);
    }
    plan
}

/// Finds a successor. If it has been replaced in turn, as a redriven job that fails at once is, finds what has replaced it.
fn live_successor(store: &Store, successor: &JobId) -> Option<JobIndex> {
    store.jobs.find_live(successor).or_else(|| {
        known_end(store, successor).filter(|why| has_successor(*why))?;
        successors_of(successor).iter().find_map(|next| store.jobs.find_live(next))
    })
}

fn successors_of(source: &JobId) -> [JobId; 2] {
    [Derivation::DeadLetter, Derivation::Move].map(|why| successor_of(source, why))
}

/// Sends the jobs into which a successor has fanned out. Returns the nodes that have yet to confirm one of them.
fn send_bound_jobs_ahead(local: &mut Local, index: JobIndex, nodes: NodeSet, out: &mut Effects) -> NodeSet {
    find_bound_jobs(&mut local.store, index);
    let store = &mut local.store;
    let (jobs, new) = store.outcomes.topic_successors.bound(&store.jobs, &{ store.jobs[index].id }, nodes);
    let mut lacking = NodeSet::EMPTY;
    for bound in jobs {
        local.store.jobs.reset_confirmation(bound, new);
        let job = &local.store.jobs[bound];
        // Replicas on nodes that are marked as failed do not count.
        let confirmed = job.replicas().confirmed().intersection(local.nodes.possible_holders());
        if confirmed.len() < u32::from(job.replicate()) && !confirmed.contains_all(nodes) {
            lacking = lacking.union(nodes.without(confirmed));
            local.store.add_holders(bound, nodes);
            // Choose no further holders, and only send the job to those that have not confirmed it.
            replica_sender::add_replicas(local, bound, 0, out);
        }
    }
    if !lacking.intersection(new).is_empty() {
        // The holders drop the source only at the next END, which must therefore not wait for a long backoff. The
        // backoff grows with `end_repeats`, and `marks` gives write access to that counter.
        let mut job = local.store.jobs.marks(index);
        let repeats = job.end_repeats().min(1);
        job.set_end_repeats(repeats);
    }
    lacking
}

/// Searches for the jobs into which the successor of an ended job has fanned out. This node has not recorded them if
/// another node ended the job, if the fan-out came first, or if it has restarted since.
fn find_bound_jobs(store: &mut Store, index: JobIndex) {
    let id = store.jobs[index].id;
    let why = match store.jobs[index].end_reason() {
        Some(EndReason::Dead) => Derivation::DeadLetter,
        Some(EndReason::Moved) => Derivation::Move,
        _ => return,
    };
    let successor = successor_of(&id, why);
    // `Distributed` is the end reason of a job that has fanned out. A successor that ended otherwise has no bound
    // jobs.
    if known_end(store, &successor).is_none_or(|why| why == EndReason::Distributed) {
        let queues = store.queues.policies.bound_queues().take(MAX_QUEUES_SEARCHED);
        store.outcomes.topic_successors.search(&store.jobs, id, why, queues);
    }
}

/// Keeps a source that another node has replaced, without delivering it, if this node lacks the successor. Returns
/// whether it lacks that. The sender then gets no confirmation, and sends the successor again.
///
/// A leaving node will never take the successor, so it gives its replica up and confirms. It does not record the end,
/// which it would pass on to holders that lack the successor too.
#[cold]
pub(super) fn keep_until_replaced(
    local: &mut Local,
    sender: NodeIndex,
    index: JobIndex,
    out: &mut Effects,
) -> bool {
    let job = &local.store.jobs[index];
    let id = job.id;
    if !lacks_successor(local, job) {
        return false;
    }
    // A prepared or waiting job stays as it is, because any other stage would let it run.
    if !job.phase.is_uncommitted() {
        local.store.emit(Event::BecameReplica(id));
        local.store.await_successor(index, sender, local.store.now + HAND_OFF_TIMEOUT);
    }
    if local.nodes.is_leaving() {
        holders::give_up_replica(local, index, out);
        send::send_notice(local, sender, id, Notice::GotAck { known: true }, out);
    }
    true
}

/// Whether this node keeps a source on the instruction of a node other than `sender`. Only that node knows which bound
/// jobs are missing here, so only its END can remove the source.
#[inline]
pub(super) fn is_kept_for_another(
    local: &Local,
    sender: NodeIndex,
    index: JobIndex,
    why: Option<EndReason>,
) -> bool {
    why.is_some_and(has_successor) && kept_for(local, index).is_some_and(|node| node != sender)
}

/// Returns the node on whose instruction this one keeps a source. The instruction counts while that node is not RC1, is
/// connected and is not suspected.
fn kept_for(local: &Local, index: JobIndex) -> Option<NodeIndex> {
    let job = &local.store.jobs[index];
    // An owner normally announces its changes to the holders. `keep_until_replaced` records the instructing node as the
    // owner without that flag, which tells a kept source from one whose owner has only announced the hand-off.
    job.owner().filter(|&node| {
        job.stage() == Stage::HandingOff
            && !job.has_announcing_owner()
            && local.nodes.current_members().contains(node)
            && local.nodes.reliable_owners().contains(node)
            && !local.nodes.is_leaving()
            && lacks_successor(local, job)
    })
}

/// Whether a source is live, and this node does not know its successor.
fn lacks_successor(local: &Local, job: &Job) -> bool {
    matches!(job.state(), JobState::Active | JobState::Queued)
        && !job.is_at_most_once()
        && !knows_successor(&local.store, &{ job.id })
}

/// Whether this node has the successor of a source, or a record of its end. A fan-out does not count as an end here,
/// since the bound jobs may be missing. Nor does a further hand-off, whose successor counts instead.
fn knows_successor(store: &Store, source: &JobId) -> bool {
    let is_settled = |job: &JobId| {
        store.remembers(job)
            && known_end(store, job).is_none_or(|why| why != EndReason::Distributed && !has_successor(why))
    };
    let successors = successors_of(source);
    successors.iter().any(is_settled)
        || successors.iter().flat_map(successors_of).any(|next| store.remembers(&next))
}

/// Ends a source for which another holder bids, if this node has its successor. Returns whether it did. The bidder may
/// have no capacity for the successor, and would deliver the source as well.
pub(super) fn end_if_replaced(local: &mut Local, index: JobIndex, out: &mut Effects) -> bool {
    let job = &local.store.jobs[index];
    job.stage() == Stage::HandingOff
        && !job.is_at_most_once()
        // This node may know that the successor has fanned out, and still lack the bound jobs.
        && kept_for(local, index).is_none()
        && follow_successor(local, index, out)
}

/// Ends a job if its successor exists here, or was removed recently. Returns whether it did.
pub(crate) fn follow_successor(local: &mut Local, index: JobIndex, out: &mut Effects) -> bool {
    let id = local.store.jobs[index].id;
    let ends = [(Derivation::DeadLetter, EndReason::Dead), (Derivation::Move, EndReason::Moved)];
    let found =
        ends.into_iter().find(|(derivation, _)| is_known(&local.store, successor_of(&id, *derivation)));
    let Some((_, why)) = found else { return false };
    end_source(local, index, why, out);
    true
}

/// Leaves a tombstone for the dead letter of a job that was completed or moved, and of which this node keeps no record.
/// A dead letter that arrives later is then refused.
#[cold]
pub(crate) fn refuse_late_dead_letter(local: &mut Local, job: &JobId) {
    local.store.tombstones.removed.insert(successor_of(job, Derivation::DeadLetter), local.store.now);
}

/// Continues a hand-off of this job that began earlier, here or elsewhere. Returns false if there is none.
pub(crate) fn resume_hand_off(local: &mut Local, index: JobIndex, out: &mut Effects) -> bool {
    let store = &mut local.store;
    if !is_replaced(store, &store.jobs[index].id) {
        return false;
    }
    store.begin_hand_off(index, HAND_OFF_TIMEOUT);
    // The creator of the successor ends the source.
    let is_made_elsewhere = |why| {
        let successor = store
            .jobs
            .find(&successor_of(&store.jobs[index].id, why))
            .map(|successor| &store.jobs[successor]);
        // The term grows with each change of owner, so the owner in the first term is the creator.
        let creator = successor
            .filter(|successor| successor.phase != Phase::Ended && successor.is_in_first_term())
            .and_then(Job::owner);
        creator.is_some_and(|node| {
            local.nodes.current_members().contains(node) && local.nodes.reliable_owners().contains(node)
        })
    };
    [Derivation::DeadLetter, Derivation::Move].into_iter().any(is_made_elsewhere)
        || follow_successor(local, index, out)
}

/// Whether a hand-off of this job has begun, here or elsewhere. The job then must not be queued or counted as waiting.
pub(crate) fn is_replaced(store: &Store, id: &JobId) -> bool {
    [Derivation::DeadLetter, Derivation::Move].into_iter().any(|why| is_known(store, successor_of(id, why)))
}

/// Whether this node has a record or a tombstone of the job. Unlike `Store::remembers`, this ignores outcomes, the
/// completion records that can stay long after a job's end.
pub(super) fn is_known(store: &Store, id: JobId) -> bool {
    store.jobs.find(&id).is_some() || store.was_removed(&id)
}

/// Whether a job is certainly a dead letter or a moved job. Only audits use this.
pub(super) fn is_successor(store: &Store, job: &Job) -> bool {
    // An ID encodes its job's TTL, and a derived ID always encodes the maximum, about 45 days. So a random ID looks
    // derived if its job has a TTL that long.
    let (extras, life) = (store.jobs.extras(job), job.expires_at().since(job.ctime.millis()));
    let has_derived_id =
        job.id.may_be_derived() && (life < Millis::from_secs(44 * 86_400) || is_unlimited(life));
    // Jobs with deduplication keys and status checks can have derived IDs too, and are excluded. `is_derived` does
    // not look at the ID: it is true for dead letters and status checks, so the last condition rejects only the
    // latter.
    has_derived_id && extras.get(KEY).is_none() && (extras.get(DEAD_LETTER).is_some() || !is_derived(extras))
}
