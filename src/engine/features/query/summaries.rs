//! The pages from which the dashboard computes its failure groups, and its charts of failures and durations.
//!
//! A *failure group* is the jobs of one queue and schedule whose last errors have the same pattern.

use std::collections::BTreeMap;

use super::dashboard::{JOBS, own_figures, queue_slots, reported_state, shown_part};
use crate::engine::api::request::states::ActiveJob;
use crate::engine::features::schedules::health::schedule_of;
use crate::engine::local::Local;
use crate::engine::store::Store;
use crate::engine::store::derived::dead_letter_source;
use crate::engine::store::queue::Queue;
use crate::types::extras::ATTRIBUTES;
use crate::types::failure::{self, FailureGroup, FailureKey, LastFailure};
use crate::types::pages::{Answer, Page, PageRequest};
use crate::types::{Activity, EndReason, Millis, QueueFigures, UnixMillis};

/// A page of failure groups ends after this many failed jobs, or this many bytes of their extras and queue names.
const FAILURES_PER_PAGE: usize = 1024;
const BYTES_PER_PAGE: usize = 1 << 20;
/// A page of changes ends after this many queue slots, or this many changed queues.
const SLOTS_PER_PAGE: usize = 16_384;
const CHANGES_PER_PAGE: usize = 256;

/// Groups the dead letters and the retrying jobs in the job slots from `first` on.
pub(super) fn page_of_failures(local: &Local, first: u64) -> Answer {
    let (store, reachable) = (&local.store, local.nodes.query_recipients());
    let mut groups: BTreeMap<FailureKey, FailureGroup> = BTreeMap::new();
    let (mut failures, mut bytes) = (0, 0);
    let next = store.jobs.scan(first, JOBS, |_, job| {
        if job.has_extras()
            && let Some((_, part)) = reported_state(local, job, reachable)
            && let extras = store.jobs.extras(job)
            && let origin = dead_letter_source(extras)
            && (origin.is_some() || shown_part(store, job, part) == Some(ActiveJob::Retrying))
            && let Some(last) = LastFailure::of(extras)
        {
            let queue = origin.unwrap_or(store.queues.name(job.queue));
            let schedule = schedule_of(store, queue, extras);
            let key = FailureKey {
                queue: queue.to_vec(),
                is_dead: origin.is_some(),
                pattern: failure::pattern(last.line),
                schedule: schedule.unwrap_or_default().to_vec(),
            };
            let group = FailureGroup::of(last, job.ctime.millis());
            groups.entry(key).and_modify(|known| known.add(&group)).or_insert(group);
            failures += 1;
            // Charge the body, because finding the schedule copies the schedule's body, which equals the job's. A job
            // without a history has its whole error read, so charge all its extras.
            bytes += queue.len() + schedule.map_or(0, |_| job.body().len());
            bytes += if last.times.is_some() {
                extras.get(ATTRIBUTES).map_or(0, <[u8]>::len)
            } else {
                extras.bytes().len()
            };
        }
        failures < FAILURES_PER_PAGE && bytes < BYTES_PER_PAGE
    });
    let next = (next != 0).then_some(PageRequest::Failures { slot: next });
    Answer { page: Page::Failures(groups.into_iter().collect()), next }
}

/// Lists the activity of the queues in the queue slots from `first` on. Queues without any are left out.
pub(super) fn page_of_activity(store: &Store, first: u64) -> Answer {
    let (slots, next) = queue_slots(store, first);
    let rows = slots.filter_map(|slot| {
        let (id, queue) = store.queues.slot(slot)?;
        let activity = activity_of(queue);
        (activity != Activity::default()).then(|| (store.queues.name(id).into(), activity))
    });
    Answer { page: Page::Activity(rows.collect()), next: next.map(|slot| PageRequest::Activity { slot }) }
}

/// Lists the queues from the slot `first` on whose counters have changed within `seconds`. A change is noticed only
/// here, so that jobs pay nothing for it.
pub(super) fn page_of_changes(store: &mut Store, first: u64, seconds: u8) -> Answer {
    let (slots, since) = (store.queues.slots(), store.now - Millis::from_secs(seconds.into()));
    store.statistics.sampled.resize(slots, (0, UnixMillis(0)));
    let (mut slot, mut changed, mut sum) = (first as usize, Vec::new(), Box::<QueueFigures>::default());
    while slot < slots.min(first as usize + SLOTS_PER_PAGE) && changed.len() < CHANGES_PER_PAGE {
        if let Some((id, queue)) = store.queues.slot(slot) {
            let (len, in_flight) = (queue.len() as u64, u64::from(store.queues.in_flight(id)));
            (sum.len, sum.in_flight) = (sum.len + len, sum.in_flight + in_flight);
            let topic_jobs = queue.ended().by(EndReason::Distributed);
            let counters = [
                queue.created().0,
                len,
                in_flight,
                queue.jobs_in(),
                queue.jobs_out(),
                failures_of(queue),
                topic_jobs,
            ];
            let digest = counters.into_iter().fold(0, |digest: u64, count| {
                (digest.rotate_left(23) ^ count).wrapping_mul(0x9e37_79b9_7f4a_7c15)
            });
            let (known, changed_at) = &mut store.statistics.sampled[slot];
            if std::mem::replace(known, digest) != digest {
                *changed_at = store.now;
            }
            if *changed_at >= since {
                changed.push((own_figures(store, id, queue), activity_of(queue)));
            }
        }
        slot += 1;
    }
    let next = (slot < slots).then_some(PageRequest::Changes { slot: slot as u64, seconds });
    Answer { page: Page::Changes(changed, sum), next }
}

fn failures_of(queue: &Queue) -> u64 {
    queue.arrivals().nacked + queue.arrivals().timed_out
}

fn activity_of(queue: &Queue) -> Activity {
    Activity::new(failures_of(queue), queue.timing().map(|timing| &timing.durations))
}
