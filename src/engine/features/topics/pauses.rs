//! Refuses a pause of the output that would stop nothing, because it names only topics.
//!
//! A topic's jobs wait in its bound queues. Holding back the fan-out instead would leave the workers their backlog, and
//! would starve a bound queue that is exempt from a pause of all queues.

use std::collections::BTreeSet;

use crate::engine::api::request::{QConf, QueueRequest};
use crate::engine::api::{PauseState, PolicyField, Reply};
use crate::engine::store::derived::derived_suffix;
use crate::engine::store::{Job, Phase, Store};
use crate::types::extras::TARGETS;

/// Returns the refusal of a request that pauses only the output of topics. It has their bound queues.
pub(crate) fn refusal_of(store: &Store, request: &QueueRequest<'_>) -> Option<Reply> {
    let name = name_with_paused_output(request)?;
    let policies = &store.queues.policies;
    let policy = policies.policy_of(name);
    // The request also resumes a paused input. The binding of a prefix skips dead-letter queues.
    if !policy.is_topic()
        || policy.pause.input
        || (derived_suffix(name).is_some() && !policy.has_own_bindings())
    {
        return None;
    }
    // A topic delivers jobs itself if it is bound to another topic, or has jobs from before its first binding.
    let is_named =
        |queue: &[u8]| name.strip_suffix(b"*").map_or(queue == name, |start| queue.starts_with(start));
    if policies.bound_queues().any(is_named) || has_own_jobs(store, name) {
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

/// Returns the name whose output the request pauses, unless it also pauses the input.
fn name_with_paused_output<'a>(request: &QueueRequest<'a>) -> Option<&'a [u8]> {
    const OUT: PauseState = PauseState { input: false, output: true };
    match request {
        QueueRequest::Pause { queue, change: Some(OUT), .. }
        | QueueRequest::PauseFor { queue, state: OUT, .. } => Some(queue),
        QueueRequest::QConf(QConf::Set { queue, values }) => {
            let (_, word) = values.iter().rfind(|(field, _)| *field == PolicyField::Pause)?;
            (**word == *OUT.word().as_bytes()).then_some(*queue)
        }
        _ => None,
    }
}
