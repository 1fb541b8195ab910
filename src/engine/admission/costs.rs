//! Checks the memory and disk space that new jobs need beyond their bodies. Both the node's limits and the
//! quotas of tenants apply. `admit.rs` and `targets.rs` make these checks during admission.
//!
//! A job needs space for:
//!
//! * its record, the entry in the job table, with its extras;
//! * its outcome, which remains after its end if the job has KEEP or a deduplication WINDOW;
//! * its fan-out if it enters a topic: one more job for each queue that is bound to the topic.

use super::origin::Origin;
use crate::engine::api::{AddJob, Policy, Refusal};
use crate::engine::local::Local;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::derived::is_key_promised;
use crate::engine::store::heap::block_bytes;
use crate::engine::store::memory::bodies::MIN_SHARED_LEN;
use crate::engine::store::memory::reservations::{fan_out_bytes, growth_at_end, inherited_bytes};
use crate::engine::store::policy::map::bindings::Bindings;
use crate::engine::store::tenants::record_bytes;
use crate::engine::store::{Cost, Job, Purpose, Store, Usage};
use crate::types::Extras;
use crate::types::extras::{KEEP, Pairs, TARGETS, WINDOW};

/// Checks that this node has the memory and the disk for a new job. Returns whether it is nearly full.
#[inline(always)]
pub(super) fn check_node(
    store: &mut Store,
    job: &AddJob<'_>,
    origin: Origin,
    source: Option<JobIndex>,
) -> Result<bool, Refusal> {
    if origin.obeys_limits() && (store.is_nearly_full() || store.disk.fails) {
        return check_full_node(store, job, origin, source).map(|()| store.is_nearly_full());
    }
    Ok(false)
}

/// Refuses the job of a task that has filled the cluster, if it would take the last room of the other tasks.
#[cold]
#[inline(never)]
pub(super) fn check_crowding(local: &mut Local, job: &AddJob<'_>, replicas: u16) -> Result<(), Refusal> {
    let others = local.nodes.expected_targets().without(local.nodes.refusing_targets());
    let with_room =
        others.without(local.nodes.nearly_full_members()).len() + u32::from(!local.store.is_nearly_full());
    // If too few nodes take any job, that is the cause to report.
    let is_short =
        (with_room + 1..=others.len() + 1).contains(&replicas.into()) || local.store.will_refuse_jobs();
    let bound = Pairs::new(job.extras.get(TARGETS).unwrap_or_default()).map(|(name, _)| name);
    if local.store.crowds_others(bound.chain([job.queue])) && is_short {
        Err(Refusal::Crowded)
    } else {
        Ok(())
    }
}

/// Checks a job while memory is short, or the disk is nearly full or failing.
///
/// Only a job that replaces another one can be admitted then. Without that exception, workers could not drain
/// the node.
#[cold]
#[inline(never)]
fn check_full_node(
    store: &mut Store,
    job: &AddJob<'_>,
    origin: Origin,
    source: Option<JobIndex>,
) -> Result<(), Refusal> {
    let bytes = job.body.len() + job.extras.bytes().len();
    if store.is_short_of_memory() && !store.free_memory() {
        let replaced = origin.replaced(source).ok_or(Refusal::OutOfMemory)?;
        let freed = freed_by_end(store, replaced);
        if !store.reclaim_for_successor(bytes.saturating_sub(freed)) {
            return Err(Refusal::OutOfMemory);
        }
    }
    if store.disk.fails {
        return Err(Refusal::DiskFails);
    }
    let is_successor = matches!(origin, Origin::Successor(_));
    // A successor may use the reserve of the disk, and is charged for two copies of its data.
    if store.disk.budget.is_low
        && !(is_successor && store.disk.take_for_successor(2 * bytes + SUCCESSOR_RECORD_BYTES))
    {
        return Err(Refusal::DiskLow);
    }
    Ok(())
}

/// Returns the bytes of a job's body and extras that ending it frees. That is nothing if its body is
/// retained, or if its key has a window.
fn freed_by_end(store: &Store, index: JobIndex) -> usize {
    // Eviction may just have removed the job, if it is delivered at most once.
    let Some(job) = store.jobs.get(index) else { return 0 };
    let extras = store.jobs.extras_at(index);
    let keeps_key = extras.get(WINDOW).is_some() && is_key_promised(store.queues.name(job.queue), extras);
    if keeps_key || store.queues.policy(job.queue).keep_body {
        return 0;
    }
    job.body().bytes().map_or(0, <[u8]>::len) + extras.bytes().len()
}

/// The approximate AOF bytes of a successor without its body and extras: its record twice, its end and its
/// outcome.
const SUCCESSOR_RECORD_BYTES: usize = 512;

/// Selects which limits of its tenants apply to a job. A successor that stays within its predecessor's
/// tenants gets the looser limits of `Purpose::Note`.
#[cold]
pub(super) fn purpose_for_tenants(store: &Store, policy: &Policy, origin: Origin) -> Purpose {
    let Origin::Successor(predecessor) = origin else { return Purpose::Jobs };
    let before = store.jobs.get(predecessor).map(|job| store.queues.policy(job.queue));
    let stays =
        before.is_some_and(|before| policy.tenants.iter().all(|tenant| before.tenants.contains(tenant)));
    if stays { Purpose::Note } else { Purpose::Jobs }
}

/// Refuses a batch or a job for a topic that would take the node far beyond its limit in one step.
#[cold]
#[inline(never)]
pub(super) fn check_memory_for(store: &Store, extras: &Extras<'_>, added: Usage) -> Result<(), Refusal> {
    let (jobs, max) = (added.jobs as usize, store.memory.limit);
    // A limit of 0 means none. For a single job without fan-out, `check_node` is enough.
    if max == 0 || (jobs <= 1 && extras.get(TARGETS).is_none()) {
        return Ok(());
    }
    // In memory the bound jobs share their body, but each AOF record repeats it.
    let bound_queues = extras.get(TARGETS).map_or(0, |targets| Pairs::new(targets).count());
    if store.journal.exceeds_limit(&store.memory, bound_queues * added.bytes as usize) {
        return Err(Refusal::FanOutTooLarge);
    }
    check_with_fan_out(store, extras, added, |fan_out| {
        let records = Cost::records(jobs * (fan_out + Job::FIXED_BYTES + inherited_bytes(extras)));
        store.check_node(Purpose::Jobs, Cost { payload: added.bytes, ..records })
    })
}

/// Checks that the tenants of a queue have capacity for the records of new jobs, for their fan-out, and for
/// the queue if it is new. `name` is `None` for a new queue. The tenants that `source` belongs to are charged
/// only for the fan-out.
#[cold]
#[inline(never)]
pub(super) fn check_tenants_for_records(
    store: &Store,
    policy: &Policy,
    purpose: Purpose,
    job: &AddJob<'_>,
    name: Option<QueueId>,
    added: Usage,
    source: Option<JobIndex>,
) -> Result<(), Refusal> {
    if policy.tenants.is_empty() {
        return Ok(());
    }
    let jobs = added.jobs as usize;
    let source_policy = source.map(|source| store.policy_of(source));
    let has_outcome = [KEEP, WINDOW].into_iter().any(|tag| job.extras.get(tag).is_some());
    let outcome = if has_outcome { growth_at_end(job.queue, &job.extras, None) } else { 0 };
    let queue = name.map_or(Cost::queue(job.queue), |_| Cost::NONE);
    let record = record_bytes(&job.extras) + outcome;
    check_with_fan_out(store, &job.extras, added, |fan_out| {
        policy.tenants.iter().try_for_each(|tenant| {
            let has_source = source_policy.as_ref().is_some_and(|policy| policy.tenants.contains(tenant));
            let cost = match has_source {
                true => Cost::records(jobs * fan_out),
                false => Cost { queues: queue.queues, ..Cost::records(jobs * (record + fan_out)) },
            };
            store.check_tenant(tenant, purpose, cost)
        })
    })
}

/// Checks that a job derived from `source` can fan out in `topic` now. No producer has reserved capacity for
/// that.
#[cold]
pub(crate) fn check_fan_out_capacity(store: &Store, topic: &[u8], source: JobIndex) -> Result<(), Refusal> {
    let copies = bindings_of(store, topic);
    if copies <= 1 {
        return Ok(());
    }
    let (job, extras) = (&store.jobs[source], store.jobs.extras_at(source));
    // A body that is spilled to disk takes no memory.
    let body_len = job.body().bytes().map_or(0, <[u8]>::len);
    let record = Job::FIXED_BYTES + inherited_bytes(extras);
    if !store.disk.allows_successor(logged_by_fan_out(store, topic, source)) {
        return Err(Refusal::DiskLow);
    }
    // The bound jobs share a long body, but each gets its own copy of a short one.
    let copied_body = if body_len < MIN_SHARED_LEN { block_bytes(body_len) } else { 0 };
    let records = Cost::records(copies * (record + copied_body));
    // A tenant pays for each bound job's body and attributes, but only once that job exists. So this asks
    // only for one job and one byte, which fails if the tenant is already at its limit.
    let cost = Cost { jobs: 1, payload: 1, ..records };
    store.check_capacity(Purpose::Note, &store.queues.policy_named(topic), cost)
}

/// Estimates the AOF bytes of a fan-out. Each bound job counts three times: in the log, in the next snapshot,
/// and for the records of its end.
pub(super) fn logged_by_fan_out(store: &Store, topic: &[u8], source: JobIndex) -> usize {
    3 * bindings_of(store, topic) * store.record_len(source)
}

/// Counts the bindings of a topic, whatever their filters.
fn bindings_of(store: &Store, topic: &[u8]) -> usize {
    store.queues.policies.bindings(topic).map(Bindings::count).sum()
}

/// Runs `check` with the bytes of one job's fan-out. It tries an upper bound first, which needs no lookup of
/// the bound queues.
#[inline(always)]
fn check_with_fan_out(
    store: &Store,
    extras: &Extras<'_>,
    added: Usage,
    check: impl Fn(usize) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    if extras.get(TARGETS).is_none() {
        return check(0);
    }
    let body = (added.bytes / added.jobs.max(1)) as usize;
    // `Some(true)` assumes the worst for each bound queue: that it keeps outcomes, and bodies with them.
    check(fan_out_bytes(extras, body, |_| Some(true))).or_else(|_| check(store.fan_out_bytes(extras, body)))
}
