//! Handles a pause of a topic's output in the cases in which it cannot stop the bound queues.
//!
//! A topic delivers nothing itself, so pausing its output normally stops the queues that are bound to it
//! (`store/policy/map/topic_pauses.rs`). There are two exceptions:
//!
//! - The user may not pause all of those queues. The request then arrives wrapped in `SparingBoundQueues`, and the
//!   pause is stored with a field that *spares* them.
//! - A member runs a release that would go on delivering from them.
//!
//! In both cases, a request that would have no other effect is refused, so that nobody believes the workers to be
//! stopped. The error lists the bound queues, which can be paused by name.

use std::collections::BTreeSet;

use crate::bus::level::Level;
use crate::engine::api::request::QueueRequest;
use crate::engine::api::{Effects, Reply, Request};
use crate::engine::features::qconf::publish;
use crate::engine::local::Local;
use crate::engine::store::policy::map::topic_pauses::SPARES_BOUND_QUEUES;
use crate::engine::store::{Job, Phase, Store};
use crate::types::extras::TARGETS;

/// Checks a request before it runs. If it pauses an output, also records whether that pause spares the bound queues.
/// Returns the unwrapped request, or its refusal.
pub(crate) fn prepare<'a>(
    local: &mut Local,
    request: QueueRequest<'a>,
    out: &mut Effects,
) -> Result<QueueRequest<'a>, Reply> {
    let (request, spares) = match request {
        QueueRequest::SparingBoundQueues(request) => match *request {
            Request::Queue(request) => (request, true),
            _ => unreachable!("only requests about queues pause"),
        },
        request => (request, false),
    };
    let Some((name, state)) = request.pause_of_output() else { return Ok(request) };
    if !state.input
        && (spares || local.nodes.has_member_below(Level::TOPIC_PAUSES))
        && let Some(refusal) = refusal_of(&local.store, name)
    {
        return Err(refusal);
    }
    if spares != local.store.queues.policies.value(name, SPARES_BOUND_QUEUES).is_some() {
        publish::change_policy(
            local,
            name,
            vec![(SPARES_BOUND_QUEUES.into(), spares.then(Box::default))],
            out,
        );
    }
    Ok(request)
}

/// Returns the refusal to pause the output of `name`, with the names of its bound queues. Returns `None` if the request
/// has an effect even without those queues.
fn refusal_of(store: &Store, name: &[u8]) -> Option<Reply> {
    let policies = &store.queues.policies;
    // It has one if the name also covers ordinary queues, if it resumes a paused input, or if the topic still has jobs
    // from before its first binding, which it delivers itself.
    if !policies.is_only_topic(name) || policies.policy_of(name).pause.input || has_own_jobs(store, name) {
        return None;
    }
    let bound: BTreeSet<&[u8]> = policies.bindings(name).flat_map(|bindings| bindings.queues()).collect();
    Some(Reply::IsTopic(bound.into_iter().map(Box::from).collect()))
}

/// Whether this node holds a job that a queue with this name or prefix would deliver itself, now or later.
fn has_own_jobs(store: &Store, name: &[u8]) -> bool {
    let named = store.queues.matching(name).into_iter().chain(store.queues.find(name));
    let queues = BTreeSet::from_iter(named.filter(|id| store.queues.has_jobs(*id)));
    let is_own = |job: &Job| {
        queues.contains(&job.queue)
            && job.phase != Phase::Ended
            && store.jobs.extras(job).get(TARGETS).is_none()
    };
    !queues.is_empty() && store.jobs.iter().any(|(_, job)| is_own(job))
}
