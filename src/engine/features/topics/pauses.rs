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
//!
//! A user who may not pause a bound queue may not release it either ([`weakens_hold`]).

use std::collections::BTreeSet;

use crate::engine::api::request::topics::TopicRequest;
use crate::engine::api::request::{QConf, QueueRequest};
use crate::engine::api::{Effects, PauseState, PolicyField, Reply, Request};
use crate::engine::features::qconf::publish;
use crate::engine::local::Local;
use crate::engine::local::policies::FieldValue;
use crate::engine::store::policy::map::PolicyMap;
use crate::engine::store::policy::map::held_queues::Reach;
use crate::engine::store::policy::map::topic_pauses::{SPARES_BOUND_QUEUES, local_hold_field};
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
        && (spares || local.nodes.has_rc1_member())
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

/// Whether a request may weaken a pause that holds back a bound queue which passes `test`.
pub(crate) fn weakens_hold(
    policies: &PolicyMap,
    request: &QueueRequest<'_>,
    test: impl Fn(&[u8]) -> bool,
) -> bool {
    let (name, reach) = match request {
        // This replaces the name's pause with one that spares the queue, but leaves those of its prefixes in force.
        _ if let Some((name, _)) = request.pause_of_output() => (name, Reach::Own),
        QueueRequest::Pause { queue, change: Some(_), .. } => (*queue, Reach::Inherited),
        QueueRequest::QConf(QConf::Set { queue, values })
            if values.iter().any(|(field, _)| *field == PolicyField::Pause) =>
        {
            (*queue, Reach::Inherited)
        }
        QueueRequest::QConf(QConf::Del { queue, fields })
            if fields.is_empty() || fields.contains(&PolicyField::Pause) =>
        {
            (*queue, Reach::Own)
        }
        QueueRequest::Topic(TopicRequest::Unbind { topic, queue }, _) => {
            return test(queue) && policies.is_held_through(topic, queue);
        }
        // With its first binding, a queue stops being a topic of the bindings of prefixes.
        QueueRequest::Topic(TopicRequest::Bind { queue, .. }, _) if !policies.has_topics(queue) => {
            return policies
                .queues_held_at(queue, Reach::Own)
                .any(|held| test(held) && !policies.is_bound(queue, held));
        }
        _ => return false,
    };
    policies.queues_held_at(name, reach).any(test)
}

/// Returns the change that tells the other nodes whether this local state of `name` holds bound queues back, if one is needed.
pub(crate) fn mark_of_local_pause(local: &Local, name: &[u8], state: PauseState) -> Option<FieldValue> {
    let (policies, field) = (&local.store.queues.policies, local_hold_field(local.nodes.me()));
    if policies.value(name, &field).is_some() {
        return (!state.output).then_some((field, None));
    }
    let holds = state.output
        && policies.value(name, SPARES_BOUND_QUEUES).is_none()
        && policies.queues_following(name).next().is_some();
    let fits = || policies.has_capacity_for(policies.growth(name, &field, b""));
    (holds && !local.nodes.is_alone() && fits()).then(|| (field, Some(Box::default())))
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
