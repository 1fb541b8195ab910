//! Computes the bound queues of a job that enters a topic. `admit` calls `add_targets` for that.
//!
//! The list of a topic's bound queues whose filters match is stored in the job's extras, so that every holder fans the
//! job out in the same way.
//!
//! Some jobs are made from a source job, whose body may be spilled: moved jobs, dead letters and status checks.

use std::collections::BTreeSet;

use super::admit::{Terms, default_ttl, is_strictly_ordered};
use super::costs::{check_fan_out_capacity, logged_by_fan_out};
use super::defaults;
use super::origin::Origin;
use crate::engine::api::policy::values::Unmatched;
use crate::engine::api::{AddJob, PolicyField, Refusal, Unique};
use crate::engine::local::Local;
use crate::engine::runtime::JobIndex;
use crate::engine::store::policy::map::{Bindings, QueuePolicy};
use crate::engine::store::{Job, Store, Usage, is_derived};
use crate::types::extras::{
    AFTER, DEAD_LETTER, FAN_OUT_DEFERRED, GROUP, MAX_TARGETS, NO_FAN_OUT, ORIGINAL_RETRY, PREPARED, Pairs,
    TARGET_TTLS, TARGETS,
};
use crate::types::value::Value as _;
use crate::types::{JsonBody, Millis, Span32, UnixMillis};

/// How long another holder waits for the adding node before it fans the job out itself.
const FAN_OUT_TIMEOUT: Millis = Millis(2000);

/// Where to find the body of a new job, for the filters of bindings.
#[derive(Clone, Copy, Debug)]
pub(super) enum Content {
    /// In the request itself.
    Own,
    /// In this source job, whose body may be spilled.
    Source(JobIndex),
    /// The job is the model of a batch. It lists the queues that any body could reach: see `routes.rs`.
    Batch,
}

impl Content {
    pub(super) fn of(source: Option<JobIndex>, batch: Option<Usage>) -> Content {
        source.map_or(if batch.is_some() { Content::Batch } else { Content::Own }, Content::Source)
    }
}

/// Refuses the options of a client's job that would not act because its queue is a topic.
pub(crate) fn check_options(store: &Store, job: &AddJob<'_>, unique: Option<&Unique>) -> Result<(), Refusal> {
    check_options_for_topic(job, unique).or_else(|why| {
        match store.queues.policy_named(job.queue).is_topic() {
            true => Err(why),
            false => Ok(()),
        }
    })
}

/// Refuses the options that do not act at a topic. A key acts there only while its job waits, or by its window.
pub(crate) fn check_options_for_topic(job: &AddJob<'_>, unique: Option<&Unique>) -> Result<(), Refusal> {
    let waits = || {
        !job.delay.is_zero()
            || job.at.is_some()
            || [PREPARED, AFTER].iter().any(|tag| job.extras.get(*tag).is_some())
    };
    if job.maxlen.is_some() {
        Err(Refusal::MaxlenAtTopic)
    } else if unique.is_some_and(|unique| unique.window.is_none_or(|window| window == Millis(0))) && !waits()
    {
        Err(Refusal::KeyAtTopic)
    } else {
        Ok(())
    }
}

/// If the job's queue is a topic, records the bound queues in the job's extras, and raises its terms to what
/// their policies require. Each queue is listed with its retry time, and also with its TTL if it has its own.
///
/// Returns the time of the last purge of any bound queue. The job must be created after that time, because
/// the bound jobs inherit its creation time.
#[cold]
#[inline(never)]
pub(super) fn add_targets(
    local: &mut Local,
    job: &mut AddJob<'_>,
    policy: &QueuePolicy,
    origin: Origin,
    content: Content,
    terms: &mut Terms,
) -> Result<Option<UnixMillis>, Refusal> {
    if !policy.is_topic() || job.extras.get(NO_FAN_OUT).is_some() {
        return Ok(None);
    }
    // A status check that is redriven or replayed is still one.
    let is_check = matches!(origin, Origin::Move | Origin::Replay) && is_derived(&job.extras);
    let (given_origin, origin) = (origin, if is_check { Origin::StatusCheck } else { origin });
    if followed_bindings(&local.store, job.queue, origin).next().is_none() {
        job.extras.set(NO_FAN_OUT, b"");
        return Ok(None);
    }
    if !may_fan_out(&mut local.store, job, given_origin, content)? {
        return Ok(None);
    }
    await_body(&mut local.store, job.queue, origin, content)?;
    let lists = bound_queues(&local.store, job, origin, content);
    let is_at_most_once = terms.retry.is_zero();
    if is_at_most_once
        && matches!(origin, Origin::Client | Origin::Successor(_) | Origin::Replacement | Origin::Replay)
    {
        return Err(Refusal::TopicAtMostOnce);
    }
    let (mut targets, mut ttls, mut last_retry) = (Vec::new(), Vec::new(), None);
    let mut purged_until = None;
    // At-most-once jobs must have no replicas, but RC1 members would create some, and a group needs them.
    let allows_at_most_once =
        local.nodes.current_members() == local.nodes.members() && job.extras.get(GROUP).is_none();
    for (number, queue) in lists.iter().enumerate().flat_map(|(n, list)| list.iter().map(move |it| (n, *it)))
    {
        // A queue that matches several bindings gets the job once.
        if lists[..number].iter().any(|earlier| earlier.binary_search(&queue).is_ok()) {
            continue;
        }
        // The policy map is usually smaller than the queue table, and so more often in the CPU cache.
        let bound = local.store.queues.policies.policy_of(queue);
        purged_until = purged_until.max(Some(bound.last_purge()));
        let has_own_ttl = job.ttl.is_none()
            && bound.ttl != policy.ttl
            && local.store.queues.policies.is_set(queue, PolicyField::Ttl);
        if has_own_ttl {
            Pairs::push(&mut ttls, queue, &Span32::new(default_ttl(job, &bound)).show());
        }
        let retry = match job.retry.or(bound.retry).filter(|retry| !retry.is_zero() || allows_at_most_once) {
            _ if is_at_most_once => Span32::ZERO,
            Some(retry) => retry,
            None => defaults::retry(job, if has_own_ttl { bound.ttl.millis() } else { terms.ttl }),
        };
        last_retry.take_if(|(last, _)| *last != retry);
        let (_, text) = last_retry.get_or_insert_with(|| (retry, retry.show()));
        Pairs::push(&mut targets, queue, text);
        if !is_at_most_once {
            let majority = if is_strictly_ordered(job, &bound) { local.nodes.majority() } else { 1 };
            terms.replicate = terms.replicate.max(bound.replicate.unwrap_or(1)).max(majority);
        }
    }
    local.store.agenda.effort.add_jobs(lists.iter().map(Vec::len).sum());
    if targets.len() + ttls.len() > 3 * MAX_TARGETS && origin.obeys_limits() {
        return Err(Refusal::TooManyBindings);
    }
    // A dead letter does not become another one. It stays in the topic under its ID, by which others find it.
    if targets.is_empty() && policy.unmatched == Unmatched::Dead && job.extras.get(DEAD_LETTER).is_some() {
        local.store.count_unmatched(job.queue, job.body.len());
        job.extras.set(NO_FAN_OUT, b"");
        return Ok(None);
    }
    // Otherwise the list of bound queues has the retry time that a redrive restores.
    let may_match_none =
        targets.is_empty() || matches!(content, Content::Batch) && routes_by_body(&local.store, job.queue);
    if let Some(retry) = job.retry.filter(|_| may_match_none) {
        job.extras.set(ORIGINAL_RETRY, &retry.millis().0.to_le_bytes());
    }
    set_targets(job, &targets, &ttls, terms);
    Ok(purged_until)
}

/// Stores the two lists in the job's extras. The job itself goes to no worker, so its retry time becomes the
/// time after which another holder fans it out.
fn set_targets(job: &mut AddJob<'_>, targets: &[u8], ttls: &[u8], terms: &mut Terms) {
    job.extras.set(TARGETS, targets);
    if !ttls.is_empty() {
        job.extras.set(TARGET_TTLS, ttls);
    }
    if !terms.retry.is_zero() {
        terms.retry = Span32::new(FAN_OUT_TIMEOUT);
    }
}

/// Checks that the node has capacity for the fan-out of a moved job or a dead letter, and charges the disk
/// budget for it. Returns true if the job may fan out now, which jobs of other origins always may.
///
/// Without capacity, a moved job is refused and waits at its source. A dead letter cannot be refused, so it
/// is marked to wait in the topic, and the result is false.
fn may_fan_out(
    store: &mut Store,
    job: &mut AddJob<'_>,
    origin: Origin,
    content: Content,
) -> Result<bool, Refusal> {
    let (Origin::Move | Origin::DeadLetter, Content::Source(source)) = (origin, content) else {
        return Ok(true);
    };
    match check_fan_out_capacity(store, job.queue, source) {
        Err(_) if origin == Origin::DeadLetter => {
            job.extras.set(NO_FAN_OUT, FAN_OUT_DEFERRED);
            job.delay = Span32::new(FAN_OUT_TIMEOUT);
            Ok(false)
        }
        capacity => {
            capacity?;
            store.disk.take_for_successor(logged_by_fan_out(store, job.queue, source));
            Ok(true)
        }
    }
}

/// Refuses a move, and requests the spilled body, until that body is available for the filters of the
/// destination.
fn await_body(store: &mut Store, topic: &[u8], origin: Origin, content: Content) -> Result<(), Refusal> {
    if let (Origin::Move, Content::Source(source)) = (origin, content)
        && routes_by_body(store, topic)
        && !matches!(store.spill.for_filters.body_of(&store.jobs[source]), Some(Ok(_)))
    {
        store.want_bodies_from(source);
        return Err(Refusal::BodyBeingRead);
    }
    Ok(())
}

/// Returns the queues that get the job: one list for the topic's own bindings, and one for each matching
/// pattern.
fn bound_queues<'a>(
    store: &'a Store,
    job: &AddJob<'a>,
    origin: Origin,
    content: Content,
) -> Vec<Vec<&'a [u8]>> {
    let body = match content {
        Content::Source(source) if store.jobs[source].body().spilled().is_some() => {
            // A dead letter or a status check cannot wait for the disk, so it lists every queue that may
            // match. `unmatched_targets` narrows the list later.
            store
                .spill
                .for_filters
                .body_of(&store.jobs[source])
                .and_then(Result::ok)
                .unwrap_or_else(JsonBody::unknown)
        }
        Content::Own | Content::Source(_) => JsonBody::new(job.body.bytes()),
        Content::Batch => JsonBody::unknown(),
    };
    followed_bindings(store, job.queue, origin)
        .map(|bindings| bindings.queues_for(&job.extras, &body))
        .collect()
}

/// Returns the topic's own bindings and those of each pattern, as far as they apply to a job of this origin.
fn followed_bindings<'a>(
    store: &'a Store,
    topic: &'a [u8],
    origin: Origin,
) -> impl Iterator<Item = &'a Bindings> {
    let bindings = store.queues.policies.bindings(topic);
    // The bindings of one set are all exact or all from one pattern, so any one of them decides for the set.
    bindings.filter(move |all| all.any().is_some_and(|one| origin.follows(one, topic)))
}

/// Returns the queues that a dead letter or status check lists only because its body was on disk when it
/// entered its topic.
///
/// Returns `None` until that body has been fetched. If it cannot be read, every listed queue gets the job.
pub(crate) fn unmatched_targets(store: &Store, job: &Job) -> Option<BTreeSet<Box<[u8]>>> {
    let (topic, extras) = (store.queues.name(job.queue), store.jobs.extras(job));
    if !is_derived(extras) || !routes_by_body(store, topic) {
        return Some(BTreeSet::new());
    }
    let body = store.spill.for_filters.body_of(job)?.unwrap_or_else(|_| JsonBody::unknown());
    let queues_for = |body: &JsonBody<'_>| -> BTreeSet<&[u8]> {
        let followed = followed_bindings(store, topic, Origin::DeadLetter);
        followed.flat_map(|bindings| bindings.queues_for(extras, body)).collect()
    };
    Some(
        queues_for(&JsonBody::unknown())
            .difference(&queues_for(&body))
            .map(|queue| (*queue).into())
            .collect(),
    )
}

/// Whether a binding of the topic has a filter with BODY.
pub(super) fn routes_by_body(store: &Store, topic: &[u8]) -> bool {
    store.queues.policies.bindings(topic).any(Bindings::read_bodies)
}
