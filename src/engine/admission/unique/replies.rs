//! Passes the result of a request about a key to its client, or to the feature that has made it.

use super::AddRequest;
use crate::engine::api::{ClientId, Effects, Hold, OnceAdded, Refusal, Reply, Unique};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::runtime::Event;
use crate::types::JobId;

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

/// Names `job` in the outcome of the job that a THEN is about to acknowledge.
pub(super) fn note_successor(local: &mut Local, request: &AddRequest, job: JobId) {
    request
        .predecessor()
        .into_iter()
        .for_each(|predecessor| Replicator::note_successor(local, predecessor, job));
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
