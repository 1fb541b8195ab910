//! Bounds the jobs that a task's schedule adds while no worker takes them, as after the task was removed from the code.
//!
//! A schedule of the operator has MAXLEN for that, and one with a key has only one job at a time.

use crate::engine::api::schedule::TASK_SCHEDULE_PREFIX;
use crate::engine::api::schedule::definition::Schedule;
use crate::engine::runtime::JobIndex;
use crate::engine::store::Store;
use crate::types::extras::{ATTRIBUTES, Pairs};

/// How many scheduled jobs may wait in a queue. The reason of `Refusal::TicksPileUp` names this number.
const MAX_WAITING: usize = 1000;
/// Only so many of the newest jobs are counted, which bounds the time that a tick takes in a long queue.
const MAX_EXAMINED: usize = 10 * MAX_WAITING;

/// Whether a schedule must add no job on this node until a worker has taken some.
pub(super) fn is_full(store: &Store, name: &[u8], schedule: &Schedule) -> bool {
    let is_scheduled = |job: &JobIndex| {
        let attributes = store.jobs.extras_at(*job).get(ATTRIBUTES).unwrap_or_default();
        Pairs::new(attributes).any(|(name, _)| name == b"schedule")
    };
    let queue = store.queues.find(schedule.queue()).and_then(|queue| store.queues.queue(queue));
    name.starts_with(TASK_SCHEDULE_PREFIX)
        && schedule.unique().is_none()
        && queue.filter(|queue| queue.len() >= MAX_WAITING).is_some_and(|queue| {
            queue.iter_rev(&store.jobs).take(MAX_EXAMINED).filter(is_scheduled).nth(MAX_WAITING - 1).is_some()
        })
}
