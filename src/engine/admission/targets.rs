//! A job that enters a topic takes the list of its bound queues with it, so that every holder can fan it out alike.

use super::admit::{Terms, default_retry, default_ttl, is_strictly_ordered};
use super::origin::Origin;
use crate::engine::api::policy::PolicyField;
use crate::engine::api::reply::Refusal;
use crate::engine::api::request::AddJob;
use crate::engine::store::Store;
use crate::engine::store::derived::is_derived;
use crate::engine::store::policy::map::QueuePolicy;
use crate::types::extras::{GROUP, Pairs, STAYS, TARGET_TTLS, TARGETS};
use crate::types::value::Value as _;
use crate::types::{Millis, Span32, UnixMillis};

/// After what time without a sign of the node that added it another holder fans a job out.
const FAN_OUT_AGAIN: Millis = Millis(2000);

/// If the job's queue is a topic, notes the bound queues that get the job, and raises its terms to what they ask for.
///
/// Returns their last purge, which the job must come after: the bound jobs inherit its creation time.
#[cold]
#[inline(never)]
pub(super) fn add_targets(
    store: &mut Store,
    job: &mut AddJob<'_>,
    policy: &QueuePolicy,
    origin: Origin,
    terms: &mut Terms,
) -> Result<Option<UnixMillis>, Refusal> {
    if !policy.is_topic() || job.extras.get(STAYS).is_some() {
        return Ok(None);
    }
    // A status check that is redriven or replayed is still one.
    let is_check = matches!(origin, Origin::Move | Origin::Replay) && is_derived(&job.extras);
    let origin = if is_check { Origin::StatusCheck } else { origin };
    let bindings = store.queues.policies.bindings(job.queue);
    let followed = bindings.filter(|all| all.any().is_some_and(|one| origin.follows(one, job.queue)));
    let lists: Vec<Vec<&[u8]>> = followed.map(|bindings| bindings.queues_for(&job.extras)).collect();
    if lists.is_empty() {
        job.extras.set(STAYS, b"");
        return Ok(None);
    }
    let is_at_most_once = terms.retry.is_zero();
    if is_at_most_once && matches!(origin, Origin::Client | Origin::Replacement | Origin::Replay) {
        return Err(Refusal::TopicAtMostOnce);
    }
    let (mut targets, mut ttls, mut last_retry) = (Vec::new(), Vec::new(), None);
    let mut purged_until = None;
    // Older holders would make replicas of such a job, and a group needs them.
    let may_come_once = store.nodes.current() == store.nodes.members() && job.extras.get(GROUP).is_none();
    for (number, queue) in lists.iter().enumerate().flat_map(|(n, list)| list.iter().map(move |it| (n, *it)))
    {
        // A queue that several bindings let the job into gets it once.
        if lists[..number].iter().any(|earlier| earlier.binary_search(&queue).is_ok()) {
            continue;
        }
        // The map is mostly smaller than the queues, and so more often in the cache.
        let bound = store.queues.policies.told(queue);
        purged_until = purged_until.max(Some(bound.last_purge()));
        let has_own_ttl = job.ttl.is_none()
            && bound.ttl != policy.ttl
            && store.queues.policies.is_set(queue, PolicyField::Ttl);
        if has_own_ttl {
            Pairs::push(&mut ttls, (queue, &Span32::new(default_ttl(job, &bound)).show()));
        }
        let retry = match job.retry.or(bound.retry).filter(|retry| !retry.is_zero() || may_come_once) {
            _ if is_at_most_once => Span32::ZERO,
            Some(retry) => retry,
            None => default_retry(if has_own_ttl { bound.ttl.millis() } else { terms.ttl }),
        };
        last_retry.take_if(|(last, _)| *last != retry);
        let (_, text) = last_retry.get_or_insert_with(|| (retry, retry.show()));
        Pairs::push(&mut targets, (queue, text));
        if !is_at_most_once {
            let majority = if is_strictly_ordered(job, &bound) { store.nodes.majority() } else { 1 };
            terms.replicate = terms.replicate.max(bound.replicate.unwrap_or(1)).max(majority);
        }
    }
    store.rt.effort.add_jobs(lists.iter().map(Vec::len).sum());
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
    Ok(purged_until)
}
