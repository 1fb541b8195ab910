//! Connects failed jobs with the schedules that added them, for the metrics and the dashboard.

use super::{Schedules, known_schedule};
use crate::engine::runtime::JobIndex;
use crate::engine::store::Store;
use crate::types::extras::{ATTRIBUTES, Pairs};
use crate::types::{Extras, UnixMillis};

/// The names of the schedules that have problems on this node.
#[derive(Debug, Default)]
pub(crate) struct ScheduleTroubles {
    /// Schedules whose due job is being refused.
    pub(crate) refused: Vec<Box<[u8]>>,
    /// Schedules of which a job was dead-lettered, and when that last happened.
    pub(crate) dead: Vec<(Box<[u8]>, UnixMillis)>,
}

impl Schedules {
    pub(crate) fn troubles(&self, store: &Store) -> ScheduleTroubles {
        let refused = self.plans.iter().filter(|(_, plan)| plan.refusal.is_some());
        ScheduleTroubles {
            refused: refused.map(|(name, _)| name.clone()).collect(),
            dead: store.statistics.schedule_deaths.iter().map(|(name, at)| (name.clone(), *at)).collect(),
        }
    }
}

/// Returns the name of the schedule that added a job of `queue`.
///
/// Any producer can set the attribute, so it counts only in the schedule's queue and in the queues that are bound to that.
pub(crate) fn schedule_of<'a>(store: &Store, queue: &[u8], extras: &'a Extras<'_>) -> Option<&'a [u8]> {
    let (_, name) = Pairs::new(extras.get(ATTRIBUTES)?).find(|(name, _)| *name == b"schedule")?;
    let schedule = known_schedule(store, name)?.schedule;
    (schedule.queue() == queue || store.queues.policies.is_bound(schedule.queue(), queue)).then_some(name)
}

/// Records that a job is being dead-lettered, if a schedule added it.
pub(crate) fn record_dead_letter(store: &mut Store, index: JobIndex) {
    let queue = store.queues.name(store.jobs[index].queue);
    if let Some(name) = schedule_of(store, queue, store.jobs.extras_at(index)) {
        store.statistics.schedule_deaths.insert(name.into(), store.now);
    }
}
