//! Refuses a pause of the output that would stop nothing, because it names only topics.
//!
//! A topic's jobs wait in its bound queues. Holding back the fan-out instead would leave the workers their backlog, and
//! would starve a bound queue that is exempt from a pause of all queues.

use std::collections::BTreeSet;

use crate::engine::api::request::{QConf, QueueRequest};
use crate::engine::api::{PauseState, PolicyField, Reply};
use crate::engine::store::Store;

/// Returns the refusal of a request that pauses only the output of topics. It has their bound queues.
pub(crate) fn refusal_of(store: &Store, request: &QueueRequest<'_>) -> Option<Reply> {
    let name = name_with_paused_output(request)?;
    let policies = &store.queues.policies;
    if !policies.policy_of(name).is_topic() {
        return None;
    }
    // A topic delivers jobs itself if it is bound to another topic, or has jobs from before its first binding.
    let is_named =
        |queue: &[u8]| name.strip_suffix(b"*").map_or(queue == name, |start| queue.starts_with(start));
    let has_waiting_jobs = |id| store.queues.queue(id).is_some_and(|queue| !queue.is_empty());
    if policies.bound_queues().any(is_named) || store.queues.matching(name).into_iter().any(has_waiting_jobs)
    {
        return None;
    }
    let bound: BTreeSet<&[u8]> = policies.bindings(name).flat_map(|bindings| bindings.queues()).collect();
    Some(Reply::IsTopic(bound.into_iter().map(Box::from).collect()))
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
