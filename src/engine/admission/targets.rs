//! A job that enters a topic takes the list of its bound queues with it, so that every holder can fan it out alike.

use std::collections::BTreeSet;

use super::admit::{Terms, default_retry, is_strictly_ordered};
use super::origin::Origin;
use crate::engine::api::policy::PolicyField;
use crate::engine::api::policy::binding::Binding;
use crate::engine::api::reply::Refusal;
use crate::engine::api::request::AddJob;
use crate::engine::store::Store;
use crate::engine::store::derived::is_derived;
use crate::engine::store::policy::map::QueuePolicy;
use crate::types::extras::{Pairs, STAYS, TARGET_TTLS, TARGETS};
use crate::types::value::Value as _;
use crate::types::{Millis, Span32};

/// After what time without a sign of the node that added it another holder fans a job out.
const FAN_OUT_AGAIN: Millis = Millis(2000);

/// If the job's queue is a topic, notes the bound queues that get the job, and raises its terms to what they ask for.
#[cold]
#[inline(never)]
pub(super) fn add_targets(
    store: &Store,
    job: &mut AddJob<'_>,
    policy: &QueuePolicy,
    origin: Origin,
    terms: &mut Terms,
) -> Result<(), Refusal> {
    if !policy.is_topic() {
        return Ok(());
    }
    // A status check that is redriven is still one.
    let origin = if origin == Origin::Move && is_derived(&job.extras) { Origin::StatusCheck } else { origin };
    let bindings: Vec<&Binding> = store
        .queues
        .policies
        .bindings(job.queue)
        .filter(|binding| origin.follows(binding, job.queue))
        .collect();
    if bindings.is_empty() {
        job.extras.set(STAYS, b"");
        return Ok(());
    }
    let is_at_most_once = terms.retry.is_zero();
    if is_at_most_once && matches!(origin, Origin::Client | Origin::Replay) {
        return Err(Refusal::TopicAtMostOnce);
    }
    let (mut targets, mut ttls, mut seen) = (Vec::new(), Vec::new(), BTreeSet::new());
    for Binding { queue, filter, .. } in bindings {
        // A queue that several bindings let the job into gets it once.
        if filter.as_ref().is_some_and(|filter| !filter.admits(&job.extras)) || !seen.insert(queue) {
            continue;
        }
        let bound = store.policy_by_name(store.queues.find(queue), queue);
        let has_own_ttl = job.ttl.is_none()
            && bound.ttl != policy.ttl
            && store.queues.policies.is_set(queue, PolicyField::Ttl);
        if has_own_ttl {
            Pairs::push(&mut ttls, (queue, &bound.ttl.show()));
        }
        let retry = match job.retry.or(bound.retry).filter(|retry| !retry.is_zero()) {
            _ if is_at_most_once => Span32::ZERO,
            Some(retry) => retry,
            None => default_retry(if has_own_ttl { bound.ttl.millis() } else { terms.ttl }),
        };
        Pairs::push(&mut targets, (queue, &retry.show()));
        if !is_at_most_once {
            let majority = if is_strictly_ordered(job, &bound) { store.nodes.majority() } else { 1 };
            terms.replicate = terms.replicate.max(bound.replicate.unwrap_or(1)).max(majority);
        }
    }
    // A node of an earlier release may have joined since the bindings were made.
    if !store.can_all_read_targets(targets.len() + ttls.len()) && origin.obeys_limits() {
        return Err(Refusal::TooManyBindings);
    }
    job.extras.set(TARGETS, &targets);
    if !ttls.is_empty() {
        job.extras.set(TARGET_TTLS, &ttls);
    }
    if !is_at_most_once {
        terms.retry = Span32::new(FAN_OUT_AGAIN);
    }
    Ok(())
}
