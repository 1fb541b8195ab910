//! Checks a new job's key again when its replicas arrive, which can be long after the search.
//!
//! A job is tentative until another node has stored it (`replication/add_variants/tentative.rs`). A node that has
//! another job with the key answers such a replica with KEYIS, whose request ID is the tentative job's creation time.
//! The sender then withdraws its job. A tentative job is never reported as that other job, so two cannot withdraw each
//! other.
//!
//! A node that is cut off offers its tentative job to one member after the other, and the first that stores it makes it final.
//! So a job that is resent meanwhile gets a replica on every reachable member.

use super::asking::YIELD_DELAY;
use super::{AddRequest, KeyLookups, Known, SearchStage, find_key};
use crate::bus::{KeyAnswer, KeyStage, Message};
use crate::engine::api::request::repeats::Repeat;
use crate::engine::api::{Effects, Outgoing, Refusal};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::replication::add_variants::tentative;
use crate::engine::replication::adding::pending::Requester;
use crate::engine::runtime::JobIndex;
use crate::engine::store::derived::mark_of;
use crate::engine::store::{JobFlags, Phase, Store};
use crate::types::{JobId, JobImage, KeyMark, NodeIndex, NodeSet, UnixMillis};

/// Refuses the replica of a tentative job if another job has its key. Returns whether it did.
#[inline]
pub(crate) fn refuse_if_key_is_taken(
    local: &mut Local,
    sender: NodeIndex,
    image: &JobImage<'_>,
    out: &mut Effects,
) -> bool {
    // Behind the start barrier, this node may not know yet that the other job has ended.
    if image.flags & JobFlags::TENTATIVE.to_wire() == 0 || local.rt.is_joining {
        return false;
    }
    let Some(key) = mark_of(&image.extras) else { return false };
    let Some(other) = find_key(&local.store, key).filter(|known| known.is_final()) else { return false };
    if other.id == image.id
        || local.store.jobs.find(&image.id).is_some()
        || local.store.was_removed(&image.id)
    {
        return false;
    }
    let answer = KeyAnswer::Known(other.id, other.stage);
    let message = Message::KeyIs { key, request_id: image.ctime.0, answer, job: None };
    local.nodes.send(sender, Outgoing::Other(Box::new(message)), out);
    true
}

/// Whether a member that has not answered the search may have an earlier sending of the job, as a tentative one. Such a job
/// does not outlive its node's process.
///
/// Every job with ONCE may be a repetition. For those, a suspected member no longer counts, so that the extra replicas end.
pub(super) fn may_have_rival(
    local: &Local,
    addition: &AddRequest,
    asked: NodeSet,
    timed_out: NodeSet,
) -> bool {
    let nodes = &local.nodes;
    let members = match addition.unique.repeat {
        Some(Repeat::Once) if !asked.is_empty() => nodes.replica_targets(),
        _ if addition.is_resend() => nodes.members(),
        _ => return false,
    };
    let running = members
        .intersection(nodes.current_or_unknown_members())
        .without(nodes.ended_processes(local.store.now));
    !running.without(asked.without(timed_out)).is_empty()
}

/// Finds the job whose replica a KEYIS with this request ID refuses, if it still waits for replicas.
pub(super) fn refused_job(store: &Store, key: KeyMark, request_id: u64) -> Option<JobIndex> {
    let mut jobs = store.jobs.with_key(key).filter_map(|id| store.jobs.find(&id));
    jobs.find(|index| {
        store.jobs[*index].phase == Phase::Replicating && store.jobs[*index].ctime.0 == request_id
    })
}

impl KeyLookups {
    /// Handles the refusal of a job's replica by `sender`, where `other` has the key.
    pub(super) fn key_is_taken(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        sender: NodeIndex,
        index: JobIndex,
        other: Known,
        out: &mut Effects,
    ) {
        local.nodes.note_caught_up(sender, local.store.now);
        let is_outdated = other.stage != KeyStage::Over && local.store.has_ended(&other.id);
        if is_outdated || !local.store.jobs[index].is_tentative() {
            return tentative::resend_unconditionally(local, index, sender, out);
        }
        if let Requester::KeyLookup(key) = replicator.withdraw_tentative(local, index, out) {
            self.key_is_known(local, replicator, key, other, None, out);
        }
    }

    /// Makes the first waiting request wait until the tentative job with its key is stored elsewhere or withdrawn.
    /// Refuses it if no other node answers.
    pub(super) fn wait_for_tentative(
        &mut self,
        local: &mut Local,
        key: KeyMark,
        job: JobId,
        out: &mut Effects,
    ) {
        let nodes = &local.nodes;
        if !nodes.is_alone() && (nodes.expected_targets().is_empty() || nodes.hears_fewer_than(2)) {
            self.schedule_search(local, key, UnixMillis::NEVER);
            return self.refuse_front(local, key, Refusal::NotReplicated, out);
        }
        tentative::retry_soon(&mut local.store, &job);
        self.by_key.entry(key).and_modify(|search| search.stage = SearchStage::Yielding);
        self.schedule_search(local, key, local.store.now + YIELD_DELAY);
    }
}
