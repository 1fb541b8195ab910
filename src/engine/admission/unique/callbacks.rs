//! The checks of a unique job that has members: that it closes no cycle, and that a job with its key waits for them too.

use std::collections::BTreeSet;

use super::replies::{key_reply, refuse};
use crate::engine::api::{ClientId, Effects, Refusal, Unique};
use crate::engine::local::Local;
use crate::engine::runtime::{Event, WaitsFor};
use crate::engine::store::Store;
use crate::engine::store::derived::RESEND_KEY_PREFIX;
use crate::types::{Extras, JobId, after};

/// How many jobs the search for a cycle visits.
const MAX_VISITS: usize = 4096;

/// Whether a successor with these extras would wait for a job that waits for its predecessor, as far as this node's jobs show that.
/// The batches find the other cycles afterwards.
pub(super) fn closes_cycle(store: &Store, predecessor: JobId, extras: &Extras<'_>) -> bool {
    // Each job comes with whether a waiting job is on the way to it. A successor may have its own predecessor as a member.
    let mut unvisited = Vec::from_iter(after::members(extras, 0).take(MAX_VISITS).map(|id| (id, false)));
    let mut visited = BTreeSet::new();
    while let Some((id, is_awaited)) = unvisited.pop().filter(|_| visited.len() < MAX_VISITS) {
        if id == predecessor && is_awaited {
            return true;
        } else if id == predecessor || !visited.insert((id, is_awaited)) {
            continue;
        }
        unvisited.extend(store.successor_after(&id).map(|next| (next, is_awaited)));
        let job = store.jobs.find_live(&id).map(|index| store.jobs.extras_at(index));
        if let Some(extras) = job.filter(|extras| after::is_awaiting(extras) && after::is_callback(extras)) {
            unvisited.extend(
                after::members(extras, 0)
                    .take(MAX_VISITS.saturating_sub(unvisited.len()))
                    .map(|id| (id, true)),
            );
        }
    }
    false
}

/// Handles a request with members that has found `job` under its key, if that job may not wait for all of them. Returns false if the
/// request is to be answered as usual.
pub(super) fn refuse_or_defer(
    local: &mut Local,
    client: Option<ClientId>,
    job: JobId,
    (unique, extras): (&Unique, &Extras<'_>),
    out: &mut Effects,
) -> bool {
    // With these keys, the job comes from an earlier sending of the same command.
    let is_resent = unique.is_cause || unique.repeat.is_some() || unique.key.starts_with(RESEND_KEY_PREFIX);
    if extras.is_empty() || !after::is_awaiting(extras) || is_resent || unique.replace {
        return false;
    }
    let (store, members) = (&local.store, Vec::from_iter(after::members(extras, 0)));
    let live = store.jobs.find_live(&job).map(|index| store.jobs.extras_at(index));
    let known = live.or(store
        .outcomes
        .get(&job)
        .map(|outcome| &outcome.extras)
        .filter(|it| after::list(it).is_some()));
    match (known, client.filter(|_| unique.once_added.is_none())) {
        (Some(known), _) => {
            let lacks_any = after::lacks_any(&Vec::from_iter(after::members(known, 0)), &members);
            if lacks_any {
                refuse(local, client, unique.once_added.clone(), Refusal::MoreMembers, out);
            }
            lacks_any
        }
        (None, Some(client)) => {
            local.rt.blocked.insert(client, WaitsFor::Nodes);
            let reply = Box::new(key_reply(unique, job, false));
            local.store.emit(Event::CallbackRepeated { client, job, members, reply });
            true
        }
        (None, None) => false,
    }
}
