//! QSCAN and JSCAN: stateless iteration over all queues or jobs, one page at a time.
//!
//! The cursor is a slot number. Slots do not move, so an element that exists throughout an iteration is returned
//! exactly once. An invalid cursor at worst skips some elements.
//!
//! JSCAN can also list completion records (outcomes), which stay after jobs have ended. They follow the jobs, under
//! cursors of their own.

use crate::engine::api::request::states::ActiveJob;
use crate::engine::api::request::{JScan, JScanReply, QScan, ScanBudget};
use crate::engine::api::{Effects, Reply};
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::{Job, JobFlags, Phase, Queue, Store};
use crate::types::UnixMillis;
use crate::types::extras::{ENDED, RETAINED};

/// How many slots are visited for each element asked for.
const SLOTS_PER_ELEMENT: usize = 10;
/// The reply size of the fields that every job has in `REPLY all`, including their names.
const DETAILS_BYTES: usize = 400;
/// The reply size of one job ID or queue, excluding the queue's name.
const ELEMENT_BYTES: usize = 44;

/// The limits of one scan call.
struct Extent {
    elements: usize,
    slots: usize,
}

impl ScanBudget {
    fn extent(self) -> Extent {
        match self {
            ScanBudget::Count(count @ 1..) => {
                let elements = usize::try_from(count).unwrap_or(usize::MAX);
                Extent { elements, slots: elements.saturating_mul(SLOTS_PER_ELEMENT) }
            }
            ScanBudget::Count(0) => Extent { elements: 1, slots: 1 },
            ScanBudget::Count(_) | ScanBudget::BusyLoop => Extent { elements: usize::MAX, slots: usize::MAX },
        }
    }
}

/// Runs QSCAN.
pub(crate) fn scan_queues(store: &Store, request: &QScan, out: &Effects) -> Reply {
    let mut reply_budget = out.reply_budget();
    let extent = request.budget.extent();
    let start = usize::try_from(request.cursor).unwrap_or(usize::MAX);
    let end = start.saturating_add(extent.slots).min(store.queues.slots());
    let mut queues = Vec::new();
    let mut next = end;
    for slot in start..end {
        if let Some((name, queue)) = store.queues.slot(slot)
            && admits(request, queue, store.now)
        {
            if !reply_budget.take(ELEMENT_BYTES + store.queues.name(name).len()) {
                break;
            }
            queues.push(store.queues.name(name).into());
            if queues.len() >= extent.elements {
                next = slot + 1;
                break;
            }
        }
    }
    let cursor = if next >= store.queues.slots() { 0 } else { next as u64 };
    reply_budget.finish(Reply::QueueScan { cursor, queues })
}

/// Runs JSCAN. If the filter reads bodies, the page ends before the first job whose body has yet to be read from disk.
pub(crate) fn scan_jobs(local: &mut Local, request: &JScan<'_>, out: &mut Effects) -> Reply {
    let extent = request.budget.extent();
    // A queue that this node has never heard of has no jobs here.
    let queue = request.queue.map(|name| local.store.queues.find(name).unwrap_or(QueueId::NONE));
    let is_candidate = |job: &Job| {
        job.queue != QueueId::NONE
            && queue.is_none_or(|queue| queue == job.queue)
            && (request.states.admits(job.state(), active_part(job))
                || (job.phase == Phase::Prepared && request.states.admits_prepared()))
    };
    let start = if request.cursor == FIRST_SLOT { 0 } else { request.cursor };
    let by_body = request.filter.as_deref().filter(|filter| filter.reads_body());
    let end =
        by_body.and_then(|filter| local.store.filterable_slots(start, extent.slots, filter, is_candidate));
    let (local, mut has_reached_end) = (&*local, false);
    let admits = |job: &Job| {
        is_candidate(job)
            && request
                .filter
                .as_ref()
                .is_none_or(|filter| local.store.spill.for_filters.passes(&local.store.jobs, job, filter))
    };
    let mut ids = Vec::new();
    let mut jobs = Vec::new();
    let mut room = out.reply_budget();
    let mut cursor = local.store.jobs.scan(start, extent.slots, |index, job| {
        has_reached_end = end == Some(index.0.into());
        if !has_reached_end && admits(job) {
            let texts =
                || local.store.queues.name(job.queue).len() + local.store.jobs.extras(job).bytes().len();
            match request.reply {
                JScanReply::Id if room.take(ELEMENT_BYTES) => ids.push(job.id),
                JScanReply::All if room.take(DETAILS_BYTES + texts() + job.body().len()) => {
                    jobs.push(local.job_details(job))
                }
                _ => return false,
            }
        }
        !has_reached_end && ids.len() + jobs.len() < extent.elements
    });
    if let Some(end) = end.filter(|_| has_reached_end) {
        cursor = if end == 0 { FIRST_SLOT } else { end };
    }
    // Completion records follow the jobs. They are skipped in a scan of one queue, because they need not name their
    // queue.
    if cursor == 0 && request.states.admits_done() && request.queue.is_none() {
        // The shift drops the bit `OUTCOMES`, and turns the rest of the cursor back into a position.
        let from = if request.cursor >= OUTCOMES { request.cursor << 2 } else { 0 };
        for (seen, (place, id, outcome)) in local.store.outcomes.from(from).enumerate() {
            if ids.len() + jobs.len() >= extent.elements || seen >= extent.slots {
                cursor = OUTCOMES | place >> 2;
                break;
            }
            if !outcome.is_of_job()
                || !request.states.admits_end(outcome.extras.get(ENDED).unwrap_or_default())
            {
                continue;
            }
            let texts = || outcome.extras.without(RETAINED).bytes().len();
            match request.reply {
                JScanReply::Id if room.take(ELEMENT_BYTES) => ids.push(id),
                JScanReply::All if room.take(DETAILS_BYTES + texts()) => {
                    jobs.push(local.outcome_details(id, outcome))
                }
                _ => break,
            }
        }
    }
    room.finish(match request.reply {
        JScanReply::Id => Reply::JobScan { cursor, jobs: ids },
        JScanReply::All => Reply::JobScanAll { cursor, jobs },
    })
}

/// JSCAN cursors from this value on encode a position among the completion records, without its lowest two bits.
const OUTCOMES: u64 = 1 << 62;
/// The cursor of a JSCAN that waits for the body in slot 0, since 0 means the end.
const FIRST_SLOT: u64 = 1 << 40;

/// Returns whether an active job is delayed, retrying or with a worker, if this node knows. Returns `None` for a
/// replica of another node's job, unless it is known to be in backoff.
pub(super) fn active_part(job: &Job) -> Option<ActiveJob> {
    if !job.is_owned() && job.phase != Phase::Replicating {
        // A held job whose counters are zero is not retrying: it is a committed job whose delay an RC1 node
        // announced, or a hand-off.
        return (job.is_held() && (job.nacks(), job.additional_deliveries()) != (0, 0))
            .then_some(ActiveJob::Retrying);
    }
    let is_delayed = !job.delay().is_zero() && !job.flags.contains(JobFlags::ANNOUNCED);
    let is_untried =
        (job.nacks(), job.additional_deliveries()) == (0, 0) && !job.flags.contains(JobFlags::DELIVERED);
    match job.phase {
        Phase::Leased => Some(ActiveJob::Working),
        Phase::AwaitingJobs => Some(ActiveJob::Delayed),
        Phase::Delayed | Phase::Suspended | Phase::Prepared | Phase::AwaitingFanOut if is_delayed => {
            Some(ActiveJob::Delayed)
        }
        // Its delay, or its wait for other jobs, ended while the queue was paused.
        Phase::Suspended if is_untried => Some(ActiveJob::Delayed),
        Phase::BackingOff | Phase::HandingOff | Phase::Suspended => Some(ActiveJob::Retrying),
        Phase::Replicating
        | Phase::Queued
        | Phase::Ended
        | Phase::Standby
        | Phase::Delayed
        | Phase::Prepared
        | Phase::AwaitingFanOut => None,
    }
}

/// Whether a queue passes QSCAN's conditions on length and import rate.
fn admits(request: &QScan, queue: &Queue, now: UnixMillis) -> bool {
    let len = i64::try_from(queue.len()).unwrap_or(i64::MAX);
    let rate = queue.traffic.as_ref().map_or(0, |traffic| traffic.import_rate(now));
    let rate = i64::try_from(rate).unwrap_or(i64::MAX);
    request.min_len.is_none_or(|min| len >= min)
        && request.max_len.is_none_or(|max| len <= max)
        && request.import_rate.is_none_or(|min| rate >= min)
}
