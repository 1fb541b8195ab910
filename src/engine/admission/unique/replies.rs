//! Passes the result of a request about a key to its client, or to the feature that has made it.

use super::AddRequest;
use crate::engine::api::{ClientId, Effects, Hold, OnceAdded, Refusal, Reply, Unique};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::runtime::Event;
use crate::engine::store::Store;
use crate::engine::store::dependencies::AwaitedState;
use crate::types::{JobId, after};

/// Performs the request's [`OnceAdded`] action, now that its job exists.
pub(super) fn once_added(
    local: &mut Local,
    replicator: &mut Replicator,
    unique: &Unique,
    job: JobId,
    out: &mut Effects,
) {
    match &unique.once_added {
        None => {}
        Some(OnceAdded::EndJob { id, result }) => {
            local.store.journal.hold_replies(Hold::Policy);
            replicator.ack_job(local, *id, result.as_deref(), out);
        }
        Some(origin) => local.store.emit(Event::UniqueJobSettled { origin: origin.clone(), result: Ok(job) }),
    }
}

pub(super) fn answer_key(client: Option<ClientId>, reply: Reply, out: &mut Effects) {
    if let Some(client) = client {
        out.reply(client, reply);
    }
}

pub(super) fn key_reply(unique: &Unique, id: JobId, is_new: bool) -> Reply {
    if unique.with_state { Reply::JobWithKey { id, is_new } } else { Reply::JobId(id) }
}

/// Names `job` in the outcome of the job that a THEN is about to acknowledge. Call this only if the THEN has added it.
/// Another job with the key does not continue the chain, which could otherwise become a cycle.
pub(super) fn note_successor(local: &mut Local, request: &AddRequest, job: JobId) {
    let Some(predecessor) = request.predecessor() else { return };
    // The request has given its extras to the job, if this node has added that.
    let extras = local.store.jobs.by_id(&job).map_or(&request.job.extras, |job| local.store.jobs.extras(job));
    if !after::members(extras, 0)
        .any(|member| member != predecessor && may_wait_for_others(&local.store, &member))
    {
        Replicator::note_successor(local, predecessor, job);
    }
}

/// Whether a successor's member may in turn wait for a job, perhaps for the predecessor. Such a successor does not continue the
/// chain either, or both would wait for ever.
fn may_wait_for_others(store: &Store, member: &JobId) -> bool {
    match store.awaited_state(member) {
        AwaitedState::Unfinished => {
            store.jobs.by_id(member).is_some_and(|job| after::is_awaiting(store.jobs.extras(job)))
        }
        AwaitedState::Ended | AwaitedState::Removed => store.successor_after(member).is_some(),
        AwaitedState::Unknown => !store.membership.is_alone,
    }
}

pub(super) fn refuse(
    local: &mut Local,
    client: Option<ClientId>,
    origin: Option<OnceAdded>,
    why: Refusal,
    out: &mut Effects,
) {
    if let Some(origin) = origin {
        local.store.emit(Event::UniqueJobSettled { origin, result: Err(why) });
    }
    answer_key(client, Reply::Refused(why), out);
}
