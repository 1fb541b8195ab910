//! `admit` decides whether a job may be created, and with which TTL, retry time and replication (its
//! *terms*). Nothing else makes a [`Draft`], the description from which a job is then created.
//!
//! Each term comes from the job's options, else from its queue's policy, else from the defaults. The checks run in the
//! documented order of RC1.
//!
//! A derived job has at least the replicas of its source, and the same delivery guarantee.

use std::num::NonZeroU16;

use super::costs::{
    check_crowding, check_memory_for, check_node, check_tenants_for_records, purpose_for_tenants,
};
use super::origin::Origin;
use super::targets::Content;
use super::{capacity, defaults, routes, targets};
use crate::engine::api::policy::values::{GroupOrder, Overflow};
use crate::engine::api::{AddJob, JobBody, Policy, Refusal, Replication};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::replication::adding::create;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::derived::is_resend_key;
use crate::engine::store::queue::capacity::Capacity;
use crate::engine::store::tag_set::TagSet;
use crate::engine::store::{Draft, JobFlags, Phase, Store, Usage};
use crate::types::after::{self, is_awaiting};
use crate::types::extras::{
    AFTER, BARRIER, DEAD_LETTER, DEFAULT_KEEP, GROUP, IF_SUCCEEDED, MAX_WAIT, ORIGINAL_DELAY, OWN_LEASE,
    PREPARED, TASK_FORMAT,
};
use crate::types::ttl::{NO_TTL, is_unlimited};
use crate::types::{BodyArg, Ctime, Extras, JobId, Millis, NodeSet, Span32, limits};

/// A request for a job, as admission takes it.
#[derive(Debug)]
pub(crate) struct Spec<'a> {
    pub(crate) job: AddJob<'a>,
    /// The ID of a derived job. Other jobs get a random one.
    pub(crate) id: Option<JobId>,
    /// The job from which this one is derived. If its body is spilled, the new job gets the same reference.
    pub(crate) source: Option<JobIndex>,
    /// The number and total size of the jobs, if `job` is the model of a batch.
    pub(crate) batch: Option<Usage>,
    /// For a batch that a topic routes by its bodies: how many bound queues a job has on average.
    pub(crate) queues_per_job: Option<usize>,
}

impl<'a> Spec<'a> {
    #[inline(always)]
    pub(crate) fn of(job: AddJob<'a>) -> Spec<'a> {
        Spec { job, id: None, source: None, batch: None, queues_per_job: None }
    }
}

/// The parameters of a new job that result from its options and its queue's policy.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms {
    pub(crate) ttl: Millis,
    pub(crate) retry: Span32,
    /// The total number of replicas.
    pub(crate) replicate: u16,
    /// The number of replicas that suffices while nodes are down. The others are created when nodes return.
    pub(crate) replicate_min: u16,
    /// Whether `replicate` is the default of a small cluster, and is to rise when members join.
    pub(crate) grows: bool,
}

/// Returns the draft of a job if it may be created now. The caller must create the job, because the draft
/// holds a reference to the interned queue name, which would leak otherwise.
///
/// Inlined, so that ADDJOB pays nothing for the other origins and the large draft is not moved.
///
/// Notes on the steps:
///
/// * A node that is leaving or short of memory normally places all replicas on other nodes. It still keeps a
///   job that replaces its source and, unless it is leaving, the successor from ACKJOB … THEN.
/// * `stored` is the size of a spilled body or of a batch, for which `job.body` is empty.
/// * `policy.has_admission_work` is set only for a queue that has `keep`, is a topic, or belongs to a tenant.
/// * A derived job inherits the holders of its source (`parent`), unless it is delivered at most once.
/// * `later` is a creation time after the last purge of the bound queues, if the clock is not past it yet.
#[inline(always)]
pub(crate) fn admit(
    local: &mut Local,
    replicator: &Replicator,
    spec: Spec<'_>,
    origin: Origin,
) -> Result<Draft, Refusal> {
    let Spec { mut job, id, source, batch, queues_per_job } = spec;
    let is_nearly_full = check_node(&mut local.store, &job, origin, source)?;
    let name = local.store.queues.find(job.queue);
    let mut policy = local.store.queues.policy_by_name(name, job.queue);
    if policy.pause.input && origin.obeys_limits() {
        // A node that is behind reads requests before it does its background work.
        local.policies.end_timed_pauses(&mut local.store);
        policy = local.store.queues.policy_by_name(name, job.queue);
    }
    resolve_options(&local.store, &mut job, &policy, source.is_none());
    let spilled = source.and_then(|source| local.store.jobs[source].body().spilled());
    let mut terms = terms(local, &job, &policy, source);
    let is_stored_locally = origin.replaces_source()
        || matches!(origin, Origin::Successor(_)) && !local.nodes.is_leaving()
        || !create::keeps_no_replica(local, terms.replicate);
    if source.is_none() {
        check_options(local, &job, &terms)?;
        check_cluster(local, &job, &policy, &terms, is_stored_locally)?;
    }
    let stored = spilled.map(|at| Usage { jobs: 1, bytes: at.len.into() }).or(batch);
    if policy.has_admission_work && origin.obeys_limits() {
        let purpose = purpose_for_tenants(&local.store, &policy, origin);
        local.store.check_tenants(&policy, purpose, usage_of(&job, stored), &job, source)?;
    }
    let has_limit = job.maxlen.is_some() || policy.has_length_limit();
    if origin.obeys_limits() && (policy.pause.input || has_limit && origin != Origin::Replacement) {
        check_queue(&local.store, replicator, &job, name, &policy, batch)?;
    }
    let content = Content::of(source, batch);
    let targets_purged_until = match policy.has_admission_work {
        true => targets::add_targets(local, &mut job, &policy, origin, content, &mut terms)?,
        false => None,
    };
    if origin.is_new_work() && (is_nearly_full || !local.nodes.nearly_full_members().is_empty()) {
        check_crowding(local, &job, terms.replicate_min)?;
    }
    // A job that re-enters its own queue takes over the capacity that its source used.
    let needs_room = origin.waits_for_capacity()
        && source.is_none_or(|source| Some(local.store.jobs[source].queue) != name)
        && capacity::check_queue_capacity(&local.store, replicator, &job, usage_of(&job, stored).bytes)?;
    if policy.has_admission_work {
        charge(&mut local.store, &job, name, &policy, origin, source, batch, queues_per_job)?;
        policy.add_keep(&mut job.extras);
    }
    let queue = name.unwrap_or_else(|| local.store.queues.intern(job.queue));
    if policy.has_admission_work {
        // An open queue caches its policy, and with it the parsed filters.
        local.store.queues.open(queue, local.store.now);
    }
    let ctime = source.map(|source| derived_ctime(&mut local.store, source, queue, origin));
    let (count, parent) = (batch.map_or(1, |batch| batch.jobs), source.filter(|_| !terms.retry.is_zero()));
    let later = targets_purged_until.and_then(|until| local.store.ctime_after_purge(queue, until, count));
    Ok(Draft {
        id,
        holders: parent.map_or(NodeSet::EMPTY, |source| local.store.jobs[source].holders()),
        queue,
        ctime: ctime.max(later),
        reserves_capacity: (has_limit || needs_room) && job.delay.is_zero() && !is_awaiting(&job.extras),
        body: if let Some(at) = spilled { JobBody::Spilled(at) } else { job.body.into() },
        extras: defaults::without_retry(job.extras),
        ttl: terms.ttl,
        delay: job.delay,
        retry: terms.retry,
        replicate: terms.replicate,
        replicate_min: terms.replicate_min,
        flags: if terms.grows { JobFlags::GROWS } else { JobFlags::NONE },
        replication: job.replication,
        timeout: job.timeout,
        is_stored_locally: is_stored_locally || (needs_room && !local.nodes.is_leaving()),
    })
}

/// Checks that the node and the tenants have capacity for the job with all its extras, and counts it against
/// the tenants' rates. `name` is `None` if the job's queue is new.
fn charge(
    store: &mut Store,
    job: &AddJob<'_>,
    name: Option<QueueId>,
    policy: &Policy,
    origin: Origin,
    source: Option<JobIndex>,
    batch: Option<Usage>,
    queues_per_job: Option<usize>,
) -> Result<(), Refusal> {
    if origin.obeys_limits() {
        // The model of a batch that is routed by body lists every queue that any body could reach. Charge for
        // the average number of queues instead.
        let average = queues_per_job.map(|count| {
            AddJob::plain(job.queue, BodyArg::Borrowed(b""), routes::with_first_targets(&job.extras, count))
        });
        let job = average.as_ref().unwrap_or(job);
        check_memory_for(store, &job.extras, usage_of(job, batch))?;
        let purpose = purpose_for_tenants(store, policy, origin);
        check_tenants_for_records(store, policy, purpose, job, name, usage_of(job, batch), source)?;
    }
    if source.is_none() && policy.has_tenant_rate {
        store.tenants.charge(policy, batch.map_or(1, |batch| batch.jobs), store.now);
    }
    Ok(())
}

/// Converts the time of AT into a delay, applies a default KEEP, marks a stated lease, and saves the delay of a prepared or
/// waiting job in its extras. A job that is not `is_original` has the options of its source.
#[inline(always)]
fn resolve_options(store: &Store, job: &mut AddJob<'_>, policy: &Policy, is_original: bool) {
    if let Some(at) = job.at {
        // A time in the past means no delay.
        job.delay = Span32::new(at.since(store.wall_now()));
    }
    if job.retry.is_some()
        && is_original
        && (policy.declared.is_some() || job.extras.get(TASK_FORMAT).is_some())
    {
        job.extras.set(OWN_LEASE, b"");
    }
    if job.extras.is_empty() {
        return;
    }
    let tags = TagSet::of(&job.extras);
    if tags.has(DEFAULT_KEEP) || tags.has(TASK_FORMAT) && is_original {
        defaults::resolve_keep(store, job, policy);
    }
    if tags.has_any(&[PREPARED, AFTER]) {
        // The commit or release needs the original delay, and a later replica gets only the time until it is next due
        // in the delay field.
        job.extras.set(ORIGINAL_DELAY, &job.delay.millis().0.to_le_bytes());
    }
}

/// Returns `batch` if it is given, and otherwise the usage of this one job.
fn usage_of(job: &AddJob<'_>, batch: Option<Usage>) -> Usage {
    batch.unwrap_or(Usage { jobs: 1, bytes: job.body.len() as u64 })
}

/// Makes the checks that depend on neither the load nor the health of the cluster.
pub(crate) fn validate(local: &Local, job: &AddJob<'_>) -> Result<(), Refusal> {
    let policy = local.store.queues.policy_by_name(local.store.queues.find(job.queue), job.queue);
    let terms = terms(local, job, &policy, None);
    check_options(local, job, &terms)?;
    if terms.retry.is_zero() && policy.is_topic() { Err(Refusal::TopicAtMostOnce) } else { Ok(()) }
}

/// Whether a client's job for `queue` would wait for other nodes, instead of being confirmed or refused at once.
pub(super) fn would_wait_for_peers(
    local: &mut Local,
    replicator: &Replicator,
    queue: &[u8],
    job: &AddJob<'_>,
) -> bool {
    let name = local.store.queues.find(queue);
    let policy = local.store.queues.policy_by_name(name, queue);
    let terms = terms(local, job, &policy, None);
    let is_stored_locally = !create::keeps_no_replica(local, terms.replicate);
    terms.replicate_min > 1
        && job.replication != Replication::Async
        && check_options(local, job, &terms).is_ok()
        && check_cluster(local, job, &policy, &terms, is_stored_locally).is_ok()
        && check_queue(&local.store, replicator, job, name, &policy, None).is_ok()
        && check_node(&mut local.store, job, Origin::Client, None).is_ok()
}

/// Whether the job would be delivered at most once if it were added to `queue`.
pub(super) fn is_at_most_once_in(local: &Local, queue: &[u8], job: &AddJob<'_>) -> bool {
    terms_in(local, queue, job).retry.is_zero()
}

/// Returns the terms that a client's job would get in `queue`.
pub(super) fn terms_in(local: &Local, queue: &[u8], job: &AddJob<'_>) -> Terms {
    terms(local, job, &local.store.queues.policy_named(queue), None)
}

/// Builds the request for a job that is derived from `source`, with the source's body and default options.
pub(crate) fn derived_job<'a>(
    store: &Store,
    source: JobIndex,
    queue: &'a [u8],
    extras: Extras<'static>,
) -> AddJob<'a> {
    AddJob::plain(
        queue,
        store.jobs[source].body().to_body().map_or(BodyArg::Borrowed(b""), BodyArg::Kept),
        extras,
    )
}

/// Computes a job's TTL, retry time and number of replicas. A retry time of zero means at most once.
#[inline(always)]
fn terms(local: &Local, job: &AddJob<'_>, policy: &Policy, source: Option<JobIndex>) -> Terms {
    let base_ttl = match job.ttl {
        // The TTL that a redrive restores may be too short for the new wait.
        ttl if (ttl.is_none() || source.is_some()) && is_awaiting(&job.extras) => {
            ttl_beyond_awaited(&local.store, job, policy).max(ttl.unwrap_or(Millis(0)))
        }
        ttl => ttl.unwrap_or_else(|| default_ttl(job, policy)),
    };
    // RC1 counts a given TTL from the command. A default one, and any with AT, counts from the due time.
    let ttl =
        if job.ttl.is_some() && job.at.is_none() || base_ttl == NO_TTL && !is_unlimited(job.delay.millis()) {
            base_ttl
        } else {
            Millis(base_ttl.0.saturating_add(job.delay.millis().0))
        };
    let retry = job
        .retry
        .or(policy.retry)
        .unwrap_or_else(|| defaults::retry(job, job.ttl.unwrap_or(policy.ttl.millis())));
    let mut terms = match job.replicate.map(NonZeroU16::get).or(policy.replicate) {
        Some(replicate) => Terms { ttl, retry, replicate, replicate_min: replicate, grows: false },
        // Default to one replica, because the producer cannot know that the queue's policy is at most once.
        None if job.retry.is_none() && retry.is_zero() && source.is_none() => {
            Terms { ttl, retry, replicate: 1, replicate_min: 1, grows: false }
        }
        None => {
            let replicate = local.nodes.default_replicate();
            Terms {
                ttl,
                retry,
                replicate,
                replicate_min: replicate.min(local.rt.settings.default_replicate_min),
                grows: replicate < limits::DEFAULT_REPLICATE_MAX && !retry.is_zero(),
            }
        }
    };
    if let Some(source) = source {
        terms = derived_terms(local, job, terms, policy, source);
    }
    if is_strictly_ordered(job, policy) {
        // Require a majority whatever the producer asks for, so that every quorum on the group's order
        // includes a holder.
        terms.replicate = terms.replicate.max(local.nodes.majority());
        if source.is_none() {
            terms.replicate_min = terms.replicate_min.max(local.nodes.majority());
        }
    }
    terms
}

/// Returns the TTL of a job without a TTL option. A barrier or a job with AFTER gets twice the queue's TTL,
/// because it must outlive the jobs that it waits for.
#[inline(always)]
pub(super) fn default_ttl(job: &AddJob<'_>, policy: &Policy) -> Millis {
    let ttl = policy.ttl.millis();
    let waits = !job.extras.is_empty() && TagSet::of(&job.extras).has_any(&[BARRIER, AFTER]);
    if waits { Span32::new(Millis(2 * ttl.0)).millis() } else { ttl }
}

/// Returns the default TTL of a job with AFTER, which leaves it the queue's TTL after its last member has expired.
#[cold]
fn ttl_beyond_awaited(store: &Store, job: &AddJob<'_>, policy: &Policy) -> Millis {
    if is_unlimited(policy.ttl.millis()) {
        return default_ttl(job, policy);
    }
    // A redriven job also waits for what redrives make of its members. Every second of these IDs is that of a dead letter.
    let redrives = if after::is_redriven(&job.extras) { usize::MAX } else { 0 };
    let with_redrives = |id: JobId| [id].into_iter().chain(id.later_ids().take(redrives).skip(1).step_by(2));
    let awaited = after::members(&job.extras, 0).flat_map(with_redrives);
    let longest = awaited.map(|id| store.longest_time_left(&id).0).max().unwrap_or(0);
    Span32::new(Millis(longest.saturating_add(policy.ttl.millis().0))).millis().max(default_ttl(job, policy))
}

/// Adjusts the terms of a derived job to the delivery guarantee and the replicas of its source.
#[cold]
fn derived_terms(local: &Local, job: &AddJob<'_>, terms: Terms, policy: &Policy, source: JobIndex) -> Terms {
    let source = &local.store.jobs[source];
    // The delivery guarantee must match the derived ID, which inherits it from the source's ID.
    // There are two exceptions: the status check of a prepared job is delivered at least once, and a topic
    // can give a bound queue an at-most-once job.
    let is_status_check = source.phase == Phase::Prepared && job.extras.get(DEAD_LETTER).is_none();
    let is_at_most_once = (source.is_at_most_once() && !is_status_check)
        || (source.phase == Phase::AwaitingFanOut && job.retry == Some(Span32::ZERO));
    let (retry, replicate) = match is_at_most_once {
        true => (Span32::ZERO, 1),
        false => {
            let retry = if terms.retry.is_zero() { default_retry(terms.ttl) } else { terms.retry };
            (retry, policy.replicate.unwrap_or(1).max(local.replicas_wanted(source).into()))
        }
    };
    let grows = !is_at_most_once && source.flags.contains(JobFlags::GROWS);
    Terms { ttl: terms.ttl, retry, replicate, replicate_min: 1, grows }
}

/// Returns the creation time of a derived job. A fanned-out job keeps its source's. Other derived jobs come
/// after their source, whatever this node's clock says.
#[cold]
fn derived_ctime(store: &mut Store, source: JobIndex, queue: QueueId, origin: Origin) -> Ctime {
    let (ctime, from) = (store.jobs[source].ctime, store.jobs[source].queue);
    match origin {
        Origin::FanOut => ctime,
        // The source's queue dates its jobs ahead of the clock, as after a purge. Do not pass that lead on.
        _ if store.creation.is_dated_ahead(&store.queues, from) => store.new_ctime(queue),
        _ => store.new_ctime(queue).max(Ctime(ctime.0.saturating_add(1))),
    }
}

/// Checks that this node is an accepted member, and reaches enough nodes for the job's replicas.
#[inline(always)]
fn check_cluster(
    local: &Local,
    job: &AddJob<'_>,
    policy: &Policy,
    terms: &Terms,
    is_stored_locally: bool,
) -> Result<(), Refusal> {
    if is_strictly_ordered(job, policy)
        && local.nodes.expected_targets().len() + 1 < u32::from(local.nodes.majority())
    {
        return Err(Refusal::NoMajority);
    }
    if local.nodes.is_refused() {
        return Err(Refusal::NoMember);
    }
    // A package that can send the job again wants to know at once that it should try another node.
    if local.nodes.hears_fewer_than(terms.replicate_min.into()) && is_resend_key(&job.extras) {
        return Err(Refusal::NotEnoughNodes);
    }
    check_replicas(local, u64::from(terms.replicate_min), job.replication, !is_stored_locally)
}

/// Checks that `replicate` replicas can be created, now or once restarting nodes are back. `external` means
/// that this node keeps no replica itself, because it is leaving or short of memory.
fn check_replicas(
    local: &Local,
    replicate: u64,
    replication: Replication,
    external: bool,
) -> Result<(), Refusal> {
    let on_disk = replication == Replication::OnDisk;
    if on_disk && !local.store.journal.has_file() {
        return Err(Refusal::NoFile);
    }
    let needed = if external { replicate } else { replicate - 1 };
    if needed == 0 {
        return Ok(());
    }
    let reachable = u64::from(local.nodes.expected_targets().len());
    let disks = || {
        local
            .nodes
            .members_with_aof()
            .union(local.nodes.unknown_members())
            .intersection(local.nodes.expected_targets())
            .len()
    };
    match needed <= reachable {
        true if on_disk && needed > u64::from(disks()) => Err(Refusal::NotEnoughDisks),
        true => Ok(()),
        // Only this node's own replica is missing.
        false if external && needed - 1 == reachable => Err(Refusal::NotEnoughNodesLeaving),
        false => Err(Refusal::NotEnoughNodes),
    }
}

/// Checks MAXLEN, the input pause and the length limits. Jobs that wait for replication count as queued,
/// minus those that blocked workers will take at once.
#[cold]
#[inline(never)]
fn check_queue(
    store: &Store,
    replicator: &Replicator,
    job: &AddJob<'_>,
    name: Option<QueueId>,
    policy: &Policy,
    batch: Option<Usage>,
) -> Result<(), Refusal> {
    let mut used = name.map_or(Usage::default(), |name| replicator.reserved_in(name));
    if let Some((name, queue)) = name.and_then(|name| Some((name, store.queues.queue(name)?))) {
        let may_be_held = policy.pause.output || policy.is_limited() || is_grouped(job);
        // Each blocked worker takes one job, unless a pause, a limit or a group holds it back.
        let taken = if queue.is_empty() && !may_be_held {
            store.queues.blocked(name, queue, &store.jobs).into()
        } else {
            0
        };
        used = Usage {
            jobs: used.jobs.saturating_sub(taken) + queue.len() as u64,
            bytes: used.bytes + queue.bytes(),
        };
    }
    if job.maxlen.is_some_and(|maxlen| used.jobs + batch.map_or(1, |batch| batch.jobs) > maxlen.get()) {
        Err(Refusal::QueueTooLong)
    } else if policy.pause.input {
        Err(Refusal::Paused)
    } else if policy.overflow == Overflow::Reject && Capacity::of(policy).is_full(used.jobs, used.bytes) {
        Err(Refusal::QueueFull)
    } else {
        Ok(())
    }
}

/// Refuses the uses of AFTER and MAXWAIT that a member would ignore.
#[cold]
fn check_releases(local: &Local, extras: &Extras<'_>) -> Result<(), Refusal> {
    let has_last_release = local.nodes.members().iter().any(|node| local.nodes.runs_last_release(node));
    // The redrive of a job must not depend on the versions of the nodes.
    let is_new = extras.get(IF_SUCCEEDED).or(extras.get(PREPARED)).is_some() && !after::is_redriven(extras);
    if is_awaiting(extras) && (local.nodes.has_rc1_member() || has_last_release && is_new) {
        Err(Refusal::AfterUnsupported)
    } else if extras.get(MAX_WAIT).is_some() && (local.nodes.has_rc1_member() || has_last_release) {
        Err(Refusal::MaxWaitUnsupported)
    } else {
        Ok(())
    }
}

/// Refuses options that contradict each other, or that a member does not support.
#[inline(always)]
fn check_options(local: &Local, job: &AddJob<'_>, terms: &Terms) -> Result<(), Refusal> {
    if is_barrier(job) {
        check_barrier(local, job)?;
    }
    if !job.extras.is_empty() && job.extras.iter().any(|(tag, _)| tag == AFTER || tag == MAX_WAIT) {
        check_releases(local, &job.extras)?;
    }
    if !job.extras.is_empty()
        && (terms.retry.is_zero() || job.replication == Replication::Async)
        && is_grouped(job)
    {
        Err(Refusal::GroupUnconfirmed)
    } else if terms.replicate > 1 && terms.retry.is_zero() {
        Err(Refusal::AtMostOnceReplicated)
    } else if job.delay.millis() >= terms.ttl {
        Err(Refusal::DelayNotBelowTtl)
    } else {
        Ok(())
    }
}

#[cold]
fn check_barrier(local: &Local, job: &AddJob<'_>) -> Result<(), Refusal> {
    if !is_grouped(job) {
        Err(Refusal::BarrierWithoutGroup)
    } else if local.nodes.has_rc1_member() {
        Err(Refusal::BarrierUnsupported)
    } else {
        Ok(())
    }
}

/// Whether the job is a barrier, which waits until all earlier jobs of its group have ended.
#[inline(always)]
fn is_barrier(job: &AddJob<'_>) -> bool {
    !job.extras.is_empty() && job.extras.get(BARRIER).is_some()
}

#[inline(always)]
fn is_grouped(job: &AddJob<'_>) -> bool {
    !job.extras.is_empty() && job.extras.get(GROUP).is_some()
}

/// Whether the job has a group, in a queue with `group-order strict`.
#[inline(always)]
pub(super) fn is_strictly_ordered(job: &AddJob<'_>, policy: &Policy) -> bool {
    !job.extras.is_empty() && policy.group_order == GroupOrder::Strict && is_grouped(job)
}

/// Returns the default RETRY: a tenth of the TTL in whole seconds, between one second and five minutes. For a
/// TTL below one second, which RC1 does not support, it is a tenth in milliseconds.
pub(crate) fn default_retry(ttl: Millis) -> Span32 {
    if ttl < Millis(1000) {
        return Span32::new(Millis((ttl.0 / 10).max(1)));
    }
    let tenth = Millis::from_secs(ttl.0 / 1000 / 10);
    Span32::new(tenth.clamp(Millis(1000), limits::DEFAULT_RETRY_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_retry_is_a_tenth_of_the_ttl_within_bounds() {
        for (ttl, retry) in [
            (250, 25),
            (5, 1),
            (1000, 1000),
            (9_000, 1000),
            (19_000, 1000),
            (20_000, 2000),
            (59_000, 5000),
            (2_999_000, 299_000),
            (3_000_000, 300_000),
            (86_400_000, 300_000),
        ] {
            assert_eq!(default_retry(Millis(ttl)).millis(), Millis(retry), "TTL {ttl} ms");
        }
    }
}
