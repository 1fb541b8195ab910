//! The commands that move a job between its queue and a worker: DEQUEUE and WORKING.
//!
//! Only a job's owner changes the job, and announces the change to the other holders.

use crate::bus::Counts;
use crate::engine::api::{Refusal, Reply};
use crate::engine::features::retry::begin_counting_deliveries;
use crate::engine::local::Local;
use crate::engine::runtime::JobIndex;
use crate::engine::store::details::job_ids;
use crate::engine::store::lifecycle::due::time_to_requeue;
use crate::engine::store::{Change, Due, Job, Phase, Store};
use crate::types::extras::DELIVERED_AT;
use crate::types::{ArgList, JobId, Millis, NodeId, UnixMillis};

/// How long a worker may renew a job without a TTL, unless it names the lease.
const MAX_RENEWAL_TIME: Millis = Millis(12 * 3_600_000);

/// Handles DEQUEUE. Replies with the number of jobs that were taken out of their queues.
pub(crate) fn dequeue_jobs(store: &mut Store, ids: ArgList<'_>) -> Reply {
    let mut count = 0;
    for id in job_ids(ids) {
        let Some(index) = store.jobs.find(&id) else { continue };
        let left = time_to_requeue(&store.jobs[index], store.now);
        if store.take_out_of_queue(index) {
            store.set_due(index, Due::Dequeued(left));
            store.announce(index, Counts::NONE);
            count += 1;
        }
    }
    Reply::Int(count)
}

/// Handles WORKING, with which a worker extends its lease and may report its progress.
pub(crate) fn working(
    local: &mut Local,
    id: Option<JobId>,
    lease: Option<Millis>,
    progress: Option<&[u8]>,
) -> Reply {
    let Some(index) = id.and_then(|id| local.store.jobs.find(&id)) else {
        return local.store.tombstones.refusal_for_ended(id, Refusal::UnknownJob, local.store.now);
    };
    let job = &local.store.jobs[index];
    if job.phase == Phase::Ended {
        return local.store.tombstones.refusal_for_ended(id, Refusal::Acked, local.store.now);
    }
    // Limit how long a job can be kept by renewals: to the queue's `working-limit`. Without one, and unless the worker
    // names a lease, to half of the job's TTL, or to `MAX_RENEWAL_TIME` if it has none.
    let working_limit = local.store.queues.policy(job.queue).working_limit;
    let has_ttl = job.has_ttl(local.store.now);
    let is_timed_by_delivery =
        working_limit.is_none() && lease.is_none() && !has_ttl && !job.is_at_most_once();
    let delivered_at = delivered_at(&local.store, index);
    match working_limit {
        None if is_timed_by_delivery && local.store.now.since(delivered_at) > MAX_RENEWAL_TIME => {
            return Reply::Refused(Refusal::OlderThanWorkingLimit);
        }
        None if lease.is_none()
            && has_ttl
            && is_half_over(job, local.store.jobs.first_delay(index), local.nodes.me(), local.store.now) =>
        {
            return Reply::Refused(Refusal::TooLate);
        }
        Some(limit)
            if local.store.now.since(job.ctime.millis() + local.store.jobs.first_delay(index))
                > limit.millis() =>
        {
            return Reply::Refused(Refusal::OlderThanWorkingLimit);
        }
        _ => {}
    }
    let lease = lease.or_else(|| local.store.declared_lease(index));
    let seconds = lease.unwrap_or(job.retry().millis()).secs_ceil() as i64;
    // No worker can have a prepared job, and RC1 holders would treat WORKING as its commit.
    if job.phase != Phase::Replicating && job.is_owned() && !local.store.jobs.is_parked_job(index) {
        if job.phase != Phase::Leased && local.store.jobs.failures(index) > 0 {
            // The same delivery may fail a second time.
            let failures = local.store.jobs.failures(index);
            begin_counting_deliveries(&mut local.store, index, failures);
        }
        local.store.take_out_of_queue(index);
        local.store.set_due(index, Due::Renewed(lease));
        // Log the job's new phase and due time.
        local.store.journal.mark_changed(index, Change::Standing);
        if is_timed_by_delivery {
            local.store.note_delivery_time(index, delivered_at);
        }
        progress.iter().for_each(|text| local.store.set_progress(index, text));
        local.store.announce(index, Counts::NONE);
    }
    Reply::Int(seconds)
}

/// Returns when the job's worker got it. Deliveries record no time, so the first renewal infers it from the lease.
fn delivered_at(store: &Store, index: JobIndex) -> UnixMillis {
    let job = &store.jobs[index];
    if job.phase != Phase::Leased {
        return store.now;
    }
    let recorded = store.jobs.extras(job).number(DELIVERED_AT).map(UnixMillis);
    recorded.unwrap_or((job.requeue_at() - job.retry().millis()).min(store.now))
}

/// Whether more than half of a job's lifetime has passed, counted from the end of its delay.
///
/// The creation time comes from the clock of the node that created the job, which may differ by minutes. Other nodes
/// therefore use the ID, which encodes the lifetime in minutes. They fall back to the clocks for a lifetime that the ID
/// cannot encode, and for a delay that exceeds it, which shows that a restore has extended the lifetime.
fn is_half_over(job: &Job, delay: Millis, me: NodeId, now: UnixMillis) -> bool {
    // The lowest bit has another meaning. Rounding is in the worker's favour, by up to a minute.
    const LONGEST: u16 = u16::MAX - 1;
    let span = |minutes: u16| Millis::from_secs(u64::from(minutes) * 60);
    let life = match job.id.ttl_minutes() & !1 {
        minutes @ 2..LONGEST if !job.id.is_from(&me) && delay < span(minutes + 2) => span(minutes),
        _ => job.expires_at().since(job.ctime.millis()),
    };
    let life = life.0.saturating_sub(delay.0);
    life.saturating_sub(job.expires_at().since(now).0) > life / 2
}
